"""The applications that move. They know nothing of the move but a new address, authority and password."""

import collections
import io
import json
import os
import signal
import struct
import urllib.error
import urllib.request

import fastavro
from confluent_kafka import Consumer, Producer
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

from servers import Failed, until
from servers.ports import free_port
from sites import COMPAT, TIMEOUT_S, write_properties

ORDER = {"type": "record", "name": "Order", "fields": [{"name": "number", "type": "long"}]}
ORDER_WITH_NOTE = {**ORDER, "fields": [*ORDER["fields"], {"name": "note", "type": "string", "default": ""}]}
ORDER_ID = 41
VALUE = SerializationContext("orders", MessageField.VALUE)


def expect(what, got, wanted):
    if got != wanted:
        raise Failed(f"{what}: got {str(got)[:500]}, expected {str(wanted)[:500]}")


def send(site, user, topic, values):
    """Returns the names of the errors."""
    producer, errors = Producer(site.librdkafka(user) | {"message.timeout.ms": 60000}), []
    for value in values:
        producer.produce(topic, value, on_delivery=lambda error, _: errors.extend([error.name()] if error else []))
    producer.flush()
    return errors


class WordCount:
    """A file, Connect's source, the topic `lines`, Kafka Streams, the topic `counts`, Connect's sink, and another file."""

    def __init__(self, servers, connect_jars, streams_jars):
        self.servers, self.jars, self.programs = servers, {"connect": connect_jars, "streams": streams_jars}, {}
        self.input, self.output = f"{servers.base}/lines.txt", f"{servers.base}/counts.txt"
        self.counts, self.lines = collections.Counter(), 0
        for path in self.input, self.output:
            open(path, "w").close()

    def launch(self, program, site, main, settings):
        name = f"{program}-at-{site.name}"
        file = write_properties(f"{self.servers.base}/{name}.properties", settings)
        self.programs[program] = self.servers.add(name, [
            "java", "-Xmx300m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC",
            f"-Dlog4j2.configurationFile={COMPAT}/java/log4j2-tools.properties", "-cp", f"{self.jars[program]}/*", main, file])
        self.programs[program].start()

    def start_streams(self, site):
        # With an empty folder, the counts so far can come only from the changelog.
        self.launch("streams", site, f"{COMPAT}/exactly_once/WordCount.java", site.java("words") | {
            "application.id": "words", "processing.guarantee": "exactly_once_v2", "state.dir": f"{self.servers.base}/state-at-{site.name}",
            "session.timeout.ms": 10000, "heartbeat.interval.ms": 1000})

    def start_connect(self, site):
        login, self.port = site.java("connect"), free_port()
        settings = {f"{client}{key}": value for client in ("", "producer.", "consumer.", "admin.") for key, value in login.items()}
        for kind in "config", "offset", "status":
            settings |= {f"{kind}.storage.topic": f"connect-{kind}", f"{kind}.storage.replication.factor": 1}
        converter = "org.apache.kafka.connect.storage.StringConverter"
        self.launch("connect", site, "org.apache.kafka.connect.cli.ConnectDistributed", settings | {
            "group.id": "connect", "key.converter": converter, "value.converter": converter, "offset.storage.partitions": 2,
            "status.storage.partitions": 2, "offset.flush.interval.ms": 500, "consumer.isolation.level": "read_committed",
            "listeners": f"http://127.0.0.1:{self.port}", "plugin.discovery": "service_load", "scheduled.rebalance.max.delay.ms": 0})

    def create_connectors(self):
        """Only at Kafka: afterwards they must come from Connect's topics."""
        def is_accepted(name, config):
            self.check_programs()
            request = urllib.request.Request(f"http://127.0.0.1:{self.port}/connectors/{name}/config", json.dumps(config).encode(),
                                             {"Content-Type": "application/json"}, method="PUT")
            try:
                urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=90).close()
            except OSError as error:
                if isinstance(error, urllib.error.HTTPError) and error.code == 400:
                    raise Failed(f"Connect refuses the connector {name}: {error.read().decode()}") from None
                return False
            return True

        for name, config in {"Source": {"file": self.input, "topic": "lines"}, "Sink": {"file": self.output, "topics": "counts"}}.items():
            config["connector.class"] = f"org.apache.kafka.connect.file.FileStream{name}Connector"
            until(lambda: is_accepted(name.lower(), config), f"Connect accepts its {name}", TIMEOUT_S, pause_s=0.5)

    def stop(self, program):
        """Connect commits its offsets first. The word count just ends, perhaps within a transaction."""
        process = self.programs.pop(program)
        process.signal(signal.SIGTERM)
        process.wait()

    def check_programs(self):
        for process in self.programs.values():
            if not process.runs():
                raise Failed(f"{process.name} has exited: {process.printed()[-10:]}")

    def add_lines(self, count):
        with open(self.input, "a") as file:
            for number in range(self.lines, self.lines + count):
                words = [f"a{number % 7}", f"b{number % 31}", "all"]
                self.counts.update(words)
                print(*words, file=file)
        self.lines += count

    def results(self):
        self.check_programs()
        with open(self.output) as file:
            return file.read().split("\n")[:-1]

    def expect_results(self):
        """Each count of each word, exactly once."""
        wanted = sorted(f"{word}={count}" for word, total in self.counts.items() for count in range(1, total + 1))
        until(lambda: len(self.results()) >= len(wanted), f"{len(wanted)} counts are in {os.path.basename(self.output)}", TIMEOUT_S, 0.5)
        found = collections.Counter(self.results())
        expect("the counts that are missing, and those too many",
               (sorted(collections.Counter(wanted) - found), sorted(found - collections.Counter(wanted))), ([], []))


