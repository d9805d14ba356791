"""SeaweedFS as an S3 server on loopback, with static keys and without telemetry."""

import contextlib
import json
import os
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from tests.harness.certificates import issue, make_authority
from tests.harness.nodes import Server, running
from tests.harness.ports import reserved_ports
from tests.harness.project import WEED
from tests.harness.waiting import PATIENCE

BUCKET, KEY, SECRET = "backups", "test-key", "test-secret"
SERVICES = ("s3", "master", "volume", "filer")


class S3(Server):
    """When it is ready, it has `BUCKET`. Its authority is `ca.crt` in its folder."""

    tls_port: int

    def environment(self) -> dict[str, str]:
        """For a client, without the caller's own settings of AWS."""
        return {name: it for name, it in os.environ.items() if not name.startswith("AWS_")} | {
            "AWS_ACCESS_KEY_ID": KEY,
            "AWS_SECRET_ACCESS_KEY": SECRET,
            "AWS_ENDPOINT_URL": f"http://127.0.0.1:{self.port}",
        }

    def request(self, method: str, path: str, body: bytes | None = None) -> bytes:
        """Sends a request for the bucket through an independent client."""
        command = ["curl", "--silent", "--fail", "--noproxy", "*", "--request", method]
        command += ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"{KEY}:{SECRET}"]
        command += ["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
        if body is not None:
            command += ["--data-binary", "@-", "--header", "content-type: application/octet-stream"]
        command.append(f"http://127.0.0.1:{self.port}/{BUCKET}{path}")
        return subprocess.check_output(command, input=body, timeout=PATIENCE)

    def _probe(self) -> bool:
        super()._probe()
        with contextlib.suppress(subprocess.CalledProcessError):
            self.request("PUT", "")
        with contextlib.suppress(subprocess.CalledProcessError):
            self.request("PUT", "/ready", b"yes")
            return True
        return False


@contextlib.contextmanager
def s3_server() -> Iterator[S3]:
    names = [f"{it}.port{kind}" for it in SERVICES for kind in ("", ".grpc")] + ["s3.port.https"]
    with reserved_ports(len(names)) as ports, tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        make_authority(folder)
        issue(folder, "s3", ["DNS:localhost"])
        keys = [{"accessKey": KEY, "secretKey": SECRET}]
        user = {"name": "test", "credentials": keys, "actions": ["Admin"]}
        (folder / "users.json").write_text(json.dumps({"identities": [user]}))
        flags = ["-ip=127.0.0.1", "-master.telemetry=false", "-master.peers=none", f"-dir={folder}"]
        flags += ["-master.volumeSizeLimitMB=1024", "-volume.max=32", "-volume.minFreeSpace=0"]
        flags += ["-s3", "-s3.port.iceberg=0", f"-s3.config={folder}/users.json"]
        flags += [f"-s3.cert.file={folder}/s3.crt", f"-s3.key.file={folder}/s3.key"]
        flags += [f"-{it}.localSocket={folder}/{it}.sock" for it in ("s3", "filer")]
        flags += [f"-{flag}={port}" for flag, port in zip(names, ports, strict=True)]
        server = S3("seaweedfs", [WEED, "-logtostderr", "server", *flags], ports[0], folder)
        server.tls_port = ports[-1]
        with running(server):
            yield server
