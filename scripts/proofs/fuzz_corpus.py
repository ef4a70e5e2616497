"""The committed corpora (tests/fuzzing/src/corpus.rs), the choice of their inputs, and the record of their coverage."""

import fcntl
import os
from collections.abc import Iterable, Mapping
from functools import reduce
from operator import or_
from pathlib import Path
from typing import NamedTuple

# The inputs of one corpus, beside those with a note.
BUDGET_BYTES = 12 << 10
# Added to an input's length, so that one input is preferred to many tiny ones.
LINE_COST = 32
HEADER = "# Edges reached, by target: its samples, its corpus, all inputs of the run (docs/testing/fuzzing.md).\n"

# A bit for each edge. Sets would take gigabytes, and libFuzzer's peak of memory begins at that of its parent.
Edges = Mapping[bytes, int]


class Coverage(NamedTuple):
    samples: int
    corpus: int
    run: int


def read_corpus(file: Path) -> dict[bytes, str]:
    """The inputs, each with its note or an empty text."""
    lines = [line.partition("#") for line in file.read_text().splitlines()] if file.exists() else []
    try:
        return {bytes.fromhex(digits): note.strip() for digits, _, note in lines}
    except ValueError:
        raise SystemExit(f"{file} has a line that is not hex: after a merge conflict, keep the lines of both sides") from None


def write_corpus(file: Path, corpus: Mapping[bytes, str]) -> None:
    write_atomic(file, "".join(f"{case.hex()} # {note}\n" if note else f"{case.hex()}\n" for case, note in sorted(corpus.items())))


def bitmaps(rows: Iterable[Iterable[int]]) -> list[int]:
    """Numbers the edges densely, since a target reaches few of those in its binary."""
    bits: dict[int, int] = {}
    return [sum(1 << bits.setdefault(edge, len(bits)) for edge in set(row)) for row in rows]


def reached(edges: Edges, inputs: Iterable[bytes]) -> int:
    return reduce(or_, (edges[case] for case in inputs), 0)


def improved(corpus: Mapping[bytes, str], edges: Edges, budget: int = BUDGET_BYTES) -> Mapping[bytes, str]:
    """A greedy set cover, by new edges per byte. The corpus stays as it is unless that reaches more."""
    chosen = {case: note for case, note in corpus.items() if note}
    gains, covered = edges, reached(edges, chosen)
    while gains := {case: new for case, own in gains.items() if len(case) <= budget and (new := own & ~covered)}:
        _, best = max((new.bit_count() / (len(case) + LINE_COST), case) for case, new in gains.items())
        chosen[best], covered = "", gains[best]
        budget -= len(best)
    # Later choices make many of the earlier ones redundant.
    for case in sorted(chosen, key=len, reverse=True):
        if not chosen[case] and not edges[case] & ~reached(edges, chosen.keys() - {case}):
            del chosen[case]
    return chosen if reached(edges, chosen).bit_count() > reached(edges, corpus).bit_count() else corpus


def read_coverage(file: Path) -> dict[str, Coverage]:
    rows = [line.split() for line in file.read_text().splitlines()[1:]] if file.exists() else []
    return {name: Coverage(*map(int, counts)) for name, *counts in rows}


def record_coverage(file: Path, target: str, coverage: Coverage) -> None:
    # The file is replaced, so concurrent jobs lock its folder.
    folder = os.open(file.parent, os.O_RDONLY)
    try:
        fcntl.flock(folder, fcntl.LOCK_EX)
        rows = sorted((read_coverage(file) | {target: coverage}).items())
        write_atomic(file, HEADER + "".join(f"{name:64} {each.samples:6} {each.corpus:6} {each.run:6}\n" for name, each in rows))
    finally:
        os.close(folder)


def write_atomic(file: Path, text: str) -> None:
    new = file.with_suffix(".new")
    new.write_text(text)
    new.replace(file)
