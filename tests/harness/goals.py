"""Figures beside their goals: all are printed, and one that is missed fails the tool at its end."""


class Goals:
    def __init__(self):
        self.missed = 0

    def at_most(self, what, measured, goal):
        self.holds(f"{what}: {round(measured, 3):g}, of {goal:g} allowed", measured <= goal)

    def holds(self, what, is_so):
        self.missed += not is_so
        print(f"{'ok' if is_so else 'MISSED':6} {what}", flush=True)

    def end(self):
        raise SystemExit(f"goals missed: {self.missed}" if self.missed else 0)
