#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Injects faults into a coordinator ensemble under load and checks the history of all requests.

usage: ensemble.py kill    --coordinator COMMAND [--rounds 30]  SIGKILL of the leader
       ensemble.py pause   --coordinator COMMAND [--rounds 5]   SIGSTOP of the leader until all sessions expire
       ensemble.py all     --coordinator COMMAND [--rounds 5]   SIGKILL of all members at the same time
       ensemble.py power   --coordinator COMMAND [--rounds 6]   power cuts, of the leader and of all in turn
       ensemble.py rolling --coordinator COMMAND [--rounds 3]   SIGTERM of one member after the other, leader last
       options: [--checker COMMAND] [--history FILE] [--seed N] [--keep-log FILE]

Three members run as processes with a `zoo.cfg`. Kazoo clients use them all the time:

- registers: nodes that are set (with and without a version) and read after a `sync`;
- sequences: sequential nodes;
- ephemerals: sessions that create ephemeral nodes and then end, by closing or by falling silent.

All requests and their outcomes are recorded as a history, which `--checker` checks
(`tests/harness/history`): registers must be linearizable, no acknowledged node may be missing, and no
member may show an ephemeral node of an expired session. In the end all members must have the same tree.
`rolling` allows each client one lost connection for each restarted member; its session must survive, and
no other error may occur. `power` shuts down a member's file system (FS_IOC_SHUTDOWN of a small ext4 on a
loop device). It needs root and loop devices; without them it exits with status 77.
"""

import argparse
import collections
import contextlib
import json
import logging
import os
import random
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time

from kazoo.client import KazooClient
from kazoo.exceptions import (
    BadVersionError, ConnectionLoss, KazooException, NoNodeError, NodeExistsError)
from kazoo.handlers.threading import KazooTimeoutError

from servers import Process, power_cut
from servers.ports import free_ports

MEMBERS, REGISTERS, REGISTER_CLIENTS, SEQUENCE_CLIENTS = 3, 5, 4, 2
TICK_MS, SESSION_TIMEOUT_S, OPERATION_TIMEOUT_S = 500, 4.0, 20
ROUNDS = {"kill": 30, "pause": 5, "all": 5, "power": 6, "rolling": 3}


class Member(Process):
    """A member process in its own folder, on fixed ports."""

    def __init__(self, number, folder, log):
        super().__init__(f"member {number}", None, folder, log)
        self.number = number
        self.client_port, self.peer_port, self.election_port = free_ports(3)

    def configure(self, binary, members):
        data = os.path.join(self.folder, "data")
        os.makedirs(data, exist_ok=True)
        with open(os.path.join(data, "myid"), "w") as myid:
            myid.write(str(self.number))
        lines = [f"tickTime={TICK_MS}", "initLimit=20", "syncLimit=10", f"dataDir={data}",
                 "clientPortAddress=127.0.0.1", f"clientPort={self.client_port}",
                 "4lw.commands.whitelist=*", "admin.enableServer=false", "maxClientCnxns=0"]
        lines += [f"server.{m.number}=127.0.0.1:{m.peer_port}:{m.election_port}" for m in members]
        self.zoo_cfg = os.path.join(self.folder, "zoo.cfg")
        with open(self.zoo_cfg, "w") as file:
            file.write("\n".join(lines) + "\n")
        self.command = [*binary.split(), self.zoo_cfg]

    def mode(self):
        """Its mode according to the command `srvr`, or `None` if it does not answer."""
        try:
            with socket.create_connection(("127.0.0.1", self.client_port), 1) as connection:
                connection.settimeout(1)
                connection.sendall(b"srvr")
                answer = b""
                while part := connection.recv(4096):
                    answer += part
        except OSError:
            return None
        modes = [line.split(b": ")[1] for line in answer.splitlines() if line.startswith(b"Mode")]
        return modes[0].decode().strip() if modes else None


class Ensemble:
    def __init__(self, binary, folders, log):
        self.members = [Member(n + 1, folder, log) for n, folder in enumerate(folders)]
        for member in self.members:
            member.configure(binary, self.members)
        # A power cut must not lose the configuration.
        for folder in folders:
            power_cut.sync(folder)

    def start(self):
        for member in self.members:
            member.start()
        return self.leader()

    def leader(self, timeout_s=60):
        """Waits for a leader."""
        deadline = time.monotonic() + timeout_s
        while True:
            for member in self.members:
                assert member.runs(), f"member {member.number} exited unexpectedly"
                if member.mode() == "leader":
                    return member
            assert time.monotonic() < deadline, f"the ensemble has no leader after {timeout_s} s"
            time.sleep(0.02)

    def hosts(self):
        return ",".join(f"127.0.0.1:{member.client_port}" for member in self.members)

    def end(self):
        for member in self.members:
            member.kill()


class Load(threading.Thread):
    """A client that sends one request after the other until it is stopped."""

    def __init__(self, hosts, number):
        super().__init__(daemon=True)
        self.hosts, self.number, self.stopping = hosts, number, threading.Event()
        self.random = random.Random(number)
        self.acknowledged, self.unknown, self.error = 0, 0, None
        self.sessions, self.failures = 0, collections.Counter()
        self.client, self.session = None, None

    def connect(self):
        """Returns a client with a session, if possible the existing one."""
        if self.client is not None and not self.reconnects():
            self.failures["no reconnect"] += 1
            self.drop()
        while self.client is None:
            client = KazooClient(self.hosts, timeout=SESSION_TIMEOUT_S, randomize_hosts=True,
                                 connection_retry={"max_tries": -1, "delay": 0.02, "max_delay": 0.2})
            # start() would also fail if the connection broke right after it was established.
            if not client.start_async().wait(OPERATION_TIMEOUT_S):
                self.failures["no session"] += 1
                client.stop()
                client.close()
                continue
            self.client = client
        if self.session != session_of(self.client):
            self.session = session_of(self.client)
            self.sessions += 1
        return self.client

    def reconnects(self):
        deadline = time.monotonic() + OPERATION_TIMEOUT_S
        while not self.client.connected and time.monotonic() < deadline:
            time.sleep(0.005)
        return self.client.connected

    def drop(self):
        if self.client is not None:
            client, self.client = self.client, None
            try:
                client.stop()
                client.close()
            except KazooException:
                pass

    def run(self):
        try:
            while not self.stopping.is_set():
                self.once()
        except Exception as error:  # noqa: BLE001: reported once the thread has been joined
            logging.exception("client %s", self.number)
            self.error = error
        finally:
            self.drop()

    def ask(self, call):
        """Sends a request and returns ("ok", result), ("refused", error) or ("unknown", error)."""
        try:
            answer = call().get(timeout=OPERATION_TIMEOUT_S)
        except (BadVersionError, NoNodeError, NodeExistsError) as error:
            return "refused", error
        except (KazooException, KazooTimeoutError) as error:
            self.unknown += 1
            self.failures[type(error).__name__] += 1
            if not isinstance(error, ConnectionLoss):
                self.drop()
            return "unknown", error
        self.acknowledged += 1
        return "ok", answer


class Registers(Load):
    """Sets and reads nodes and records the history."""

    def __init__(self, hosts, number, history):
        super().__init__(hosts, number)
        self.history, self.value, self.versions, self.process = history, 0, {}, number * 1000000

    def once(self):
        path = f"/registers/{self.random.randrange(REGISTERS)}"
        kind = self.random.choice(["get", "set", "set", "compare_and_set"])
        client = self.connect()
        self.value += 1
        value = f"{self.number}-{self.value}"
        entry = {"process": self.process, "key": path, "op": "get" if kind == "get" else "set",
                 "start_ns": time.monotonic_ns()}
        if kind == "get":
            # Both requests are in flight together; the read is answered after the sync.
            client.sync_async(path)
            outcome, answer = self.ask(lambda: client.get_async(path))
            if outcome == "ok":
                data, stat = answer
                entry["value"], entry["version"] = data.decode(), stat.version
                self.versions[path] = stat.version
        else:
            expected = self.versions.get(path, 0) if kind == "compare_and_set" else -1
            entry["value"], entry["expected_version"] = value, expected
            outcome, answer = self.ask(lambda: client.set_async(path, value.encode(), expected))
            if outcome == "ok":
                entry["version"] = self.versions[path] = answer.version
            elif outcome == "refused":
                self.versions.pop(path, None)
        entry["outcome"], entry["end_ns"] = outcome, time.monotonic_ns()
        self.history.add(entry)
        if outcome == "unknown":
            # In a history, a process has no request after one with an unknown outcome.
            self.process += 1


class History:
    def __init__(self):
        self.lock, self.entries = threading.Lock(), []

    def add(self, entry):
        with self.lock:
            self.entries.append(entry)

    def write(self, path):
        with open(path, "w") as file:
            for entry in self.entries:
                file.write(json.dumps(entry) + "\n")

    def gaps_s(self, times):
        """For each fault the longest time without an acknowledged write, up to the next fault."""
        ends = sorted(entry["end_ns"] for entry in self.entries
                      if entry.get("outcome") == "ok" and entry["op"] in ("set", "create_sequential"))
        gaps = []
        for begin, end in zip(times, [*times[1:], ends[-1]]):
            within = [(b - a) / 1e9 for a, b in zip(ends, ends[1:]) if b > begin and a < end]
            gaps.append(max(within, default=0.0))
        return sorted(gaps)


class Sequences(Load):
    """Creates sequential nodes."""

    def __init__(self, hosts, number, history):
        super().__init__(hosts, number)
        self.history = history

    def once(self):
        client = self.connect()
        entry = {"process": self.number, "key": "/sequences", "op": "create_sequential",
                 "start_ns": time.monotonic_ns()}
        entry["outcome"], path = self.ask(
            lambda: client.create_async("/sequences/n-", str(self.number).encode(), sequence=True))
        entry["end_ns"] = time.monotonic_ns()
        if entry["outcome"] == "ok":
            entry["number"] = int(path[-10:])
        self.history.add(entry)


class Ephemerals(Load):
    """Opens sessions with ephemeral nodes and ends them in one of several ways."""

    def __init__(self, hosts, number, history):
        super().__init__(hosts, number)
        self.history, self.over, self.living, self.count = history, [], [], 0

    def once(self):
        # Use a new session each time.
        self.client = None
        client = self.connect()
        session, self.client = session_of(client), None
        is_known = True
        for _ in range(3):
            self.count += 1
            path = f"/ephemerals/{self.number}-{self.count}"
            outcome, _ = self.ask(lambda: client.create_async(path, b"", ephemeral=True))
            self.history.add({"key": path, "op": "create_ephemeral", "session": session,
                              "outcome": outcome})
            is_known = is_known and outcome == "ok"
        way = self.random.choice(["close", "silence", "live"])
        if way == "live" and is_known and len(self.living) < 5:
            self.living.append((client, session))
            return
        if way == "silence":
            fall_silent(client)
        else:
            client.stop()
            client.close()
        self.over.append(session)

    def finish(self):
        """Records which sessions are still alive, or have been lost."""
        for client, session in self.living:
            # The client may be reconnecting and still have its session.
            deadline = time.monotonic() + SESSION_TIMEOUT_S + 10
            while not client.connected and time.monotonic() < deadline:
                time.sleep(0.05)
            lives = client.connected and session_of(client) == session
            self.history.add({"key": str(session), "op": "session", "session": session,
                              "lives": lives})
        for session in self.over:
            self.history.add({"key": str(session), "op": "session", "session": session,
                              "lives": False})


def session_of(client):
    """The session ID, which kazoo's client_id omits while the client is disconnected."""
    return client._session_id


