"""Unmodified job queues and messaging libraries, on redis-server and on three nodes.

An example (tests/compat/clients/messaging) checks its own result. Its producer and its consumer use
different nodes. A suite is a library's own: a test that passes on redis-server must pass here.
Everything runs in database 16, whose keys share a slot, and in database 0.

Needs `tests/setup --full`. Some tests of the suites measure time: run nothing beside them.

  python3 -m tests.compat.messaging [NAME...]
"""

from tests.compat.comparison import CLIENTS, Catalog, Example, Suite, compare
from tests.harness.dependencies import MESSAGING, SAQ

EXAMPLES = {
    "sidekiq": Example("with_sidekiq.rb"),
    "huey": Example("with_huey.py"),
    "python-socketio": Example("with_socketio.py"),
    "socket.io": Example("with_socket_io.js"),
    "action-cable": Example("with_action_cable.rb"),
    "flask-sse": Example("with_flask_sse.py"),
    "graphql": Example("with_graphql.js"),
    "faststream": Example("with_faststream.py"),
    "taskiq": Example("with_taskiq.py"),
    "messenger": Example("with_messenger.php"),
    "client-cache": Example("with_client_cache.py", redis_version_min=(7, 4)),
    "rq": Example("with_rq.py"),
    "celery": Example("with_celery.py"),
    "bullmq": Example("with_bullmq.js"),
    "bull": Example("with_bull.js"),
    "bee-queue": Example("with_bee_queue.js"),
    "channels": Example("with_channels.py"),
    "python-redis-lock": Example("with_redis_lock.py"),
    "saq": Example("with_saq.py", SAQ),
    "docket": Example("with_docket.py"),
    "bottleneck": Example("with_bottleneck.js"),
}
PUBSUB_TESTS = ("tests/test_pubsub.py", "tests/test_asyncio/test_pubsub.py")
# These allow a worker 0.75 s to exit, which takes it up to 1 s with any server.
RQ_RACES = ("test_check_workers", "test_reap_workers")
SUITES = {
    "huey-suite": Suite("huey", ["huey/tests/test_storage.py", "-kRedis"]),
    "pubsub-suite": Suite("redis", [*PUBSUB_TESTS, "-mnot onlycluster", "--asyncio-mode=auto"]),
    "rq-suite": Suite("rq", ["tests", f"-knot ({' or '.join(RQ_RACES)})"]),
}

if __name__ == "__main__":
    programs = ("sidekiq", "node", "ruby", "php")
    compare(__doc__, Catalog(CLIENTS / "messaging", MESSAGING, programs, (16, 0), EXAMPLES, SUITES))
