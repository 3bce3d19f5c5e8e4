"""Runs a client on a new cluster of three coordinators, of which the first is down, and two brokers.

usage: cluster.py FOLDER open|secure|direct|open-early|secure-early COMMAND...
The command's last argument is the list of all coordinators; with `direct`, that of the brokers. An `early` client starts
first, and the brokers only once a coordinator has failed to hand it over. With `secure`, the servers have the settings of
`ottla secure init`, and the command gets the administrator's in these variables:

    CLIENT_PROPERTIES, KCAT_PROPERTIES     files for Java and for librdkafka, without addresses
    CA_FILE, ADMIN_PASSWORD                the same for other clients; the mechanism is SCRAM-SHA-512
"""

import os
import re
import subprocess
import sys
import tempfile

from servers import Failed, Process, until
from servers.ports import free_ports
from servers.secure import Security, read

TIMEOUT_S = 240
BROKER = {"group.initial.rebalance.delay.ms": 0, "offsets.topic.num.partitions": 2, "offsets.topic.replication.factor": 2,
          "transaction.state.log.num.partitions": 2, "transaction.state.log.replication.factor": 2}


def addresses(count):
    return [f"127.0.0.1:{port}" for port in free_ports(count)]


def write(path, settings):
    with open(path, "w") as file:
        file.writelines(f"{key}={value}\n" for key, value in settings.items())
    return path


def client_variables(folder, security):
    java = {key: value for key, value in read(security.client_file).items() if key.startswith(("security.", "ssl.", "sasl."))}
    librdkafka = security.librdkafka()
    return {"CLIENT_PROPERTIES": write(f"{folder}/client.properties", java),
            "KCAT_PROPERTIES": write(f"{folder}/kcat.properties", librdkafka),
            "CA_FILE": librdkafka["ssl.ca.location"], "ADMIN_PASSWORD": librdkafka["sasl.password"]}


def run(binaries, mode, command, folder, servers):
    security = Security(binaries, folder, ["127.0.0.1"]) if mode.startswith("secure") else None
    variables = client_variables(folder, security) if security else {}

    def start(kind, number, words, settings):
        name = f"{kind}-{number}"
        config = write(f"{folder}/{name}.properties", (security.settings(kind) if security else {}) | settings)
        servers.append(Process(name, [f"{binaries}/ottla", *words, "--config", config], folder, open(f"{folder}/{name}.log", "w")))
        servers[-1].start()

    coordinators, peers, brokers = addresses(3), addresses(3), addresses(2)
    members = ",".join(f"{number}={peer};{client}" for number, (peer, client) in enumerate(zip(peers, coordinators), 1))
    for number, address in enumerate(coordinators, 1):
        start("coordinator", number, ["coordinator", "serve"], {
            "id": number, "data.dir": f"{folder}/coordinator-{number}", "members": members,
            "tls.listen" if security else "listen": address})

    def start_brokers():
        for number, address in enumerate(brokers, 1):
            start("broker", number, ["broker"], BROKER | {
                "node.id": number, "log.dirs": f"{folder}/broker-{number}", "coordinator.connect": ",".join(coordinators),
                "listeners": f"{'SASL_SSL' if security else 'PLAINTEXT'}://{address}"})

    def ottla(address, *words):
        environment = os.environ | {"OTTLA_COMMAND_CONFIG": variables.get("CLIENT_PROPERTIES", "")}
        return subprocess.run([f"{binaries}/ottla", "-b", address, *words], env=environment, capture_output=True, text=True)

    def knows_all(address):
        return all(broker in ottla(address, "cluster", "describe").stdout for broker in brokers)

    def count_logs_with(pattern):
        return sum(any(re.search(pattern, line) for line in server.printed()) for server in servers)

    is_early = mode.endswith("early")
    if is_early:
        until(lambda: count_logs_with("became the leader|following member") == len(coordinators), "the ensemble has formed")
        servers[0].kill()
    else:
        start_brokers()
        until(lambda: all(map(knows_all, brokers)), "the brokers know each other", pause_s=0.3)
        servers[0].kill()
        # A change that needs the remaining members, but creates no topic.
        change = ["configs", "set", "broker", "default", "log.retention.ms=604800001"]
        until(lambda: ottla(brokers[0], *change).returncode == 0, "the ensemble takes changes again", pause_s=0.3)
    bootstrap = ",".join(brokers if mode == "direct" else coordinators)
    client = subprocess.Popen(["timeout", str(TIMEOUT_S), *command, bootstrap], env=os.environ | variables)
    try:
        if is_early:
            until(lambda: count_logs_with("no broker takes a Kafka client"), "a coordinator has no broker for the client")
            start_brokers()
        status = client.wait()
    finally:
        client.terminate()
    if status != 0:
        raise Failed(f"the client exited with status {status}")
    if any("panicked" in line for server in servers for line in server.printed()):
        raise Failed("a server has panicked")


def main(binaries, mode, *command):
    servers = []
    with tempfile.TemporaryDirectory() as folder:
        try:
            run(binaries, mode, command, folder, servers)
        except Failed as failure:
            for server in servers:
                print(f"{server.name}:", *server.printed()[-8:], sep="\n    ")
            sys.exit(str(failure))
        finally:
            for server in servers:
                server.kill()


main(*sys.argv[1:])
