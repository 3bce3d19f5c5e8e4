#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../harness/python" "$0" "$@"'
"""Checks that servers and commands reach the right server, whatever names and addresses do. usage: dialling.py FOLDER [CASE…]"""

import contextlib
import json
import socket
import sys
import threading
import urllib.request
from pathlib import Path

from servers import Process, until
from servers.machines import Machine, Site, has_logged, run_cases, until_logged

OPEN_COORDINATOR = {"listen": "0.0.0.0:2181", "insecure.listeners": "CLIENT"}
# Longer than every timeout for a connection and its handshake, the commands' 10 s included.
LOOKUP_S = 11
FOREVER_MS = 3_600_000
TIMEOUT_S = 90


def start_broker(machine: Machine, coordinators: str, more: dict[str, object] | None = None) -> Process:
    name = machine.name
    return machine.start(
        f"broker-{name}",
        f"broker --id {name[-1]} --dir broker-{name} --coordinators {coordinators}",
        {
            "listeners": "PLAINTEXT://:9092",
            "advertised.listeners": f"PLAINTEXT://{name}:9092",
            "insecure.listeners": "PLAINTEXT,REGISTRY",
            "schema.registry.listen": ":8081",
            **(more or {}),
        },
    )


def start_member(machine: Machine, names: list[str]) -> Process:
    members = ",".join(f"{name[-1]}={name}:2888;{name}:2181" for name in names)
    settings = {**OPEN_COORDINATOR, "members": members, "peer.listen": "0.0.0.0:2888", "peer.key": "the peer key of a test"}
    return machine.serve(
        f"member-{machine.name}", f"coordinator serve --id {machine.name[-1]} --dir member-{machine.name}", settings
    )


def an_address_that_drops_packets_is_passed_over(site: Site) -> None:
    """Each name has a preferred IPv6 address at which nothing answers, not even with an error."""
    site.here.set_addresses("192.0.2.1", "2001:db8::1")
    names = {f"node{number}": ["2001:db8::99", f"192.0.2.1{number}"] for number in (1, 2, 3)}
    site.set_names(names)
    machines = [site.add(name, addresses[1], f"2001:db8::1{name[-1]}") for name, addresses in names.items()]
    for machine in site.here, *machines:
        machine.ip("neighbour add 2001:db8::99 lladdr 02:00:00:00:00:99 dev eth0")
    assert socket.getaddrinfo("node1", 0)[0][4][0] == "2001:db8::99"
    for machine in machines:
        start_member(machine, list(names))
        start_broker(machine, "node1:2181,node2:2181,node3:2181")
    site.here.ottla("cluster health --wait --timeout 90s --brokers 3 --ensemble -b node1:9092")
    site.here.ottla("topics create orders --replication-factor 3 --config min.insync.replicas=3 -c node2:2181")
    site.here.ottla("produce orders -b node3:9092", "one\n")
    site.here.ottla("schemas list -b node1:9092")


def a_cluster_starts_while_lookups_are_slow(site: Site) -> None:
    site.here.set_addresses("192.0.2.1")
    names = {f"node{number}": f"192.0.2.1{number}" for number in (1, 2, 3)}
    site.serve_names_slowly(names, LOOKUP_S)
    machines = [site.add(name, address) for name, address in names.items()]
    for machine in machines:
        start_member(machine, list(names))
    for broker in [start_broker(machine, "node1:2181,node2:2181,node3:2181") for machine in machines]:
        until_logged(broker, " listens on ")
    site.here.ottla("topics create orders --replication-factor 3 --config min.insync.replicas=3 -b node1:9092")
    site.here.ottla("produce orders -b node2:9092", "one\n")
    assert site.here.ottla("consume orders --from-beginning --exit-at-end -b node3:9092") == "one\n"
    site.here.ottla("coordinator verify -c node1:2181")
    site.here.ottla("coordinator get /cluster/id -c node1:2181")
    site.here.ottla("cluster health --wait --timeout 150s --brokers 3 --ensemble -b node1:9092")
    site.here.ottla("cluster health --brokers 3 -b node1:9092")
    assert site.here.attempt("cluster status -b node1:9092").stderr.count("Warning") == 0


