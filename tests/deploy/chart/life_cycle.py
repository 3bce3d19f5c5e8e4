"""The checks of `../chart.sh FOLDER nodes`. They follow docs/operate/kubernetes.md on three nodes, under load.

The load remembers each acknowledged record, and reads all in the end.
"""

import json
import os
import re
import select
import ssl
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

from kubernetes import WORK, attempt, request, run, start
from nodes import TIMEOUT_S, Json, Node, get, is_ready, make_disk, start_control_plane
from servers import Failed, until

DEPLOY = Path(__file__).resolve().parents[3] / "deploy"
CHART, SECURE = DEPLOY / "helm/ottla", WORK / "ottla-secure"
COORDINATORS = ",".join(f"coordinator-{ordinal}.coordinator.ottla.svc:2181" for ordinal in range(3))
PARTITIONS = 6


def wait(condition: Callable[[], object], what: str) -> None:
    until(condition, what, TIMEOUT_S, pause_s=2)


def kubectl(words: str) -> str:
    return str(run("kubectl", "-n", "ottla", *words.split(), timeout=TIMEOUT_S))


def helm(words: str) -> subprocess.CompletedProcess[str]:
    result: subprocess.CompletedProcess[str] = attempt("helm", "-n", "ottla", *words.split(), timeout=TIMEOUT_S)
    return result


def upgrade(values: str) -> None:
    result = helm(f"upgrade ottla {CHART} --reuse-values --set {values}")
    assert result.returncode == 0, result


def make_secrets(*options: str) -> None:
    run("kubectl", "apply", "-f", "-", stdin=run(DEPLOY / "kubernetes/make-secrets", *options, "ottla", SECURE))


def admin(words: str) -> str:
    """The manual's function."""
    login = re.sub(r"=/.*/ca.pem", "=/etc/ottla/ca.pem", (SECURE / "client.properties").read_text())
    line = f"kubectl -n ottla exec -i broker-0 -- ottla --command-config /dev/stdin {words}"
    return str(run(*line.split(), stdin=login, timeout=TIMEOUT_S))


def outside(words: str) -> subprocess.CompletedProcess[str]:
    """The same from outside of the nodes, which needs no particular pod."""
    result: subprocess.CompletedProcess[str] = attempt(
        "ottla", "--command-config", SECURE / "client.properties", *words.split(), timeout=TIMEOUT_S
    )
    return result


def pods(component: str) -> dict[str, Json]:
    found = get("-n", "ottla", "pods", "-l", f"app.kubernetes.io/component in ({component})")["items"]
    return {pod["metadata"]["name"]: pod for pod in found}


def replicas_on(broker_id: int) -> int:
    return sum(broker_id in each["replicas"] for each in json.loads(admin("topics describe orders --json"))["partitions"])


def until_rolled_out() -> None:
    for owner in ("statefulset/coordinator", "statefulset/broker", "deployment/console"):
        kubectl(f"rollout status {owner}")


class Load:
    """`tests/faults/load`, at a rate that emulated nodes keep up with."""

    def __init__(self) -> None:
        flags = f"--topic orders --partitions {PARTITIONS} --pause-us 500000 --command-config {SECURE}/client.properties"
        line = ["replication-load", "--bootstrap-server", COORDINATORS, *flags.split()]
        with open(WORK / "load.log", "w") as log:
            self.process = subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True)

    def request(self, command: str) -> Json:
        assert self.process.stdin is not None and self.process.stdout is not None
        print(command, file=self.process.stdin, flush=True)
        assert select.select([self.process.stdout], [], [], TIMEOUT_S)[0], f"the load does not answer {command}"
        answer: Json = json.loads(self.process.stdout.readline())
        return answer

    def until_writing(self) -> None:
        self.request("pulse")
        wait(lambda: not self.request("pulse")["silent"], "every partition acknowledges records")


