"""Draws learning curves as an SVG picture."""

from __future__ import annotations

from collections.abc import Sequence
from html import escape
from typing import NamedTuple

LEFT, TOP, WIDTH, HEIGHT, LABEL_WIDTH, LINE_HEIGHT = 48, 40, 420, 260, 250, 15


class Curve(NamedTuple):
    label: str
    colour: str
    shares: Sequence[float]
    """By cycle, from 0. A single one is drawn as a dashed level."""


def draw_curves(title: str, curves: Sequence[Curve]) -> str:
    """Each curve's label stands to the right of the plot, as near to its last value as the other labels allow."""
    cycles, right, bottom = max(len(curve.shares) for curve in curves) - 1, LEFT + WIDTH, TOP + HEIGHT
    columns = [round(LEFT + WIDTH * cycle / cycles) for cycle in range(cycles + 1)]
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{right + LABEL_WIDTH}" height="{bottom + 32}" '
        'font-family="sans-serif" font-size="12" fill="#333">',
        '<rect width="100%" height="100%" fill="white"/>',
        f'<text x="{LEFT}" y="{TOP - 18}" font-weight="bold">{escape(title)}</text>',
    ]
    for percent in range(0, 101, 20):
        y = _locate(percent / 100)
        parts.append(f'<path d="M{LEFT} {y}H{right}" stroke="#e4e4e4"/>')
        parts.append(f'<text x="{LEFT - 6}" y="{y + 4}" text-anchor="end">{percent}%</text>')
    for cycle, x in enumerate(columns):
        name = f"cycle {cycle}" if cycle else "start"
        parts.append(f'<text x="{x}" y="{bottom + 20}" text-anchor="middle">{name}</text>')
    label_y = 0
    for label, colour, shares in sorted(curves, key=lambda curve: -curve.shares[-1]):
        values, dashes = (shares, "none") if len(shares) > 1 else ([*shares] * len(columns), "5")
        points = " ".join(f"{x},{_locate(share)}" for x, share in zip(columns, values, strict=False))
        stroke = f'stroke="{colour}" stroke-width="2" stroke-dasharray="{dashes}"'
        parts.append(f'<polyline points="{points}" fill="none" {stroke}/>')
        label_y = max(label_y + LINE_HEIGHT, _locate(shares[-1]) + 4)
        parts.append(f'<text x="{right + 8}" y="{label_y}" fill="{colour}">{shares[-1]:.0%} {escape(label)}</text>')
    return "\n".join([*parts, "</svg>\n"])


def _locate(share: float) -> int:
    return round(TOP + HEIGHT * (1 - share))
