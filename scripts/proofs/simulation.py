"""The long run of the simulator (docs/testing/long-runs.md#simulation)."""

import json
import os
import resource
import signal
import subprocess
import tempfile
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from shutil import copy

from proof import Outcome, Part, Slice
from suites import ROOT

BUILD = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "sim"
WITNESSES = "tests/simulator/witnesses"
# Beyond the seeds of the tests and of searches for witnesses.
FIRST_SEED = 100_000_000
# The bit of a seed that gives kvd applications and users.
WITH_USERS = 1 << 32
# The simulator's exit status for a violated invariant.
VIOLATED = 10
# A slice that needs more has a seed that does not end.
CPU_SECONDS = 1200


@dataclass(frozen=True)
class Kind:
    name: str
    days: float
    # Of one slice. A number instead of a time, so that a replay runs the same seeds.
    seeds: int
    first: int
    options: list[str]

    def part(self) -> Part:
        return Part(self.name, self.days, "simulated days", self.run)

    def run(self, work: Slice) -> Outcome:
        arguments = [*self.options, "--first", str(self.first + work.cursor), "--seeds", str(self.seeds)]
        status, output = simulate([*arguments, "--json", "--jobs=1"])
        if status not in (0, VIOLATED):
            return Outcome(0, work.cursor, failure=f"crashes or does not end (status {status}): just sim {' '.join(arguments)}")
        totals = json.loads(output)
        if totals["failed"]:
            seed = totals["failed"][0]
            return Outcome(0, seed - self.first, failure=" ".join(["violates an invariant: just sim", *self.options, str(seed)]))
        counts = {"seeds": totals["passed"], "core-seconds": round(totals["cpu_seconds"])}
        return Outcome(totals["simulated_seconds"] / 86_400, work.cursor + self.seeds, counts)


KINDS = [
    Kind("kvd", 365, 2000, WITH_USERS + FIRST_SEED, []),
    Kind("keepers", 365 / 4, 500, FIRST_SEED, ["--keepers"]),
    Kind("brokers", 365 / 4, 500, FIRST_SEED, ["--brokers"]),
    Kind("databases", 365 / 4, 500, FIRST_SEED, ["--databases"]),
]


def parts() -> list[Part]:
    # The check fails unless the file names exactly the simulated bugs.
    bugs = len((ROOT / WITNESSES).read_text().splitlines())
    return [Part("mutants", bugs, "deliberate bugs", find_bugs), *(kind.part() for kind in KINDS)]


def prepare(_: list[Part]) -> None:
    if "QUORUMKV_MUTANT" in os.environ:
        raise SystemExit("unset QUORUMKV_MUTANT: the run is to be without deliberate bugs")
    # As in the justfile. Otherwise each commit compiles the servers again.
    environment = os.environ | {"QUORUMKV_COMMIT": "simulated"}
    subprocess.run(["cargo", "build", "--locked", "--profile=sim", "--package=quorumkv-simulator"], cwd=ROOT, env=environment, check=True)
    copy(BUILD / "sim", own_folder().name)


@cache
def own_folder() -> tempfile.TemporaryDirectory[str]:
    """Holds a copy of the simulator, which a build during the run does not replace."""
    return tempfile.TemporaryDirectory(prefix="prove-", dir=BUILD)


def find_bugs(work: Slice) -> Outcome:
    arguments = ["mutants", "--check", "--witnesses", WITNESSES]
    status, output = simulate(arguments)
    if status:
        print(output, flush=True)
        return Outcome(0, 0, failure=f"not every bug is found: just {' '.join(arguments)}")
    return Outcome(work.remaining, 0)


def simulate(arguments: list[str]) -> tuple[int, str]:
    def limit() -> None:
        resource.setrlimit(resource.RLIMIT_CPU, (CPU_SECONDS, CPU_SECONDS + 10))

    program = Path(own_folder().name) / "sim"
    ended = subprocess.run([program, *arguments], cwd=ROOT, stdout=subprocess.PIPE, text=True, preexec_fn=limit, check=False)
    if -ended.returncode in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        raise KeyboardInterrupt
    return ended.returncode, ended.stdout