def install(nodes: list[Node]) -> None:
    run("kubectl", "create", "namespace", "ottla")
    run("kubectl", "label", "namespace", "ottla", "pod-security.kubernetes.io/enforce=restricted")
    spare = " ".join(node.name for node in nodes[1:])
    kubectl(f"cordon {spare}")
    make_secrets("--new")
    result = helm(f"install ottla {CHART} --set image=registry.example/ottla:1")
    assert result.returncode == 0, result

    def places(component: str) -> list[str]:
        return sorted(pod["spec"].get("nodeName", "") for pod in pods(component).values())

    def refusals() -> int:
        return json.dumps([pod["status"] for pod in pods("broker,coordinator").values()]).count("topology spread constraints")

    wait(lambda: refusals() == 4, "two brokers and two coordinators wait for other nodes")
    kubectl(f"uncordon {spare}")
    until_rolled_out()
    assert places("broker") == places("coordinator") == [node.name for node in nodes]
    assert "replication factor 3" in admin(f"topics create orders --partitions {PARTITIONS}")


def use_the_usual_names() -> None:
    for name, port in [("broker", 9092), ("coordinator", 2181)]:
        for host in (f"{name}.ottla.svc", f"{name}.ottla.svc.cluster.local", f"{name}-0.{name}.ottla.svc.cluster.local"):
            assert '"orders"' in run("kcat", "-F", SECURE / "kcat.properties", "-b", f"{host}:{port}", "-L", "-m", "60"), host
    forward = start("port-forward", ["kubectl", "-n", "ottla", "port-forward", "service/console", "9080"])
    forward.until_it_listens(9080)
    assert request("localhost", 9080, "/login", ssl.create_default_context(cafile=SECURE / "ca.pem")).status == 200
    forward.kill()


def delete_pods() -> None:
    members = map(json.loads, admin("coordinator status --json").splitlines())
    [leader] = [f"coordinator-{member['member'] - 1}" for member in members if member["role"] == "leader"]
    kubectl(f"delete pod broker-1 {leader}")


def kill_a_pod() -> None:
    """The new pod may start while the old one still has the volume."""
    kubectl("delete pod broker-2 --force --grace-period=0")


def cut_the_power(node: Node) -> None:
    node.machine.kill()
    wait(lambda: not is_ready(get("node", node.name)), f"Kubernetes misses {node.name}")
    wait(lambda: len(outside("coordinator ls /brokers/ids").stdout.split()) == 2, "two brokers are left")
    node.machine.start()
    node.until_ready()


def roll_an_upgrade() -> None:
    upgrade("image=registry.example/ottla:2")

    def is_upgraded(component: str) -> bool:
        ready = [pod for pod in pods(component).values() if is_ready(pod)]
        assert len(ready) >= 2, f"more than one {component} is unready"
        return [pod["spec"]["containers"][0]["image"] for pod in ready] == ["registry.example/ottla:2"] * 3

    wait(lambda: sum(map(is_upgraded, ("broker", "coordinator"))) == 2, "all servers run the new image")


def drain_a_node() -> None:
    first, second = (pods("broker")[name]["spec"]["nodeName"] for name in ("broker-1", "broker-2"))
    kubectl(f"drain {first}")
    result = attempt("kubectl", "drain", second, "--dry-run=server", "--timeout=1s")
    assert result.returncode != 0 and "disruption budget" in result.stderr, result
    kubectl(f"uncordon {first}")


def grow() -> None:
    before = {pod["metadata"]["uid"] for pod in pods("broker").values()}
    make_secrets("--brokers", "4")
    upgrade("brokers.replicas=4")
    kubectl("rollout status statefulset/broker")
    admin("cluster balance --execute")
    assert replicas_on(4) >= PARTITIONS * 3 // 4
    assert before < {pod["metadata"]["uid"] for pod in pods("broker").values()}, "a broker has restarted"


def is_refused(words: str, cause: str) -> None:
    before = get("-n", "ottla", "statefulset", "broker")["spec"]
    result = helm(words)
    assert result.returncode != 0 and cause in result.stderr, result
    assert get("-n", "ottla", "statefulset", "broker")["spec"] == before


def shrink_without_a_drain() -> None:
    for words in (f"upgrade ottla {CHART} --reuse-values --set brokers.replicas=3", "rollback ottla 2"):
        is_refused(words, "ottla cluster drain 4")


