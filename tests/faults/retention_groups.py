#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Age deletes nothing that a group in `retention.groups` still needs, whatever fails meanwhile.

Needs libfaketime and strace; without them, the script exits with status 77.
"""

import functools
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import clocks
from confluent_kafka import Consumer, Producer, TopicPartition
from retention_generator import Generator
from retention_site import MB, Case, Site, argument_parser, expect, require, run_cases
from servers import until

SETTINGS = [
    "log.retention.check.interval.ms=200",
    "offsets.retention.check.interval.ms=500",
    "coordinator.session.timeout.ms=3000",
    "group.share.assignment.interval.ms=0",
]


def held_for(group: str) -> dict[str, object]:
    """Each write begins a segment, which is due at once."""
    return {"retention.groups": group, "retention.bytes": MB, "retention.ms": 1, "segment.ms": 1}


def start(site: Site, brokers: int, *settings: str) -> None:
    for node in range(1, brokers + 1):
        broker = site.add_broker([*SETTINGS, *settings])
        broker.command = site.clocks.command(("broker", node), broker.command)
    site.start()


def write(site: Site, topic: str, *values: str, deliver_at: float = 0) -> None:
    producer = Producer(site.client_config())
    producer.list_topics(topic, 30)
    for value in values:
        producer.produce(topic, value, headers={"at": f"{deliver_at:.3f}"} if deliver_at else {})
        require(not producer.flush(60), f"{topic} takes a record")
        # Segments roll by the records' timestamps.
        time.sleep(0.005)


def read(site: Site, arguments: str) -> list[str]:
    return [row["value"] for row in site.ottla(f"consume {arguments}")]


def expect_held(site: Site, topic: str, offset: int, what: str) -> None:
    """Checks the start after broker 1 has emptied a control topic, which its group has read."""
    control = f"control-{len(site.partition_counts)}"
    site.create(control, [[1]], held_for("reader"))
    site.commit("reader", control, 0, 0)
    write(site, control, "read")
    site.commit("reader", control, 0, 1)
    site.until_start(control, 1)
    found = site.partitions(topic)[0]["start_offset"]
    expect(found == offset, f"{what}: {topic} starts at {found}")


def generated(seed: int, site: Site) -> None:
    start(site, 4, "min.insync.replicas=2")
    Generator(site, seed).run()


def quiet_week(site: Site) -> None:
    """All servers stop, and return eight days later. Records and offsets last seven by default."""
    start(site, 1)
    site.create("orders", [[1]], {"retention.groups": "billing", "retention.bytes": MB})
    site.create("plain", [[1]], {})
    for topic in "orders", "plain":
        write(site, topic, "read", "unread")
        for group in "billing", "unnamed":
            site.commit(group, topic, 0, 1)
    site.servers.brokers[1].terminate()
    site.servers.stop()
    for member in site.servers.members.values():
        member.command = site.clocks.command(("broker", 1), member.command)
    site.clocks.shift(("broker", 1), "+8d")
    site.servers.start()
    site.until_healthy()

    def offsets() -> set[tuple[str, str, int]]:
        return {(row["group"], row["topic"], row["offset"]) for row in site.ottla("lag")}

    kept = {("billing", "orders", 1)}
    site.until_start("plain", 2)
    until(lambda: offsets() <= kept, "all other offsets have expired")
    expect(offsets() == kept, "a named group keeps its offset")
    expect_held(site, "orders", 0, "its records stay")
    expect(read(site, "orders --group billing -n 1") == ["unread"], "it continues where it was")
    site.until_start("orders", 2)


def delayed_records(site: Site) -> None:
    start(site, 1)
    site.create("jobs", [[1]], held_for("workers"))
    site.ottla("configs set group workers share.delay.header=at share.auto.offset.reset=earliest")
    write(site, "jobs", "first")
    write(site, "jobs", "delayed", deliver_at=time.time() + 200)
    write(site, "jobs", "last")
    expect_held(site, "jobs", 0, "a queue that has not begun holds everything")
    expect(read(site, "jobs --share workers -n 2") == ["first", "last"], "the due jobs are done")
    site.until_start("jobs", 1)
    expect_held(site, "jobs", 1, "a delayed record outlives retention.ms")
    site.clocks.shift(("broker", 1), "+200")
    expect(read(site, "jobs --share workers -n 1") == ["delayed"], "it is delivered at its time")
    site.clocks.shift(("broker", 1), "+0")
    site.until_start("jobs", 3)


def open_transaction(site: Site) -> None:
    start(site, 1)
    site.create("orders", [[1]], held_for("billing"))
    site.commit("billing", "orders", 0, 0)
    write(site, "orders", "first", "second")
    consumer = Consumer({**site.client_config(), "group.id": "billing"})
    group = consumer.consumer_group_metadata()
    consumer.close()
    producer = Producer({**site.client_config(), "transactional.id": "biller"})
    producer.init_transactions(60)

    def send_offset() -> None:
        producer.begin_transaction()
        producer.send_offsets_to_transaction([TopicPartition("orders", 0, 2)], group, 60)

    send_offset()
    expect_held(site, "orders", 0, "an offset in an open transaction does not count")
    producer.abort_transaction(60)
    expect_held(site, "orders", 0, "an aborted offset does not count")
    send_offset()
    producer.commit_transaction(60)
    site.until_start("orders", 2)


def tiered_topic(site: Site) -> None:
    bucket = Path(site.servers.base, "bucket")
    bucket.mkdir()
    times = "bucket.backup.interval.ms", "bucket.object.ms", "remote.log.manager.task.interval.ms"
    start(site, 1, f"bucket.url={bucket}", *(f"{key}=200" for key in times))
    tiered = {"remote.storage.enable": "true", "local.retention.ms": 1}
    for topic in "orders", "control":
        site.create(topic, [[1]], held_for("billing") | tiered)
        site.commit("billing", topic, 0, 0)
        write(site, topic, "first", "second")
    for topic in "orders", "control":
        until(lambda name=topic: site.partitions(name)[0]["size_bytes"] == 0, f"{topic} is evicted")
    site.commit("billing", "control", 0, 2)
    site.until_start("control", 2)
    values = read(site, "orders --from-beginning --exit-at-end")
    expect(values == ["first", "second"], "evicted records wait in the bucket")
    site.commit("billing", "orders", 0, 2)
    site.until_start("orders", 2)


def silent_coordinator(site: Site) -> None:
    start(site, 2, "offsets.topic.replication.factor=1")
    node = site.coordinator("billing")
    coordinator = site.servers.brokers[node]
    leader = 3 - node
    site.create("orders", [[leader]], held_for("billing") | {"retention.ms": -1})
    write(site, "orders", "read")
    site.commit("billing", "orders", 0, 1)
    coordinator.terminate()
    site.ottla("configs set topic orders retention.ms=1")

    def warns() -> bool:
        page = site.page(leader, "/health")
        return all(word in page for word in ("retention.groups", "orders", "billing"))

    took_s = until(warns, "/health names the group that gets no answer", 45)
    expect(took_s > 10, f"a short absence raises no warning: it came after {took_s:.0f} s")
    expect("retention_held" in site.attempt("cluster health").stdout, "the command warns too")
    expect(site.starts("orders") == {0: 0}, "without an answer, even read records stay")
    coordinator.start()
    site.until_start("orders", 1)
    until(lambda: not warns(), "the warning ends")


def slow_syncs(brokers: int, site: Site) -> None:
    """Each sync of the coordinator takes 2 s, and another group always has a commit under way."""
    start(site, brokers, "offsets.topic.replication.factor=1", "offsets.topic.num.partitions=1")
    node = site.coordinator("billing")
    site.create("orders", [[node % brokers + 1]], held_for("billing") | {"retention.ms": -1})
    write(site, "orders", "read", "unread")
    site.commit("billing", "orders", 0, 1)
    others = [Consumer({**site.client_config(), "group.id": f"other-{n}"}) for n in range(4)]
    calls, pid = "fsync,fdatasync,syncfs", site.servers.brokers[node].process.pid
    delay = ["-e", f"trace={calls}", "-e", f"inject={calls}:delay_enter=2s"]

    def while_committing(condition: Callable[[], bool], what: str) -> None:
        def holds() -> bool:
            for other in others:
                other.commit(offsets=[TopicPartition("orders", 0, 0)], asynchronous=True)
            return condition()

        until(holds, what)

    with subprocess.Popen(["strace", "-fqqo", "/dev/null", *delay, "-p", str(pid)]) as tracer:
        try:
            while_committing(lambda: site.metric("slow_log_dirs") > 0, "the disk is slow")
            site.ottla("configs set topic orders retention.ms=1")
            while_committing(lambda: site.starts("orders") == {0: 1}, "what was read goes")
        finally:
            tracer.kill()
    print("ok: a slow coordinator does not stop retention", flush=True)


def older_broker(earlier: Path, site: Site) -> None:
    site.add_broker()
    old = site.add_broker()
    upgraded = old.command
    old.command = [str(earlier.resolve() / "ottla-broker"), *upgraded[2:]]
    site.start()
    site.create("orders", [[1, 2]], {"retention.bytes": MB})
    changes = {
        "configs set topic orders retention.groups=billing": "retention.groups",
        "configs set topic orders retention.min.ms=1000": "retention.min.ms",
        "topics create a -c retention.groups=billing -c retention.bytes=1GiB": "retention.groups",
        "topics create b -c retention.min.ms=1000": "retention.min.ms",
    }
    # A request goes to the controller or to the first broker, so each version gets both roles.
    for other in old, site.servers.brokers[1]:
        other.terminate()
        other.start()
        site.until_healthy()
        for line, key in changes.items():
            done = site.attempt(line)
            expect(done.returncode and key in done.stderr, f"`{line}` fails: {done.stderr.strip()}")
        site.addresses.reverse()
    old.terminate()
    old.command = upgraded
    old.start()
    site.until_healthy()
    for line in changes:
        site.ottla(line)
    print("ok: both configs are accepted after the upgrade", flush=True)


CASES: dict[str, Case] = {
    "quiet-week": quiet_week,
    "delayed-records": delayed_records,
    "open-transaction": open_transaction,
    "tiered-topic": tiered_topic,
    "silent-coordinator": silent_coordinator,
    "slow-syncs": functools.partial(slow_syncs, 2),
    "slow-syncs-alone": functools.partial(slow_syncs, 1),
    "seed-1": functools.partial(generated, 1),
    "seed-2": functools.partial(generated, 2),
}


def main() -> None:
    parser = argument_parser(__doc__, CASES)
    parser.add_argument("--seed", type=int, action="append", help="run only the generator")
    parser.add_argument(
        "--earlier", type=Path, help="run only the upgrade from the `ottla-broker` in this folder"
    )
    options = parser.parse_args()
    cases = {name: CASES[name] for name in options.case or ()}
    cases |= {f"seed-{seed}": functools.partial(generated, seed) for seed in options.seed or ()}
    if options.earlier:
        cases = {"older-broker": functools.partial(older_broker, options.earlier)}
    elif not (clocks.library() and shutil.which("strace")):
        print("skipped: needs libfaketime and strace")
        sys.exit(77)
    run_cases("retention-groups", options.binaries, cases or CASES)


if __name__ == "__main__":
    main()
