"""What a long run consists of (docs/testing/long-runs.md).

The module of a run has two functions:

    parts() -> list[Part]               is quick and has no effects, since the progress report calls it
    prepare(parts: list[Part]) -> None  builds and installs what these unfinished parts need
"""

import os
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from suites import ROOT

# Where the runs keep their progress.
PROGRESS = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "long-runs"


@dataclass(frozen=True)
class Slice:
    """The work that a part is asked for."""

    # Where to continue, such as the next seed. It begins at 0.
    cursor: int
    # What is missing to the goal, in the part's unit.
    remaining: float
    # The time until --minutes are over, or infinity. A part chooses the length of its slices.
    seconds: float
    # The recorded failure, if this slice has to replay it.
    replay: str = ""


@dataclass(frozen=True)
class Outcome:
    """The result of a slice. A slice that cannot run, say for a missing tool, raises SystemExit instead."""

    # The progress of this slice, in the part's unit.
    done: float
    # The cursor of the next slice: after a failure, the one that replays it.
    cursor: int
    # Further figures, which are added up over the slices.
    counts: Mapping[str, float] = field(default_factory=dict)
    # What has failed, in one line.
    failure: str = ""


@dataclass(frozen=True)
class Part:
    # One word.
    name: str
    goal: float
    unit: str
    run: Callable[[Slice], Outcome]


def given_kvd() -> Path | None:
    """The program to run in place of a new build. The caller vouches that it is built from this source."""
    given = os.environ.get("KVD_BIN")
    if given and not Path(given).is_file():
        raise SystemExit(f"KVD_BIN names no file: {given}")
    return Path(given) if given else None
