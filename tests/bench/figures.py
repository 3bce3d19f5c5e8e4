"""How the benchmarks print their results: the median of the rounds, with their range."""

import statistics


def number(value):
    """With at least two digits that matter."""
    return f"{value:,.{0 if value >= 10 or value == 0 else 1 if value >= 1 else 2}f}"


def spread(values):
    """The median, with the range if there are several."""
    median, low, high = map(number, (statistics.median(values), min(values), max(values)))
    return median if len(values) == 1 else f"{median} ({low} to {high})"


def print_comparison(figures, peer="Kafka"):
    """`figures[case, unit]` has the values of all rounds for "ottla" and for the peer, in lower case. Either may lack some."""
    print(f"\n| case | unit | Ottla | {peer} | Ottla : {peer} |\n|---|---|---|---|---|")
    for (case, unit), values in figures.items():
        ours, theirs = values.get("ottla"), values.get(peer.lower())
        # A Java server's memory follows from the heap that it is given.
        has_ratio = ours and theirs and statistics.median(theirs) and unit != "MB"
        ratio = f"{statistics.median(ours) / statistics.median(theirs):.2f}" if has_ratio else ""
        print(f"| {case} | {unit} | {spread(ours) if ours else '-'} | {spread(theirs) if theirs else '-'} | {ratio} |")
