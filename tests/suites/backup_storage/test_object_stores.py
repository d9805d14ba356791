"""Checksums, encryption, addressing, and the ways in which services differ from SeaweedFS."""

import base64
import contextlib
import hashlib
import random
import re
import select
import socket
import socketserver
import threading
from collections.abc import Iterator

import pytest

from tests.harness.s3 import SECRET
from tests.harness.waiting import PATIENCE, until
from tests.suites.backup_storage.commands import VALUE, Setup
from tests.suites.backup_storage.relay import Fate, Reply, Request, refusal, relay, serve

TWO_PARTS = random.Random(0).randbytes(9 << 20)
GOOGLE_NAMESPACE = b" xmlns='http://doc.s3.amazonaws.com/2006-03-01'"
SSE = "x-amz-server-side-encryption"


@contextlib.contextmanager
def proxy(port: int, heads: list[bytes]) -> Iterator[str]:
    """Yields its address. Every tunnel leads to `port`."""

    class Handler(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            heads.append(b"\n".join(iter(lambda: self.rfile.readline().strip(), b"")))
            self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
            with socket.create_connection(("127.0.0.1", port)) as server:
                peers = {server: self.connection, self.connection: server}
                while data := (ready := select.select(peers, [], [])[0][0]).recv(1 << 16):
                    peers[ready].sendall(data)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as listener:
        threading.Thread(target=listener.serve_forever, args=[0.01]).start()
        try:
            yield f"127.0.0.1:{listener.server_address[1]}"
        finally:
            listener.shutdown()


@pytest.mark.parametrize(("namespace", "status"), [(GOOGLE_NAMESPACE, 400), (b"", 501)])
def test_a_store_may_need_checksums_and_lack_conditions_and_the_namespace_of_aws(
    it: Setup, namespace: bytes, status: int
) -> None:
    def answer(request: Request) -> Reply:
        md5 = base64.b64encode(hashlib.md5(request.body).digest()).decode()
        if request.method == "PUT" and request.headers.get("content-md5") != md5:
            return refusal(400, "InvalidRequest")
        if "if-none-match" in request.headers:
            return refusal(status, "NotImplemented")
        reply = request.forward(it.s3.port)
        reply.body = re.sub(b' xmlns="[^"]*"', namespace, reply.body)
        return refusal(404, "NoSuchKey") if request.method == "DELETE" else reply

    with serve(answer) as url:
        for value in (VALUE, TWO_PARTS):
            it.client.call("SET", "k", value)
            it.succeeds(f"backup s3://backups/{status}/ --keep 1", AWS_ENDPOINT_URL=url)
        assert it.restored(f"s3://backups/{status}/", AWS_ENDPOINT_URL=url) == TWO_PARTS
    assert len(it.names(str(status))) == 1


def test_every_file_of_a_recording_is_sent_again_if_it_arrives_damaged(it: Setup) -> None:
    uploads: list[str] = []

    def fate(method: str, path: str) -> Fate:
        if method != "PUT":
            return Fate.DELIVERED
        uploads.append(path)
        return Fate.CORRUPTED if uploads.count(path) == 1 else Fate.DELIVERED

    with relay(it.s3.port, fate) as url, it.recorder("s3://backups/bits/", AWS_ENDPOINT_URL=url):
        assert until(PATIENCE, lambda: it.names("bits"))
        it.client.call("SET", "k", VALUE)
        assert until(PATIENCE, lambda: any(".changes" in name for name in it.names("bits")))
    assert it.restored("s3://backups/bits/ --until latest") == VALUE


def test_damage_is_found_also_if_the_store_ignores_checksums(it: Setup) -> None:
    def answer(request: Request) -> Reply:
        if request.method != "PUT":
            return request.forward(it.s3.port)
        it.s3.request("PUT", "/ignored/a", request.body[::-1])
        return Reply(200, headers={"etag": '"1"'})

    with serve(answer) as url:
        it.fails("backup s3://backups/ignored/a", 1, "differs", AWS_ENDPOINT_URL=url)
    assert not it.names("ignored")


def test_a_small_backup_takes_one_connection_and_one_request_each_way(it: Setup) -> None:
    requests = []

    def answer(request: Request) -> Reply:
        requests.append(request)
        return request.forward(it.s3.port)

    with serve(answer) as url:
        it.succeeds("backup s3://backups/small", AWS_ENDPOINT_URL=url)
        assert len({request.client_port for request in requests}) == 1
        it.succeeds("restore s3://backups/small --check", AWS_ENDPOINT_URL=url)
    assert [request.method for request in requests] == ["GET", "PUT", "GET"]


def test_a_lost_reply_leaves_no_upload_open(it: Setup) -> None:
    it.client.call("SET", "k", TWO_PARTS)
    fates = iter([Fate.DELIVERED, Fate.UNANSWERED])
    with relay(it.s3.port, lambda *_: next(fates, Fate.DELIVERED)) as url:
        it.succeeds("backup s3://backups/unanswered", AWS_ENDPOINT_URL=url)
    assert b"unanswered" not in it.s3.request("GET", "?uploads=")


def test_an_error_with_status_200_is_retried(it: Setup) -> None:
    it.client.call("SET", "k", TWO_PARTS)
    errors = [refusal(200, "InternalError")]

    def answer(request: Request) -> Reply:
        completes = request.method == "POST" and "uploadId" in request.path
        return errors.pop() if completes and errors else request.forward(it.s3.port)

    with serve(answer) as url:
        it.succeeds("backup s3://backups/late/error", AWS_ENDPOINT_URL=url)
    assert (errors, it.names("late")) == ([], ["error"])


def test_the_first_request_has_three_attempts(it: Setup) -> None:
    fates = iter([Fate.DROPPED] * 5)
    with relay(it.s3.port, lambda *_: next(fates, Fate.DELIVERED)) as url:
        it.fails("backup s3://backups/third", 1, "cannot list", AWS_ENDPOINT_URL=url)
        it.succeeds("backup s3://backups/third", AWS_ENDPOINT_URL=url)


def test_a_conflict_at_the_completion_starts_a_new_upload(it: Setup) -> None:
    it.client.call("SET", "k", TWO_PARTS)
    completions = []

    def answer(request: Request) -> Reply:
        if request.method == "POST" and "uploadId" in request.path:
            completions.append(request.path)
            if request.path == completions[0]:
                return refusal(409, "ConditionalRequestConflict")
        return request.forward(it.s3.port)

    with serve(answer) as url:
        it.succeeds("backup s3://backups/conflict/a", AWS_ENDPOINT_URL=url)
    assert (len(completions), it.names("conflict")) == (2, ["a"])
    assert b"conflict" not in it.s3.request("GET", "?uploads=")


def test_a_redirect_names_the_region_of_the_bucket(it: Setup) -> None:
    with serve(lambda _: Reply(301, headers={"x-amz-bucket-region": "eu-north-1"})) as url:
        it.fails("restore s3://backups/x", 1, "is in eu-north-1", AWS_ENDPOINT_URL=url)


def test_a_signal_aborts_an_upload_whose_parts_get_no_reply(it: Setup) -> None:
    it.client.call("SET", "k", TWO_PARTS)
    both_parts, exited = threading.Barrier(3), threading.Event()

    def answer(request: Request) -> Reply | None:
        if "partNumber" not in request.path:
            return request.forward(it.s3.port)
        both_parts.wait(PATIENCE)
        exited.wait(PATIENCE)
        return None

    with serve(answer) as url, it.recorder("s3://backups/stalled/", AWS_ENDPOINT_URL=url):
        both_parts.wait(PATIENCE)
        assert b"stalled" in it.s3.request("GET", "?uploads=")
    exited.set()
    assert b"stalled" not in it.s3.request("GET", "?uploads=")


def test_the_message_of_the_server_is_shown_on_one_line_without_secrets(it: Setup) -> None:
    def answer(request: Request) -> Reply:
        signature = request.headers["authorization"].split()[-1]
        return refusal(403, "Denied", f"no &quot;kms:Decrypt&quot;\n{SECRET} a/b {signature}")

    cause = 'Denied: no "kms:Decrypt" *** *** *** (check'
    with serve(answer) as url:
        it.fails("restore s3://backups/x", 1, cause, AWS_ENDPOINT_URL=url, AWS_SESSION_TOKEN="a/b")


def test_a_truncated_listing_without_a_token_is_refused(it: Setup) -> None:
    listing = b"<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>"
    with serve(lambda _: Reply(200, listing)) as url:
        it.fails("restore s3://backups/", 1, "malformed", AWS_ENDPOINT_URL=url)


def test_encryption_is_requested_for_objects_and_not_for_parts(it: Setup) -> None:
    def answer(request: Request) -> Reply:
        creates = request.method != "GET" and "uploadId" not in request.path
        if request.headers.get(SSE) != ("AES256" if creates else None):
            return refusal(403, "AccessDenied")
        return request.forward(it.s3.port)

    with serve(answer) as url:
        for value in (VALUE, TWO_PARTS):
            it.client.call("SET", "k", value)
            it.succeeds("backup s3://backups/sse/", AWS_ENDPOINT_URL=url, PICCOLO_S3_SSE="AES256")
            assert it.restored("s3://backups/sse/") == value


def test_a_kms_key_is_named_and_its_etag_is_no_checksum(it: Setup) -> None:
    headers: dict[str, str] = {}

    def answer(request: Request) -> Reply:
        if request.method != "PUT":
            return request.forward(it.s3.port)
        headers.update(request.headers)
        it.s3.request("PUT", "/kms", request.body)
        return Reply(200, headers={"etag": "0" * 32})

    with serve(answer) as url:
        it.succeeds("backup s3://backups/kms", AWS_ENDPOINT_URL=url, PICCOLO_S3_SSE_KMS_KEY_ID="k")
    assert (headers[SSE], headers[f"{SSE}-aws-kms-key-id"]) == ("aws:kms", "k")


def test_a_bucket_can_be_part_of_the_host_name(it: Setup) -> None:
    objects = {("backups.localhost", "/a/b"): it.succeeds("backup -")}

    def answer(request: Request) -> Reply:
        if request.method == "CONNECT":
            return Reply(200)
        return Reply(200, objects[request.headers["host"], request.path])

    env = {"AWS_ENDPOINT_URL": "http://localhost", "PICCOLO_S3_ADDRESSING_STYLE": "virtual"}
    # With a proxy, the name need not resolve.
    with serve(answer) as url:
        assert it.restored("s3://backups/a/b", PICCOLO_S3_PROXY=url, **env) == VALUE


def test_https_goes_through_a_proxy_only_on_request(it: Setup) -> None:
    it.client.call("SET", "k", TWO_PARTS)
    heads: list[bytes] = []
    env = {"AWS_ENDPOINT_URL": f"https://localhost:{it.s3.tls_port}", "NO_PROXY": ""}
    env["AWS_CA_BUNDLE"] = str(it.s3.folder / "ca.crt")
    with proxy(it.s3.tls_port, heads) as address:
        it.succeeds("backup s3://backups/proxy", PICCOLO_S3_PROXY=f"http://u:p@{address}", **env)
        assert base64.b64encode(b"u:p") in heads[0]
        heads.clear()
        assert it.restored("s3://backups/proxy", HTTPS_PROXY=address, **env) == TWO_PARTS
        assert not heads


@pytest.mark.parametrize("name", ["SSE", "SSE_KMS_KEY_ID", "ADDRESSING_STYLE", "PROXY"])
def test_a_malformed_variable_is_named(it: Setup, name: str) -> None:
    it.fails("backup s3://backups/x/", 2, name, **{f"PICCOLO_S3_{name}": f"a\n{SECRET}"})
