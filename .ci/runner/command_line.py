"""Turns the arguments of `.ci/run` into a list of steps, and runs them."""

import argparse
import fcntl
import io
import math
import os
import random
import signal
import sys
import time
from pathlib import Path

from . import gate, needs, results, slow, steps, tools
from .checkout import RESULTS, Checkout, Watch
from .lanes import Lanes
from .needs import Lacks
from .steps import Refusal, Step, Table

DESCRIPTION = """\
Without arguments, runs the gate, which every change must pass: format and lints; the README's test command; then real
clients, crashes and simulations on the programs that the tests have built. It stops at the first red step. After a pass
on a clean tree, target/gate-passed has the commit's ID.

All other steps are slow. They run on optimized programs and with new seeds, and .ci/results.tsv has the newest result
of each. Ctrl-C stops them; the next run continues with those whose last pass is oldest."""

EPILOG = """\
variables:
  OTTLA_BINARIES  a folder of built programs, which named and slow steps then use; no result is recorded
  SUITES_DIR      the folder for downloads and builds of foreign code (default: target/suites)

The gate needs Linux, Rust, a C compiler and Python 3.11 with venv; the slow steps also a C++ compiler and micromamba.
It installs the rest with apt-get, which needs root. The steps' output is kept in target/ci/logs.

Some slow steps also need jars (a JDK and mvn), npm, go, a browser or docker; --list shows which. They are skipped if a
program for that is missing, or if --without names the need. A download that fails is an error."""


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog=".ci/run", description=DESCRIPTION, epilog=EPILOG, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("steps", nargs="*", metavar="STEP", help="run only these steps; * matches any text")
    kind = parser.add_mutually_exclusive_group()
    kind.add_argument("--phase", type=int, choices=(1, 2, 3), help="run only this phase of the gate")
    kind.add_argument("--slow", action="store_true", help="run the slow steps that have not passed on this commit")
    kind.add_argument("--changed", action="store_true", help="run the slow steps that watch a changed file")
    parser.add_argument(
        "--since", metavar="COMMIT", help="for --changed (default: where this branch left its upstream, or else HEAD)"
    )
    parser.add_argument("--minutes", type=float, metavar="N", help="for --slow and --changed: stop after this time")
    parser.add_argument("--seed", type=int, metavar="N", help="repeat the random choices of an earlier run")
    parser.add_argument(
        "--without", action="append", default=[], metavar="NEEDS", help="skip the slow steps with these needs, as in jars,npm,go"
    )
    parser.add_argument("--list", action="store_true", help="print all steps, or those that the other arguments select")
    arguments = parser.parse_intermixed_args()
    if arguments.since is not None and not arguments.changed:
        parser.error("--since needs --changed")
    if arguments.minutes is not None and not (arguments.minutes > 0 and (arguments.slow or arguments.changed)):
        parser.error("--minutes needs a number above 0, and --slow or --changed")
    if arguments.seed is not None and not 0 <= arguments.seed < 1 << 31:
        parser.error("--seed needs a number from 0 to 2147483647")
    if arguments.list and (arguments.seed is not None or arguments.minutes is not None):
        parser.error("--list runs nothing, so it takes neither --seed nor --minutes")
    return arguments


def select(arguments: argparse.Namespace, table: Table, checkout: Checkout) -> list[Step]:
    patterns = arguments.steps or ["*"]
    if arguments.phase:
        return steps.matching([step for step in table.gate if step.phase == arguments.phase], patterns)
    if not arguments.slow and not arguments.changed:
        is_all = arguments.steps or arguments.list
        return steps.matching(table.gate + table.setup + table.slow if is_all else table.gate, patterns)
    chosen = steps.matching(table.slow, patterns)
    if arguments.changed:
        base = checkout.base() if arguments.since is None else arguments.since
        if base is None:
            raise Refusal("all is committed and this branch has no upstream; name the commit before your work with --since")
        files = checkout.changed_since(base)
        if files is None:
            raise Refusal(f"git does not know the commit {base}")
        chosen = [step for step in chosen if step.is_touched_by(files)]
        advice = "; --since names another commit" if arguments.since is None else ""
        print(f"{len(files)} files differ from {base}, and {len(chosen)} steps watch them{advice}", file=sys.stderr)
    due = slow.due(chosen, results.read(checkout.top / RESULTS, table.slow), checkout, arguments.changed)
    if len(due) < len(chosen):
        print(f"{len(chosen) - len(due)} steps have passed on these files already", file=sys.stderr)
    return due


