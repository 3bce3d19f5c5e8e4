"""The only broker is stopped or killed, and comes back on another port. Consumers of librdkafka that have started at the
coordinators must find it there.

usage: moved_broker.py FOLDER
"""

import signal
import subprocess
import sys
import tempfile

from confluent_kafka import Consumer
from servers import until
from servers.local import Servers
from servers.ports import free_port, free_ports

CONSUMERS = 20
ROUNDS = 6
SETTINGS = ["group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=1", "offsets.topic.replication.factor=1"]


def start_broker(servers: Servers) -> None:
    port = free_port()
    broker = servers.add_broker(1, port, SETTINGS)
    broker.start()
    broker.until_it_listens(port)


def deliver(servers: Servers, consumers: list[Consumer], value: str) -> float:
    """Writes a record, and returns the seconds until all have read it."""
    produce = [f"{servers.program}/ottla", "-b", servers.coordinators, "produce", "moves"]
    subprocess.run(produce, input=value, text=True, check=True, stderr=subprocess.DEVNULL)
    waiting = list(consumers)

    def have_all_read() -> bool:
        waiting[:] = [it for it in waiting if value.encode() not in [record.value() for record in it.consume(100, 0)]]
        return not waiting

    return until(have_all_read, f"all consumers have read {value!r}")


def main(binaries: str) -> None:
    with tempfile.TemporaryDirectory() as folder, Servers(binaries, folder) as servers:
        servers.add_coordinators(free_ports(3), free_ports(3))
        servers.start()
        start_broker(servers)
        for number in range(ROUNDS):
            # librdkafka may send a group's requests to the old port until its session ends, and `close` waits for that.
            settings = {"bootstrap.servers": servers.coordinators, "auto.offset.reset": "earliest", "log_level": 0,
                        "allow.auto.create.topics": True, "session.timeout.ms": 6000, "heartbeat.interval.ms": 1000}
            consumers = [Consumer(settings | {"group.id": f"{number}-{index}"}) for index in range(CONSUMERS)]
            for consumer in consumers:
                consumer.subscribe(["moves"])
            deliver(servers, consumers, f"before move {number}")
            servers.brokers[1].signal(signal.SIGKILL if number % 2 else signal.SIGTERM)
            until(lambda: not servers.brokers[1].runs(), "the broker has stopped")
            start_broker(servers)
            took_s = deliver(servers, consumers, f"after move {number}")
            print(f"ok move {number}: {CONSUMERS} consumers read on within {took_s:.1f} s", flush=True)
            for consumer in consumers:
                consumer.close()


main(sys.argv[1])
