"""Attributes the edges that corpora reach to functions, which shows the branches that no input has reached."""

import re
import subprocess
import tempfile
from bisect import bisect_right
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from fuzz_corpus import read_corpus
from fuzz_engine import Engine
from fuzz_targets import Target

# An entry of the compiler's table of edges is an address and a word of flags.
ENTRY_BYTES = 16
PRODUCT = re.compile(r"\b(quorumkv_\w+|kvd\w*|kvctl\w*)::")
NOT_DECODING = re.compile(r"tests::|fuzz::|^core::ptr::drop_in_place|core::fmt::")


class Symbol(NamedTuple):
    address: int
    name: str


class Reach(NamedTuple):
    reached: int
    edges: int


def reach_by_function(binaries: Mapping[Target, Path]) -> dict[str, Reach]:
    """What the samples and corpora of these targets reach together."""
    copies: list[tuple[str, Reach]] = []
    for binary in set(binaries.values()):
        reached = {edge for target in binaries if binaries[target] == binary for edge in reached_edges(target, binary)}
        copies += count_edges(function_of_each_edge(binary), reached)
    return best_copies(copies)


def count_edges(functions: Sequence[Symbol], reached: set[int]) -> list[tuple[str, Reach]]:
    hits = Counter(functions[edge] for edge in reached)
    return [(symbol.name, Reach(hits[symbol], edges)) for symbol, edges in Counter(functions).items()]


def best_copies(copies: Sequence[tuple[str, Reach]]) -> dict[str, Reach]:
    """A function has a copy in each binary, and one for each choice of its type parameters."""
    own = [(name, reach) for name, reach in copies if PRODUCT.search(name) and not NOT_DECODING.search(name)]
    return dict(sorted(own))


def reached_edges(target: Target, binary: Path) -> set[int]:
    """Indexes into the table of edges. libFuzzer's merge lists each after `COV` for the first input that reaches it."""
    with tempfile.TemporaryDirectory(prefix="quorumkv-fuzz-", dir="/dev/shm") as folder:
        engine = Engine(target, binary, Path(folder))
        engine.measure(engine.export("samples") | set(read_corpus(target.corpus)))
        with (engine.folder / "control").open() as lines:
            return {int(edge) for line in lines if line.startswith("COV ") for edge in line.split()[2:]}


def function_of_each_edge(binary: Path) -> list[Symbol]:
    def output(*command: str) -> str:
        return subprocess.check_output([*command, binary], text=True)

    section = re.search(r"__sancov_pcs +\w+ +(\w+) \w+ (\w+)", output("readelf", "--wide", "--sections"))
    if not section:
        raise SystemExit(f"{binary} has no table of edges: remove target/libfuzzer, and build it again")
    start, size = int(section[1], 16), int(section[2], 16)
    # The binary is position-independent, so the addresses stand in its relocations.
    relocations = re.findall(r"^(\w+) +\w+ R_\w+_RELATIVE +(\w+)$", output("readelf", "--wide", "--relocs"), re.MULTILINE)
    addresses = {int(place, 16): int(value, 16) for place, value in relocations}
    listed = re.findall(r"^(\w+) [tTwW] (.*)$", output("nm", "--demangle", "--defined-only"), re.MULTILINE)
    symbols = sorted(Symbol(int(address, 16), name) for address, name in listed)
    starts = [symbol.address for symbol in symbols]
    return [symbols[bisect_right(starts, addresses[place]) - 1] for place in range(start, start + size, ENTRY_BYTES)]
