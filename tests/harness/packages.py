"""Packages of PyPI and npm in a folder of their own."""

import os
import subprocess
import sys


def install(folder, of_python, of_node):
    """Returns the Python that has them; node finds its own from now on."""
    python = folder / "python/bin/python3"
    if not python.exists():
        subprocess.run([sys.executable, "-m", "venv", folder / "python"], check=True)
    subprocess.run([python, "-m", "pip", "install", "-q", *of_python], check=True)
    npm = ["npm", "install", "--prefix", folder, "--no-audit", "--no-fund", "--loglevel=error"]
    subprocess.run([*npm, *of_node], check=True, stdout=subprocess.DEVNULL)
    os.environ["NODE_PATH"] = str(folder / "node_modules")
    return python
