"""Applications of every kind, with a few records a second each. They note what was acknowledged and what they saw."""

import collections
import contextlib
import itertools
import threading
import time
import traceback

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, ShareConsumer, TopicPartition

from servers import Failed
from servers.registry import Registry, avro_record
from transactions.producer import ABORTED, CLIENT, COMMITTED, Transactions

from .site import BROKERS

STEADY, DEBITS, CREDITS, FAR, MIRROR = "steady", "debits", "credits", "far", "standby"
# The default of librdkafka. A client that gives up before a slow disk answers would only repeat its requests.
PATIENT_TIMEOUT_S = 60


def client_config(site, at=None):
    """By default librdkafka waits a minute for a silent broker, which would hide how fast the cluster recovers."""
    timeout_ms = int(1000 * (PATIENT_TIMEOUT_S if site.has_patient_clients else min(max(site.limit_s / 8, 2), 10)))
    return {**CLIENT, "bootstrap.servers": at or site.bootstrap(), "socket.timeout.ms": timeout_ms,
            "socket.connection.setup.timeout.ms": timeout_ms, "topic.metadata.refresh.interval.ms": 1000,
            "metadata.max.age.ms": 900_000, "retry.backoff.ms": 100, "retry.backoff.max.ms": 300, "reconnect.backoff.ms": 100}


def close_in_background(consumer):
    """`close` may never return while a broker is down."""
    def close():
        with contextlib.suppress(Exception):
            consumer.close()

    threading.Thread(target=close, daemon=True).start()


def read(site, topic):
    """The committed records of a topic: the value for each partition and offset. Waits for open transactions."""
    found, ends, problem = {}, {}, "it is unknown"

    def is_read():
        nonlocal problem
        config = {**client_config(site), "group.id": "audit", "enable.auto.commit": False, "fetch.wait.max.ms": 100,
                  "enable.partition.eof": True, "auto.offset.reset": "earliest"}
        reader, unfiltered = Consumer(config), Consumer({**config, "isolation.level": "read_uncommitted"})
        try:
            numbers = unfiltered.list_topics(topic, site.limit_s / 4).topics[topic].partitions
            for number in numbers.keys() - ends.keys():
                ends[number] = unfiltered.get_watermark_offsets(TopicPartition(topic, number), site.limit_s / 4)[1]
            found.clear()
            reader.assign([TopicPartition(topic, number, OFFSET_BEGINNING) for number in ends])
            left, deadline = set(ends), time.monotonic() + site.limit_s / 2
            while left and time.monotonic() < deadline:
                for record in reader.consume(5000, 0.05):
                    if not record.error():
                        found[record.partition(), record.offset()] = record.value().decode()
                    elif record.error().code() == KafkaError._PARTITION_EOF and record.offset() >= ends[record.partition()]:
                        left.discard(record.partition())
            problem = f"partitions {sorted(left)} cannot be read to their ends {ends}"
            return bool(ends) and not left
        except KafkaException as error:
            problem = error
            return False
        finally:
            close_in_background(reader)
            close_in_background(unfiltered)

    try:
        site.until(is_read, f"{topic} is read")
    except Failed as failed:
        raise Failed(f"{failed}: {problem}") from None
    return found


def expect(wrong, what):
    """Fails if there are any such values."""
    if wrong := sorted(wrong):
        raise Failed(f"{len(wrong)} {what}, such as {wrong[:3]}")


def expect_once(topic, found):
    expect((value for value, count in collections.Counter(found.values()).items() if count > 1), f"records are twice in {topic}")


def expect_whole(site, topics, outcomes):
    """Each transaction has written its name to each of the topics."""
    outcomes, visible = dict(outcomes), []
    for topic in topics:
        found = read(site, topic)
        expect_once(topic, found)
        visible.append(set(found.values()) & outcomes.keys())
        expect((name for name in outcomes.keys() - visible[-1] if outcomes[name] == COMMITTED), f"commits are missing in {topic}")
        expect((name for name in visible[-1] if outcomes[name] == ABORTED), f"aborted records are visible in {topic}")
    expect(set.union(*visible) - set.intersection(*visible), "transactions are visible in part")


class Application:
    """Calls `step` again and again on a thread of its own."""

    # How many times the limit for plain writes one of its own may take.
    slowness = 1

    def __init__(self, site, name):
        self.site, self.name, self.failure = site, name, None
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.run, daemon=True)

    def start(self):
        self.thread.start()
        return self

    def run(self):
        try:
            while not self.stopping.is_set():
                self.step()
        except Exception as error:
            self.site.note(traceback.format_exc())
            self.failure = f"{self.name} has stopped: {error}"

    def waiting_since(self):
        """When its oldest unanswered write began, if there is one."""
        return None

    def written_topics(self):
        """The topics to whose partitions it writes all the time."""
        return []


