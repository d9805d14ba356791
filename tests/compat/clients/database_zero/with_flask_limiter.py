"""Flask-Limiter with each strategy of limits: three requests per user, and more after reset()."""

from flask import Flask, request
from flask_limiter import Limiter

from common import PRODUCER_URL, expect

USERS = range(20)


def check(strategy: str) -> None:
    app = Flask(strategy)
    app.add_url_rule("/<user>", "home", lambda user: user)
    limiter = Limiter(
        lambda: request.path,
        app=app,
        default_limits=["3/year"],
        storage_uri=PRODUCER_URL,
        strategy=strategy,
    )
    web = app.test_client()
    for _ in range(2):
        for user in USERS:
            expect([web.get(f"/{user}").status_code for _ in range(4)], [200, 200, 200, 429])
        expect(limiter.storage.reset(), len(USERS))


for name in ("fixed-window", "moving-window", "sliding-window-counter"):
    check(name)
