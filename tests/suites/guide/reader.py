"""Plays a user who types the guide's commands, with every host name mapped to this machine."""

import re
import subprocess

from tests.harness.examples import blocks, run
from tests.harness.project import ROOT
from tests.harness.waiting import PATIENCE, until

HOSTS = re.compile(r"10\.0\.0\.\d|\b((old|new|piccolo|redis)-host|db\d)\b")
FOLDERS = re.compile(r"/var/lib/|/backups/")


def anchor_of(heading):
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")


def examples(page, languages=("", "sh")):
    """The blocks of a page in these languages. `page.md#anchor` is one `##` section of it."""
    page, _, anchor = page.partition("#")
    text = FOLDERS.sub("", HOSTS.sub("127.0.0.1", (ROOT / "docs" / page).read_text()))
    if anchor:
        [text] = [it for it in text.split("\n## ") if anchor_of(it.split("\n")[0]) == anchor]
    return [block.strip() for language, block in blocks(text) if language in languages]


class Reader:
    def __init__(self, folder, stack):
        self.folder, self.stack = folder, stack

    def types(self, text, language="sh"):
        """Runs an example, asserts that it succeeds, and returns its output."""
        done = run(language, text, self.folder)
        assert done.returncode == 0, text + done.stdout + done.stderr
        return done.stdout.strip()

    def starts(self, line, ready="curl -f http://127.0.0.1:7381/readyz"):
        """Starts a server, which runs until the test ends, and waits until it is ready."""
        server = subprocess.Popen(["sh", "-c", f"exec {line}"], cwd=self.folder)
        self.stack.enter_context(server)
        self.stack.callback(server.terminate)
        self.awaits(ready, has_exited=lambda: server.poll() is not None)
        assert server.poll() is None, f"{line} has exited with status {server.returncode}"
        return server

    def awaits(self, line, has_exited=lambda: False):
        def is_over():
            return has_exited() or run("sh", line, self.folder).returncode == 0

        assert until(PATIENCE, is_over), line

    def starts_three(self):
        self.starts("piccolo dev", ready="curl -f http://127.0.0.1:8080/readyz")
