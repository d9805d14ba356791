"""Each source of credentials works and is asked again in time. STS and agents are imitated."""

import json
import subprocess
from pathlib import Path
from urllib.parse import parse_qsl

import pytest

from tests.harness.s3 import KEY, SECRET
from tests.harness.waiting import PATIENCE
from tests.suites.backup_storage.commands import Setup
from tests.suites.backup_storage.relay import Reply, Request, refusal, serve

BACKUP = "backup s3://backups/credentials/"
ROLE = "arn:aws:iam::123456789012:role/backup"
KEYS = f"aws_access_key_id = {KEY}\naws_secret_access_key = {SECRET}\n"
PAST, FUTURE = "2001-01-01T00:00:00Z", "2999-01-01T00:00:00+00:00"
FIELDS = {"AccessKeyId": KEY, "SecretAccessKey": SECRET, "Expiration": FUTURE}


def home(folder: Path, **files: str) -> dict[str, str]:
    """An environment without keys, and with these files in `~/.aws`."""
    (folder / ".aws").mkdir(exist_ok=True)
    for name, text in files.items():
        (folder / ".aws" / name).write_text(text)
    return {"HOME": str(folder), "AWS_ACCESS_KEY_ID": "", "AWS_SECRET_ACCESS_KEY": ""}


def web_identity(folder: Path, url: str) -> dict[str, str]:
    return home(folder, token="first\n") | {
        "AWS_ROLE_ARN": ROLE,
        "AWS_WEB_IDENTITY_TOKEN_FILE": f"{folder}/.aws/token",
        "AWS_ENDPOINT_URL_STS": url,
    }


def assumed(**changes: str) -> Reply:
    fields = "".join(f"<{name}>{it}</{name}>" for name, it in (FIELDS | changes).items())
    return Reply(200, f"<Response><Credentials>{fields}</Credentials></Response>".encode())


@pytest.mark.parametrize(
    "text",
    [
        f"[default]\n{KEYS.upper()}[a]\n{KEYS}[b]\n{KEYS.upper()}",
        f"\ufeff[a]\n{KEYS}".replace("\n", " \r\n"),
        f"; note\n[ profile  'a' ]\n{KEYS}".replace("\n", " # note\n\t"),
        f'[a]\ns3 =\n  region = ?\nAWS_ACCESS_KEY_ID={KEY}\naws_secret_access_key: "{SECRET}"',
    ],
)
def test_a_profile_is_read_as_people_save_it(it: Setup, tmp_path: Path, text: str) -> None:
    env = home(tmp_path, config=f"[profile a]\n{KEYS.upper()}", credentials=text)
    it.succeeds(BACKUP, AWS_PROFILE="a", **env)


def test_a_profile_names_the_endpoint_and_the_region(it: Setup, tmp_path: Path) -> None:
    def answer(request: Request) -> Reply:
        return refusal(403, "Region", request.headers["authorization"].split("/")[2])

    with serve(answer) as url:
        config = f"[default]\n{KEYS}region = north\nendpoint_url = http://127.0.0.1:{it.s3.port}\n"
        config += f"services = own\n[services own]\ns3 =\n  endpoint_url = {url}"
        # Whatever endpoint is chosen, the proxy keeps the request on this machine.
        with serve(lambda request: Reply(407 if request.path in url else 403)) as proxy:
            env = home(tmp_path, config=config)
            it.fails(BACKUP, 1, "responded 407", AWS_ENDPOINT_URL="", PICCOLO_S3_PROXY=proxy, **env)
        it.fails(BACKUP, 1, "Region: north", AWS_ENDPOINT_URL=url, **env)


def test_keys_in_the_environment_go_with_only_a_named_profile(it: Setup, tmp_path: Path) -> None:
    def answer(request: Request) -> Reply:
        key, _, region, *_ = request.headers["authorization"].split("=")[1].split("/")
        return refusal(403, "Scope", f"{key} {region}")

    home(tmp_path, config=f"[default]\n{KEYS.upper()}region = north")
    with serve(answer) as url:
        env = {"HOME": str(tmp_path), "AWS_ENDPOINT_URL": url}
        it.fails(BACKUP, 1, f"{KEY} north", AWS_PROFILE="default", **env)
        it.fails(BACKUP, 1, f"{KEY} us-east-1", **env)


def test_keys_in_the_environment_go_to_the_named_profile_or_nowhere(
    it: Setup, tmp_path: Path
) -> None:
    home(tmp_path, config=f"[profile a]\nendpoint_url = http://127.0.0.1:{it.s3.port}")
    # This region has no default endpoint, and the proxy forwards nothing.
    env = {"HOME": str(tmp_path), "AWS_ENDPOINT_URL": "", "AWS_REGION": "us-iso-east-1"}
    with serve(lambda request: Reply(407 if str(it.s3.port) in request.path else 403)) as proxy:
        it.fails(BACKUP, 1, "responded 407", AWS_PROFILE="a", PICCOLO_S3_PROXY=proxy, **env)
        it.fails(BACKUP, 2, 'no profile "b"', AWS_PROFILE="b", PICCOLO_S3_PROXY=proxy, **env)


def test_keys_and_an_endpoint_in_the_environment_need_no_profile(it: Setup, tmp_path: Path) -> None:
    home(tmp_path, config="[malformed")
    it.succeeds(BACKUP, HOME=str(tmp_path), AWS_PROFILE="missing")


