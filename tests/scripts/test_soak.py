"""Tests of the soak's verdicts. Each check has to be able to fail."""

import base64
import itertools
import math
import socket
import tempfile
import unittest
from pathlib import Path
from unittest.mock import Mock
from xml.etree import ElementTree

from soak import length
from soak_cluster import check_caches, check_pace
from soak_ledger import OBJECTS, PREFIX, UPDATES_PER_SECOND, Ledger, LostError
from soak_levels import LOAD, MEASURES, objections
from soak_plot import draw
from soak_samples import (
    append_samples,
    open_files,
    quantile,
    read_samples,
    request_buckets,
)


def hour(column="load", curve=lambda _: 1):
    """Everything is 100, except one column of node 2, which is a function of the minute."""
    flat = {measure.column: 100 for measure in (*MEASURES, LOAD)} | {"load": 1}
    return [
        {"second": second, "node": node, **flat} | ({column: curve(second / 60)} if node == 2 else {})
        for second in range(30, 3601, 30)
        for node in (1, 2, 3)
    ]


class Levels(unittest.TestCase):
    def test_a_warm_up_a_sawtooth_and_a_decline_pass(self):
        for curve in (lambda at: min(at, 20), lambda at: 100 + 50 * (at % 5), lambda at: 100 - at):
            self.assertEqual(objections(hour("disk_mib", curve)), [])

    def test_steady_growth_of_any_measure_on_one_node_fails(self):
        for measure in MEASURES:
            (found,) = objections(hour(measure.column, lambda at: at))
            self.assertIn(f"node 2: {measure.title}", found)

    def test_a_leak_below_a_sawtooth_and_a_late_leak_fail(self):
        for curve in (lambda at: 100 + 10 * (at % 5) + at / 2, lambda at: 100 + 3 * max(0, at - 50)):
            self.assertTrue(objections(hour("memory_mib", curve)))

    def test_an_outlier_of_latency_passes(self):
        self.assertEqual(objections(hour("p99_ms", lambda at: 5000 if at == 55 else 10)), [])

    def test_a_dwindling_load_fails(self):
        self.assertTrue(objections(hour("requests", lambda at: 100 - at)))

    def test_a_load_behind_its_schedule_ends_the_run(self):
        check_pace(600, 590 * UPDATES_PER_SECOND)
        self.assertRaises(SystemExit, check_pace, 600, 500 * UPDATES_PER_SECOND)

    def test_too_few_samples_fail(self):
        self.assertTrue(objections([]))
        self.assertTrue(objections(hour()[:6]))

    def test_a_long_run_has_whole_periods_of_compaction_in_each_third(self):
        self.assertEqual([length(seconds) for seconds in (math.inf, 1, 119.9, 4499.9, 6000)], [75, 1, 2, 75, 90])


class Samples(unittest.TestCase):
    def test_the_quantile_is_of_all_operations(self):
        counts = {"put": (0, 10, 10), "get": (90, 90, 90)}
        metrics = {
            f'kvd_request_seconds_bucket{{le="{bound}",operation="{name}"}}': count
            for name, its in counts.items()
            for bound, count in zip(("1.0", "2.0", "+Inf"), its, strict=True)
        }
        self.assertAlmostEqual(quantile(0.99, request_buckets(metrics)), 1.9)

    def test_a_node_without_requests_has_no_latency(self):
        self.assertRaises(ValueError, quantile, 0.99, {1.0: 0, math.inf: 0})

    def test_open_files_are_counted_by_kind(self):
        before = open_files(Path("/proc/self"))
        with tempfile.TemporaryDirectory() as folder, socket.socket(), Path(folder, "1.table").open("w"), Path(folder, "2.table").open("w"):
            Path(folder, "2.table").unlink()
            added = {kind: count - before[kind] for kind, count in open_files(Path("/proc/self")).items()}
        self.assertEqual(added, {"files": 3, "tables": 1, "sockets": 1, "deleted_files": 1})

    def test_saved_samples_are_read_back_and_drawn(self):
        with tempfile.TemporaryDirectory() as folder:
            path = Path(folder, "samples.csv")
            append_samples(path, hour()[:3])
            append_samples(path, hour()[3:])
            self.assertEqual(read_samples(path), hour())
        self.assertEqual(len(ElementTree.fromstring(draw(hour())).findall("{*}g")), len(MEASURES) + 1)


def node(objects, digest=1):
    def call(_method, key="", **_):
        found = filter(None, [objects.get(key.removeprefix(PREFIX))])
        kvs = [{"mod_revision": version, "value": base64.b64encode(content)} for version, content in found]
        return {"header": {"revision": 1}, "hash": digest, "kvs": kvs}

    return Mock(call=call)


class Losses(unittest.TestCase):
    def setUp(self):
        versions = itertools.count(1)
        self.ledger = Ledger(Mock(create=lambda *_: {"metadata": {"resourceVersion": next(versions)}}))

    def test_a_missing_stale_or_changed_object_and_another_hash_are_found(self):
        right = self.ledger.latest
        self.ledger.check_nodes([node(right), node(right)])
        version, content = right["ledger-0"]
        for wrong in (None, (version - 1, content), (version, content[::-1])):
            self.assertRaises(LostError, self.ledger.check_nodes, [node(right | {"ledger-0": wrong})])
        self.assertRaises(LostError, self.ledger.check_nodes, [node(right), node(right, digest=2)])

    def test_a_list_that_lacks_an_object_is_found(self):
        self.ledger.list_on(Mock(call=Mock(return_value={"kvs": [{}] * OBJECTS})))
        for response in ({}, {"kvs": [{}] * (OBJECTS - 1)}):
            self.assertRaises(LostError, self.ledger.list_on, Mock(call=Mock(return_value=response)))

    def test_a_missing_repeated_or_reordered_event_is_found(self):
        self.ledger.acknowledged = self.ledger.watched = [1, 2, 3]
        self.ledger.check_watch()
        for watched in ([1, 3], [1, 2, 3, 3], [2, 1, 3]):
            self.ledger.watched = watched
            self.assertRaises(LostError, self.ledger.check_watch)

    def test_the_api_server_must_have_compared_its_caches_with_success(self):
        check_caches(Mock(metric=lambda _: [({"status": "success"}, 9)]), 60)
        for series in ([], [({"status": "success"}, 9), ({"status": "failure"}, 1)]):
            self.assertRaises(LostError, check_caches, Mock(metric=Mock(return_value=series)), 60)
