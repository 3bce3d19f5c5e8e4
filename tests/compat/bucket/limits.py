"""A store or a line that pushes back: throttling, little bandwidth, and listings with short pages."""

from argparse import Namespace

import life_cycle
from rig import PATIENCE_S, TIERED, Rig, expect
from servers import s3, until
from servers.bucket_proxy import Throttle

# The most bytes that may cross a slow line for each useful one.
OVERHEAD_MAX = 1.3


def throttled(arguments: Namespace, base: str) -> None:
    """Commands and brokers back off and finish, although they have far more requests than the store takes at once."""
    partitions = 60
    settings = ["remote.log.manager.task.interval.ms=1000", "bucket.backup.interval.ms=1000", "bucket.delete.delay.ms=5000"]
    with Rig(arguments.ottla, base, 1, settings) as rig:
        rig.start()
        rig.create("tiered", partitions, TIERED)
        values = rig.write("tiered", partitions, range(10 * partitions))
        rig.until_evicted("tiered")
        rig.until_backed_up("tiered", len(values))
        rig.lose_all_machines()

        proxy = rig.minio.proxy
        proxy.requests.clear()
        throttle = proxy.throttle = Throttle(requests_per_s=30)
        rig.restore()
        rig.expect_records("tiered", partitions, values)
        rig.ottla("bucket", "verify", "--deep")
        rig.ottla("bucket", "restore-topic", "tiered", "--as", "copy")
        life_cycle.purge(rig, s3.Client(rig.minio.port), "tiered")
        outcome = f"{throttle.refused} of {proxy.requests.total()} requests were refused"
        expect(0 < throttle.refused < proxy.requests.total() * 2 / 3, outcome)

        proxy.throttle = None
        rig.expect_records("copy", partitions, values)
        rig.expect_no_crash()
        print(f"  {outcome}")


def slow_line(arguments: Namespace, base: str) -> None:
    """Parallel transfers share the line, so each takes twice as long as a request may be idle. They must not start over."""
    partitions, records, width = 8, 2000, 10_000
    payload_bytes = records * width
    # Without tails each record crosses the line once. Enabling tiering then starts all uploads together.
    with Rig(arguments.ottla, base, 1, ["remote.log.manager.task.interval.ms=500", "bucket.backup.enable=false"]) as rig:
        line = rig.minio.proxy.slow_down(bytes_per_s=1_000_000)
        bucket = s3.Client(rig.minio.port)

        def expect_little_waste(what: str) -> None:
            outcome = f"{what}: the line has carried {line.carried_bytes:,} bytes for {payload_bytes:,} of records"
            expect(line.carried_bytes < payload_bytes * OVERHEAD_MAX, outcome)

        def finish(what: str) -> None:
            expect_little_waste(what)
            print(f"  {what}: {line.carried_bytes / payload_bytes:.2f} times the records' bytes", flush=True)
            line.carried_bytes = 0

        def is_uploaded() -> bool:
            expect_little_waste("uploads")
            return bool(sum(bucket.sizes().values()) >= payload_bytes)

        rig.start()
        rig.create("tiered", partitions)
        values = rig.write("tiered", partitions, range(records), width)
        rig.ottla("configs", "set", "topic", "tiered", "remote.storage.enable=true", "local.retention.ms=1")
        until(is_uploaded, "the records are uploaded", PATIENCE_S, pause_s=1)
        rig.until_evicted("tiered")
        finish("uploads")
        rig.expect_records("tiered", partitions, values)
        finish("a consumer")
        rig.ottla("bucket", "verify", "--deep")
        finish("verify --deep")
        rig.expect_no_crash()


def paged(arguments: Namespace, base: str) -> None:
    """S3 may return fewer keys than were asked for, so only the lack of a token ends a listing."""
    with Rig(arguments.ottla, base, 1, life_cycle.SETTINGS) as rig:
        rig.minio.proxy.page_keys = 2
        life_cycle.run(rig, s3.Client(rig.minio.port))
        expect(rig.minio.proxy.later_pages > 0, "no listing had a second page")
