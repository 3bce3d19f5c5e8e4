"""Fixtures for tests that need Kafka. Copy this file into your tests' folder."""

import json
import os
import subprocess
import uuid

import pytest


@pytest.fixture(scope="session")
def bootstrap_servers(tmp_path_factory):
    """The address of an empty cluster, which runs until the last test has ended."""
    folder = tmp_path_factory.mktemp("ottla")
    log = folder / "ottla.log"
    command = [os.environ.get("OTTLA", "ottla"), "dev", "--json", "--dir", folder / "data"]
    command += ["--port", "0", "--coordinator-port", "0"]
    with log.open("w") as stderr, subprocess.Popen(command, stdout=subprocess.PIPE, stderr=stderr) as process:
        try:
            # The first line comes when the cluster is ready, and has the ports that it chose.
            ready = process.stdout.readline()
            if not ready:
                pytest.fail(f"ottla dev did not start:\n{log.read_text()}")
            yield ",".join(json.loads(ready)["brokers"].values())
        finally:
            process.terminate()


@pytest.fixture
def topic():
    """A name that no other test uses. The topic is created when a producer first writes to it."""
    return f"test-{uuid.uuid4()}"