def fall_silent(client):
    """Breaks a client's connection for good. A connection attempt in progress would ignore the stop flag and
    keep the session alive, so break that connection too."""
    client._stopped.set()
    while not client._connection.connection_stopped.wait(0.01):
        with contextlib.suppress(OSError, AttributeError):
            client._connection._socket.shutdown(socket.SHUT_RDWR)


def tree_of(client, path="/"):
    """All nodes below a path, with data and stat."""
    data, stat = client.get(path)
    nodes = {path: (data, tuple(stat))}
    for name in sorted(client.get_children(path)):
        nodes.update(tree_of(client, f"{path.rstrip('/')}/{name}"))
    return nodes


def record_final_state(ensemble, history, loads):
    """Records the final nodes of each member, once those of silent sessions have expired."""
    living = sum(len(load.living) for load in loads)
    deadline = time.monotonic() + SESSION_TIMEOUT_S + 10
    for member in ensemble.members:
        client = KazooClient(f"127.0.0.1:{member.client_port}")
        client.start(OPERATION_TIMEOUT_S)
        while True:
            client.sync("/ephemerals")
            names = client.get_children("/ephemerals")
            if len(names) <= 3 * living or time.monotonic() > deadline:
                break
            time.sleep(0.1)
        history.add({"key": f"member {member.number}", "op": "ephemerals",
                     "paths": [f"/ephemerals/{name}" for name in names]})
        numbers = [int(name[-10:]) for name in client.get_children("/sequences")]
        history.add({"key": "/sequences", "op": "numbers", "numbers": numbers})
        client.stop()
        client.close()


