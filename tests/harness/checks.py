"""Assertions of a test script: all are printed, and a failed one fails the script at its end."""

from typing import NoReturn


class Checks:
    def __init__(self) -> None:
        self.failed = 0

    def at_most(self, what: str, measured: float, limit: float) -> None:
        self.holds(f"{what}: {round(measured, 3):g}, of {limit:g} allowed", measured <= limit)

    def holds(self, what: str, is_true: object) -> None:
        self.failed += not is_true
        print(f"{'ok' if is_true else 'FAILED':6} {what}", flush=True)

    def end(self) -> NoReturn:
        raise SystemExit(f"checks failed: {self.failed}" if self.failed else 0)
