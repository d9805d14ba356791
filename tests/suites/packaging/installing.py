"""Installs Piccolo in each way that the guide describes, and runs it in an empty root file system,
also under systemd. Needs root and `tests/setup --full`.

  git     `cargo install --git` of the last commit, by the names that people type
  crates  `cargo package`, and `cargo install` from nothing but the packed files
  deb     Debian packages of --programs: installed, upgraded, purged and installed again; and a
          cluster from `piccolo init`

Builds are not optimized, and share their third-party crates in target/installing.

  python3 -m tests.suites.packaging.installing [--programs target/release] [git] [crates] [deb]
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from tests.harness.dependencies import CARGO_DEB
from tests.harness.packages import require_programs
from tests.harness.project import PICCOLO, ROOT, TARGET, VERSION
from tests.suites.packaging.system_folder import ISOLATED, PROGRAMS

# The fastest build, and the same whatever the profiles of a manifest say.
CHEAP = {"CARGO_PROFILE_DEV_DEBUG": "0", "CARGO_INCREMENTAL": "0"}


def run(*command):
    subprocess.run(command, check=True, cwd=ROOT)


def install(root, *what):
    run("cargo", "install", "--quiet", "--locked", "--debug", "--root", root, *what)


def git(work, _options):
    install(work, "--git", ROOT.as_uri(), *PROGRAMS)
    return "programs", work / "bin"


def unpublished() -> list[str]:
    """The packages of the workspace that have `publish = false`."""
    command = ("cargo", "metadata", "--no-deps", "--format-version=1")
    packages = json.loads(subprocess.check_output(command, cwd=ROOT))["packages"]
    return [package["name"] for package in packages if package["publish"] == []]


def crates(work, _options):
    # Not in the shared folder: cargo would reuse stale unpacked sources of the same version.
    pack = ("cargo", "package", "--quiet", "--locked", "--allow-dirty", "--target-dir", work)
    run(*pack, *(f"--package=piccolo-{name}" for name in ("schema", "resp", "tls", "client")))
    # Installing them is what verifies the rest.
    run(*pack, "--no-verify", "--workspace", *(f"--exclude={name}" for name in unpublished()))
    unpacked = {}
    for crate in work.glob("package/*.crate"):
        run("tar", "--touch", "-xf", crate, "-C", work)
        unpacked[crate.stem.removesuffix(f"-{VERSION}")] = work / crate.stem
    patches = [f'--config=patch.crates-io.{name}.path="{path}"' for name, path in unpacked.items()]
    for name in ("piccolo-engine", "piccolo-cerializer", "piccolo-loadgen"):
        install(work, "--path", unpacked[name], *patches)
    return "programs", work / "bin"


def deb(work, options):
    tools = CARGO_DEB.require(options.target)
    build = ("env", f"PATH={tools}/bin:{os.environ['PATH']}", "deploy/debian/build")
    run(*build, options.programs, work, "--fast", "--compress-type=gzip", "--compress-system")
    return "packages", work


def main():
    parts = {part.__name__: part for part in (git, crates, deb)}
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("--programs", type=os.path.abspath, default=PICCOLO.parent)
    parser.add_argument("--target", type=Path, default=TARGET, help="where tests/setup installs")
    parser.add_argument("parts", nargs="*", default=parts)
    options = parser.parse_args()
    if unknown := set(options.parts) - set(parts):
        parser.error(f"no part is called {unknown.pop()}")
    options.target = options.target.resolve()
    require_programs("systemd-nspawn", "systemd-analyze", "groff", "dpkg-shlibdeps")
    os.environ.update(CHEAP, CARGO_TARGET_DIR=str(options.target / "installing"))
    for name in options.parts:
        began = time.monotonic()
        with tempfile.TemporaryDirectory() as work:
            made = parts[name](Path(work), options)
            for tool in ("installed", "booted"):
                run(*ISOLATED, sys.executable, "-m", f"tests.suites.packaging.{tool}", *made)
            if name == "deb":
                run(*ISOLATED, sys.executable, "-m", "tests.suites.packaging.booted_cluster", work)
        print(f"{name}: passed in {time.monotonic() - began:.0f} s", flush=True)


if __name__ == "__main__":
    main()
