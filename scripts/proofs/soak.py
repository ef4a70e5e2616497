"""The soak under Kubernetes (docs/testing/kubernetes.md#the-soak).

It is a single slice, which an interruption loses: a restart would free whatever the nodes have leaked.
"""

import math
import shutil
import tempfile
from http.client import HTTPException

from etcd_members import RefusedError
from kube_api import ApiError
from kubernetes import INSTALLED
from proof import Outcome, Part, Slice, given_kvd
from runs import build
from soak_cluster import soak
from soak_ledger import LostError
from soak_levels import objections
from soak_plot import draw
from soak_samples import read_samples
from systems import ROOT, TARGET, Cluster

# The number of tables, and with it of open files, still rises after the 20 minutes of an hour's warm-up.
GOAL = 75
# Each third of a run spans whole periods of the API server's compaction.
GRAIN = 15
WORK = TARGET.parent / "soak"
SAMPLES, PLOT = ROOT / "docs/testing/soak.csv", ROOT / "docs/testing/soak.svg"


def parts() -> list[Part]:
    return [Part("kubernetes", GOAL, "minutes", run)]


def prepare(_: list[Part]) -> None:
    if not (INSTALLED / "kube-apiserver").is_file():
        raise SystemExit("Kubernetes is missing: run `scripts/test kubernetes`, or name its directory in KV_TEST_KUBERNETES")
    given = given_kvd()
    if not given:
        build("kvd")
    # A build during the run must not change the program of the final restart.
    WORK.mkdir(parents=True, exist_ok=True)
    (WORK / "kvd").unlink(missing_ok=True)
    shutil.copy(given or TARGET / "kvd", WORK / "kvd")
    Cluster.programs = WORK


def length(seconds: float) -> int:
    """The minutes of a run that may take this long."""
    minutes = GOAL if math.isinf(seconds) else max(1, round(seconds / 60))
    return minutes if minutes < GOAL else minutes - minutes % GRAIN


def run(work: Slice) -> Outcome:
    minutes, path = length(work.seconds), WORK / "samples.csv"
    path.unlink(missing_ok=True)
    print(f"Soaking for {minutes} minutes, of {GOAL} that are needed at once. Samples and logs go to {WORK}.", flush=True)
    try:
        with tempfile.TemporaryDirectory(dir=WORK) as data:
            updates = soak(data, INSTALLED, minutes, path)
    except (LostError, ApiError, RefusedError, HTTPException, OSError, ValueError) as error:
        if not path.exists():
            raise SystemExit(f"the soak did not get to its first sample: {error}; see the logs in {WORK}") from error
        return Outcome(0, work.cursor, failure=" ".join(str(error).replace(f"{WORK}/", "").split()) or repr(error))
    if minutes < GOAL:
        raise SystemExit(f"None of {updates:,} updates was lost. A run of less than {GOAL} minutes is not recorded.")
    samples = read_samples(path)
    shutil.copy(path, SAMPLES)
    PLOT.write_text(draw(samples))
    if found := objections(samples):
        return Outcome(0, work.cursor, failure="; ".join(found))
    return Outcome(minutes, work.cursor, {"requests": sum(each["requests"] for each in samples), "checked updates": updates})
