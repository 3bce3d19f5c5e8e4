"""What git says about the working tree."""

import subprocess
from dataclasses import dataclass
from pathlib import Path

RESULTS = ".ci/results.tsv"


@dataclass(frozen=True)
class Checkout:
    top: Path

    def git(self, *arguments: str) -> str | None:
        """The command's output, or None if it failed."""
        try:
            done = subprocess.run(["git", *arguments], cwd=self.top, capture_output=True, text=True, check=True)
        except (OSError, subprocess.CalledProcessError):
            return None
        return done.stdout.rstrip("\n")

    def head(self) -> str | None:
        return self.git("rev-parse", "--verify", "HEAD")

    def changed_since(self, commit: str) -> list[str] | None:
        """The files that differ from a commit, or None if the commit is unknown. Recording a result is no change."""
        tracked = self.git("diff", "--name-only", "--no-renames", "-z", "--end-of-options", f"{commit}^{{commit}}", "--")
        new = self.git("ls-files", "--others", "--exclude-standard", "-z")
        if tracked is None or new is None:
            return None
        return [file for file in f"{tracked}\0{new}".split("\0") if file not in ("", RESULTS)]

    def base(self) -> str | None:
        """Where the current work began: the last commit that the upstream branch has, or else that of uncommitted work."""
        return self.git("merge-base", "HEAD", "@{upstream}") or ("HEAD" if self.changed_since("HEAD") else None)


class Watch:
    """Whether a run has tested one commit. A difference counts from when it is seen: the programs may have it."""

    def __init__(self, checkout: Checkout) -> None:
        self.checkout, self.commit, self.is_clean = checkout, checkout.head(), True
        self.look()

    def look(self) -> None:
        self.is_clean &= self.commit is not None and self.checkout.changed_since(self.commit) == []

    def label(self) -> str:
        """The name of the working tree in a record."""
        return (self.commit or "unknown")[:10] + ("" if self.is_clean else "+")
