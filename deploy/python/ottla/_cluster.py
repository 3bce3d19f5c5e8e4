"""A test cluster, its brokers and its rules. Each method is one call to the control port."""

import math
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Literal, Self

from ottla._errors import InvalidArgumentError, OttlaError
from ottla._process import Process
from ottla._values import ChaosFault, Payload, Record, to_json

Action = Literal["error", "delay", "disconnect", "lose_response", "hold", "evict"]
Config = Mapping[str, str | int | float | bool]

TIMEOUT_S = 30.0
# The control port counts milliseconds in 32 bits.
SECONDS_MAX = 4_000_000


def milliseconds(seconds: float) -> int:
    if not 0 <= seconds <= SECONDS_MAX:
        raise InvalidArgumentError(f"{seconds} is not a time from 0 to {SECONDS_MAX} seconds")
    return math.ceil(seconds * 1000)


def names(topics: tuple[str, ...]) -> tuple[str, ...]:
    if not all(isinstance(topic, str) for topic in topics):
        raise TypeError("give each topic as an argument of its own, as a str")
    return topics


class Rule:
    """A fault for the requests that match. As a context manager, it is removed at the end of the block."""

    def __init__(self, process: Process, number: int, text: str) -> None:
        self._process, self._id, self._text = process, number, text

    def __repr__(self) -> str:
        return f"<Rule {self._text}>"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.remove()

    @property
    def hits(self) -> int:
        """The number of requests that it has hit so far."""
        return int(self._process.call("wait_fault", id=self._id, hits=0)["hits"])

    def wait(self, hits: int = 1, *, timeout: float = TIMEOUT_S) -> None:
        """Waits until it has hit this many requests."""
        __tracebackhide__ = True
        self._process.call("wait_fault", id=self._id, hits=hits, timeout_ms=milliseconds(timeout))

    def release(self) -> None:
        """Ends a `hold` rule, and lets its requests through."""
        self._process.call("release_fault", id=self._id)

    def discard(self) -> None:
        """Ends a `hold` rule, drops its requests, and closes their connections."""
        self._process.call("discard_fault", id=self._id)

    def remove(self) -> None:
        """Ends any rule. Requests that it still holds are let through."""
        self._process.call("remove_fault", id=self._id)


class Broker:
    """One broker. It keeps its address and its data through restarts."""

    def __init__(self, process: Process, number: int, address: str) -> None:
        self._process = process
        self.id = number
        self.address = address

    def __repr__(self) -> str:
        return f"<Broker {self.id} at {self.address}>"

    @property
    def state(self) -> str:
        """`running`, `frozen`, `stopping` or `down`."""
        return str(next(found["state"] for found in self._process.call("status")["brokers"] if found["id"] == self.id))

    def stop(self) -> None:
        """Hands its leaders over, and stops it cleanly."""
        self._process.call("stop_broker", broker=self.id)

    def kill(self) -> None:
        """Ends it as a crash does. Requests in flight get no response."""
        self._process.call("kill_broker", broker=self.id)

    def start(self) -> None:
        """Starts it again, and waits until its replicas are in sync."""
        self._process.call("start_broker", broker=self.id)

    def freeze(self) -> None:
        """Leaves all its clients waiting. It keeps its leaders."""
        self._process.call("freeze_broker", broker=self.id)

    def thaw(self) -> None:
        """Serves the requests that have waited since `freeze`."""
        self._process.call("thaw_broker", broker=self.id)


def id_of(broker: int | Broker | None) -> int | None:
    return broker.id if isinstance(broker, Broker) else broker


