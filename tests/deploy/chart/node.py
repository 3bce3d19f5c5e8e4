"""A whole Kubernetes cluster: the control plane and CoreDNS as processes, and one node in a virtual machine.

A kubelet changes the kernel's settings, so it runs only in such a machine. QEMU emulates the processor, which needs no KVM.
The caller must be in network and mount namespaces of its own, from which it then reaches the pods by their names.
"""

import json
import os
import shutil
from pathlib import Path
from typing import Any

from servers import Failed, until

from kubernetes import WORK, attempt, run, start, start_api_server

ADDRESS = "10.0.0.1"
# Emulation slows everything down.
TIMEOUT_S = 900
# A minimal Debian with a kernel, containerd and QEMU.
ROOT = Path(os.environ["NODE_ROOT"])
# node-init creates them.
VOLUMES = [f"volume-{number}" for number in range(1, 8)]
# QEMU translates a program again for each address at which it is loaded. The kernel passes the last two to Go's programs.
FASTER = "norandmaps nokaslr mitigations=off init_on_alloc=0 audit=0 apparmor=0 nowatchdog GOGC=400 GODEBUG=asyncpreemptoff=1"

Json = dict[str, Any]


def get(*words: str) -> Json:
    found: Json = json.loads(run("kubectl", "get", "-o", "json", *words))
    return found


def is_ready(pod_or_node: Json) -> bool:
    conditions = pod_or_node["status"].get("conditions", [])
    is_deleted = "deletionTimestamp" in pod_or_node["metadata"]
    return not is_deleted and any(each["type"] == "Ready" and each["status"] == "True" for each in conditions)


def create(kind: str, name: str, version: str = "v1", annotations: dict[str, str] | None = None, **fields: object) -> None:
    metadata = {"name": name, "annotations": annotations or {}}
    run("kubectl", "create", "-f", "-", stdin=json.dumps({"apiVersion": version, "kind": kind, "metadata": metadata, **fields}))


def start_control_plane() -> None:
    run("ip", "link", "set", "lo", "up")
    run("ip", "tuntap", "add", "node", "mode", "tap")
    run("ip", "link", "set", "node", "up")
    run("ip", "address", "add", f"{ADDRESS}/24", "dev", "node")
    run("ip", "route", "add", "10.1.0.0/24", "via", "10.0.0.2")
    start_api_server(ADDRESS)
    config = WORK / "kubeconfig"
    config.write_text(run("kubectl", "config", "view", "--raw", "--flatten"))
    flags = [f"--kubeconfig={config}", "--leader-elect=false", "--secure-port=0"]
    start("kube-controller-manager", ["kube-controller-manager", *flags])
    start("kube-scheduler", ["kube-scheduler", *flags])
    (WORK / "Corefile").write_text(f".:53 {{\nkubernetes cluster.local {{\nkubeconfig {config} test\n}}\n}}\n")
    start("coredns", ["coredns"])
    (WORK / "resolv.conf").write_text(f"nameserver {ADDRESS}\nsearch cluster.local\noptions ndots:5\n")
    run("mount", "--bind", WORK / "resolv.conf", "/etc/resolv.conf")
    default = {"storageclass.kubernetes.io/is-default-class": "true"}
    provisioner, mode = "kubernetes.io/no-provisioner", "WaitForFirstConsumer"
    create("StorageClass", "local", "storage.k8s.io/v1", default, provisioner=provisioner, volumeBindingMode=mode)


def make_disk(images: Path) -> None:
    """Writes the node's disk, and prepares ROOT for QEMU."""
    tree, kubelet = WORK / "disk", shutil.which("kubelet")
    assert kubelet is not None
    run("cp", "-a", ROOT, tree)
    for source, target in [
        (Path(kubelet), "usr/local/bin/kubelet"),
        (Path(__file__).with_name("node-init"), "node-init"),
        (WORK / "kubeconfig", "etc/kubeconfig"),
        (images, "images.tar"),
    ]:
        shutil.copy(source, tree / target)
    run("mke2fs", "-q", "-t", "ext4", "-d", tree, WORK / "disk.img", "16G")
    shutil.rmtree(tree)
    for folder, target in [("/dev", "dev"), ("/proc", "proc"), (str(WORK), "var/tmp")]:
        run("mount", "--rbind", folder, ROOT / target)


class Node:
    name = "node"

    def __init__(self) -> None:
        options = {
            "-accel": "tcg",
            "-cpu": "Westmere",
            "-smp": "2",
            "-m": "8G",
            "-display": "none",
            "-serial": "file:/dev/stdout",
            "-kernel": "/vmlinuz",
            "-initrd": "/initrd.img",
            "-append": f"root=/dev/vda rw init=/node-init console=ttyS0 net.ifnames=0 quiet {FASTER}",
            "-drive": "file=/var/tmp/disk.img,format=raw,if=virtio,cache=unsafe",
            "-nic": "tap,ifname=node,script=no,downscript=no,model=virtio-net-pci",
            "-device": "virtio-rng-pci",
        }
        flags = [word for pair in options.items() for word in pair]
        self.machine = start(self.name, ["chroot", ROOT, "qemu-system-x86_64", "-nodefaults", *flags])
        until(self.is_ready, "the node is ready", TIMEOUT_S, pause_s=3)
        for volume in VOLUMES:
            self.attach(volume)
            is_attached = {"matchExpressions": [{"key": volume, "operator": "Exists"}]}
            spec = {
                "storageClassName": "local",
                "capacity": {"storage": "100Gi"},
                "accessModes": ["ReadWriteOnce"],
                "local": {"path": f"/{volume}"},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [is_attached]}},
            }
            create("PersistentVolume", volume, spec=spec)

    def is_ready(self) -> bool:
        if not self.machine.runs():
            raise Failed("the node's machine has exited")
        result = attempt("kubectl", "get", "-o", "json", "node", self.name)
        return result.returncode == 0 and is_ready(json.loads(result.stdout))

    def attach(self, volume: str) -> None:
        run("kubectl", "label", "node", self.name, f"{volume}=")

    def detach(self, volume: str) -> None:
        """A new pod that claims this volume then stays pending."""
        run("kubectl", "label", "node", self.name, f"{volume}-")
