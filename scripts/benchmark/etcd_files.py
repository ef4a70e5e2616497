"""Measures the conversion of etcd's data directory, a snapshot of the result, and `kvd restore` of that.

A real etcd gets values that do not compress, under keys in random order. Half of its revisions are compacted.
Prints one JSON line for a tenth of the data, and one for all of it. Memory is the peak resident size of the whole
process, with its cache. The temporary directory needs four times the space of the data.
"""

import json
import os
import secrets
import shutil
import subprocess
import sys
import time
from pathlib import Path

from etcd_members import ALL_KEYS, Gateway, Members
from measure import number_after
from runs import choose_programs, count, new_parser, scratch
from systems import require_etcd

QUOTA = f"--quota-backend-bytes={64 << 30}"
PATIENCE_SECONDS = 3600


def fill(client: Gateway, keys: int, value_size: int) -> None:
    batch = max(1, min(128, 1_000_000 // value_size))
    for first in range(0, keys, batch):
        values = [secrets.token_urlsafe(value_size)[:value_size] for _ in range(min(batch, keys - first))]
        puts = [{"request_put": {"key": f"/registry/{secrets.token_hex(16)}", "value": value}} for value in values]
        client.call("kv/txn", success=puts)
    client.call("kv/compaction", revision=1 + keys // batch // 2)


def take_peak_mib(pid: int) -> int:
    """The peak since the last call."""
    peak = number_after("VmHWM:", Path(f"/proc/{pid}/status"))
    Path(f"/proc/{pid}/clear_refs").write_text("5")
    return peak >> 10


def since(begin: float) -> float:
    return round(time.monotonic() - begin, 1)


def measure(member: Members, keys: int, value_size: int) -> dict[str, float]:
    client, snapshot = Gateway(member.base), member.directory / "snapshot.db"
    member.start_as(["etcd"], QUOTA)
    fill(client, keys, value_size)
    member.stop()

    begin = time.monotonic()
    member.start_as(member.kvd, QUOTA, patience=PATIENCE_SECONDS)
    [pid] = member.servers()
    result = {"keys": keys, "conversion_seconds": since(begin), "conversion_mib": take_peak_mib(pid)}
    result["idle_mib"], begin = take_peak_mib(pid), time.monotonic()
    member.etcdctl("snapshot", "save", snapshot)
    result |= {"snapshot_seconds": since(begin), "snapshot_mib": take_peak_mib(pid)}
    member.etcdctl("snapshot", "status", snapshot)
    if int(client.call("kv/range", count_only=True, **ALL_KEYS)["count"]) != keys:
        sys.exit("bench: kvd lacks keys")
    member.stop()
    shutil.rmtree(member.data_dir())

    begin = time.monotonic()
    restore = subprocess.Popen([member.kvd[0], "restore", snapshot, "--to", member.data_dir()], stdout=sys.stderr)
    _, status, usage = os.wait4(restore.pid, 0)
    if status != 0:
        sys.exit("bench: the restore has failed")
    result |= {"restore_seconds": since(begin), "restore_mib": usage.ru_maxrss >> 10}
    return result | {"file_megabytes": snapshot.stat().st_size // 10**6}


def main() -> None:
    parser = new_parser("etcd-files", __doc__, seconds=None)
    parser.add_argument("--megabytes", type=count, default=2000, help="of values (2000)")
    parser.add_argument("--value-size", type=count, default=4000, help="in bytes (4000)")
    arguments = choose_programs(parser, ["kvd"])
    require_etcd()
    for megabytes in (arguments.megabytes / 10, arguments.megabytes):
        print(f"bench: filling etcd with {megabytes:g} MB", file=sys.stderr)
        with scratch() as data, Members(data, "member", 27100) as member:
            result = measure(member, max(1, int(megabytes * 10**6 / arguments.value_size)), arguments.value_size)
            print(json.dumps({"megabytes": megabytes, **result}), flush=True)


if __name__ == "__main__":
    main()
