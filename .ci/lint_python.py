"""Runs ruff's full rules, its formatter and mypy on the Python files, in the groups of lint-groups.toml.

usage: lint_python.py TOOLS CACHE FILE...     from the top of the repository; lint-scripts calls it
"""

import subprocess
import sys
import tomllib
from dataclasses import dataclass, field
from pathlib import Path

HERE = Path(__file__).parent


@dataclass
class Group:
    name: str
    files: list[str]
    mypy: list[str]
    ruff: list[str] = field(default_factory=list)


def groups_of(new_files: list[str]) -> list[Group]:
    """The configured groups, and one for each folder with other new files."""
    config = tomllib.loads((HERE / "lint-groups.toml").read_text())
    groups = []
    for name, group in config["groups"].items():
        files = []
        for pattern in group["files"]:
            found = sorted(str(path) for path in Path().glob(pattern))
            if not found:
                sys.exit(f"lint-groups.toml: no file matches {pattern}")
            files += found
        groups.append(Group(name, files, group.get("mypy", config["mypy"]), group.get("ruff", [])))
    grouped = {file for group in groups for file in group.files}
    folders: dict[Path, list[str]] = {}
    for file in new_files:
        if file not in grouped:
            folders.setdefault(Path(file).parent, []).append(file)
    return groups + [Group("-".join(("folder", *folder.parts)), files, config["mypy"]) for folder, files in folders.items()]


def commands(group: Group, new_files: list[str], tools: Path, cache: Path) -> list[list[str | Path]]:
    mypy: list[str | Path] = [tools / "mypy", "--strict", "--no-error-summary", "--cache-dir", cache / f"mypy-{group.name}"]
    # Without the option, all scripts without an extension would be the module __main__.
    found = [[*mypy, "--scripts-are-modules", *group.mypy, *group.files]]
    if files := [file for file in group.files if file in new_files]:
        options = ["--quiet", "--no-cache", *(f"--config={setting}" for setting in (HERE / "ruff.toml", *group.ruff))]
        found += [[tools / "ruff", "check", *options, *files], [tools / "ruff", "format", "--diff", *options, *files]]
    return found


def main() -> int:
    tools, cache, *new_files = sys.argv[1:]
    every = [command for group in groups_of(new_files) for command in commands(group, new_files, Path(tools), Path(cache))]
    statuses = [subprocess.run(command, check=False).returncode for command in every]
    return int(any(statuses))


if __name__ == "__main__":
    sys.exit(main())
