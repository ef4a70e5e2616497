"""Ten minutes of libFuzzer for each fuzz target (docs/testing/fuzzing.md)."""

from functools import partial
from pathlib import Path

from fuzz_engine import run_target
from fuzz_targets import Target, build, find_targets
from proof import Outcome, Part, Slice

GOAL_SECONDS = 600
SLICE_SECONDS = 60

binaries: dict[Target, Path] = {}


def parts() -> list[Part]:
    return [Part(target.name, GOAL_SECONDS, "CPU seconds", partial(run, target)) for target in find_targets()]


def prepare(unfinished: list[Part]) -> None:
    names = {part.name for part in unfinished}
    binaries.update(build([target for target in find_targets() if target.name in names]))


def run(target: Target, work: Slice) -> Outcome:
    """Each slice begins with the corpus, and so replays a finding."""
    result = run_target(target, binaries[target], max(1, min(SLICE_SECONDS, work.remaining, work.seconds)), keep=True)
    return Outcome(result.cpu_seconds, work.cursor, {"executions": result.executions}, result.finding)
