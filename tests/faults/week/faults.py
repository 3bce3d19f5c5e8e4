"""What goes wrong. A fault is a context manager: it is in force inside, and repaired afterwards. Each leaves a healthy
majority of the brokers and of the coordinators. Its docstring is its line in the table of pauses."""

import contextlib
import dataclasses
import functools
import os
import selectors
import shutil
import signal
import socket
import struct
import subprocess
import threading
import time

from servers import Failed, isolation, power_cut

from .clients import STEADY, Application
from .site import BROKERS

ROOT, STRACE = "root, util-linux and iproute2", "strace, and the right to attach it"
FAULTS = {}


@dataclasses.dataclass
class Fault:
    inject: object
    text: str
    needs: str
    # Whether answers may take longer than the usual clients wait. Such a fault runs on a cluster with other clients.
    needs_patient_clients: bool

    def is_possible(self):
        return {None: lambda: True, ROOT: isolation.is_possible, STRACE: can_trace}[self.needs]()


def fault(needs=None, needs_patient_clients=False):
    def register(function):
        name = function.__name__.replace("_", "-")
        FAULTS[name] = Fault(contextlib.contextmanager(function), function.__doc__, needs, needs_patient_clients)

    return register


def attach(pid, *options):
    """Returns strace once it has attached to all threads, or `None` if it cannot."""
    tracer = subprocess.Popen(["strace", "-f", "-o", os.devnull, *options, "-p", str(pid)], stderr=subprocess.PIPE, text=True,
                              env={**os.environ, "LC_ALL": "C"})
    if "attached" not in tracer.stderr.readline():
        tracer.kill()
        tracer.wait()
        return None
    # It reports each new thread, and would stop at a full pipe.
    threading.Thread(target=tracer.stderr.read, daemon=True).start()
    return tracer


@functools.cache
def can_trace():
    if not shutil.which("strace"):
        return False
    with subprocess.Popen(["sleep", "600"]) as sleeper:
        tracer = attach(sleeper.pid)
        sleeper.kill()
    return tracer is not None and tracer.wait() is not None


def a_leader(site, chance):
    """Claims a broker that leads a partition of the steady producer."""
    def choose():
        leaders = sorted({partition["leader"] for partition in site.partitions(STEADY)} & set(BROKERS))
        return [site.brokers[chance.choice(leaders)]] if leaders else []

    return site.claim(choose)


def controller(site):
    node = site.insist("cluster", "describe")[0]["controller"]
    return [broker] if (broker := site.brokers.get(node)) else []


@contextlib.contextmanager
def killed(site, server):
    site.announce(f"killing {server.name}")
    server.kill()
    yield
    server.start()


@contextlib.contextmanager
def frozen(site, server):
    site.announce(f"suspending {server.name}")
    server.signal(signal.SIGSTOP)
    yield
    server.signal(signal.SIGCONT)


@contextlib.contextmanager
def cut_off(site, server):
    site.announce(f"cutting off {server.name}")
    isolation.cut(server.number)
    if server.page("/health") is not None:
        raise Failed(f"{server.name} answers although it is cut off")
    yield
    isolation.reconnect(server.number)


@contextlib.contextmanager
def slow_syncs(site, server, seconds):
    site.announce(f"delaying the syncs of {server.name} by {seconds} s")
    calls = "fsync,fdatasync,syncfs"
    tracer = attach(server.process.pid, "-e", f"trace={calls}", "-e", f"inject={calls}:delay_enter={seconds}s")
    if tracer is None:
        raise Failed(f"strace cannot attach to {server.name}")
    try:
        yield
    finally:
        tracer.kill()
        tracer.wait()


@fault()
def kill_broker(site, chance):
    """a broker is killed"""
    with a_leader(site, chance) as [broker], killed(site, broker):
        yield


@fault()
def kill_controller(site, _chance):
    """the controller is killed"""
    with site.claim(lambda: controller(site)) as [broker], killed(site, broker):
        yield


@fault()
def lose_broker(site, chance):
    """a broker is lost with its disk"""
    with a_leader(site, chance) as [broker], killed(site, broker):
        yield
        broker.wipe()
        site.configure_broker(broker)


@fault()
def kill_all(site, chance):
    """all servers are killed, and one broker does not return"""
    with site.claim(site.servers) as servers:
        lost = site.brokers[chance.choice(BROKERS)]
        site.announce(f"killing all servers; {lost.name} stays down")
        # The coordinators come first, so that they notice nothing.
        for server in servers:
            server.kill()
        others = [server for server in servers if server is not lost]
        for server in others:
            server.start()
        servers[:] = [lost]
        site.release(others)
        yield
        lost.start()


@fault()
def freeze_broker(site, chance):
    """a broker freezes"""
    with a_leader(site, chance) as [broker], frozen(site, broker):
        yield


@fault(ROOT)
def cut_broker(site, chance):
    """a broker is cut off from the network"""
    with a_leader(site, chance) as [broker], cut_off(site, broker):
        yield


@fault(STRACE)
def slow_disk(site, chance):
    """a broker's syncs take 2 s"""
    with a_leader(site, chance) as [broker], slow_syncs(site, broker, 2):
        yield


@fault(STRACE)
def hung_disk(site, chance):
    """a broker's syncs hang"""
    with a_leader(site, chance) as [broker], slow_syncs(site, broker, 3600):
        yield


