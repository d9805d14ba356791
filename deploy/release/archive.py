"""Archives whose bytes depend only on their files and on the commit's time."""

import gzip
import hashlib
import io
import tarfile
from collections.abc import Iterable, Mapping
from pathlib import Path

from .project import ReleaseError

ARCHIVE_BYTES_MAX = 20_000_000


def pack(name: str, files: Mapping[str, bytes], commit_time: int) -> bytes:
    """Lists no directories, so that unpacking into /usr/local keeps their owners and modes."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.USTAR_FORMAT) as tar:
        for path, content in sorted(files.items()):
            entry = tarfile.TarInfo(f"{name}/{path}")
            entry.size, entry.mtime = len(content), commit_time
            entry.mode = 0o755 if path.startswith("bin/") else 0o644
            tar.addfile(entry, io.BytesIO(content))
    packed = gzip.compress(buffer.getvalue(), mtime=commit_time)
    if len(packed) > ARCHIVE_BYTES_MAX:
        raise ReleaseError(f"{name} has {len(packed):,} bytes, of {ARCHIVE_BYTES_MAX:,} allowed")
    return packed


def checksums(paths: Iterable[Path]) -> str:
    """The input of `sha256sum --check`."""
    return "".join(
        f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.name}\n" for path in sorted(paths)
    )
