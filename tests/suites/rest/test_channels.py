"""Pub/Sub over HTTP: the contents and recipients of events, limits, and failures of nodes."""

import contextlib
import itertools
import signal
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.harness.nodes import Node
from tests.harness.waiting import PATIENCE, until
from tests.suites.rest.events import Event, stream, watching
from tests.suites.rest.gateway import MIB, Gateway, cluster

ODD_TEXT = '\r\n\nevent: reset\ndata: {"\0\u2028\U0001f600'


def subscribed(rest: Gateway, query: str) -> contextlib.AbstractContextManager[Iterator[Event]]:
    return watching(rest, f"/v1/channels?{query}")


def publish(rest: Gateway, channel: str, message: str | bytes) -> int:
    answer = rest.ask("POST", f"/v1/channels/{channel}", message)
    assert answer.status == 200, answer
    return answer.json["receivers"]


def brief(event: Event) -> tuple[str, str]:
    return event.name, event.data.get("message", event.data.get("reason"))


def numbers_until(events: Iterator[Event], last: tuple[str, str]) -> list[int]:
    return [int(text) for _, text in iter(lambda: brief(next(events)), last)]


def metric(rest: Gateway, name: str) -> int:
    text = rest.ask("GET", "/metrics").body.decode()
    return int(text.split(f"\ncerializer_{name} ")[1].split()[0])


def node_with_subscriber(members: list[Node]) -> Node:
    def has_subscriber(node: Node) -> bool:
        clients = node.connect().call("CLIENT", "LIST", "LADDR", f"127.0.0.1:{node.port}")
        return b" psub=1 " in clients

    (node,) = filter(has_subscriber, members)
    return node


def test_text_stays_text_and_other_bytes_are_base64(rest: Gateway, node: Node) -> None:
    cases = [
        (ODD_TEXT, {"message": ODD_TEXT, "encoding": "utf-8"}),
        ("", {"message": "", "encoding": "utf-8"}),
        (b"\xfe", {"message": "/g==", "encoding": "base64"}),
        (bytes(MIB), {"message": "\0" * MIB, "encoding": "utf-8"}),
        (bytes(MIB + 1), {"length": MIB + 1}),
    ]
    redis = node.connect()
    with subscribed(rest, "name=a%0Ab&pattern=%FF*") as events:
        for message, fields in cases:
            redis.call("PUBLISH", "a\nb", message)
            assert next(events) == ("message", {"channel": "a\nb", **fields}, None)
        assert publish(rest, "%FF/", b"\xfe") == 1
        names = {"channel": {"base64": "/y8="}, "pattern": {"base64": "/yo="}}
        assert next(events).data == names | {"message": "/g==", "encoding": "base64"}


def test_a_client_gets_only_its_topics_in_the_order_of_publishing(
    rest: Gateway, members: list[Node]
) -> None:
    sent = [(channel, str(number)) for number in range(300) for channel in ("a", "b1", "c", "d")]
    with subscribed(rest, "name=a&pattern=b*&name=c&name=a") as events, subscribed(rest, "name=d"):
        members[1].connect().call_all([("PUBLISH", *message) for message in sent])
        wanted = [message for message in sent if message[0] != "d"]
        received = [next(events).data for _ in wanted]
    assert [(data["channel"], data["message"]) for data in received] == wanted


def test_a_redis_client_receives_from_both_http_apis(rest: Gateway, node: Node) -> None:
    with contextlib.closing(node.connect()) as redis:
        redis.call("SUBSCRIBE", "a/b c")
        assert publish(rest, "a/b%20c", b"\0\xff") == 1
        assert redis.reply() == [b"message", b"a/b c", b"\0\xff"]
        assert rest.ask("POST", "/", ["PUBLISH", "a/b c", "single"]).json == {"result": 1}
        assert (
            rest.ask("POST", "/v1/db/1/multi-exec", [["PUBLISH", "a/b c", "multi"]]).status == 200
        )
        assert [redis.reply()[2] for _ in range(2)] == [b"single", b"multi"]


def test_a_topic_is_subscribed_once_until_its_last_client_leaves(node: Node) -> None:
    with Gateway(node, "--body-timeout=2") as rest, subscribed(rest, "name=other"):
        with subscribed(rest, "name=shared") as staying:
            with subscribed(rest, "name=shared") as leaving:
                assert publish(rest, "shared", "1") == 1
                assert brief(next(leaving)) == brief(next(staying)) == ("message", "1")
            assert until(PATIENCE, lambda: metric(rest, "channel_clients") == 2)
            # The other clients stay idle for longer than --body-timeout.
            with subscribed(rest, "name=shared&for=3s") as late:
                assert not list(late)
            assert publish(rest, "shared", "2") == 1
            assert brief(next(staying)) == ("message", "2")
        assert metric(rest, "channel_messages_total") == 3
        assert until(PATIENCE, lambda: publish(rest, "shared", "") == 0)


def test_a_slow_client_gets_a_reset_and_delays_no_other(node: Node) -> None:
    # In JSON each of these bytes takes six: 60 MB in all.
    burst, redis = [("PUBLISH", "busy", bytes(2000))] * 100, node.connect()
    with Gateway(node, f"--body-timeout={PATIENCE}") as rest, contextlib.ExitStack() as stack:
        names = ["idle", *["busy"] * 11]
        idle, quick, slow, *_ = [stack.enter_context(subscribed(rest, f"name={n}")) for n in names]
        for _ in range(50):
            assert {next(quick).name for _ in redis.call_all(burst)} == {"message"}
        assert next(brief(one) for one in slow if one.name != "message") == ("reset", "too-slow")
        for channel, events in [("busy", slow), ("idle", idle)]:
            publish(rest, channel, "later")
            assert brief(next(events)) == ("message", "later")
        assert metric(rest, 'channel_resets_total{reason="too-slow"}') == 1
        assert rest.resident_bytes_peak() < 150 * MIB


