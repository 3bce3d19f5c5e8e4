#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Injects faults into three brokers under load and checks every acknowledged record.

usage: brokers.py [--binaries FOLDER] [--cells NAME…] [--rounds N] [--seed N] [--outage SECONDS] [--busy]
                  [--patient] [--secure] [--keep FOLDER] [--list]

FOLDER holds `ottla`, `ottla-broker`, `ottla-coordinator` and `replication-load` (a target folder). Three
coordinators and three brokers run as processes, each in its own network namespace where possible
(`servers/network.py`). The topic has three replicas and min.insync.replicas=2. Idempotent producers write unique
values with acks=all, and consumers read all the time.

A cell is one kind of fault (`cells/`, listed by `--list`). It is injected `--rounds` times; after each
round all processes must run and every replica must be back in sync, and once `ottla cluster health` passes,
all records must be readable and every partition must take writes (`audit.py`). In the end all records are read and
checked (`tests/harness/history/records.rs`, `readings.rs`), everything is killed, restarted and read once
more, and the replicas' logs are compared byte for byte.

In the cells `transactions-…`, real clients run transactions instead (`transactions/`).

Network namespaces need root and iproute2; power cuts and disk faults need root and loop devices. Cells
whose requirements are missing are skipped and reported as such, and the exit status is 77.
"""

import argparse
import contextlib
import os
import random
import shutil
import statistics
import sys
import tempfile
import traceback

import clocks
import transactions
from servers import network
from servers import power_cut
from audit import Audit
from cells import CELLS
from servers import Failed, until
from servers.cluster import NODES, PARTITIONS, TOPIC, Cluster
from servers.load import Load

PLACES = [(kind, node) for kind in ("coordinator", "broker") for node in NODES]
# With --patient: a broker that waits for a processor must not lose its session or its place in the ISR.
PATIENT = {"coordinator.session.timeout.ms": 6000, "replica.lag.time.max.ms": 9000}
DISK_SIZE = 256 << 20
HEAD = ["fault", "rounds", "acknowledged", "lost", "duplicated", "out of order", "anomalies",
        "replicas that differ", "gap, median ms", "gap, longest ms", "new leader, median s",
        "all in sync, median s"]


def build(cell, arguments, stack):
    """Starts a cluster with a topic for a cell."""
    base = stack.enter_context(tempfile.TemporaryDirectory(prefix="faults-brokers-"))
    net = {"network": lambda: network.best(PLACES), "clocks": lambda: clocks.Clocks(base)}.get(
        cell.needs, network.Loopback)()
    stack.callback(net.close)
    disks = {}
    for kind, node in PLACES if cell.needs == "disks" else []:
        folder = os.path.join(base, f"disk-{kind}-{node}")
        os.mkdir(folder)
        disks[kind, node] = power_cut.Disk(folder, DISK_SIZE)
        stack.callback(disks[kind, node].close)
    cluster = Cluster(arguments.binaries, base, net, disks, arguments.secure, PATIENT if arguments.patient else None)
    cluster.outage_s = arguments.outage
    if arguments.keep:
        os.makedirs(arguments.keep, exist_ok=True)
        kept = os.path.join(arguments.keep, f"{arguments.name}.log")
        stack.callback(lambda: shutil.copy(cluster.log_path, kept))
    stack.callback(cluster.stop)
    cluster.start()
    try:
        until(lambda: cluster.are_registered(3), "all brokers are registered")
    except Failed as failed:
        raise Failed(f"{failed}; {cluster.ended()}") from None
    durability = ["--config", "acks.all.durability=page-cache"] if cell.may_lose else []
    cluster.retry("topics", "create", TOPIC, "--partitions", str(PARTITIONS), "--if-not-exists",
                      "--replication-factor", "3", "--config", "min.insync.replicas=2", *durability)
    until(cluster.is_whole, "all replicas of the topic are in sync")
    return cluster


def head_of(cell):
    return transactions.HEAD if cell.has_transactions else HEAD


def run_cell(name, cell, arguments):
    """Runs one cell in a cluster of its own. Returns the row of the table and the list of problems."""
    random.seed(f"{arguments.seed} {name}")
    wrong = []
    with contextlib.ExitStack() as stack:
        cluster = build(cell, arguments, stack)
        if cell.has_transactions:
            return transactions.run(name, cell, cluster, arguments.rounds)
        load = Load(cluster)
        stack.callback(load.end)
        audit = Audit(cluster, lambda: load.request("mark")["acknowledged"], cell.may_lose)
        gaps, reading_gaps, healed, leaders, before = [], [], [], [], 0
        for number in range(arguments.rounds):
            until(lambda: load.request("mark")["acknowledged"] > before, "records are acknowledged")
            took = cell.inject(cluster)
            leaders += [took] if took is not None else []
            healed.append(cluster.heals() + load.goes_on())
            mark = load.request("mark")
            gaps.append(mark["longest_gap_ms"])
            reading_gaps.append(mark["longest_reading_gap_ms"])
            before = mark["acknowledged"]
            audit.check_round()
        written, verdict = load.request("stop"), load.request("check")
        audit.check_end()
        cluster.stop()
        cluster.start()
        cluster.heals()
        again = load.request("check")
        for broker in cluster.brokers.values():
            broker.terminate()
        differing = cluster.differing()
        wrong += [f"unexpected log line: {line}" for line in cluster.complaints(cell.may_say)]
    is_good = verdict["is_good"] and again["is_good"]
    if not is_good and not cell.may_lose:
        wrong.append(f"records are wrong: {verdict}; after a restart of everything: {again}")
    for what, longest in ("writes", max(gaps)), ("reads", max(reading_gaps)):
        gap_max_ms = (cell.gap_max_ms or float("inf")) * (10 if arguments.busy else 1)
        if longest > gap_max_ms:
            wrong.append(f"no {what} for {longest:,.0f} ms (limit {gap_max_ms:,} ms)")
    if differing:
        wrong.append(f"the replicas of {differing} partitions have different logs")
    row = [name, arguments.rounds, f"{written['acknowledged']:,}",
           max(each["missing"] + each["changed"] for each in (verdict, again)),
           max(each["duplicated"] for each in (verdict, again)),
           max(each["out_of_order"] for each in (verdict, again)),
           max(each["anomalies"] for each in (verdict, again)), differing,
           f"{statistics.median(gaps):,.0f}", f"{max(gaps):,.0f}",
           f"{statistics.median(leaders):.1f}" if leaders else "",
           f"{statistics.median(healed):.1f}"]
    return row, wrong


def print_row(row):
    print(f"| {' | '.join(map(str, row))} |", flush=True)


def why_not(cell):
    """The requirement of a cell that this machine does not meet, if any."""
    if cell.needs == "disks" and not power_cut.is_possible():
        return "needs root, mkfs.ext4 and loop devices"
    if cell.needs == "clocks" and not clocks.library():
        return "needs libfaketime (Debian's package faketime)"
    if cell.needs == "network":
        probe = network.best(PLACES)
        probe.close()
        if not probe.can_be_cut:
            return "needs root and network namespaces"
    return None


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--binaries", default="target/release", metavar="FOLDER",
                        help="folder with ottla, ottla-broker, ottla-coordinator and replication-load "
                             "(default: %(default)s)")
    parser.add_argument("--cells", "--cell", nargs="*", choices=CELLS, default=list(CELLS), metavar="NAME",
                        help="run only these cells; --list shows them (default: all)")
    parser.add_argument("--rounds", type=int, default=10, metavar="N",
                        help="how often each fault is injected (default: %(default)s)")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 30), metavar="N",
                        help="repeats the random choices of an earlier run")
    parser.add_argument("--outage", type=float, default=60, metavar="SECONDS",
                        help="how long the coordinators have no majority in the cell no-majority "
                             "(default: %(default)s)")
    parser.add_argument("--busy", action="store_true",
                        help="allow gaps ten times as long, for a machine that does other work")
    parser.add_argument("--patient", action="store_true",
                        help="give the brokers timeouts three times as long, for unoptimized programs; short faults then "
                             "cause no election")
    parser.add_argument("--secure", action="store_true",
                        help="use TLS, logins and an authorizer, as `ottla secure init` sets them up")
    parser.add_argument("--keep", metavar="FOLDER", help="write the servers' logs to this folder")
    parser.add_argument("--list", action="store_true", help="list the cells and exit")
    arguments = parser.parse_args()
    if arguments.list:
        for name, cell in CELLS.items():
            print(f"{name:<25} {cell.inject.__doc__}")
        return
    print(f"seed {arguments.seed}")
    passed, left_out, broken, head = 0, [], [], None
    for name in arguments.cells:
        cell, arguments.name = CELLS[name], name
        reason = why_not(cell)
        if reason:
            left_out.append(f"{name}: {reason}")
            continue
        if head != head_of(cell):
            head = head_of(cell)
            print()
            print_row(head)
            print_row(["---"] * len(head))
        try:
            row, wrong = run_cell(name, cell, arguments)
            print_row(row)
        except Failed as failed:
            wrong = [str(failed)]
        except Exception:  # Run the other cells too and report this one at the end.
            wrong = [traceback.format_exc()]
        passed += not wrong
        broken += [f"{name}: {each}" for each in wrong]
    print()
    for each in left_out:
        print(f"skipped: {each}")
    for each in broken:
        print(f"failed: {each}")
    failed = len(arguments.cells) - len(left_out) - passed
    print(f"brokers: {passed} passed, {failed} failed")
    sys.exit(1 if failed else 77 if left_out else 0)


if __name__ == "__main__":
    main()
