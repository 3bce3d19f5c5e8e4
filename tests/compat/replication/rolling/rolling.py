"""Restarts three brokers and three coordinators, one after the other, three times, while clients write and read.

usage: rolling.py FOLDER EARLIER NAME=COMMAND…

The servers start with the programs in EARLIER, and are restarted with those in FOLDER, in EARLIER, and in FOLDER again:
if the two differ, that is an upgrade, a downgrade and an upgrade. Each COMMAND runs with BOOTSTRAP and TOPIC as
arguments (see client.py). After a failure, the folder with the logs of servers and clients is kept.
"""

import os
import select
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time

from servers import network
from servers import Failed, until
from servers.cluster import NODES, TOPIC, Cluster

CLIENT_TIMEOUT_S = 150
# How long the clients work with each mix of brokers. A broker restarts in a fraction of a second; without a pause the
# next one stops before librdkafka has reached the new leaders, which invites its deadlock (see client.py).
LOAD_AFTER_RESTART_S = 2


def are_whole(cluster, topics):
    found = [cluster.ottla("topics", "describe", topic) for topic in topics]
    return all(found) and all(
        len(partition["isr"]) == 3 for topic in found for partition in topic[0]["partitions"])


def use(process, binaries):
    process.command[0] = os.path.join(binaries, os.path.basename(process.command[0]))


def restart(process, binaries):
    process.terminate()
    use(process, binaries)
    process.start()


def restart_all(cluster, topics, binaries):
    for node in NODES:
        restart(cluster.members[node], binaries)
        until(lambda: votes(cluster, node), f"coordinator {node} answers")
        cluster.heals()
    for node in NODES:
        restart(cluster.brokers[node], binaries)
        cluster.heals()
        until(lambda: are_whole(cluster, topics), "every replica is in sync")
        time.sleep(LOAD_AFTER_RESTART_S)
    print(f"all servers run from {binaries}", flush=True)


def votes(cluster, node):
    found = cluster.ottla_of_members("coordinator", "members")
    return any(member["member"] == str(node) and member["answers"] for member in found or [])


def show_stacks(client):
    """Prints where a client hangs. On SIGQUIT, Java writes its stacks to standard output, the others to their log."""
    if shutil.which("gdb"):
        subprocess.run(["gdb", "-batch", "-p", str(client.pid), "-ex", "set print frame-info short-location",
                        "-ex", "set print frame-arguments none", "-ex", "thread apply all backtrace 12"], check=False)
    client.send_signal(signal.SIGQUIT)
    try:
        output, _ = client.communicate(timeout=2)
    except subprocess.TimeoutExpired as expired:
        output = (expired.output or b"").decode(errors="replace")
    print(output, flush=True)


def show_log(name, base):
    with open(os.path.join(base, f"{name}.log"), errors="replace") as log:
        # librdkafka's trace, at level 7, would crowd out the errors.
        lines = [line for line in log if not line.startswith("%7|")]
    errors = [line for line in lines if line.startswith("error:")]
    print(f"the first errors and the end of the log of {name}:\n", *errors[:5], *lines[-12:], sep="", end="")


def outcome(name, client):
    """The last line of a client's output, and whether it is good."""
    try:
        output, _ = client.communicate(timeout=CLIENT_TIMEOUT_S)
    except subprocess.TimeoutExpired:
        show_stacks(client)
        client.kill()
        return f"{name}: still running after {CLIENT_TIMEOUT_S} s", False
    last = (output.strip().splitlines() or [""])[-1]
    words = last.split()
    is_good = len(words) == 6 and int(words[1]) > 0 and words[1] == words[3] and words[5] == "0"
    return f"{name}: {last}", is_good


def main():
    binaries, earlier, *commands = sys.argv[1:]
    clients, passed = {}, set()
    base = tempfile.mkdtemp(prefix="rolling-")
    cluster = Cluster(binaries, base, network.Loopback(), {})
    for process in [*cluster.members.values(), *cluster.brokers.values()]:
        use(process, earlier)
    try:
        cluster.start()
        until(lambda: cluster.are_registered(3), "all brokers are registered")
        for topic in [TOPIC, *(argument.split("=")[0] for argument in commands)]:
            cluster.retry("topics", "create", topic, "--partitions", "12", "--if-not-exists",
                          "--replication-factor", "3", "--config", "min.insync.replicas=2")
        # The first group creates the topic of offsets. The test is not about clients that start meanwhile.
        cluster.retry("consume", TOPIC, "--group", "first", "--exit-at-end")
        until(lambda: are_whole(cluster, ["__consumer_offsets"]), "the topic of offsets is in sync")
        for argument in commands:
            name, command = argument.split("=", 1)
            # The libraries log every lost connection, which matters only if a client fails.
            with open(os.path.join(base, f"{name}.log"), "w") as log:
                clients[name] = subprocess.Popen(
                    [*shlex.split(command), cluster.bootstrap(), name],
                    stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True)
        for name, client in clients.items():
            has_printed = select.select([client.stdout], [], [], CLIENT_TIMEOUT_S)[0]
            if not has_printed or client.stdout.readline().strip() != "ready":
                raise Failed(f"the client {name} did not start")
        for programs in binaries, earlier, binaries:
            restart_all(cluster, list(clients), programs)
        for name, client in clients.items():
            output, is_good = outcome(name, client)
            print(output, flush=True)
            if is_good:
                passed.add(name)
    except Failed as failed:
        print(f"FAILED: {failed}")
    finally:
        for client in clients.values():
            client.kill()
        cluster.stop()
    if len(passed) == len(commands):
        shutil.rmtree(base)
    else:
        for name in clients.keys() - passed:
            show_log(name, base)
        print(f"the logs are in {base}")
    print(f"rolling: {len(passed)} passed, {len(commands) - len(passed)} failed")
    sys.exit(len(passed) != len(commands))


main()
