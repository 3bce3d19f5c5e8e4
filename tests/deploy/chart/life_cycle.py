"""The checks of `../chart.sh FOLDER node`. They follow docs/operate/kubernetes.md under load."""

import json
import os
import re
import shutil
import ssl
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

from servers import Failed, until

from kubernetes import WORK, attempt, request, run, start
from load import Load
from node import TIMEOUT_S, Json, Node, get, is_ready, make_disk, start_control_plane

DEPLOY = Path(__file__).resolve().parents[3] / "deploy"
CHART, SECURE = WORK / "chart", WORK / "ottla-secure"
PARTITIONS = 4
# An emulated machine stalls its processes for longer than the default timeouts.
PATIENCE = {
    "coordinators": {"config": {"election.timeout.ms": 3000, "heartbeat.interval.ms": 500, "expiry.tick.ms": 200}},
    "brokers": {"config": {"coordinator.session.timeout.ms": 30000}},
}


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
    """The same from outside of the node, which needs no particular pod."""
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
    # Just after a deletion, the controller's status may still count the old pod.
    wait(lambda: all(map(is_ready, pods("broker,coordinator").values())), "all servers are ready")
    for owner in ("statefulset/coordinator", "statefulset/broker", "deployment/console"):
        kubectl(f"rollout status {owner}")


def start_load() -> Load:
    """As the manual's application."""
    password = json.loads(admin("users set shop --generate --json"))["password"]
    admin("acls add shop --producer --consumer --topic orders --group shop")
    config = {
        "bootstrap.servers": ",".join(f"coordinator-{ordinal}.coordinator.ottla.svc:2181" for ordinal in range(3)),
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": str(SECURE / "ca.pem"),
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": "shop",
        "sasl.password": password,
        "log_level": "2",
    }
    return Load(config, "orders", PARTITIONS, TIMEOUT_S)


def helm_install(values: str) -> None:
    run("helm", "install", "ottla", CHART, "-n", "ottla", "--values=-", f"--set={values}", stdin=json.dumps(PATIENCE))


def copy_the_chart() -> None:
    """With fewer readiness probes, since each takes an emulated processor for seconds."""
    shutil.copytree(DEPLOY / "helm/ottla", CHART)
    template, line = CHART / "templates/brokers.yaml", "            timeoutSeconds: 40\n"
    assert template.read_text().count(line) == 1
    template.write_text(template.read_text().replace(line, f"{line}            periodSeconds: 25\n"))


def install() -> None:
    copy_the_chart()
    run("kubectl", "create", "namespace", "ottla")
    run("kubectl", "label", "namespace", "ottla", "pod-security.kubernetes.io/enforce=restricted")
    make_secrets("--new")
    helm_install("image=registry.example/ottla:1")

    def refusals() -> int:
        return json.dumps([pod["status"] for pod in pods("broker,coordinator").values()]).count("topology spread constraints")

    wait(lambda: refusals() == 4, "two brokers and two coordinators wait for other nodes")
    # Linux drops a signal to a container's first process that arrives before its handler, and a deletion then takes minutes.
    logs = ("kubectl", "-n", "ottla", "logs")
    wait(lambda: all(attempt(*logs, f"{kind}-0").stdout for kind in ("broker", "coordinator")), "the other two run")
    upgrade("minNodes=1")
    kubectl("delete pods -l app.kubernetes.io/name=ottla")
    until_rolled_out()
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
    [leader] = [f"coordinator-{int(member['member']) - 1}" for member in members if member.get("role") == "leader"]
    kubectl(f"delete pod broker-1 {leader}")


def kill_a_pod() -> None:
    """The new pod may start while the old one still has the volume."""
    kubectl("delete pod broker-2 --force --grace-period=0")


def roll_an_upgrade() -> None:
    upgrade("image=registry.example/ottla:2")

    def is_upgraded(component: str) -> bool:
        ready = [pod for pod in pods(component).values() if is_ready(pod)]
        assert len(ready) >= 2, f"more than one {component} is unready"
        return [pod["spec"]["containers"][0]["image"] for pod in ready] == ["registry.example/ottla:2"] * 3

    wait(lambda: sum(map(is_upgraded, ("broker", "coordinator"))) == 2, "all servers run the new image")


