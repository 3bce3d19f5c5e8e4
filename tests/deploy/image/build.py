"""Builds the repository's Containerfile on stand-ins for its bases, and prints the image's size, start time and memory."""

import json
import re
import shutil
import socket
import statistics
import struct
import time
import tomllib

from servers import ports, until

from containers import IMAGE, TOP, WORK, Container, docker, new_folder, run, run_checks, run_line
from host_clients import from_host

SIZE_MAX = 155_000_000
CONTEXT = WORK / "context"
DOCUMENTS = "/usr/share/doc/ottla"
NOT_COMPILED = ["README.md", "docs/README.md", ".ci/results.tsv", "deploy/container/compose.yaml", "tests/deploy/container.py"]
NOT_SENT = ["docs/examples/target/junk", "tests/fuzz/target/junk", "deploy/cli/ca.key", "ottla-data/junk"]
ROUNDS = 9


def build(*flags: str) -> str:
    bases = ["--build-arg", "BASE_IMAGE", "--build-arg", "RUST_IMAGE"]
    file = CONTEXT / "deploy/container/Containerfile"
    return run("docker", "build", "--quiet", "--network", "none", *bases, *flags, "-f", file, CONTEXT, timeout_s=5000).strip()


def it_builds_once_whatever_the_docs_say() -> None:
    for name in run("git", "-C", TOP, "ls-files", "--cached", "--others", "--exclude-standard").splitlines():
        (CONTEXT / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(TOP / name, CONTEXT / name, follow_symlinks=False)
    began = time.monotonic()
    first = build("--tag", IMAGE)
    print(f"built in {(time.monotonic() - began) / 60:.1f} min", flush=True)
    for name in NOT_COMPILED + NOT_SENT:
        (CONTEXT / name).parent.mkdir(parents=True, exist_ok=True)
        with (CONTEXT / name).open("a") as file:
            file.write("changed\n")
    assert build() == first


def it_is_small_and_labelled() -> None:
    [image] = json.loads(docker("image", "inspect", IMAGE))
    base = int(docker("image", "inspect", "--format", "{{.Size}}", f"{IMAGE}-base"))
    print(f"size: {image['Size'] / 1e6:.1f} MB, of which the base has {base / 1e6:.0f} MB", flush=True)
    assert image["Size"] <= SIZE_MAX
    version = tomllib.loads((TOP / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    assert image["Config"]["Labels"]["org.opencontainers.image.version"] == version


def its_symbols_and_licences_fit() -> None:
    folder, container = new_folder(), Container.start(command="sleep 600")
    docker("cp", f"{container.id}:/usr/local/bin/ottla", folder)
    program = folder / "ottla"
    assert ".symtab" not in run("readelf", "--sections", "--wide", program)
    stage = build("--target", "build")
    run("sh", "-c", 'docker run --rm --network none "$0" cat /out/ottla.debug >"$1"', stage, folder / "ottla.debug")
    [address] = re.findall(r"^(\w+) T main$", run("nm", folder / "ottla.debug"), re.M)
    # It follows the program's link to that file, if their checksums agree.
    assert "<main>" in run(
        "objdump",
        "--disassemble",
        "--dwarf=follow-links",
        f"--start-address=0x{address}",
        f"--stop-address={int(address, 16) + 1}",
        program,
    )

    assert container.exec(f"cat {DOCUMENTS}/copyright") == (TOP / "LICENSE").read_text()
    licences = container.exec(f"cat {DOCUMENTS}/THIRD-PARTY-LICENSES.txt")
    listed = set(re.findall(r"^(\S+) \d\S*: ", licences, re.M))
    # The messages of panics name the source files of the crates that were linked.
    linked = {name.decode() for name in re.findall(rb"/vendor/([\w-]+?)(?:-\d+\.\d+\.\d+)?/src/", program.read_bytes())}
    assert "tokio" in linked and linked <= listed, linked - listed
    assert "--- zstd/LICENSE" in licences and "proptest" not in listed


def answers(port: int) -> bool:
    """Whether a broker answers an ApiVersions request."""
    try:
        with socket.create_connection(("127.0.0.1", port)) as connection:
            connection.sendall(struct.pack(">ihhih", 10, 18, 0, 1, -1))
            return bool(connection.recv(1))
    except OSError:
        return False


def it_serves() -> None:
    times: dict[str, list[float]] = {"a container that runs `true`": [], "the first answer": []}
    for number in range(ROUNDS):
        began = time.monotonic()
        run(*run_line(f"--detach -p 127.0.0.1:{ports.free_port()}:9092 --entrypoint true", "bridge"))
        times["a container that runs `true`"].append(time.monotonic() - began)
        port, began = ports.free_port(), time.monotonic()
        flags = f"-p 127.0.0.1:{port}:{port} -e KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:{port} -v /var/lib/kafka/data"
        broker = Container.start(flags, network="bridge")
        until(lambda port=port: answers(port), "the broker answers", pause_s=0.002)
        times["the first answer"].append(time.monotonic() - began)
        if number < ROUNDS - 1:
            broker.remove()
    for what, seconds in times.items():
        print(f"{what}: {statistics.median(seconds):.2f} s ({min(seconds):.2f} to {max(seconds):.2f})")
    # Proportional sizes, since process 1 and the server share the program's pages.
    processes = docker("top", broker.id, "-o", "pid").split()[1:]
    sizes = re.findall(r"^Pss: +(\d+) kB", run("cat", *(f"/proc/{pid}/smaps_rollup" for pid in processes)), re.M)
    print(f"memory of its {len(processes)} processes when idle: {sum(map(int, sizes)) * 1024 / 1e6:.0f} MB", flush=True)
    from_host(f"localhost:{port}")


run_checks(
    {
        check.__name__: check
        for check in (it_builds_once_whatever_the_docs_say, it_is_small_and_labelled, its_symbols_and_licences_fit, it_serves)
    }
)
