"""Throwaway certificates, made with openssl as an operator would."""

import subprocess
from collections.abc import Sequence
from pathlib import Path


def make_authority(folder: Path) -> None:
    """Writes ca.crt and ca.key."""
    _request(
        folder, "ca", "-addext=basicConstraints=critical,CA:TRUE", "-addext=keyUsage=keyCertSign"
    )


def issue(folder: Path, name: str, hosts: Sequence[str] = ()) -> None:
    """Writes NAME.crt and NAME.key, for a server with `hosts` like `DNS:db1`, or for a client."""
    use = f"subjectAltName={','.join(hosts)}" if hosts else "extendedKeyUsage=clientAuth"
    extensions = ("-addext=basicConstraints=CA:FALSE", f"-addext={use}")
    _request(folder, name, "-CA=ca.crt", "-CAkey=ca.key", *extensions)


def _request(folder: Path, name: str, *flags: str) -> None:
    command = ["openssl", "req", "-config=/dev/null", "-x509", f"-subj=/CN={name}", *flags]
    command += ["-newkey=ec", "-pkeyopt=ec_paramgen_curve:P-256", "-nodes"]
    command += [f"-keyout={name}.key", f"-out={name}.crt"]
    subprocess.run(command, cwd=folder, check=True, capture_output=True)
