"""Tests of the accounting of long runs. A mistake there would claim what was not run."""

import io
import math
import multiprocessing
import os
import signal
import subprocess
import tempfile
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path

from campaign import Campaign
from ledger import Ledger, Record
from proof import Outcome, Part
from suites import ROOT


class Campaigns(unittest.TestCase):
    def setUp(self):
        self.ledger = Ledger(Path(self.enterContext(tempfile.TemporaryDirectory())) / "run")
        self.enterContext(redirect_stdout(io.StringIO()))
        self.slices = []

    def campaign(self, names="a", changed=False, fails_at=None, stops_at=None):
        def part(name):
            def run(work):
                if work.cursor == stops_at:
                    raise KeyboardInterrupt
                self.slices.append(f"{name}{work.cursor}{work.replay}")
                return Outcome(0, work.cursor, failure="!") if work.cursor == fails_at else Outcome(1, work.cursor + 1, {"steps": 10})

            return Part(name, 2, "seeds", run)

        campaign = Campaign([part(name) for name in names], self.ledger)
        campaign.commit = "later" if changed else "first"
        return campaign

    def states(self, campaign):
        return [campaign.state(part) for part in campaign.parts]

    def finish(self, *names, **options):
        campaign = self.campaign(*names, **options)
        campaign.run(math.inf)
        return self.states(campaign)

    def test_parts_take_turns_until_their_goals(self):
        self.assertEqual(self.finish("ab"), ["reached", "reached"])
        self.assertEqual(self.slices, ["a0", "b0", "a1", "b1"])

    def test_an_interrupted_run_resumes(self):
        self.assertRaises(KeyboardInterrupt, self.finish, stops_at=1)
        self.assertEqual(self.states(self.campaign("ab")), ["begun", "not begun"])
        self.finish()
        self.assertEqual(self.slices, ["a0", "a1"])

    def test_progress_outlasts_a_commit(self):
        self.finish()
        self.assertEqual(self.states(self.campaign(changed=True)), ["reached"])

    def test_a_failure_is_replayed_first_and_only_a_fix_clears_it(self):
        self.assertEqual(self.finish("b", fails_at=1), ["FAILED"])
        self.assertEqual(self.finish("ab"), ["not begun", "FAILED"])
        self.assertEqual(self.finish("ab", changed=True), ["reached", "reached"])
        self.assertEqual(self.slices, ["b0", "b1", "b1!", "b1!", "a0", "a1"])

    def test_a_part_that_another_process_runs_is_left_to_it(self):
        with self.ledger.claim("a"):
            self.campaign("ab").run(0.3)
        self.assertEqual({each[0] for each in self.slices}, {"b"})

    def test_jobs_count_each_slice_once(self):
        self.campaign("abcd").run_in_parallel(math.inf, 3)
        self.assertEqual([self.ledger.read(name).counts for name in "abcd"], [{"steps": 20}] * 4)

    def test_a_job_that_cannot_run_its_slice_leaves_the_others_running(self):
        first, has_refused = os.getpid(), multiprocessing.Event()

        def run(work):
            if os.getpid() == first:
                has_refused.set()
                raise SystemExit("too slow")
            has_refused.wait()
            return Outcome(1, work.cursor + 1)

        campaign = Campaign([Part(name, 2, "seeds", run) for name in "ab"], self.ledger)
        with redirect_stderr(io.StringIO()) as errors:
            campaign.run_in_parallel(math.inf, 2)
        self.assertEqual((self.states(campaign), errors.getvalue()), (["reached", "reached"], "too slow\n"))

    def test_a_long_report_lists_only_failures(self):
        self.finish("a")
        self.finish("b", fails_at=1)
        head, *listed = self.campaign("abcdefghijklm").report().splitlines()
        self.assertEqual(head, "11 % on average; parts: 1 reached, 1 FAILED, 11 not begun")
        self.assertEqual([line.split()[0] for line in listed], ["b", "!"])

    def test_concurrent_writers_lose_no_line(self):
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda number: self.ledger.write(str(number), Record(done=number)), range(24)))
        self.assertEqual([self.ledger.read(str(number)).done for number in range(24)], list(range(24)))

    def test_a_malformed_line_is_explained(self):
        self.ledger.path.write_text("a {\n")
        self.assertRaisesRegex(SystemExit, "malformed line", self.ledger.read, "a")


class Command(unittest.TestCase):
    def test_a_closed_pipe_ends_the_report_quietly(self):
        reader, writer = os.pipe()
        os.close(reader)
        self.addCleanup(os.close, writer)
        ended = subprocess.run([ROOT / "scripts/prove"], stdout=writer, stderr=subprocess.PIPE, text=True, check=False)
        self.assertEqual((ended.returncode, ended.stderr), (-signal.SIGPIPE, ""))
