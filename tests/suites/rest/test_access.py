"""Access control: CORS for web pages, and the read-only token."""

import subprocess
from typing import Any

from tests.harness.examples import blocks, run
from tests.harness.project import CERIALIZER, ROOT
from tests.suites.rest.gateway import Gateway, op

APP = "https://app.example"
WRITES = {
    "/v1/kv/k?op=incr": None,
    "/v1/batch": {"ops": [op("incr", "k")]},
    "/v1/bulk?existing=replace": {"key": "k", "value": "1"},
    "/v1/channels/c": "message",
    "/": ["INCR", "k"],
    "/pipeline": [["INCR", "k"]],
    "/multi-exec": [["INCR", "k"]],
}


def posted(rest, **headers):
    return {rest.ask("POST", path, body, **headers).status for path, body in WRITES.items()}


def test_without_a_token_no_foreign_page_writes(node):
    with Gateway(node, f"--cors-origins={APP}") as rest:
        for origin in ("null", f"{APP}.example", "http://127.0.0.1"):
            assert posted(rest, Origin=origin) == {403}
        assert rest.get("k").status == 404
        assert posted(rest, Origin=APP) == posted(rest, Origin=rest.url) == {200}


def test_a_program_with_a_token_starts_through_the_loader():
    libraries = subprocess.check_output(["ldd", CERIALIZER], text=True).split()
    loader = next(word for word in libraries if "/ld-" in word)
    words = [loader, CERIALIZER, "--token=hunter1", "--help"]
    done = subprocess.run(words, capture_output=True, text=True, check=True)
    assert "cannot hide a password" in done.stderr


def test_the_process_list_shows_no_token(node):
    with Gateway(node, "--read-token", "hunter1", token="hunter2") as rest:
        line = subprocess.check_output(["ps", "-ww", "-o", "args=", "-p", str(rest.process.pid)])
        assert b"--listen" in line and b"hunter" not in line
        assert rest.get("k").status == 404


def test_only_the_pages_named_get_permission_and_answers(node):
    def preflight(origin):
        asked = {"Access_Control_Request_Method": "PUT", "Access_Control_Request_Headers": "a,b"}
        return rest.ask("OPTIONS", "/v1/kv/k", Origin=origin, Authorization="", **asked)

    with Gateway(node, f"--cors-origins={APP}/", token="secret") as rest:
        permission, refusal = preflight(APP), rest.get("k", Origin=APP, Authorization="")
        assert (permission.status, refusal.status) == (204, 401)
        assert "PUT" in permission.headers["Access-Control-Allow-Methods"]
        assert permission.headers["Access-Control-Allow-Headers"] == "a,b"
        for answer in (permission, refusal):
            assert answer.headers["Access-Control-Allow-Origin"] == APP
        for answer in (preflight("null"), rest.get("k", Origin="null"), rest.get("k")):
            assert "Access-Control-Allow-Origin" not in answer.headers
            assert "origin" in answer.headers.get_all("Vary")


def test_a_browser_uses_the_docs_and_crosses_origins(rest, node, tmp_path, monkeypatch):
    flags = [f"--cors-origins={rest.url}", "--read-token=reader"]
    with Gateway(node, *flags, token=rest.token) as open_to_it:
        monkeypatch.setenv("ARGUMENTS", f"{rest.url} {open_to_it.url} {rest.token} {tmp_path}")
        page = dict(blocks((ROOT / "docs/applications/rest-events.md").read_text()))["html"]
        monkeypatch.setenv("EXAMPLE", page.replace("http://127.0.0.1:8080", open_to_it.url))
        done = run("js", (ROOT / "tests/suites/rest/browser.mjs").read_text(), tmp_path)
    assert done.returncode == 0, done.stderr


def test_a_misspelt_variable_is_named_without_its_value(monkeypatch):
    monkeypatch.setenv("CERIALIZER_TOKN", "secret")
    told = subprocess.run([CERIALIZER, "--print-config"], capture_output=True, text=True).stderr
    assert "CERIALIZER_TOKN: misspelled?" in told and "secret" not in told


def test_the_read_token_changes_nothing(node):
    reader = {"Authorization": "Bearer reader"}
    with Gateway(node, "--read-token=reader", token="secret") as rest:
        rest.put("k", "7")
        assert posted(rest, **reader) == {403}
        assert {rest.ask(how, "/v1/kv/k", **reader).status for how in ("PUT", "DELETE")} == {403}
        assert rest.get("k", **reader).body == b"7"


def test_service_discovery_lists_only_the_gateway(rest):
    targets = rest.ask("GET", "/v1/cluster/prometheus-sd").json
    assert targets == [{"labels": {"part": "cerializer"}, "targets": [f"127.0.0.1:{rest.port}"]}]


def test_both_tokens_work_during_a_rotation(node: Any) -> None:
    with Gateway(node, "--token-alternate=new", token="old") as rest:
        for token, status in (("old", 404), ("new", 404), ("other", 401)):
            assert rest.get("absent", Authorization=f"Bearer {token}").status == status