def compare_members(ensemble):
    """Returns a problem if the members have different trees."""
    trees = []
    for member in ensemble.members:
        client = KazooClient(f"127.0.0.1:{member.client_port}")
        client.start(OPERATION_TIMEOUT_S)
        client.sync("/")
        tree = tree_of(client)
        # ZooKeeper's members each have their own version of this node.
        del tree["/zookeeper/config"]
        trees.append(tree)
        client.stop()
        client.close()
    first = trees[0]
    for tree in trees[1:]:
        if tree != first:
            paths = [path for path in set(first) | set(tree) if first.get(path) != tree.get(path)]
            return [f"the members have different nodes, for example at {sorted(paths)[:3]}"]
    return []


class Faults:
    """The faults: one method for each kind, called once per round."""

    def __init__(self, ensemble, disks):
        self.ensemble, self.disks, self.restarts = ensemble, disks, 0
        self.times = []

    def kill(self, _round):
        leader = self.ensemble.leader()
        leader.kill()
        others = [member for member in self.ensemble.members if member is not leader]
        wait_for(others, ("leader",))
        leader.start()

    def pause(self, _round):
        leader = self.ensemble.leader()
        leader.signal(signal.SIGSTOP)
        others = [member for member in self.ensemble.members if member is not leader]
        wait_for(others, ("leader",))
        # Long enough for every session to expire.
        time.sleep(SESSION_TIMEOUT_S + 1)
        leader.signal(signal.SIGCONT)

    def all(self, _round):
        for member in self.ensemble.members:
            member.signal(signal.SIGKILL)
        for member in self.ensemble.members:
            member.process.wait()
        self.ensemble.start()

    def rolling(self, _round):
        leader = self.ensemble.leader()
        for member in sorted(self.ensemble.members, key=lambda member: member is leader):
            member.signal(signal.SIGTERM)
            assert member.process.wait(30) == 0, f"member {member.number} exited with an error"
            member.start()
            wait_for([member], ("leader", "follower"))
            self.restarts += 1

    def power(self, number):
        victims = [self.ensemble.leader()] if number % 2 == 0 else self.ensemble.members
        for member in victims:
            member.signal(signal.SIGSTOP)
        for member in victims:
            self.disks[member.number - 1].cut()
        for member in victims:
            member.kill()
        for member in victims:
            self.disks[member.number - 1].restore()
            member.start()


