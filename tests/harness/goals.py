"""Results of a benchmark beside its goals. A missed goal is printed and fails nothing."""

MISSED = "MISSED"


def holds(what: str, is_met: object) -> None:
    print(f"{'ok' if is_met else MISSED:6} {what}", flush=True)


def at_most(what: str, measured: float, goal: float) -> None:
    holds(f"{what}: {round(measured, 3):g}, goal at most {goal:g}", measured <= goal)


def at_least(what: str, measured: float, goal: float) -> None:
    holds(f"{what}: {round(measured, 3):g}, goal at least {goal:g}", measured >= goal)
