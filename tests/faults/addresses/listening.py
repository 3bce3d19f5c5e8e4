#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../harness/python" "$0" "$@"'
"""Checks where servers listen, and that they say so if others cannot reach them. usage: listening.py FOLDER [CASE…]"""

import json
import socket
import sys
import urllib.request
from pathlib import Path

from confluent_kafka import Consumer, Producer
from kazoo.client import KazooClient
from servers import Process, until
from servers.machines import Site, has_logged, run_cases, until_logged

PEER_KEY = "the peer key of a test"
TIMEOUT_S = 90
RECORDS = 300


def accepts(host: str, port: int) -> bool:
    try:
        socket.create_connection((host, port), TIMEOUT_S).close()
    except ConnectionRefusedError:
        return False
    return True


def get(url: str) -> str:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=TIMEOUT_S) as page:
        return str(page.read().decode())


def times_leaderless(member: Process) -> int:
    return sum("no leader is known" in line for line in member.printed())


def every_port_serves_all_addresses_of_its_host(site: Site) -> None:
    site.here.set_addresses("192.0.2.1", "192.0.2.2", "2001:db8::1")
    site.set_names({"both": ["192.0.2.1", "2001:db8::1", "192.0.2.99"]})
    everywhere = ["127.0.0.1", "::1", "192.0.2.1", "192.0.2.2", "2001:db8::1"]
    served = {
        "localhost": everywhere[:2],
        "both": ["192.0.2.1", "2001:db8::1"],
        "0.0.0.0": everywhere,
        "[::]": everywhere,
        "": everywhere,
    }
    for number, (host, expected) in enumerate(served.items()):
        at = "both" if host == "both" else "localhost"
        servers = [
            site.here.serve(
                f"coordinator{number}",
                f"coordinator serve --dir c{number}",
                {
                    "listen": f"{host}:2181",
                    "members": f"1={at}:2888",
                    "peer.listen": f"{host}:2888",
                    "http.listen": f"{host}:9181",
                },
            ),
            site.here.serve(
                f"broker{number}",
                f"broker --id 1 --dir b{number} --coordinators {at}:2181",
                {
                    "listeners": f"PLAINTEXT://{host}:9092",
                    "advertised.listeners": f"PLAINTEXT://{at}:9092",
                    "http.listen": f"{host}:9180",
                    "schema.registry.listen": f"{host}:8081",
                },
            ),
            until_logged(
                site.here.start(f"console{number}", f"console -b {at}:9092 --listen {host}:9080 --insecure"), "read-only"
            ),
        ]
        for port in 2181, 2888, 9181, 9092, 9180, 8081, 9080:
            found = [address for address in everywhere if accepts(address, port)]
            assert found == expected, f"{host}:{port} serves {found}"
        for server in servers:
            assert not has_logged(server, "cannot reach"), f"{server.name} warns for nothing"
            server.kill()


def the_families_of_a_port_can_be_taken_apart(site: Site) -> None:
    with socket.create_server(("::", 2181), family=socket.AF_INET6):
        coordinator = site.here.serve("coordinator", "coordinator serve --dir c --listen 0.0.0.0:2181")
        assert has_logged(coordinator, "port 2181 serves only IPv4")
    site.here.serve(
        "broker",
        "broker --id 1 --dir b --coordinators 127.0.0.1:2181",
        {
            "listeners": "FOUR://0.0.0.0:9092,SIX://[::]:9092",
            "advertised.listeners": "FOUR://127.0.0.1:9092,SIX://[::1]:9092",
            "listener.security.protocol.map": "FOUR:PLAINTEXT,SIX:PLAINTEXT",
            "inter.broker.listener.name": "FOUR",
        },
    )
    for address in "127.0.0.1:9092", "[::1]:9092":
        assert address in site.here.ottla(f"cluster describe -b {address}")
    second = site.here.attempt("coordinator serve --dir second --listen localhost:2181")
    assert second.returncode != 0
    assert "in use" in second.stderr, "the name is not split between two servers"


def an_empty_host_does_without_ipv6_if_that_is_taken(site: Site) -> None:
    with socket.create_server(("::", 2181), family=socket.AF_INET6):
        assert "in use" in site.here.attempt("coordinator serve --dir c --listen [::]:2181").stderr
        coordinator = site.here.serve("coordinator", "coordinator serve --dir c --listen :2181")
        assert has_logged(coordinator, "port 2181 serves only IPv4")
        site.here.ottla("coordinator ls / -c 127.0.0.1:2181")


def a_name_with_an_outside_address_is_not_local(site: Site) -> None:
    site.here.set_addresses("192.0.2.1")
    site.set_names({"both": ["127.0.1.1", "192.0.2.1"]})
    assert "other machines could use the cluster" in site.here.attempt("console --listen both:9080").stderr


