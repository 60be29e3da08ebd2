"""Draws the README's chart. It has its own background, so it is readable on light and dark pages."""

from html import escape

from results import JAVA, Results, Row, Run, Spread, ratio, speedups

WIDTH = 800
MARGIN = 20
HEADER_HEIGHT = 74
ROW_HEIGHT = 30
FOOTER_HEIGHT = 42
BAR_X = 225
BAR_WIDTH_MAX = 340
CPU_X = 700
MEMORY_X = WIDTH - MARGIN
INK = "#1f2328"
MUTED = 'fill="#59636e" font-size="13"'
RIGHT = 'text-anchor="end"'
BOLD = 'font-weight="bold"'


def text(x: float, y: float, content: str, *attributes: str) -> str:
    return f'<{" ".join(["text", *attributes])} x="{x:.0f}" y="{y:.0f}">{escape(content)}</text>'


def bar(run: Run, row: Row, speed: Spread, top: int, unit: float) -> list[str]:
    low = BAR_X + speed.low * unit
    high = BAR_X + speed.high * unit
    baseline = top + 20

    return [
        text(MARGIN, baseline, row.title),
        f'<rect x="{BAR_X}" y="{top + 5}" width="{speed.median * unit:.0f}" height="20" fill="#6cb0f5"/>',
        f'<path d="M{low:.0f} {top + 11}v8m0 -4H{high:.0f}m0 -4v8" fill="none" stroke="{INK}"/>',
        text(max(high, BAR_X + unit) + 8, baseline, f"{speed.median:.1f}×", BOLD),
        text(CPU_X, baseline, f"{100 * ratio(run, row.cpu).median:.0f} %", RIGHT),
        text(MEMORY_X, baseline, f"{100 * ratio(run, row.memory).median:.0f} %", RIGHT),
    ]


def draw(results: Results) -> str:
    speeds = speedups(results, JAVA)
    unit = BAR_WIDTH_MAX / max([1, *(speed.high for speed in speeds.values())])
    bottom = HEADER_HEIGHT + ROW_HEIGHT * len(speeds)
    height = bottom + FOOTER_HEIGHT

    elements = [
        f'<rect x="0.5" y="0.5" width="{WIDTH - 1}" height="{height - 1}" rx="6" fill="#fff" stroke="#d1d9e0"/>',
        text(MARGIN, 32, "connect-node relative to a Java worker", BOLD, 'font-size="17"'),
        text(BAR_X, 64, "Speed (higher is better)", MUTED),
        text(CPU_X, 64, "CPU time", MUTED, RIGHT),
        text(MEMORY_X, 64, "Memory", MUTED, RIGHT),
    ]
    for index, (row, speed) in enumerate(speeds.items()):
        elements += bar(results[row.workload], row, speed, HEADER_HEIGHT + ROW_HEIGHT * index, unit)

    elements += [
        f'<path d="M{BAR_X + unit:.0f} {HEADER_HEIGHT}V{bottom + 8}" stroke="{INK}" stroke-dasharray="3"/>',
        text(BAR_X + unit, bottom + 24, "Java", MUTED, 'text-anchor="middle"'),
        text(MEMORY_X, bottom + 24, "Medians, with the range of rounds", MUTED, RIGHT),
    ]

    size = f'width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}"'
    style = f'font-family="Helvetica, Arial, sans-serif" font-size="14" fill="{INK}"'
    return "\n".join([f'<svg xmlns="http://www.w3.org/2000/svg" {size} {style}>', *elements, "</svg>\n"])
