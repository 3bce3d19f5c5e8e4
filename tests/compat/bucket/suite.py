"""The parts of the suite; see run.sh."""

import argparse
import concurrent.futures
import contextlib
import itertools
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time

from confluent_kafka import Consumer, Producer, TopicPartition

from rig import PATIENCE_S, TIERED, Load, Rig, expect
from servers import Failed, until
import large
import limits
import odd_stores
import recovery
import stores
import web_identity
import with_kafka

LOSS_MAX_S = 10
# Each with the share of the requests that it hits.
FAULTS = [("fail", 1), ("lose", 0.4), ("stall", 1), ("cut", 0.4), ("corrupt", 0.4)]


def access(arguments, base):
    """Wrong settings get a message that names them."""
    with Rig(arguments.ottla, base, 1) as rig:
        rig.minio.start()
        rig.ottla("bucket", "check")
        for setting, words in [("bucket.s3.secret.access.key=wrong-secret", "the secret key is wrong"),
                               ("bucket.s3.access.key.id=nobody", "does not know the access key"),
                               ("bucket.url=s3://absent", "the bucket does not exist"),
                               ("bucket.url=s3:/records", "expected s3://BUCKET/PREFIX"),
                               ("bucket.s3.endpoint=http://127.0.0.1:99999", "http(s)://HOST:PORT")]:
            done = rig.run("bucket", "check", "--override", setting)
            expect(done.returncode == 1 and words in done.stderr, f"{setting}: {done.stderr}")
            expect("wrong-secret" not in done.stderr, "the secret is printed")
        # A bucket that hangs stops neither a start nor a stop, and does not pass for one that works.
        rig.minio.proxy.fault = "stall"
        rig.start()
        expect(rig.run("bucket", "status").returncode == 1, "a cluster that has no backup yet seems to be fine")
        rig.brokers[1].terminate()


def disturbed(rig, read):
    """What a reader gets that finds empty caches, meets each fault in turn, and loses a broker."""
    for broker in rig.brokers.values():
        broker.terminate()
        rig.start()
    proxy = rig.minio.proxy
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        proxy.fault, proxy.share = FAULTS[0]
        reading = pool.submit(read)
        for proxy.fault, proxy.share in FAULTS:
            goal = proxy.ranges + 3 - 2 * (proxy.fault == "stall")
            until(lambda: proxy.ranges >= goal or reading.done(), "the reader meets a fault", PATIENCE_S, pause_s=0.005)
        rig.brokers[1].kill()
        proxy.fault = None
        rig.start()
        return reading.result()


def wake_a_deposed_leader(rig, load, victim):
    """It freezes in the middle of its uploads, and continues them when its successors have made their own."""
    rig.minio.proxy.fault, rig.minio.proxy.share = "stall", 1
    load.until_written(300)
    victim.pause()
    rig.minio.proxy.fault = None
    until(lambda: len(rig.ottla("coordinator", "ls", "/brokers/ids", "--coordinators", rig.coordinators).split()) == 2,
          "the session has expired", PATIENCE_S)
    load.until_written(1500)
    victim.signal(signal.SIGCONT)
    rig.start()


def faults(arguments, base):
    """The clients read every record once, while brokers are killed or frozen and the bucket misbehaves."""
    with Rig(arguments.ottla, base) as rig:
        rig.start()
        rig.create("tiered", 3, TIERED)
        load, proxy = Load(rig, ["tiered"], 3), rig.minio.proxy
        for turn, (fault, share) in zip(range(arguments.rounds), itertools.cycle(FAULTS)):
            load.until_written(300)
            proxy.fault, proxy.share = fault, share
            load.until_written(300)
            victim = rig.brokers[turn % 3 + 1]
            victim.kill()
            if turn % 3 == 2:
                shutil.rmtree(victim.folder)
            # It starts although the bucket may be down.
            rig.start_during_outage()
            load.until_written(100)
            proxy.fault = None
            if turn % 4 == 3:
                wake_a_deposed_leader(rig, load, victim)
        load.finish()
        rig.until_evicted("tiered")
        until(lambda: json.loads(rig.ottla("topics", "describe", "tiered", "--offsets", "--json")).get("bucket_bytes"),
              "the description has the size in the bucket")

        # The newest records stay on the disks.
        rig.ottla("configs", "set", "topic", "tiered", "local.retention.ms=3600000")
        later = Load(rig, ["tiered"], 3, "later")
        later.until_written(200)
        later.finish()
        until(lambda: rig.status().get("topics", {}).get("tiered", {}).get("local_bytes"), "both tiers have records")

        values = disturbed(rig, lambda: rig.read("tiered", 3))
        expect(all(each.check("tiered", values, "librdkafka") is None for each in (load, later)), "librdkafka misses records")
        if arguments.java:
            of_java = disturbed(rig, lambda: rig.read_with_java("tiered", len(values)))
            expect(sorted(of_java) == sorted(values), "Kafka's consumer reads other records")
        wanted = min(load.acknowledged["tiered"], key=load.acknowledged["tiered"].get)
        expect(wanted in rig.ottla("search", "tiered", f'"{wanted} "'), "a search misses an evicted record")
        rig.ottla("configs", "set", "group", "queue", "share.auto.offset.reset=earliest", "share.isolation.level=read_committed")
        queued = rig.ottla("consume", "tiered", "--share", "queue", "--max-records", len(values)).split()
        expect(sorted(queued) == sorted(values), "a share group gets other records")
        rig.ottla("bucket", "verify", "--deep")
        rig.expect_no_crash()
        print(f"  {len(values)} records, {len(load.aborted)} aborted ones; requests: {dict(proxy.requests)}")


