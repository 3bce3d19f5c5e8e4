"""Signals, orphans, stops and the health check. `docker stop` kills after 10 s, which shows as the status 137."""

import os
import pty
import select
import shlex
import subprocess

from servers import until

from containers import TIMEOUT_S, Container, docker, new_network, run, run_checks, run_line

MEMBER = "-e ZOO_MY_ID=1"
SIGINT_STATUS, SIGTERM_STATUS = 130, 143


def start_brokers(network: str, coordinators: str) -> list[Container]:
    """Two, whose listeners are bound to their names, with a topic that needs both."""
    flags = "--network-alias kafka{0} -e KAFKA_BROKER_ID={0} -e KAFKA_LISTENERS=PLAINTEXT://kafka{0}:9092"
    brokers = [Container.start(f"{flags.format(n)} -e KAFKA_ZOOKEEPER_CONNECT={coordinators}", network=network) for n in "12"]
    for broker in brokers:
        broker.until_logged()
    topic = "orders --partitions 2 --replication-factor 2 --config min.insync.replicas=2"
    brokers[0].exec(f"ottla topics create {topic} -b kafka1:9092")
    brokers[0].exec("ottla produce orders -b kafka1:9092", text="first\n")
    return brokers


def cluster(network: str) -> tuple[Container, list[Container]]:
    return Container.start(f"--network-alias zookeeper {MEMBER}", network=network), start_brokers(network, "zookeeper:2181")


def every_command_ends_on_a_signal() -> None:
    network = new_network("--internal")
    cluster(network)
    commands = [
        ("", "consume orders --from-beginning -b kafka1:9092", "first"),
        ("", "top -b kafka1:9092", "BROKER"),
        ("", "cluster health --wait --brokers 3 -b kafka1:9092", "Waiting"),
        ("", "kafka-topics --bootstrap-server localhost:9099 --list", "Waiting"),
        ("--entrypoint kafka-topics", "--bootstrap-server localhost:9099 --list", "Waiting"),
        ("", "sh -c 'echo begun; exec cub kafka-ready -b localhost:9099 1 600'", "begun"),
        ("", "bash -c '(echo begun; exec sleep 600); echo never'", "begun"),
    ]
    for name, status in [("TERM", SIGTERM_STATUS), ("INT", SIGINT_STATUS)]:
        for flags, command, text in commands:
            container = Container.start(flags, command, network).until_logged(text)
            docker("kill", "--signal", name, container.id)
            assert container.wait() in (0, status), f"{command} after SIG{name}"


def on_a_terminal(command: str, *dialogue: tuple[str, str]) -> int:
    """Waits for the first text of each pair, and types the second. Returns the exit status."""
    ours, its = pty.openpty()
    process = subprocess.Popen([*run_line("-it"), *shlex.split(command)], stdin=its, stdout=its, stderr=its)
    os.close(its)
    for awaited, typed in dialogue:
        shown = b""
        while awaited.encode() not in shown:
            assert select.select([ours], [], [], TIMEOUT_S)[0], f"{awaited!r} is not in {shown!r}"
            shown += os.read(ours, 4096)
        os.write(ours, typed.encode())
    return process.wait(TIMEOUT_S)


def a_terminal_works() -> None:
    assert on_a_terminal("cluster health --wait", ("Waiting", "\x1a\x03")) == SIGINT_STATUS
    assert on_a_terminal("", ("is ready", "\x03")) == 0
    assert (
        on_a_terminal("bash -c '/etc/confluent/docker/run & wait'", ("is ready", "\x03"), ("broker stopped", "")) == SIGINT_STATUS
    )
    assert on_a_terminal("bash", ("$ ", "echo $((6 * 7))\n"), ("42", "exit 7\n")) == 7
    assert on_a_terminal("sh -c 'echo asks; read answer; exit $answer'", ("asks", "5\n")) == 5