def test_a_client_that_falls_behind_within_a_long_event_is_disconnected(node: Node) -> None:
    with (
        Gateway(node, f"--body-timeout={PATIENCE}") as rest,
        rest.open("GET", "/v1/channels?name=long") as slow,
        subscribed(rest, "name=long") as quick,
    ):
        for _ in range(10):
            publish(rest, "long", bytes(MIB))
            assert next(quick).name == "message"
        *whole, truncated = b"".join(slow).split(b"\n\n")
        assert truncated.startswith(b"event: message") and not truncated.endswith(b"}")
        assert len(whole) < 10


@pytest.mark.parametrize(
    "how", [signal.SIGKILL, signal.SIGTERM, signal.SIGSTOP], ids=signal.strsignal
)
def test_the_loss_of_the_node_is_a_reset_after_which_messages_arrive(how: int) -> None:
    with cluster(3) as members, Gateway(members[0], "--node-timeout=6") as rest:
        with subscribed(rest, "name=a&pattern=b*") as events:
            lost = node_with_subscriber(members)
            lost.process.send_signal(how)
            assert brief(next(events)) == ("reset", "gap")
            redis = next(one for one in members if one is not lost).connect()
            for channel in ("a", "b1"):
                redis.call_patiently("PUBLISH", channel, channel)
                assert brief(next(events)) == ("message", channel)
        assert metric(rest, 'channel_resets_total{reason="gap"}') == 1


def test_no_message_is_missed_without_a_reset(rest: Gateway, members: list[Node]) -> None:
    numbers, publisher = itertools.count(), members[1].connect()
    with subscribed(rest, "name=0&pattern=[12]") as events:
        for _ in range(5):
            sent = list(itertools.islice(numbers, 2000))
            with ThreadPoolExecutor(1) as pool:
                published = pool.submit(publisher.call_all, [("PUBLISH", n % 3, n) for n in sent])
                assert brief(next(events)) == ("message", str(sent[0]))
                node_with_subscriber(members).connect().call("CLIENT", "KILL", "TYPE", "pubsub")
                before = numbers_until(events, ("reset", "gap"))
                published.result()
            publisher.call("PUBLISH", 0, "end")
            after = numbers_until(events, ("message", "end"))
            assert before == sent[1 : len(before) + 1] and after == sent[len(sent) - len(after) :]


def test_without_a_node_streams_end_with_a_problem_and_work_again_later() -> None:
    with (
        cluster(1, "--requirepass=word") as (node,),
        Gateway(node, "--node-password=word", token="t") as rest,
    ):
        with subscribed(rest, "name=a") as events:
            node.kill()
            assert rest.ask("GET", "/v1/channels?name=b").status == 503
            with stream(rest, "/v1/channels?name=b", Accept="text/event-stream") as of_browser:
                assert [event.name for event in of_browser] == ["problem"]
            assert [(event.name, event.data["status"]) for event in events] == [("problem", 503)]
        node.start()
        assert until(PATIENCE, lambda: rest.ask("POST", "/v1/channels/a", "").status == 200)
        with subscribed(rest, "name=a") as events:
            assert publish(rest, "a", "again") == 1
            assert brief(next(events)) == ("message", "again")


def test_a_stop_does_not_wait_for_open_streams(node: Node) -> None:
    with Gateway(node, f"--drain={2 * PATIENCE}") as rest, subscribed(rest, "name=a") as events:
        rest.process.terminate()
        assert [(event.name, event.data["detail"]) for event in events] == [("problem", "stopping")]
        assert rest.process.wait(PATIENCE) == 0


def test_watchers_and_subscribers_share_half_of_the_connections(node: Node) -> None:
    with Gateway(node, "--connections-max=20") as rest, contextlib.ExitStack() as stack:
        paths = ["/v1/watch", "/v1/channels?name=a"]
        for path in paths * 5:
            stack.enter_context(watching(rest, path))
        assert all("at most 10 " in rest.ask("GET", path).json["detail"] for path in paths)


def test_invalid_names_and_long_messages_are_refused(rest: Gateway) -> None:
    longest, many = "n" * (16 << 10), "&".join(f"name={number}" for number in range(64))
    with subscribed(rest, f"name={longest}"), subscribed(rest, many):
        assert publish(rest, longest, "") == publish(rest, "63", bytes(MIB)) == 1
    bad = ["", "name=", "name=%", "nam=a", f"pattern={longest[:1025]}", f"{many}&pattern=*"]
    for query in [*bad, "name=a&for=1", "name=a&for=1s&for=1s"]:
        assert rest.ask("GET", f"/v1/channels?{query}").status == 400, query
    for name in ["", "%", f"{longest}n", "a?ttl=1s"]:
        assert rest.ask("POST", f"/v1/channels/{name}", "").status == 400, name
    assert rest.ask("POST", "/v1/channels/a", Content_Length=MIB + 1).status == 413


def test_only_a_subscription_takes_the_read_token_in_its_url(node: Node) -> None:
    with Gateway(node, "--read-token=reader", token="secret") as rest:
        paths = [f"/v1/channels?name=a&for=1ms&token={token}" for token in ("reader", "secret", "")]
        assert [rest.ask("GET", path, Authorization="").status for path in paths] == [200, 401, 401]
        assert rest.ask("POST", "/v1/channels/a?token=reader", "", Authorization="").status == 401
