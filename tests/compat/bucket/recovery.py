"""Recovery uses every good copy: in a partly copied bucket, after the loss of the only disk, and after a clean stop."""

import json
import shutil
import signal
from argparse import Namespace
from dataclasses import dataclass

from object_format import unwrap
from rig import PATIENCE_S, TIERED, Load, Rig, expect, restored_offsets
from servers import s3, until

TOPICS = {"tiered": ["remote.storage.enable=true"], "plain": []}
ROUND_RECORDS = 100
# The kinds of the last round's objects that a copy lacks, and whether that loses the round's records.
PARTIAL_COPIES = [
    (["pieces"], False),
    (["pieces", "manifests"], False),
    (["tails", "empty tails"], False),
    (["pieces", "tails", "empty tails"], True),
    # Only the later tails show that there were more records.
    (["pieces", "manifests", "tails"], True),
]


@dataclass
class Round:
    """Records that were written to each topic, and the objects that appeared for them, by kind."""

    offsets: range
    keys: dict[str, set[str]]
    is_in_tails: bool


def write_round(rig: Rig, bucket: s3.Client, start: int) -> Round:
    offsets = range(start, start + ROUND_RECORDS)
    earlier = set(bucket.sizes())

    def new_keys(part: str) -> set[str]:
        return {key for key in bucket.sizes() if part in key} - earlier

    def is_in_manifests() -> bool:
        manifests = [unwrap(bucket.get(key)) for key in new_keys("/manifests/")]
        return len({manifest["topic_id"] for manifest in manifests if manifest["end_offset"] == offsets.stop}) == len(TOPICS)

    for topic in TOPICS:
        rig.write(topic, 1, offsets)
    until(is_in_manifests, "manifests have the records", PATIENCE_S, pause_s=0.3)
    count = len(new_keys("/tails/"))
    until(lambda: len(new_keys("/tails/")) >= count + 2, "a later backup is complete", PATIENCE_S)
    entries = {key: unwrap(bucket.get(key))["entries"] for key in new_keys("/tails/")}
    in_tails = {
        (entry["topic_id"], offset)
        for of_tail in entries.values()
        for entry in of_tail
        for offset in offsets
        if entry["piece"]["base_offset"] <= offset < entry["piece"]["end_offset"]
    }
    keys = {"pieces": new_keys(".log"), "manifests": new_keys("/manifests/"), "tails": {key for key in entries if entries[key]}}
    return Round(offsets, keys, is_in_tails=len(in_tails) == len(TOPICS) * len(offsets))


def restore_partial_copy(rig: Rig, lacking: list[str], loses_records: bool) -> None:
    bucket = s3.Client(rig.minio.port)
    rig.start()
    for topic, configs in TOPICS.items():
        rig.create(topic, 1, configs)
    last = write_round(rig, bucket, 0)
    # On a busy machine a piece may overtake the backup, and then no tail gets its records.
    while last.offsets.start == 0 or not last.is_in_tails:
        expect(last.offsets.stop < 20 * ROUND_RECORDS, "the tails never have all records of a round")
        last = write_round(rig, bucket, last.offsets.stop)
    rig.lose_all_machines()
    tails = last.keys["tails"]
    last.keys["empty tails"] = {key for key in bucket.sizes() if "/tails/" in key and key > min(tails)} - tails
    rig.minio.proxy.hidden = {key for kind in lacking for key in last.keys[kind]}
    # Some pages are then empty, and not the last.
    rig.minio.proxy.page_keys = 3

    rig.members[1].start()
    commands = [rig.run("bucket", "verify"), rig.run("bucket", "restore", "--dry-run"), rig.run("bucket", "restore", "--json")]
    if loses_records:
        expect(commands[0].returncode == 1, "verify does not notice that records are lost")
        refusal = commands[-1]
        expect(refusal.returncode == 1 and "--allow-loss" in refusal.stderr, f"expected a refusal: {refusal}")
        commands.append(rig.run("bucket", "restore", "--json", "--allow-loss"))
    expect(commands[-1].returncode == 0, f"the restore fails: {commands[-1].stderr}")
    end = last.offsets.start if loses_records else last.offsets.stop
    for topic in TOPICS:
        reported = restored_offsets(json.loads(commands[-1].stdout), topic)
        expect(reported == end, f"the restore reports {reported} as the end of {topic}, and the bucket has {end} records")

    rig.start()
    rig.ottla("bucket", "verify", "--deep")
    for topic in TOPICS:
        later = rig.write(topic, 1, range(9000, 9010))
        rig.expect_records(topic, 1, [*map(str, range(end)), *later])
        rig.until_backed_up(topic, end + len(later))
    commands.append(rig.run("bucket", "status"))
    for text in [*(done.stdout + done.stderr for done in commands), *rig.lines()]:
        expect("topics trim" not in text, f"a trim is advised: {text}")
        for words in ("were left to the bucket", "are missing or damaged, first", "Uploads continue when a replica"):
            expect(words not in text, f"uploads stop for lost records: {text}")
    rig.expect_no_crash()


