"""Chooses a kind of file, an accident and a file, and applies the accident."""

import contextlib
import random
from collections.abc import Iterable
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import partial
from pathlib import Path

from .damage import ACCIDENTS, Target, evict
from .listing import files_by_kind


@dataclass
class Filter:
    accidents: list[str]
    # Patterns for kinds of files, and for the pairs KIND:ACCIDENT that are left out.
    files: list[str]
    skip: list[str]

    def allows(self, kind: str, accident: str) -> bool:
        return any(fnmatchcase(kind, pattern) for pattern in self.files) and not self.skips(kind, accident)

    def skips(self, kind: str, accident: str) -> bool:
        return any(fnmatchcase(f"{kind}:{accident}", pattern) for pattern in self.skip)


@dataclass
class Hit:
    kind: str
    files: list[Path]
    description: str


def by_lot(seed: str, names: Iterable[str]) -> list[str]:
    """Each name draws its own lot, so a seed makes the same choice in a directory that differs in a few other files."""
    return sorted(names, key=lambda name: random.Random(f"{seed} {name}").random())


def strike(directory: Path, copies: list[Path], allowed: Filter, seed: str, earlier: Hit | None = None) -> Hit | None:
    """Applies one accident, if any is possible. Every kind of file is equally likely.

    After an `earlier` hit in a folder, it stays in that folder or at the top, where two accidents can work together."""
    kinds = files_by_kind(directory)

    def is_candidate(file: Path) -> bool:
        if not earlier:
            return True
        folder = earlier.files[0].parent
        return file not in earlier.files and (folder == directory or file.parent in (folder, directory))

    def may_hit(accident: str, kind: str) -> bool:
        return not allowed.skips(kind, accident)

    for kind in by_lot(seed, kinds):
        for accident in by_lot(f"{seed} {kind}", (each for each in allowed.accidents if allowed.allows(kind, each))):
            names = [str(file.relative_to(directory)) for file in kinds[kind] if is_candidate(file)]
            for name in by_lot(seed, names):
                chance = random.Random(f"{seed} details")
                target = Target(directory, directory / name, kind, kinds, copies, chance, partial(may_hit, accident))
                # A running broker removes files at any time.
                with contextlib.suppress(FileNotFoundError):
                    details = ACCIDENTS[accident](target)
                    if details is not None:
                        files = [target.file, *target.others]
                        for file in files:
                            evict(file)
                        return Hit(kind, files, f"{kind}:{accident} ({f'{name} {details}'.strip()})")
    return None
