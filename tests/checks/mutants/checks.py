"""The tests that can kill a mutant, and the programs that contain them."""

from dataclasses import dataclass

# With the same packages and a test, all programs of the simulator get the same features of their
# dependencies, and so share their libraries.
SIMULATOR_BUILD = (
    "build --profile test --config tests/sim/optimized.toml --features few-slots "
    "-p piccolo-sim -p piccolo-tests --test tidy"
)


@dataclass(frozen=True)
class Program:
    # The name of its Cargo target.
    name: str
    # Cargo's arguments.
    build: str


@dataclass(frozen=True)
class Check:
    """A list of cases, each of which is one run of a program."""

    program: Program
    # The arguments of each case, or a filter that selects tests of a Rust test program.
    cases: tuple[str, ...] | str
    # Match the first line of output that proves a failure, and the output of a case that passed.
    failure: str = r"^test result: FAILED"
    success: str = r"test result: ok\. 1 passed"


def unit(crate: str, test_filter: str) -> Check:
    """The unit tests of a crate whose names contain `test_filter`."""
    name = f"piccolo_{crate.replace('-', '_')}"
    return Check(Program(name, f"test --no-run -p piccolo-{crate} --lib"), test_filter)


def model(test_filter: str) -> Check:
    """The models of the slot group. The search for the shortest counterexample is not awaited."""
    program = Program("model", "test --no-run -p piccolo-ring --test model")
    return Check(program, test_filter, failure=r": \w+ after \d+ states|^test result: FAILED")


def replicated(test_filter: str) -> Check:
    """The scripted simulations of replicated clusters whose names contain `test_filter`."""
    return Check(Program("replicated", f"{SIMULATOR_BUILD} --test replicated"), test_filter)


def operating(test_filter: str) -> Check:
    """The scripted simulations of operations whose names contain `test_filter`."""
    return Check(Program("operating", f"{SIMULATOR_BUILD} --test operating"), test_filter)


def membership(test_filter: str) -> Check:
    """The simulations of gossip whose names contain `test_filter`."""
    return Check(Program("membership", f"{SIMULATOR_BUILD} --test membership"), test_filter)


def simulator(seeds: int, scenario: str = "slots") -> Check:
    """Whole clusters under random faults. `scenario` may include flags of `sim`."""
    return Check(
        Program("sim", f"{SIMULATOR_BUILD} --bin sim"),
        tuple(f"{scenario} --seeds 1 --from {seed}" for seed in range(seeds)),
        failure=r"^replay: ",
        success=r"wall time",
    )


def tour(name: str) -> Check:
    """A scenario of the tour."""
    return Check(
        Program("scenario", f"{SIMULATOR_BUILD} --bin scenario"),
        (f"../../docs/tour/scenarios/{name}.scenario",),
        failure=r"\.scenario:\d+: FAILED",
        success=r"\* start",
    )
