"""Runs the slices of a long run, and decides what counts towards its goals."""

import multiprocessing
import subprocess
import sys
import time
from collections import Counter
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime

from ledger import Ledger, Record
from proof import Outcome, Part, Slice
from suites import ROOT

# A report on more parts than this lists only those that have failed.
MOST_LISTED = 12


class Campaign:
    def __init__(self, parts: list[Part], ledger: Ledger) -> None:
        self.parts = parts
        self.ledger = ledger
        # Taken before the build, so that an edit during the run is not credited with its slices.
        self.digests = {part.name: part.digest for part in parts}
        self.first_inputs = {part.name: ledger.read(part.name).inputs for part in parts}
        self.commit = subprocess.check_output(["git", "rev-parse", "--short=8", "HEAD"], cwd=ROOT, text=True).strip()

    def unfinished(self) -> list[Part]:
        return [part for part in self.parts if self.state(part) != "reached"]

    def state(self, part: Part) -> str:
        record = self.ledger.read(part.name)
        if record.failure:
            return "FAILED"
        if not record.inputs:
            return "not begun"
        if self._is_stale(part, record):
            return "stale"
        return "reached" if record.done >= part.goal else "begun"

    def describe(self, part: Part) -> str:
        record = self.ledger.read(part.name)
        width = max(len(each.name) for each in self.parts)
        line = f"  {part.name:{width}}  {self.state(part):9}  {figure(record.done)} of {figure(part.goal)} {part.unit}"
        line += "".join(f", {figure(count)} {name}" for name, count in record.counts.items())
        if record.date:
            line += f" ({record.commit}, {record.date})"
        return f"{line}\n    {record.failure}" if record.failure else line

    def report(self) -> str:
        states = Counter(map(self.state, self.parts))
        listed = [part for part in self.parts if len(self.parts) <= MOST_LISTED or self.state(part) == "FAILED"]
        share = sum(min(self._current(part).done / part.goal, 1) for part in self.parts) / len(self.parts)
        head = f"{int(share * 100)} % on average; parts: {', '.join(f'{count} {state}' for state, count in states.items())}"
        return "\n".join([head, *map(self.describe, listed)])

    def run_in_parallel(self, seconds: float, jobs: int) -> None:
        """Uses processes, since an interruption could not stop the slices of threads."""

        def work() -> None:
            with suppress(KeyboardInterrupt):
                self.run(seconds)

        others = [multiprocessing.get_context("fork").Process(target=work) for _ in range(min(jobs, len(self.parts)) - 1)]
        try:
            for other in others:
                other.start()
            try:
                self.run(seconds)
            except SystemExit as refusal:
                if not others:
                    raise
                # Like any other job, this one ends alone, so that the slices in progress are not lost.
                print(refusal, file=sys.stderr, flush=True)
            for other in others:
                other.join()
        finally:
            for running in multiprocessing.active_children():
                running.terminate()
                running.join()

    def run(self, seconds: float) -> None:
        """Gives the parts slices in turn, until their goals, a failure, or the end of this time."""
        deadline = time.monotonic() + seconds
        is_waiting = False
        while (parts := list(filter(self._is_due, self.parts))) and (left := deadline - time.monotonic()) > 0:
            for part in sorted(parts, key=self._priority):
                with self.ledger.claim(part.name) as is_claimed:
                    if is_claimed and self._is_due(part):
                        if self._run_slice(part, left).failure:
                            return
                        break
            else:
                if not is_waiting:
                    print("Waiting: other processes are running all unfinished parts.", flush=True)
                is_waiting = True
                time.sleep(min(left, 1))

    def carry_over(self, reason: str) -> None:
        """Lets stale totals count for the present inputs. A failure still has to be replayed."""
        for part in self.parts:
            with self.ledger.claim(part.name) as is_claimed:
                if not is_claimed:
                    raise SystemExit(f"another process is running {part.name}: stop it first")
                record = self.ledger.read(part.name)
                if record.done and self._is_stale(part, record):
                    reasons = [*record.carried_over, f"{record.commit}..{self.commit}: {reason}"]
                    self.ledger.write(part.name, replace(record, inputs=part.digest, carried_over=reasons))

    def _is_due(self, part: Part) -> bool:
        """Not if a run that began after an edit has taken the part over: each would erase the other's progress."""
        inputs = self.ledger.read(part.name).inputs
        return self.state(part) != "reached" and inputs in (self.first_inputs[part.name], self.digests[part.name])

    def _is_stale(self, part: Part, record: Record) -> bool:
        return record.inputs != self.digests[part.name]

    def _current(self, part: Part) -> Record:
        """The record without totals of other inputs."""
        record = self.ledger.read(part.name)
        return replace(record, done=0, counts={}, inputs=part.digest, carried_over=[]) if self._is_stale(part, record) else record

    def _priority(self, part: Part) -> tuple[bool, float]:
        record = self._current(part)
        return not record.failure, record.done / part.goal

    def _run_slice(self, part: Part, seconds: float) -> Record:
        before = self._current(part)
        outcome = part.run(Slice(before.cursor, max(part.goal - before.done, 0), seconds, before.failure))
        if before.failure and not outcome.failure and before.failed_inputs == part.digest:
            print(f"The failure of {part.name} did not recur. It stands until a fix changes the inputs.", flush=True)
            return before
        after = replace(added(before, outcome), commit=self.commit, date=f"{datetime.now(UTC):%Y-%m-%d}")
        self.ledger.write(part.name, after)
        print(self.describe(part), flush=True)
        return after


def added(record: Record, outcome: Outcome) -> Record:
    return replace(
        record,
        done=round(record.done + outcome.done, 6),
        counts=record.counts | {name: round(record.counts.get(name, 0) + count, 6) for name, count in outcome.counts.items()},
        cursor=outcome.cursor,
        failure=outcome.failure,
        failed_inputs=record.inputs if outcome.failure else "",
    )


def figure(number: float) -> str:
    return f"{number:,.2f}".rstrip("0").rstrip(".")
