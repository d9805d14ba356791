"""Each location restores what was backed up, and no failure harms an older backup."""

import contextlib
import random
import re
import subprocess
import time
from pathlib import Path

import pytest

from tests.harness.nodes import UNPACED, cluster
from tests.harness.ports import reserved_ports
from tests.harness.project import PICCOLO
from tests.harness.waiting import PATIENCE, until
from tests.suites.backup_storage.commands import VALUE, Setup
from tests.suites.backup_storage.relay import Fate, relay


def test_a_pipe_carries_a_compressed_backup(it: Setup) -> None:
    backup = it.succeeds("backup -")
    assert len(backup) < len(VALUE) / 10
    assert it.restored("-", backup) == VALUE
    it.fails("restore -", 1, "standard input is truncated", backup[:-1])


def test_an_export_reads_the_latest_backup_in_s3(it: Setup, tmp_path: Path) -> None:
    for value in ("earlier", "later"):
        it.client.call("SET", "k", value)
        it.succeeds("backup s3://backups/exported/")
    it.succeeds(f"export {tmp_path}/dump.rdb --backup s3://backups/exported/")
    it.client.call("FLUSHALL")
    it.succeeds(f"import {tmp_path}/dump.rdb --to {it.address}")
    assert it.client.call("GET", "k") == b"later"


def test_a_directory_loses_only_older_backups_with_generated_names(
    it: Setup, tmp_path: Path
) -> None:
    folder = tmp_path / "new"
    it.succeeds(f"backup {folder}/")
    [oldest] = folder.iterdir()
    later = folder / "piccolo-29990101T000000.000Z-00000000.backup"
    others = {later, folder / "piccolo-1.backup", folder / f"{oldest.name}.copy"}
    for other in others:
        other.touch()
    for value in ("second", "third"):
        it.client.call("SET", "k", value)
        it.succeeds(f"backup {folder}/ --keep 2")
    files = set(folder.iterdir())
    assert (others < files, len(files), oldest in files) == (True, 5, False)
    later.unlink()
    assert it.restored(f"{folder}/") == b"third"


def test_a_plain_backup_prunes_no_recording(it: Setup, tmp_path: Path) -> None:
    with it.recorder(f"{tmp_path}/"):
        assert until(PATIENCE, lambda: list(tmp_path.glob("*.changes")))
    for _ in range(2):
        it.succeeds(f"backup {tmp_path}/ --keep 1")
    assert len(list(tmp_path.glob("*.backup"))) == 2
    assert it.restored(f"{tmp_path}/ --until latest") == VALUE
    assert b"a later backup" in it.run(f"restore {tmp_path}/ --until latest --check").stderr


def test_a_recorder_prunes_a_recording_that_has_no_changes(it: Setup, tmp_path: Path) -> None:
    with it.recorder(f"{tmp_path}/"):
        assert until(PATIENCE, lambda: list(tmp_path.glob("*.changes")))
    for segment in tmp_path.glob("*.changes"):
        segment.unlink()
    [first] = tmp_path.glob("*.backup")
    with it.recorder(f"{tmp_path}/ --keep 1"):
        assert until(PATIENCE, lambda: not first.exists())


def test_a_recorder_goes_on_while_its_files_cannot_be_listed(it: Setup) -> None:
    requests, backups = [], []

    def fate_of(method: str, path: str) -> Fate:
        if "list-type" in path and backups and backups[0] in path:
            requests.append("LIST")
            return Fate.THROTTLED
        if ".changes" in path:
            backups.extend(re.findall(r"piccolo-.*?backup", path))
            requests.append(method)
        elif method == "DELETE":
            requests.append("PRUNE")
        return Fate.DELIVERED

    line = "s3://backups/unlisted/ --wait 3600 --full-every 10 --keep 1"
    with relay(it.s3.port, fate_of) as url, it.recorder(line, AWS_ENDPOINT_URL=url):
        assert until(PATIENCE, lambda: "PRUNE" in requests), "the first recording never ends"
    assert "PUT" in requests[requests.index("LIST") :]


