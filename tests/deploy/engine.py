"""As much of a container engine as container.py needs, made of Linux namespaces.

The image is the folder `base`, or else this machine's /usr, with `ottla` and what deploy/container/prepare-image adds in
an overlay; user, working folder and entry point are the Containerfile's. Each container has its own root, processes, host name and address on a
bridge. The calling process is the host. It must have a network and mounts of its own, so nothing reaches another machine.
"""

import contextlib
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import threading
from pathlib import Path

from servers import Failed, until

DEPLOY = Path(__file__).resolve().parents[2] / "deploy" / "container"
TIMEOUT_S = 120
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

# Runs as the first process of a container. Arguments: root, program ottla, host name, user, working folder, command.
ENTER = """
set -e
root=$1 ottla=$2 user=$4 folder=$5
echo "$3" >/proc/sys/kernel/hostname
shift 5
mount --bind -o ro "$ottla" "$root/usr/local/bin/ottla"
for device in null urandom; do mount --bind /dev/$device "$root/dev/$device"; done
mount -t proc proc "$root/proc"
exec chroot --userspec "$user" "$root" env -C "$folder" "$@"
"""


def ip(line):
    subprocess.run(["ip", *line.split()], check=True, capture_output=True)


def mount_usr(root, *lower):
    """Mounts the /usr of a root. Its changes go to the folder beside it that this returns."""
    upper, work = Path(f"{root}.usr/upper"), Path(f"{root}.usr/work")
    upper.mkdir(parents=True)
    work.mkdir()
    options = f"lowerdir={':'.join(map(str, lower))},upperdir={upper},workdir={work}"
    subprocess.run(["mount", "-t", "overlay", "-o", options, "overlay", root / "usr"], check=True)
    return upper


def instruction(name):
    """The argument of the last such instruction in the Containerfile."""
    return re.findall(rf"^{name} (.*)$", (DEPLOY / "Containerfile").read_text(), re.M)[-1]


class Engine:
    def __init__(self, folder, ottla, base=None):
        self.folder, self.ottla, self.containers, self.count = Path(folder), ottla, [], 0
        for place in (folder, "/run"):
            subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", place], check=True)
        for line in ("link set lo up", "link add name br0 type bridge", "address add 192.0.2.1/24 dev br0", "link set br0 up"):
            ip(line)
        self.image = self.folder / "image"
        for name in ("usr", "dev", "proc", "etc", "tmp"):
            (self.image / name).mkdir(parents=True)
        (self.image / "tmp").chmod(0o1777)
        for name in ("bin", "sbin", "lib", "lib64"):
            (self.image / name).symlink_to(f"usr/{name}")
        if base:
            subprocess.run(["cp", "-a", f"{base}/etc", self.image], check=True)
        usr = f"{base or ''}/usr"
        # A layer that hides the programs which this machine has installed for itself.
        mask = self.folder / "mask"
        (mask / "local/bin").mkdir(parents=True)
        os.setxattr(mask / "local/bin", "trusted.overlay.opaque", b"y")
        self.layers = [mount_usr(self.image, mask, usr), mask, usr]
        for name in ("usr/local/bin/ottla", "dev/null", "dev/urandom"):
            (self.image / name).touch()
        (self.image / "etc/nsswitch.conf").write_text("hosts: files\n")
        script = (DEPLOY / "prepare-image").read_text()
        subprocess.run(self.enter(self.image, "build", "0:0", "/", ["sh", "-c", script]), check=True, env={"PATH": PATH})
        subprocess.run(["umount", self.image / "usr"], check=True)

    def enter(self, root, name, user, folder, command):
        unshare = ["unshare", "--mount", "--uts", "--pid", "--fork", "--kill-child"]
        return [*unshare, "sh", "-c", ENTER, "sh", str(root), self.ottla, name, user, folder, *command]

    def create(self, name, environment=None, command=(), ports=""):
        self.count += 1
        container = Container(self, self.count, name, environment or {}, command, ports)
        self.containers.append(container)
        hosts = "".join(f"{each.address} {each.name}\n" for each in self.containers)
        for each in self.containers:
            each.write("/etc/hosts", f"127.0.0.1 localhost\n{hosts}")
        return container

    def remove_all(self):
        while self.containers:
            self.containers.pop().remove()