def shrink() -> None:
    admin("cluster drain 4")
    upgrade("brokers.replicas=3")
    kubectl(f"wait --for=delete pod/broker-3 --timeout={TIMEOUT_S}s")
    assert "Removed broker 4" in admin("cluster remove 4")
    assert replicas_on(4) == 0


def lose_a_broker_for_good() -> None:
    node = pods("broker")["broker-3"]["spec"]["nodeName"]
    kubectl(f"cordon {node}")
    kubectl("delete pod broker-3")
    is_refused(f"upgrade ottla {CHART} --reuse-values --set brokers.replicas=3", "Cannot tell")
    admin("cluster drain 4")
    other = next(name for name, pod in pods("broker").items() if pod["spec"].get("nodeName", node) != node)
    kubectl(f"delete pod {other}")
    wait(lambda: other in pods("broker") and is_ready(pods("broker")[other]), f"{other} is ready without broker-3")
    shrink()
    kubectl(f"uncordon {node}")


def roll_back() -> None:
    """To a revision with as many brokers."""
    upgrade("console.allowChanges=true")
    result = helm("rollback ottla")
    assert result.returncode == 0, result


def install_again_as_another_user() -> None:
    assert helm("uninstall ottla").returncode == 0
    wait(lambda: not pods("broker,coordinator"), "the servers have stopped")
    values = "image=registry.example/ottla:2,podSecurityContext.runAsUser=1000680000,podSecurityContext.fsGroup=1000680000"
    result = helm(f"install ottla {CHART} --set {values}")
    assert result.returncode == 0, result


def until_recovered(load: Load) -> None:
    wait(lambda: outside("cluster health --ensemble").returncode == 0, "the cluster is healthy")
    until_rolled_out()
    load.until_writing()


def follow_the_manual(nodes: list[Node]) -> None:
    install(nodes)
    load = Load()
    steps: list[tuple[str, Callable[[], None]]] = [
        ("the usual names", use_the_usual_names),
        ("deleted pods", delete_pods),
        ("a killed pod", kill_a_pod),
        ("an upgrade", roll_an_upgrade),
        ("a drained node", drain_a_node),
        ("a fourth broker", grow),
        ("no scale-down without a drain", shrink_without_a_drain),
        ("three brokers again", shrink),
        ("a rollback", roll_back),
        ("the fourth broker again", grow),
        ("a broker that is gone for good", lose_a_broker_for_good),
        ("a power cut", lambda: cut_the_power(nodes[1])),
        ("a new installation on the same volumes", install_again_as_another_user),
    ]
    until_recovered(load)
    load.request("mark")
    for name, step in steps:
        began = time.monotonic()
        step()
        until_recovered(load)
        mark = load.request("mark")
        figures = f"{mark['acknowledged']} acknowledged, longest pause {mark['longest_gap_ms'] / 1000:.1f} s"
        print(f"ok: {name}, after {time.monotonic() - began:.0f} s: {figures}", flush=True)
    acknowledged, verdict = load.request("stop")["acknowledged"], load.request("check")
    print(f"{acknowledged} acknowledged: {verdict}", flush=True)
    assert verdict["is_good"] and verdict["read"] >= acknowledged > 0
    print(f"chart-nodes: {len(steps) + 2} passed, 0 failed")


def print_state() -> None:
    for words in ("get pods -o wide", "get events --field-selector=type=Warning", "logs -l app.kubernetes.io/name=ottla --prefix"):
        print(f"--- kubectl {words}", attempt("kubectl", "-n", "ottla", *words.split()).stdout, sep="\n")
    for log in sorted(WORK.glob("*.log")):
        print(f"--- the end of {log.name}", *log.read_text(errors="replace").splitlines()[-8:], sep="\n")


def main() -> None:
    # As the first process of its namespace, it takes all servers and machines with it when it ends.
    assert os.getpid() == 1, "run it through chart.sh"
    try:
        start_control_plane()
        make_disk(WORK / "images.tar")
        nodes = [Node(number) for number in (1, 2, 3)]
        for node in nodes:
            node.until_ready()
        follow_the_manual(nodes)
    except (Failed, AssertionError, subprocess.TimeoutExpired):
        print_state()
        sys.stdout.flush()
        raise


if __name__ == "__main__":
    main()
