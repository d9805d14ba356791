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
_MESSAGING_SUITES = ("redis==8.1.0", "rq==3.1.0", "huey==3.5.5")
MESSAGING = Environment(
    "messaging",
    python=(
        *_MESSAGING_SUITES,
        *("celery==5.7.0", "channels-redis==4.3.0", "faststream==0.7.8", "flask-sse==1.0.0"),
        *("pydocket==0.36.1", "python-redis-lock==4.0.1", "python-socketio==5.20.0"),
        *("taskiq==0.13.0", "taskiq-redis==1.2.4"),
        *("pytest==9.2.0", "pytest-asyncio==1.5.0", "pytest-timeout"),
        *("aiohttp", "psutil", "redis-entraid"),
    ),
    node=(
        *("bee-queue@2.0.0", "bottleneck@2.19.5", "bull@4.16.5", "bullmq@6.9.0", "ioredis@5.11.1"),
        *("graphql@16", "graphql-redis-subscriptions@2.7.0", "graphql-subscriptions@3.1.0"),
        *("socket.io@4.8.4", "socket.io-client@4.8.4", "@socket.io/redis-adapter@8.3.0"),
    ),
    sources=_MESSAGING_SUITES,
)
# Celery does not declare packaging.
JOB_QUEUES = Environment(
    "job-queues",
    python=("celery==5.7.0", "redis==8.1.0", "rq==3.1.0", "packaging"),
    node=("bullmq@6.9.0", "ioredis@5.11.1"),
)
# SAQ does not accept redis-py 8, and does not declare typing-extensions.
SAQ = Environment("saq", python=("saq[redis]==0.26.4", "typing-extensions"), node=())
_DATABASE_ZERO_SUITES = ("dramatiq==2.2.1", "walrus==0.9.8")
DATABASE_ZERO = Environment(
    "database-zero",
    python=(
        *_DATABASE_ZERO_SUITES,
        *("apscheduler==3.11.4", "celery==5.7.0", "celery-redbeat==2.4.2", "django==5.2.20"),
        *("django-cacheops==7.2", "flask-limiter==4.1.1", "langchain-community==0.4.2"),
        *("limits==5.8.0", "litellm==1.114.2", "litestar==2.25.0", "openai-agents==0.28.0"),
        *("pottery==3.0.1", "redis==8.1.0", "requests-cache==1.4.0", "valkey-glide==2.6.2"),
        *("pytest==9.2.0", "pytest-timeout"),
    ),
    node=(
        *("@fastify/rate-limit@11.3.0", "fastify@5.12.10", "ioredis@6.2.0", "redis@4.7.1"),
        *("connect-redis@7.1.1", "express@5.3.0", "express-session@1.19.0"),
    ),
    sources=_DATABASE_ZERO_SUITES,
)
# arq does not accept redis-py 6, and its suite needs the `event_loop` fixture of pytest-asyncio 0.
ARQ = Environment(
    "arq",
    python=(
        *("arq[watch]==0.28.0", "redis==5.3.1", "pytest==8.4.2", "pytest-asyncio==0.23.6"),
        *("dirty-equals", "msgpack", "pydantic", "pytest-mock", "pytest-timeout", "pytz"),
        "tzdata",
    ),
    node=(),
    sources=("arq==0.28.0",),
)
REDIS = DebianSource("redis", "7.0.15")
CARGO_DEB = CargoTool("cargo-deb", "3.8.0")

ALL: tuple[Dependency, ...] = (
    *(APPLICATIONS, CACHE_LIBRARIES, MESSAGING, JOB_QUEUES, SAQ, DATABASE_ZERO, ARQ),
    *(REDIS, CARGO_DEB),
)
