#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../harness/python" "$0" "$@"'
"""Checks protected mode against a peer at another address. usage: protected_mode.py FOLDER

FOLDER has `ottla`, `ottla-broker` and `ottla-coordinator`. The test creates two network namespaces, "near" and "far", that
are joined by a veth pair with both IP versions, and reach nothing else. It needs root and iproute2, and exits with 77 without them.
"""

import itertools
import os
import shutil
import signal
import subprocess
import sys
import tempfile

from servers import Failed, Process, until

SKIPPED = 77
NEAR, FAR = "192.0.2.1", "192.0.2.2"
NEAR_V6, FAR_V6 = "2001:db8::1", "2001:db8::2"
# Each way to dial the near machine, and the address with which the far one then arrives.
WAYS = {NEAR: FAR, NEAR_V6: FAR_V6, f"::ffff:{NEAR}": FAR}
# The namespaces are new, so all their ports are free.
KAFKA_PORT, CLIENT_PORT, PEER_PORT, BROKER_HTTP_PORT, COORDINATOR_HTTP_PORT = 9092, 2181, 2888, 8092, 8181
REGISTRY_PORT = 8081
GET = """
import http.client, sys
connection = http.client.HTTPConnection(sys.argv[1], int(sys.argv[2]), timeout=20)
connection.request("GET", sys.argv[3])
response = connection.getresponse()
print(response.status, response.read().decode())
"""
# Only a broker answers ListGroups.
LIST_GROUPS = """
import socket, struct, sys
connection = socket.create_connection((sys.argv[1], int(sys.argv[2])), 20)
connection.sendall(struct.pack(">ihhih", 10, 16, 0, 1, -1))
sys.exit(not connection.recv(4))
"""


def in_brackets(host):
    return f"[{host}]" if ":" in host else host


def check(condition, what):
    if not condition:
        raise Failed(f"expected that {what}")
    print(f"ok: {what}", flush=True)


def ip(*arguments):
    subprocess.run(["ip", *arguments], check=True, capture_output=True, text=True)


class Machine:
    """A network namespace with one address of each version."""

    def __init__(self, name, address, address_v6, binaries):
        self.address_v6 = address_v6
        self.name, self.address, self.binaries = f"ottla-{name}-{os.getpid()}", address, binaries
        self.prefix = ["ip", "netns", "exec", self.name]

    def run(self, *command):
        environment = {**os.environ, "OTTLA_COMMAND_CONFIG": ""}
        return subprocess.run([*self.prefix, *map(str, command)], capture_output=True, text=True, timeout=120, env=environment)

    def ottla(self, *arguments):
        return self.run(os.path.join(self.binaries, "ottla"), *arguments)

    def get(self, port, path, host=NEAR):
        """The status and the body; empty if nothing listens."""
        return self.run(sys.executable, "-c", GET, host, port, path).stdout


class Servers:
    """The servers of one case. They are killed at its end."""

    def __init__(self, base):
        self.dir, self.servers, self.numbers = tempfile.mkdtemp(dir=base), [], itertools.count()

    def __enter__(self):
        return self

    def __exit__(self, kind, _error, _trace):
        for server in self.servers:
            server.kill()
            server.log.close()
            if kind:
                print(f"--- {server.name}\n{log_of(server)[-3000:]}", file=sys.stderr)

    def start(self, machine, program, data_key, settings):
        folder = os.path.join(self.dir, f"{program[0]}-{next(self.numbers)}")
        with open(f"{folder}.properties", "w") as file:
            file.writelines(f"{key}={value}\n" for key, value in {data_key: folder, **settings}.items() if value is not None)
        command = [*machine.prefix, os.path.join(machine.binaries, program[0]), *program[1:], "--config", file.name]
        server = Process(os.path.basename(folder), command, folder, open(f"{folder}.log", "w"))
        self.servers.append(server)
        server.start()
        return server

    def coordinator(self, machine, insecure, **more):
        settings = {"listen": f"0.0.0.0:{CLIENT_PORT}", "http.listen": f"0.0.0.0:{COORDINATOR_HTTP_PORT}"}
        return self.start(machine, ["ottla-coordinator", "serve"], "data.dir", {**settings, "insecure.listeners": insecure, **more})

    def broker(self, machine, insecure):
        return self.start(machine, ["ottla-broker", "serve"], "log.dirs", {
            "node.id": 1, "listeners": f"PLAINTEXT://:{KAFKA_PORT}", "advertised.listeners": f"PLAINTEXT://{NEAR}:{KAFKA_PORT}",
            "coordinator.connect": f"127.0.0.1:{CLIENT_PORT}", "http.listen": f"0.0.0.0:{BROKER_HTTP_PORT}",
            "schema.registry.listen": f"0.0.0.0:{REGISTRY_PORT}", "insecure.listeners": insecure})

    def until(self, condition, what):
        def holds():
            for server in self.servers:
                if not server.runs():
                    raise Failed(f"{server.name} has exited")
            return condition()
        until(holds, what)


