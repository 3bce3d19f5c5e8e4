#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Measures tiered storage and a restore against MinIO, behind a proxy that adds a delay to each request.

cold      The first record and the rate of a consumer of evicted records, each after a restart of the broker, beside a plain
          download of the same objects with 32 ranges of 1 MiB in flight, and one with 12 of 4 MiB, as the broker has. The consumer
          is connected before the clock starts. The broker's peak memory, also with a tenth of the data.
latency   Of acks=all at 5 MiB/s: without a bucket, with uploads, and while the bucket hangs.
requests  Those of one broker under that load, in four times --seconds, scaled to 30 days.
restore   Three brokers: from the start of a new coordinator until each partition has served a record and taken one.

Each figure is the median of the rounds, with their range. MinIO and the proxy, which is Python, share the machine with the
brokers, so they limit both downloads and add to the latency. The clients run in processes of their own.
"""

import argparse
import collections
import concurrent.futures
import contextlib
import hashlib
import hmac
import http.client
import multiprocessing
import os
import re
import statistics
import sys
import tempfile
import threading
import time

from confluent_kafka import Consumer, Producer, TopicPartition

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "../compat/bucket"))
from rig import PATIENCE_S, Rig, expect  # noqa: E402
from servers import until  # noqa: E402
from servers.bucket import KEY, NAME, SECRET  # noqa: E402

MIB, RECORD_BYTES, MONTH_S = 1 << 20, 16 << 10, 30 * 24 * 3600
TIERED = ["remote.storage.enable=true", "local.retention.ms=2000", f"segment.bytes={64 * MIB}"]
# Few, so that each fills an object every few seconds.
STEADY_PARTITIONS = 2
# Of the plain downloads: how many are in flight, and their MiB.
RANGES = [(32, 1), (12, 4)]


def show(what, values, unit, digits=0):
    median, least, most = (f"{value:,.{digits}f}" for value in (statistics.median(values), min(values), max(values)))
    print(f"{what}: {median}{unit}" + f" ({least} to {most}, {len(values)} times)" * (len(values) > 1), flush=True)


def apart(function, *values):
    """Calls it in another process: in this one, it would take turns with the proxy."""
    with concurrent.futures.ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        return pool.submit(function, *values).result()


@contextlib.contextmanager
def cluster(arguments, brokers=1, settings=(), has_bucket=True):
    with tempfile.TemporaryDirectory() as base, Rig(arguments.ottla, base, brokers, settings, has_bucket) as rig:
        rig.minio.proxy.delay_s = arguments.delay_ms / 1000
        rig.start()
        yield rig
        rig.expect_no_crash()


def signed(host, path, query=""):
    """The headers of a GET, by Signature Version 4."""
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    scope, names = f"{now[:8]}/us-east-1/s3/aws4_request", "host;x-amz-content-sha256;x-amz-date"
    headers = dict(zip(names.split(";"), [host, "UNSIGNED-PAYLOAD", now]))
    request = "\n".join(["GET", path, query, *(f"{name}:{value}" for name, value in headers.items()), "", names, "UNSIGNED-PAYLOAD"])
    key = f"AWS4{SECRET}".encode()
    for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(request.encode()).hexdigest()}"]:
        key = hmac.digest(key, part.encode(), "sha256")
    return {**headers, "authorization": f"AWS4-HMAC-SHA256 Credential={KEY}/{scope}, SignedHeaders={names}, Signature={key.hex()}"}


def plain_download(port, megabytes, at_once, range_bytes):
    """MiB a second."""
    host, own = f"127.0.0.1:{port}", threading.local()

    def get(path, query="", **headers):
        own.connection = getattr(own, "connection", None) or http.client.HTTPConnection(host)
        own.connection.request("GET", f"{path}?{query}".rstrip("?"), headers={**signed(host, path, query), **headers})
        response = own.connection.getresponse()
        expect(response.status in (200, 206), f"MinIO answers {response.status}")
        return response.read()

    objects, after = [], ""
    while page := re.findall(r"<Key>([^<]*)</Key>.*?<Size>(\d+)</Size>", get(f"/{NAME}", f"list-type=2{after}").decode()):
        objects += [(key, int(size)) for key, size in page if key.endswith(".log")]
        after = f"&start-after={page[-1][0].replace('/', '%2F')}"
    ranges = [(f"/{NAME}/{key}", at) for key, size in objects for at in range(0, size, range_bytes)]
    began = time.monotonic()
    with concurrent.futures.ThreadPoolExecutor(at_once) as pool:
        size = sum(pool.map(lambda each: len(get(each[0], range=f"bytes={each[1]}-{each[1] + range_bytes - 1}")), ranges))
    expect(size >= megabytes * MIB, "the download lacks objects")
    return size / MIB / (time.monotonic() - began)


def fill(bootstrap, topic, count, partitions=1):
    errors, value = [], os.urandom(RECORD_BYTES)
    producer = Producer({"bootstrap.servers": bootstrap, "linger.ms": 20, "enable.idempotence": True, "log_level": 2,
                         "delivery.report.only.error": True, "on_delivery": lambda error, _: errors.append(error)})
    for number in range(count):
        while len(producer) > 2000:
            producer.poll(0.01)
        producer.produce(topic, value, partition=number % partitions)
    expect(producer.flush(PATIENCE_S) == 0 and not errors, f"records were not written: {errors[:1]}")


def consumer_of(bootstrap):
    return Consumer({"bootstrap.servers": bootstrap, "group.id": "bench", "enable.auto.commit": False,
                     "auto.offset.reset": "error", "fetch.queue.backoff.ms": 1, "log_level": 2})


def read_cold(bootstrap, offset, count):
    """Seconds."""
    consumer, end = consumer_of(bootstrap), offset + count
    consumer.get_watermark_offsets(TopicPartition("cold", 0), PATIENCE_S)
    began = time.monotonic()
    consumer.assign([TopicPartition("cold", 0, offset)])
    while offset < end:
        records = consumer.consume(min(256, end - offset), PATIENCE_S)
        offset += len(records)
        expect(records and not records[-1].error() and records[-1].offset() == offset - 1, "the consumer lacks records")
    seconds = time.monotonic() - began
    consumer.close()
    return seconds


def cold(arguments):
    for megabytes in max(arguments.megabytes // 10, 1), arguments.megabytes:
        with cluster(arguments, settings=["remote.log.manager.task.interval.ms=1000"]) as rig:
            count, broker, figures = megabytes * MIB // RECORD_BYTES, rig.brokers[1], collections.defaultdict(list)

            def read(offset, records):
                # A restart empties the cache.
                broker.terminate()
                rig.start()
                return apart(read_cold, rig.bootstrap, offset, records)

            def consume():
                figures["consumer"].append(megabytes / read(0, count))
                figures["memory"].append(broker.memory_mb("VmHWM"))

            def download():
                for at_once, size in RANGES:
                    figures[size].append(apart(plain_download, rig.minio.proxy.server_port, megabytes, at_once, size * MIB))

            rig.create("cold", 1, TIERED)
            apart(fill, rig.bootstrap, "cold", count)
            rig.until_evicted("cold")
            show(f"peak memory while writing {megabytes} MiB", [broker.memory_mb("VmHWM")], " MB")
            is_large = megabytes == arguments.megabytes
            for turn in range(arguments.rounds):
                for step in (consume, download)[::-1 if turn % 2 else 1] if is_large else [consume]:
                    step()
            show(f"peak memory while reading {megabytes} MiB", figures["memory"], " MB")
            if is_large:
                show("one cold consumer", figures["consumer"], " MiB/s")
                for at_once, size in RANGES:
                    show(f"a plain download, {at_once} ranges of {size} MiB at a time", figures[size], " MiB/s")
                    show("their ratio", [own / plain for own, plain in zip(figures["consumer"], figures[size])], "", 2)
                places = 2 * arguments.rounds + 1
                show("first cold record", [1000 * read(count * place // places, 1) for place in range(places)], " ms")


def produce_steadily(bootstrap, seconds):
    """The milliseconds of each record, without those of the first second."""
    producer, reports, value = Producer({"bootstrap.servers": bootstrap, "linger.ms": 0}), [], os.urandom(MIB // 20)
    producer.list_topics("steady", PATIENCE_S)
    began = time.monotonic()
    for number in range(100 * (seconds + 1)):
        producer.produce("steady", value, partition=number % STEADY_PARTITIONS,
                         on_delivery=lambda error, record: reports.append((error, record.latency())))
        while (left := began + (number + 1) / 100 - time.monotonic()) > 0:
            producer.poll(left)
    expect(producer.flush(PATIENCE_S) == 0 and not any(error for error, _ in reports), "records were not written")
    return [seconds * 1000 for _, seconds in reports[100:]]


def latency(arguments):
    times = collections.defaultdict(list)
    for turn in range(arguments.rounds):
        for has_bucket in (False, True)[::-1 if turn % 2 else 1]:
            with cluster(arguments, has_bucket=has_bucket) as rig:
                rig.create("steady", STEADY_PARTITIONS, ["remote.storage.enable=true"] * has_bucket)
                phases = [("with uploads", None), ("while the bucket hangs", "stall")] if has_bucket else [("without a bucket", None)]
                for name, rig.minio.proxy.fault in phases:
                    times[name].append(apart(produce_steadily, rig.bootstrap, arguments.seconds))
                rig.minio.proxy.fault = None
    for name, rounds in times.items():
        show(f"produce {name}, median", [statistics.median(each) for each in rounds], " ms", 1)
        show(f"produce {name}, p99", [statistics.quantiles(each, n=100)[98] for each in rounds], " ms", 1)


def requests(arguments):
    with cluster(arguments) as rig:
        rig.create("steady", STEADY_PARTITIONS, ["remote.storage.enable=true"])
        # What a new leader asks once is no rate.
        apart(produce_steadily, rig.bootstrap, 5)
        before, began = rig.minio.proxy.requests.copy(), time.monotonic()
        apart(produce_steadily, rig.bootstrap, 4 * arguments.seconds)
        counts, seconds = rig.minio.proxy.requests - before, time.monotonic() - began
        for kind in "PUT", "LIST", "GET":
            show(f"{kind} requests a month, from {counts[kind]} in {seconds:.0f} s", [round(counts[kind] * MONTH_S / seconds, -4)], "")
        print("Not in that time: a DELETE for each PUT, and the uploads of slow partitions at bucket.object.ms.")


def use_each_partition(bootstrap, partitions):
    consumer, served = consumer_of(bootstrap), set()
    consumer.assign([TopicPartition("wide", number, 0) for number in range(partitions)])

    def all_serve():
        served.update(record.partition() for record in consumer.consume(1000, 0.1) if not record.error() and record.offset() == 0)
        return len(served) == partitions

    until(all_serve, "each partition has served a record", PATIENCE_S, pause_s=0)
    consumer.close()
    fill(bootstrap, "wide", partitions, partitions)


def restore(arguments):
    times, count = [], 4 * arguments.partitions
    for _ in range(arguments.rounds):
        with cluster(arguments, brokers=3) as rig:
            rig.create("wide", arguments.partitions)
            apart(fill, rig.bootstrap, "wide", count, arguments.partitions)
            written_at = time.monotonic()
            until(lambda: time.monotonic() - written_at > (rig.status().get("backup_age_ms") or 1e12) / 1000, "all is backed up",
                  PATIENCE_S, pause_s=1)
            rig.lose_all_machines()
            began = time.monotonic()
            rig.restore()
            apart(use_each_partition, rig.bootstrap, arguments.partitions)
            times.append(time.monotonic() - began)
    show(f"{arguments.partitions} partitions with {count} records serve after", times, " s", 1)


def main():
    parts = {part.__name__: part for part in (cold, restore, latency, requests)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("ottla", type=os.path.abspath, help="the program, built with --release --features s3")
    for flag, default in ("--rounds", 3), ("--megabytes", 1280), ("--partitions", 1000), ("--delay-ms", 50), ("--seconds", 15):
        parser.add_argument(flag, type=int, default=default, metavar="N", help="default: %(default)s")
    parser.add_argument("--only", nargs="+", choices=parts, default=list(parts))
    arguments = parser.parse_args()
    for name in arguments.only:
        began = time.monotonic()
        parts[name](arguments)
        print(f"[{name} took {time.monotonic() - began:.0f} s]", flush=True)


if __name__ == "__main__":
    main()
