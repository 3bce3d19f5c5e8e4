"""Runs the Kafka and ZooKeeper services of public Compose files, with the variables and ports in environments.ini."""

import functools
import re
from collections.abc import Callable
from pathlib import Path

from kazoo.client import KazooClient
from servers import ports, until

from containers import IMAGE, TIMEOUT_S, TOP, Json, Project, attempt, new_folder, run_checks
from environments import SECRETS, Service, projects, services, write_jaas_file, write_stores
from host_clients import from_host

PEER_KEY = {"OTTLA_COORDINATOR_PEER_KEY": "an example of a long key"}


class PublicFile:
    def __init__(self, project: str, more: dict[str, str] | None = None, secrets: Path | None = None) -> None:
        self.services = services(project, more or {})
        self.host_ports = {host: ports.free_port() for each in self.services.values() for host in each.ports}
        self.secrets = secrets

    def service(self, service: Service) -> Json:
        variables = dict(service.variables)
        if service.ports and (advertised := variables.get("KAFKA_ADVERTISED_LISTENERS")):
            # Without KAFKA_LISTENERS, the advertised ports are also the bound ones.
            variables.setdefault("KAFKA_LISTENERS", re.sub(r"//[^:]*:", "//0.0.0.0:", advertised))
            for host, free in self.host_ports.items():
                advertised = re.sub(rf"(//(localhost|127\.0\.0\.1)):{host}\b", rf"\1:{free}", advertised)
            variables["KAFKA_ADVERTISED_LISTENERS"] = advertised
        return {
            "image": IMAGE,
            "pull_policy": "never",
            "environment": variables,
            "ports": [f"127.0.0.1:{self.host_ports[host]}:{inner}" for host, inner in service.ports.items()],
            "volumes": [f"{self.secrets}:{SECRETS}:ro"] if self.secrets else [],
        }

    def project(self) -> Project:
        return Project({"services": {name: self.service(each) for name, each in self.services.items()}})

    def up(self) -> Project:
        project = self.project()
        project.compose("up --wait")
        return project

    def address(self, port: int) -> str:
        return f"localhost:{self.host_ports[port]}"

    def stop(self, project: Project) -> None:
        """Stops all at once, since no service depends on another."""
        project.compose("stop")
        statuses = {name: project.container(name).wait() for name in self.services}
        assert set(statuses.values()) == {0}, statuses


def from_container(project: Project, service: str, address: str, replicas: int = 1) -> None:
    def tool(command: str, text: str = "") -> str:
        return project.compose(f"run --rm --no-deps -T {service} {command} --bootstrap-server {address} --topic peer", text)

    tool(f"kafka-topics --create --replication-factor {replicas}")
    tool("kafka-console-producer.sh", "hello\n")
    assert tool("/opt/kafka/bin/kafka-console-consumer.sh --partition 0 --offset 0 --max-messages 1") == "hello\n"


def plaintext(name: str, inner_address: str, host_port: int | None = None) -> None:
    file = PublicFile(name)
    project = file.up()
    from_container(project, inner_address.split(":")[0], inner_address)
    if host_port:
        from_host(file.address(host_port))
    file.stop(project)


def apache_ssl() -> None:
    folder = new_folder()
    login = write_stores(folder)
    file = PublicFile("apache-ssl", secrets=folder)
    project = file.up()
    from_host(file.address(9093), login)
    file.stop(project)


def apache_sasl() -> None:
    folder = new_folder()
    login = write_jaas_file(folder)
    file = PublicFile("apache-sasl", secrets=folder)
    project = file.up()
    from_host(file.address(9094), login)
    file.stop(project)


def apache_combined() -> None:
    project = PublicFile("apache-combined").project()
    assert attempt(*project.line("up --wait")).returncode != 0
    project.container("kafka-1").until_logged("OTTLA_COORDINATOR_PEER_KEY")
    file = PublicFile("apache-combined", PEER_KEY)
    project = file.up()
    from_container(project, "kafka-1", "kafka-1:19092", replicas=3)
    from_host(file.address(29092))
    file.stop(project)


def apache_isolated() -> None:
    file = PublicFile("apache-isolated")
    project = file.project()
    assert attempt(*project.line("up --wait")).returncode != 0
    for name in file.services:
        project.container(name).until_logged("KAFKA_ZOOKEEPER_CONNECT=coordinator:2181")
    # What the message says.
    broker = file.services["kafka-1"]
    broker.variables["KAFKA_ZOOKEEPER_CONNECT"] = "coordinator:2181"
    file.services = {"coordinator": Service({"ZOO_MY_ID": "1"}, {}), "kafka-1": broker}
    project = file.up()
    from_container(project, "kafka-1", "kafka-1:19092")
    file.stop(project)


def with_an_init_container() -> None:
    """The services of the manual, with a broker that has a health check of its own."""
    file, listing = PublicFile("sentry"), "kafka-topics --bootstrap-server kafka:9092 --list"
    [command] = re.findall(r"command: (kafka-topics .*)", (TOP / "docs/operate/containers.md").read_text())
    all_services = {name: file.service(each) for name, each in file.services.items()}
    all_services["kafka"].update(healthcheck={"test": listing}, depends_on={"zookeeper": {"condition": "service_healthy"}})
    all_services["topics"] = {"image": IMAGE, "command": command}
    after_topics = {"topics": {"condition": "service_completed_successfully"}}
    all_services["application"] = {"image": IMAGE, "command": "sleep 600", "depends_on": after_topics}
    project = Project({"services": all_services})
    project.compose("up --wait")
    assert project.container("application").exec(listing) == "orders\n"


def zookeeper() -> None:
    file = PublicFile("zookeeper")
    project = file.up()
    sessions = [KazooClient(f"127.0.0.1:{port}", timeout=30) for port in file.host_ports.values()]
    for session in sessions:
        session.start(TIMEOUT_S)
    sessions[0].create("/node", b"hello")
    until(lambda: all(session.exists("/node") for session in sessions), "all members have the node", TIMEOUT_S)
    for session in sessions:
        session.stop()
    file.stop(project)


CHECKS: dict[str, Callable[[], None]] = {
    "apache-plaintext": functools.partial(plaintext, "apache-plaintext", "broker:19092", 9092),
    "apache-ssl": apache_ssl,
    "apache-sasl": apache_sasl,
    "apache-combined": apache_combined,
    "apache-isolated": apache_isolated,
    "confluent-kraft": functools.partial(plaintext, "confluent-kraft", "broker:29092", 9092),
    "conduktor": functools.partial(plaintext, "conduktor", "kafka1:19092", 9092),
    "sentry": functools.partial(plaintext, "sentry", "kafka:9092"),
    "bitnami-zookeeper": functools.partial(plaintext, "bitnami-zookeeper", "kafka:9092"),
    "bitnami-kraft": functools.partial(plaintext, "bitnami-kraft", "kafka:9092"),
    "zookeeper": zookeeper,
}
assert set(CHECKS) == projects()
run_checks({**CHECKS, "init-container": with_an_init_container})