def test_the_changes_during_a_long_first_upload_take_one_file(it: Setup) -> None:
    uploads = []

    def fate_of(method: str, path: str) -> Fate:
        if method == "PUT" and not uploads:
            for value in range(8):
                it.client.call("SET", "k", value)
                time.sleep(0.5)
        if method == "PUT":
            uploads.append(path)
        return Fate.DELIVERED

    line = "s3://backups/slow/"
    with relay(it.s3.port, fate_of) as url, it.recorder(line, AWS_ENDPOINT_URL=url):
        assert until(PATIENCE, lambda: any("_idle" in path for path in uploads[2:]))
    # The last write may miss that file.
    assert sum("_full" in path for path in uploads) <= 2 + sum("_gap" in path for path in uploads)
    assert it.restored(f"{line} --until latest") == b"7"


def test_a_lost_cluster_is_recognized_by_the_manifest_of_its_large_backup(it: Setup) -> None:
    with (
        cluster(PICCOLO, 1, ["--shards=1"]) as [lost],
        contextlib.closing(lost.connect()) as client,
    ):
        client.call("MSET", "a", random.Random(0).randbytes(2 << 20), "b", "")
        it.succeeds(f"backup s3://backups/lost/ --from 127.0.0.1:{lost.port}")
    it.succeeds("backup s3://backups/lost/ --keep 1")
    old, _ = it.names("lost")
    it.fails("restore s3://backups/lost/", 1, f"{old} (2 keys of cluster")


def test_a_limit_on_the_size_of_a_temporary_file_is_reported() -> None:
    command = ["sh", "-c", 'ulimit -f 1; exec "$0" restore - --check', str(PICCOLO)]
    result = subprocess.run(
        command, input=bytes(9999), capture_output=True, timeout=PATIENCE, check=False
    )
    assert (result.returncode, b"TMPDIR" in result.stderr) == (1, True)


def test_wrong_settings_are_named(it: Setup, tmp_path: Path) -> None:
    for line in ("backup s3://backups/x/", "restore s3://backups/x"):
        for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
            it.fails(line, 1, name, **{name: "wrong"})
            it.fails(line, 2, name, **{name: ""})
        it.fails(line, 2, "AWS_ENDPOINT_URL", AWS_ENDPOINT_URL="localhost:1")
        with reserved_ports(1) as [port]:
            it.fails(line, 1, "refused", AWS_ENDPOINT_URL=f"http://127.0.0.1:{port}")
    it.fails("backup s3://missing/", 1, "create the bucket")
    it.fails("restore s3://backups/x", 2, "no such object")
    it.fails("restore s3://backups/x/", 1, "has no backup")
    it.fails(f"backup {tmp_path}/file --keep 1", 2, "trailing slash")
    it.fails(f"backup s3://backups/x --data-dir {tmp_path}", 2, "need --from")


def test_an_address_that_is_down_is_skipped(it: Setup) -> None:
    with reserved_ports(1) as [port]:
        addresses = f"127.0.0.1:{port},{it.address}"
        backup = it.succeeds(f"backup - --wait 0 --from {addresses}")
        assert it.restored(f"- --wait 0 --to {addresses}", backup) == VALUE


def test_a_backup_goes_on_at_the_next_address_when_its_node_dies(it: Setup) -> None:
    with cluster(PICCOLO, 3, ["--shards=1", UNPACED]) as nodes:

        def fate(method: str, _: str) -> Fate:
            if method == "PUT":
                nodes[0].kill()
            return Fate.DELIVERED

        addresses = ",".join(f"127.0.0.1:{node.port}" for node in nodes)
        with relay(it.s3.port, fate) as url:
            it.succeeds(f"backup s3://backups/failover --from {addresses}", AWS_ENDPOINT_URL=url)
        assert nodes[0].process.returncode is not None


