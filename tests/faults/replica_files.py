#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Damages the files of one broker, round after round, and checks that no acknowledged record is lost or falsified.

Three coordinators and four brokers hold plain, compacted, transactional, trimmed and internal topics with three replicas.
Each round writes to them, lists every file of one broker, and damages one or two while that broker is running, killed or
stopped. As soon as `ottla cluster health` passes, everything must be readable and every partition must take writes. The
same must hold with that broker as the leader, and with a replica that was rebuilt from it.

The cluster lives on from round to round. After a failed round, the next one gets a new cluster.
"""

import argparse
import random
import shlex
import signal
import sys
import tempfile
import time
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path

from accidents.case import keep
from one_replica.choice import Filter
from one_replica.damage import ACCIDENTS
from one_replica.rounds import STATES, History, Options, Round
from one_replica.site import Site
from servers import Failed


@dataclass
class Results:
    passed: int = 0
    failures: list[str] = field(default_factory=list)
    kinds: Counter[str] = field(default_factory=Counter)
    repairs: Counter[str] = field(default_factory=Counter)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--binaries", default="target/release", metavar="FOLDER", help="folder with the program ottla (default: %(default)s)")
    add("--seed", type=int, default=random.randrange(1 << 30), metavar="N", help="repeats the choices of an earlier run")
    add("--rounds", type=int, default=40, metavar="N", help="how many rounds run (default: %(default)s)")
    add("--first", type=int, default=1, metavar="N", help="the number of the first round (default: %(default)s)")
    add("--states", nargs="+", choices=STATES, default=STATES, help="the broker's state during the accident (default: any)")
    names = list(ACCIDENTS)
    add("--accidents", nargs="+", choices=names, default=names, metavar="NAME", help=f"only these of: {', '.join(names)}")
    add("--files", nargs="+", default=["*"], metavar="KIND", help="only these kinds, such as 'plain/first.log' or '*.index'")
    add("--skip", nargs="+", default=[], metavar="KIND:ACCIDENT", help="leave out these pairs, such as '*.log:rot'")
    add("--patience", type=float, default=30, metavar="SECONDS", help="how long each step may take (default: %(default)s)")
    add("--keep", default="target/replica-files", metavar="FOLDER", help="for the logs of failed rounds (default: %(default)s)")
    arguments = parser.parse_args()
    if not Path(arguments.binaries, "ottla").is_file():
        parser.error(f"{arguments.binaries}/ottla is missing: build it, or name its folder with --binaries")
    return arguments


def command_for(arguments: argparse.Namespace, first: int, last: int) -> str:
    words = [sys.argv[0], "--binaries", arguments.binaries, "--seed", str(arguments.seed)]
    for name, default in ("states", STATES), ("accidents", list(ACCIDENTS)), ("files", ["*"]), ("skip", []):
        if getattr(arguments, name) != default:
            words += [f"--{name}", *getattr(arguments, name)]
    return shlex.join([*words, "--first", str(first), "--rounds", str(last - first + 1)])


def run_cluster(arguments: argparse.Namespace, site: Site, numbers: range, results: Results) -> None:
    """Runs rounds until one fails."""
    options = Options(arguments.seed, arguments.states, Filter(arguments.accidents, arguments.files, arguments.skip))
    history = History(site)
    for number in numbers:
        began = time.monotonic()
        one = Round(history, options, number)
        try:
            if number == numbers[0]:
                site.start()
            one.run()
        except Failed as failed:
            site.note(f"failed: {failed}")
            site.servers.stop()
            lines = [
                f"round {number}: {one.describe()}",
                f"FAILED {one.stage}: {failed}",
                f"logs: {keep(site.base, arguments.keep, f'{arguments.seed}-{number}')}",
                f"again: {command_for(arguments, number, number)}",
            ]
            if number > numbers[0]:
                lines.append(f"with the cluster's earlier rounds: {command_for(arguments, numbers[0], number)}")
            results.failures.append("\n    ".join(lines))
            print(results.failures[-1], flush=True)
            return
        finally:
            results.kinds.update(hit.kind for hit in one.hits)
            results.repairs.update(one.repairs)
        results.passed += 1
        print(f"round {number} ({time.monotonic() - began:.1f} s): {one.describe()}", flush=True)


def main() -> int:
    arguments = parse_arguments()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended by SIGTERM"))
    print(f"seed {arguments.seed}", flush=True)
    results = Results()
    while numbers := range(arguments.first + results.passed + len(results.failures), arguments.first + arguments.rounds):
        with tempfile.TemporaryDirectory(prefix="replica-files-") as base:
            site = Site(Path(arguments.binaries, "ottla").resolve(), Path(base), arguments.patience)
            with site.servers:
                run_cluster(arguments, site, numbers, results)
    for failure in results.failures:
        print(f"\nfailed: {failure}")
    for title, counts in ("kinds of files", results.kinds), ("repairs by hand", results.repairs):
        print(f"\n{title}: {', '.join(f'{name} ({count})' for name, count in sorted(counts.items())) or 'none'}")
    if not results.kinds:
        print("\nerror: no round had an accident; check --files, --accidents and --skip")
    print(f"\nreplica files: {results.passed} passed, {len(results.failures)} failed (seed {arguments.seed})")
    return 1 if results.failures or not results.kinds else 0


if __name__ == "__main__":
    sys.exit(main())
