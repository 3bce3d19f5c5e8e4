"""Commands without an end, behind slow programs and while servers are away. Each check has its own cluster.

usage: lasting.py OTTLA [CHECK...]
"""

import json
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

from servers.local import Servers
from servers.ports import free_ports
from servers.process import TIMEOUT_S, until

OTTLA = sys.argv[1]
SETTINGS = [
    "offsets.topic.num.partitions=1",
    "group.initial.rebalance.delay.ms=0",
    "group.consumer.session.timeout.ms=3000",
    "group.consumer.min.session.timeout.ms=3000",
    "group.consumer.heartbeat.interval.ms=500",
    "group.consumer.min.heartbeat.interval.ms=500",
]


class Cluster:
    def __init__(self, servers: Servers, brokers: int, members: int = 1) -> None:
        self.servers, self.base = servers, Path(servers.base)
        ports = free_ports(brokers + 2 * members)
        servers.add_coordinators(ports[:members], ports[members : 2 * members] if members > 1 else ())
        for node, port in enumerate(ports[2 * members :], 1):
            servers.add_broker(node, port, [*SETTINGS, f"offsets.topic.replication.factor={brokers}"])
        self.addresses = ",".join(f"127.0.0.1:{port}" for port in ports[2 * members :])
        os.environ["OTTLA_BOOTSTRAP_SERVER"] = self.addresses

    def start(self) -> None:
        self.servers.start()
        must("cluster", "health", "--wait", "--brokers", str(len(self.servers.brokers)))

    def background(self, name: str, *words: str) -> Callable[[], str]:
        """Starts a command, and returns a function that reads what it has printed."""
        process = self.servers.add(name, [OTTLA, *words])
        process.start()

        def printed() -> str:
            assert process.runs(), process.printed()
            return "\n".join(process.printed())

        return printed


