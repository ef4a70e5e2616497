"""Tests of how the long run reads the simulator's results."""

import json
import math
import unittest
from unittest.mock import patch

from proof import Outcome, Slice
from simulation import KINDS, VIOLATED, WITH_USERS

KVD = KINDS[0]


def run_slice(status, failed=()):
    totals = {"passed": KVD.seeds, "simulated_seconds": 43_200, "cpu_seconds": 30, "failed": failed}
    with patch("simulation.simulate", return_value=(status, json.dumps(totals))) as simulate:
        return KVD.run(Slice(7, 365, math.inf)), simulate.call_args.args[0]


class Slices(unittest.TestCase):
    def test_the_days_of_kvd_are_of_seeds_with_users(self):
        outcome, arguments = run_slice(0)
        self.assertEqual(outcome, Outcome(0.5, 7 + KVD.seeds, {"seeds": KVD.seeds, "core-seconds": 30}))
        self.assertTrue(int(arguments[arguments.index("--first") + 1]) & WITH_USERS)

    def test_the_next_slice_begins_with_the_failed_seed(self):
        outcome, _ = run_slice(VIOLATED, [KVD.first + 9])
        self.assertEqual(outcome, Outcome(0, 9, failure=f"violates an invariant: just sim {KVD.first + 9}"))

    def test_a_crash_is_a_failure_of_the_whole_slice(self):
        outcome, _ = run_slice(-6)
        self.assertEqual((outcome.done, outcome.cursor), (0, 7))
        self.assertIn("crashes", outcome.failure)