def restore(arguments, base):
    """With default intervals and under load, all folders of brokers and coordinators are deleted."""
    with Rig(arguments.ottla, base, settings=[]) as rig:
        rig.start()
        rig.create("tiered", 2, TIERED)
        rig.create("plain", 2, ["retention.ms=123456789"])
        rig.ottla("users", "set", "alice", "--password-stdin", "--iterations", "4096", text="not a secret\n")
        load = Load(rig, ["tiered", "plain"], 2)
        group = {"bootstrap.servers": rig.bootstrap, "group.id": "billing", "auto.offset.reset": "earliest", "log_level": 2,
                 "enable.auto.commit": False}
        member, began = Consumer(group), time.time()
        member.subscribe(["plain"])
        # For each commit, its time and the values that the group had finished then.
        finished, commits = set(), []
        while len(commits) < 5 or time.time() < began + 2.5 * LOSS_MAX_S:
            if records := [record for record in member.consume(1000, 0.5) if not record.error()]:
                finished.update(record.value().decode().strip() for record in records)
                member.commit(asynchronous=False)
                commits.append((time.time(), set(finished)))
        member.close()
        expect("have a cluster already" in rig.run("bucket", "restore").stderr, "a running cluster was restored")
        # The worst moment is just before a broker's next backup.
        until(lambda: (rig.status().get("backup_age_ms") or 0) > 4500, "a backup is almost due", PATIENCE_S)
        lost_at = rig.lose_all_machines()
        load.finish(is_cluster_alive=False)

        report, loss_s = rig.restore(), 0
        restored = {topic: rig.read(topic, 2) for topic in load.topics}
        for topic, values in restored.items():
            loss_s = max(loss_s, lost_at - (load.check(topic, values, "librdkafka") or lost_at))
        expect(loss_s <= LOSS_MAX_S, f"the records of the last {loss_s:.1f} s are missing")
        expect("alice" in rig.ottla("users", "list"), "a user is missing")
        expect("123456789" in rig.ottla("configs", "describe", "topic", "plain"), "a config is missing")

        # The group gets all that it had not finished, and none of what it had finished long before.
        later = Load(rig, ["plain"], 2, "later")
        later.until_written(200)
        later.finish()
        member, got = Consumer(group), set()
        expect(all(each.offset > 0 for each in member.committed([TopicPartition("plain", n) for n in (0, 1)], PATIENCE_S)),
               "the group has no offsets")
        member.subscribe(["plain"])
        wanted = (set(restored["plain"]) - finished) | later.acknowledged["plain"].keys()

        def has_all():
            got.update(record.value().decode().strip() for record in member.consume(1000, 0.5) if not record.error())
            return wanted <= got

        until(has_all, "the group has continued", PATIENCE_S)
        member.close()
        long_ago = [values for at, values in commits if at < lost_at - LOSS_MAX_S][-1:]
        expect(not any(got & values for values in long_ago), "the group went back too far")
        expect(not got & (load.aborted | later.aborted), "the group has read aborted records")
        rig.ottla("bucket", "restore-topic", "tiered", "--as", "copy")
        expect(sorted(rig.read("copy", 2)) == sorted(restored["tiered"]), "the copy of a topic differs")
        rig.ottla("bucket", "verify", "--deep")
        rig.expect_no_crash()
        print(f"  the last {loss_s:.1f} s are missing; {len(report['lowered_positions'])} positions were lowered")


