"""The checks of `../chart.sh`, which runs this file in namespaces of its own. It follows docs/operate/kubernetes.md."""

import json
import os
import re
import ssl
import sys
import tomllib
from pathlib import Path
from urllib.parse import urlencode

import yaml
from kubernetes import WORK, attempt, decoded, make_pods, objects, publish, request, run, start_api_server
from scripts import script_checks
from servers import Failed, until

DEPLOY = Path(__file__).resolve().parents[3] / "deploy"
CHART, SECURE, NAMESPACE = DEPLOY / "helm/ottla", WORK / "secure", "shop"
POD_VALUES = {
    "podLabels": {"team": "shop"}, "podAnnotations": {"note": "a: b"}, "priorityClassName": "high",
    "nodeSelector": {"disk": "ssd"}, "tolerations": [{"operator": "Exists"}],
    "affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "preference": {}}]}},
    "extraVolumes": [{"name": "keytab", "projected": {"sources": [{"secret": {"name": "ottla-metrics"}}]}}], "extraVolumeMounts": [{"name": "keytab", "mountPath": "/keytab"}],
}
passed = 0


def check(what, holds, seen=""):
    global passed
    if not holds:
        raise Failed(f"not true: {what}\n{seen}")
    passed += 1
    print(f"ok: {what}", flush=True)


def helm_template(values):
    return attempt("helm", "template", "ottla", CHART, "--kube-version=1.30.0", "--values=-",
                   stdin=json.dumps({"image": "ottla", **values}))


def render(values):
    result = helm_template(values)
    if result.returncode != 0:
        raise Failed(result.stderr)
    return {(each["kind"], each["metadata"]["name"]): each for each in yaml.safe_load_all(result.stdout) if each}


def make_secrets(*options, namespace=NAMESPACE, folder=SECURE):
    run("kubectl", "apply", "-f", "-", stdin=run(DEPLOY / "kubernetes/make-secrets", *options, namespace, folder))


def healing(stored: dict) -> str:
    return re.findall(r"^cluster\.healing=(.*)", stored["ConfigMap", "ottla-broker"]["data"]["broker-0.properties"], re.M)[0]


