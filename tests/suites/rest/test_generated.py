"""Clients that generators make from /openapi-short.json. Their programs are in generated/."""

import os
import pathlib
import shutil
import subprocess
import sys

import pytest

from tests.harness.project import NODE_MODULES, TARGET

PROGRAMS = pathlib.Path(__file__).with_name("generated")
PYTHON_BIN = pathlib.Path(sys.executable).parent
GENERATOR = "openapi-generator-cli generate -i api.json -o client -g"
# For each client: its program, and the commands that build the client and run the program.
CLIENTS = {
    "python": ("with_urllib3.py", f"{GENERATOR} python", "python3 with_urllib3.py"),
    "httpx": (
        "with_httpx.py",
        "openapi-python-client generate --path api.json --meta none --output-path piccolo"
        " --fail-on-warning",
        "python3 with_httpx.py",
    ),
    "typescript": (
        "main.ts",
        f"{GENERATOR} typescript-fetch",
        "tsc --strict --target es2022 --module commonjs --typeRoots none main.ts",
        "node main.js",
    ),
    "go": (
        "main.go",
        f"{GENERATOR} go -p withGoMod=false --global-property apiTests=false",
        "go mod init example",
        "go run .",
    ),
}


@pytest.mark.parametrize("name", CLIENTS)
def test_a_generated_client_stores_reads_lists_and_deletes(rest, tmp_path, name):
    program, *commands = CLIENTS[name]
    (tmp_path / "api.json").write_bytes(rest.ask("GET", "/openapi-short.json").body)
    shutil.copy(PROGRAMS / program, tmp_path)
    folders = [PYTHON_BIN, NODE_MODULES / ".bin", TARGET / "tools/go/bin", os.environ["PATH"]]
    environment = os.environ | {"PATH": ":".join(map(str, folders)), "PYTHONPATH": "client"}
    environment |= {"URL": rest.url, "TOKEN": rest.token, "GOCACHE": str(TARGET / "go-cache")}
    environment |= {"GOPROXY": "off", "GOTOOLCHAIN": "local", "CGO_ENABLED": "0"}
    for command in commands:
        done = subprocess.run(
            command.split(), cwd=tmp_path, env=environment, capture_output=True, text=True
        )
        assert done.returncode == 0, f"{command}\n{done.stdout[-2000:]}{done.stderr[-4000:]}"
    # The program has checked its reads, and has left only this key.
    assert rest.ask("GET", "/v1/keys").json["keys"] == ["done"]
    assert rest.get("done").body == b"\0\xff"


def test_the_short_description_has_each_operation_once(rest):
    short, full = (
        rest.ask("GET", f"/{it}.json").json["paths"] for it in ("openapi-short", "openapi")
    )
    assert {path for path in full if path.startswith("/v1/") and "/db/" not in path} - set(
        short
    ) == {"/v1/cluster/prometheus-sd"}
    assert not any("head" in item or "/db/" in path for path, item in short.items())
