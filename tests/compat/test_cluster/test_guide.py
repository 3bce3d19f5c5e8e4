"""Runs the examples of docs/develop/testing.md as they are printed."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

GUIDE = (Path(__file__).parents[3] / "docs/develop/testing.md").read_text()


def blocks(language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```$", GUIDE, re.M | re.S)


def run(folder: Path, *command: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)


@pytest.fixture
def project(tmp_path: Path) -> Path:
    """A folder with the guide's files. The first line of each names it."""
    for block in blocks("python"):
        (tmp_path / block.splitlines()[0].removeprefix("# ")).write_text(block)
    return tmp_path


@pytest.mark.parametrize("workers", ["0", "2"])
def test_its_tests_pass(project: Path, workers: str) -> None:
    (project / "test_existing.py").write_text("def test_it(bootstrap_servers):\n    assert bootstrap_servers.count(',') == 2")
    output = run(project, sys.executable, "-m", "pytest", "-n", workers).stdout
    assert " 4 passed in " in output, output


def test_chaos_fails_the_first_test_with_the_printed_report(project: Path) -> None:
    (report,) = blocks("text")
    (flag,) = re.findall(r"--ottla-chaos-seed=\d+", report)
    output = run(project, sys.executable, "-m", "pytest", flag, "test_orders.py").stdout
    for line in report.splitlines():
        assert line.strip("-") in output, output


def test_the_shell_example_prints_what_its_comment_says(tmp_path: Path) -> None:
    (script,) = blocks("bash")
    (expected,) = re.findall(r" # (.*)", script)
    (tmp_path / "example.sh").write_text(script)
    finished = run(tmp_path, "bash", "-e", "-o", "pipefail", "example.sh")
    assert finished.returncode == 0 and f"{expected}\n" in finished.stdout, finished.stdout