def wait_for(members, modes):
    """Waits until one of the members is in one of these modes."""
    deadline = time.monotonic() + 60
    while not any(member.mode() in modes for member in members):
        assert time.monotonic() < deadline, f"no member became {' or '.join(modes)} within 60 s"
        time.sleep(0.01)


def unexpected_failures(loads, restarts):
    """Client errors other than one lost connection per restarted member."""
    problems = []
    for load in loads:
        others = {name: count for name, count in load.failures.items() if name != "ConnectionLoss"}
        if others or load.failures["ConnectionLoss"] > restarts:
            problems.append(f"client {load.number}: {dict(load.failures)} in {restarts} restarts")
        if load.sessions > 1 and not isinstance(load, Ephemerals):
            problems.append(f"client {load.number} needed {load.sessions} sessions instead of 1")
    return problems


def run_rounds(faults, loads, kind, rounds, chance):
    for number in range(rounds):
        before, deadline = [load.acknowledged for load in loads], time.monotonic() + 60
        # A fault without progress of every client would prove nothing.
        while any(load.acknowledged < count + 3 for load, count in zip(loads, before)):
            stuck = [load.number for load, count in zip(loads, before)
                     if load.acknowledged < count + 3]
            assert time.monotonic() < deadline, f"clients {stuck} make no progress"
            for load in loads:
                assert load.error is None, f"client {load.number}: {load.error}"
            time.sleep(0.01)
        time.sleep(chance.uniform(0, 0.5))
        faults.times.append(time.monotonic_ns())
        getattr(faults, kind)(number)
    faults.ensemble.leader()


