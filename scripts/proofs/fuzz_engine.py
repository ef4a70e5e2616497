"""Runs libFuzzer on one target for some CPU time, and keeps what it finds."""

import os
import re
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from fuzz_corpus import (
    Coverage,
    Edges,
    bitmaps,
    improved,
    reached,
    read_corpus,
    record_coverage,
    write_corpus,
)
from fuzz_targets import HARNESS, Target
from suites import ROOT

RUNS = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve() / "fuzz-runs"
COVERAGE = HARNESS / "coverage.txt"
FINDING_NOTE = "WHAT WAS WRONG"
# The harness detects hangs by CPU time, in place of libFuzzer's timeout.
OPTIONS = "-timeout=0 -report_slow_units=100000 -rss_limit_mb=2048 -print_funcs=0 -reload=0 -exact_artifact_path=finding"
# libFuzzer's status after SIGINT or SIGTERM.
INTERRUPTED = 72
RETRACE_SECONDS = 300


@dataclass(frozen=True)
class Result:
    cpu_seconds: float = 0
    executions: int = 0
    coverage: Coverage | None = None
    finding: str = ""


class CrashError(Exception):
    """libFuzzer has ended with a failure."""


def run_target(target: Target, binary: Path, cpu_seconds: float, keep: bool) -> Result:
    """Adds an input that fails to the corpus; with `keep`, also those that reach more edges."""
    # Many targets write a file for each input.
    with tempfile.TemporaryDirectory(prefix="quorumkv-fuzz-", dir="/dev/shm") as folder:
        engine = Engine(target, binary, Path(folder))
        corpus = read_corpus(target.corpus)
        try:
            samples = engine.export("samples")
            engine.store("corpus", corpus)
            spent, executions = engine.explore(cpu_seconds)
            inputs = engine.export("plain", "found") | samples | set(corpus)
            edges = engine.measure(inputs)
        except CrashError as crash:
            return Result(finding=engine.keep_finding(crash))
    kept = improved(corpus, edges) if keep else corpus
    coverage = Coverage(*(reached(edges, inputs).bit_count() for inputs in (samples, kept, edges)))
    if keep:
        write_corpus(target.corpus, kept)
        record_coverage(COVERAGE, target.name, coverage)
    return Result(spent, executions, coverage)


class Engine:
    """The calls of libFuzzer. They name files relative to `folder`, because its options cannot contain a space."""

    def __init__(self, target: Target, binary: Path, folder: Path) -> None:
        self.target, self.binary, self.folder = target, binary, folder
        self.log = folder / "log"
        # libFuzzer's own corpus, which is larger than the committed one, and lasts until the next `cargo clean`.
        found = RUNS / target.corpus.stem
        found.mkdir(parents=True, exist_ok=True)
        (folder / "found").symlink_to(found)

    def store(self, name: str, inputs: Iterable[bytes]) -> dict[str, bytes]:
        """Writes inputs to a new directory, and returns them by their paths."""
        (self.folder / name).mkdir()
        files = {f"{name}/{number}": case for number, case in enumerate(inputs)}
        for file, case in files.items():
            (self.folder / file).write_bytes(case)
        return files

    def export(self, name: str, *directories: str) -> set[bytes]:
        """The samples and the inputs of these directories, in the form that does not depend on the samples."""
        self._run(" ".join(["-runs=0", *directories]), QUORUMKV_FUZZ_EXPORT=name)
        if not (self.folder / name).exists():
            raise SystemExit(f"{self.binary} has no test {self.target.test}: is {self.target.file} declared as a module?")
        return {file.read_bytes() for file in (self.folder / name).iterdir()}

    def explore(self, cpu_seconds: float, **variables: str) -> tuple[float, int]:
        """Mutates inputs. Returns the CPU time, without that for loading the corpus, and the executions."""
        begun, spent = None, 0.0
        with self._start("-print_final_stats=1 found corpus samples", **variables) as process:
            while spent < cpu_seconds and process.poll() is None:
                time.sleep(0.2)
                if begun is not None:
                    spent = cpu_time(process.pid) - begun
                elif "\tINITED " in self._output():
                    begun = cpu_time(process.pid)
            # It finishes the present input first, so a hang is still detected.
            process.send_signal(signal.SIGUSR1)
        return spent, self._number(r"stat::number_of_executed_units: (\d+)")

    def measure(self, inputs: set[bytes]) -> Edges:
        """The edges of each input, from the step of libFuzzer's merge that lists them."""
        files, control = self.store("measured", sorted(inputs, key=len)), self.folder / "control"
        control.write_text("\n".join([str(len(files)), "0", *files, ""]))
        self._run("-merge_inner=2 -merge_control_file=control -use_counters=0", QUORUMKV_FUZZ_TRACE="trace")
        if (self.folder / "trace").stat().st_size != max(map(len, inputs)):
            raise SystemExit(f"the longest input of {self.target.name} has not reached it whole: see `max_length` in tests/fuzzing")
        # The features above those of the counters are depths of the stack.
        limit = 8 * self._number(r"\((\d+) inline 8-bit counters\)")
        with control.open() as lines:
            rows = (map(int, line.split()[2:]) for line in lines if line.startswith("FT "))
            return dict(zip(files.values(), bitmaps((edge for edge in row if edge < limit) for row in rows), strict=True))

    def keep_finding(self, crash: CrashError) -> str:
        """Saves the log and the input of the call that has failed, and describes it in one line."""
        log, trace = RUNS / f"{self.target.corpus.stem}.log", self.folder / "trace"
        log.write_text(self._output())
        print(f"{self.target.name} has failed: see {log}", flush=True)
        trace.unlink(missing_ok=True)
        try:
            if (self.folder / "finding").exists():
                self._run("finding", QUORUMKV_FUZZ_TRACE=trace.name)
            else:
                # After a stack overflow, libFuzzer cannot save the input. Search again, and write each one first.
                self.explore(RETRACE_SECONDS, QUORUMKV_FUZZ_TRACE=trace.name)
                trace.unlink()
            verdict = "has failed once, but passes alone"
        except CrashError:
            verdict = "fails"
        if not trace.exists():
            return f"{crash}, without saving an input"
        case, corpus = trace.read_bytes(), read_corpus(self.target.corpus)
        corpus[case] = corpus.get(case) or FINDING_NOTE
        write_corpus(self.target.corpus, corpus)
        return f"{self.target.corpus.relative_to(ROOT)}:{sorted(corpus).index(case) + 1} {verdict}"

    @contextmanager
    def _start(self, options: str, **variables: str) -> Iterator[subprocess.Popen[bytes]]:
        variables |= {"BOLERO_LIBFUZZER_ARGS": f"{OPTIONS} {options}", "TMPDIR": str(self.folder)}
        command = [str(self.binary), self.target.test, "--exact", "--nocapture"]
        with self.log.open("w") as log, subprocess.Popen(command, cwd=self.folder, env=os.environ | variables, stdout=log, stderr=log) as process:
            try:
                yield process
                status = process.wait()
            finally:
                process.kill()
        if status in (INTERRUPTED, -signal.SIGINT, -signal.SIGTERM):
            raise KeyboardInterrupt
        if status:
            raise CrashError(f"libFuzzer ended with status {status}")

    def _run(self, options: str, **variables: str) -> None:
        with self._start(options, **variables):
            pass

    def _output(self) -> str:
        return self.log.read_text(errors="replace")

    def _number(self, pattern: str) -> int:
        if found := re.search(pattern, self._output()):
            return int(found[1])
        raise CrashError("libFuzzer ended early")


def cpu_time(pid: int) -> float:
    user, system = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")
