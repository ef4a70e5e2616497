"""Lists and runs tests with cargo-nextest."""

import json
import os
import subprocess
import tomllib
from pathlib import Path
from typing import NamedTuple
from xml.etree import ElementTree

from suites import ROOT, is_customised

CONFIG = ROOT / ".config/nextest.toml"
# Nextest keeps them here whatever cargo's target directory is.
REPORTS = ROOT / "target/nextest"
BUILD = ["--workspace", "--locked", "--features=quorumkv-external-tests/installed"]


class Test(NamedTuple):
    binary_id: str
    program: str
    name: str
    needs_suite: bool

    def __str__(self) -> str:
        return f"{self.program} {self.name}"


def list_tests() -> list[Test]:
    """Builds all tests, and the programs that they start."""
    subprocess.run(["cargo", "build", *BUILD, "--bins", "--examples", "--tests"], cwd=ROOT, check=True)
    listed = subprocess.check_output(["cargo-nextest", "nextest", "list", *BUILD, "--cargo-quiet", "--message-format=json"], cwd=ROOT)
    return [
        Test(binary_id, binary["binary-name"], name, case["ignored"] or binary["binary-name"] == "external")
        for binary_id, binary in json.loads(listed)["rust-suites"].items()
        for name, case in binary["testcases"].items()
    ]


def run_tests(tests: set[Test], zookeeper: str) -> dict[Test, float]:
    """Runs the tests in one queue. Returns those that have passed, with their seconds."""
    profile = "unlimited" if is_customised() else "suites"
    report = REPORTS / profile / "junit.xml"
    report.unlink(missing_ok=True)
    filters = [f"--filterset=binary_id(={test.binary_id}) & test(={test.name})" for test in tests]
    command = ["cargo-nextest", "nextest", "run", *BUILD, "--run-ignored=all", "--status-level=pass", f"--profile={profile}", *filters]
    status = subprocess.run(command, cwd=ROOT, env=os.environ | {"KV_TEST_ZOOKEEPER": zookeeper}, check=False).returncode
    # Status 100 means that tests have failed, which the report names.
    if status not in (0, 100):
        raise SystemExit(f"test: cargo-nextest exited with status {status}")
    passed = read_report(report)
    return {test: passed[test.binary_id, test.name] for test in tests if (test.binary_id, test.name) in passed}


def queue_seconds(seconds: dict[Test, float]) -> float:
    """Estimates how long a queue of these tests alone takes."""
    threads = tomllib.loads(CONFIG.read_text())["profile"]["suites"]["test-threads"]
    shared = [time for test, time in seconds.items() if not is_timed(test.name)]
    return max([sum(shared) / threads, *shared]) + sum(seconds.values()) - sum(shared)


def is_timed(name: str) -> bool:
    return "timed" in name.split("::")[:-1]


def read_report(report: Path) -> dict[tuple[str, str], float]:
    """The seconds of each test that has passed, by its program and name."""
    return {
        (case.attrib["classname"], case.attrib["name"]): float(case.attrib["time"])
        for case in ElementTree.parse(report).iter("testcase")
        if all(detail.tag in ("system-out", "system-err") for detail in case)
    }
