"""The secure Compose cluster: its secrets, and faults under load with little memory and CPU.

The load runs in a container, because the network is internal. It remembers each acknowledged record, and reads all in the end.
"""

import json
import os
import select
import subprocess
import time
from collections.abc import Callable

from servers import until

from containers import TIMEOUT_S, Container, Json, Project, attempt, docker, new_network, run_checks, run_line

COORDINATORS, BROKERS = ([f"{kind}-{n}" for n in "123"] for kind in ("coordinator", "broker"))
SERVERS = COORDINATORS + BROKERS
PARTITIONS = 6
# Who notices whose end first differs each time.
JOINT_STOPS = 8


class Cluster:
    def __init__(self) -> None:
        config, self.network = Project.read("deploy/container/compose.yaml"), new_network("--internal")
        # Compose does not remove an external network, so the load stays on it through `down`.
        config["networks"] = {"default": {"name": self.network, "external": True}}
        for name in SERVERS:
            assert "ports" not in config["services"][name]
            config["services"][name].update(mem_limit="256m", memswap_limit="256m", cpus=0.5)
        self.project = Project(config)

    def cli(self, words: str, text: str = "") -> str:
        return self.project.compose(f"run --rm -T cli {words}", text)

    def until_healthy(self) -> None:
        self.cli(f"cluster health --wait --timeout {TIMEOUT_S}s --brokers 3 --ensemble")

    def leading_coordinators(self) -> list[str]:
        """Of those that answer."""
        members = map(json.loads, attempt(*self.project.line("run --rm -T cli coordinator status --json")).stdout.splitlines())
        return [f"coordinator-{member['member']}" for member in members if member.get("role") == "leader"]

    def check_servers(self) -> None:
        """None has run out of memory, or has ended by itself."""
        for name in SERVERS:
            container = self.project.container(name)
            found = container.inspect()
            assert found["HostConfig"]["Memory"] == 256 << 20 and found["HostConfig"]["NanoCpus"] == 500_000_000
            assert found["State"]["Running"] and not found["State"]["OOMKilled"] and found["RestartCount"] == 0, name
            assert "panicked" not in container.log(), name


class Load:
    """`tests/faults/load`."""

    def __init__(self, cluster: Cluster) -> None:
        mounts = f"-v {os.environ['BINARIES']}/replication-load:/load:ro -v {cluster.project.name}_secure:/etc/ottla:ro"
        flags = ["--topic", "orders", "--partitions", str(PARTITIONS), "--command-config", "/etc/ottla/client.properties"]
        bootstrap = ",".join(f"{name}:9092" for name in BROKERS)
        line = [*run_line(f"-i {mounts}", cluster.network), "/load", "--bootstrap-server", bootstrap, *flags]
        self.process = subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)

    def request(self, command: str) -> Json:
        assert self.process.stdin is not None and self.process.stdout is not None
        print(command, file=self.process.stdin, flush=True)
        assert select.select([self.process.stdout], [], [], 2 * TIMEOUT_S)[0], f"the load does not answer {command}"
        answer: Json = json.loads(self.process.stdout.readline())
        return answer

    def until_writing(self) -> None:
        self.request("pulse")
        until(lambda: not self.request("pulse")["silent"], "every partition acknowledges records", TIMEOUT_S, pause_s=0.5)


def handover_outlasts_an_election() -> None:
    cluster = Cluster()
    cluster.project.compose("up --wait")
    cluster.cli(f"topics create orders --partitions {PARTITIONS} --replication-factor 3")
    cluster.until_healthy()
    broker = cluster.project.container("broker-1")
    docker("kill", cluster.project.container(cluster.leading_coordinators()[0]).id)
    assert broker.stop() == 0
    assert "moving leaders" in broker.log() and "cannot reach the coordinators to move" not in broker.log()


