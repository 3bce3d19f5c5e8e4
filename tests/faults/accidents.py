#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Invents accidents for a stopped cluster, and checks that none of them loses an acknowledged record.

A cluster of three brokers is filled, then stopped cleanly, by SIGKILL or by a power cut. Its folders and its tree are
listed, and each kind of file, folder and znode is paired with each accident that can happen to it. A case applies one
pair, TARGET:ACCIDENT, to a copy of the cluster and starts the servers in any order. The cluster must serve everything
that it acknowledged; or it must say why it cannot, and serve again once the accident is undone.

Without --all or --only, a random sample of the pairs runs. Power cuts and full disks need root, and are reported as
skipped without it, with exit status 77.
"""

import argparse
import fnmatch
import os
import random
import shlex
import signal
import sys
import tempfile

from accidents import case, jobs, targets, template
from servers import Failed


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binaries", default="target/release", metavar="FOLDER",
                        help="folder with the program ottla (default: %(default)s)")
    which = parser.add_mutually_exclusive_group()
    which.add_argument("--all", action="store_true", help="run every pair once")
    which.add_argument("--only", nargs="+", metavar="PAIR", help="run these pairs; * matches any text")
    which.add_argument("--sample", type=int, default=40, metavar="N", help="run N pairs (default: %(default)s)")
    parser.add_argument("--list", action="store_true", help="print the pairs, with the stops after which each is possible")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 30), metavar="N",
                        help="repeats the random choices of an earlier run")
    parser.add_argument("--stop", choices=template.STOPS, help="use only this kind of stop (default: any, by the seed)")
    parser.add_argument("--jobs", type=int, default=4, metavar="N",
                        help="cases that run at the same time; they mostly wait (default: %(default)s)")
    parser.add_argument("--patience", type=float, default=10, metavar="SECONDS",
                        help="how long a cluster that has reported a problem gets to recover by itself; "
                             f"any other gets {case.LONG_PATIENCE} times as long (default: %(default)s)")
    parser.add_argument("--keep", default="target/accidents", metavar="FOLDER",
                        help="where failed cases keep their logs and data (default: %(default)s)")
    arguments = parser.parse_args()
    arguments.ottla = os.path.abspath(os.path.join(arguments.binaries, "ottla"))
    if not os.access(arguments.ottla, os.X_OK):
        parser.error(f"{arguments.ottla} is missing: build it, or name its folder with --binaries")
    if arguments.jobs < 1 or arguments.sample < 1:
        parser.error("--jobs and --sample must be at least 1")
    return arguments


def build_templates(arguments, base):
    """A filled and stopped cluster for each kind of stop."""
    stops = []
    for stop in [arguments.stop] if arguments.stop else template.STOPS:
        if lack := template.lacks(stop):
            print(f"skipped: the stop `{stop}` needs {lack}")
        else:
            stops.append(stop)
    if not stops:
        sys.exit(77)
    built = {}
    for stop, outcome in jobs.run(lambda stop, ports: template.build(arguments, stop, base, ports), stops, len(stops)):
        if outcome.error:
            kept = case.keep(os.path.join(base, stop), arguments.keep, f"filling-{stop}")
            raise Failed(f"cannot fill the cluster for the stop `{stop}`: {outcome.error}\nlogs: {kept}")
        built[stop] = outcome.value
    return [built[stop] for stop in stops]


def select(arguments, pairs):
    if arguments.only:
        for pattern in arguments.only:
            if not fnmatch.filter(pairs, pattern):
                raise Failed(f"no pair matches {pattern}; --list shows them")
        return [pair for pair in pairs if any(fnmatch.fnmatch(pair, pattern) for pattern in arguments.only)]
    if arguments.all or arguments.list:
        return pairs
    # Each pair draws its own lot, so that a new pair changes the sample of a seed in at most one place.
    return sorted(pairs, key=lambda pair: random.Random(f"{arguments.seed} sample {pair}").random())[:arguments.sample]


def command_for(arguments, one):
    return shlex.join([sys.argv[0], "--binaries", arguments.binaries, "--seed", str(arguments.seed),
                       "--stop", one.template.stop, "--only", one.pair])


def run_cases(arguments, cases, base):
    """Returns the exit status."""
    runnable, failures, cpu_seconds = [], [], 0
    for one in cases:
        if lack := one.accident.lacks():
            print(f"skipped: {one.pair} needs {lack}")
        else:
            runnable.append(one)
    work = jobs.run(lambda one, ports: one.run(arguments, base, ports), runnable, arguments.jobs,
                    timeout_s=60 * arguments.patience)
    for one, outcome in work:
        cpu_seconds += outcome.cpu_seconds
        verdict = f"FAILED: {outcome.error}" if outcome.error else outcome.value
        print(f"{one.pair} ({one.template.stop}, {outcome.seconds:.0f} s): {verdict}", flush=True)
        if outcome.error:
            kept = case.keep(one.folder(base), arguments.keep, f"{arguments.seed}-{one.name}")
            failures.append(f"{one.pair}: {outcome.error}\n    logs: {kept}\n    again: {command_for(arguments, one)}")
            print(failures[-1].split("\n")[-1], flush=True)
        jobs.remove(one.folder(base))
    for failure in failures:
        print(f"\nfailed: {failure}")
    print(f"\naccidents: {len(runnable) - len(failures)} passed, {len(failures)} failed, {len(cases) - len(runnable)} skipped "
          f"(seed {arguments.seed}, {cpu_seconds:.0f} CPU s)")
    return 1 if failures else 77 if len(runnable) < len(cases) else 0


def main():
    arguments = parse_arguments()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended by SIGTERM"))
    print(f"seed {arguments.seed}", flush=True)
    base = tempfile.mkdtemp(prefix="accidents-")
    try:
        templates = build_templates(arguments, base)
        possible = targets.pairs(templates)
        selected = select(arguments, sorted(possible))
        if arguments.list:
            for pair in selected:
                print(f"{pair:<80} {' '.join(each.stop for each, _ in possible[pair])}")
            print(f"{len(selected)} pairs")
            return 0
        cases = [case.Case(arguments.seed, pair, possible[pair]) for pair in selected]
        lacks_a_stop = not arguments.stop and len(templates) < len(template.STOPS)
        return run_cases(arguments, cases, base) or (77 if lacks_a_stop else 0)
    except Failed as failed:
        return f"error: {failed}"
    finally:
        jobs.remove(base)


if __name__ == "__main__":
    sys.exit(main())
