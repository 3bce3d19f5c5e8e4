#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Runs servers on imitations of network shares: they work, or say what is missing. usage: shares.py FOLDER [CASE…]"""

import fcntl
import json
import sys
from pathlib import Path
from typing import BinaryIO

from confluent_kafka import Producer
from servers import Process, until
from servers.machines import SKIPPED, Site, has_logged, run_cases
from servers.shares import Limit, mount

TIMEOUT_S = 90
SETTINGS = {"offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1, "log.cleaner.backoff.ms": 100}
REASSIGN = "bin/kafka-reassign-partitions.sh --bootstrap-server 127.0.0.1:9092"
CONSUME = "consume {} --from-beginning --exit-at-end --committed"


def coordinator_line(folder: Path, port: int = 2181) -> str:
    return f"coordinator serve --dir {folder} --listen 127.0.0.1:{port}"


def broker_line(folders: str | Path, port: int = 9092) -> str:
    return f"broker --id 1 --listen 127.0.0.1:{port} --coordinators 127.0.0.1:2181 --override log.dirs={folders}"


def start(site: Site, share: Path) -> list[Process]:
    coordinator = site.here.serve("coordinator", coordinator_line(share / "coordinator"))
    return [coordinator, site.here.serve("broker", broker_line(f"{share}/one,{share}/two"), SETTINGS)]


def is_locked_for_kafka(path: Path) -> bool:
    with path.open("a") as file:
        try:
            fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False


def check_locks(site: Site, share: Path) -> None:
    servers = start(site, share)
    for line in coordinator_line(share / "coordinator", 2182), broker_line(share / "one", 9093):
        assert "in use" in site.here.attempt(line).stderr, line
    assert is_locked_for_kafka(share / "one/.lock")
    servers[1].terminate()
    with (share / "one/.lock").open("a") as file:
        fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        assert "in use" in site.here.attempt(broker_line(share / "one")).stderr, "Kafka has the directory"


def locks_exclude_on_a_local_disk(site: Site) -> None:
    check_locks(site, Path.cwd())
    with Path("one/.lock").open("a") as file:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        assert "in use" in site.here.attempt(broker_line("one")).stderr, "a build that takes only this lock has the directory"


def locks_exclude_on_nfs(site: Site) -> None:
    check_locks(site, mount("share", Limit.NFS))


def fill(topic: str) -> list[str]:
    """Writes several segments, with an aborted transaction. Returns the committed values."""
    producer, values = Producer({"bootstrap.servers": "127.0.0.1:9092", "transactional.id": topic}), []
    producer.init_transactions(TIMEOUT_S)
    for number in range(6):
        producer.begin_transaction()
        value = f"{number}".ljust(600_000, "x")
        producer.produce(topic, value.encode(), f"{number}".encode(), partition=0)
        assert producer.flush(TIMEOUT_S) == 0
        if number == 2:
            producer.abort_transaction(TIMEOUT_S)
        else:
            producer.commit_transaction(TIMEOUT_S)
            values.append(value)
    return values


def begin_move(site: Site, share: Path, throttle: str = "") -> tuple[Path, Path]:
    """Moves the first partition to the other log directory. Returns the old folder and the new one."""
    [old] = share.glob("*/orders-0")
    new = share / ("two" if old.parent.name == "one" else "one")
    plan = {"version": 1, "partitions": [{"topic": "orders", "partition": 0, "replicas": [1], "log_dirs": [str(new)]}]}
    Path("plan.json").write_text(json.dumps(plan))
    if not Path("bin").exists():
        site.here.ottla("kafka-links bin")
    site.here.run(f"{REASSIGN} --reassignment-json-file plan.json --execute {throttle}")
    return old, new / "orders-0"


def move(site: Site, share: Path) -> Path:
    old, new = begin_move(site, share)
    until(new.exists, "the log has moved")
    return old


def segment_of(folder: Path) -> BinaryIO:
    """While it is open, the folder cannot be renamed."""
    return min(folder.glob("*.log")).open("rb")


def live_through(site: Site, share: Path) -> None:
    """All that renames or removes the folder of a log, and a crash."""
    servers, ottla = start(site, share), site.here.ottla
    ottla("topics create orders --partitions 2 --config segment.bytes=1048576 --config key.index.enable=true")
    values = fill("orders")
    assert ottla(CONSUME.format("orders")).split() == values

    ottla("topics delete orders")
    until(lambda: not list(share.glob("*/orders-*")), "the logs are in the trash")
    ottla("topics restore orders")
    assert ottla(CONSUME.format("orders")).split() == values

    for _ in range(2):
        old = move(site, share)
        until(lambda old=old: not old.exists(), "the old log is gone")
        assert ottla(CONSUME.format("orders")).split() == values

    for server in reversed(servers):
        assert not has_logged(server, " ERROR ")
        server.kill()
    start(site, share)
    assert ottla(CONSUME.format("orders")).split() == values
    ottla("topics delete orders --purge")
    ottla("produce orders", "new\n")
    assert ottla(CONSUME.format("orders")) == "new\n"
    ottla("cluster health --wait")


def a_broker_works_on_nfs(site: Site) -> None:
    live_through(site, mount("share", Limit.NFS))


def a_broker_works_on_smb(site: Site) -> None:
    live_through(site, mount("share", Limit.SMB))


def a_deletion_on_smb_waits_for_an_open_file(site: Site) -> None:
    """As a virus scanner or a backup program would have it."""
    share = mount("share", Limit.SMB)
    _, broker = start(site, share)
    site.here.ottla("topics create orders --partitions 2")
    values = fill("orders")
    with next(share.glob("*/orders-0/*.log")).open("rb"):
        site.here.ottla("topics delete orders")
        until(lambda: has_logged(broker, "does not rename such a directory"), "the broker says why it waits")
        site.here.ottla("produce other", "one\n")
        assert "may have one" in site.here.attempt("topics restore orders").stderr
        broker.kill()
    broker.start()
    until(lambda: not list(share.glob("*/orders-*")), "the logs are in the trash")
    site.here.ottla("topics restore orders")
    assert site.here.ottla(CONSUME.format("orders")).split() == values


def a_move_on_smb_leaves_no_old_log_behind(site: Site) -> None:
    share = mount("share", Limit.SMB)
    _, broker = start(site, share)
    site.here.ottla("topics create orders")
    values = [*fill("orders"), "later"]
    with next(share.glob("*/orders-0/*.log")).open("rb"):
        old = move(site, share)
        site.here.ottla("produce orders", "later\n")
    until(lambda: not old.exists(), "the old log is gone")
    until(lambda: not list(share.glob("*/orders-0/replaces-the-log")), "the new log has lost its mark")
    site.here.ottla("topics delete orders")
    site.here.ottla("topics restore orders")
    assert site.here.ottla(CONSUME.format("orders")).split() == values
    move(site, share)
    broker.terminate()
    broker.start()
    site.here.ottla("cluster health --wait")
    assert site.here.ottla(CONSUME.format("orders")).split() == values


def move_while_read(site: Site, share: Path, record: str) -> BinaryIO:
    """Returns the open file that keeps the old log in its place. The new log gets a further record."""
    reader = segment_of(next(share.glob("*/orders-0")))
    move(site, share)
    site.here.ottla("produce orders", f"{record}\n")
    return reader


def a_deletion_waits_behind_a_move(site: Site) -> None:
    share = mount("share", Limit.SMB)
    _, broker = start(site, share)
    site.here.ottla("produce orders", "before\n")
    with move_while_read(site, share, "after"):
        site.here.ottla("topics delete orders")
        broker.kill()
    broker.start()
    until(lambda: not list(share.glob("*/orders-*")), "the logs are gone")
    until(lambda: site.here.attempt("topics restore orders").returncode == 0, "the topic is restored")
    assert site.here.ottla(CONSUME.format("orders")).split() == ["before", "after"]


def a_restored_log_has_no_mark(site: Site) -> None:
    share = mount("share", Limit.SMB)
    start(site, share)
    site.here.ottla("produce orders", "before\n")
    with move_while_read(site, share, "after"):
        site.here.ottla("topics delete orders")
    until(lambda: site.here.attempt("topics restore orders").returncode == 0, "the topic is restored")
    assert site.here.ottla(CONSUME.format("orders")).split() == ["before", "after"]
    assert not list(share.glob("*/orders-0/replaces-the-log"))


def the_newest_log_survives_moves_that_wait(site: Site) -> None:
    """Whichever directory is read first at the start."""
    share = mount("share", Limit.SMB)
    _, broker = start(site, share)
    values = ["first"]
    site.here.ottla("produce orders", "first\n")
    for moves in 2, 3:
        for moves_left in reversed(range(moves)):
            until(lambda: len(list(share.glob("*/orders-0"))) == 1, "the old log is gone")
            values.append(f"value-{len(values)}")
            with move_while_read(site, share, values[-1]):
                if moves_left == 0:
                    broker.kill()
        broker.start()
        site.here.ottla("cluster health --wait")
        assert site.here.ottla(CONSUME.format("orders")).split() == values


def a_copy_that_cannot_take_its_name_still_counts(site: Site) -> None:
    share = mount("share", Limit.SMB)
    _, broker = start(site, share)
    site.here.ottla("topics create orders")
    values = fill("orders")
    old, _ = begin_move(site, share, "--replica-alter-log-dirs-throttle 300000")
    until(lambda: list(share.glob("*/orders-0.*-future/*.log")), "the copy is begun")
    with segment_of(old), segment_of(next(share.glob("*/orders-0.*-future"))):
        until(lambda: has_logged(broker, "offline"), "the copy's directory goes offline")
    until(lambda: not old.exists(), "the old log is gone")
    broker.kill()
    broker.start()
    site.here.ottla("cluster health --wait")
    assert site.here.ottla(CONSUME.format("orders")).split() == values


def a_purge_on_nfs_ends_when_the_last_file_is_closed(site: Site) -> None:
    share = mount("share", Limit.NFS)
    _, broker = start(site, share)
    site.here.ottla("produce orders", "one\n")
    with next(share.glob("*/orders-0/*.log")).open("rb"):
        site.here.ottla("topics delete orders")
        site.here.ottla("topics delete orders --purge")
        until(lambda: has_logged(broker, "cannot remove an entry of the trash"), "the removal fails")
    until(lambda: not list(share.rglob("orders-0")), "the folder is removed")


def an_unsuitable_volume_is_refused_with_its_reason(site: Site) -> None:
    site.here.serve("coordinator", coordinator_line(Path("local")))
    for limit, reason in (Limit.NO_LOCKS, "has no file locks"), (Limit.NO_FOLDER_SYNC, "cannot fsync a directory"):
        share = mount(f"share-{limit.value}", limit)
        # The second attempts find their directories.
        for line in 2 * [coordinator_line(share / "coordinator", 2182), broker_line(share / "broker")]:
            refused = site.here.attempt(line)
            assert refused.returncode != 0, line
            assert reason in refused.stderr.splitlines()[-1], refused.stderr


if __name__ == "__main__":
    if not Path("/dev/fuse").exists():
        print("skipped: needs /dev/fuse")
        sys.exit(SKIPPED)
    sys.exit(
        run_cases(
            locks_exclude_on_a_local_disk,
            locks_exclude_on_nfs,
            a_broker_works_on_nfs,
            a_broker_works_on_smb,
            a_deletion_on_smb_waits_for_an_open_file,
            a_move_on_smb_leaves_no_old_log_behind,
            a_deletion_waits_behind_a_move,
            a_restored_log_has_no_mark,
            the_newest_log_survives_moves_that_wait,
            a_copy_that_cannot_take_its_name_still_counts,
            a_purge_on_nfs_ends_when_the_last_file_is_closed,
            an_unsuitable_volume_is_refused_with_its_reason,
        )
    )
