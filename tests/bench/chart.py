"""Draws the charts of the manual, in SVG that reads well on a light and on a dark page."""

import math
from html import escape

WIDTH, ROW, LEFT, BAR_MAX = 760, 52, 310, 330
LINE_COLORS = {"Ottla": "#14a394", "Kafka": "#d97706", "Disk": "#8b949e"}
STYLE = """text { font: 13px system-ui, sans-serif; fill: #1f2328 } .note { fill: #59636e }
.page { fill: #fff } .Ottla { fill: #0f766e } .Kafka { fill: #9aa4af }
@media (prefers-color-scheme: dark) {
  text { fill: #e6edf3 } .note { fill: #9198a1 } .page { fill: #0d1117 } .Ottla { fill: #2dd4bf } .Kafka { fill: #656c76 }
}"""


def ratio_chart(rows):
    """Each row has a name, a note, and the MB/s of Ottla and of Kafka. The larger of the two fills the width."""
    height = ROW * len(rows) + 12
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" width="{WIDTH}" role="img">',
        f"<title>Throughput of Ottla beside Kafka</title><style>{STYLE}</style>",
        f'<rect class="page" width="{WIDTH}" height="{height}"/>']
    for number, (name, note, *values) in enumerate(rows):
        top = ROW * number + 12
        parts.append(f'<text x="12" y="{top + 13}">{escape(name)}</text>')
        parts.append(f'<text x="12" y="{top + 31}" class="note">{escape(note)}</text>')
        for server, value, y in zip(("Ottla", "Kafka"), values, (top, top + 19)):
            length = round(BAR_MAX * value / max(values))
            parts.append(f'<rect class="{server}" x="{LEFT}" y="{y}" width="{length}" height="16" rx="2"/>')
            label = f"{server} {value:,.{0 if value >= 20 else 1}f} MB/s"
            parts.append(f'<text x="{LEFT + length + 8}" y="{y + 13}">{label}</text>')
    return "\n".join([*parts, "</svg>\n"])


def timeline_chart(title, lines):
    """`lines` has the milliseconds of each second, by server. The scale is logarithmic."""
    height, left, right, top, bottom = 300, 70, WIDTH - 20, 56, 264
    decades = max(2, math.ceil(math.log10(max(value or 1 for line in lines.values() for value in line))))
    seconds = min(map(len, lines.values()))

    def x(second):
        return round(left + (right - left) * second / max(seconds - 1, 1))

    def y(value):
        return round(bottom - (bottom - top) * math.log10(max(value, 1)) / decades)

    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" width="{WIDTH}" role="img">',
        f"<title>{escape(title)}</title><style>{STYLE}</style>", f'<rect class="page" width="{WIDTH}" height="{height}"/>',
        f'<text x="12" y="20">{escape(title)}</text>']
    for value in (10**decade for decade in range(decades + 1)):
        parts.append(f'<path d="M{left} {y(value)}H{right}" stroke="#8884"/>')
        parts.append(f'<text x="{left - 8}" y="{y(value) + 4}" class="note" text-anchor="end">{value:,} ms</text>')
    for second in range(0, seconds, 5 * max(seconds // 50, 1)):
        parts.append(f'<text x="{x(second)}" y="{bottom + 22}" class="note" text-anchor="middle">{second} s</text>')
    for number, (server, line) in enumerate(lines.items()):
        stroke = f'fill="none" stroke-width="2" stroke="{LINE_COLORS[server]}"' + ' stroke-dasharray="4 3"' * (server == "Disk")
        points = " ".join(f"{x(second)},{y(value)}" for second, value in enumerate(line[:seconds]) if value is not None)
        parts.append(f'<polyline points="{points}" {stroke}/><path d="M{left + 100 * number} 38h24" {stroke}/>')
        parts.append(f'<text x="{left + 100 * number + 30}" y="42">{server}</text>')
    return "\n".join([*parts, "</svg>\n"])