def log_of(server):
    with open(server.log.name) as log:
        return log.read()


def refusals(server, listener, address):
    return [line for line in log_of(server).splitlines() if f"refused {in_brackets(address)}:" in line and f"listener {listener} " in line]


def check_refusal_is_logged(server, listener, address=FAR):
    until(lambda: refusals(server, listener, address), f"{server.name} logs a refusal on {listener}")
    lines = refusals(server, listener, address)
    check(len(lines) == 1 and "ottla secure init" in lines[0] and "insecure.listeners" in lines[0],
          f"{server.name} logs the refusal on {listener} once, with both ways out")


def client_ports(base, near, far, named, host):
    """At `host`, each listener serves its own machine, and the other one only if it is among `named`."""
    print(f"at {host}, insecure.listeners: {named or 'not set'}")
    with Servers(base) as servers:
        coordinator, broker = servers.coordinator(near, named.get("coordinator")), servers.broker(near, named.get("broker"))
        servers.until(lambda: near.get(BROKER_HTTP_PORT, "/ready").startswith("200"), "the broker is ready")
        impatient = os.path.join(servers.dir, "client.properties")
        with open(impatient, "w") as file:
            file.write("default.api.timeout.ms=3000\n")

        def lists_topics(machine, flags):
            return machine.ottla("topics", "list", "-b", f"{in_brackets(host)}:{KAFKA_PORT}", *flags).returncode == 0

        def reads_tree(machine, _flags):
            return machine.ottla("coordinator", "get", "/cluster/id", "-c", f"{in_brackets(host)}:{CLIENT_PORT}").returncode == 0

        def reads_metrics(port):
            return lambda machine, _flags: machine.get(port, "/metrics", host).startswith("200")

        def lists_subjects(machine, _flags):
            return machine.get(REGISTRY_PORT, "/subjects", host).startswith("200")

        for kind, server, http_port, listener, is_served in (
            ("broker", broker, BROKER_HTTP_PORT, "PLAINTEXT", lists_topics),
            ("broker", broker, BROKER_HTTP_PORT, "HTTP", reads_metrics(BROKER_HTTP_PORT)),
            ("broker", broker, BROKER_HTTP_PORT, "REGISTRY", lists_subjects),
            ("coordinator", coordinator, COORDINATOR_HTTP_PORT, "CLIENT", reads_tree),
            ("coordinator", coordinator, COORDINATOR_HTTP_PORT, "HTTP", reads_metrics(COORDINATOR_HTTP_PORT)),
        ):
            what, is_open = f"the {kind}'s listener {listener}", listener in named.get(kind, "").split(",")
            check(is_served(near, []), f"{what} serves its own machine")
            if is_open:
                check(is_served(far, []), f"{what} serves the other machine")
                check(f"listener {listener} (" in log_of(server), f"the log warns that {what} is open")
            else:
                check(not any(is_served(far, ["--command-config", impatient]) for _ in range(2)), f"{what} refuses the other machine")
                check_refusal_is_logged(server, listener, WAYS[host])
            check((listener in near.get(http_port, "/health")) == is_open, f"/health {'names' if is_open else 'omits'} {what}")
        if not named:
            for port in (BROKER_HTTP_PORT, COORDINATOR_HTTP_PORT):
                check(far.get(port, "/health", host).split() == ["200", "ok"], f"the other machine gets a bare /health on port {port}")


def handovers(base, near, far, insecure, host):
    """An open coordinator does not open the listener of a broker on its machine."""
    print(f"Kafka clients at an open coordinator at {host}, the broker's insecure.listeners: {insecure or 'not set'}")
    with Servers(base) as servers:
        servers.coordinator(near, "CLIENT")
        broker = servers.broker(near, insecure)

        def reaches_broker(machine):
            return machine.run(sys.executable, "-c", LIST_GROUPS, host, CLIENT_PORT).returncode == 0

        servers.until(lambda: reaches_broker(near), "the broker serves its own machine")
        check(reaches_broker(far) == bool(insecure), f"the broker {'serves' if insecure else 'refuses'} the other machine")
        if not insecure:
            check_refusal_is_logged(broker, "PLAINTEXT", WAYS[host])


