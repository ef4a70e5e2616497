"""The long run of the chaos test (docs/testing/long-runs.md#faults)."""

import json
import os
import shutil
import subprocess
import tempfile
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

from proof import Outcome, Part, Slice, given_kvd
from suites import ROOT

TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
# The release from which clusters are upgraded.
EARLIER = "4109bfa"
FIRST_SEED = 1000
FAULTS_PER_SLICE = 100
# The chaos test's exit statuses.
VIOLATED, INTERRUPTED = 10, 130
# A slice counts only with this many operations a second, outages included, and a state of twice the cache.
MIN_RATE = 2000
MIN_STATE_BYTES = 16 << 20
COVERED = ("transactions", "events", "expiries", "locks")

Report = dict[str, Any]


@dataclass(frozen=True)
class Form:
    name: str
    faults: int
    own_keepers: bool = False
    upgrades: bool = False

    def run(self, work: Slice) -> Outcome:
        seed = FIRST_SEED + len(FORMS) * work.cursor + FORMS.index(self)
        nodes = 5 if work.cursor % 4 == 3 else 3
        arguments = ["--full-speed", f"--faults={FAULTS_PER_SLICE}", f"--seed={seed}", f"--nodes={nodes}"]
        arguments += ["--peers"] if self.own_keepers else []
        arguments += [f"--upgrade-from={earlier_kvd()}"] if self.upgrades else []
        return judge(chaos(arguments, TARGET / "faults" / str(seed)), work.cursor)


FORMS = [Form("own-keepers", 900, own_keepers=True), Form("zookeeper", 800), Form("upgrades", 400, upgrades=True)]


def parts() -> list[Part]:
    return [Part(form.name, form.faults, "faults", form.run) for form in FORMS]


def prepare(_: list[Part]) -> None:
    install = "source scripts/sections.sh; source scripts/prerequisites.sh; prepare_machine zookeeper iproute2 nftables mount"
    subprocess.run(["bash", "-euo", "pipefail", "-c", install], cwd=ROOT, check=True)
    given = given_kvd()
    built = ["--bin=chaos"] if given else ["--bin=chaos", "--bin=kvd"]
    subprocess.run(["cargo", "build", "--locked", "--release", "--workspace", *built], cwd=ROOT, check=True)
    shutil.copy(TARGET / "release/chaos", programs().name)
    shutil.copy(given or TARGET / "release/kvd", Path(programs().name) / "kvd")


@cache
def programs() -> tempfile.TemporaryDirectory[str]:
    """Holds copies of the programs, which a build during the run does not replace."""
    return tempfile.TemporaryDirectory(prefix="prove-", dir=TARGET)


def earlier_kvd() -> Path:
    if given := os.environ.get("KV_TEST_EARLIER_KVD"):
        return Path(given).resolve()
    root = TARGET / EARLIER
    if not (root / "bin/kvd").exists():
        print(f"Building the kvd of {EARLIER}. If you have it, name it in KV_TEST_EARLIER_KVD instead.", flush=True)
        subprocess.run(["cargo", "install", "--locked", f"--git={ROOT.as_uri()}", f"--rev={EARLIER}", f"--root={root}", "kvd"], check=True)
    return root / "bin/kvd"


def chaos(arguments: list[str], folder: Path) -> Report:
    """Runs the chaos test, and keeps its report and the nodes' logs in the folder."""
    folder.mkdir(parents=True, exist_ok=True)
    print(f"chaos {' '.join(arguments)}: some five minutes, with progress in {folder}/faults.log", flush=True)
    command = [f"{programs().name}/chaos", *arguments, "--output=json", f"--logs={folder}"]
    environment = os.environ | {"KVD_BIN": f"{programs().name}/kvd"}
    with (folder / "faults.log").open("w") as log, (folder / "report.json").open("w") as output:
        # In a session of its own, Ctrl-C does not reach its nodes, and it gets one signal, on which it cleans up.
        process = subprocess.Popen(command, cwd=folder, env=environment, stdout=output, stderr=log, start_new_session=True)
        try:
            status = process.wait()
        finally:
            process.terminate()
            process.wait()
    if status == INTERRUPTED:
        raise KeyboardInterrupt
    if status not in (0, VIOLATED):
        raise SystemExit(f"the faults could not be injected: see {folder}/faults.log")
    report: Report = json.loads((folder / "report.json").read_text())
    return report


def judge(report: Report, cursor: int) -> Outcome:
    if report["violation"] or report["problems"]:
        print(*filter(None, [report["violation"], *report["problems"]]), sep="\n", flush=True)
        return Outcome(0, cursor, failure=f"seed {report['seed']} has failed: see target/faults/{report['seed']}")
    if reason := weakness(report):
        raise SystemExit(f"this slice was clean, but does not count: {reason}. Run it on an idle machine.")
    operations = sum(outcomes.get("ok", 0) + outcomes.get("mismatch", 0) for outcomes in report["operations"].values())
    covered = {name: sum(port[name] for port in report["transactional"].values()) for name in COVERED}
    return Outcome(report["faults"], cursor + 1, {"seconds": report["took_s"], "operations": operations, **covered})


def weakness(report: Report) -> str:
    """Why a clean slice shows too little, if it does."""
    if report["rate"]["mean"] < MIN_RATE:
        return f"it had {report['rate']['mean']} operations a second instead of {MIN_RATE}"
    if report["state"]["bytes"] < MIN_STATE_BYTES:
        return "its state was less than twice the cache"
    ports = report["transactional"]
    return ", ".join(f"the {port} port had no {name}" for port in ("native", "etcd") for name in COVERED if not ports[port][name])
