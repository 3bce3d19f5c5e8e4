#!/usr/bin/env python3
"""Checks that each link knows every command and flag in the help of Kafka's tool: it takes it, or refuses it by name.

usage: flags.py KAFKA LINKS      the script that runs Kafka's tools, and the folder of the links
"""

import re
import subprocess
import sys
from pathlib import Path

# They take a file or an address instead of flags, or signal processes.
WITHOUT_FLAGS = {"kafka-server-start", "kafka-server-stop"}
# The first column of an option: of JOpt Simple, or of argparse4j, which indents it and lists its spellings.
OPTION = re.compile(r"^(?:\* )?(--[\w.-]+)|^  (-[^\n]*?)(?:  |$)", re.MULTILINE)
COMMANDS = re.compile(r"^  \{([\w,-]+)\}|^  COMMAND\n((?: {4}.*\n)+)", re.MULTILINE)


def printed(*words: str) -> str:
    done = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=120, check=False)
    return done.stdout + done.stderr


def flags_in(text: str) -> set[str]:
    # JOpt Simple breaks a long name after a dash.
    text = re.sub(r"^(--[\w.-]+-) .*\n  ([\w-]+)", r"\1\2", text, flags=re.MULTILINE)
    options = " ".join(" ".join(spellings) for spellings in OPTION.findall(text))
    return set(re.findall(r"(?:^| )(--?[a-zA-Z][\w.-]*)", options)) - {"-h", "--help", "--version"}


def commands_in(text: str) -> list[str]:
    listed, described = next(iter(COMMANDS.findall(text)), ("", ""))
    return listed.split(",") if listed else re.findall(r"^ {4}([\w-]+)", described, re.MULTILINE)


def unknown(kafka: str, link: Path, command: list[str]) -> tuple[int, list[str]]:
    """How many flags the real tool has, and what the link does not know."""
    text = printed(kafka, link.stem.removeprefix("kafka-"), *command, "--help")
    flags, faults = flags_in(text), []
    count = len(flags)
    for flag in sorted(flags):
        if f"unexpected argument '{flag}'" in printed(str(link), *command, flag):
            faults.append(" ".join([link.stem, *command, flag]))
    for name in [] if command else commands_in(text):
        answer = printed(str(link), name, "--help")
        if "unrecognized subcommand" in answer:
            faults.append(f"{link.stem} {name}")
        elif "is not offered" not in answer:
            more, others = unknown(kafka, link, [name])
            count, faults = count + more, faults + others
    return count, faults


def main() -> None:
    kafka, links = sys.argv[1:]
    total, faults = 0, []
    for link in sorted(Path(links).glob("kafka-*.sh")):
        if link.stem not in WITHOUT_FLAGS:
            count, found = unknown(kafka, link, [])
            total += count
            faults += found if count else [f"{link.stem}: no flag was found in the help of Kafka's tool"]
    for fault in faults:
        print(f"unknown: {fault}")
    print(f"{total} flags of Kafka's tools, {len(faults)} unknown")
    sys.exit(bool(faults))


if __name__ == "__main__":
    main()