class Writer(Application):
    """An idempotent producer that writes to each partition in turn."""

    def __init__(self, site, topic, partitions=3, at=None, per_second=15):
        super().__init__(site, f"the producer of {topic}")
        self.topic, self.partitions, self.pause_s, self.numbers = topic, partitions, 1 / per_second, itertools.count()
        config = client_config(site, at)
        self.producer = Producer({**config, "enable.idempotence": True, "linger.ms": 0, "message.timeout.ms": 0,
                                  "topic.metadata.propagation.max.ms": 3_600_000, "sticky.partitioning.linger.ms": 0})
        # By value: when it was sent; and its partition and offset.
        self.pending, self.acknowledged = {}, {}
        self.longest_wait_s, self.errors = 0, collections.Counter()

    def step(self):
        number = next(self.numbers)
        self.pending[str(number)] = time.monotonic()
        # Without a number, the client chooses among the partitions that it knows.
        where = {"partition": number % self.partitions} if self.partitions else {}
        self.producer.produce(self.topic, str(number), on_delivery=self.delivered, **where)
        deadline = time.monotonic() + self.pause_s
        while (left_s := deadline - time.monotonic()) > 0.002:
            self.producer.poll(left_s)

    def delivered(self, error, record):
        value = record.value().decode()
        if error:
            self.errors[error.name()] += 1
        else:
            self.acknowledged[value] = record.partition(), record.offset()
        self.longest_wait_s = max(self.longest_wait_s, time.monotonic() - self.pending.pop(value))

    def waiting_since(self):
        return min(self.pending.copy().values(), default=None)

    def written_topics(self):
        return [self.topic]

    def until_written(self, count=5):
        goal = len(self.acknowledged) + count
        self.site.until(lambda: self.failure or len(self.acknowledged) >= goal, f"{self.name} writes", pause_s=0.1)

    def finish(self):
        self.stopping.set()
        self.thread.join()
        if not self.failure:
            self.site.until(lambda: self.producer.flush(0.2) == 0, f"{self.name} has its answers", pause_s=0)

    def verify(self, first_offset=0):
        if self.failure or self.errors:
            raise Failed(self.failure or f"{self.name} was told that records have failed: {dict(self.errors)}")
        acknowledged, found = self.acknowledged.copy(), read(self.site, self.topic)
        expect_once(self.topic, found)
        places = {value: place for place, value in found.items()}
        # The answer to an old duplicate has no offset.
        expect((value for value, (partition, offset) in acknowledged.items()
                if (value not in places if offset is None or offset < 0
                    else offset >= first_offset and places.get(value) != (partition, offset))),
               f"acknowledged records are not at their offsets in {self.topic}")
        ordered = [(partition, int(value)) for (partition, _), value in sorted(found.items()) if value.isdigit()]
        if self.partitions:
            expect((later for earlier, later in zip(ordered, ordered[1:]) if later < earlier),
                   f"records are out of order in {self.topic}")


class Bank(Application):
    """Writes each transaction to two topics, and aborts every fourth."""

    # A transaction is several writes in a row, and the client may have to find two new leaders.
    slowness = 3

    def __init__(self, site):
        super().__init__(site, "the transactional producer")
        self.transactions, self.outcomes, self.since = Transactions(site.bootstrap(), "bank", client_config(site)), {}, None

    def step(self):
        name, self.since = f"transfer-{len(self.outcomes)}", time.monotonic()

        def write(producer):
            for topic in DEBITS, CREDITS:
                producer.produce(topic, name)

        self.outcomes[name] = self.transactions.run(write, aborts=len(self.outcomes) % 4 == 3)
        self.since = None
        time.sleep(0.4)

    def waiting_since(self):
        return self.since

    def written_topics(self):
        return [DEBITS, CREDITS]

    def verify(self):
        count = len(self.outcomes)
        self.site.until(lambda: self.failure or COMMITTED in list(self.outcomes.copy().values())[count:], "a transaction commits")
        # The producer learns an outcome before the markers are written, but begins the next transaction after them.
        expect_whole(self.site, [DEBITS, CREDITS], list(self.outcomes.copy().items())[:count])


