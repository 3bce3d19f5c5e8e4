"""Clients on IPv6, in an engine's network that has both families."""

import os

from confluent_kafka import Producer
from kazoo.client import KazooClient

from containers import TIMEOUT_S, Container, new_network, run, run_checks, run_line
from host_clients import from_host

ONLY_IPV6 = {"broker.address.family": "v6"}


def new_dual_network() -> tuple[str, str]:
    """Its name, and the prefix of its IPv6 addresses, which are private and random."""
    prefix = f"fd{os.urandom(1).hex()}:{os.urandom(2).hex()}:{os.urandom(2).hex()}::"
    return new_network("--internal", "--ipv6", "--subnet", f"{prefix}/64"), prefix


def a_single_broker_serves_both_families() -> None:
    network, prefix = new_dual_network()
    flags = f"--ip6 {prefix}10 --network-alias kafka -e KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://kafka:9092"
    broker = Container.start(flags, network=network).until_logged()
    ipv4 = broker.inspect()["NetworkSettings"]["Networks"][network]["IPAddress"]
    for address in f"[{prefix}10]", ipv4, "kafka":
        run(*run_line("--rm --interactive", network), "produce", "orders", "-b", f"{address}:9092", text=f"{address}\n")
    assert broker.exec("ottla consume orders --from-beginning --exit-at-end").split() == [f"[{prefix}10]", ipv4, "kafka"]


def a_cluster_works_over_ipv6_alone() -> None:
    network, prefix = new_dual_network()
    coordinator = f"[{prefix}10]:2181"
    Container.start(f"--ip6 {prefix}10 -e ZOO_MY_ID=1", network=network)
    variables = "-e KAFKA_ZOOKEEPER_CONNECT={0} -e KAFKA_BROKER_ID={2} -e KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://[{1}2{2}]:9092"
    brokers = [Container.start(f"--ip6 {prefix}2{n} {variables.format(coordinator, prefix, n)}", network=network) for n in "123"]
    for broker in brokers:
        broker.until_logged()
    brokers[0].exec(f"ottla topics create host --replication-factor 3 --config min.insync.replicas=3 -b [{prefix}22]:9092")
    from_host(f"[{prefix}21]:9092", ONLY_IPV6)
    known = Producer({"bootstrap.servers": coordinator, **ONLY_IPV6}).list_topics(timeout=TIMEOUT_S).brokers
    assert sorted(known) == [1, 2, 3]
    zookeeper = KazooClient(coordinator)
    zookeeper.start(TIMEOUT_S)
    assert sorted(zookeeper.get_children("/brokers/ids")) == ["1", "2", "3"]


run_checks({check.__name__: check for check in (a_single_broker_serves_both_families, a_cluster_works_over_ipv6_alone)})
