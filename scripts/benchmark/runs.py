"""A run of measurements: its options, the programs that it needs, and the file of its results."""

import argparse
import json
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import tables
from systems import QUORUM, ROOT, TARGET, Cluster

KVD = ("kvd", "keeperd", "kvctl")
PACKAGES = {
    "kvd": "kvd",
    "kvctl": "kvctl",
    "keeperd": "quorumkv-keeper",
    "brokerd": "quorumkv-broker",
    "sequeld": "quorumkv-sequel",
    QUORUM: "quorumkv-wal",
}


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


def new_parser(name: str, description: str | None, seconds: int | None = 5) -> argparse.ArgumentParser:
    """The options of every part of `scripts/bench`."""
    parser = argparse.ArgumentParser(
        prog=f"scripts/bench {name}", description=description, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    if seconds:
        parser.add_argument("--seconds", type=count, default=seconds, help=f"for each measurement ({seconds})")
    return parser


def options(name: str, description: str | None) -> argparse.ArgumentParser:
    """Those of a part that records its results in a file."""
    parser = new_parser(name, description)
    parser.add_argument("--out", help="the file for the results")
    return parser


def count(text: str) -> int:
    """A number of at least one."""
    if not text.isdecimal() or int(text) == 0:
        raise argparse.ArgumentTypeError(f"{text!r} is no number of at least 1")
    return int(text)


def earlier_build(text: str) -> Path:
    """A directory with the servers of another build."""
    if missing := [name for name in ("kvd", "keeperd") if not Path(text, name).is_file()]:
        raise argparse.ArgumentTypeError(f"{text} lacks {', '.join(missing)}")
    return Path(text).resolve()


def build(*programs: str) -> None:
    """Builds these programs with the profile `dist`."""
    command = ["cargo", "build", "--profile=dist", "--locked", "--quiet"]
    for program in programs:
        target = ["--example", "quorum"] if program == QUORUM else ["--bin", program]
        command += ["-p", PACKAGES[program], *target]
    subprocess.run(command, cwd=ROOT, check=True)


def choose_programs(parser: argparse.ArgumentParser, needed: Sequence[str] = KVD) -> argparse.Namespace:
    """Parses the arguments, which may name a directory of programs. Otherwise it builds them."""
    parser.add_argument("programs", type=Path, nargs="?", metavar="DIR", help=f"has {', '.join(needed)} (builds them)")
    arguments = parser.parse_args()
    if arguments.programs is None:
        build(*needed)
    programs = (arguments.programs or TARGET).resolve()
    if missing := [name for name in needed if not (programs / name).is_file()]:
        parser.error(f"{programs} lacks {', '.join(missing)}")
    Cluster.programs, Cluster.kvctl_program = programs, programs / "kvctl"
    return arguments


@contextmanager
def scratch(when_stopped: str = "bench: stopped") -> Iterator[str]:
    """A directory for the servers' data. Meanwhile SIGTERM acts like Ctrl-C, so that child processes are cleaned up."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        with tempfile.TemporaryDirectory(prefix="quorumkv-bench-") as data:
            yield data
    except KeyboardInterrupt:
        sys.exit(when_stopped)


def measure(
    parser: argparse.ArgumentParser, arguments: argparse.Namespace, parts: list[Callable[[Run], None]]
) -> None:
    """Runs all parts, and prints their tables."""
    if arguments.out and Path(arguments.out).exists():
        parser.error(f"{arguments.out} holds the results of another run: delete it, or name another file")
    with scratch("bench: stopped; results so far are in the newest bench-*.jsonl, or where --out said") as data:
        run = Run(arguments, data)
        for part in parts:
            part(run)
    tables.show([run.path], getattr(arguments, "plot", None))
    print(f"results: {run.path}", file=sys.stderr)
