"""A real API server, and a stand-in for the kubelet that runs a pod's container as a process.

Each start gives a pod a new loopback address in place of 0.0.0.0, and folders in place of its mounts. The caller must be in
network and mount namespaces of its own.
"""

import base64
import http.client
import itertools
import json
import os
import re
import secrets
import ssl
import subprocess
from pathlib import Path

from servers import Failed, Process, until

WORK = Path.home()
ADDRESSES = (f"127.0.1.{number}" for number in itertools.count(1))


def attempt(*command, stdin="", timeout=120, **options):
    return subprocess.run(list(map(str, command)), input=stdin, capture_output=True, text=True, timeout=timeout, **options)


def run(*command, **options):
    result = attempt(*command, **options)
    if result.returncode != 0:
        raise Failed(f"{' '.join(map(str, command))}: {result.stdout}{result.stderr}")
    return result.stdout


def start(name, command, **options):
    process = Process(name, command, WORK, open(WORK / f"{name}.log", "a"), cwd=WORK, **options)
    process.start()
    return process


def start_api_server(address="127.0.0.1"):
    """Returns its processes. kubectl and helm then use it."""
    token = secrets.token_hex(16)
    (WORK / "tokens").write_text(f"{token},admin,1,system:masters\n")
    run("openssl", "genrsa", "-out", WORK / "accounts.key", 2048)
    etcd = start("etcd", ["etcd", "--data-dir", "etcd"])
    etcd.until_it_listens(2379)
    server = start("kube-apiserver", [
        "kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", "--bind-address=0.0.0.0", f"--advertise-address={address}",
        "--endpoint-reconciler-type=none", "--cert-dir=certs", "--token-auth-file=tokens", "--service-account-issuer=local",
        "--service-account-key-file=accounts.key", "--service-account-signing-key-file=accounts.key",
        "--kubelet-preferred-address-types=InternalIP"])
    server.until_it_listens(6443)
    run("kubectl", "config", "set-cluster", "test", f"--server=https://{address}:6443",
        f"--certificate-authority={WORK}/certs/apiserver.crt")
    run("kubectl", "config", "set-credentials", "test", f"--token={token}")
    run("kubectl", "config", "set-context", "test", "--cluster=test", "--user=test")
    run("kubectl", "config", "use-context", "test")
    until(lambda: attempt("kubectl", "get", "--raw", "/readyz").returncode == 0, "the API server is ready", pause_s=1)
    return [server, etcd]


def objects(namespace):
    """What the API server has stored, by kind and name."""
    kinds = "statefulsets,deployments,services,configmaps,secrets,poddisruptionbudgets"
    items = json.loads(run("kubectl", "get", kinds, "-n", namespace, "-o", "json"))["items"]
    return {(item["kind"], item["metadata"]["name"]): item for item in items}


def decoded(secret):
    return {name: base64.b64decode(value).decode() for name, value in secret["data"].items()}


def request(host, port, path, context=None, **options):
    """The response with its text, or None if nothing answers."""
    connection = (http.client.HTTPSConnection(host, port, timeout=30, context=context) if context
                  else http.client.HTTPConnection(host, port, timeout=30))
    try:
        connection.request("POST" if "body" in options else "GET", path, **options)
        response = connection.getresponse()
        response.text = response.read().decode()
        return response
    except ConnectionError:
        return None
    finally:
        connection.close()


