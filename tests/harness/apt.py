"""Source packages from this machine's own apt sources, without changing the state of its apt."""

import re
import shlex
import subprocess
import tempfile
from pathlib import Path

# The hooks of an update would clean or refresh the machine's own caches.
CONFIG = """
Dir::Etc::SourceList "/dev/null";
Dir::Etc::SourceParts "{state}/sources";
Dir::State::Lists "{state}/lists";
Dir::Cache "{state}/cache";
#clear APT::Update::Pre-Invoke;
#clear APT::Update::Post-Invoke;
#clear APT::Update::Post-Invoke-Success;
"""


def download_source(package: str, folder: Path) -> None:
    """Downloads the files of the source package into `folder`."""
    with tempfile.TemporaryDirectory() as name:
        state = Path(name)
        # As root, apt downloads as the user _apt.
        state.chmod(0o755)
        for part in ("sources", "lists/partial", "cache"):
            (state / part).mkdir(parents=True)
        for number, file in enumerate(_source_files()):
            text = as_deb_src(file.read_text(), is_deb822=file.suffix == ".sources")
            (state / "sources" / f"{number}{file.suffix}").write_text(text)
        (state / "apt.conf").write_text(CONFIG.format(state=state))
        apt = ["apt-get", "-qq", "--config-file", str(state / "apt.conf")]
        # Third-party repositories often have no sources. Only the download has to succeed.
        subprocess.run([*apt, "update"], check=False)
        subprocess.run([*apt, "source", "--download-only", package], cwd=folder, check=True)


def as_deb_src(text: str, is_deb822: bool) -> str:
    """The same repositories, for source packages only."""
    if is_deb822:
        return re.sub(r"(?im)^Types:.*(\n[ \t]+\S.*)*", "Types: deb-src", text)
    entries = re.findall(r"(?m)^[ \t]*deb(?:-src)?[ \t]+(.*)", text)
    return "".join(f"deb-src {entry}\n" for entry in dict.fromkeys(entries))


def _source_files() -> list[Path]:
    query = ["apt-config", "shell", "L", "Dir::Etc::SourceList/f", "P", "Dir::Etc::SourceParts/d"]
    answer = shlex.split(subprocess.check_output(query, text=True))
    main, parts = (Path(assignment.partition("=")[2]) for assignment in answer)
    files = [main, *sorted(parts.glob("*.list")), *sorted(parts.glob("*.sources"))]
    return [file for file in files if file.is_file()]
