"""PICCOLO.GETMETA and PICCOLO.SETWITHMETA, with the gateway that shows the metadata as headers."""

from tests.harness.nodes import Node
from tests.suites.rest.gateway import Gateway, cluster


def test_a_copy_over_resp_has_the_same_headers(node: Node, rest: Gateway) -> None:
    redis = node.connect()
    # Enough keys that each of the two nodes leads some.
    for at in range(20):
        rest.put(f"k{at}", "value", Content_Type="text/css", Content_Encoding="br")
        metadata = redis.call("PICCOLO.GETMETA", f"k{at}")
        assert metadata == b"text/css\nbr"
        redis.call("PICCOLO.SETWITHMETA", f"copy{at}", "value", metadata)
        copy = rest.get(f"copy{at}")
        assert (copy.body, copy.headers["Content-Type"]) == (b"value", "text/css")
        assert copy.headers["Content-Encoding"] == "br"


def test_metadata_that_is_no_header_is_kept_but_not_sent(node: Node, rest: Gateway) -> None:
    redis, metadata = node.connect(), b"a/b\rSet-Cookie: x\n\0\r\nSet-Cookie: y\r\n\r\nbody"
    redis.call("PICCOLO.SETWITHMETA", "k", "value", metadata)
    answer = rest.get("k")
    assert (answer.headers["Content-Type"], answer.body) == ("application/octet-stream", b"value")
    assert not {"set-cookie", "content-encoding"} & {it.lower() for it in answer.headers}
    assert redis.call("PICCOLO.GETMETA", "k") == metadata


def test_a_cluster_that_is_compatible_with_0_7_has_both_commands() -> None:
    with cluster(1, "--compatible-with=0.7.0") as (node,):
        redis = node.connect()
        redis.call("PICCOLO.SETWITHMETA", "k", "v", "a/b")
        assert redis.call("PICCOLO.GETMETA", "k") == b"a/b"
