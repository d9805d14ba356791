"""Third-party software in a folder of the target directory: installing it, and finding it."""

import abc
import dataclasses
import os
import shutil
import subprocess
import sys
from pathlib import Path

from tests.harness import apt

# Written last, so that an interrupted installation counts as missing.
STAMP = "prepared.txt"


@dataclasses.dataclass(frozen=True)
class Dependency(abc.ABC):
    name: str

    def prepare(self, target: Path) -> None:
        """Installs it unless exactly this is there already."""
        folder = self._folder(target)
        if self._is_prepared(folder):
            return
        print(f"preparing {self.name}", flush=True)
        if folder.exists():
            shutil.rmtree(folder)
        folder.mkdir(parents=True)
        self._install(folder)
        (folder / STAMP).write_text(self._stamp(folder))

    def require(self, target: Path) -> Path:
        """Its folder. Exits if it is missing or outdated."""
        folder = self._folder(target)
        if not self._is_prepared(folder):
            raise SystemExit(f"{folder} is missing or outdated: run tests/setup --full")
        return folder

    def _folder(self, target: Path) -> Path:
        return (target / "prepared").resolve() / self.name

    def _stamp(self, folder: Path) -> str:
        # With the folder, because a virtual environment does not survive a move.
        return f"{folder}\n{self!r}\n"

    def _is_prepared(self, folder: Path) -> bool:
        stamp = folder / STAMP
        return stamp.exists() and stamp.read_text() == self._stamp(folder)

    @abc.abstractmethod
    def _install(self, folder: Path) -> None: ...


@dataclasses.dataclass(frozen=True)
class Environment(Dependency):
    """Packages of PyPI in python/, of npm in node_modules/, and source releases in sources/."""

    python: tuple[str, ...]
    node: tuple[str, ...]
    sources: tuple[str, ...] = ()

    def activate(self, target: Path) -> Path:
        """Returns the Python that has the packages. Child processes of node find theirs, too."""
        folder = self.require(target)
        os.environ["NODE_PATH"] = str(folder / "node_modules")
        return folder / "python/bin/python3"

    def source(self, target: Path, name: str) -> Path:
        """The unpacked source release of one of `sources`."""
        version = dict(package.split("==") for package in self.sources)[name]
        return self.require(target) / "sources" / f"{name}-{version}"

    def _install(self, folder: Path) -> None:
        _run(sys.executable, "-m", "venv", folder / "python")
        pip = (folder / "python/bin/pip", "--quiet", "--disable-pip-version-check")
        _run(*pip, "install", *self.python)
        sources = folder / "sources"
        for package in self.sources:
            name, version = package.split("==")
            _run(*pip, "download", "--no-deps", "--no-binary", name, "--dest", sources, package)
            _run("tar", "-xf", sources / f"{name}-{version}.tar.gz", "-C", sources)
        quiet = ("--no-audit", "--no-fund", "--loglevel=error")
        if self.node:
            _run("npm", "install", "--prefix", folder, *quiet, *self.node)


@dataclasses.dataclass(frozen=True)
class CargoTool(Dependency):
    """The program of the crate `name`, in bin/."""

    version: str

    def _install(self, folder: Path) -> None:
        # Optimizing takes longer than it saves.
        flags = ("--quiet", "--locked", "--debug", "--no-default-features")
        build = folder / "build"
        crate = f"{self.name}@{self.version}"
        _run("cargo", "install", *flags, "--root", folder, "--target-dir", build, crate)
        shutil.rmtree(build)


@dataclasses.dataclass(frozen=True)
class DebianSource(Dependency):
    """The upstream archive of the source package `name`."""

    version: str

    def archive(self, target: Path) -> Path:
        return self._archive(self.require(target))

    def _archive(self, folder: Path) -> Path:
        return folder / f"{self.name}_{self.version}.orig.tar.gz"

    def _install(self, folder: Path) -> None:
        apt.download_source(self.name, folder)
        if not self._archive(folder).exists():
            found = ", ".join(path.name for path in folder.iterdir())
            raise SystemExit(f"apt has no source of {self.name} {self.version}, but: {found}")


def require_programs(*names: str) -> None:
    """Exits if one of them is not on the PATH."""
    if missing := [name for name in names if not shutil.which(name)]:
        raise SystemExit(f"{', '.join(missing)} not found: run tests/setup --full")


def _run(*command: str | Path) -> None:
    subprocess.run(command, check=True)
