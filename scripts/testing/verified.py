"""The record of the inputs with which each suite last passed."""

from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

from suites import Suite

HEADER = "# Written by scripts/test: each suite, the hash of the inputs with which it last passed, when, and its seconds.\n"


class Pass(NamedTuple):
    digest: str
    time: str
    seconds: int


# A new suite has waited longest, and its seconds are a guess.
NEVER = Pass("none", "0", 300)
FAILED = "failed"


class Verified:
    def __init__(self, path: Path) -> None:
        self.path = path

    def last_pass(self, suite: Suite) -> Pass:
        return self._read().get(suite.name, NEVER)

    def is_stale(self, suite: Suite) -> bool:
        return not suite.always and self.last_pass(suite).digest != suite.digest

    def has_failed(self, suite: Suite) -> bool:
        return self.last_pass(suite).digest == FAILED

    def stale_within(self, suites: list[Suite], seconds: float) -> list[Suite]:
        """The stale suites that fit into this time. Those that have waited longest are preferred, and failed ones always run."""
        chosen = []
        for suite in sorted(filter(self.is_stale, suites), key=lambda suite: self.last_pass(suite).time):
            if self.last_pass(suite).seconds <= seconds or self.has_failed(suite):
                seconds -= self.last_pass(suite).seconds
                chosen.append(suite)
        return chosen

    def record_pass(self, suite: Suite, seconds: float) -> None:
        if self.is_stale(suite):
            self._write(suite, Pass(suite.digest, f"{datetime.now(UTC):%Y-%m-%dT%H:%MZ}", round(seconds)))

    def record_failure(self, suite: Suite) -> None:
        if not suite.always:
            self._write(suite, self.last_pass(suite)._replace(digest=FAILED))

    def _read(self) -> dict[str, Pass]:
        lines = self.path.read_text().splitlines() if self.path.exists() else []
        rows = [line.split() for line in lines if line.strip() and not line.startswith("#")]
        try:
            return {name: Pass(digest, time, int(seconds)) for name, digest, time, seconds in rows}
        except ValueError:
            raise SystemExit(f"{self.path} has a malformed line: after a merge conflict, keep either side") from None

    def _write(self, suite: Suite, outcome: Pass) -> None:
        passes = sorted((self._read() | {suite.name: outcome}).items())
        self.path.write_text(HEADER + "".join(f"{name} {each.digest} {each.time} {each.seconds}\n" for name, each in passes))
