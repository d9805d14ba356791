"""SeaweedFS as the S3 server of the sandbox's pods."""

import json
import shutil

from tests.suites.containers import sandbox
from tests.suites.containers.kubernetes import WORKER
from tests.suites.containers.sandbox import wait

BUCKET = "backups"
KEY, SECRET, REGION = "sandbox", "sandbox-secret", "us-east-1"
ENDPOINT = f"http://{WORKER}:8333"
VARIABLES = {
    "AWS_ACCESS_KEY_ID": KEY,
    "AWS_SECRET_ACCESS_KEY": SECRET,
    "AWS_REGION": REGION,
    "AWS_ENDPOINT_URL": ENDPOINT,
}
FOLDER = sandbox.STATE / "s3"


def start() -> None:
    FOLDER.mkdir()
    credentials = [{"accessKey": KEY, "secretKey": SECRET}]
    user = {"name": KEY, "credentials": credentials, "actions": ["Admin"]}
    (FOLDER / "users.json").write_text(json.dumps({"identities": [user]}))
    sandbox.start(f"""weed server -ip={WORKER} -dir={FOLDER} -master.telemetry=false
        -master.peers=none -volume.minFreeSpace=0 -s3.port.iceberg=0
        -s3.localSocket=/run/s3.sock -filer.localSocket=/run/filer.sock
        -master.volumeSizeLimitMB=256 -volume.max=32 -s3 -s3.config={FOLDER}/users.json""")
    signed = f"--aws-sigv4 aws:amz:{REGION}:s3 --user {KEY}:{SECRET}"
    wait("S3", lambda: sandbox.succeeds(f"curl --fail {signed} -X PUT {ENDPOINT}/{BUCKET}"))


def stop() -> None:
    """SeaweedFS keeps a core busy after its first minute, so it runs only while it is needed."""
    sandbox.stop("weed")
    shutil.rmtree(FOLDER)
