"""Builds, checks and packs the programs of a release for Linux. It publishes nothing.

pip install -r deploy/release/requirements.txt
rustup target add x86_64-unknown-linux-gnu aarch64-unknown-linux-gnu
python3 -m deploy.release
"""

import argparse
import subprocess
from pathlib import Path

from . import archive, notices, programs
from .project import ROOT, TARGET, VERSION, ReleaseError, output


def main() -> None:
    parser = argparse.ArgumentParser(
        "python3 -m deploy.release",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--arch", choices=programs.MACHINES, help="only this architecture")
    parser.add_argument("--output", type=Path, default=TARGET / "dist", help="default: target/dist")
    parser.add_argument("--tag", help="require this tag's version, and no uncommitted change")
    options = parser.parse_args()
    try:
        if options.tag is not None:
            check_tag(options.tag)
        options.output.mkdir(parents=True, exist_ok=True)
        for arch in [options.arch] if options.arch else programs.MACHINES:
            cut(arch, options.output)
    except (ReleaseError, OSError, subprocess.CalledProcessError) as error:
        raise SystemExit(f"release: {error}") from None


def check_tag(tag: str) -> None:
    if tag != f"v{VERSION}":
        raise ReleaseError(f"the tag {tag} must be v{VERSION}, the version in Cargo.toml")
    if output("git", "status", "--porcelain"):
        raise ReleaseError("the checkout has changes: commit or remove them")


def cut(arch: str, folder: Path) -> None:
    commit_time = int(output("git", "log", "-1", "--format=%ct"))
    documents = {path.name: path.read_bytes() for path in ROOT.glob("LICENSE-*")}
    documents |= notices.documents(arch)
    files = {f"share/doc/piccolo/{name}": content for name, content in documents.items()}
    for program in programs.build(arch, commit_time):
        if found := programs.defects(program, arch):
            raise ReleaseError(f"{program} {'; '.join(found)}")
        files[f"bin/{program.name}"] = program.read_bytes()

    name = f"piccolo-{VERSION}-linux-{arch}"
    path = folder / f"{name}.tar.gz"
    size = path.write_bytes(archive.pack(name, files, commit_time))
    archives = folder.glob(f"piccolo-{VERSION}-linux-*.tar.gz")
    (folder / "SHA256SUMS").write_text(archive.checksums(archives))
    print(f"{path}: {size / 1e6:.1f} MB, for glibc {programs.GLIBC} or later")


if __name__ == "__main__":
    main()
