"""Networks whose links can be cut in either direction: one namespace for each node, on a common bridge.
Needs root and iproute2. Packets are dropped by nftables if installed, otherwise by blackhole routes. Without
these, all nodes share the loopback interface, where nothing can be cut."""

import contextlib
import itertools
import os
import shutil
import subprocess

from .ports import free_port

NUMBERS = {"coordinator": 10, "broker": 20}
ONE_AFTER_THE_OTHER = itertools.count()
HOST = ("host", 0)


def run(*command):
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


class Loopback:
    can_be_cut = False

    def __init__(self):
        self.ports = {}

    def address(self, kind, node, port):
        if (kind, node, port) not in self.ports:
            self.ports[kind, node, port] = free_port()
        return f"127.0.0.1:{self.ports[kind, node, port]}"

    def command(self, _place, command):
        return command

    def close(self):
        pass


class Namespaces:
    can_be_cut = True

    def __init__(self, places):
        self.subnet = f"10.{64 + os.getpid() // 250 % 60}.{os.getpid() % 250}"
        # The kernel takes a while to release a deleted name, so use a new one each time.
        self.name = f"o{os.getpid()}x{next(ONE_AFTER_THE_OTHER)}"
        self.has_nft = shutil.which("nft") is not None
        self.places = places
        # The bridge has a namespace too. In the host's, Docker's rules for forwarded packets would drop the nodes' traffic.
        self.switch = f"{self.name}-switch"
        run("ip", "netns", "add", self.switch)
        try:
            self.connect()
        except subprocess.CalledProcessError:
            self.close()
            raise

    def connect(self):
        """Creates the bridge, and plugs the host and a namespace for each place into it."""
        run("ip", "-n", self.switch, "link", "add", "br0", "up", "type", "bridge")
        self.plug_in(self.name, "host")
        run("ip", "address", "add", f"{self.subnet}.254/24", "dev", self.name)
        run("ip", "link", "set", self.name, "up")
        for place in self.places:
            space = self.space(place)
            run("ip", "netns", "add", space)
            self.plug_in("eth0", f"node{NUMBERS[place[0]] + place[1]}", "-n", space)
            run("ip", "-n", space, "address", "add", f"{self.ip(place)}/24", "dev", "eth0")
            run("ip", "-n", space, "link", "set", "eth0", "up")
            run("ip", "-n", space, "link", "set", "lo", "up")

    def plug_in(self, link, port, *where):
        """Connects a new link to a new port of the bridge. `where` are ip's options for the link's namespace."""
        run("ip", *where, "link", "add", link, "type", "veth", "peer", "name", port, "netns", self.switch)
        run("ip", "-n", self.switch, "link", "set", port, "master", "br0", "up")

    def space(self, place):
        return f"{self.name}-{place[0]}-{place[1]}"

    def ip(self, place):
        return f"{self.subnet}.{254 if place == HOST else NUMBERS[place[0]] + place[1]}"

    def address(self, kind, node, port):
        return f"{self.ip((kind, node))}:{port}"

    def command(self, place, command):
        return ["ip", "netns", "exec", self.space(place), *command]

    def drop(self, senders, receiver):
        """Drops all packets from the senders to the receiver."""
        space = self.space(receiver)
        if not self.has_nft:
            for sender in senders:
                where = [] if sender == HOST else ["-n", self.space(sender)]
                run("ip", *where, "route", "replace", "blackhole", f"{self.ip(receiver)}/32")
            return
        addresses = ", ".join(self.ip(sender) for sender in senders)
        rules = f"""add table ip faults
            add chain ip faults input {{ type filter hook input priority 0; }}
            add rule ip faults input ip saddr {{ {addresses} }} drop"""
        run("ip", "netns", "exec", space, "nft", rules)

    def cut(self, place, others):
        """Cuts the links between a place and others, in both directions."""
        self.drop(others, place)
        for other in others:
            if other != HOST:
                self.drop([place], other)

    def reset(self, place):
        """Resets every connection of a place, as a firewall that loses its state does: both ends get an error.
        Returns the number of connections."""
        broken = subprocess.run(self.command(place, ["ss", "-K", "-H", "-t", "state", "established"]),
                                capture_output=True, text=True, check=True)
        return len(broken.stdout.splitlines())

    def is_heard(self, sender, receiver, port):
        """Whether the sender can open a connection to the receiver's port."""
        target = f"/dev/tcp/{self.ip(receiver)}/{port}"
        tried = subprocess.run(
            self.command(sender, ["timeout", "1", "bash", "-c", f"exec 3<>{target}"]),
            stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        return tried.returncode == 0

    def heal(self):
        for place in self.places:
            space = self.space(place)
            subprocess.run(["ip", "netns", "exec", space, "nft", "delete table ip faults"]
                           if self.has_nft else
                           ["ip", "-n", space, "route", "flush", "type", "blackhole"],
                           stderr=subprocess.DEVNULL, check=False)
            if not self.has_nft:
                # Delete only this route: the host may have blackhole routes of its own.
                subprocess.run(["ip", "route", "delete", "blackhole", f"{self.ip(place)}/32"],
                               stderr=subprocess.DEVNULL, check=False)

    def close(self):
        self.heal()
        for place in self.places:
            subprocess.run(["ip", "netns", "delete", self.space(place)], check=False)
        subprocess.run(["ip", "link", "delete", self.name], check=False)
        subprocess.run(["ip", "netns", "delete", self.switch], check=False)


def best(places):
    """Network namespaces where possible, otherwise the loopback interface."""
    if os.geteuid() == 0 and shutil.which("ip") is not None:
        with contextlib.suppress(subprocess.CalledProcessError):
            return Namespaces(places)
    return Loopback()
