"""Draws throughputs as pairs of bars, in SVG that reads well on a light and on a dark page."""

from html import escape

WIDTH, ROW, LEFT, BAR_MAX = 760, 52, 310, 330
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