@pytest.mark.parametrize(
    ("text", "code", "cause"),
    [
        ("", 2, "S3 needs AWS_ACCESS_KEY_ID"),
        (SECRET, 2, "config, line 2"),
        ("a\0", 2, "as UTF-8"),
        ("aws_access_key_id = a", 2, "aws_secret_access_key"),
        ("sso_session = a", 2, "credential_process"),
        ("role_arn = a\nsource_profile = b", 2, 'no profile "b"'),
        ("role_arn = a\nsource_profile = default", 2, "cycle"),
        ("role_arn = a", 2, "needs source_profile"),
        ("role_arn = a\nweb_identity_token_file = ~/missing", 1, "cannot read"),
        (f"credential_process = false {SECRET}", 1, "false failed"),
        (f"credential_process = echo {SECRET}", 1, "must print JSON"),
    ],
)
def test_an_unusable_profile_is_explained(
    it: Setup, tmp_path: Path, text: str, code: int, cause: str
) -> None:
    it.fails(BACKUP, code, cause, **home(tmp_path, config=f"[default]\n{text}"))


def test_a_process_prints_credentials(it: Setup, tmp_path: Path) -> None:
    (tmp_path / "a #b").write_text(json.dumps({"Version": 1, **FIELDS}))
    config = f'[default]\ncredential_process = cat "{tmp_path}/a #b"'
    it.succeeds(BACKUP, **home(tmp_path, config=config))


def test_a_rotated_file_is_read_when_the_token_has_expired(it: Setup, tmp_path: Path) -> None:
    def answer(request: Request) -> Reply:
        if "x-amz-security-token" not in request.headers:
            return request.forward(it.s3.port)
        home(tmp_path, credentials=f"[default]\n{KEYS}")
        return refusal(400, "ExpiredToken")

    env = home(tmp_path, credentials=f"[default]\n{KEYS}aws_session_token = old")
    with serve(answer) as url:
        it.succeeds(BACKUP, AWS_ENDPOINT_URL=url, **env)
    assert "old" not in (tmp_path / ".aws/credentials").read_text()


def test_a_role_is_assumed_once_with_the_signature_of_curl(it: Setup, tmp_path: Path) -> None:
    requests = []

    def sts(request: Request) -> Reply:
        requests.append(request)
        return assumed()

    config = f"[default]\nrole_arn = {ROLE}\nsource_profile = a\nexternal_id = x\n"
    config += "[profile a]\naws_access_key_id = a\naws_secret_access_key = b"
    with serve(sts) as url:
        it.succeeds(BACKUP, AWS_ENDPOINT_URL_STS=url, **home(tmp_path, config=config))
        [ours] = requests
        curl = ["curl", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:sts", "--user", "a:b"]
        curl += [f"-H{name}: {ours.headers[name]}" for name in ("content-type", "x-amz-date")]
        subprocess.run([*curl, "--data", ours.body.decode(), url], check=True, timeout=PATIENCE)
    assert ours.headers["authorization"] == requests[1].headers["authorization"]
    form = dict(parse_qsl(ours.body.decode()))
    assert (form["Action"], form["RoleArn"], form["ExternalId"]) == ("AssumeRole", ROLE, "x")


def test_a_web_identity_is_renewed_with_the_rotated_token(it: Setup, tmp_path: Path) -> None:
    tokens, replies = [], iter([Reply(503), assumed(Expiration=PAST), assumed()])

    def sts(request: Request) -> Reply:
        tokens.append(dict(parse_qsl(request.body.decode()))["WebIdentityToken"])
        home(tmp_path, token=f"\ufeff{len(tokens)}+\r\n")
        return next(replies)

    with serve(sts) as url:
        it.succeeds(BACKUP, **web_identity(tmp_path, url))
    assert tokens == ["first", "1+", "2+"]


def test_a_token_that_sts_cannot_verify_yet_is_sent_again(it: Setup, tmp_path: Path) -> None:
    replies = iter([refusal(400, "InvalidIdentityToken")] * 2)
    with serve(lambda _: next(replies, assumed())) as url:
        it.succeeds(BACKUP, **web_identity(tmp_path, url))


def test_a_failed_renewal_keeps_credentials_that_still_work(it: Setup, tmp_path: Path) -> None:
    replies = iter([assumed(Expiration=PAST)])
    with serve(lambda _: next(replies, refusal(400, "InvalidIdentityToken", "bad first"))) as url:
        it.succeeds(BACKUP, **web_identity(tmp_path, url))
        it.fails(BACKUP, 1, "STS: InvalidIdentityToken: bad ***", **web_identity(tmp_path, url))


def test_the_agent_of_a_container_is_asked_again_after_a_refusal(it: Setup, tmp_path: Path) -> None:
    requests, keys = [], iter(["revoked", KEY])

    def agent(request: Request) -> Reply:
        requests.append((request.path, request.headers["authorization"]))
        return Reply(200, json.dumps(FIELDS | {"AccessKeyId": next(keys)}).encode())

    env = home(tmp_path, token="pod\n")
    env["AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"] = f"{tmp_path}/.aws/token"
    with serve(agent) as url:
        it.succeeds(BACKUP, AWS_CONTAINER_CREDENTIALS_FULL_URI=f"{url}/v1?a=b", **env)
    assert requests == [("/v1?a=b", "pod")] * 2