def prepare(ensemble):
    client = KazooClient(ensemble.hosts())
    client.start(OPERATION_TIMEOUT_S)
    for path in ("/registers", "/sequences", "/ephemerals"):
        client.create(path)
    for number in range(REGISTERS):
        client.create(f"/registers/{number}", b"")
    client.stop()
    client.close()


def run_test(ensemble, faults, rounds, chance, arguments):
    ensemble.start()
    prepare(ensemble)
    hosts, history = ensemble.hosts(), History()
    registers = [Registers(hosts, number + 1, history) for number in range(REGISTER_CLIENTS)]
    sequences = [Sequences(hosts, 100 + number, history) for number in range(SEQUENCE_CLIENTS)]
    ephemerals = [Ephemerals(hosts, 200, history)]
    loads = registers + sequences + ephemerals
    for load in loads:
        load.start()
    run_rounds(faults, loads, arguments.fault, rounds, chance)
    for load in loads:
        load.stopping.set()
    for load in loads:
        load.join()
    problems = [f"client {load.number}: {load.error}" for load in loads if load.error]
    for load in ephemerals:
        load.finish()
    record_final_state(ensemble, history, ephemerals)
    for load in ephemerals:
        for client, _ in load.living:
            client.stop()
            client.close()
    problems += compare_members(ensemble)
    if arguments.fault == "rolling":
        problems += unexpected_failures(loads, faults.restarts)
    history.write(arguments.history)
    gaps = history.gaps_s(faults.times)
    print(f"{len(history.entries)} requests, {sum(l.acknowledged for l in loads)} acknowledged, "
          f"{sum(l.unknown for l in loads)} unknown; longest time without an acknowledged write: median "
          f"{gaps[len(gaps) // 2]:.2f} s, worst {gaps[-1]:.2f} s", flush=True)
    if subprocess.run([*arguments.checker.split(), arguments.history]).returncode != 0:
        problems.append("the checker found problems in the history")
    return problems


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("fault", choices=list(ROUNDS), help="see the head of this file")
    parser.add_argument("--coordinator", required=True, metavar="COMMAND",
                        help="the command that starts a member; the path of its zoo.cfg is appended")
    parser.add_argument("--checker", default="cargo dev history", metavar="COMMAND",
                        help="the command that checks a history; its path is appended (default: %(default)s)")
    parser.add_argument("--history", metavar="FILE", help="keep the history in this file")
    parser.add_argument("--rounds", type=int, default=None, metavar="N", help="number of faults")
    parser.add_argument("--seed", type=int, default=None, metavar="N",
                        help="repeats the random times of an earlier run")
    parser.add_argument("--keep-log", metavar="FILE", help="write the members' logs to this file")
    arguments = parser.parse_args()
    if arguments.fault == "power":
        power_cut.skip_unless_possible()
    # Lost connections are expected here.
    logging.getLogger("kazoo").setLevel(logging.CRITICAL)
    rounds = arguments.rounds or ROUNDS[arguments.fault]
    seed = arguments.seed if arguments.seed is not None else random.randrange(1 << 32)
    print(f"{arguments.fault}: {rounds} rounds, seed {seed}", flush=True)
    with tempfile.TemporaryDirectory(prefix="ensemble-") as base:
        arguments.history = arguments.history or os.path.join(base, "history")
        log = open(arguments.keep_log or os.path.join(base, "members.out"), "w")
        folders = [os.path.join(base, f"member-{n + 1}") for n in range(MEMBERS)]
        for folder in folders:
            os.mkdir(folder)
        disks = []
        if arguments.fault == "power":
            disks = [power_cut.Disk(folder, 512 << 20) for folder in folders]
            folders = [disk.mount_point for disk in disks]
        ensemble = Ensemble(arguments.coordinator, folders, log)
        try:
            chance = random.Random(seed)
            problems = run_test(ensemble, Faults(ensemble, disks), rounds, chance, arguments)
        finally:
            ensemble.end()
            for disk in disks:
                disk.close()
    for problem in problems:
        print(problem)
    print(f"{arguments.fault}: FAILED" if problems else f"{arguments.fault}: {rounds} passed, 0 failed")
    sys.exit(1 if problems else 0)


if __name__ == "__main__":
    main()