def observers_do_not_count_towards_a_majority(site: Site) -> None:
    """Two of three voters are down. Their leaderless survivor and the two observers are not to blame."""
    roles = {1: "participant", 2: "participant", 3: "participant", 4: "observer", 5: "observer"}
    listed = ",".join(f"{number}=127.0.0.1:288{number}:{role};127.0.0.1:218{number}" for number, role in roles.items())
    line = "coordinator serve --id {0} --dir c{0} --listen 127.0.0.1:218{0}"
    members = {number: site.here.serve(f"c{number}", line.format(number), {"members": listed}) for number in roles}
    site.here.serve("broker", "broker --id 1 --dir b --listen 127.0.0.1:9092 --coordinators 127.0.0.1:2181")
    site.here.ottla("cluster health --wait --ensemble")
    earlier = times_leaderless(members[1])
    members[2].kill()
    members[3].kill()
    until(lambda: times_leaderless(members[1]) > earlier, "the survivor has given up its leader")
    warnings = json.loads(site.here.attempt("cluster health --json").stdout)["warnings"]
    assert [warning["kind"] for warning in warnings if "coordinator" in warning["kind"]] == ["coordinator_down"] * 2


def a_machine_without_ipv6_listens_on_ipv4(site: Site) -> None:
    for scope in "all", "lo":
        Path(f"/proc/sys/net/ipv6/conf/{scope}/disable_ipv6").write_text("1")
    coordinator = site.here.serve("coordinator", "coordinator serve --dir c --listen localhost:2181")
    broker = site.here.serve(
        "broker",
        "broker --id 1 --dir b --coordinators localhost:2181",
        {"listeners": "PLAINTEXT://:9092", "advertised.listeners": "PLAINTEXT://localhost:9092"},
    )
    site.here.ottla("topics create orders -b localhost:9092")
    assert not any(has_logged(server, "cannot listen") for server in (coordinator, broker))


def a_coordinator_that_others_cannot_reach_is_reported(site: Site) -> None:
    site.here.set_addresses("192.0.2.1")
    names = {f"zk{number}": [f"192.0.2.1{number}"] for number in (1, 2, 3)}
    site.set_names(names)
    machines = {name: site.add(name, *addresses) for name, addresses in names.items()}
    settings = {
        "members": ",".join(f"{name[-1]}={name}:2888;{name}:2181" for name in names),
        "listen": "0.0.0.0:2181",
        "peer.key": PEER_KEY,
        "insecure.listeners": "CLIENT",
    }
    members = {name: machines[name].serve(name, f"coordinator serve --id {name[-1]} --dir {name}", settings) for name in names}
    broker = site.here.serve(
        "broker",
        "broker --id 1 --dir b --coordinators zk1:2181,zk2:2181,zk3:2181",
        {
            "listeners": "PLAINTEXT://127.0.0.1:9092,OUTSIDE://localhost:9094",
            "http.listen": "127.0.0.1:9180",
            "advertised.listeners": "PLAINTEXT://127.0.0.1:9092,OUTSIDE://192.0.2.1:9094",
            "listener.security.protocol.map": "OUTSIDE:PLAINTEXT",
        },
    )
    assert has_logged(broker, "cannot reach listener OUTSIDE")
    assert not has_logged(broker, "cannot reach listener PLAINTEXT")
    site.here.ottla("cluster health --wait --ensemble")
    assert not any(has_logged(member, "cannot reach") for member in members.values())

    def warnings() -> list[dict[str, str]]:
        found: list[dict[str, str]] = json.loads(site.here.attempt("cluster health --json").stdout)["warnings"]
        return found

    # As on Debian, where a machine's own name is a loopback address.
    members["zk3"].terminate()
    machines["zk3"].use_own_names({**names, "zk3": ["127.0.1.1"]})
    member = machines["zk3"].serve("zk3", "coordinator serve --id 3 --dir zk3", settings)
    assert has_logged(member, "other machines cannot reach zk3:2888")
    missing = "coordinator 3 at zk3:2181 runs, but is missing from its ensemble"
    until(lambda: warnings() == [{"kind": "coordinator_missing", "text": missing}], "cluster health misses the member")
    assert site.here.attempt("cluster health --ensemble").returncode != 0
    assert "Coordinator 3 is missing from its ensemble" in site.here.attempt("why cluster").stdout
    until(lambda: missing in get("http://127.0.0.1:9180/health"), "/health misses the member")

    member.terminate()
    member = machines["zk3"].serve("zk3", "coordinator serve --id 3 --dir zk3", {**settings, "peer.listen": "127.0.0.1:2888"})
    assert has_logged(member, "members on other machines cannot reach this one")

    member.terminate()
    member = machines["zk3"].serve("zk3", "coordinator serve --id 3 --dir zk3", {**settings, "peer.listen": "0.0.0.0:2888"})
    site.here.ottla("cluster health --wait --ensemble")

    # The survivor of a lost majority has no leader either, and is not to blame.
    earlier = times_leaderless(members["zk1"])
    member.kill()
    members["zk2"].kill()
    until(lambda: times_leaderless(members["zk1"]) > earlier, "the survivor has given up its leader")
    assert [warning["kind"] for warning in warnings() if "coordinator" in warning["kind"]] == ["coordinator_down"] * 2


