"""What the release command packs and refuses. `archives.py` runs the real archives."""

import io
import platform
import random
import re
import subprocess
import sys
import tarfile
import time
from pathlib import Path

import pytest

from deploy.release import archive, notices, programs
from deploy.release.project import ReleaseError
from tests.harness.project import ROOT, RUST_VERSION, VERSION

COMMIT_TIME = 1_700_000_000
FILES = {"share/doc/LICENSE": b"text", "bin/piccolo": b"program"}


def test_an_archive_depends_on_neither_order_nor_clock(monkeypatch: pytest.MonkeyPatch) -> None:
    first = archive.pack("name", FILES, COMMIT_TIME)
    monkeypatch.setattr(time, "time", lambda: 1)
    assert archive.pack("name", dict(reversed(FILES.items())), COMMIT_TIME) == first


def test_the_files_belong_to_root_and_only_programs_are_executable() -> None:
    with tarfile.open(fileobj=io.BytesIO(archive.pack("name", FILES, COMMIT_TIME))) as tar:
        entries = [(entry.name, entry.mode, entry.uid) for entry in tar]
    assert entries == [("name/bin/piccolo", 0o755, 0), ("name/share/doc/LICENSE", 0o644, 0)]


def test_an_archive_over_20_mb_is_refused() -> None:
    with pytest.raises(ReleaseError, match="of 20,000,000 allowed"):
        archive.pack("name", {"bin/piccolo": random.randbytes(20_000_000)}, COMMIT_TIME)


def test_a_program_from_the_system_compiler_is_refused(tmp_path: Path) -> None:
    program = tmp_path / "program"
    subprocess.run(["c++", "-xc++", "-", "-o", program], input=b"int main(){throw 1;}", check=True)
    [other] = set(programs.MACHINES) - {platform.machine()}
    assert set(programs.defects(program, other)) >= {
        "needs libstdc++.so.6",
        "needs glibc 2.34",
        "lacks glibc's memcpy",
        f"is not for {other}",
        "is not stripped",
    }


def test_glibc_versions_compare_as_numbers() -> None:
    versions = ["2.3.4", "2.9", "2.28", "2.29", "ABI_DT_RELR"]
    assert list(filter(programs.is_too_new, versions)) == ["2.29", "ABI_DT_RELR"]


def test_the_notices_cover_bundled_code_and_no_test_dependency() -> None:
    text = notices.render(notices.of_crates(platform.machine()))
    for part in ("Roblox", "PUC-Rio", "Microsoft", "LICENSE-BoringSSL", "\nmlua-sys ", "\nhyper "):
        assert part in text
    assert "proptest" not in text


def test_a_crate_without_a_license_file_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(notices.SAME_LICENSE, "mlua-sys")
    with pytest.raises(ReleaseError, match="mlua-sys ships no license file"):
        list(notices.of_crates(platform.machine()))


def test_the_tag_of_another_version_is_refused() -> None:
    command = [sys.executable, "-m", "deploy.release", "--tag=v0.0.1"]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert result.returncode == 1
    assert result.stderr.startswith(f"release: the tag v0.0.1 must be v{VERSION}")


@pytest.mark.parametrize("name", ["push", "release"])
def test_a_workflow_pins_rust_and_its_actions(name: str) -> None:
    workflow = (ROOT / f".github/workflows/{name}.yml").read_text()
    assert f'RUSTUP_TOOLCHAIN: "{RUST_VERSION}"' in workflow
    assert not re.findall(r"uses: (?!\S+@[0-9a-f]{40} ).*", workflow)
