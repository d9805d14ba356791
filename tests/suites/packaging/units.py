"""Runs the command of a systemd unit without systemd."""

import re
from pathlib import Path


def script(unit: Path) -> str:
    """A shell script that gives the command the unit's user, directory and environment."""
    keys = dict(re.findall(r"^(\w+)=(.*)$", unit.read_text(), re.M))
    user, lines = keys["User"], ["cd /", "set -a", keys.get("Environment", "")]
    if file := keys.get("EnvironmentFile"):
        lines.append(f". {file}")
    if state := keys.get("StateDirectory"):
        mode = keys["StateDirectoryMode"]
        lines.append(f"install -d -o {user} -g {user} -m {mode} /var/lib/{state}")
    lines.append(f"exec setpriv --reuid {user} --regid {user} --init-groups {keys['ExecStart']}")
    return "\n".join(lines)