def late(arguments, base):
    """A broker of the lost cluster was only frozen, and finds the restored one at the coordinators' address."""
    with Rig(arguments.ottla, base, brokers=2, settings=["bucket.backup.interval.ms=200"]) as rig:
        rig.start()
        rig.create("orders", 1)
        until(lambda: '"orders"' in rig.run("bucket", "restore", "--dry-run", "--json").stdout, "the topic is backed up", PATIENCE_S)
        frozen = rig.brokers[2]
        frozen.pause()
        for server in (rig.brokers[1], rig.members[1]):
            server.kill()
            shutil.rmtree(server.folder)
        rig.members[1].start()
        rig.ottla("bucket", "restore")
        rig.brokers[1].start()
        until(lambda: rig.run("configs", "set", "topic", "orders", "retention.ms=123456789").returncode == 0, "a config is set", PATIENCE_S)
        frozen.signal(signal.SIGCONT)
        outcomes = ("belongs to the lost one", "repaired the coordinator's tree")
        until(lambda: any(words in line for line in rig.lines() for words in outcomes), "the broker has seen the new tree", PATIENCE_S)
        expect("123456789" in rig.ottla("coordinator", "get", "/config/topics/orders", "--coordinators", rig.coordinators),
               "a broker of the lost cluster has undone a change")


def full(arguments, base):
    """The bucket is down until the disk is full. Its return makes room, and nothing that was acknowledged is lost."""
    with contextlib.ExitStack() as stack:
        rig = Rig(arguments.ottla, base, 1)
        folder = rig.brokers[1].folder
        os.makedirs(folder, exist_ok=True)
        expect(subprocess.run(["mount", "-t", "tmpfs", "-o", "size=48m", "small", folder]).returncode == 0, "mounting needs root")
        stack.callback(subprocess.run, ["umount", "--lazy", folder])
        stack.enter_context(rig)
        rig.start()
        rig.create("tiered", 1, ["remote.storage.enable=true", "local.retention.ms=1000", "segment.bytes=4194304"])
        producer = Producer({"bootstrap.servers": rig.bootstrap, "retries": 0, "linger.ms": 0, "log_level": 0})
        numbers, acknowledged = itertools.count(), []

        def write():
            number, outcomes = next(numbers), []
            producer.produce("tiered", f"{number:<200000}", on_delivery=lambda error, _: outcomes.append(error is None))
            producer.flush(PATIENCE_S)
            acknowledged.extend([number] * (outcomes == [True]))
            return outcomes == [True]

        until(write, "a record is accepted")
        rig.minio.proxy.fault = "fail"
        until(lambda: not write(), "the disk is full", PATIENCE_S, pause_s=0)
        expect(len(acknowledged) > 100, f"writes failed after only {len(acknowledged)} records")
        until(lambda: rig.status().get("problems"), "the status names a problem", PATIENCE_S)
        rig.minio.proxy.fault = None
        rig.until_evicted("tiered")
        until(write, "records are accepted again", PATIENCE_S)
        found = [int(value) for value in rig.read("tiered", 1)]
        expect(found == sorted(set(found)) and set(found) >= set(acknowledged), f"read {found}, of {acknowledged}")

        # With a bucket that works, a disk that is nearly full is relieved, whatever the local retention.
        def local_start():
            return with_kafka.listed(rig.ports[0], "tiered", -4)[1]

        def is_relieved():
            usage = shutil.disk_usage(folder)
            expect(usage.free < usage.total / 11 or write(), "a record was refused")
            return local_start() > start

        rig.until_evicted("tiered")
        rig.ottla("configs", "set", "topic", "tiered", "local.retention.ms=-2", "segment.bytes=1073741824")
        start = local_start()
        until(is_relieved, "records are evicted", PATIENCE_S, pause_s=0.01)


PARTS = {"access": access, "full": full, "faults": faults, "restore": restore, "late": late, "kafka": with_kafka.compare,
         "ceph": stores.on_ceph, "protected": stores.on_minio, "web-identity": web_identity.check, "large": large.check,
         "odd-stores": odd_stores.check, "throttled": limits.throttled, "slow-line": limits.slow_line, "paged": limits.paged,
         "partial-copy": recovery.partial_copy, "lost-disk": recovery.lost_disk, "clean-stop": recovery.clean_stop}


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("ottla")
    parser.add_argument("parts", nargs="*", help=", ".join(PARTS))
    parser.add_argument("--rounds", type=int, default=len(FAULTS), help="of the part `faults`")
    parser.add_argument("--java", action="store_true", help="in the part `faults`, read with Kafka's consumer too")
    parser.add_argument("--objects", type=int, default=1_000_000, help="of the part `large`")
    arguments = parser.parse_args()
    if arguments.java and arguments.parts and "faults" not in arguments.parts:
        parser.error("--java needs the part `faults`")
    for name in arguments.parts or ["access", "faults", "restore", "late"]:
        base = tempfile.mkdtemp(prefix="ottla-bucket-")
        try:
            PARTS[name](arguments, base)
        except Failed as failed:
            sys.exit(f"FAILED {name}: {failed}\nThe logs are in {base}")
        shutil.rmtree(base)
        print(f"ok {name}", flush=True)


main()
