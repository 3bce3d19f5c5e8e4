"""The story that every store must pass: tiering, the loss of all machines, a restore, the copy of a topic, and a purge."""

from rig import PATIENCE_S, QUICK, TIERED, Rig, expect
from servers import s3, until

SETTINGS = [*QUICK, "bucket.backup.interval.ms=500"]
PARTITIONS = 3


def run(rig: Rig, bucket: s3.Client) -> None:
    rig.start()
    rig.ottla("bucket", "check")
    rig.create("tiered", PARTITIONS, TIERED)
    rig.create("plain", PARTITIONS)
    tiered = rig.write("tiered", PARTITIONS, range(6000), width=1000)
    rig.until_evicted("tiered")
    rig.expect_records("tiered", PARTITIONS, tiered)
    # Too few for an object of their own, so only tails have them.
    plain = rig.write("plain", PARTITIONS, range(300))
    rig.until_backed_up("plain", len(plain))

    rig.lose_all_machines()
    rig.restore()
    rig.expect_records("tiered", PARTITIONS, tiered)
    rig.expect_records("plain", PARTITIONS, plain)
    rig.ottla("bucket", "verify", "--deep")
    rig.ottla("bucket", "restore-topic", "tiered", "--as", "copy")

    purge(rig, bucket, "tiered")
    rig.expect_records("copy", PARTITIONS, tiered)
    rig.ottla("bucket", "verify", "--deep")
    rig.expect_no_crash()


def purge(rig: Rig, bucket: s3.Client, topic: str) -> None:
    folder = f"/topics/{rig.topic_id(topic)}/"
    expect(any(folder in key for key in bucket.sizes()), f"the bucket has no object of {topic}")
    rig.ottla("topics", "delete", topic, "--purge")
    until(lambda: not any(folder in key for key in bucket.sizes()), f"the objects of {topic} are deleted", PATIENCE_S, pause_s=1)
