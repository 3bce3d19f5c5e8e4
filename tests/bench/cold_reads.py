#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""The rate of a consumer that reads from the disk, with and without log.verify.cold.reads, in alternated rounds.

The consumer neither checks nor decodes, so that the disk or the broker is the limit. Each setting has a broker of its own.
"""

import argparse
import contextlib
import json
import statistics

from figures import spread
from steady_jobs import BACKLOG_GB, drop_from_cache
from steady_load import refuse_memory, started_ottla

SETTINGS = ("false", "true")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--ottla", required=True, metavar="PATH", help="the program `ottla`")
    parser.add_argument("--rounds", type=int, default=9, help="default: %(default)s")
    parser.set_defaults(brokers=1, connections=1)
    arguments = parser.parse_args()
    refuse_memory(parser)
    rates: dict[str, list[float]] = {setting: [] for setting in SETTINGS}
    with contextlib.ExitStack() as cleanup:
        targets = {
            setting: cleanup.enter_context(started_ottla(arguments, [f"log.verify.cold.reads={setting}", "log.scrub.interval.ms=0"]))
            for setting in SETTINGS}
        for target in targets.values():
            target.create("backlog", 2)
            target.run("bench", "produce", "backlog", "-n", BACKLOG_GB * 10**6, "--batch-size", "16KiB")
        for number in range(arguments.rounds):
            for setting in SETTINGS[::-1 if number % 2 else 1]:
                drop_from_cache(targets[setting], "backlog")
                summary = json.loads(targets[setting].run("--json", "bench", "consume", "backlog", "--no-check"))
                rates[setting].append(summary["megabytes_per_second"])
    for setting in SETTINGS:
        print(f"log.verify.cold.reads={setting}: {spread(rates[setting])} MB/s")
    print(f"ratio: {statistics.median(rates['true']) / statistics.median(rates['false']):.2f}")


main()