def check_templates():
    run("helm", "lint", "--strict", CHART)
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    version = tomllib.loads((DEPLOY.parent / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    check("the chart has the version in Cargo.toml", chart["version"] == chart["appVersion"] == version)
    for name in (".gitignore", ".dockerignore"):
        check(f"{name} has the guide's folder of secrets", "ottla-secure" in (DEPLOY.parent / name).read_text())
    default = render({})
    plain = [each for path in DEPLOY.glob("kubernetes/*.yaml") for each in yaml.safe_load_all(path.read_text()) if each]
    check("the plain manifests are current; if not, run deploy/helm/make-manifests",
          {(each["kind"], each["metadata"]["name"]): each for each in plain} == default)
    for values, cause in [({"broker": {}}, "broker"), ({"coordinators": {"replicas": 2}}, "replicas"),
                          ({"brokers": {"config": {"listeners": "PLAINTEXT://:9092"}}}, "remove listeners"),
                          ({"coordinators": {"config": {"auth.required": ""}}}, "remove auth.required"),
                          ({"bucket": {"credentials": "environment"}}, "bucket.url is missing"),
                          ({"bucket": {"url": "s3://b", "credentials": "container"}}, "needs bucket.endpoint"),
                          ({"bucket": {"url": "s3://b", "endpoint": "amazon", "credentials": "environment"}}, "needs bucket.secret"),
                          ({"image": ""}, "set image"),
                          ({"brokers": {"config": {"log.retention.ms": 2**63 - 1}}}, "log.retention.ms in quotes"),
                          ({"coordinators": {"config": {"container.unused.max.ms": 2**53 + 1}}}, "in quotes"),
                          ({"brokers": {"racks": ["a", "b"]}}, "an entry for each"),
                          ({"minNodes": 3, "brokers": {"spreadOver": ["zone"]}}, "minNodes needs"),
                          ({"brokers": {"podLabels": {"app.kubernetes.io/name": "a"}}}, "from podLabels"),
                          ({"console": {"podAnnotations": {"checksum/config": "a"}}}, "from podAnnotations"),
                          ({"brokers": {"extraVolumes": [{"name": "data"}]}}, "rename data"),
                          ({"brokers": {"extraVolumeMounts": [{"name": "a", "mountPath": "/etc/ottla/a"}]}}, "move a"),
                          ({"external": {"type": "NodePort", "loadBalancerNodePorts": False}}, "loadBalancerNodePorts"),
                          ({"external": {"type": "NodePort", "sourceRanges": ["192.0.2.0/24"]}}, "sourceRanges")]:
        result = helm_template(values)
        check(f"{values} is refused", result.returncode != 0 and cause in result.stderr, result.stderr)

    def restarts(values):
        return render(values)["StatefulSet", "broker"]["spec"]["template"] != default["StatefulSet", "broker"]["spec"]["template"]

    check("another config restarts the brokers", restarts({"brokers": {"config": {"num.partitions": 2}}}))
    for config, mode in [({}, "plan"), ({"cluster.healing": True}, "on"), ({"cluster.healing": False}, "off")]:
        check(f"without an API server, {config} sets healing to {mode}", healing(render({"brokers": {"config": config}})) == mode)
    check("more brokers restart none", not restarts({"brokers": {"replicas": 5}}))
    racks = [render({"brokers": {"racks": ["a", "b", last]}})["StatefulSet", "broker"] for last in "ac"]
    check("another rack of the last broker restarts the brokers", racks[0] != racks[1])
    for resources, limits in [({}, {"memory": "2Gi"}), ({"limits": {"cpu": "2"}}, {"cpu": "2", "memory": "2Gi"}),
                              ({"limits": {"memory": "3Gi"}}, {"memory": "3Gi"}), ({"requests": {"memory": "8Gi"}}, None)]:
        [container] = render({"brokers": {"resources": resources}})["StatefulSet", "broker"]["spec"]["template"]["spec"]["containers"]
        check(f"{resources} gives the limits {limits}", container["resources"].get("limits") == limits, container["resources"])
    without_new_values = {"imagePullPolicy": None, "ipv6": None, "brokers": {"racks": None},
                          "external": {"domain": "a", "trafficPolicy": None, "loadBalancerNodePorts": None}}
    check("the stored values of 0.1 still work", render(without_new_values) == render({"external": {"domain": "a"}}))
    small = render({"brokers": {"replicas": 1, "config": {"ssl.principal.mapping.rules": r"RULE:^CN=(\w+)$/$1/"}},
                    "external": {"domain": "kafka.example", "type": "NodePort"}})
    config = small["ConfigMap", "ottla-broker"]["data"]["broker-0.properties"]
    check("a single broker needs one replica", "factor=1\nmin.insync.replicas=1\n" in config, config)
    check("a backslash is escaped", r"(\\w+)" in config, config)
    port = small["Service", "broker-0-external"]["spec"]["ports"][0]["nodePort"]
    check("a broker advertises its node port", f"EXTERNAL://broker-0.kafka.example:{port}\n" in config, config)
    bucket = {"url": "s3://b", "endpoint": "https://minio.example", "credentials": "environment", "secret": "keys"}
    config = render({"bucket": bucket})["ConfigMap", "ottla-broker"]["data"]["broker-0.properties"]
    check("a broker gets the bucket's server", "\nbucket.s3.endpoint=https://minio.example\n" in config, config)
    config = render({"bucket": {**bucket, "region": None}})["ConfigMap", "ottla-broker"]["data"]["broker-0.properties"]
    check("a bucket has a region also with the stored values of 0.1", "\nbucket.s3.region=us-east-1\n" in config, config)
    console = render({"console": {"serviceType": "LoadBalancer", "sourceRanges": ["192.0.2.0/24"]}})["Service", "console"]["spec"]
    check("the console's load balancer can be limited", console["loadBalancerSourceRanges"] == ["192.0.2.0/24"])
    unset = dict.fromkeys(POD_VALUES)
    check("the stored values of 0.3 still work", default == render(
        {**dict.fromkeys(("minNodes", "fixedUser", "podSecurityContext")), "brokers": unset, "coordinators": unset, "console": unset}))
    check_pod_values()
    result = attempt("helm", "template", CHART, "--kube-version=1.27.0", "--set=image=ottla,minNodes=3")
    check("minNodes is refused where Kubernetes would drop it", "needs Kubernetes 1.28" in result.stderr, result)
    check("the values of a release without buckets still work", render({"bucket": None}) == default)
    monitored = render({"monitoring": {"prometheusOperator": True, "dashboards": True}})
    check("the rule has the alerts",
          monitored["PrometheusRule", "ottla"]["spec"] == yaml.safe_load((DEPLOY / "monitoring/alerts.yml").read_text()))
    check("the dashboards are whole",
          {name: json.loads(text) for name, text in monitored["ConfigMap", "ottla-dashboards"]["data"].items()} ==
          {f"ottla-{path.name}": json.loads(path.read_text()) for path in DEPLOY.glob("monitoring/dashboards/*.json")})
    return monitored["PodMonitor", "ottla"]["spec"]["podMetricsEndpoints"][0]


def check_pod_values():
    everywhere = dict.fromkeys(("brokers", "coordinators", "console"), POD_VALUES)
    rendered = render({**everywhere, "fixedUser": False, "podSecurityContext": {"supplementalGroups": [5]}})
    for owner in [("StatefulSet", "broker"), ("StatefulSet", "coordinator"), ("Deployment", "console")]:
        template = rendered[owner]["spec"]["template"]
        metadata, pod = template["metadata"], template["spec"]
        found = {"podLabels": {"team": metadata["labels"]["team"]}, "podAnnotations": {"note": metadata["annotations"]["note"]},
                 "extraVolumes": pod["volumes"][-1:], "extraVolumeMounts": pod["containers"][0]["volumeMounts"][-1:],
                 **{key: pod[key] for key in ("affinity", "priorityClassName", "nodeSelector", "tolerations")}}
        check(f"the {owner[1]}'s pod has the user's values", found == POD_VALUES, found)
        check("its selector does not", "team" not in rendered[owner]["spec"]["selector"]["matchLabels"])
        context = pod["securityContext"]
        check("the platform may assign its user",
              not context.keys() & {"runAsUser", "fsGroup"} and context["runAsNonRoot"] and context["supplementalGroups"] == [5], context)


def min_nodes(stored):
    return {stored["StatefulSet", kind]["spec"]["template"]["spec"]["topologySpreadConstraints"][0].get("minDomains")
            for kind in ("broker", "coordinator")}


def check_upgrade_of_the_release():
    """The chart of 0.3.0, with its stored values and with none."""
    archive = WORK / "released.tar"
    run("git", "-c", "safe.directory=*", "-C", DEPLOY.parent, "archive", "-o", archive, "7f7fdf1", "deploy/helm", "deploy/monitoring")
    run("tar", "-xf", archive, "-C", WORK)
    run("kubectl", "create", "namespace", "released")
    make_secrets("--new", namespace="released", folder=WORK / "released")
    run("helm", "install", "ottla", WORK / "deploy/helm/ottla", "-n", "released", "--set=image=ottla")
    for values in ("--reuse-values", "--set=image=ottla"):
        run("helm", "upgrade", "ottla", CHART, "-n", "released", values)
        stored = objects("released")
        check(f"an upgrade of 0.3.0 with {values} demands no nodes, and keeps healing", (min_nodes(stored), healing(stored)) == ({None}, "on"))
    for values in ("--set=image=ottla,minNodes=2", "--set=image=ottla"):
        run("helm", "upgrade", "ottla", CHART, "-n", "released", values)
        check(f"{values} then demands two", min_nodes(objects("released")) == {2})
    run("helm", "uninstall", "ottla", "-n", "released")
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data-coordinator-0"},
             "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "5Gi"}}}}
    run("kubectl", "create", "-n", "released", "-f", "-", stdin=json.dumps(claim))
    run("helm", "install", "ottla", CHART, "-n", "released", "--set=image=ottla")
    check("an installation on existing volumes demands no nodes", min_nodes(objects("released")) == {None})


def check_hook():
    """No controller runs here, so the job would never end."""
    run("kubectl", "create", "namespace", "early")
    run("kubectl", "create", "configmap", "kube-root-ca.crt", "-n", "early")
    run("helm", "install", "ottla", CHART, "-n", "early", "--set=image=ottla")
    check("an installation before the secrets demands three nodes", min_nodes(objects("early")) == {3})

    def events():
        printed = run("helm", "upgrade", "ottla", CHART, "-n", "early", "--reuse-values", "--dry-run=server")
        return re.findall(r"helm.sh/hook: (.*)", printed)

    check("an upgrade that removes no broker runs no job", events() == ["pre-rollback"])
    run("kubectl", "scale", "statefulset/broker", "-n", "early", "--replicas=4")
    check("one that removes a broker does, even if the ConfigMap lacks it", events() == ["pre-rollback,pre-upgrade"])
    printed = run("helm", "install", "ottla", CHART, "-n", "created", "--create-namespace", "--set=image=ottla")
    check("an installation that creates its namespace says what it lacks", "cannot tell that this cluster is new" in printed, printed)


def install():
    """Returns the objects that the API server has afterwards."""
    servers = start_api_server()
    for namespace in (NAMESPACE, "plain"):
        run("kubectl", "create", "namespace", namespace)
        run("kubectl", "label", "namespace", namespace, "pod-security.kubernetes.io/warn=restricted")
    make_secrets("--new", namespace="plain", folder=WORK / "plain")
    result = attempt("kubectl", "apply", "--warnings-as-errors", "-n", "plain", "-f", DEPLOY / "kubernetes")
    check("the plain manifests are valid, and their pods are restricted", result.returncode == 0, result.stderr)
    result = attempt(DEPLOY / "kubernetes/make-secrets", NAMESPACE, WORK / "plain")
    check("the folder of another namespace is refused", result.returncode != 0 and not result.stdout, result.stderr)

    check_upgrade_of_the_release()
    check_hook()
    make_secrets("--new")
    check_authority_stays()
    run("helm", "install", "ottla", CHART, "-n", NAMESPACE, "--set=image=registry.example/ottla:1")
    make_secrets("--external-domain", "kafka.example", "--console-host", "console.example", "--cluster-domain", "k8s.example")
    # A renewal, which must keep those names.
    make_secrets("--cluster-domain", "other.example")
    make_secrets()
    values = {"external": {"domain": "kafka.example", "sourceRanges": ["192.0.2.0/24"], "loadBalancerNodePorts": False,
                           "trafficPolicy": "Local"},
              "console": {"host": "console.example", **POD_VALUES}, "imagePullPolicy": "Never",
              "brokers": {"racks": ["north", "east", "west"],
                          "config": {"log.retention.bytes": 5000000000, "auto.create.topics.enable": False,
                                     "log.message.timestamp.after.max.ms": str(2**63 - 1)}},
              "monitoring": {"dashboards": True}}
    result = attempt("helm", "upgrade", "ottla", CHART, "-n", NAMESPACE, "--reuse-values", "--values=-", stdin=json.dumps(values))
    check("the chart installs and upgrades", result.returncode == 0 and "violate" not in result.stderr, result.stderr)
    result = attempt("helm", "upgrade", "ottla", CHART, "-n", NAMESPACE, "--reuse-values", "--set=coordinators.replicas=1")
    check("an upgrade cannot shrink the ensemble", "keep coordinators.replicas at 3" in result.stderr, result.stderr)
    stored = objects(NAMESPACE)
    check("a new cluster heals itself, also after an upgrade", healing(stored) == "on")
    check("it needs three nodes, also after an upgrade", min_nodes(stored) == {3})
    annotations = stored["Service", "broker-0-external"]["metadata"]["annotations"]
    check("old and new versions of ExternalDNS find the name",
          {annotations[f"external-dns.{part}kubernetes.io/hostname"] for part in ("", "alpha.")} == {"broker-0.kafka.example"})
    for kind in ("broker", "coordinator"):
        certificate = run("openssl", "x509", "-noout", "-ext", "subjectAltName", stdin=decoded(stored["Secret", f"ottla-{kind}"])["server.pem"])
        usual = {f"{start}{kind}{end}" for start in ("", f"{kind}-2.")
                 for end in ("", ".shop.svc", ".shop.svc.cluster.local", ".shop.svc.k8s.example")}
        check(f"the {kind}s' certificate has the usual names", usual <= set(re.findall(r"DNS:([^,\s]+)", certificate)), certificate)
        pod = stored["StatefulSet", kind]["spec"]["template"]["spec"]
        check(f"tainted nodes do not count for {kind}s", pod["topologySpreadConstraints"][0]["nodeTaintsPolicy"] == "Honor")
        check(f"{kind}s have the pull policy", pod["containers"][0]["imagePullPolicy"] == "Never")
    service = stored["Service", "broker-0-external"]["spec"]
    check("a load balancer has no node port, and keeps addresses",
          "nodePort" not in service["ports"][0] and service["externalTrafficPolicy"] == "Local", service)
    run("kubectl", "delete", "statefulset", "broker", "coordinator", "-n", NAMESPACE)
    run("kubectl", "delete", "configmap", "ottla-broker", "-n", NAMESPACE)
    run("helm", "upgrade", "ottla", CHART, "-n", NAMESPACE, "--reuse-values",
        "--set=brokers.storage=200Gi,coordinators.replicas=1,brokers.replicas=1,ipv6=true")
    single = objects(NAMESPACE)
    check("an upgrade does not turn healing on", healing(single) == "plan")
    check("without their StatefulSets, storage and members can change", single["StatefulSet", "coordinator"]["spec"]["replicas"] == 1)
    for server in servers:
        server.kill()
    return stored, single


def check_authority_stays():
    """The guide's commands, in a working folder that lacks the cluster's authority."""
    script, before = DEPLOY / "kubernetes/make-secrets", objects(NAMESPACE)
    result = attempt(script, NAMESPACE, WORK / "elsewhere")
    check("a renewal makes no authority", result.returncode != 0 and not result.stdout and "--new" in result.stderr, result)
    result = attempt(script, "--new", NAMESPACE, SECURE)
    check("--new keeps an authority", result.returncode != 0 and not result.stdout, result)
    for options in (["--new"], []):
        result = attempt("kubectl", "apply", "-f", "-", stdin=run(script, *options, NAMESPACE, WORK / "elsewhere"))
        check(f"another authority replaces no secret {options}", "immutable" in result.stderr and objects(NAMESPACE) == before, result)
    (WORK / "elsewhere/kubernetes.type").unlink()
    secrets = run(script, NAMESPACE, WORK / "elsewhere")
    check("the secrets of a folder of 0.1 keep their type", {each["type"] for each in yaml.safe_load_all(secrets)} == {"Opaque"})
    result = attempt("kubectl", "apply", "-f", "-", stdin=secrets)
    check("they replace no secret either", "immutable" in result.stderr and objects(NAMESPACE) == before, result)


def check_ipv6(stored):
    """One pod of each kind, whose names all lead to ::1."""
    pods = make_pods(stored, WORK / "ipv6")
    for pod in pods.values():
        pod.start("::1")
    publish(stored, pods)
    for pod in pods.values():
        pod.until_ready()
    result = attempt("ottla", "--command-config", SECURE / "client.properties", "-b", f"broker-0.broker.{NAMESPACE}.svc:9092",
                     "topics", "create", "orders")
    check("pods with only IPv6 pass their probes, and serve", result.returncode == 0, result)
    for pod in pods.values():
        pod.process.kill()


def check_pods(stored, endpoint):
    pods = make_pods(stored, WORK)
    for pod in pods.values():
        pod.start()
    # In Kubernetes a name resolves only some time after its pod has started.
    until(lambda: all(pod.passes("liveness") for name, pod in pods.items() if name.startswith("coordinator")), "coordinators run")
    publish(stored, pods)
    for pod in pods.values():
        pod.until_ready()
    brokers, coordinators = ([pods[f"{kind}-{ordinal}"] for ordinal in range(3)] for kind in ("broker", "coordinator"))
    login = (SECURE / "client.properties").read_text()

    def admin(*arguments):
        properties = re.sub(r"=/.*/ca.pem", "=/etc/ottla/ca.pem", login)
        return brokers[0].execute("ottla", "--command-config", "/dev/stdin", *arguments, stdin=properties)

    def outside(*arguments, stdin=""):
        addresses = ",".join(f"broker-{ordinal}.kafka.example:9094" for ordinal in range(3))
        return run("ottla", "--command-config", SECURE / "client.properties", "-b", addresses, *arguments, stdin=stdin)

    result = admin("topics", "create", "orders", "--partitions", "3")
    check("the administrator works in a pod, and a topic has three replicas", "replication factor 3" in result.stdout, result)
    check("the coordinators agree", admin("coordinator", "verify").returncode == 0)
    configs = admin("configs", "describe", "broker", "1").stdout
    check("a large number and a false value arrive",
          re.search(r"log.retention.bytes +5000000000", configs) and re.search(r"auto.create.topics.enable +false", configs), configs)
    check("the largest number arrives in quotes", re.search(rf"log.message.timestamp.after.max.ms +{2**63 - 1}", configs), configs)
    check("each broker has its rack", re.search(r"north.*\n.*east.*\n.*west", outside("cluster", "describe")))
    check("external clients get the external host names", "broker-2.kafka.example:9094" in outside("cluster", "describe"))
    (WORK / "no-login").write_text(f"security.protocol=SSL\nssl.ca.location={SECURE}/ca.pem\n")
    for address in (f"broker-0.broker.{NAMESPACE}.svc:9092", "broker-0.kafka.example:9094"):
        result = attempt("ottla", "--command-config", WORK / "no-login", "-b", address, "topics", "list")
        check(f"{address} needs a login", result.returncode != 0 and "SASL" in result.stderr, result)

    credentials = endpoint["authorization"]["credentials"]
    bearer = {"Authorization": "Bearer " + decoded(stored["Secret", credentials["name"]])[credentials["key"]]}
    for pod in (brokers[0], coordinators[0]):
        statuses = [request(pod.address, pod.port(endpoint["port"]), "/metrics", headers=each).status for each in (bearer, {})]
        check(f"{pod.name} serves its metrics only with the PodMonitor's token", statuses == [200, 401], statuses)
    check_console(re.search(r'password="(\w+)"', login)[1])

    written = []

    def produce():
        records = [f"{len(written) + number}" for number in range(20)]
        outside("produce", "orders", "--key-separator", ":", stdin="".join(f"{each}:{each}\n" for each in records))
        written.extend(records)

    for broker, coordinator in zip(reversed(brokers), reversed(coordinators)):
        for pod in (broker, coordinator):
            pod.process.terminate()
        produce()
        other = next(each for each in brokers if each is not broker)
        result = other.execute("bash", "/etc/ottla/in-sync", "/etc/ottla/broker.secrets", "127.0.0.1", "/etc/ottla/hosts")
        check(f"while {broker.name} is down, no restarted broker would become ready", "under_replicated" in result.stdout, result)
        check("one that was ready stays so", other.passes("readiness"))
        for pod in (broker, coordinator):
            pod.start()
        publish(stored, pods)
        for pod in (broker, coordinator):
            pod.until_ready()
        # The probe reads the leaders' state, which may reach the other brokers a moment later.
        result = admin("cluster", "health", "--wait", "--timeout=60s")
        check(f"{broker.name} has started, and the cluster is healthy", result.returncode == 0, result)
    check("a rolling restart keeps every record", sorted(outside("consume", "orders", "-f", "-e").split()) == sorted(written))
    check_catching_up(brokers[2], admin, outside, lambda: publish(stored, pods))


def check_catching_up(broker, admin, outside, publish_names):
    """A throttle keeps a restarted broker behind. /ready alone would let the rollout continue."""
    outside("topics", "create", "large", "--partitions", "1", "--config", "leader.replication.throttled.replicas=*")
    for each in "123":
        outside("configs", "set", "broker", each, "leader.replication.throttled.rate=1000")
    broker.process.terminate()
    outside("produce", "large", stdin=("x" * 999 + "\n") * 5000)
    broker.start()
    publish_names()
    until(lambda: broker.passes("startup"), "the broker has started")
    probe = broker.container["readinessProbe"]["exec"]["command"]
    until(lambda: "under_replicated_partitions 1" in broker.execute(*probe).stdout, "the probe names the one partition", pause_s=0.3)
    check("a broker that is behind is live but not ready", broker.passes("liveness") and not broker.passes("readiness"))
    for each in "123":
        outside("configs", "unset", "broker", each, "leader.replication.throttled.rate")
    broker.until_ready()
    check("it is ready once it has caught up", admin("cluster", "health", "--wait", "--timeout=60s").returncode == 0)


def check_console(password):
    context = ssl.create_default_context(cafile=SECURE / "ca.pem")
    host = f"console.{NAMESPACE}.svc"

    def get(path, **options):
        return request(host, 9080, path, context, **options)

    check("the console shows nothing without a login", get("/topics").status == 303)
    form = get("/login", headers={"Host": "console.example"})
    check("the console answers under console.host", form.status == 200, form.text)
    form = get("/login")
    fields = dict(re.findall(r'<input type="hidden" name="(\w+)" value="([^"]*)"', form.text))
    headers = {"Origin": f"https://{host}:9080", "Content-Type": "application/x-www-form-urlencoded",
               "Cookie": form.getheader("Set-Cookie", "").split(";")[0]}
    answer = get("/login", headers=headers, body=urlencode({**fields, "user": "admin", "password": password}))
    check("a user logs in to the console", answer.status == 303, answer.text)
    session = {"Cookie": answer.getheader("Set-Cookie").split(";")[0]}
    until(lambda: "orders" in get("/topics", headers=session).text, "the console shows the topic")


def main():
    # As the first process of its namespace, it takes all servers with it when it ends.
    assert os.getpid() == 1, "run it through chart.sh"
    run("ip", "link", "set", "lo", "up")
    try:
        endpoint = check_templates()
        for case in script_checks():
            check(*case)
        stored, single = install()
        check_ipv6(single)
        check_pods(stored, endpoint)
    except Failed as failure:
        for log in sorted(WORK.glob("*.log")):
            print(f"--- the end of {log.name}", *log.read_text().splitlines()[-4:], sep="\n")
        sys.exit(f"FAILED: {failure}")
    print(f"chart: {passed} passed, 0 failed")


main()