class Orders:
    """`shop` writes Avro records, and the group `billing` reads them. Maven Central has no registry for Kafka, so there this
    writes the record of `_schemas` that Confluent's would, and frames the orders itself."""

    def __init__(self):
        self.written, self.read = 0, []

    def register_at(self, kafka):
        key = {"keytype": "SCHEMA", "subject": "orders-value", "version": 1, "magic": 1}
        value = {"subject": "orders-value", "version": 1, "id": ORDER_ID, "schema": json.dumps(ORDER, separators=(",", ":")),
                 "deleted": False}
        kafka.run("produce", "_schemas", "--key", json.dumps(key, separators=(",", ":")), text=json.dumps(value) + "\n")

    def registry(self, site, user):
        return SchemaRegistryClient({"url": site.registry, "ssl.ca.location": site.authority,
                                     "basic.auth.user.info": f"{user}:{site.password(user)}"})

    def write(self, site, count, schema=ORDER):
        """Returns the ID of the schema."""
        def framed(order, _):
            body = io.BytesIO()
            fastavro.schemaless_writer(body, ORDER, order)
            return struct.pack(">bi", 0, ORDER_ID) + body.getvalue()

        encode = AvroSerializer(self.registry(site, "shop"), json.dumps(schema)) if site.name == "ottla" else framed
        values = [encode({"number": number}, VALUE) for number in range(self.written, self.written + count)]
        expect(f"errors of the shop at {site.name}", send(site, "shop", "orders", values), [])
        self.written += count
        return struct.unpack(">bi", values[0][:5])[1]

    def expect_all_read(self, site):
        def unframed(value, _):
            return fastavro.schemaless_reader(io.BytesIO(value[5:]), ORDER)

        def has_all():
            self.read += [decode(message.value(), VALUE)["number"] for message in consumer.consume(1000, 0.2) if not message.error()]
            return len(self.read) >= self.written

        decode = AvroDeserializer(self.registry(site, "billing")) if site.name == "ottla" else unframed
        consumer = Consumer(site.librdkafka("billing") | {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False})
        consumer.subscribe(["orders"])
        until(has_all, f"billing has read {self.written} orders at {site.name}", TIMEOUT_S)
        consumer.commit(asynchronous=False)
        consumer.close()
        expect("the orders that billing has read", sorted(self.read), list(range(self.written)))