def inherited_data(base, near, far):
    """Data without the marker keeps its listeners open where they were, which is not on IPv6."""
    print("data from a build without protected mode")
    with Servers(base) as servers:
        both = servers.coordinator(near, None), servers.broker(near, None)
        servers.until(lambda: near.get(BROKER_HTTP_PORT, "/ready").startswith("200"), "the broker is ready")
        for server in reversed(both):
            server.terminate()
            os.remove(os.path.join(server.folder, "protected-mode"))
        for server in both:
            server.start()
        servers.until(lambda: near.get(BROKER_HTTP_PORT, "/ready").startswith("200"), "the broker is ready again")
        for port in (KAFKA_PORT, CLIENT_PORT):
            check(far.run(sys.executable, "-c", LIST_GROUPS, NEAR, port).returncode == 0, f"port {port} serves the other machine on IPv4")
        for port in (KAFKA_PORT, CLIENT_PORT, BROKER_HTTP_PORT, COORDINATOR_HTTP_PORT):
            refusal = far.run(sys.executable, "-c", LIST_GROUPS, NEAR_V6, port).stderr
            check("ConnectionRefusedError" in refusal, f"port {port} is closed on IPv6")


def peer_ports(base, near, far, insecure=None, key=None, hosts=(NEAR, FAR)):
    """Members on two machines always start, and form an ensemble only with a key or an open peer port."""
    print(f"members at {hosts}, insecure.listeners: {insecure or 'not set'}, peer.key: {'set' if key else 'not set'}")
    with Servers(base) as servers:
        members = ",".join(f"{id}={in_brackets(host)}:{PEER_PORT}" for id, host in enumerate(hosts, 1))
        settings = {"members": members, "peer.key": key, "peer.listen": f"0.0.0.0:{PEER_PORT}" if NEAR_V6 in hosts else None}
        first, second = (servers.coordinator(machine, insecure, id=id, **settings) for id, machine in ((1, near), (2, far)))

        def status(path):
            return [machine.get(COORDINATOR_HTTP_PORT, path, machine.address)[:3] for machine in (near, far)]

        if insecure or key:
            servers.until(lambda: status("/ready") == ["200", "200"], "both members are ready")
            check(not refusals(first, "PEER", hosts[1]), "the members form an ensemble")
            return
        servers.until(lambda: all(status("/health")), "both members have started")
        check(all("peer.key" in log_of(member) for member in (first, second)), "both members start, and ask for a peer.key")
        check_refusal_is_logged(first, "PEER", hosts[1])
        check_refusal_is_logged(second, "PEER", hosts[0])
        check("200" not in status("/ready"), "the members form no ensemble")


def join(near, far):
    ip("link", "add", "link0", "netns", near.name, "type", "veth", "peer", "name", "link0", "netns", far.name)
    for machine in (near, far):
        ip("-n", machine.name, "address", "add", f"{machine.address}/24", "dev", "link0")
        ip("-n", machine.name, "address", "add", f"{machine.address_v6}/64", "dev", "link0", "nodad")
        for device in ("lo", "link0"):
            ip("-n", machine.name, "link", "set", device, "up")


def main():
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    if os.geteuid() != 0 or not shutil.which("ip"):
        print("skipped: network namespaces need root and iproute2")
        return SKIPPED
    # So that a timeout, too, removes the servers and the namespaces.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    binaries, created = os.path.abspath(sys.argv[1]), []
    near, far = Machine("near", NEAR, NEAR_V6, binaries), Machine("far", FAR, FAR_V6, binaries)
    try:
        try:
            for machine in (near, far):
                ip("netns", "add", machine.name)
                created.append(machine)
            join(near, far)
        except subprocess.CalledProcessError as error:
            print(f"skipped: cannot create network namespaces: {error.stderr.strip()}")
            return SKIPPED
        with tempfile.TemporaryDirectory() as base:
            for host in WAYS:
                client_ports(base, near, far, {}, host)
                handovers(base, near, far, None, host)
                handovers(base, near, far, "PLAINTEXT", host)
            for host in (NEAR, NEAR_V6):
                client_ports(base, near, far, {"broker": "PLAINTEXT", "coordinator": "HTTP"}, host)
                client_ports(base, near, far, {"broker": "HTTP,REGISTRY", "coordinator": "CLIENT"}, host)
            inherited_data(base, near, far)
            for hosts in ((NEAR, FAR), (NEAR_V6, FAR_V6)):
                peer_ports(base, near, far, insecure="PEER", hosts=hosts)
                peer_ports(base, near, far, key="the peer key of a test", hosts=hosts)
                peer_ports(base, near, far, hosts=hosts)
    except Failed as failure:
        print(f"FAILED: {failure}")
        return 1
    finally:
        for machine in created:
            ip("netns", "delete", machine.name)
    print("protected mode: passed")
    return 0


if __name__ == "__main__":
    sys.exit(main())