def test_a_prefix_loses_only_its_own_older_backups(it: Setup) -> None:
    for location in ("keep/a/", "keep/monday", "keep/"):
        it.succeeds(f"backup s3://backups/{location}")
    *others, old = it.names("keep")
    it.client.call("SET", "k", "new")
    it.succeeds("backup s3://backups/keep/ --keep 1")
    *remaining, new = it.names("keep")
    assert (remaining, new > old) == (others, True)
    assert it.restored("s3://backups/keep/") == b"new"


def test_https_needs_a_trusted_certificate(it: Setup) -> None:
    env = {"AWS_ENDPOINT_URL": f"https://localhost:{it.s3.tls_port}"}
    it.fails("backup s3://backups/a+b=c/", 1, "AWS_CA_BUNDLE", **env)
    env["AWS_CA_BUNDLE"] = str(it.s3.folder / "ca.crt")
    it.succeeds("backup s3://backups/a+b=c/", **env)
    assert it.restored("s3://backups/a+b=c/", **env) == VALUE


def test_a_transfer_in_parts_survives_a_failure_of_each_request(it: Setup) -> None:
    value, paths = random.Random(0).randbytes(9 << 20), []
    it.client.call("SET", "k", value)

    def fate(method: str, path: str) -> Fate:
        paths.append(path)
        if paths.count(path) % 2 == 0 or method == "DELETE":
            return Fate.DELIVERED
        return Fate.UNANSWERED if "uploadId" in path else Fate.THROTTLED

    with relay(it.s3.port, fate) as url:
        it.succeeds("backup s3://backups/parts", AWS_ENDPOINT_URL=url)
        assert it.restored("s3://backups/parts", AWS_ENDPOINT_URL=url) == value
    assert sum("partNumber=2" in path for path in paths) == 2


@pytest.mark.parametrize(
    ("fault", "cause"),
    [(Fate.DROPPED, "cannot write"), (Fate.THROTTLED, "503"), (Fate.CORRUPTED, "Digest")],
)
def test_a_failed_upload_is_removed_and_prunes_nothing(it: Setup, fault: Fate, cause: str) -> None:
    line = "backup s3://backups/failed/ --keep 1 --wait 0"
    it.succeeds(line)
    before = it.names("failed")
    it.client.call("SET", "k", random.Random(0).randbytes(9 << 20))
    with relay(it.s3.port, lambda method, _: fault if method == "PUT" else Fate.DELIVERED) as url:
        it.fails(line, 1, cause, AWS_ENDPOINT_URL=url)
    assert it.names("failed") == before
    assert b"failed/" not in it.s3.request("GET", "?uploads=")


def test_a_store_that_goes_away_before_its_reply_is_not_pruned(it: Setup) -> None:
    line = "backup s3://backups/gone/ --keep 1 --wait 0"
    it.succeeds(line)
    fates = iter([Fate.DELIVERED, Fate.UNANSWERED])
    with relay(it.s3.port, lambda *_: next(fates, Fate.DROPPED)) as url:
        it.fails(line, 1, "an unverified backup may remain", AWS_ENDPOINT_URL=url)
    assert len(it.names("gone")) == 2


def test_an_object_is_not_replaced_even_if_it_appears_during_the_upload(it: Setup) -> None:
    def fate(method: str, _: str) -> Fate:
        if method == "PUT":
            it.s3.request("PUT", "/taken", b"other")
        return Fate.DELIVERED

    with relay(it.s3.port, fate) as url:
        it.fails("backup s3://backups/taken", 2, "already exists", AWS_ENDPOINT_URL=url)
    it.fails("backup s3://backups/taken", 2, "already exists")
    assert it.s3.request("GET", "/taken") == b"other"


def test_a_damaged_latest_backup_is_reported_and_not_skipped(it: Setup) -> None:
    for _ in range(2):
        it.succeeds("backup s3://backups/damaged/")
    latest = "/damaged/" + it.names("damaged")[1]
    backup = bytearray(it.s3.request("GET", latest))
    backup[50] ^= 1
    for content, cause in ((backup, "is damaged"), (backup[:99], "is truncated")):
        it.s3.request("PUT", latest, bytes(content))
        it.fails("restore s3://backups/damaged/", 1, f"{latest} {cause}")