class Pod:
    def __init__(self, stored, owner, name, base):
        self.name, self.address, self.process, self.files = name, None, None, {}
        template = owner["spec"]["template"]
        self.labels = {**template["metadata"]["labels"], "statefulset.kubernetes.io/pod-name": name}
        [self.container] = template["spec"]["containers"]
        fields = {"metadata.name": name, "metadata.namespace": owner["metadata"]["namespace"]}
        self.variables = {each["name"]: fields[each["valueFrom"]["fieldRef"]["fieldPath"]] for each in self.container["env"]}
        self.mounts = {mount["mountPath"]: base / name / mount["name"] for mount in self.container["volumeMounts"]}
        self.mounts["/dev/shm"] = base / name / "shm"
        for folder in self.mounts.values():
            folder.mkdir(parents=True)
        for volume in template["spec"]["volumes"]:
            for source in volume["projected"]["sources"]:
                files = (decoded(stored["Secret", source["secret"]["name"]]) if "secret" in source
                         else stored["ConfigMap", source["configMap"]["name"]]["data"])
                self.files.update({base / name / volume["name"] / file: text for file, text in files.items()})

    def local(self, text):
        for path, folder in self.mounts.items():
            text = text.replace(path, str(folder))
        if self.process is not None:
            text = text.replace("/proc/1/", f"/proc/{self.process.process.pid}/")
        return text if ":" in self.address else text.replace("0.0.0.0", self.address).replace("127.0.0.1", self.address)

    def start(self, address=None):
        """With an address of IPv6, it listens exactly where the chart says."""
        self.address = address or next(ADDRESSES)
        for path, text in self.files.items():
            path.write_text(self.local(text))
        expanded = (re.sub(r"\$\((\w+)\)", lambda name: self.variables[name[1]], each) for each in self.container["args"])
        self.process = start(self.name, ["ottla", *map(self.local, expanded)], env={**os.environ, **self.variables})

    def execute(self, *command, stdin=""):
        return attempt(*map(self.local, command), stdin=self.local(stdin), env={**os.environ, **self.variables})

    def port(self, name):
        return next(port["containerPort"] for port in self.container["ports"] if port["name"] == name)

    def passes(self, kind):
        if not self.process.runs():
            raise Failed(f"{self.name} has exited: {self.process.printed()[-5:]}")
        probe = self.container.get(f"{kind}Probe")
        if probe is None or "exec" in probe:
            return probe is None or self.execute(*probe["exec"]["command"]).returncode == 0
        get = probe["httpGet"]
        # The kubelet checks no certificates.
        context = ssl._create_unverified_context() if get["scheme"] == "HTTPS" else None
        response = request(self.address, self.port(get["port"]), get["path"], context)
        return response is not None and response.status == 200

    def until_ready(self):
        for kind in ("startup", "readiness", "liveness"):
            until(lambda: self.passes(kind), f"{self.name} passes its {kind} probe", pause_s=0.3)


def make_pods(stored, base):
    """The pods by name, with their folders in `base`. None of their names resolves before `publish`."""
    for name, text in [("hosts", "127.0.0.1 localhost\n"), ("nsswitch.conf", "hosts: files\n")]:
        (WORK / name).write_text(text)
        run("mount", "--bind", WORK / name, f"/etc/{name}")
    pods = {}
    for (kind, name), owner in stored.items():
        for ordinal in range(owner["spec"]["replicas"] if kind in ("StatefulSet", "Deployment") else 0):
            pods[f"{name}-{ordinal}"] = Pod(stored, owner, f"{name}-{ordinal}", base)
    return pods


def publish(stored, pods):
    """Writes the pods' names in the cluster's DNS and in ExternalDNS to the private /etc/hosts."""
    hosts = ["127.0.0.1 localhost"]
    for (kind, name), service in stored.items():
        for pod in pods.values() if kind == "Service" else []:
            if service["spec"]["selector"].items() <= pod.labels.items():
                short = f"{pod.name}.{name}" if service["spec"]["clusterIP"] == "None" else name
                external = service["metadata"].get("annotations", {}).get("external-dns.kubernetes.io/hostname", "")
                hosts.append(f"{pod.address} {short} {short}.{service['metadata']['namespace']}.svc {external}")
    # One write of a constant length, so that no server sees an empty file.
    with open(WORK / "hosts", "r+") as file:
        file.write("\n".join(hosts).ljust(4000) + "\n")
