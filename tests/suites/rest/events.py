"""Reads the server-sent events of /v1/watch and /v1/channels, as a browser would."""

import contextlib
import json
import time
import typing

from tests.harness.waiting import PATIENCE


class Event(typing.NamedTuple):
    name: str
    data: dict
    id: str | None


def parsed(lines):
    fields, end = {}, time.monotonic() + PATIENCE
    for line in lines:
        if line != b"\n":
            name, _, fields[name] = line[:-1].decode().partition(": ")
            continue
        if "data" in fields:
            yield Event(fields["event"], json.loads(fields["data"]), fields.get("id"))
            end = time.monotonic() + PATIENCE
        assert time.monotonic() < end, "the stream lives, but has no event"
        fields = {}


@contextlib.contextmanager
def stream(rest, path="/v1/watch", **headers):
    with rest.open("GET", path, **headers) as answer:
        assert answer.status == 200, answer.read()
        yield parsed(answer)


@contextlib.contextmanager
def watching(rest, path="/v1/watch"):
    """Yields the events that follow `ready`."""
    with stream(rest, path) as events:
        assert next(events).name == "ready"
        yield events


def brief(event):
    """The event's name, then its key, value, length and reason, as far as present."""
    fields = (name for name in ("key", "value", "length", "reason") if name in event.data)
    return event.name, *(event.data[name] for name in fields)
