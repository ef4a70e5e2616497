"""Measures the move from Apache ZooKeeper to keeperd, and a backup and its restore.

One and then three ZooKeepers (Debian's package) get znodes of 100 bytes, and are killed. Measured is the time from
the start of keeperd on their directories until each server has all znodes, and has acknowledged a write.
Prints one JSON line for each size of ensemble.
"""

import json
import struct
import subprocess
import sys
import time
from pathlib import Path

from ensemble import CREATE, Client, text
from runs import choose_programs, count, new_parser, scratch
from systems import Keepers, ZooKeeper, address

MULTI, GET_ALL_CHILDREN_NUMBER = 14, 104
CHILDREN = 1000
PATIENCE_SECONDS = 600


class Moving(ZooKeeper, Keepers):
    """Servers that start as ZooKeeper, and continue as keeperd."""

    # A snapshot follows about every 200,000 znodes, so that both a snapshot and a log are read.
    java_options = ("-Xmx1536m", "-Dzookeeper.snapCount=250")

    def fill(self, znodes: int) -> None:
        client = Client(self.leader())
        client.create(b"/tree")
        rest = text(b"x" * 100) + struct.pack(">ii", 1, 31) + text(b"world") + text(b"anyone") + bytes(4)
        for first in range(0, znodes, CHILDREN):
            parent = b"/tree/%d" % first
            paths = [parent, *(b"%b/%d" % (parent, child) for child in range(1, min(CHILDREN, znodes - first)))]
            creates = b"".join(struct.pack(">i?i", CREATE, False, -1) + text(path) + rest for path in paths)
            client.expect(client.ask(MULTI, creates + struct.pack(">i?i", -1, True, -1)))

    def move(self, znodes: int) -> float:
        for name in list(self.processes):
            self.kill(name)
        begin = time.monotonic()
        for name in map(str, self.ports()):
            self.run(name, [self.programs / "keeperd", "--config", self.directory / name / "zoo.cfg"])
        self.leader(PATIENCE_SECONDS)
        for client in map(Client, self.ports()):
            client.write(b"/tree")
            client.send(struct.pack(">ii", 0, GET_ALL_CHILDREN_NUMBER) + text(b"/tree"))
            if client.receive()[16:] != struct.pack(">i", znodes):
                sys.exit("bench: a keeper lacks znodes")
        return round(time.monotonic() - begin, 1)

    def time_command(self, *words: str | Path) -> float:
        begin = time.monotonic()
        subprocess.run([self.programs / "keeperd", *words], check=True, stdout=sys.stderr)
        return round(time.monotonic() - begin, 1)


def main() -> None:
    parser = new_parser("moving", __doc__, seconds=None)
    parser.add_argument("--znodes", type=count, default=1_000_000, help="in the tree (1000000)")
    znodes = choose_programs(parser, ["keeperd"]).znodes
    for size in (1, 3):
        with scratch() as data, Moving(data, size) as servers:
            servers.fill(znodes)
            backup = Path(data, "backup")
            result = {
                "servers": size,
                "znodes": znodes,
                "move_seconds": servers.move(znodes),
                "backup_seconds": servers.time_command("backup", "--server", address(servers.base), backup),
                "restore_seconds": servers.time_command("restore", "--data-dir", Path(data, "restored"), backup),
            }
            print(json.dumps(result), flush=True)


if __name__ == "__main__":
    main()