def a_quick_name_does_not_cut_the_others_short(site: Site) -> None:
    """A machine's own name is usually in /etc/hosts."""
    site.here.set_addresses("192.0.2.1")
    names = {f"node{number}": f"192.0.2.1{number}" for number in (1, 2, 3)}
    site.serve_names_slowly(names, 5)
    site.set_names({"node1": [names["node1"]]})
    for name, address in names.items():
        start_member(site.add(name, address), list(names))
    coordinators = "node1:2181,node2:2181,node3:2181"
    site.here.serve("broker", f"broker --id 1 --dir broker --listen 127.0.0.1:9092 --coordinators {coordinators}")
    site.here.ottla("cluster health --wait --ensemble")
    until(lambda: site.here.attempt(f"coordinator verify -c {coordinators}").returncode == 0, "the command reaches all members")


def a_name_that_hangs_hides_no_other_coordinator(site: Site) -> None:
    site.here.set_addresses("192.0.2.1")
    site.serve_names_slowly({}, LOOKUP_S)
    names = {f"node{number}": [f"192.0.2.1{number}"] for number in (1, 2, 3)}
    site.set_names(names)
    members = [start_member(site.add(name, *addresses), list(names)) for name, addresses in names.items()]
    site.here.serve(
        "broker", "broker --id 1 --dir broker --listen 127.0.0.1:9092 --coordinators node1:2181,node2:2181,node3:2181"
    )
    members[2].kill()
    del names["node3"]
    site.set_names(names)
    site.here.ottla("cluster health --wait")
    assert "coordinator 3 at node3:2181 is down" in site.here.attempt("cluster health").stderr
    assert "Coordinator 3 is down" in site.here.attempt("why cluster").stdout
    site.here.ottla("coordinator get /cluster/id -c node3:2181,node1:2181")


def followers_find_a_leader_at_its_new_address(site: Site) -> None:
    """No timeout ends the follower's last fetch from the old process, or its stay in the ISR."""
    site.here.set_addresses("192.0.2.1")
    site.set_names({"node1": ["192.0.2.11"], "node2": ["192.0.2.12"]})
    site.here.serve("coordinator", "coordinator serve --dir coordinator", OPEN_COORDINATOR)
    first, second = site.add("node1", "192.0.2.11"), site.add("node2", "192.0.2.12")
    patient: dict[str, object] = {"replica.socket.timeout.ms": FOREVER_MS, "replica.lag.time.max.ms": FOREVER_MS}
    leader = start_broker(first, "192.0.2.1:2181", patient)
    start_broker(second, "192.0.2.1:2181", patient)
    site.here.ottla("cluster health --wait --brokers 2 -b node2:9092")
    site.here.ottla("topics create orders --partitions 2 --replication-factor 2 --config min.insync.replicas=2 -b node2:9092")

    def write() -> None:
        for partition in 0, 1:
            site.here.ottla(f"produce orders --partition {partition} -b node2:9092", "record\n")

    write()
    first.set_addresses()
    leader.kill()
    first.set_addresses("192.0.2.21")
    site.set_names({"node1": ["192.0.2.21"], "node2": ["192.0.2.12"]})
    until_logged(start_broker(first, "192.0.2.1:2181", patient), " listens on ")
    site.here.ottla("cluster health --wait --timeout 90s --brokers 2 -b node2:9092")

    def leads_again() -> bool:
        site.here.attempt("topics elect -b node2:9092")
        topic = json.loads(site.here.ottla("topics describe orders --json -b node2:9092"))
        return any(partition["leader"] == 1 for partition in topic["partitions"])

    until(leads_again, "broker 1 leads again")
    write()