def print_list(chosen: list[Step], table: Table, lacks: Lacks) -> None:
    for step in chosen:
        kind = f"phase {step.phase}" if step.phase else "slow" if step in table.slow else "setup"
        cause = lacks.cause_of_skip(step)
        action = f"(skipped, {cause})" if cause else step.run
        print(f"{kind:<8} {step.name:<24} {step.limit_s:>5} s  {','.join(step.needs) or '-':<16} {action}")


def given_programs() -> Path | None:
    folder = os.environ.get("OTTLA_BINARIES")
    if folder and not Path(folder, "ottla").is_file():
        raise Refusal(f"OTTLA_BINARIES must name a folder with the program ottla, such as target/debug, not {folder}")
    return Path(folder).resolve() if folder else None


def stop_on_signals(lanes: Lanes) -> list[int]:
    """Returns a list that gets the signals as they arrive."""
    received = []

    def stop(number: int, _frame: object) -> None:
        received.append(number)
        lanes.deadline = -math.inf

    # SIGINT always gets a handler: the steps would inherit that it is ignored. SIGHUP stays ignored under nohup.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, stop)
    return received


def run(arguments: argparse.Namespace, chosen: list[Step], table: Table, checkout: Checkout, lacks: Lacks) -> int:
    began, given = time.monotonic(), given_programs()
    is_whole_gate = not (arguments.steps or arguments.phase or arguments.slow or arguments.changed)
    if is_whole_gate and (given or arguments.seed is not None):
        raise Refusal("the whole gate builds its own programs and has a fixed seed; name steps or a phase")
    target = checkout.top / os.environ.get("CARGO_TARGET_DIR", "target")
    logs, passed = target / "ci/logs", target / "gate-passed"
    logs.mkdir(parents=True, exist_ok=True)
    with (target / "ci/lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Refusal("another .ci/run is running in this checkout") from None
        watch = Watch(checkout)
        if is_whole_gate:
            passed.unlink(missing_ok=True)
        lanes = Lanes(checkout.top, logs, tools.prepare(table.rust), began + 60 * (arguments.minutes or math.inf))
        signals, is_green = stop_on_signals(lanes), True
        if in_gate := [step for step in chosen if step.phase]:
            in_gate = gate.with_prerequisites(in_gate, table, given is not None)
            seed = gate.SEED if arguments.seed is None else arguments.seed
            is_green = gate.run(in_gate, lanes, given or target / "debug", seed, watch)
        if others := [step for step in chosen if not step.phase]:
            seed = random.randrange(1, 1 << 30) if arguments.seed is None else arguments.seed
            print(f"seed {seed}")
            is_green &= slow.SlowRun(table, checkout, lanes, lacks, seed, given or target / "ci/bin", not given).run(others)
        if is_whole_gate or others:
            print("", *results.summary(checkout.top / RESULTS, table.slow), sep="\n")
        if is_whole_gate and is_green:
            if watch.is_clean:
                passed.write_text(f"{watch.commit}\n")
            else:
                print("target/gate-passed is not written: the working tree was not that of one commit")
    ended = [outcome.result for outcome in lanes.outcomes]
    counts = ", ".join(f"{ended.count(result)} {result}" for result in ("passed", "failed", "skipped"))
    verdict = "stopped" if signals else "RED" if not is_green else "time is up" if lanes.seconds_left() <= 0 else "done"
    print(f"{verdict} after {(time.monotonic() - began) / 60:.1f} min\nsteps: {counts}")
    return 128 + signals[0] if signals else int(not is_green)


def main() -> int:
    arguments, checkout = parse(), Checkout(Path(__file__).resolve().parents[2])
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True, errors="replace")
    try:
        table = steps.read(checkout.top)
        lacks = needs.find(table, arguments.without)
        chosen = select(arguments, table, checkout)
        if arguments.without and chosen and all(step.phase for step in chosen):
            raise Refusal("--without is for slow steps: the gate needs none of these")
        if arguments.list:
            print_list(chosen, table, lacks)
            return 0
        return run(arguments, chosen, table, checkout, lacks) if chosen else 0
    except BrokenPipeError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return 128 + signal.SIGPIPE
    except Refusal as refusal:
        print(f".ci/run: {refusal}", file=sys.stderr)
        return 2
