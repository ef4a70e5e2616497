"""One soak: three `kvd etcd` under a control plane with steady churn, which are sampled and then checked."""

import argparse
import shutil
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from pathlib import Path

from control_plane import ControlPlane
from etcd_members import Gateway, Members
from kube_api import PATIENCE, Api
from kubernetes import apply_load, start_all
from soak_ledger import UPDATES_PER_SECOND, Ledger, LostError
from soak_samples import Sample, Sampler, append_samples
from systems import ADMIN, Command, address

# Seconds of a round of pods, and between two samples.
ROUND = 30
# Seconds by which the updates may fall behind.
MAX_LAG = 60
# The API server sends its rare lists to any node, so by those alone a node might serve its first after the warm-up.
ROUNDS_PER_LIST = 10
NODES, DEPLOYMENTS = 50, 2
# With the default of an hour, the number of Events would itself grow for the whole run.
EVENT_TTL = "--event-ttl=5m"
# The API server first compares its caches with the store after 5 to 7.5 minutes.
FIRST_COMPARISON_MINUTES = 8
# The default of a small machine. The contents of a cache that holds the whole state vary by more than a leak may add.
CACHE_MIB = 32


class SampledMembers(Members):
    """All settings are the defaults, except for the cache's size and the admin port."""

    def command(self, program: Command, port: int) -> Command:
        return ["env", f"KVD_CACHE_MIB={CACHE_MIB}", f"KVD_ADMIN_PORT={port + ADMIN}", *super().command(program, port)]

    def samplers(self) -> list[Sampler]:
        return [Sampler(self.processes[str(port)].pid, self.data_dir(port), port + ADMIN) for port in self.ports()]


def soak(data: str, kubernetes: Path, minutes: int, samples: Path) -> int:
    """Returns the number of checked updates. The logs of all processes are left beside the samples."""
    with SampledMembers(data, "kvd", 27300, nodes=3) as store, ControlPlane(data, kubernetes) as plane:
        try:
            store.start_as(store.kvd)
            api = start_all(plane, [f"http://{address(port)}" for port in store.ports()], EVENT_TTL)
            ledger = Ledger(api)
            churn(store, plane, ledger, minutes, samples)
            ledger.check_watch()
            check_caches(api, minutes)
            check_store(store, ledger)
            return len(ledger.acknowledged)
        finally:
            for log in Path(data).glob("*/*.log"):
                shutil.copy(log, samples.parent)


def churn(store: SampledMembers, plane: ControlPlane, ledger: Ledger, minutes: int, samples: Path) -> None:
    """No request is retried, so the first that fails ends the run."""
    sizes = argparse.Namespace(nodes=NODES, deployments=DEPLOYMENTS, seconds=ROUND, rounds=minutes * 60 // ROUND)
    samplers, ended, begun = store.samplers(), threading.Event(), time.monotonic()
    writers = [spawn(lambda: apply_load(ledger.api, sizes)), spawn(lambda: ledger.keep_writing(ended))]
    watcher = spawn(ledger.keep_watching)
    for number in range(1, sizes.rounds + 1):
        time.sleep(max(0, begun + number * ROUND - time.monotonic()))
        store.check_running()
        plane.check_running()
        for task in filter(Future.done, [*writers, watcher]):
            task.result()
        second = round(time.monotonic() - begun)
        taken = [{"second": second, "node": node, **each.take()} for node, each in enumerate(samplers, 1)]
        append_samples(samples, taken)
        print(f"soak: {second / 60:.1f} of {minutes} min; {summary(taken)}", file=sys.stderr)
        check_pace(second, len(ledger.acknowledged))
        if number % ROUNDS_PER_LIST == 1:
            for port in store.ports():
                ledger.list_on(Gateway(port))
    ended.set()
    for task in writers:
        task.result(PATIENCE)


def summary(taken: list[Sample]) -> str:
    most = {name: max(each[name] for each in taken) for name in taken[0]}
    return "at most {memory_mib:.0f} MiB, {disk_mib:.0f} MiB on disk, {files} files, p99 {p99_ms:.0f} ms".format(**most)


def check_pace(second: int, updates: int) -> None:
    """A backlog ends in a burst, which raises the levels and so could hide a leak."""
    if (lag := second - updates / UPDATES_PER_SECOND) > MAX_LAG:
        raise SystemExit(
            f"The load is {lag:.0f} s behind its schedule, so this soak does not count. It needs half a core: "
            "stop other work, and start it again. If the machine was idle, look for the cause in the samples."
        )


def check_caches(api: Api, minutes: int) -> None:
    """The API server's caches are built from watches, so a lost event makes them differ from the store."""
    comparisons = api.metric("apiserver_storage_consistency_checks_total")
    if failed := [labels for labels, count in comparisons if count and labels["status"] != "success"]:
        raise LostError(f"the API server's comparison of its caches with the store has failed: {failed}")
    if minutes >= FIRST_COMPARISON_MINUTES and not comparisons:
        raise LostError("the API server has not compared its caches with the store")


def check_store(store: Members, ledger: Ledger) -> None:
    """The second check finds what was only in memory."""
    nodes = [Gateway(port) for port in store.ports()]
    ledger.check_nodes(nodes)
    for port in store.ports():
        store.kill(str(port))
    store.start_as(store.kvd)
    ledger.check_nodes(nodes)


def spawn(work: Callable[[], None]) -> Future[None]:
    """Unlike the thread of an executor, this one does not delay the exit after a failure."""
    future: Future[None] = Future()

    def run() -> None:
        try:
            work()
        except Exception as error:  # noqa: BLE001 (the future raises it again)
            future.set_exception(error)
        else:
            future.set_result(None)

    threading.Thread(target=run, daemon=True).start()
    return future
