"""Selects and runs suites for scripts/test, which documents the options."""

import argparse
import math
import subprocess
import sys
import time
from fnmatch import fnmatchcase
from typing import NamedTuple

from nextest import Test, list_tests, queue_seconds, run_tests
from suites import ROOT, Suite, is_customised, load_suites
from verified import Verified


class Selection(NamedTuple):
    suite: Suite
    tests: set[Test]
    # Only a pass of all its tests verifies a suite.
    is_whole: bool


def check_coverage(suites: list[Suite], tests: list[Test]) -> None:
    """Fails if a test would never run, or if a rename has emptied a part of a suite."""
    for test in tests:
        if test.needs_suite and not any(suite.contains(str(test)) for suite in suites):
            sys.exit(f"test: no suite runs `{test}`: add it to scripts/suites.toml")
    for suite in suites:
        for pattern in suite.tests:
            if not any(fnmatchcase(str(test), pattern) for test in tests):
                sys.exit(f"test: `{pattern}` of the suite {suite.name} matches no test: correct scripts/suites.toml")


def select(suites: list[Suite], tests: list[Test], names: list[str]) -> list[Selection]:
    """Each name is that of a suite, or a part of the names of tests."""
    words = set(names) - {suite.name for suite in suites}
    selections = []
    for suite in suites:
        own = {test for test in tests if suite.contains(str(test))}
        chosen = {test for test in own if suite.name in names or any(word in test.name for word in words)}
        if chosen or suite.name in names:
            selections.append(Selection(suite, chosen, chosen == own))
    for word in words:
        if not any(word in test.name for selection in selections for test in selection.tests):
            sys.exit(f"test: `{word}` names no suite and no test of one: see scripts/test --list, or use --rust")
    return selections


def run(selections: list[Selection], verified: Verified) -> list[str]:
    """Runs one queue for each kind of ZooKeeper. Returns the suites that have failed."""
    failed = []
    for zookeeper in sorted({selection.suite.zookeeper for selection in selections}):
        queue = [selection for selection in selections if selection.suite.zookeeper == zookeeper]
        queued = {test for selection in queue for test in selection.tests}
        passed = run_tests(queued, zookeeper) if queued else {}
        for suite, tests, is_whole in sorted(queue, key=lambda selection: selection.suite.command):
            started = time.monotonic()
            if tests - passed.keys() or (suite.command and subprocess.call(ROOT / suite.command)):
                failed.append(suite.name)
                verified.record_failure(suite)
            elif is_whole and not is_customised():
                verified.record_pass(suite, time.monotonic() - started + queue_seconds({test: passed[test] for test in tests}))
    return failed


def print_suites(suites: list[Suite], verified: Verified) -> None:
    for suite in suites:
        state = "failed" if verified.has_failed(suite) else "stale" if verified.is_stale(suite) else "verified"
        print(f"{suite.name:18}" + ("always runs" if suite.always else f"{state:9}{verified.last_pass(suite).seconds:5} s"))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("action", choices=["needs", "run", "list"])
    parser.add_argument("names", nargs="*")
    parser.add_argument("--always", action="store_true")
    parser.add_argument("--stale", action="store_true")
    parser.add_argument("--within", type=float, default=math.inf)
    options = parser.parse_args()
    suites, verified = load_suites(), Verified(ROOT / "tests/verified")
    if options.action == "list":
        return print_suites(suites, verified)

    # This hashes all inputs before the build, so that an edit during the run leaves its suites stale.
    stale = verified.stale_within(suites, options.within)
    whole = stale if options.stale else [suite for suite in suites if suite.always or not options.always]
    selections = []
    if names := options.names or [suite.name for suite in whole]:
        tests = list_tests()
        check_coverage(suites, tests)
        selections = select(suites, tests, names)
    if options.action == "needs":
        return print(*sorted({need for selection in selections for need in selection.suite.needs}))

    print("suites to run:", ", ".join(selection.suite.name for selection in selections) or "none", flush=True)
    if failed := run(selections, verified):
        sys.exit(f"test: these suites have failed: {', '.join(failed)}")
    if left := [suite.name for suite in suites if verified.is_stale(suite)]:
        print(f"Still stale: {', '.join(left)}. Run scripts/test --stale, and commit tests/verified.")
    else:
        print("No suite is stale.")


if __name__ == "__main__":
    try:
        main()
    except subprocess.CalledProcessError as error:
        sys.exit(f"test: `{' '.join(error.cmd)}` exited with status {error.returncode}")
    except KeyboardInterrupt:
        sys.exit(130)
