#!/usr/bin/env python3
"""Checks the links of all Markdown files, the pages that messages, alerts and comments name, and the manual's index."""

import os
import re
import sys
from pathlib import Path

TOP = Path(__file__).resolve().parents[2]
FOLDERS = [".ci", "broker", "common", "coordinator", "deploy", "docs", "tests"]
TEXTS = {".md", ".rs", ".py", ".sh", ".yml", ".yaml", ".tpl", ".txt", ".properties", ".service", ".js", ".json", ".toml",
         ".tsv", ""}


def files():
    yield from TOP.glob("*.md")
    for folder in FOLDERS:
        for parent, folders, names in os.walk(TOP / folder):
            folders[:] = [name for name in folders if name not in ("target", "node_modules", "released", "corpus")]
            yield from (Path(parent, name) for name in names if Path(name).suffix in TEXTS)


def prose(path):
    """The text with its code blocks blanked, on the same lines."""
    return re.sub(r"^ *```.*?^ *```", lambda block: "\n" * block[0].count("\n"), path.read_text(), flags=re.M | re.S)


def anchors(path):
    headings = re.findall(r"^#+ (.*)", prose(path), re.M)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def links(path):
    """The line, the target and the anchor of each link within the repository."""
    if path.suffix == ".md":
        for number, line in enumerate(prose(path).splitlines(), 1):
            for target, anchor in re.findall(r"\]\((?!\w+:)([^)#]*)#?([^)]*)\)", re.sub(r"`[^`]*`", "", line)):
                yield number, (path.parent / target).resolve() if target else path, anchor
    for number, line in enumerate(path.read_text(errors="replace").splitlines(), 1):
        for target, anchor in re.findall(r"(?<![\w/])(docs/[\w/-]+\.md)(?:#([\w-]+))?", line):
            yield number, TOP / target, anchor


def main():
    problems, count = [], 0
    for path in files():
        for number, target, anchor in links(path):
            count += 1
            place = f"{path.relative_to(TOP)}:{number}"
            if not target.exists():
                problems.append(f"{place}: {os.path.relpath(target, TOP)} does not exist")
            elif anchor and anchor not in anchors(target):
                problems.append(f"{place}: {target.name} has no heading #{anchor}")
    index = TOP / "docs/README.md"
    listed = {index, *(target for _, target, _ in links(index))}
    pages = [page for page in files() if page.suffix == ".md" and page.is_relative_to(index.parent)]
    # The packages have only the manual and the pages at the top.
    for page in pages:
        problems += [f"{page.relative_to(TOP)}:{number}: the packages lack {os.path.relpath(target, TOP)}"
                     for number, target, _ in links(page) if not target.is_relative_to(index.parent) and target.parent != TOP]
    problems += [f"docs/README.md: add {page.relative_to(TOP)}" for page in pages if page not in listed]
    print(*problems, f"links: {count} checked, {len(problems)} failed", sep="\n")
    sys.exit(bool(problems))


if __name__ == "__main__":
    main()