def partial_copy(arguments: Namespace, base: str) -> None:
    """A copy of the bucket lacks its newest objects. A restore brings back what is there, and reports the true end."""
    settings = ["remote.log.manager.task.interval.ms=200", "bucket.backup.interval.ms=200", "bucket.object.ms=1500"]
    for number, (lacking, loses_records) in enumerate(PARTIAL_COPIES):
        print(f"  without the newest {', '.join(lacking)}", flush=True)
        with Rig(arguments.ottla, f"{base}/{number}", 1, settings) as rig:
            restore_partial_copy(rig, lacking, loses_records)


def lost_disk(arguments: Namespace, base: str) -> None:
    """The only replica loses its disk. An unclean election brings back what pieces and tails have."""
    settings = ["remote.log.manager.task.interval.ms=200", "bucket.backup.interval.ms=200"]
    with Rig(arguments.ottla, base, 1, [*settings, "bucket.object.bytes=200000", "bucket.delete.delay.ms=1000"]) as rig:
        bucket = s3.Client(rig.minio.port)
        rig.start()
        values: dict[str, list[str]] = {"only-tails": []}
        rig.create("only-tails", 1)
        for topic, configs in TOPICS.items():
            rig.create(topic, 1, configs)
            values[topic] = rig.write(topic, 1, range(1), width=300_000)
        until(lambda: sum(key.endswith(".log") for key in bucket.sizes()) >= len(TOPICS), "pieces are uploaded", PATIENCE_S)

        def back_up(numbers: range) -> None:
            for topic in values:
                values[topic] += rig.write(topic, 1, numbers)
                rig.until_backed_up(topic, len(values[topic]))

        def elect() -> bool:
            rig.run("topics", "elect", "--unclean", *values)
            return bool(rig.run("cluster", "health").returncode == 0)

        back_up(range(1, 500))
        back_up(range(500, 1000))
        broker = rig.brokers[1]
        broker.kill()
        shutil.rmtree(broker.folder)
        old_tails = {key for key in bucket.sizes() if "/tails/" in key}
        broker.start()
        until(elect, "all partitions have leaders", PATIENCE_S, pause_s=0.5)
        for topic in values:
            rig.expect_records(topic, 1, values[topic])

        # The records are still in the backup when their tails are gone.
        back_up(range(1000, 1010))
        until(lambda: old_tails.isdisjoint(bucket.sizes()), "the old tails are deleted", PATIENCE_S, pause_s=0.5)
        rig.lose_all_machines()
        rig.restore()
        for topic in values:
            rig.expect_records(topic, 1, values[topic])
        rig.ottla("bucket", "verify", "--deep")
        rig.expect_no_crash()


def clean_stop(arguments: Namespace, base: str) -> None:
    """All brokers get SIGTERM under load. The backup then has every acknowledged record."""
    for order in ("together", "in-turn"):
        with Rig(arguments.ottla, f"{base}/{order}", settings=[]) as rig:
            rig.start()
            rig.create("tiered", 3, TIERED)
            rig.create("plain", 3)
            # An open transaction would hold back the backup of the records behind it.
            load = Load(rig, ["tiered", "plain"], 3, has_transactions=False)
            load.until_written(1500)
            for broker in rig.brokers.values():
                broker.signal(signal.SIGTERM)
                if order == "in-turn":
                    broker.wait()
            for broker in rig.brokers.values():
                broker.wait()
                expect(broker.process.returncode == 0, f"{broker.name} exited with status {broker.process.returncode}")
            load.finish(is_cluster_alive=False)

            rig.lose_all_machines()
            rig.restore()
            for topic, acknowledged in load.acknowledged.items():
                missing = acknowledged.keys() - set(rig.read(topic, 3))
                expect(not missing, f"stopped {order}: {topic} lacks {len(missing)} of {len(acknowledged)} acknowledged records")
            rig.expect_no_crash()
