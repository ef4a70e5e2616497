"""What a long run consists of (docs/testing/long-runs.md).

The module of a run has two functions:

    parts() -> list[Part]               is quick and has no effects, since the progress report calls it
    prepare(parts: list[Part]) -> None  builds and installs what these unfinished parts need
"""

import os
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path

from suites import ROOT, digest_of, inputs_of

# Inputs of every part.
BUILD_FILES = ("Cargo.toml", "Cargo.lock", "rust-toolchain.toml", ".cargo", "build.rs")
# Where the workspace's version stands. In the lock file, its packages are those without a source.
VERSIONS = {
    ROOT / "Cargo.toml": re.compile(rb'^version = ".*"\n', re.MULTILINE),
    ROOT / "Cargo.lock": re.compile(rb'^version = ".*"\n(?!source = )', re.MULTILINE),
}


@dataclass(frozen=True)
class Slice:
    """The work that a part is asked for."""

    # Where to continue, such as the next seed. It begins at 0 and survives a change of the inputs.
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
    # What has failed, in one line that is committed.
    failure: str = ""


@dataclass(frozen=True)
class Part:
    # One word.
    name: str
    goal: float
    unit: str
    run: Callable[[Slice], Outcome]
    # The inputs, as in scripts/suites.toml.
    packages: Sequence[str] = ()
    files: Sequence[str] = ()

    def inputs(self) -> set[Path]:
        return inputs_of(self.packages, [*BUILD_FILES, *self.files])

    @cached_property
    def digest(self) -> str:
        """The hash of its inputs, as they are in the working tree when it is first asked for."""
        return digest_of(self.unit, self.inputs(), lambda file: without_version(file, file.read_bytes()))


def without_version(file: Path, content: bytes) -> bytes:
    """A release gets its number after the runs, which must remain valid."""
    return VERSIONS[file].sub(b"", content) if file in VERSIONS else content


def given_kvd() -> Path | None:
    """The program to run in place of a new build. The caller vouches that it is built from this source."""
    given = os.environ.get("KVD_BIN")
    if given and not Path(given).is_file():
        raise SystemExit(f"KVD_BIN names no file: {given}")
    return Path(given) if given else None