class Container:
    def __init__(self, engine, number, name, environment, command, ports):
        self.engine, self.name, self.command = engine, name, command
        self.environment = {"PATH": PATH, "HOSTNAME": name, **dict([instruction("ENV").split("=")]), **environment}
        self.network, self.address = f"c{number}", f"192.0.2.{number + 1}"
        self.root, self.log_file, self.process = engine.folder / self.network, engine.folder / f"{number}.log", None
        subprocess.run(["cp", "-a", engine.image, self.root], check=True)
        mount_usr(self.root, *engine.layers)
        ip(f"netns add {self.network}")
        ip(f"link add name {self.network} type veth peer name eth0 netns {self.network}")
        ip(f"link set {self.network} master br0 up")
        for line in ("link set lo up", f"address add {self.address}/24 dev eth0", "link set eth0 up"):
            ip(f"-n {self.network} {line}")
        self.published = [Forwarder(int(pair.split(":")[0]), (self.address, int(pair.split(":")[1]))) for pair in ports.split()]

    def path(self, inside):
        return self.root / inside.lstrip("/")

    def write(self, inside, text):
        """Writes a file that anyone may read and run. It appears whole."""
        path = self.path(inside)
        path.parent.mkdir(parents=True, exist_ok=True)
        draft = path.with_name(".draft")
        draft.write_text(text)
        draft.chmod(0o755)
        draft.rename(path)

    def line(self, command):
        entered = self.engine.enter(self.root, self.name, instruction("USER"), instruction("WORKDIR"), command)
        return ["nsenter", f"--net=/run/netns/{self.network}", *entered]

    def start(self):
        with open(self.log_file, "w") as log:
            line = self.line([*json.loads(instruction("ENTRYPOINT")), *self.command])
            self.process = subprocess.Popen(line, env=self.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        return self

    def exec(self, *command, text=""):
        """Runs a program with the container's files, variables and network."""
        return subprocess.run(self.line(command), env=self.environment, input=text, capture_output=True, text=True, timeout=TIMEOUT_S)

    def log(self):
        return self.log_file.read_text(errors="replace") if self.process else ""

    def until_logged(self, text):
        def is_logged():
            has_ended = self.process.poll() is not None
            if has_ended and text not in self.log():
                raise Failed(f"{self.name} exited with status {self.process.returncode} before it logged {text!r}")
            return text in self.log()

        until(is_logged, f"{self.name} logs {text!r}", TIMEOUT_S)

    def stop(self, how=signal.SIGTERM):
        """Signals the container's first process, and returns its exit status."""
        pid = self.process.pid
        os.kill(int(Path(f"/proc/{pid}/task/{pid}/children").read_text()), how)
        return self.process.wait(TIMEOUT_S)

    def remove(self):
        if self.process:
            self.process.kill()
            self.process.wait()
        for forwarder in self.published:
            forwarder.close()
        ip(f"link delete {self.network}")
        ip(f"netns delete {self.network}")
        subprocess.run(["umount", "--lazy", self.root / "usr"], check=True)
        # The other mounts below it exist only for the container's own processes.
        shutil.rmtree(self.root, ignore_errors=True)


class Forwarder:
    """A published port. The container sees connections from the bridge's address."""

    def __init__(self, port, target):
        self.listener, self.target = socket.create_server(("127.0.0.1", port)), target
        self.thread = threading.Thread(target=self.accept, daemon=True)
        self.thread.start()

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self.serve, args=[self.listener.accept()[0]], daemon=True).start()

    def serve(self, outer):
        with outer, contextlib.suppress(OSError), socket.create_connection(self.target) as inner:
            threading.Thread(target=self.copy, args=[inner, outer], daemon=True).start()
            self.copy(outer, inner)

    @staticmethod
    def copy(source, sink):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def close(self):
        self.listener.shutdown(socket.SHUT_RDWR)
        self.thread.join()
        self.listener.close()
