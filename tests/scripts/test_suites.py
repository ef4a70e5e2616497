"""Tests of the selection of suites. A mistake there would leave tests out without a word."""

import tempfile
import unittest
from pathlib import Path
from unittest.mock import patch

import nextest
from run_suites import check_coverage, run, select
from suites import ROOT, Suite, load_suites
from verified import Verified


def external(name):
    return nextest.Test("tests::external", "external", name, True)


TESTS = [external("a::one"), external("a::two"), external("b::one")]
A, B = Suite("first", tests=["external a::*"]), Suite("second", tests=["external b::*"])


class Inputs(unittest.TestCase):
    def affected_by(self, file):
        self.assertTrue((ROOT / file).exists())
        return {suite.name for suite in load_suites() if ROOT / file in suite.inputs()}

    def test_an_edit_of_kvd_leaves_the_other_servers_verified(self):
        for file in ("daemon/src/lib.rs", "daemon/state/src/lib.rs", "daemon/machine/src/lib.rs", "libs/etcd/src/lib.rs"):
            self.assertLessEqual({"applications", "chart", "ensemble"}, self.affected_by(file))
            self.assertFalse({"keeperd", "brokerd", "sequeld"} & self.affected_by(file))

    def test_a_shared_library_affects_all_servers(self):
        self.assertLessEqual({"keeperd", "brokerd", "sequeld"}, self.affected_by("libs/replication/wal/src/lib.rs"))

    def test_embedded_files_are_inputs(self):
        self.assertIn("brokerd", self.affected_by("libs/runtime/web/assets/live.js"))

    def test_unit_tests_are_no_input(self):
        self.assertFalse(self.affected_by("daemon/state/src/tests/mod.rs"))


class Runs(unittest.TestCase):
    def setUp(self):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.verified = Verified(self.directory / "verified")

    def run_with(self, names, passing):
        with patch("run_suites.run_tests", lambda tests, _: dict.fromkeys(tests & set(passing), 10.0)):
            return run(select([A, B], TESTS, names), self.verified)

    def test_only_a_pass_of_all_its_tests_verifies_a_suite(self):
        self.assertEqual(self.run_with(["one"], TESTS), [])
        self.assertEqual(self.verified.stale_within([A, B], 1000), [A])

    def test_a_failure_makes_a_verified_suite_stale(self):
        self.run_with(["first", "second"], TESTS)
        self.assertEqual(self.run_with(["first", "second"], TESTS[1:]), ["first"])
        self.assertEqual(self.verified.stale_within([A, B], 0), [A], "it runs even if there is no time")

    def test_a_run_with_one_seed_verifies_nothing(self):
        with patch.dict("os.environ", SEED="7"):
            self.run_with(["first"], TESTS)
        self.assertTrue(self.verified.is_stale(A))

    def test_the_suite_that_has_waited_longest_is_preferred_if_it_fits(self):
        self.verified.path.write_text("first old 2026-02-01T00:00Z 10\nsecond old 2026-01-01T00:00Z 20\n")
        for seconds, chosen in (30, [B, A]), (25, [B]), (15, [A]), (-5, []):
            self.assertEqual(self.verified.stale_within([A, B], seconds), chosen)

    def test_nothing_is_left_out_silently(self):
        self.assertRaisesRegex(SystemExit, "no suite runs", check_coverage, [A], TESTS)
        self.assertRaisesRegex(SystemExit, "matches no test", check_coverage, [A, B], TESTS[:2])
        self.assertRaisesRegex(SystemExit, "names no suite", select, [A, B], TESTS, ["one", "three"])

    def test_a_failed_or_skipped_test_has_not_passed(self):
        details = ("system-out", "failure", "error", "skipped", "flakyFailure")
        cases = "".join(f'<testcase classname="c" name="{tag}" time="2"><{tag}/></testcase>' for tag in details)
        report = self.directory / "junit.xml"
        report.write_text(f"<testsuite>{cases}</testsuite>")
        self.assertEqual(nextest.read_report(report), {("c", "system-out"): 2.0})
