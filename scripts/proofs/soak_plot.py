"""Judges the samples of a soak again, and draws them.

  PYTHONPATH=scripts/benchmark python3 scripts/proofs/soak_plot.py docs/testing/soak.csv docs/testing/soak.svg
"""

import argparse
import math
import sys
from pathlib import Path

from drawing import BLUE, GREEN, GREY, ORANGE, box, line, svg, text
from soak_levels import MEASURES, levels, objections
from soak_samples import Sample, by_node, read_samples

WIDTH, HEIGHT, LEFT, RIGHT, TOP, BOTTOM, LEGEND = 380, 180, 44, 358, 30, 156, 24
COLOURS = (BLUE, ORANGE, GREEN)


def draw(samples: list[Sample]) -> str:
    nodes = dict(zip(COLOURS, by_node(samples).values(), strict=True))
    panels = []
    for measure in MEASURES:
        middle, last = max((levels(measure, its) for its in nodes.values()), key=lambda pair: pair[1] / pair[0])
        change = text(RIGHT, TOP - 10, f"{middle:.1f} → {last:.1f}", "end", GREY)
        panels.append(panel(measure.title, measure.column, nodes) + change)
    panels.append(panel("load average of the machine", "load", {GREY: nodes[BLUE]}))
    parts = [text(LEFT + 50 * at, 18, f"node {at + 1}", colour=colour) for at, colour in enumerate(COLOURS)]
    note = "shaded: warm-up; middle third → last third, on the node that grew most"
    parts.append(text(WIDTH + RIGHT, 18, note, "end", GREY))
    for at, body in enumerate(panels):
        parts.append(f'<g transform="translate({at % 2 * WIDTH},{LEGEND + at // 2 * HEIGHT})">{body}</g>')
    return svg(2 * WIDTH, LEGEND + 3 * HEIGHT, parts)


def panel(title: str, column: str, series: dict[str, list[Sample]]) -> str:
    seconds, most = (max(each[name] for its in series.values() for each in its) for name in ("second", column))
    marks = scale(most)

    def place(second: float, value: float) -> tuple[float, float]:
        return LEFT + (RIGHT - LEFT) * second / seconds, BOTTOM - (BOTTOM - TOP) * value / marks[-1]

    body = [text(LEFT, TOP - 10, title, bold=True), box(LEFT, TOP, (RIGHT - LEFT) / 3, BOTTOM - TOP, "#f3f3f3")]
    for mark in marks:
        body += [line([place(0, mark), place(seconds, mark)]), text(LEFT - 6, place(0, mark)[1] + 4, f"{mark:g}", "end")]
    for second in (seconds * third / 3 for third in range(4)):
        body.append(text(place(second, 0)[0], BOTTOM + 15, f"{second / 60:.0f} min", "middle"))
    body += [line((place(each["second"], each[column]) for each in its), colour) for colour, its in series.items()]
    return "".join(body)


def scale(most: float) -> list[float]:
    """Round numbers from 0 to beyond `most`."""
    power = 10 ** math.floor(math.log10(most or 1))
    step = next(power * factor for factor in (0.2, 0.5, 1, 2) if most < 5 * power * factor)
    return [step * number for number in range(int(most / step) + 2)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("samples", type=Path, help="the CSV file of a soak")
    parser.add_argument("plot", type=Path, help="the SVG file to write")
    arguments = parser.parse_args()
    samples = read_samples(arguments.samples)
    arguments.plot.write_text(draw(samples))
    if found := objections(samples):
        sys.exit("\n".join(found))
    print("All measures have levelled off.")


if __name__ == "__main__":
    main()
