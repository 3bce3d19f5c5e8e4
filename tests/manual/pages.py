#!/usr/bin/env python3
"""Types the `console` blocks of the tutorial and some guides into a shell, and compares the output with the page's.

usage: pages.py FOLDER [PAGE…]        FOLDER has `ottla`

In a block, a command begins with "$ " and continues on indented lines; the other lines are its output. The servers get
free ports in place of the page's. The test prints what it saw, in the form of the page.
"""

import os
import random
import re
import select
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

TOP = Path(__file__).resolve().parents[2]
sys.dont_write_bytecode = True
sys.path.insert(0, str(TOP / "tests/harness"))
from servers import Failed, ports, until  # noqa: E402
from servers.process import TIMEOUT_S  # noqa: E402

# These expect that `ottla dev` runs. The other pages start their own servers.
GUIDES = [f"docs/develop/{name}.md" for name in ("queues", "records", "schemas", "transactions")] + ["docs/operate/operations.md"]
PAGES = ["docs/operate/cluster.md", "docs/start/tutorial.md", *GUIDES]
# A page's ports are these, followed by the server's ID.
PORT_PREFIXES = ["218", "288", "909"]
# Commands that show a state which a reader reaches by typing more slowly. They change nothing, so the test repeats them.
REPEATABLE = re.compile(r"ottla (groups members|topics describe|coordinator ls|transactions list|consume payments)|head ")
# What differs between runs: IDs, and which broker has which role.
VARYING_TEXT = re.compile(r'(?<![\w-])[\w-]{22}(?![\w-])|(?<="leader":)\d|(?<="brokerid":)\d|(?<="timestamp":")\d+|'
                          r'(?<="isr":\[)\d,\d,\d')
VARYING_COLUMNS = {"LEADER", "EPOCH", "REPLICAS", "ISR", "SIZE", "PRODUCER ID", "COORDINATOR", "PARTITIONS"}
# Progress that a command reports when the machine is slow, and the shell's note about a job that was killed.
NOISE = re.compile(r"Waiting\b|bash: line \d+: +\d+ (Killed|Terminated|Done|Exit|Broken pipe)\b")


def commands(page):
    """The commands of a page, each with the lines of its output."""
    found = []
    for block in re.findall(r"^```console\n(.*?)^```$", page, re.M | re.S):
        for line in block.splitlines():
            if line.startswith("$ "):
                found.append([line[2:], []])
            elif line.startswith("  ") and not found[-1][1]:
                found[-1][0] += "\n" + line
            else:
                found[-1][1].append(line)
    return found


def comparable(lines):
    """The lines without what varies, and sorted, since partitions and members come in any order."""
    result, header = [], []
    for line in lines:
        cells = re.split(r" {2,}", VARYING_TEXT.sub("*", line))
        if len(cells) > 1 and line.isupper() and not re.search(r"\d", line):
            header = cells
        elif len(cells) == len(header):
            cells = [re.sub(r"\d+", "*", cell) if name in VARYING_COLUMNS else cell for name, cell in zip(header, cells)]
        result.append(cells)
    return sorted(result)


def free_prefixes(count):
    """Numbers that give a free port when 1, 2 or 3 is appended."""
    candidates = list(range(ports.FIRST // 10, ports.LAST // 10))
    random.SystemRandom().shuffle(candidates)
    free = (str(prefix) for prefix in candidates if all(ports.is_free(prefix * 10 + id) for id in (1, 2, 3)))
    return [next(free) for _ in range(count)]


def replace_ports(text, prefixes):
    return re.sub(r"(?<=127\.0\.0\.1:)(" + "|".join(prefixes) + ")", lambda match: prefixes[match[0]], text)


class Terminal:
    END = "end of the command, status "

    def __init__(self, binaries, folder):
        self.prefixes = dict(zip(PORT_PREFIXES, free_prefixes(len(PORT_PREFIXES))))
        environment = {"PATH": f"{binaries}:{os.environ['PATH']}", "HOME": folder, "LC_ALL": "C.UTF-8"}
        self.shell = subprocess.Popen(["bash", "-o", "pipefail"], cwd=folder, env=environment, start_new_session=True,
                                      stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, bufsize=0)

    def type(self, command):
        """Returns the command's exit status and its lines."""
        self.shell.stdin.write(f"{{ {replace_ports(command, self.prefixes)}\n}} </dev/null; echo {self.END}$?\n".encode())
        printed = b""
        while not (end := re.search(rf"{self.END}(\d+)\n".encode(), printed)):
            is_readable = select.select([self.shell.stdout], [], [], TIMEOUT_S)[0]
            more = self.shell.stdout.read(65536) if is_readable else b""
            if not more:
                raise Failed(f"{command}\ndid not end, and printed:\n{printed.decode()}")
            printed += more
        text = replace_ports(printed[:end.start()].decode(), {ours: its for its, ours in self.prefixes.items()})
        return int(end[1]), [line for line in text.splitlines() if not NOISE.match(line)]

    def start_dev(self):
        ports = f"--port {self.prefixes['909']}2 --coordinator-port {self.prefixes['218']}1 --registry-port 0 --no-console"
        status, lines = self.type(f"""mkdir dev; ottla dev {ports} &>dev/dev.log &
            export OTTLA_BOOTSTRAP_SERVER=127.0.0.1:9092 OTTLA_COORDINATORS=127.0.0.1:2181; ottla cluster health --wait""")
        if status != 0:
            raise Failed(f"ottla dev does not start: {lines}")

    def close(self):
        # The shell leads a process group of its own, which has all that the page has started.
        os.killpg(self.shell.pid, signal.SIGKILL)
        self.shell.wait()


def check(terminal, command, expected):
    status, lines = None, []

    def matches():
        nonlocal status, lines
        status, lines = terminal.type(command)
        return status == 0 and comparable(lines) == comparable(expected)

    try:
        if REPEATABLE.match(command):
            until(matches, "the output is that of the page", pause_s=0.3)
        elif not matches():
            raise Failed("the command failed, or its output is not that of the page")
    except Failed as failure:
        raise Failed("\n".join([f"{failure} (exit status {status}). The page has:", *expected])) from None
    finally:
        print(f"$ {command}", *lines, sep="\n", flush=True)


def follow(binaries, page):
    steps = commands((TOP / page).read_text())
    if not steps:
        raise Failed("it has no console block")
    with tempfile.TemporaryDirectory() as folder:
        terminal = Terminal(binaries, folder)
        try:
            if page in GUIDES:
                terminal.start_dev()
            for command, expected in steps:
                check(terminal, command, expected)
        except Failed:
            for log in sorted(Path(folder).glob("*/*.log")):
                print(f"--- the end of {log.name}", *log.read_text().splitlines()[-5:], sep="\n")
            raise
        finally:
            terminal.close()
    return len(steps)


def main():
    if len(sys.argv) < 2 or not Path(sys.argv[1], "ottla").is_file():
        sys.exit(__doc__)
    # `timeout` sends SIGTERM, and the servers must end with the test.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    passed = 0
    for page in sys.argv[2:] or PAGES:
        try:
            passed += follow(Path(sys.argv[1]).resolve(), page)
        except Failed as failure:
            sys.exit(f"FAILED: {page}: {failure}")
    print(f"pages: {passed} commands passed, 0 failed")


if __name__ == "__main__":
    main()
