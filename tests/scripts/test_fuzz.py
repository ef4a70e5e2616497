"""Tests of the search for fuzz targets, and of their corpora."""

import subprocess
import tempfile
import tracemalloc
import unittest
from pathlib import Path

from fuzz_corpus import bitmaps, improved, read_corpus, read_coverage, write_corpus
from fuzz_engine import COVERAGE, FINDING_NOTE
from fuzz_functions import Reach, best_copies, count_edges, function_of_each_edge
from fuzz_targets import HARNESS, find_targets, tests_in

TARGET = "#[test]\nfn one() {\n    fuzz!(samples, check);\n}\n"
# The table of edges, as the Rust compiler lays it out.
PROGRAM = """
int decode(int byte) { return byte + 1; }
int main(void) { return 0; }
__attribute__((section("__sancov_pcs"))) char *edges[] = {(char *)decode, 0, (char *)main, 0, (char *)decode + 4, 0};
"""


def edges(**inputs):
    return dict(zip(map(str.encode, inputs), bitmaps(inputs.values()), strict=True))


class Targets(unittest.TestCase):
    def test_each_target_has_a_measured_corpus_and_each_corpus_a_target(self):
        targets = find_targets()
        self.assertEqual({target.corpus for target in targets}, set((HARNESS / "corpus").glob("*.txt")))
        self.assertEqual(set(read_coverage(COVERAGE)), {target.name for target in targets})
        for target in targets:
            notes = list(read_corpus(target.corpus).values())
            self.assertTrue(notes, f"run scripts/fuzz --keep {target.name}")
            self.assertNotIn(FINDING_NOTE, notes, f"describe the finding in {target.corpus}")

    def test_only_tests_that_fuzz_are_targets(self):
        self.assertEqual(tests_in(Path("a.rs"), "// fuzz!()\n#[test]\nfn plain() {\n}\n" + TARGET), ["one"])

    def test_a_call_that_would_be_left_out_is_an_error(self):
        with self.assertRaisesRegex(SystemExit, "a.rs: call"):
            tests_in(Path("a.rs"), TARGET + "fn helper() {\n    quorumkv_fuzzing::fuzz!(samples, check);\n}\n")


class Corpus(unittest.TestCase):
    def test_a_deep_input_is_preferred_to_short_ones(self):
        self.assertEqual(improved({}, edges(a=[1], b=[2], deep=[3, 4, 5]), budget=4), {b"deep": ""})

    def test_an_input_that_later_ones_cover_is_dropped(self):
        self.assertEqual(set(improved({}, edges(a=[1, 2], bb=[1, 3], cc=[2, 4]))), {b"bb", b"cc"})

    def test_an_input_with_a_note_stays_outside_the_budget(self):
        self.assertEqual(improved({b"old": "bug"}, edges(old=[1], a=[1, 2]), budget=1), {b"old": "bug", b"a": ""})

    def test_it_changes_only_for_more_edges(self):
        self.assertEqual(improved({b"long": ""}, edges(long=[1], a=[1])), {b"long": ""})

    def test_the_choice_takes_little_memory(self):
        """libFuzzer inherits this process's peak of memory, and would report it as a finding."""
        tracemalloc.start()
        self.addCleanup(tracemalloc.stop)
        measured = edges(**{str(case): range(800 * case, 1_600_000, 800) for case in range(200)})
        self.assertEqual(improved({}, measured), {b"0": ""})
        self.assertLess(tracemalloc.get_traced_memory()[1], 200 * 2000 * 4)

    def test_it_is_written_as_the_harness_reads_it(self):
        with tempfile.TemporaryDirectory() as folder:
            file, corpus = Path(folder) / "corpus.txt", {b"\xff": "a # b", b"\0a": ""}
            write_corpus(file, corpus)
            self.assertEqual((file.read_text(), read_corpus(file)), ("0061\nff # a # b\n", corpus))


class Functions(unittest.TestCase):
    def test_each_edge_counts_for_the_function_that_contains_it(self):
        with tempfile.TemporaryDirectory() as folder:
            binary = Path(folder) / "program"
            subprocess.run(["gcc", "-fPIE", "-pie", "-xc", "-", "-o", binary], input=PROGRAM, text=True, check=True)
            self.assertEqual(count_edges(function_of_each_edge(binary), {2}), [("decode", Reach(1, 2)), ("main", Reach(0, 1))])

    def test_the_best_copy_of_each_function_of_the_product_is_shown(self):
        copies = [("kvd::decode", Reach(5, 9)), ("kvd::decode", Reach(0, 12)), ("kvd::fuzz::check", Reach(1, 1)), ("std::io::copy", Reach(1, 1))]
        self.assertEqual(best_copies(copies), {"kvd::decode": Reach(5, 9)})
