"""The Kafka modules of Testcontainers for Python and Rust, with the code of the manual."""

import functools
import os
import subprocess
from collections.abc import Callable
from pathlib import Path

from containers import (
    IMAGE,
    LABELS,
    PUBLISHING_ADDRESS,
    RUN_LABEL,
    RUN_NAME,
    TIMEOUT_S,
    Container,
    docker,
    new_network,
    run,
    run_checks,
)
from host_clients import from_host

# Its reaper would be pulled from a registry. If this machine is a container, it would ask the gateway for published ports.
os.environ.update(TESTCONTAINERS_RYUK_DISABLED="true", TESTCONTAINERS_CONNECTION_MODE="docker_host", TC_HOST="127.0.0.1")
from testcontainers.community.kafka import KafkaContainer
from testcontainers.core.network import Network

TAG = "8.0.0"


def is_on_loopback(container: Container) -> bool:
    bindings = container.inspect()["NetworkSettings"]["Ports"].values()
    return {binding["HostIp"] for of_port in bindings for binding in of_port or []} == {"127.0.0.1"}


def python(has_kraft: bool) -> None:
    network = Network(docker_network_kw={"options": {PUBLISHING_ADDRESS: "127.0.0.1"}, "labels": LABELS}).create()
    module = KafkaContainer(f"{RUN_NAME}:{TAG}", labels=LABELS).with_network(network)
    with module.with_kraft() if has_kraft else module as kafka:
        assert is_on_loopback(Container(kafka.get_wrapped_container().id))
        from_host(kafka.get_bootstrap_server())


def rust() -> None:
    manifest, target = (
        Path(__file__).with_name("testcontainers_rust") / "Cargo.toml",
        f"{os.environ['SUITES_DIR']}/testcontainers",
    )
    run("cargo", "build", "--quiet", "--locked", "--manifest-path", manifest, "--target-dir", target, timeout_s=1800)
    line = [f"{target}/debug/testcontainers-rust", RUN_NAME, TAG, new_network()]
    with subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as program:
        assert program.stdout is not None
        container_id, port = program.stdout.readline().split()
        assert is_on_loopback(Container(container_id))
        from_host(f"127.0.0.1:{port}")
        program.communicate(timeout=TIMEOUT_S)
    assert program.returncode == 0


# A layer of its own, so that the tag is removed with this run's images.
docker("build", "--label", RUN_LABEL, "-t", f"{RUN_NAME}:{TAG}", "-", text=f"FROM {IMAGE}")
CHECKS: dict[str, Callable[[], None]] = {
    "python": functools.partial(python, False),
    "python_kraft": functools.partial(python, True),
    "rust": rust,
}
run_checks(CHECKS)
