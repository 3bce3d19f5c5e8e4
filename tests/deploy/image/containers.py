"""Containers and Compose projects on the real engine, for the scripts that `run` starts."""

import json
import os
import shlex
import subprocess
import sys
import tempfile
import traceback
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from servers import Failed, until

TOP = Path(__file__).resolve().parents[3]
IMAGE, RUN_NAME, RUN_LABEL = (os.environ[name] for name in ("OTTLA_IMAGE", "RUN_NAME", "RUN_LABEL"))
WORK = Path(os.environ["WORK"])
LABELS = dict([RUN_LABEL.split("=")])
# The option of a network for ports that are published without an address.
PUBLISHING_ADDRESS = "com.docker.network.bridge.host_binding_ipv4"
TIMEOUT_S = 180
READY = "Transitioning from RECOVERY to RUNNING"

Json = dict[str, Any]


def attempt(*line: str | Path, text: str = "", timeout_s: int = TIMEOUT_S) -> subprocess.CompletedProcess[str]:
    return subprocess.run(line, input=text, capture_output=True, text=True, timeout=timeout_s, check=False)


def run(*line: str | Path, text: str = "", timeout_s: int = TIMEOUT_S) -> str:
    """The output of a command that must succeed."""
    result = attempt(*line, text=text, timeout_s=timeout_s)
    if result.returncode != 0:
        raise Failed(f"{shlex.join(map(str, line))} exited with {result.returncode}:\n{result.stdout[-3000:]}{result.stderr}")
    return result.stdout


def docker(*words: str | Path, text: str = "") -> str:
    return run("docker", *words, text=text).strip()


def new_volume() -> str:
    return docker("volume", "create", "--label", RUN_LABEL)


def new_folder(owner: int = 0, mode: int = 0o755) -> Path:
    folder = Path(tempfile.mkdtemp(dir=WORK))
    os.chown(folder, owner, 0)
    folder.chmod(mode)
    return folder


def new_network(*flags: str) -> str:
    name = f"{RUN_NAME}-{os.urandom(3).hex()}"
    docker("network", "create", "--label", RUN_LABEL, "--opt", f"{PUBLISHING_ADDRESS}=127.0.0.1", *flags, name)
    return name


def run_line(flags: str, network: str = "none") -> list[str]:
    return ["docker", "run", "--pull", "never", "--label", RUN_LABEL, "--network", network, *shlex.split(flags), IMAGE]


class Container:
    def __init__(self, container_id: str) -> None:
        self.id = container_id

    @staticmethod
    def start(flags: str = "", command: str = "", network: str = "none") -> "Container":
        return Container(run(*run_line(f"--detach {flags}", network), *shlex.split(command)).strip())

    def inspect(self) -> Json:
        found: Json = json.loads(docker("inspect", self.id))[0]
        return found

    def is_running(self) -> bool:
        return bool(self.inspect()["State"]["Running"])

    def health(self) -> str:
        return str(self.inspect()["State"]["Health"]["Status"])

    def log(self) -> str:
        result = attempt("docker", "logs", self.id)
        return result.stdout + result.stderr

    def until_logged(self, text: str = READY) -> "Container":
        until(lambda: not self.is_running() or text in self.log(), f"the container logs {text!r}", TIMEOUT_S)
        assert text in self.log(), f"the container ended before it logged {text!r}"
        return self

    def exec(self, command: str, text: str = "") -> str:
        return run("docker", "exec", "--interactive", self.id, *shlex.split(command), text=text)

    def succeeds(self, command: str) -> bool:
        return attempt("docker", "exec", self.id, *shlex.split(command)).returncode == 0

    def wait(self) -> int:
        return int(docker("wait", self.id))

    def stop(self) -> int:
        """The exit status, which is 137 if the engine has killed it after its grace period."""
        docker("stop", self.id)
        return self.wait()

    def remove(self) -> None:
        docker("rm", "--force", "--volumes", self.id)


class Project:
    """A Compose project, whose parts get this run's label."""

    def __init__(self, config: Json) -> None:
        self.name, self.file = f"{RUN_NAME}-{os.urandom(3).hex()}", new_folder() / "compose.json"
        config.pop("name", None)
        config.setdefault("networks", {"default": {}})
        for kind in ("services", "networks", "volumes"):
            for part in config.get(kind, {}).values():
                if not part.get("external"):
                    part.pop("name", None)
                    part["labels"] = LABELS
        self.file.write_text(json.dumps(config))

    @staticmethod
    def read(path: str) -> Json:
        """A Compose file of the repository, as Compose understands it."""
        line = [*os.environ["COMPOSE"].split(), "--file", str(TOP / path), "--profile", "*", "config", "--format", "json"]
        config: Json = json.loads(run(*line))
        return config

    def line(self, words: str) -> list[str]:
        return [*os.environ["COMPOSE"].split(), "--project-name", self.name, "--file", str(self.file), *shlex.split(words)]

    def compose(self, words: str, text: str = "") -> str:
        return run(*self.line(words), text=text, timeout_s=2 * TIMEOUT_S)

    def container(self, service: str) -> Container:
        return Container(self.compose(f"ps --all --quiet {service}").strip())


def run_checks(checks: Mapping[str, Callable[[], None]]) -> None:
    """Runs those that the arguments name, or all, and exits."""
    names, failed = sys.argv[1:] or list(checks), 0
    for name in names:
        failure = None
        try:
            checks[name]()
        except Exception:
            failure = traceback.format_exc()
        print(f"FAILED {name}: {failure}" if failure else f"ok: {name}", flush=True)
        failed += bool(failure)
        ours = ("--quiet", "--filter", f"label={RUN_LABEL}")
        for container in map(Container, docker("ps", "--all", *ours).split()):
            if failure:
                print(f"--- {container.inspect()['Name']}", *container.log().splitlines()[-25:], sep="\n", flush=True)
            attempt("docker", "rm", "--force", "--volumes", container.id)
        # An engine has addresses for about thirty.
        for network in docker("network", "ls", *ours).split():
            docker("network", "rm", network)
    print(f"{Path(sys.argv[0]).stem}: {len(names) - failed} passed, {failed} failed", flush=True)
    # Clients of servers that are gone would delay an ordinary exit.
    os._exit(bool(failed))