def a_secure_cluster_works_with_only_ipv6(site: Site) -> None:
    """Two machines are known by name and two by address. None has an IPv4 address, not even on loopback."""
    site.here.set_addresses("2001:db8::1")
    site.set_names({"one": ["2001:db8::11"], "two": ["2001:db8::12"]})
    hosts = ["one", "two", "2001:db8::13", "2001:db8::14"]
    machines = [site.add(f"m{number}", f"2001:db8::1{number}") for number in (1, 2, 3, 4)]
    for machine in site.here, *machines:
        machine.ip("-4 address flush dev lo")
    site.here.ottla(f"secure init --dir cluster --hosts {','.join(hosts)}")
    folders = [f"cluster/servers/{host}" for host in hosts]
    for folder in folders:
        with Path(folder, "broker.properties").open("a") as file:
            file.write("http.listen=:9180\nschema.registry.listen=:8081\n")
    coordinators = [
        machine.start(f"c-{machine.name}", f"coordinator serve --config {folder}/coordinator.properties")
        for machine, folder in zip(machines[:3], folders, strict=False)
    ]
    brokers = [
        machine.start(f"b-{machine.name}", f"broker --config {folder}/broker.properties")
        for machine, folder in zip(machines, folders, strict=True)
    ]

    def ottla(line: str, text: str = "") -> str:
        return str(site.here.ottla(f"{line} --command-config cluster/client.properties", text))

    ottla("cluster health --wait --brokers 4 --ensemble")
    assert "[2001:db8::14]:9092" in ottla("cluster status")
    ottla("coordinator verify")
    ottla("topics create orders --partitions 4")
    ottla("users set shop --password-stdin", "the password of a test\n")
    ottla("acls add shop --producer --consumer --topic orders --group shop --host 2001:db8::1")
    Path("order.avsc").write_text('"string"')
    ottla("schemas register orders-value order.avsc")
    assert get("http://[2001:db8::14]:9180/health").startswith("ok")

    # The clients start at the coordinators, which hand them over.
    client = {
        "bootstrap.servers": "one:2181,two:2181,[2001:db8::13]:2181",
        "security.protocol": "SASL_SSL",
        "log_level": 0,
        "ssl.ca.location": "cluster/ca.pem",
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": "shop",
        "sasl.password": "the password of a test",
    }
    producer, failures = Producer({**client, "enable.idempotence": True}), []
    for number in range(RECORDS):
        producer.produce(
            "orders", str(number).encode(), partition=number % 4, on_delivery=lambda error, _: failures.append(error)
        )
        if number == RECORDS // 2:
            assert producer.flush(TIMEOUT_S) == 0
            brokers[0].kill()
            coordinators[0].kill()
    assert producer.flush(TIMEOUT_S) == 0
    assert failures == [None] * RECORDS
    consumer = Consumer({**client, "group.id": "shop", "auto.offset.reset": "earliest"})
    consumer.subscribe(["orders"])
    records = consumer.consume(RECORDS, TIMEOUT_S)
    assert sorted(int(record.value() or b"") for record in records) == list(range(RECORDS))
    coordinators[0].start()
    brokers[0].start()
    ottla("cluster health --wait --brokers 4 --ensemble")


def zookeeper_clients_use_ipv6(site: Site) -> None:
    site.here.set_addresses("2001:db8::1")
    Path("zoo.cfg").write_text("dataDir=zoo\nclientPort=2181\nclientPortAddress=0.0.0.0\nottla.insecure.listeners=CLIENT\n")
    site.add("zk", "2001:db8::11").serve("coordinator", "coordinator serve --zoo-cfg zoo.cfg")
    client = KazooClient("[2001:db8::11]:2181")
    client.start(TIMEOUT_S)
    client.create("/node", b"value")
    assert client.get("/node")[0] == b"value"


if __name__ == "__main__":
    sys.exit(
        run_cases(
            every_port_serves_all_addresses_of_its_host,
            the_families_of_a_port_can_be_taken_apart,
            an_empty_host_does_without_ipv6_if_that_is_taken,
            a_name_with_an_outside_address_is_not_local,
            observers_do_not_count_towards_a_majority,
            a_machine_without_ipv6_listens_on_ipv4,
            a_coordinator_that_others_cannot_reach_is_reported,
            a_secure_cluster_works_with_only_ipv6,
            zookeeper_clients_use_ipv6,
        )
    )