def input_and_status_pass_through() -> None:
    assert run(*run_line("-i"), "cat", text="text") == "text"
    assert Container.start(command="sh -c 'sleep 600 & exit 9'").wait() == 9


def orphans_are_reaped() -> None:
    broker = Container.start().until_logged()
    orphan = broker.exec("sh -c 'sleep 600 >/dev/null 2>&1 & echo $!'").strip()
    until(lambda: "\nPPid:\t1\n" in broker.exec(f"cat /proc/{orphan}/status"), "process 1 has adopted the orphan")
    broker.exec(f"sh -c 'kill {orphan}'")
    until(lambda: not broker.succeeds(f"test -e /proc/{orphan}"), "the orphan is reaped")


def a_broker_below_a_shell_stops_cleanly() -> None:
    broker = Container.start(command="sh -c '/etc/confluent/docker/run; echo never'").until_logged()
    assert broker.stop() == SIGTERM_STATUS
    assert "broker stopped" in broker.log()


def brokers_stop_together_with_their_coordinator() -> None:
    member, brokers = cluster(new_network("--internal"))
    assert member.stop() == 0
    docker("stop", *(broker.id for broker in brokers))
    for broker in brokers:
        assert broker.wait() == 0 and "cannot reach the coordinators to move leaders" in broker.log()
        docker("cp", f"{broker.id}:/var/lib/kafka/data/.kafka_cleanshutdown", "-")


def brokers_stop_while_their_coordinators_hang() -> None:
    network = new_network("--internal")
    servers = " ".join(f"server.{n}=zoo{n}:2888:3888;2181" for n in "123")
    members = [
        Container.start(f"--network-alias zoo{n} -e ZOO_MY_ID={n} -e 'ZOO_SERVERS={servers}'", network=network) for n in "123"
    ]
    brokers = start_brokers(network, "zoo1:2181,zoo2:2181,zoo3:2181")
    docker("pause", *(member.id for member in members))
    docker("stop", *(broker.id for broker in brokers))
    docker("unpause", *(member.id for member in members))
    assert [broker.wait() for broker in brokers] == [0, 0]


def a_broker_with_a_coordinator_hands_over() -> None:
    _, [first, _] = cluster(new_network("--internal"))
    assert first.stop() == 0
    assert "moving leaders" in first.log() and "stopping anyway" not in first.log()


def health_follows_the_servers() -> None:
    network = new_network("--internal")
    member, [first, second] = cluster(network)
    for container in (member, first, second):
        until(lambda each=container: each.health() == "healthy", "the container is healthy", TIMEOUT_S)
    assert second.stop() == 0
    until(lambda: "some writes fail" in first.exec("ottla-health"), "the broker reports too few replicas", TIMEOUT_S)
    assert not first.succeeds("ottla-health --strict")
    # These share the network of a server that is ready.
    shared = f"container:{member.id}"
    waiting = Container.start("-e KAFKA_ZOOKEEPER_CONNECT=localhost:1", network=shared).until_logged("waiting for a broker ID")
    assert not waiting.succeeds("ottla-health")
    tool = Container.start(command="sleep 600", network=shared)
    assert "nothing was checked" in tool.exec("ottla-health") and not tool.succeeds("ottla-health --strict")
    alone = Container.start(f"{MEMBER} -e 'ZOO_SERVERS=server.1=127.0.0.1:2888:3888 server.2=127.0.0.2:2889:3889'")
    assert not alone.until_logged("listens on").succeeds("ottla-health")


run_checks(
    {
        check.__name__: check
        for check in (
            every_command_ends_on_a_signal,
            a_terminal_works,
            input_and_status_pass_through,
            orphans_are_reaped,
            a_broker_below_a_shell_stops_cleanly,
            brokers_stop_together_with_their_coordinator,
            brokers_stop_while_their_coordinators_hang,
            a_broker_with_a_coordinator_hands_over,
            health_follows_the_servers,
        )
    }
)
