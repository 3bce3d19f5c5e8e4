"""Does jobs as a member of the share group "workers", and writes their results to the topic "done". Start as many as you like."""

import json
import os
import signal
import sys

from confluent_kafka import AcknowledgeType, Producer, ShareConsumer

servers = {"bootstrap.servers": os.environ.get("OTTLA_BOOTSTRAP_SERVER", "127.0.0.1:9092")}
results = Producer(servers)
jobs = ShareConsumer({**servers, "group.id": "workers", "share.acknowledgement.mode": "explicit"})


def work(record):
    """Returns what should become of the record."""
    try:
        job = json.loads(record.value())
    except ValueError:
        # Another attempt cannot help, so it goes to the dead-letter topic.
        return AcknowledgeType.REJECT
    if record.delivery_count() <= job.get("failures", 0):
        # This stands for a service that is down. The job comes again after the group's backoff, perhaps to another worker.
        return AcknowledgeType.RELEASE
    errors = []
    results.produce("done", f"{job['task']}: done at attempt {record.delivery_count()}", on_delivery=lambda error, _: errors.append(error))
    results.flush()
    # Accepting after the work means that a crash repeats a job, and never skips one.
    return AcknowledgeType.RELEASE if any(errors) else AcknowledgeType.ACCEPT


signal.signal(signal.SIGTERM, lambda *_: sys.exit())
jobs.subscribe(["jobs"])
try:
    while True:
        records = [record for record in jobs.poll(1.0) if not record.error()]
        for record in records:
            jobs.acknowledge(record, work(record))
        if records:
            jobs.commit_sync(10)
finally:
    jobs.close()
