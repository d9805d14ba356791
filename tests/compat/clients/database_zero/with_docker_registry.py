"""The Docker registry: it caches the descriptor of an uploaded blob, and reads it from there."""

import hashlib
import json
from pathlib import Path
from urllib.parse import urlsplit

import redis
import requests

from common import CONSUMER_URL, PRODUCER_URL, expect
from tests.harness.nodes import Server, running
from tests.harness.ports import reserved_ports

BLOB = b"layer" * 1000
DIGEST = f"sha256:{hashlib.sha256(BLOB).hexdigest()}"

client = redis.from_url(CONSUMER_URL)
with reserved_ports(1) as [port]:
    storage = {"filesystem": {"rootdirectory": "blobs"}, "cache": {"blobdescriptor": "redis"}}
    configuration = {"version": "0.1", "storage": storage, "http": {"addr": f"127.0.0.1:{port}"}}
    configuration["redis"] = {"addr": urlsplit(PRODUCER_URL).netloc}
    Path("registry.yml").write_text(json.dumps(configuration))
    with running(Server("registry", ["docker-registry", "serve", "registry.yml"], port, Path())):
        blobs = f"http://127.0.0.1:{port}/v2/image/blobs"
        upload = requests.post(f"{blobs}/uploads/").headers["Location"]
        expect(requests.put(upload, BLOB, params={"digest": DIGEST}).status_code, 201)
        expect(requests.get(f"{blobs}/{DIGEST}").content, BLOB)
        expect(client.hget(f"blobs::{DIGEST}", "size"), b"%d" % len(BLOB))
        # The registry falls back to its files in silence. Only the cache has this media type.
        client.hset(f"repository::image::blobs::{DIGEST}", "mediatype", "text/cached")
        expect(requests.head(f"{blobs}/{DIGEST}").headers["Content-Type"], "text/cached")
