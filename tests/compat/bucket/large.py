"""`verify` and a purge finish in bounded memory, with a million objects in a mock bucket."""

import json
import time
from argparse import Namespace
from typing import Any

from long_history import LongHistory
from rig import PATIENCE_S, QUICK, TIERED, Rig, expect
from servers import s3, until
from servers.mock_s3 import MockS3

PARTITION_PIECES = 10_000
# Above the peak with a nearly empty bucket. The keys of a million objects alone take more.
GROWTH_MB_MAX = 80
HANG_S = 1200


def verify(rig: Rig, status: int) -> tuple[Any, float]:
    """Returns the report and the peak of resident memory, in MB."""
    command = rig.command("bucket", "verify", "--json")
    process = rig.add(f"verify-{len(rig.processes)}", command["args"], env=command["env"])
    peak_mb = 0.0

    def has_ended() -> bool:
        nonlocal peak_mb
        # Not ru_maxrss, which a child inherits from this process and its mock.
        peak_mb = max(peak_mb, process.memory_mb("VmHWM"))
        return not process.runs()

    process.start()
    until(has_ended, "verify has ended", HANG_S, pause_s=0.01)
    reports = [json.loads(line) for line in process.printed() if line.startswith("{")]
    is_expected = process.process.returncode == status and reports and "pieces" in reports[0]
    expect(is_expected, f"verify exited with status {process.process.returncode}: {str(process.printed())[:2000]}")
    return reports[0], peak_mb


def expect_bounded(what: str, before_mb: float, peak_mb: float, began: float) -> None:
    print(f"  {what}: {time.monotonic() - began:.0f} s, {peak_mb:.0f} MB ({before_mb:.0f} MB with few objects)", flush=True)
    expect(peak_mb - before_mb < GROWTH_MB_MAX, f"{what} needs {peak_mb - before_mb:.0f} MB more, above {GROWTH_MB_MAX} MB")


def check(arguments: Namespace, base: str) -> None:
    partitions = max(1, arguments.objects // PARTITION_PIECES)
    store = MockS3()
    with Rig(arguments.ottla, base, 1, QUICK, store=[*s3.location(store.port), *s3.STATIC_KEYS]) as rig:
        rig.start()
        rig.create("large", partitions, TIERED)
        rig.create("other", 1, TIERED)
        rig.write("large", partitions, range(partitions))
        others = rig.write("other", 1, range(1))
        rig.until_evicted("large")
        rig.until_evicted("other")
        rig.until_backed_up("other", 1)
        _, small_mb = verify(rig, status=0)

        cluster_id = json.loads(rig.ottla("bucket", "restore", "--dry-run", "--json"))["cluster_id"]
        cluster_prefix = f"cluster/clusters/{cluster_id}/"
        topic_prefix = f"topics/{rig.topic_id('large')}/"
        # In the order of the keys, which the mock inserts fastest.
        prefixes = sorted(f"{topic_prefix}{partition}/" for partition in range(partitions))
        histories = [LongHistory(store.objects, cluster_prefix, prefix) for prefix in prefixes]
        for history in histories:
            history.write(PARTITION_PIECES)
        missing = histories[-1].piece_key(PARTITION_PIECES // 2)
        store.objects.delete(missing)
        print(f"  {len(store.objects):,} objects", flush=True)

        began = time.monotonic()
        report, peak_mb = verify(rig, status=1)
        problems = report["problems"]
        expect(len(problems) == 1 and missing.removeprefix(cluster_prefix) in problems[0], f"without {missing}: {problems[:5]}")
        expect(report["pieces"] == partitions * PARTITION_PIECES + 1, f"verify has checked {report['pieces']:,} pieces")
        expect_bounded("verify", small_mb, peak_mb, began)

        began = time.monotonic()
        before_mb = rig.brokers[1].memory_mb("VmHWM")
        rig.ottla("topics", "delete", "large", "--purge")
        until(lambda: not store.objects.sizes(cluster_prefix + topic_prefix, count=1), "the topic is purged", HANG_S, pause_s=1)
        expect_bounded("the purge", before_mb, rig.brokers[1].memory_mb("VmHWM"), began)
        until(lambda: rig.run("bucket", "verify", "--deep").returncode == 0, "the backup is whole", PATIENCE_S, pause_s=1)
        rig.expect_records("other", 1, others)
        rig.expect_no_crash()
        print(f"  requests: {dict(store.requests)}")
