"""Unmodified applications that are written for a single Redis, in database 0 of three nodes.

An example (tests/compat/clients/database_zero) checks its own result, on redis-server and here.
Where it has two clients, they use different nodes. A suite is a library's own: a test that passes
on redis-server must pass here.

Needs `tests/setup --full`. Some tests of the suites measure time: run nothing beside them.

  python3 -m tests.compat.database_zero [NAME...]
"""

from tests.compat.comparison import CLIENTS, Catalog, Example, Suite, compare
from tests.harness.dependencies import ARQ, DATABASE_ZERO

PROGRAMS = (
    *("node", "perl", "php"),
    *("collectd", "docker-registry", "prometheus-redis-exporter", "rspamd"),
)
EXAMPLES = {
    "arq": Example("with_arq.py", ARQ),
    "dramatiq": Example("with_dramatiq.py"),
    "walrus": Example("with_walrus.py"),
    "django-cacheops": Example("with_cacheops.py"),
    "litestar": Example("with_litestar.py"),
    "flask-limiter": Example("with_flask_limiter.py"),
    "pottery": Example("with_pottery.py"),
    "requests-cache": Example("with_requests_cache.py"),
    "litellm": Example("with_litellm.py"),
    "langchain": Example("with_langchain.py"),
    "openai-agents": Example("with_openai_agents.py"),
    "apscheduler": Example("with_apscheduler.py"),
    "redbeat": Example("with_redbeat.py"),
    "glide": Example("with_glide.py"),
    "connect-redis": Example("with_connect_redis.js"),
    "fastify": Example("with_fastify.js"),
    "ioredis": Example("with_auto_pipelining.js"),
    "symfony-cache": Example("with_symfony_cache.php"),
    "chi": Example("with_chi.pl"),
    "redis-exporter": Example("with_redis_exporter.py"),
    "collectd": Example("with_collectd.py"),
    "rspamd": Example("with_rspamd.py"),
    "docker-registry": Example("with_docker_registry.py"),
}
# The broker, the result backend and the rate limiters. The other files need RabbitMQ, or test the
# worker and its command line.
DRAMATIQ_TESTS = [
    f"tests/test_{name}.py"
    for name in (
        *("redis", "results", "composition", "barrier"),
        *("bucket_rate_limiter", "concurrent_rate_limiter", "window_rate_limiter"),
    )
]
DRAMATIQ_OPTIONS = (
    "-pdramatiq_fixtures",
    # The tests use relative imports, but their folder has no __init__.py.
    "--import-mode=importlib",
    # One test would log 16,000 tracebacks.
    "--log-level=CRITICAL",
)
ARQ_TIMING_TESTS = [
    f"tests.test_worker.test_{name}"
    for name in (
        # Allows 1 ms between setting a TTL and reading it.
        "default_job_expiry",
        # These allow a worker 100 ms to start a job.
        *("abort_job", "job_cancel_on_max_jobs", "non_burst"),
        "worker_signal_completes_job_before_shutting_down",
    )
]
SUITES = {
    "arq-suite": Suite("arq", ["-parq_fixtures", "tests"], ARQ, ARQ_TIMING_TESTS),
    "dramatiq-suite": Suite("dramatiq", [*DRAMATIQ_OPTIONS, *DRAMATIQ_TESTS]),
    "walrus-suite": Suite("walrus", ["walrus/tests/__init__.py"]),
}

if __name__ == "__main__":
    folder = CLIENTS / "database_zero"
    compare(__doc__, Catalog(folder, DATABASE_ZERO, PROGRAMS, (0,), EXAMPLES, SUITES))
