"""Draws a run's learning curve: `python -m benchmarks.learning.curve RUN PICTURE.svg`.

The curve is the pass rate of the greedy answers to the validation tasks, at each checkpoint.
"""

from __future__ import annotations

import argparse
import math
from collections.abc import Mapping
from pathlib import Path

from haloforge.run.folders.run import RunFolder

WIDTH = 560
HEIGHT = 240
MARGIN = 48
COLOUR = "#2471a3"


def draw_curve(rates: Mapping[int, float]) -> str:
    """Return an SVG of the pass rates, which are given by the number of samples drawn so far."""
    # The axis starts at zero, and leaves room for the label above the highest point.
    top_tenth = math.ceil(10 * max(rates.values()) + 0.5)
    bottom = HEIGHT - MARGIN

    def to_y(rate: float) -> float:
        return bottom - (HEIGHT - 2 * MARGIN) * rate / (top_tenth / 10)

    shapes = [
        '<rect width="100%" height="100%" fill="white"/>',
        _draw_text(WIDTH / 2, 24, "Validation tasks passed"),
        _draw_text(WIDTH / 2, HEIGHT - 10, "training samples"),
    ]
    for tenth in range(top_tenth + 1):
        y = to_y(tenth / 10)
        shapes.append(f'<path d="M{MARGIN} {y:.1f}H{WIDTH - MARGIN / 2}" stroke="#e5e5e5"/>')
        shapes.append(_draw_text(MARGIN / 2, y + 4, f"{10 * tenth}%"))

    points = []
    for samples, rate in sorted(rates.items()):
        x = 1.5 * MARGIN + (WIDTH - 2.5 * MARGIN) * samples / max(rates)
        y = to_y(rate)
        points.append(f"{x:.1f},{y:.1f}")
        shapes.append(f'<circle cx="{x:.1f}" cy="{y:.1f}" r="3.5" fill="{COLOUR}"/>')
        shapes.append(_draw_text(x, y - 9, f"{rate:.0%}"))
        shapes.append(_draw_text(x, bottom + 17, f"{samples:,}"))
    shapes.append(f'<polyline points="{" ".join(points)}" fill="none" stroke="{COLOUR}" stroke-width="2"/>')

    style = 'font-family="sans-serif" font-size="12" text-anchor="middle" fill="#333"'
    opening = f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{HEIGHT}" {style}>'
    return "\n".join([opening, *shapes, "</svg>\n"])


def _draw_text(x: float, y: float, text: str) -> str:
    return f'<text x="{x:.1f}" y="{y:.1f}">{text}</text>'


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("run", type=Path)
    parser.add_argument("picture", type=Path)
    arguments = parser.parse_args()

    checkpoints = RunFolder.read(arguments.run).statistics.get("checkpoints", [])
    rates = {entry["samples"]: entry["validation"] for entry in checkpoints if "validation" in entry}
    if len(rates) < 2:
        raise SystemExit(f"{arguments.run} has {len(rates)} validated checkpoints; a curve needs two")
    arguments.picture.write_text(draw_curve(rates), encoding="utf-8")


if __name__ == "__main__":
    main()
