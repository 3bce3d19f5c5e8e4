"""Checks that every partition takes the writes of producers that are already running."""

from collections.abc import Collection, Mapping

from confluent_kafka import KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec

from .health import Unavailable
from .process import Failed, until

Partition = tuple[str, int]


def expect_growth(config: Mapping[str, object], partitions: Collection[Partition], timeout_s: float) -> dict[Partition, int]:
    """Waits until the end offset of every partition has risen. Returns the end offsets."""
    admin = AdminClient(dict(config))
    first: dict[Partition, int] = {}
    grown: dict[Partition, int] = {}

    def have_grown() -> bool:
        asked = {TopicPartition(*partition): OffsetSpec.latest() for partition in partitions if partition not in grown}
        for place, answer in admin.list_offsets(asked, request_timeout=5).items():
            try:
                end = answer.result().offset
            except KafkaException:
                continue
            if end > first.setdefault((place.topic, place.partition), end):
                grown[place.topic, place.partition] = end
        return len(grown) == len(partitions)

    try:
        until(have_grown, "every partition grows", timeout_s)
    except Failed:
        raise Unavailable(f"these partitions take no writes: {sorted(set(partitions) - set(grown))}") from None
    return grown