def evict_pods() -> None:
    drain = "drain node --pod-selector=statefulset.kubernetes.io/pod-name="
    kubectl(f"{drain}broker-1")
    result = attempt("kubectl", *f"{drain}broker-2 --timeout=3s".split())
    assert result.returncode != 0 and "disruption budget" in result.stderr, result
    kubectl("uncordon node")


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
    before_growth, deployed = (each["revision"] for each in json.loads(helm("history ottla -o json").stdout)[-2:])
    for words in (f"upgrade ottla {CHART} --reuse-values --set brokers.replicas=3", f"rollback ottla {before_growth}"):
        is_refused(words, "broker-3 (broker ID 4) still holds replicas")
    # The refusal's advice. This rollback removes no broker.
    result = helm(f"rollback ottla {deployed}")
    assert result.returncode == 0, result


def shrink() -> None:
    admin("cluster drain 4")
    upgrade("brokers.replicas=3")
    kubectl(f"wait --for=delete pod/broker-3 --timeout={TIMEOUT_S}s")
    assert "Removed broker 4" in admin("cluster remove 4")
    assert replicas_on(4) == 0


def lose_a_broker_for_good(node: Node) -> None:
    node.detach(get("-n", "ottla", "pvc", "data-broker-3")["spec"]["volumeName"])
    kubectl("delete pod broker-3")
    is_refused(f"upgrade ottla {CHART} --reuse-values --set brokers.replicas=3", "under_replicated_partitions")

    def status() -> Json:
        found: Json = pods("broker")["broker-1"]["status"]["containerStatuses"][0]
        return found

    # A new container in the same pod must wait for the cluster again.
    restarts = status()["restartCount"]
    attempt("kubectl", "-n", "ottla", "exec", "broker-1", "--", "bash", "-c", "kill 1")
    wait(lambda: status()["restartCount"] > restarts and status()["started"], "broker-1 has restarted")
    probe = pods("broker")["broker-1"]["spec"]["containers"][0]["readinessProbe"]["exec"]["command"]
    wait(
        lambda: "under_replicated" in attempt("kubectl", "-n", "ottla", "exec", "broker-1", "--", *probe).stdout,
        "its probe fails",
    )
    assert not status()["ready"]
    admin("cluster drain 4")
    wait(lambda: status()["ready"], "broker-1 is ready without broker-3")
    shrink()


def install_again_as_another_user() -> None:
    assert helm("uninstall ottla").returncode == 0
    wait(lambda: not pods("broker,coordinator"), "the servers have stopped")
    user = "podSecurityContext.runAsUser=1000680000,podSecurityContext.fsGroup=1000680000"
    helm_install(f"image=registry.example/ottla:2,minNodes=1,{user}")


def until_recovered(load: Load) -> None:
    until_rolled_out()
    wait(lambda: outside("cluster health --ensemble").returncode == 0, "the cluster is healthy")
    load.until_writing()


def follow_the_manual(node: Node) -> None:
    install()
    print("ok: an installation", flush=True)
    load = start_load()
    steps: list[tuple[str, Callable[[], None]]] = [
        ("the usual names", use_the_usual_names),
        ("deleted pods", delete_pods),
        ("a killed pod", kill_a_pod),
        ("an upgrade", roll_an_upgrade),
        ("evictions", evict_pods),
        ("a fourth broker", grow),
        ("no scale-down without a drain", shrink_without_a_drain),
        ("three brokers again", shrink),
        ("the fourth broker again", grow),
        ("a broker that is gone for good", lambda: lose_a_broker_for_good(node)),
        ("a new installation on the same volumes", install_again_as_another_user),
    ]
    until_recovered(load)
    for name, step in steps:
        began = time.monotonic()
        step()
        until_recovered(load)
        print(f"ok: {name}, after {time.monotonic() - began:.0f} s", flush=True)
    load.stop_and_check()
    print(f"ok: the topic holds exactly the {load.count()} acknowledged records")
    print(f"chart-node: {len(steps) + 2} passed, 0 failed")


def print_state() -> None:
    for words in (
        "get pods -o wide",
        "get events --field-selector=type=Warning",
        "logs -l app.kubernetes.io/name=ottla --prefix",
    ):
        print(f"--- kubectl {words}", attempt("kubectl", "-n", "ottla", *words.split()).stdout, sep="\n")
    for log in sorted(WORK.glob("*.log")):
        print(f"--- the end of {log.name}", *log.read_text(errors="replace").splitlines()[-8:], sep="\n")


def main() -> None:
    # As the first process of its namespace, it takes all servers and machines with it when it ends.
    assert os.getpid() == 1, "run it through chart.sh"
    try:
        start_control_plane()
        make_disk(WORK / "images.tar")
        follow_the_manual(Node())
    except (Failed, AssertionError, subprocess.TimeoutExpired):
        print_state()
        sys.stdout.flush()
        raise


if __name__ == "__main__":
    main()
