"""Collects the licenses of the third-party code in the programs, from that code's own files."""

import json
import re
from collections.abc import Iterable, Iterator
from pathlib import Path

from .project import PACKAGE_FLAGS, ReleaseError, output, rust_target, zig_folder

# The name of a component, and the text of one of its licenses.
Notice = tuple[str, str]

LICENSE_FILE = re.compile(r"(?i)((un)?licen[cs]e|copying|copyright|notice)(?!.*\.rs$)")
# Build dependencies whose C or C++ is linked into a program.
BUNDLED_SOURCES = ("luau0-src",)
# Crates that ship no license file, and a crate with the same author and license.
SAME_LICENSE = {"mlua-sys": "luau0-src"}
ZIG_RUNTIME = {
    "Zig's compiler runtime": "LICENSE",
    "LLVM libc++": "lib/libcxx/LICENSE.TXT",
    "LLVM libc++abi": "lib/libcxxabi/LICENSE.TXT",
    "LLVM libunwind": "lib/libunwind/LICENSE.TXT",
    "glibc's startup code": "lib/libc/glibc/LICENSES",
}
RUST_NOTICES = "THIRD-PARTY-NOTICES-RUST.html"
INTRODUCTION = f"""\
piccolo, cerializer and loadgen contain the third-party software below. Luau is part of luau0-src,
mimalloc of libmimalloc-sys, and BoringSSL's code of ring. For Rust's standard library, see
{RUST_NOTICES}. The programs' web pages contain no third-party code or fonts.
"""


def documents(arch: str) -> dict[str, bytes]:
    runtime = [(name, read(zig_folder() / path)) for name, path in ZIG_RUNTIME.items()]
    rust = Path(output("rustc", "--print=sysroot"), "share/doc/rust/COPYRIGHT-library.html")
    text = render([*of_crates(arch), *runtime])
    return {"THIRD-PARTY-NOTICES.txt": text.encode(), RUST_NOTICES: rust.read_bytes()}


def of_crates(arch: str) -> Iterator[Notice]:
    target = rust_target(arch)
    # Unlike `cargo metadata`, this leaves out the features that only tests enable.
    tree = ["cargo", "tree", "--locked", "--edges=normal,no-proc-macro", "--prefix=none"]
    linked = re.findall(r"(?m)^(\S+) v(\S+)", output(*tree, f"--target={target}", *PACKAGE_FLAGS))
    metadata = ["cargo", "metadata", "--locked", "--format-version=1", "--filter-platform", target]
    crates = [crate for crate in json.loads(output(*metadata))["packages"] if crate["source"]]
    by_name = {crate["name"]: crate for crate in crates}
    included = [crate for crate in crates if (crate["name"], crate["version"]) in linked]
    for crate in [*included, *(by_name[name] for name in BUNDLED_SOURCES)]:
        name = crate["name"]
        source = by_name[SAME_LICENSE[name]] if name in SAME_LICENSE else crate
        folder = Path(source["manifest_path"]).parent
        files = [it for it in folder.rglob("*") if LICENSE_FILE.match(it.name) and it.is_file()]
        if not files:
            raise ReleaseError(f"{name} ships no license file: see SAME_LICENSE in {__file__}")
        title = f"{name} {crate['version']} ({crate['license']})"
        yield from ((f"{title}: {file.relative_to(folder)}", read(file)) for file in files)


def render(notices: Iterable[Notice]) -> str:
    """Gives each text once, under all components that have it."""
    components: dict[str, list[str]] = {}
    for name, text in sorted(notices):
        components.setdefault(text, []).append(name)
    rule = "=" * 100
    sections = ("\n".join([rule, *names, rule, "", text, ""]) for text, names in components.items())
    return "\n".join([INTRODUCTION, *sections])


def read(path: Path) -> str:
    return path.read_text(encoding="utf-8", errors="replace").strip("\n")
