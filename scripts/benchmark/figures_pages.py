"""Turns the results of `scripts/bench figures` into the marked blocks of the pages, and into their plot."""

import math
import re
import textwrap
from collections.abc import Iterable, Sequence
from statistics import median

from drawing import BLUE, GREY, ORANGE, box, line, svg, text
from figures_rows import Comparison, Results, compare, compare_all, rounds
from systems import ROOT

PAGES = ("README.md", "docs/reference/performance.md")
PLOT, RESULTS = "docs/reference/performance.svg", "docs/reference/performance.json"
BLOCK = re.compile(r"(<!-- figures: ([\w-]+) -->\n).*?(<!-- /figures -->)", re.DOTALL)
COLOURS = {"ahead": BLUE, "level": GREY, "behind": ORANGE}


def render(results: Results) -> dict[str, str]:
    """The new text of each file."""
    pages = {page: (ROOT / page).read_text() for page in PAGES}
    return {**fill_in(pages, blocks(results)), PLOT: plot(results)}


def fill_in(pages: dict[str, str], contents: dict[str, str]) -> dict[str, str]:
    marked = {found[2] for page in pages.values() for found in BLOCK.finditer(page)}
    if odd := marked ^ set(contents):
        raise SystemExit(f"bench: these blocks <!-- figures: NAME --> are missing or unknown: {', '.join(sorted(odd))}")
    return {name: BLOCK.sub(lambda it: f"{it[1]}\n{contents[it[2]]}\n\n{it[3]}", page) for name, page in pages.items()}


def blocks(results: Results) -> dict[str, str]:
    tables = compare_all(results)
    return {
        "headline": headline(results),
        "not-ahead": not_ahead({title: it for rows in tables.values() for title, it in rows.items()}),
        **{name.lower(): comparisons(rows) for name, rows in tables.items()},
        "native": native(results),
        "setup": setup(results),
        "commands": commands(results),
    }


def headline(results: Results) -> str:
    wanted = {
        "pause of writes when the leader is killed, ms": compare(results, "kill", "median_pause_ms"),
        "puts per second, 256 clients": compare(results, "put"),
        # The other gets and the transactions hit a weakness of etcd 3.4.23 that later releases have reduced.
        "puts per second, a million keys": compare(results, "million-put"),
        "linearizable gets per second, a million keys": compare(results, "million-get"),
    }
    rows = [[title, rounded(median(it.kvd)), rounded(median(it.etcd))] for title, it in wanted.items()]
    return table([f"Three nodes on {results['setup']['cores']} shared cores", "kvd", results["setup"]["etcd"]], rows)


def not_ahead(rows: dict[str, Comparison]) -> str:
    titles = {verdict: [title for title, it in rows.items() if it.verdict == verdict] for verdict in COLOURS}
    lines = [f"kvd is ahead in {len(titles['ahead'])} of the {len(rows)} measures below.", ""]
    for verdict in ("behind", "level"):
        listed = "; ".join(re.sub(r", (ms|µs|s|MiB)\b.*", "", title) for title in titles[verdict]) or "none"
        lines.append(textwrap.fill(f"- **{verdict.capitalize()}:** {listed}.", 120, subsequent_indent="  "))
    return "\n".join(lines)


def comparisons(rows: dict[str, Comparison]) -> str:
    def factor(it: Comparison) -> str:
        return it.label if it.verdict == "ahead" else f"**{it.verdict}**, {it.label}"

    cells = [[title, spread(it.kvd), spread(it.etcd), factor(it)] for title, it in rows.items()]
    return table(["Measure", "kvd", "etcd", "kvd's advantage"], cells)


def native(results: Results) -> str:
    rows = [
        [title, *(spread(rounds(results, "kvd", load, member)) for member in ("ops_per_s", "p99_ms"))]
        for title, load in (("put", "native-put"), ("linearizable get", "native-get"))
    ]
    return table(["Operation", "Per second", "p99, ms"], rows)


def setup(results: Results) -> str:
    it, minutes = results["setup"], sum(turn["seconds"] for turn in results["turns"]) / 60
    return (
        f"- **Machine:** {it['machine']}; a sync takes {results['sync_ms']} ms.\n"
        f"- **Programs:** {it['kvd']}, {it['build']}; {it['etcd']}; {it['kubernetes']}.\n"
        f"- **Run:** {results['date']}, {minutes:.0f} minutes."
    )


def commands(results: Results) -> str:
    steps = {turn["step"]: turn["commands"] for turn in results["turns"] if turn["system"] == "kvd"}
    rows = [[step, "<br>".join(f"`{each}`" for each in dict.fromkeys(run))] for step, run in steps.items() if run]
    return table(["Step", "`kvctl bench …`"], rows, "---")


def table(header: Sequence[str], rows: Iterable[Sequence[str]], alignment: str = "---:") -> str:
    first, *others = (f"| {' | '.join(row)} |" for row in (header, *rows))
    return "\n".join([first, "|---|" + f"{alignment}|" * (len(header) - 1), *others])


def spread(values: list[float]) -> str:
    extremes = f" ({rounded(min(values))}–{rounded(max(values))})" if len(values) > 1 else ""
    return rounded(median(values)) + extremes


def rounded(value: float) -> str:
    """To three digits."""
    return f"{float(f'{value:.3g}'):,.12g}"


def plot(results: Results) -> str:
    """A bar for each factor, on a logarithmic scale. A count of zero has no factor."""
    width, left, right, step = 760, 320, 700, 16
    tables = {
        name: {title: it for title, it in rows.items() if 0 < it.factor < math.inf}
        for name, rows in compare_all(results).items()
    }
    powers = [math.log2(it.factor) for rows in tables.values() for it in rows.values()]
    low, high = math.floor(min(-1, *powers)), math.ceil(max(1, *powers))

    def x_of(factor: float) -> float:
        return left + (right - left) * (math.log2(factor) - low) / (high - low)

    bars, y = [], 30
    for name, rows in tables.items():
        y += step + 8
        bars.append(text(left - 12, y, name, "end", bold=True))
        for title, it in rows.items():
            y += step
            begin, end = sorted((x_of(1), x_of(it.factor)))
            bars += [text(left - 12, y, title, "end"), box(begin, y - 10, end - begin, 12, COLOURS[it.verdict])]
            bars.append(text(end + 4, y, it.label))
    frame = [text(left, 18, f"kvd's advantage over {results['setup']['etcd']}", bold=True)]
    frame += [text(570 + 46 * at, 18, name, colour=colour) for at, (name, colour) in enumerate(COLOURS.items())]
    for power in range(low, high + 1):
        x = x_of(2**power)
        frame.append(text(x, 42, f"{2**power}×" if power >= 0 else f"1/{2**-power}", "middle"))
        frame.append(line([(x, 48), (x, y + 8)], "#eee" if power else "black"))
    return svg(width, y + 20, frame + bars)