def forward(port: int, host: str, to_port: int) -> None:
    """Like `ssh -L`."""
    listener = socket.create_server(("127.0.0.1", port))

    def relay(source: socket.socket, sink: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def accept_forever() -> None:
        while True:
            near, far = listener.accept()[0], socket.create_connection((host, to_port))
            threading.Thread(target=relay, args=(near, far), daemon=True).start()
            threading.Thread(target=relay, args=(far, near), daemon=True).start()

    threading.Thread(target=accept_forever, daemon=True).start()


def start_local_cluster(machine: Machine, name: str) -> list[Process]:
    """Three coordinators and a broker, which all know themselves as localhost."""
    members = ",".join(f"{number}=localhost:288{number};localhost:218{number}" for number in (1, 2, 3))
    servers = [
        machine.serve(
            f"{name}-{number}",
            f"coordinator serve --id {number} --dir {name}-{number}",
            {**OPEN_COORDINATOR, "listen": f"0.0.0.0:218{number}", "members": members},
        )
        for number in (1, 2, 3)
    ]
    servers.append(
        machine.serve(
            name,
            f"broker --id 1 --dir {name} --coordinators localhost:2181",
            {
                "listeners": "PLAINTEXT://:9092",
                "advertised.listeners": "PLAINTEXT://localhost:9092",
                "insecure.listeners": "PLAINTEXT",
                "schema.registry.listen": "localhost:8081",
                "group.initial.rebalance.delay.ms": 0,
            },
        )
    )
    machine.ottla("produce orders", f"of {name}\n")
    machine.ottla(f"topics create only-{name}")
    Path("schema.avsc").write_text('"string"')
    machine.ottla(f"schemas register {name}-value schema.avsc")
    return servers


def commands_stay_with_the_cluster_behind_a_forwarded_port(site: Site) -> None:
    site.here.set_addresses("192.0.2.1")
    far = site.add("far", "192.0.2.11")
    start_local_cluster(far, "named")
    start_local_cluster(site.here, "other")
    forward(19092, "192.0.2.11", 9092)
    forward(12181, "192.0.2.11", 2181)

    def state() -> list[str]:
        lines = ["consume orders --from-beginning --exit-at-end", "topics list", "groups list", "schemas list"]
        return [site.here.ottla(line) for line in [*lines, "coordinator get /zookeeper/config"]]

    before = state()
    for line in [
        "consume orders --from-beginning --exit-at-end",
        "consume orders --from-beginning --exit-at-end --group readers",
        "produce orders",
        "bench latency orders --records 1",
        "schemas list",
        "schemas register stray-value schema.avsc",
    ]:
        result = site.here.attempt(f"{line} -b localhost:19092", "stray\n")
        assert result.returncode != 0, line
        assert "belongs to cluster" in result.stderr, (line, result.stderr)
        assert "timed out" not in result.stderr, (line, result.stderr)
    assert "only-named" in site.here.ottla("topics list -b localhost:19092")
    site.here.ottla("topics delete orders -b localhost:19092")
    assert "orders" not in far.ottla("topics list")

    status = site.here.attempt("coordinator status -c localhost:12181")
    assert "another ensemble" in status.stdout + status.stderr, status
    site.here.attempt("coordinator remove 3 -c localhost:12181")
    assert state() == before


def a_console_follows_its_bootstrap_address_to_a_new_cluster(site: Site) -> None:
    servers = start_local_cluster(site.here, "first")
    console = until_logged(site.here.start("console", "console -b localhost:9092 --listen 127.0.0.1:9080"), "read-only")

    def shows(page: str, text: str) -> bool:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with contextlib.suppress(OSError), opener.open(f"http://127.0.0.1:9080/{page}", timeout=TIMEOUT_S) as answer:
            return text in answer.read().decode()
        return False

    for name in "first", "second":
        if name == "second":
            for server in servers:
                server.kill()
            start_local_cluster(site.here, name)
        for page, text in ("topics", f"only-{name}"), ("schemas", f"{name}-value"), ("topics/orders", f"of {name}"):
            until(lambda page=page, text=text: shows(page, text), f"the console shows {text}")
    assert has_logged(console, "the bootstrap servers now lead to cluster")


if __name__ == "__main__":
    sys.exit(
        run_cases(
            an_address_that_drops_packets_is_passed_over,
            a_cluster_starts_while_lookups_are_slow,
            a_quick_name_does_not_cut_the_others_short,
            a_name_that_hangs_hides_no_other_coordinator,
            followers_find_a_leader_at_its_new_address,
            commands_stay_with_the_cluster_behind_a_forwarded_port,
            a_console_follows_its_bootstrap_address_to_a_new_cluster,
        )
    )
