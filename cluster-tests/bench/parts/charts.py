"""Bar and line charts as SVG. They have their own background, so they are readable whichever theme the page has."""

import math
from collections.abc import Mapping, Sequence
from xml.sax.saxutils import escape

from .record import Figure, number

WIDTH, MARGIN, TOP = 760, 20, 72
STYLE = """\
svg { font: 13px sans-serif; color: #1f2328 }
text { fill: currentColor }
line, polyline { stroke: currentColor; fill: none }
.title { font-size: 15px; font-weight: bold }
.back { fill: #ffffff }
.grid { opacity: 0.15 }
.perfect { stroke-dasharray: 5 5 }
.s0 { color: #0969da } .s1 { color: #bc4c00 } .s2 { color: #1a7f37 } .s3 { color: #8250df } .s4 { color: #bf3989 }
@media (prefers-color-scheme: dark) {
svg { color: #e6edf3 }
.back { fill: #0d1117 }
.s0 { color: #4493f8 } .s1 { color: #db6d28 } .s2 { color: #3fb950 } .s3 { color: #ab7df8 } .s4 { color: #db61a2 }
}"""


def document(title: str, note: str, height: float, parts: Sequence[str]) -> str:
    return "\n".join([
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}" role="img">',
        f"<title>{escape(title)}</title>",
        f"<style>\n{STYLE}\n</style>",
        f'<rect class="back" width="{WIDTH}" height="{height}" rx="6"/>',
        text(MARGIN, 24, title, "title"),
        text(MARGIN, 45, note),
        *parts,
        "</svg>\n",
    ])


def text(x: float, y: float, words: str, style: str = "", anchor: str = "start") -> str:
    """`y` is the middle of the line."""
    return f'<text class="{style}" x="{x:.1f}" y="{y + 4.5:.1f}" text-anchor="{anchor}">{escape(words)}</text>'


def line(x1: float, y1: float, x2: float, y2: float, style: str = "") -> str:
    return f'<line class="{style}" x1="{x1:.1f}" y1="{y1:.1f}" x2="{x2:.1f}" y2="{y2:.1f}"/>'


def bars(title: str, groups: Mapping[str, Mapping[str, Figure]]) -> str:
    """Each group has its own linear scale, because the groups differ by orders of magnitude."""
    left, length, step = 260, 300, 17
    names = list(dict.fromkeys(name for group in groups.values() for name in group))
    parts, y = [], TOP
    for label, group in groups.items():
        scale = length / max(figure.high for figure in group.values())
        parts += [line(MARGIN, y - 6, WIDTH - MARGIN, y - 6, "grid"), text(MARGIN, y + step * len(group) / 2, label)]
        for name, figure in group.items():
            middle, end = y + step / 2, left + figure.high * scale
            parts += [
                f'<rect class="s{names.index(name)}" fill="currentColor" x="{left}" y="{y + 2}" '
                f'width="{max(1.0, figure.median * scale):.1f}" height="{step - 4}"/>',
                line(left + figure.low * scale, middle, end, middle),
                text(end + 7, middle, f"{number(figure.median)} {name}"),
            ]
            y += step
        y += 12
    return document(title, "Bars are medians, and lines the range of the rounds. Each load has its own scale.", y + 4, parts)


def lines(title: str, sizes: Sequence[int], series: Mapping[str, Sequence[float]]) -> str:
    """Gains by cluster size, beside the gain that is proportional to it."""
    left, right, bottom = 60, 540, 320
    perfect = sizes[-1] / sizes[0]
    most = math.ceil(2 * max(perfect, *(gain for gains in series.values() for gain in gains))) / 2

    def x(size: int) -> float:
        return left + (right - left) * (size - sizes[0]) / (sizes[-1] - sizes[0])

    def y(gain: float) -> float:
        return bottom - (bottom - TOP - 8) * gain / most

    parts = [text(x(size), bottom + 18, f"{size} nodes", anchor="middle") for size in sizes]
    for gain in range(int(most) + 1):
        parts += [line(left, y(gain), right, y(gain), "grid"), text(left - 12, y(gain), f"{gain}×", anchor="end")]
    label_y = 0.0
    for name, gains in sorted(series.items(), key=lambda item: -item[1][-1]):
        style = f"s{list(series).index(name)}"
        points = [(f"{x(size):.1f}", f"{y(gain):.1f}") for size, gain in zip(sizes, gains, strict=True)]
        # Labels of close lines must not overlap.
        label_y = max(y(gains[-1]), label_y + 16)
        parts += [
            f'<polyline class="{style}" stroke-width="2.5" points="{" ".join(map(",".join, points))}"/>',
            *(f'<circle class="{style}" fill="currentColor" cx="{cx}" cy="{cy}" r="4"/>' for cx, cy in points),
            text(right + 12, label_y, f"{number(gains[-1])}× {name}", style),
        ]
    parts.append(line(left, y(1), right, y(perfect), "perfect"))
    return document(title, "From the median cost of the busiest node. The dashed line is perfect scaling.", bottom + 40, parts)
