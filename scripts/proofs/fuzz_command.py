"""Fuzzes decoders with libFuzzer, and prints the edges that their samples, their corpora and the run reach.

An input that fails is added to its target's corpus, and the exit status is 1.
For a long run that resumes, use `scripts/prove fuzz`.
"""

import argparse
import signal
import subprocess
import sys

from fuzz_engine import run_target
from fuzz_functions import reach_by_function
from fuzz_targets import build, find_targets

EXAMPLES = """examples:
  scripts/fuzz snapshot
  scripts/fuzz --seconds 20 --keep quorumkv-wal
  scripts/fuzz --functions quorumkv-wal | grep decode
"""


def main() -> int:
    parser = argparse.ArgumentParser("scripts/fuzz", description=__doc__, epilog=EXAMPLES, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("words", nargs="*", metavar="WORD", help="only the targets whose names contain one of these")
    parser.add_argument("--seconds", type=float, default=60, metavar="N", help="CPU time for each target (default: 60)")
    parser.add_argument("--keep", action="store_true", help="update the corpora and the record of their coverage")
    parser.add_argument("--functions", action="store_true", help="only print the edges of each function that samples and corpora reach")
    parser.add_argument("--list", action="store_true", help="only print the names")
    arguments = parser.parse_intermixed_args()
    if not arguments.seconds > 0:
        parser.error("--seconds must be above 0")
    targets = [target for target in find_targets() if any(word in target.name for word in arguments.words or [""])]
    for word in arguments.words:
        if not any(word in target.name for target in targets):
            parser.error(f"no target's name contains {word}: see --list")
    if arguments.list:
        print("\n".join(target.name for target in targets))
        return 0
    binaries, status = build(targets), 0
    if arguments.functions:
        print("\n".join(f"{reach.reached:5} of {reach.edges:<5} {name}" for name, reach in reach_by_function(binaries).items()))
        return 0
    row = f"{{:{max(len(target.name) for target in targets)}}} {{:>11}} {{:>8}} {{:>8}} {{:>8}}"
    print(row.format("target", "executions", "samples", "corpus", "run"), flush=True)
    for target in targets:
        result = run_target(target, binaries[target], arguments.seconds, arguments.keep)
        print(row.format(target.name, result.executions, *result.coverage) if result.coverage else f"  {result.finding}", flush=True)
        status |= bool(result.finding)
    return status


if __name__ == "__main__":
    # As an exception, the signal lets the run stop libFuzzer.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        sys.exit(main())
    except subprocess.CalledProcessError as error:
        sys.exit(str(error))
    except KeyboardInterrupt:
        sys.exit(130)
