"""A throwaway Kafka cluster for each test, with faults on demand. `docs/develop/testing.md` is the guide."""

from ottla._cluster import Broker, Cluster, Rule
from ottla._errors import InvalidArgumentError, OttlaError, WaitTimeoutError
from ottla._values import ChaosFault, Record

__all__ = ["Broker", "ChaosFault", "Cluster", "InvalidArgumentError", "OttlaError", "Record", "Rule", "WaitTimeoutError"]
