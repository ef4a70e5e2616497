"""What the soak measures at each node, and the file that keeps it."""

import csv
import math
import os
import re
from collections import Counter
from contextlib import suppress
from pathlib import Path

from measure import MIB, disk_use, number_after, sample
from systems import HTTP, address

# One node at one moment.
Sample = dict[str, float]
# These are not judged. They tell where a growth comes from.
PARTS = {
    "ring_mib": "kvd_watch_ring_bytes",
    "row_cache_mib": "kvd_row_cache_bytes",
    "block_cache_mib": "kvd_block_cache_bytes",
    "history_mib": "kvd_history_bytes",
    "log_mib": 'kvd_data_bytes{part="log"}',
}


class Sampler:
    """Samples one node. Requests, their latency and processor time are those since the sample before."""

    def __init__(self, pid: int, data: Path, admin_port: int) -> None:
        self.pid, self.data, self.url = pid, data, f"http://{address(admin_port)}/metrics"
        self.buckets, self.cpu = request_buckets(self.metrics()), sample([pid])["cpu"]

    def take(self) -> Sample:
        metrics, usage, process = self.metrics(), sample([self.pid]), Path(f"/proc/{self.pid}")
        buckets = request_buckets(metrics)
        recent = {bound: count - self.buckets[bound] for bound, count in buckets.items()}
        taken = {
            "memory_mib": usage["memory"] / MIB,
            "disk_mib": disk_use(self.data) / MIB,
            **open_files(process),
            "threads": number_after("Threads:", process / "status"),
            "p99_ms": 1000 * quantile(0.99, recent),
            "requests": recent[math.inf],
            "cpu_s": usage["cpu"] - self.cpu,
            "load": os.getloadavg()[0],
            "epoch": metrics["kvd_epoch"],
            "leases": metrics["kvd_leases"],
            # The rest is mapped code, which the kernel may evict and read again.
            "anonymous_mib": number_after("RssAnon:", process / "status") * 1024 / MIB,
        }
        self.buckets, self.cpu = buckets, usage["cpu"]
        return taken | {name: metrics[series] / MIB for name, series in PARTS.items()}

    def metrics(self) -> dict[str, float]:
        with HTTP.open(self.url, timeout=60) as response:
            series = re.findall(r"^(kvd_\S+) (\S+)$", response.read().decode(), re.MULTILINE)
        return {name: float(value) for name, value in series}


def open_files(process: Path) -> Sample:
    """Only their total is judged. The kinds tell a leak from a state that has more tables."""
    targets = []
    for descriptor in (process / "fd").iterdir():
        with suppress(FileNotFoundError):
            targets.append(os.readlink(descriptor))
    return {
        "files": len(targets),
        "tables": sum(target.endswith(".table") for target in targets),
        "sockets": sum(target.startswith("socket:") for target in targets),
        "deleted_files": sum(target.endswith(" (deleted)") for target in targets),
    }


def request_buckets(metrics: dict[str, float]) -> Counter[float]:
    """For each bound in seconds, the requests of all operations that took no longer."""
    buckets: Counter[float] = Counter()
    for name, count in metrics.items():
        if bucket := re.match(r'kvd_request_seconds_bucket.*\ble="(.*?)"', name):
            buckets[float(bucket[1])] += int(count)
    return buckets


def quantile(share: float, buckets: dict[float, int]) -> float:
    """Interpolates within a bucket of a cumulative histogram, as Prometheus does."""
    rank, lower, below = share * buckets.get(math.inf, 0), 0.0, 0
    for bound, count in sorted(buckets.items()):
        if count >= rank > 0:
            return lower if bound == math.inf else lower + (bound - lower) * (rank - below) / (count - below)
        lower, below = bound, count
    raise ValueError("a node has answered no request since the last sample")


def append_samples(path: Path, samples: list[Sample]) -> None:
    with path.open("a") as file:
        writer = csv.DictWriter(file, list(samples[0]), lineterminator="\n")
        if file.tell() == 0:
            writer.writeheader()
        writer.writerows({name: f"{round(value, 2):g}" for name, value in each.items()} for each in samples)


def read_samples(path: Path) -> list[Sample]:
    with path.open() as file:
        return [{name: float(value) for name, value in row.items()} for row in csv.DictReader(file)]


def by_node(samples: list[Sample]) -> dict[int, list[Sample]]:
    nodes = sorted({int(each["node"]) for each in samples})
    return {node: [each for each in samples if each["node"] == node] for node in nodes}
