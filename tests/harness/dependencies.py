"""The third-party software of `tests/run --full`, with its versions."""

from tests.harness.packages import CargoTool, DebianSource, Dependency, Environment

# Their own test suites run against Piccolo.
_SUITES = (
    *("redis==8.1.0", "limits==5.8.0", "django_redis==7.0.0", "aiocache==0.12.3"),
    "dogpile_cache==1.5.0",
)
APPLICATIONS = Environment(
    "applications",
    python=(
        *_SUITES,
        *("django==5.2.20", "slowapi==0.1.10", "fastapi==0.168.4", "fastapi-cache2==0.2.2"),
        *("httpx==0.29.0", "pytest==9.2.0", "pytest-asyncio==1.5.0", "pytest-lazy-fixtures==1.4.1"),
        *("pytest-mock", "pytest-timeout", "pytest-xdist"),
        *("jinja2", "marshmallow", "msgpack", "pyjwt"),
    ),
    node=(
        *("redlock@4.2.0", "rate-limit-redis@6.0.1", "rate-limiter-flexible@11.6.2", "redis@4.7.1"),
        *("ioredis@5.11.1", "express@5.3.0", "express-rate-limit@8.7.6"),
    ),
    sources=_SUITES,
)
CACHE_LIBRARIES = Environment(
    "cache-libraries",
    python=("django==5.2.20", "django-redis==7.0.0", "redis==8.1.0"),
    node=("keyv@5.6.0", "@keyv/redis@5.1.6"),
)
CONTAINERS = Environment(
    "containers",
    python=("check-jsonschema==0.39.0", "kubernetes-validate==1.37.0", "pyyaml==6.0.5"),
    node=("dockerfile-utils@0.16.3",),
)
REDIS = DebianSource("redis", "7.0.15")
CARGO_DEB = CargoTool("cargo-deb", "3.8.0")

ALL: tuple[Dependency, ...] = (APPLICATIONS, CACHE_LIBRARIES, CONTAINERS, REDIS, CARGO_DEB)