class Cluster:
    """Starts an empty cluster, which runs until `close`, the end of a `with` block, or the end of this process.

    `config` has broker configs, with Kafka's names. `chaos` is `True` or a seed. `chaos_clients` limits chaos to the
    clients whose whole ID matches this regular expression. All times are in seconds.
    """

    def __init__(
        self, *, brokers: int = 3, config: Config | None = None, chaos: bool | int = False, chaos_clients: str | None = None
    ) -> None:
        flags = [f"--brokers={brokers}"]
        for key, value in (config or {}).items():
            flags.append(f"--config={key}={str(value).lower() if isinstance(value, bool) else value}")
        if not isinstance(chaos, int):
            raise TypeError(f"chaos must be True, False or a seed, not {chaos!r}")
        if chaos is not False:
            flags.append("--chaos" if chaos is True else f"--chaos={chaos}")
        if chaos_clients is not None:
            flags.append(f"--chaos-clients={chaos_clients}")
        self._process = Process(flags)
        ready = self._process.ready
        self.bootstrap_servers: str = ready["bootstrap_servers"]
        self.registry_url: str = ready["registry"]
        self.console_url: str = ready["console"]
        self.control_url: str = ready["control"]
        self.chaos_seed: int | None = ready.get("chaos_seed")
        self.pid = self._process.pid
        self.brokers = tuple(Broker(self._process, int(number), address) for number, address in ready["brokers"].items())
        self._last_faults: list[ChaosFault] | None = None

    def __repr__(self) -> str:
        return f"<Cluster at {self.bootstrap_servers}>"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error: type[BaseException] | None, *_: object) -> None:
        """Fails if a rule never fired, unless the block has failed already."""
        try:
            if error is None and not self.closed:
                self.check_faults()
        finally:
            self.close()

    def close(self) -> None:
        """Ends the cluster and removes its data."""
        if self.closed:
            return
        try:
            with suppress(OttlaError):
                self._last_faults = self.chaos_faults()
        finally:
            status = self._process.close()
        if status != 0:
            raise OttlaError(f"the cluster has ended with the status {status}\n{self.log()}".rstrip())

    @property
    def closed(self) -> bool:
        return self._process.closed

    def log(self) -> str:
        """The servers' warnings and errors so far."""
        return self._process.log()

    def create_topics(
        self, *topics: str, partitions: int | None = None, replication_factor: int | None = None, config: Config | None = None
    ) -> None:
        """By default, a topic has one partition and three replicas."""
        __tracebackhide__ = True
        self._process.call(
            "create_topics",
            topics=names(topics),
            partitions=partitions,
            replication_factor=replication_factor,
            config=dict(config or {}),
        )

    def produce(
        self,
        topic: str,
        *values: Payload,
        key: Payload = None,
        headers: Mapping[str, Payload] | Iterable[tuple[str, Payload]] = (),
        partition: int | None = None,
        timestamp_ms: int | None = None,
    ) -> None:
        """Writes one record for each value, and creates the topic if it is missing."""
        __tracebackhide__ = True
        pairs = headers.items() if isinstance(headers, Mapping) else headers
        shared = {"key": to_json(key), "headers": [(name, to_json(value)) for name, value in pairs]}
        records = [{**shared, "value": to_json(value), "partition": partition, "timestamp_ms": timestamp_ms} for value in values]
        self._process.call("produce", topic=topic, records=records)

    def records(self, topic: str, *, at_least: int = 0, uncommitted: bool = False, timeout: float = TIMEOUT_S) -> list[Record]:
        """All records of a topic, by partition and offset, once there are `at_least` that many.

        Those of open and aborted transactions are left out, unless `uncommitted` is true.
        """
        __tracebackhide__ = True
        found = self._process.call(
            "records", topic=topic, at_least=at_least, uncommitted=uncommitted, timeout_ms=milliseconds(timeout)
        )
        return [Record.parse(fields) for fields in found["records"]]

    def wait_assigned(self, group: str, *, members: int = 1, timeout: float = TIMEOUT_S) -> None:
        """Waits until the group is stable with this many members, and would receive the next record."""
        __tracebackhide__ = True
        self._process.call("wait_assigned", group=group, members=members, timeout_ms=milliseconds(timeout))

    def wait_consumed(self, group: str, *topics: str, timeout: float = TIMEOUT_S) -> None:
        """Waits until the group has committed all records of these topics."""
        __tracebackhide__ = True
        self._process.call("wait_consumed", group=group, topics=names(topics), timeout_ms=milliseconds(timeout))

    def evict(self, group: str) -> int:
        """Removes all members of a group, as if their sessions had expired. Returns their number."""
        __tracebackhide__ = True
        return int(self._process.call("evict", group=group)["evicted"])

    def move_leader(self, topic: str, partition: int = 0, *, to: int | Broker | None = None) -> int:
        """Makes another in-sync replica the leader, and returns its broker's ID."""
        __tracebackhide__ = True
        return int(self._process.call("move_leader", topic=topic, partition=partition, to=id_of(to))["leader"])

    def broker(self, number: int) -> Broker:
        """The broker with this ID, counted from 1."""
        for broker in self.brokers:
            if broker.id == number:
                return broker
        raise InvalidArgumentError(f"there is no broker {number!r}; choose 1 to {len(self.brokers)}")

    def fault(
        self,
        api: str,
        action: Action,
        *,
        error: str | None = None,
        delay: float | None = None,
        topic: str | None = None,
        group: str | None = None,
        client_id: str | None = None,
        broker: int | Broker | None = None,
        skip: int = 0,
        times: int | None = 1,
    ) -> Rule:
        """Adds a rule, which skips `skip` matching requests and then hits `times` of them, or with `None` all."""
        __tracebackhide__ = True
        delay_ms = None if delay is None else milliseconds(delay)
        selection = {"topic": topic, "group": group, "client_id": client_id, "broker": id_of(broker)}
        rule = self._process.call(
            "add_fault", api=api, action=action, error=error, delay_ms=delay_ms, skip=skip, times=times, **selection
        )
        return Rule(self._process, rule["id"], rule["rule"])

    def check_faults(self) -> None:
        """Ends a test: ends all rules, and makes chaos start over. Fails if a rule added since the last check never fired."""
        __tracebackhide__ = True
        self._process.call("check_faults")

    def chaos_faults(self) -> list[ChaosFault]:
        """What chaos has done so far: the newest thousand faults, in their order."""
        if self.chaos_seed is None:
            return []
        if self._last_faults is not None:
            return self._last_faults
        chaos = self._process.call("status")["chaos"]
        first = chaos["count"] - len(chaos["faults"]) + 1
        return [
            ChaosFault(number, fault["kind"], fault["api"], fault["client_id"], fault["text"], fault["remedy"])
            for number, fault in enumerate(chaos["faults"], first)
        ]