class Registrar(Application):
    """Registers schemas, at the next broker whenever one fails."""

    slowness = 3

    def __init__(self, site):
        super().__init__(site, "the client of the schema registry")
        self.ids, self.since, self.turn = {}, None, 0

    def call(self, node, *request):
        timeout_s = PATIENT_TIMEOUT_S if self.site.has_patient_clients else min(self.site.limit_s / 4, 15)
        registry = Registry(self.site.brokers[node].second_port, timeout_s)
        with contextlib.closing(registry.connection):
            return registry.call(*request)

    def step(self):
        name, self.since, self.turn = f"s{len(self.ids)}", self.since or time.monotonic(), self.turn + 1
        schema = avro_record(name, {"field": "int"})
        status, answer = self.call(BROKERS[self.turn % 3], "POST", f"/subjects/{name}/versions", {"schema": schema})
        if status == 200:
            self.ids[name], self.since = answer["id"], None
        time.sleep(1 if status == 200 else 0.2)

    def waiting_since(self):
        return self.since

    def verify(self):
        ids = self.ids.copy()
        expect((one for one, count in collections.Counter(ids.values()).items() if count > 1), "schema IDs were given twice")
        for node in BROKERS:
            def has_all():
                status, listed = self.call(node, "GET", "/schemas")
                return status == 200 and ids.items() <= {each["subject"]: each["id"] for each in listed}.items()

            self.site.until(has_all, f"broker {node} serves every registered schema under its ID")


class Member(Application):
    """A member of a group that reads what a writer writes. `protocol` is classic, consumer or share."""

    def __init__(self, site, protocol, writer):
        super().__init__(site, f"the {protocol} group")
        self.protocol, self.writer, self.seen, self.consumer, self.heard_at = protocol, writer, {}, None, 0

    def join(self):
        config = {**client_config(self.site), "group.id": self.protocol, "fetch.wait.max.ms": 300}
        if self.protocol == "share":
            del config["allow.auto.create.topics"]
            self.consumer = ShareConsumer(config)
        else:
            session = {"session.timeout.ms": 10_000} if self.protocol == "classic" else {}
            self.consumer = Consumer({**config, **session, "group.protocol": self.protocol, "auto.offset.reset": "earliest"})
        self.consumer.subscribe([self.writer.topic])
        self.heard_at = time.monotonic()

    def step(self):
        # librdkafka can lose track of a group's coordinator for good. An application would be restarted then.
        if self.consumer is not None and time.monotonic() - self.heard_at > min(2 * self.site.limit_s, 90):
            self.site.note(f"{self.name} gets a new member")
            close_in_background(self.consumer)
            self.consumer = None
        if self.consumer is None:
            self.join()
        try:
            records = self.consumer.poll(0.3) if self.protocol == "share" else self.consumer.consume(1000, 0.3)
        except KafkaException as error:
            self.site.note(f"{self.name}: {error}")
            records = []
        for record in records:
            if not record.error():
                self.heard_at, value = time.monotonic(), record.value().decode()
                place = record.partition(), record.offset()
                if self.seen.setdefault(place, value) != value:
                    raise Failed(f"it saw both {self.seen[place]} and {value} at {place}")
        time.sleep(0.2)

    def verify(self):
        acknowledged = set(self.writer.acknowledged.copy())
        self.site.until(lambda: self.failure or acknowledged <= set(self.seen.copy().values()), f"{self.name} has every record")
        seen, found = self.seen.copy(), read(self.site, self.writer.topic)
        expect((place for place, value in seen.items() if found.get(place) != value), f"records that {self.name} saw are gone")


class MirroredWriter(Writer):
    """Writes to the source of the standby mirror. It is verified against the copy."""

    def __init__(self, site, topic):
        super().__init__(site, topic, partitions=1, at=site.source.address, per_second=4)

    def waiting_since(self):
        return None

    def verify(self, first_offset=0):
        self.until_copied()
        found = read(self.site, self.topic)
        expect_once(self.topic, found)
        expect((value for value, place in self.acknowledged.copy().items() if found.get(place, value) != value),
               f"records of {self.topic} differ from the source")

    def until_copied(self):
        acknowledged = set(self.acknowledged.copy())
        self.site.until(lambda: acknowledged <= set(read(self.site, self.topic).values()), f"{self.topic} is copied", pause_s=1)


def start_steady(site):
    site.insist("topics", "create", STEADY, "-p", 3, "--if-not-exists")
    writer = Writer(site, STEADY).start()
    writer.until_written()
    return writer


def start_others(site, steady):
    site.insist("topics", "create", DEBITS, CREDITS, "-p", 2, "--if-not-exists")
    site.insist("configs", "set", "group", "share", "share.auto.offset.reset=earliest")
    site.start_source()
    site.insist("topics", "create", FAR, "-p", 1, "--if-not-exists", at=site.source.address)
    site.insist("mirror", "create", MIRROR, "--from", site.source.address, "--standby", "--topics", f"{FAR}.*", "-r", 3,
                unless="exists")
    others = [*(Member(site, protocol, steady) for protocol in ("classic", "consumer", "share")),
              Bank(site), Registrar(site), MirroredWriter(site, FAR)]
    return [each.start() for each in others]
