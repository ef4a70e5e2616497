"""A run of measurements: its options, the programs that it needs, and the file of its results."""

import argparse
import json
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import tables
from systems import ROOT


class Run:
    """Where results go, and what all measurements of a run have in common."""

    def __init__(self, arguments: argparse.Namespace, data: str) -> None:
        self.seconds, self.data = arguments.seconds, data
        self.path = Path(arguments.out or f"bench-{time.strftime('%Y%m%d-%H%M%S')}.jsonl")

    def note(self, part: str, result: dict[str, Any], **more: Any) -> None:
        result = {"part": part, **more, **result}
        result.pop("histogram", None)
        with open(self.path, "a") as out:
            print(json.dumps(result), file=out)
        varied = [str(more[key]) for key in ("nodes", "value_size", "keys") if key in more]
        what = [str(result.get(key, "")) for key in ("system", "how", "op", "clients")] + varied
        figures = f"{result['ops_per_s']:.0f}/s" if "ops_per_s" in result else f"{result.get('seconds')} s"
        print(f"{part}: {' '.join(filter(None, what))}: {figures}", file=sys.stderr)


def options(name: str, description: str | None) -> argparse.ArgumentParser:
    """The options of all runs. A part of `scripts/bench` adds its own."""
    parser = argparse.ArgumentParser(
        prog=f"scripts/bench {name}",
        description=description,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--seconds", type=count, default=5, help="for each measurement (5)")
    parser.add_argument("--out", help="the file for the results")
    return parser


def count(text: str) -> int:
    """A number of at least one."""
    if not text.isdecimal() or int(text) == 0:
        raise argparse.ArgumentTypeError(f"{text!r} is no number of at least 1")
    return int(text)


def build() -> None:
    """Builds kvd, kvctl and keeperd."""
    command = ["cargo", "build", "--profile=dist", "--locked", "--quiet", "-p", "kvd", "-p", "kvctl"]
    command += ["-p", "quorumkv-keeper", "--bin", "kvd", "--bin", "kvctl", "--bin", "keeperd"]
    subprocess.run(command, cwd=ROOT, check=True)


def measure(
    parser: argparse.ArgumentParser, arguments: argparse.Namespace, parts: list[Callable[[Run], None]]
) -> None:
    """Builds the programs, runs all parts, and prints their tables."""
    if arguments.out and Path(arguments.out).exists():
        parser.error(f"{arguments.out} holds the results of another run: delete it, or name another file")
    # Treat SIGTERM like Ctrl-C, so that child processes are cleaned up.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        build()
        with tempfile.TemporaryDirectory(prefix="kvd-bench-") as data:
            run = Run(arguments, data)
            for part in parts:
                part(run)
    except KeyboardInterrupt:
        sys.exit("bench: stopped; results so far are in the newest bench-*.jsonl, or where --out said")
    tables.show([run.path], getattr(arguments, "plot", None))
    print(f"results: {run.path}", file=sys.stderr)
