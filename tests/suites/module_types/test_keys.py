"""Documents and filters work like any other key, on three nodes."""

import contextlib
from collections.abc import Callable, Iterator
from random import Random

import pytest

from tests.harness.nodes import Node, cluster
from tests.harness.project import PICCOLO
from tests.harness.resp import Client, Refused
from tests.harness.waiting import PATIENCE, until
from tests.harness.writes import keys_led_by
from tests.suites.module_types.models import Command, Document, Filter, Model
from tests.suites.power_cuts.machines import FLAGS

MODELS: dict[str, Callable[[], Model]] = {
    "small-document": lambda: Document("key", 2, 50),
    "large-document": lambda: Document("key", 400, 3000),
    "small-filter": lambda: Filter("key", 10),
    "large-filter": lambda: Filter("key", 300_000),
}


@pytest.fixture(scope="module")
def nodes() -> Iterator[list[Node]]:
    with cluster(PICCOLO, 3, FLAGS) as nodes:
        yield nodes


@pytest.fixture(scope="module")
def other_keys(nodes: list[Node]) -> list[str]:
    """One key that each node leads."""
    return [keys_led_by(node, 100)[0] for node in nodes]


@pytest.fixture
def client(nodes: list[Node]) -> Iterator[Client]:
    with contextlib.closing(nodes[0].connect()) as client:
        yield client


@pytest.fixture(params=MODELS)
def model(request: pytest.FixtureRequest, client: Client, other_keys: list[str]) -> Model:
    model = MODELS[request.param]()
    client.call_all([("DEL", model.key, *other_keys), *model.reset()])
    return model


def edit(model: Model, client: Client, seed: int = 0) -> None:
    random = Random(seed)
    for it in (model.edit(random) for _ in range(10)):
        assert client.call(*it.command) == it.apply()


def unapplied_edits(model: Model) -> list[Command]:
    random = Random(0)
    return [model.edit(random).command for _ in range(20)]


def test_a_value_is_renamed_across_nodes(
    model: Model, client: Client, other_keys: list[str]
) -> None:
    for seed, key in enumerate(other_keys):
        assert client.call_all([("RENAME", model.key, key), ("EXISTS", model.key)]) == [b"OK", b"0"]
        model.key = key
        edit(model, client, seed)
    assert model.matches(client)


def test_a_copy_replaces_any_value_and_is_independent(
    model: Model, client: Client, other_keys: list[str]
) -> None:
    # A hash and a list have the same data structures as a filter and a document.
    client.call_all([("HSET", other_keys[0], "a", 1), ("RPUSH", other_keys[1], "a")])
    client.call("COPY", model.key, other_keys[2])
    edit(model, client, 1)
    for key in other_keys:
        assert client.call("COPY", model.key, key, "REPLACE") == b"1"
    client.call_all(unapplied_edits(model))
    for key in other_keys:
        model.key = key
        assert model.matches(client)


def test_an_aborted_script_rolls_its_transaction_back(
    model: Model, client: Client, other_keys: list[str]
) -> None:
    *edits, last = unapplied_edits(model)
    script = "redis.call(unpack(ARGV)) return string.rep('x', 1e9)"
    for keys in [model.key], [model.key, *other_keys]:
        client.call_all([("MULTI",), *edits, ("EVAL", script, len(keys), *keys, *last)])
        with pytest.raises(Refused, match=r"EXECABORT.*memory"):
            client.call("EXEC")
        assert model.matches(client)


def test_a_restarted_script_edits_once(model: Model, client: Client, other_keys: list[str]) -> None:
    reads = " ".join(f"redis.call('GET', '{key}')" for key in other_keys)
    script, random = f"local reply = redis.call(unpack(ARGV)) {reads} return reply", Random(0)
    for it in (model.edit(random) for _ in range(10)):
        assert client.call("EVAL", script, 1, model.key, *it.command) == it.apply()
    assert model.matches(client)


def test_edits_keep_the_expiry(model: Model, client: Client) -> None:
    client.call("EXPIRE", model.key, 1000)
    edit(model, client)
    assert client.call("PEXPIRE", model.key, 1, "XX") == b"1"
    assert until(PATIENCE, lambda: client.call("TYPE", model.key) == b"none")


def test_an_edit_invalidates_caches_and_watches(
    model: Model, client: Client, nodes: list[Node]
) -> None:
    with (
        contextlib.closing(nodes[1].connect()) as reader,
        contextlib.closing(nodes[1].connect()) as listener,
    ):
        reader.call("CLIENT", "TRACKING", "ON", "REDIRECT", listener.call("CLIENT", "ID"))
        listener.call("SUBSCRIBE", "__redis__:invalidate")
        assert model.matches(reader)
        reader.call("WATCH", model.key)
        edit(model, client)
        assert listener.reply() == [b"message", b"__redis__:invalidate", [model.key.encode()]]
        assert reader.call_all([("MULTI",), ("EXEC",)]) == [b"OK", None]


@pytest.mark.parametrize("rules", ["%R~* +@json +@bloom", "~* +@read +@hash +@list"])
def test_a_reading_user_cannot_edit(model: Model, client: Client, rules: str) -> None:
    client.call("ACL", "SETUSER", "reader", "reset", "on", ">secret", *rules.split())
    client.call("AUTH", "reader", "secret")
    for command in unapplied_edits(model):
        with pytest.raises(Refused, match="NOPERM"):
            client.call(*command)
    assert model.matches(client)


def test_values_are_evicted_whole() -> None:
    # A cluster of its own, because its nodes would learn only by gossip that the limit is lifted.
    with cluster(PICCOLO, 3, FLAGS) as nodes, contextlib.closing(nodes[0].connect()) as client:
        models, copies = {name: MODELS[name]() for name in ("large-document", "large-filter")}, []
        for name, model in models.items():
            model.key = name
            client.call_all(model.reset())
            for key in [f"{name}:{number}" for number in range(4)]:
                assert client.call_all([("COPY", name, key), ("EXPIRE", key, 1000)]) == [b"1"] * 2
                copies.append(key)
        for node in nodes:
            with contextlib.closing(node.connect()) as it:
                it.call("CONFIG", "SET", "maxmemory-policy", "volatile-lru", "maxmemory", 1)
        assert until(PATIENCE, lambda: client.call("EXISTS", *copies) == b"0")
        for model in models.values():
            with pytest.raises(Refused, match="OOM"):
                client.call(*model.reset()[-1])
            assert model.matches(client)
