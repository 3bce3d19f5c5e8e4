"""Member.java with librdkafka: a group member that prints its assignments and records.

usage: member.py BOOTSTRAP GROUP TOPIC [config=value...]     runs until its standard input ends

Output: "assigned 0 1", "revoked 0", "lost 1", "read PARTITION OFFSET VALUE".
"""

import sys
import threading
from functools import partial

from confluent_kafka import Consumer, KafkaException, TopicPartition


def report(event: str, _consumer: Consumer, partitions: list[TopicPartition]) -> None:
    print(event, *(each.partition for each in partitions), flush=True)


def main(bootstrap: str, group: str, topic: str, *configs: str) -> None:
    consumer = Consumer(
        {
            "bootstrap.servers": bootstrap,
            "group.id": group,
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
            "log_level": 0,
            **dict(config.split("=", 1) for config in configs),
        }
    )
    consumer.subscribe(
        [topic],
        on_assign=partial(report, "assigned"),
        on_revoke=partial(report, "revoked"),
        on_lost=partial(report, "lost"),
    )
    reading_input = threading.Thread(target=sys.stdin.read, daemon=True)
    reading_input.start()
    while reading_input.is_alive():
        records = [record for record in consumer.consume(500, 0.1) if record.error() is None]
        for record in records:
            print("read", record.partition(), record.offset(), int(record.value()), flush=True)
        try:
            if records:
                consumer.commit(asynchronous=False)
        except KafkaException as error:
            # The next owner of the partitions reads these records again.
            print("not committed:", error, flush=True)
    consumer.close()


if __name__ == "__main__":
    main(*sys.argv[1:])