def secrets() -> None:
    cluster = Cluster()
    project = cluster.project
    project.compose("up --wait")
    # This is not retried, and fails unless all brokers have registered.
    cluster.cli("topics create orders --replication-factor 3")
    cluster.cli("produce orders", "kept\n")
    password = cluster.cli("sed -n s/^sasl.password=//p /etc/ottla/kcat.properties").strip()
    key = cluster.cli("sed -n 2p /etc/ottla/ca.key").strip()
    for name in SERVERS:
        server = project.container(name)
        files = server.exec("find /etc/ottla -type f").split()
        assert files and all(file.startswith(f"/etc/ottla/servers/{name}/") for file in files), files
        texts = server.exec(f"cat {' '.join(files)}")
        assert password not in texts and key not in texts
        assert {mount["Name"] for mount in server.inspect()["Mounts"]} == {
            f"{project.name}_{name}{end}" for end in ("", "-files")
        }

    certificate = "cat /etc/ottla/servers/broker-1/server.pem"
    before = project.container("broker-1").exec(certificate)
    cluster.cli("secure renew --dir /etc/ottla")
    cluster.cli("sh -c 'cd /etc/ottla/servers/broker-1 && mkdir more && touch more/file withdrawn'")
    project.compose("run --rm init")
    cluster.cli("rm /etc/ottla/servers/broker-1/withdrawn")
    project.compose("run --rm init")
    listing = "ls -AR /etc/ottla/servers/broker-1"
    assert project.container("broker-1").exec(listing) == cluster.cli(listing)
    assert before != project.container("broker-1").exec(certificate) == cluster.cli(certificate)

    project.compose("stop")
    for name in BROKERS:
        broker = project.container(name)
        assert broker.wait() == 0 and "stopping anyway" not in broker.log() and "cannot record" not in broker.log(), name
    # The servers' copies can be made again, as for a project that has only the volume "secure".
    project.compose("down")
    docker("volume", "rm", *(f"{project.name}_{name}-files" for name in SERVERS))
    project.compose("up --wait")
    [partition] = json.loads(cluster.cli("topics describe orders --json"))["partitions"]
    assert len(partition["isr"]) >= 2, partition
    assert cluster.cli("consume orders --from-beginning --exit-at-end") == "kept\n"


class Faults:
    def __init__(self) -> None:
        self.cluster = Cluster()
        self.project, self.network = self.cluster.project, self.cluster.network
        self.project.compose("up --wait")
        self.cluster.cli(f"topics create orders --partitions {PARTITIONS} --replication-factor 3")
        self.load = Load(self.cluster)

    def until_missed(self, name: str) -> None:
        """Waits until the others have noticed the server's absence, and writes continue without it."""
        if name in BROKERS:
            registered = "coordinator ls /brokers/ids"
            until(lambda: name[-1] not in self.cluster.cli(registered).split(), f"{name} has lost its session", TIMEOUT_S)
        else:
            until(lambda: set(self.cluster.leading_coordinators()) - {name}, "another coordinator leads", TIMEOUT_S)
        self.load.until_writing()

    def kill(self, name: str, container: Container) -> None:
        docker("kill", container.id)
        self.until_missed(name)
        docker("start", container.id)

    def pause(self, name: str, container: Container) -> None:
        docker("pause", container.id)
        self.until_missed(name)
        docker("unpause", container.id)

    def disconnect(self, name: str, container: Container) -> None:
        docker("network", "disconnect", self.network, container.id)
        self.until_missed(name)
        docker("network", "connect", "--alias", name, self.network, container.id)

    def move(self, name: str, container: Container) -> None:
        def address(of: Container) -> str:
            return str(of.inspect()["NetworkSettings"]["Networks"][self.network]["IPAddress"])

        old = address(container)
        docker("kill", container.id)
        # A new container gets the lowest free address.
        while address(Container.start(command="sleep 3600", network=self.network)) != old:
            pass
        docker("start", container.id)
        assert address(container) != old

    def stop_all_at_once(self) -> None:
        """With Docker's usual grace period."""
        containers = [self.project.container(name) for name in SERVERS]
        began = time.monotonic()
        docker("stop", "--timeout", "10", *(container.id for container in containers))
        print(f"all have stopped after {time.monotonic() - began:.1f} s", flush=True)
        assert [container.wait() for container in containers] == [0] * len(SERVERS)
        docker("start", *(container.id for container in containers))

    def recover(self, what: str) -> None:
        self.cluster.until_healthy()
        self.load.until_writing()
        self.cluster.check_servers()
        mark = self.load.request("mark")
        print(f"{what}: {mark['acknowledged']} acknowledged, longest pause {mark['longest_gap_ms'] / 1000:.1f} s", flush=True)

    def run(self) -> None:
        self.recover("start")
        faults: list[Callable[[str, Container], None]] = [self.kill, self.pause, self.disconnect, self.move]
        for number, fault in enumerate(faults):
            for is_broker in (True, False):
                name = BROKERS[number % 3] if is_broker else self.cluster.leading_coordinators()[0]
                fault(name, self.project.container(name))
                self.recover(f"{fault.__name__} {name}")
        for _ in range(JOINT_STOPS):
            self.stop_all_at_once()
            self.recover("stop and start")
        self.project.compose("restart")
        self.recover("restart")
        self.project.compose("down")
        self.project.compose("up --wait")
        self.recover("down and up")
        acknowledged, verdict = self.load.request("stop")["acknowledged"], self.load.request("check")
        self.cluster.check_servers()
        print(f"{acknowledged} acknowledged: {verdict}", flush=True)
        assert verdict["is_good"] and verdict["read"] >= acknowledged > 0


run_checks({"secrets": secrets, "handover": handover_outlasts_an_election, "faults": lambda: Faults().run()})
