"""Checks the ensemble during a fault, as ZooKeeper's clients see it: a leader commits writes, and the session of a dead
client ends."""

import contextlib
import logging
import random
import re
import signal
import subprocess
import sys
import time
import uuid
from collections.abc import Callable, Iterator

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException
from kazoo.handlers.threading import KazooTimeoutError

from servers import Failed

from .clients import Application
from .site import Server, Site

# As long as a broker's session, and longer than the time between two repeated pauses.
SESSION_TIMEOUT_S = 6
# Kazoo waits for an answer or a connection for a part of its session timeout, and must outlast slow commits.
WITNESS_TIMEOUT_S = 120

logging.getLogger("kazoo").setLevel(logging.CRITICAL)


def gauges(member: Server) -> dict[str, float]:
    """A coordinator's metrics without their prefix; empty if it does not answer. Unlike commands, they need no session."""
    found = re.findall(r"^ottla_coordinator_(\w+) (\S+)$", member.page("/metrics") or "", re.MULTILINE)
    return {name: float(value) for name, value in found}


def leader(site: Site) -> list[Server]:
    """A list of the member that leads in the highest term; empty during an election."""
    terms = {member: own["term"] for member in list(site.members.values()) if (own := gauges(member)).get("leader")}
    return sorted(terms, key=lambda member: terms[member])[-1:]


def roles(site: Site) -> str:
    def role(own: dict[str, float]) -> str:
        if not own:
            return "does not answer"
        return f"{'leads' if own['leader'] else 'follows' if own['knows_leader'] else 'has no leader'} in term {own['term']:.0f}"

    return ", ".join(f"{member.name} {role(gauges(member))}" for member in list(site.members.values()))


class Witness(Application):
    """Writes a znode every few seconds, and looks for the ephemeral node of another client after each write."""

    def __init__(self, site: Site, client: KazooClient, holder: subprocess.Popen[bytes], lock: str) -> None:
        super().__init__(site, "the ZooKeeper client")
        self.client, self.holder, self.lock = client, holder, lock
        self.died_at, self.is_lock_free, self.longest_wait_s = 0.0, False, 0.0

    def end_holder(self, chance: random.Random) -> None:
        """Called when the fault is in force. A suspended client keeps its connection open, a killed one does not."""
        number = chance.choice([signal.SIGKILL, signal.SIGSTOP])
        self.holder.send_signal(number)
        self.died_at = time.monotonic()
        self.site.note(f"sent {number.name} to the holder of {self.lock}; {roles(self.site)}")

    def step(self) -> None:
        began = time.monotonic()
        self.insist(lambda left_s: self.client.set_async("/witness", b"").get(timeout=left_s), "committed no write")
        self.longest_wait_s = max(self.longest_wait_s, time.monotonic() - began)
        if not self.is_lock_free:
            self.check_lock()
        self.stopping.wait(2)

    def check_lock(self) -> None:
        waited_s = time.monotonic() - self.died_at
        if not self.insist(lambda left_s: self.client.exists_async(self.lock).get(timeout=left_s), "answered no read"):
            self.is_lock_free = True
            self.site.note(f"the dead client's session has ended within {time.monotonic() - self.died_at:.1f} s")
        elif waited_s > SESSION_TIMEOUT_S + self.site.limit_s:
            raise Failed(f"a dead client's session of {SESSION_TIMEOUT_S} s lives after {waited_s:.0f} s; {roles(self.site)}")

    def insist(self, request: Callable[[float], object], failure: str) -> object:
        """Repeats a request, which gets the time that is left, for as long as a write may wait."""
        deadline = time.monotonic() + self.site.limit_s
        while (left_s := deadline - time.monotonic()) > 0:
            # An operation may have replaced members.
            self.client.set_hosts(self.site.coordinators())
            with contextlib.suppress(KazooException, KazooTimeoutError):
                return request(left_s)
            time.sleep(0.2)
        raise Failed(f"the ensemble {failure} for {self.site.limit_s:.0f} s; {roles(self.site)}")

    def finish(self) -> None:
        """Waits for the current write."""
        self.stopping.set()
        self.thread.join()
        if self.failure:
            raise Failed(self.failure)
        self.site.note(f"a write to the ensemble waited for at most {self.longest_wait_s:.1f} s; {roles(self.site)}")


@contextlib.contextmanager
def witness_of(site: Site) -> Iterator[Witness]:
    """Opens both sessions. The cluster must still be healthy."""
    lock = f"/lock-{uuid.uuid4().hex[:8]}"
    holder = subprocess.Popen([sys.executable, "-m", "week.lock_holder", site.coordinators(), lock, str(SESSION_TIMEOUT_S)],
                              stdin=subprocess.PIPE, stdout=subprocess.DEVNULL)
    try:
        # By default kazoo doubles its wait between connection attempts, up to an hour.
        client = KazooClient(site.coordinators(), timeout=WITNESS_TIMEOUT_S, connection_retry={"max_tries": -1, "max_delay": 0.5})
        client.start(site.limit_s)
        client.ensure_path("/witness")
        site.until(lambda: client.exists(lock), f"a client holds {lock}", pause_s=0.05)
        yield Witness(site, client, holder, lock)
        client.stop()
        client.close()
    finally:
        holder.kill()
        holder.communicate()
