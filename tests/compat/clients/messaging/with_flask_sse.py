"""Flask-SSE: the stream of one application has every event that another publishes, in order."""

import itertools
from concurrent.futures import ThreadPoolExecutor

from flask import Flask
from flask_sse import sse

from common import CONSUMER_URL, NUMBERS, PRODUCER_URL, await_subscriber, expect


def application(url: str) -> Flask:
    app = Flask(__name__)
    app.config["REDIS_URL"] = url
    app.register_blueprint(sse, url_prefix="/events")
    return app


def read_events() -> list[bytes]:
    with application(CONSUMER_URL).test_client().get("/events") as response:
        return list(itertools.islice(response.response, len(NUMBERS)))


with ThreadPoolExecutor() as pool, application(PRODUCER_URL).app_context():
    events = pool.submit(read_events)
    await_subscriber("sse")
    for number in NUMBERS:
        sse.publish(number)
    expect(events.result(), [b"data:%d\n\n" % number for number in NUMBERS])
