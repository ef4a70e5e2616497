"""The progress of a long run: a line for each part, with its name and a JSON object."""

import fcntl
import json
import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field
from pathlib import Path

HEADER = "# Written by scripts/prove (docs/testing/long-runs.md).\n"


@dataclass(frozen=True)
class Record:
    done: float = 0
    counts: dict[str, float] = field(default_factory=dict)
    cursor: int = 0
    # These two are of the last slice.
    commit: str = ""
    date: str = ""
    failure: str = ""


class Ledger:
    def __init__(self, path: Path) -> None:
        self.path = path

    def read(self, part: str) -> Record:
        return self._records().get(part, Record())

    def write(self, part: str, record: Record) -> None:
        """Replaces the line of a part that the caller has claimed."""
        with self._scratch("lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            with self._scratch("new").open("w") as new:
                new.write(HEADER)
                for name, each in sorted((self._records() | {part: record}).items()):
                    print(name, json.dumps({key: value for key, value in asdict(each).items() if value}), file=new)
                new.flush()
                os.fsync(new.fileno())
            self._scratch("new").replace(self.path)

    @contextmanager
    def claim(self, part: str) -> Iterator[bool]:
        """Keeps other processes from this part, so that no slice counts twice. Yields False if another has it."""
        with self._scratch(f"{part.replace('/', '-')}.claim").open("w") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                is_free = True
            except BlockingIOError:
                is_free = False
            yield is_free

    def _scratch(self, suffix: str) -> Path:
        folder = self.path.parent / ".scratch"
        folder.mkdir(parents=True, exist_ok=True)
        return folder / f"{self.path.name}.{suffix}"

    def _records(self) -> dict[str, Record]:
        lines = self.path.read_text().splitlines() if self.path.exists() else []
        rows = [line.split(maxsplit=1) for line in lines if line.strip() and not line.startswith("#")]
        try:
            return {name: Record(**json.loads(fields)) for name, fields in rows}
        except (TypeError, ValueError):
            raise SystemExit(f"{self.path} has a malformed line: delete that line, or the file") from None