class Filler(Application):
    """Keeps a disk full, also when the broker frees space."""

    def __init__(self, site, folder):
        super().__init__(site, "the filler")
        self.folder, self.count = os.path.join(folder, "filler"), 0
        os.mkdir(self.folder)

    def step(self):
        self.count += 1
        power_cut.fill(os.path.join(self.folder, str(self.count)))
        time.sleep(0.1)


@fault(ROOT)
def full_disk(site, chance):
    """a broker's disk is full"""
    with a_leader(site, chance) as [broker]:
        site.announce(f"filling the disk of {broker.name}")
        size, used, _ = shutil.disk_usage(broker.folder)
        isolation.resize(broker.folder, used + (64 << 20))
        filler = Filler(site, broker.folder)
        filler.step()
        filler.start()
        # Appends succeed until the last page of their file is full.
        site.until(lambda: "full" in (broker.page("/health") or ""), f"the /health of {broker.name} names its full disk")
        yield
        filler.stopping.set()
        filler.thread.join()
        shutil.rmtree(filler.folder)
        isolation.resize(broker.folder, size)


class Crowd(Application):
    """Wave after wave of producers whose large requests arrive side by side. Together they exceed the memory for
    requests eight times. Their topic does not exist."""

    COUNT, SIZE, PIECE = 600, 900_000, 60_000

    def __init__(self, site, broker):
        super().__init__(site, "the crowd")
        self.port = broker.port
        header = struct.pack(">hhih5s", 0, 3, 0, 5, b"crowd")
        produce = struct.pack(">hhiih7siii", -1, 1, 1000, 1, 7, b"nowhere", 1, 0, self.SIZE)
        self.request = memoryview(struct.pack(">i", len(header + produce) + self.SIZE) + header + produce + bytes(self.SIZE))

    def step(self):
        deadline = time.monotonic() + 2 * self.site.limit_s
        with contextlib.ExitStack() as stack:
            waiting, unsent = stack.enter_context(selectors.DefaultSelector()), {}
            for _ in range(self.COUNT):
                connection = stack.enter_context(socket.create_connection(("127.0.0.1", self.port)))
                connection.setblocking(False)
                waiting.register(connection, selectors.EVENT_READ)
                unsent[connection] = self.request
            answered = 0
            while waiting.get_map():
                if time.monotonic() > deadline:
                    raise Failed(f"{len(waiting.get_map())} of {self.COUNT} requests got no answer")
                for connection, rest in unsent.items():
                    with contextlib.suppress(OSError):
                        unsent[connection] = rest and rest[connection.send(rest[:self.PIECE]):]
                time.sleep(0.05)
                for key, _ in waiting.select(0):
                    waiting.unregister(key.fileobj)
                    with contextlib.suppress(OSError):
                        answered += bool(key.fileobj.recv(1))
        self.site.note(f"{answered} of the crowd's {self.COUNT} requests were answered")
        # A broker closes a connection that sends too slowly, and a busy machine may have some of those.
        if answered < self.COUNT / 2:
            raise Failed(f"the broker closed {self.COUNT - answered} of {self.COUNT} connections without an answer")
        self.stopping.wait(4)


@fault()
def crowd(site, chance):
    """600 clients send 0.9 MB each to one broker, beside 300 idle ones"""
    with a_leader(site, chance) as [broker], contextlib.ExitStack() as idle:
        site.announce(f"a crowd comes to {broker.name}")
        for _ in range(300):
            idle.enter_context(socket.create_connection(("127.0.0.1", broker.port)))
        clients = Crowd(site, broker).start()
        yield
        clients.stopping.set()
        clients.thread.join()
        if clients.failure:
            raise Failed(clients.failure)


@fault()
def kill_coordinator(site, _chance):
    """the coordinators' leader is killed"""
    with site.claim(site.leading_member) as [member], killed(site, member):
        yield


@fault()
def lose_coordinator(site, _chance):
    """the coordinators' leader is lost with its disk"""
    with site.claim(site.leading_member) as [member]:
        site.announce(f"killing {member.name} for good")
        member.kill()
        yield
        site.add_member()
        site.remove_member(member)


@fault()
def freeze_coordinator(site, _chance):
    """the coordinators' leader freezes"""
    with site.claim(site.leading_member) as [member], frozen(site, member):
        yield


@fault(ROOT)
def cut_coordinator(site, _chance):
    """the coordinators' leader is cut off from the network"""
    with site.claim(site.leading_member) as [member], cut_off(site, member):
        yield


@fault(STRACE)
def hung_coordinator(site, chance):
    """the syncs of the coordinator with the most brokers hang, and a broker is killed"""
    def busiest():
        rows = sorted(site.ottla("coordinator", "status") or [], key=lambda row: row["connections"])
        return [member for row in rows[-1:] if (member := site.members.get(int(row["member"])))]

    with site.claim(busiest) as [member], a_leader(site, chance) as [broker]:
        with slow_syncs(site, member, 3600), killed(site, broker):
            yield


@fault()
def bucket_down(site, chance):
    """the bucket is unreachable, and a broker is killed"""
    with a_leader(site, chance) as [broker]:
        os.rename(site.bucket, f"{site.bucket}-away")
        with killed(site, broker):
            yield
        os.rename(f"{site.bucket}-away", site.bucket)
