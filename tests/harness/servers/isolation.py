"""A loopback interface and mounts that belong to one process and its children, and vanish with them. Needs root.

Each server runs as a user ID of its own, so that a routing rule can drop all that it sends."""

import functools
import os
import shutil
import subprocess

from .power_cut import run

# The prefix of a command that gets the namespaces.
UNSHARE = ["unshare", "--net", "--mount"]
FIRST_UID = 61000


def as_user(number):
    """The prefix of a command that `cut(number)` cuts off. It keeps root's access to files."""
    return ["setpriv", f"--reuid={FIRST_UID + number}", "--inh-caps=+dac_override", "--ambient-caps=+dac_override"]


def rule(number):
    return ["pref", "10", "uidrange", f"{FIRST_UID + number}-{FIRST_UID + number}", "blackhole"]


# By default the rule for local addresses comes before all others.
PREPARATION = [["ip", "link", "set", "lo", "up"], ["ip", "rule", "add", "pref", "100", "lookup", "local"],
               ["ip", "rule", "delete", "pref", "0"]]


@functools.cache
def is_possible():
    if os.geteuid() != 0 or not all(map(shutil.which, ["unshare", "setpriv", "ip", "mount"])):
        return False
    steps = [*PREPARATION, ["ip", "rule", "add", *rule(0)], [*as_user(0), "true"], ["mount", "-t", "tmpfs", "none", "/tmp"]]
    return subprocess.run([*UNSHARE, "sh", "-c", " && ".join(map(" ".join, steps))], capture_output=True).returncode == 0


def prepare():
    """Must be called first, by a process that was started with `UNSHARE`."""
    for kind in ("net", "mnt"):
        assert os.readlink(f"/proc/self/ns/{kind}") != os.readlink(f"/proc/{os.getppid()}/ns/{kind}"), "not isolated"
    for command in PREPARATION:
        run(*command)


def cut(number):
    run("ip", "rule", "add", *rule(number))


def reconnect(number):
    run("ip", "rule", "delete", *rule(number))


def mount_memory(folder, number):
    """Makes the folder a file system in memory that belongs to `as_user(number)`."""
    run("mount", "-t", "tmpfs", "-o", f"size=2g,mode=755,uid={FIRST_UID + number}", "none", folder)


def resize(folder, size):
    run("mount", "-o", f"remount,size={size}", folder)
