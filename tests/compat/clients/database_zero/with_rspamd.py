"""Rspamd's Bayes classifier: it learns ten messages of each class, then classifies new ones."""

import random
from pathlib import Path
from urllib.parse import urlsplit

import requests

from common import PRODUCER_URL, expect
from tests.harness.nodes import Server, running
from tests.harness.ports import reserved_ports

WORDS = {
    "spam": "cheap pills winner lottery casino bonus prize discount offer urgent million jackpot",
    "ham": "meeting agenda review patch release schedule report budget draft minutes project notes",
}
# Without the default modules, which query DNS lists and download maps.
CONFIGURATION = """
options {{
  pidfile = "{folder}/pid"; tempdir = "{folder}"; hs_cache_dir = "{folder}";
  disable_hyperscan = true;
  dns {{ nameserver = ["127.0.0.1:{port}"]; }}
}}
logging {{ type = "console"; level = "warning"; }}
actions {{ reject = 15; }}
symbols {{ BAYES_SPAM {{ weight = 5; }} BAYES_HAM {{ weight = -3; }} }}
worker "controller" {{
  bind_socket = "127.0.0.1:{port}"; secure_ip = "127.0.0.1"; stats_path = "{folder}/stats";
}}
classifier "bayes" {{
  backend = "redis"; servers = "{server}"; timeout = 60; new_schema = true; min_learns = 10;
  tokenizer {{ name = "osb"; }}
  cache {{ type = "redis"; }}
  statfile {{ symbol = "BAYES_HAM"; spam = false; }}
  statfile {{ symbol = "BAYES_SPAM"; spam = true; }}
}}
"""


def post(path: str, kind: str, seed: int) -> dict[str, object]:
    words = random.Random(seed).choices(WORDS[kind].split(), k=60)
    message = f"Message-ID: <{kind}{seed}@test>\nContent-Type: text/plain\n\n{' '.join(words)}\n"
    return requests.post(f"http://127.0.0.1:{port}/{path}", message).json()


with reserved_ports(1) as [port]:
    server = urlsplit(PRODUCER_URL).netloc
    configuration = Path("rspamd.conf").absolute()
    configuration.write_text(CONFIGURATION.format(folder=Path.cwd(), port=port, server=server))
    command = ["rspamd", "--no-fork", "--insecure", f"--config={configuration}"]
    with running(Server("rspamd", command, port, Path())):
        for kind in WORDS:
            for seed in range(10):
                expect(post(f"learn{kind}", kind, seed), {"success": True})
        for kind in WORDS:
            expect(list(post("checkv2", kind, 10)["symbols"]), [f"BAYES_{kind.upper()}"])
