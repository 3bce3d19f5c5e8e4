"""What a new user does with the image: the README, the tutorial, `ottla dev` and the single broker's Compose file."""

import os
import re
import shlex
import sys
import urllib.request

from servers import ports, until

from containers import IMAGE, RUN_LABEL, TIMEOUT_S, TOP, Container, Project, new_folder, run, run_checks
from host_clients import from_host

OTTLA = f"{os.environ['BINARIES']}/ottla"

# `ottla`, but with each server in a container of the image. A signal that cannot be forwarded kills the container too.
SERVERS_IN_CONTAINERS = """#!/usr/bin/env bash
[[ $1 = broker || "$1 $2" = "coordinator serve" ]] || exec {ottla} "$@"
id=$(docker create --pull never --label {label} --network host --user 0 --volume "$PWD:$PWD" --workdir "$PWD" {image} "$@")
(tail --pid $$ --sleep-interval 0.05 --follow /dev/null; docker kill "$id") &>/dev/null &
trap 'docker stop "$id" >/dev/null' TERM
docker start --attach "$id" &
wait $!
exit "$(docker wait "$id")"
"""

WITH_KCAT = """```console
$ echo grace:vase | kcat -b 127.0.0.1:9092 -P -t orders -K :
$ kcat -b 127.0.0.1:9091 -G shipping -X auto.offset.reset=earliest -e -q orders | wc -l
13
$ ottla consume orders --partition 0 --offset -1 --exit-at-end
vase
```
"""


def tutorial() -> None:
    folder, last_part = new_folder(), "## Stop the cluster"
    (folder / "ottla").write_text(SERVERS_IN_CONTAINERS.format(ottla=shlex.quote(OTTLA), label=RUN_LABEL, image=IMAGE))
    (folder / "ottla").chmod(0o755)
    page = (TOP / "docs/start/tutorial.md").read_text()
    assert last_part in page
    (folder / "tutorial.md").write_text(page.replace(last_part, WITH_KCAT + last_part))
    print(run(sys.executable, TOP / "tests/manual/pages.py", folder, folder / "tutorial.md", timeout_s=900).splitlines()[-1])
    assert len(run("docker", "ps", "--all", "--quiet", "--filter", f"label={RUN_LABEL}").split()) == 7


def as_typed(line: str, port: int) -> str:
    """A line of the manual, with a free port and this run's image."""
    line = line.replace("127.0.0.1:9092:9092", f"127.0.0.1:{port}:{port}").replace("localhost:9092", f"localhost:{port}")
    line = line.replace("docker run", f"docker run --pull never --label {RUN_LABEL}")
    return re.sub(r" ottla$", f" {IMAGE}", line)


def readme() -> None:
    [block] = re.findall(r"^```sh\n(docker .*?)^```", (TOP / "README.md").read_text(), re.M | re.S)
    build, start, use = (line.split(" # ")[0].strip() for line in block.splitlines())
    assert build in (TOP / "deploy/container/Containerfile").read_text().splitlines()[0]
    port, name = ports.free_port(), f"{IMAGE}-readme"
    start = as_typed(start, port).replace("--name ottla", f"--name {name}").replace("-v ottla:", "-v ")
    broker = Container(run("sh", "-c", start).strip())
    # Typed at once, before the broker is ready.
    assert "Created topic greetings" in run("sh", "-c", as_typed(use, port).replace("exec ottla", f"exec {name}"))
    address = f"localhost:{port}"
    run("kcat", "-b", address, "-X", "broker.address.family=v4", "-P", "-t", "greetings", text="hello\n")
    assert run(OTTLA, "consume", "greetings", "-b", address, "--from-beginning", "--exit-at-end") == "hello\n"
    from_host(address)
    until(lambda: broker.health() == "healthy", "the container is healthy", TIMEOUT_S)
    assert "on the volume at /var/lib/kafka/data" in broker.log()
    assert broker.stop() == 0


def dev_names_a_command_that_works() -> None:
    port = ports.free_port()
    dev = Container.start(f"-p 127.0.0.1:{port}:9092", "dev", "bridge").until_logged("consume greetings")
    log = dev.log()
    assert "Only this container can reach" in log and "another terminal" not in log and "no volume holds" in log, log
    assert dev.exec("ottla-health --strict") == "the broker is ready\n"
    assert "127.0.0.1:9092" in log and dev.stop() == 0
    [advice] = re.findall(r"^ +(docker run .*)", log, re.M)
    Container(run("sh", "-c", as_typed(advice, port).replace("docker run", "docker run -d")).strip()).until_logged()
    from_host(f"localhost:{port}")


def single_compose_file() -> None:
    config = Project.read("deploy/container/single/compose.yaml")
    service, host_ports = config["services"]["ottla"], {9092: ports.free_port(), 8081: ports.free_port()}
    for published in service["ports"]:
        assert published["host_ip"] == "127.0.0.1"
        published["published"] = str(host_ports[published["target"]])
    variables, address = service["environment"], f"localhost:{host_ports[9092]}"
    variables["KAFKA_LISTENERS"] = "PLAINTEXT://:19092,HOST://:9092"
    variables["KAFKA_ADVERTISED_LISTENERS"] = variables["KAFKA_ADVERTISED_LISTENERS"].replace("localhost:9092", address)
    project = Project(config)
    project.compose("up --wait")
    run(OTTLA, "produce", "orders", "-b", address, text="kept\n")
    project.compose("down")
    project.compose("up --wait")
    assert run(OTTLA, "consume", "orders", "-b", address, "--from-beginning", "--exit-at-end") == "kept\n"
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    assert opener.open(f"http://127.0.0.1:{host_ports[8081]}/subjects", timeout=TIMEOUT_S).read() == b"[]"


run_checks({check.__name__: check for check in (readme, tutorial, dev_names_a_command_that_works, single_compose_file)})