def ottla(*words: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
    return subprocess.run([OTTLA, *words], input=stdin, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)


def must(*words: str, stdin: str = "") -> str:
    done = ottla(*words, stdin=stdin)
    assert done.returncode == 0, done
    return done.stdout


def members(group: str) -> list[Any]:
    return [json.loads(line) for line in ottla("groups", "members", group, "--json").stdout.splitlines()]


def lag_of(group: str) -> int | None:
    """In the one partition of the group."""
    lines = ottla("lag", group, "--json").stdout.splitlines()
    return json.loads(lines[0])["lag"] if lines else None


def behind_a_full_pipe(cluster: Cluster, protocol: str) -> list[str]:
    """Returns what two members print, of which the first is blocked when the second joins."""
    consume = ["consume", "jobs", "-f", "--group", protocol, "--protocol", protocol]
    with subprocess.Popen([OTTLA, *consume], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as blocked:
        try:
            assert blocked.stdout
            pipe = blocked.stdout.fileno()
            taken = os.read(pipe, 1)
            # The session of a member that stops later ends later, so the blocked one has outlived its own.
            cluster.background(f"clock-{protocol}", "consume", "jobs", "--group", f"clock-{protocol}")
            until(lambda: members(f"clock-{protocol}"), "the other member has joined")
            cluster.servers.processes.pop().kill()
            until(lambda: not members(f"clock-{protocol}"), "a session has ended")
            assert len(members(protocol)) == 1
            second = cluster.background(protocol, *consume)
            until(lambda: len(members(protocol)) == 2, "the second member has joined")
            os.set_blocking(pipe, False)

            def printed() -> list[str]:
                nonlocal taken
                assert blocked.stdout
                taken += blocked.stdout.read(16_384) or b""
                lines = [*taken.decode().split("\n")[:-1], *second().splitlines()]
                return [line.split()[0] for line in lines if line[0].isdigit()]

            until(lambda: len(set(printed())) == 2000, "all records are printed")
            return printed()
        finally:
            blocked.kill()


def a_member_outlasts_a_full_pipe_and_hands_over_without_a_gap(servers: Servers) -> None:
    cluster = Cluster(servers, 1)
    cluster.start()
    must("topics", "create", "jobs", "--partitions", "4")
    must("produce", "jobs", "-K", ":", stdin="".join(f"{n}:{n} {'x' * 500}\n" for n in range(2000)))
    for protocol in "consumer", "classic":
        assert len(behind_a_full_pipe(cluster, protocol)) == 2000, protocol


def a_blocked_member_steps_aside_and_repeats_nothing_that_nobody_else_has_read(servers: Servers) -> None:
    cluster = Cluster(servers, 1)
    cluster.start()
    must("produce", "jobs", stdin="".join(f"{n} {'x' * 500}\n" for n in range(2000)))
    must("topics", "create", "other")
    classic = ["--group", "both", "--protocol", "classic"]
    command = [OTTLA, "consume", "jobs", "-f", "-n", "2000", *classic]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as blocked:
        try:
            until(lambda: members("both"), "it has joined")
            must("produce", "other", stdin="waiting\n")
            other = cluster.background("other", "consume", "other", "-f", *classic)
            until(lambda: "waiting" in other(), "the other member reads")
            printed, said = blocked.communicate(timeout=TIMEOUT_S)
        finally:
            blocked.kill()
    assert "left group both" in said, said
    assert [int(line.split()[0]) for line in printed.splitlines()] == list(range(2000))


def a_member_that_has_left_commits_nothing_at_its_end(servers: Servers) -> None:
    cluster = Cluster(servers, 1)
    cluster.start()
    must("produce", "jobs", stdin="".join(f"{n} {'x' * 500}\n" for n in range(2000)))
    consume = ["consume", "jobs", "-f", "--group", "late", "--protocol", "classic"]
    with subprocess.Popen([OTTLA, *consume], stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as blocked:
        try:
            until(lambda: lag_of("late") == 2000, "it has committed its start")
            second = cluster.background("second", *consume)
            until(lambda: second() and lag_of("late") == 0, "the second member has read all")
            servers.processes[-1].signal(signal.SIGTERM)
            until(lambda: not members("late"), "the group is empty")
            blocked.terminate()
            blocked.communicate(timeout=TIMEOUT_S)
        finally:
            blocked.kill()
    assert lag_of("late") == 0


def a_group_continues_in_a_partition_that_was_quiet(servers: Servers) -> None:
    cluster = Cluster(servers, 1)
    cluster.start()
    must("topics", "create", "quiet")
    must("consume", "quiet", "--group", "nightly", "-e")
    must("produce", "quiet", stdin="between\n")
    assert must("consume", "quiet", "--group", "nightly", "-e") == "between\n"


def commands_wait_for_brokers_beyond_their_timeout(servers: Servers) -> None:
    cluster = Cluster(servers, 1)
    cluster.start()
    must("produce", "news", stdin="before\n")
    must("consume", "news", "-f", "-e", "--group", "watched")
    (cluster.base / "hasty").write_text("default.api.timeout.ms=500\n")
    hasty = ["--command-config", str(cluster.base / "hasty")]
    readers = [
        cluster.background("group", "consume", "news", "-f", "--group", "readers", *hasty),
        cluster.background("search", "search", "news", "since:1h", "--follow", *hasty),
    ]
    lag = cluster.background("lag", "lag", "watched", "--watch", "--json", *hasty)
    until(lambda: all("before" in printed() for printed in readers) and "news" in lag(), "all have begun")
    servers.brokers[1].kill()
    # A link waits for a broker for this long, which is longer than a search with an end does.
    (cluster.base / "patient").write_text("default.api.timeout.ms=20s\n")
    must("kafka-links", str(cluster.base / "links"))
    waiting = [str(cluster.base / "links/kafka-topics.sh"), "--list", "--bootstrap-server", cluster.addresses]
    subprocess.run([*waiting, "--command-config", str(cluster.base / "patient")], capture_output=True, check=False)
    cluster.start()
    must("produce", "news", stdin="after\n")
    until(lambda: all("after" in printed() for printed in readers) and '"lag":1' in lag(), "all have continued")


def a_member_follows_its_group_away_from_a_frozen_broker(servers: Servers) -> None:
    cluster = Cluster(servers, 3)
    cluster.start()
    must("topics", "create", "news", "--partitions", "3", "--replication-factor", "3")
    must("produce", "news", stdin="before\n")
    # No request of this member times out while the test lasts.
    (cluster.base / "patient").write_text("request.timeout.ms=1h\n")
    printed = cluster.background(
        "group", "consume", "news", "-f", "--group", "readers", "--command-config", str(cluster.base / "patient")
    )
    until(lambda: "before" in printed(), "it has begun")

    def coordinator() -> int | None:
        done = ottla("topics", "describe", "__consumer_offsets", "--json")
        return json.loads(done.stdout)["partitions"][0]["leader"] if done.returncode == 0 else None

    frozen = coordinator()
    assert frozen
    servers.brokers[frozen].pause()
    os.environ["OTTLA_BOOTSTRAP_SERVER"] = cluster.addresses.split(",")[frozen % 3]
    until(lambda: coordinator() not in (None, frozen), "another broker has taken over")
    for partition in "012":
        must("produce", "news", "-p", partition, stdin=f"after-{partition}\n")
    until(lambda: all(f"after-{partition}" in printed() for partition in "012"), "it has continued")
    servers.brokers[frozen].signal(signal.SIGCONT)


def a_missing_coordinator_is_named(servers: Servers) -> None:
    cluster = Cluster(servers, 1, members=3)
    for process in servers.members[1], servers.members[2], servers.brokers[1]:
        process.start()
    until(lambda: "all its members" in ottla("coordinator", "status", "-c", servers.coordinators).stderr, "status says why")
    until(lambda: "new ensemble" in "".join(servers.brokers[1].printed()), "the broker says why")
    cluster.start()
    must("cluster", "health", "--wait", "--ensemble")
    servers.members[3].kill()
    until(lambda: "Warning: coordinator 3" in ottla("cluster", "health", "--wait").stderr, "health warns")
    done = ottla("cluster", "health", "--ensemble", "--json")
    kinds = [problem["kind"] for problem in json.loads(done.stdout)["problems"]]
    assert done.returncode == 1 and "coordinator_down" in kinds, done


def main() -> None:
    os.environ.update(OTTLA_COMMAND_CONFIG="", OTTLA_COORDINATORS="")
    for check in (
        a_member_outlasts_a_full_pipe_and_hands_over_without_a_gap,
        a_blocked_member_steps_aside_and_repeats_nothing_that_nobody_else_has_read,
        a_member_that_has_left_commits_nothing_at_its_end,
        a_group_continues_in_a_partition_that_was_quiet,
        commands_wait_for_brokers_beyond_their_timeout,
        a_member_follows_its_group_away_from_a_frozen_broker,
        a_missing_coordinator_is_named,
    ):
        if check.__name__ in sys.argv[2:] or not sys.argv[2:]:
            with tempfile.TemporaryDirectory() as base, Servers(OTTLA, base) as servers:
                check(servers)
            print(f"ok      {check.__name__}", flush=True)


if __name__ == "__main__":
    main()
