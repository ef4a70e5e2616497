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
        self.commit = subprocess.check_output(["git", "rev-parse", "--short=8", "HEAD"], cwd=ROOT, text=True).strip()

    def unfinished(self) -> list[Part]:
        return [part for part in self.parts if self.state(part) != "reached"]

    def state(self, part: Part) -> str:
        record = self.ledger.read(part.name)
        if record.failure:
            return "FAILED"
        if not record.commit:
            return "not begun"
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
        share = sum(min(self.ledger.read(part.name).done / part.goal, 1) for part in self.parts) / len(self.parts)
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
        while (parts := self.unfinished()) and (left := deadline - time.monotonic()) > 0:
            for part in sorted(parts, key=self._priority):
                with self.ledger.claim(part.name) as is_claimed:
                    if is_claimed and self.state(part) != "reached":
                        if self._run_slice(part, left).failure:
                            return
                        break
            else:
                if not is_waiting:
                    print("Waiting: other processes are running all unfinished parts.", flush=True)
                is_waiting = True
                time.sleep(min(left, 1))

    def _priority(self, part: Part) -> tuple[bool, float]:
        record = self.ledger.read(part.name)
        return not record.failure, record.done / part.goal

    def _run_slice(self, part: Part, seconds: float) -> Record:
        before = self.ledger.read(part.name)
        outcome = part.run(Slice(before.cursor, max(part.goal - before.done, 0), seconds, before.failure))
        if before.failure and not outcome.failure and before.commit == self.commit:
            print(f"The failure of {part.name} did not recur. It stands until a fix is committed.", flush=True)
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
    )


def figure(number: float) -> str:
    return f"{number:,.2f}".rstrip("0").rstrip(".")
