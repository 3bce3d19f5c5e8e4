"""Faults that make servers slow but leave them alive: slow disks, and short pauses that repeat. Unlike those of `faults`,
they may hit every server at once. The cluster may then be slow too, but it must not stop."""

import contextlib
import random
import re
import signal
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager

from servers import Failed

from .clients import Application
from .faults import STRACE, a_leader, fault, killed, slow_syncs
from .site import Server, Site
from .witness import gauges, leader, witness_of

SYNC_MIN_S, SYNC_MAX_S = 0.4, 5.0
# A pause outlasts an election timeout, but no session.
PAUSE_S, BETWEEN_PAUSES_S = (0.5, 1.5), (1.5, 3.5)
# Longer than three times `log.dir.stall.timeout.ms`, after which a replica on a slow disk may take over.
DURATION_MIN_S = 20

# Claims the servers of one pause.
Victims = Callable[[], AbstractContextManager[Sequence[Server]]]


@contextlib.contextmanager
def endured(site: Site, chance: random.Random, cause: AbstractContextManager[None]) -> Iterator[None]:
    """Keeps up the cause until a dead client's session has ended. Afterwards every server must recover."""
    with witness_of(site) as witness, cause:
        witness.end_holder(chance)
        witness.start()
        # The witness has its own deadlines.
        while not witness.failure and not (witness.is_lock_free and time.monotonic() - witness.died_at > DURATION_MIN_S):
            time.sleep(0.1)
        if not witness.failure:
            yield
        witness.finish()
    until_recovered(site)


def until_recovered(site: Site) -> None:
    """Covers what `ottla cluster health` does not: the coordinators, and warnings about disks."""
    complaints: list[str] = []

    def is_recovered() -> bool:
        complaints.clear()
        for server in site.servers():
            health = server.page("/health") or "no answer"
            if server.should_run and (not health.startswith("ok\n") or re.search(r"stall|slow|syncs", health)):
                complaints.append(f"{server.name} says {health!r}")
        complaints.extend(f"{member.name} has no leader" for member in list(site.members.values())
                          if member.should_run and not gauges(member).get("knows_leader"))
        return not complaints

    try:
        site.note(f"every server has recovered after {site.until(is_recovered, 'every server has recovered'):.1f} s")
    except Failed as failed:
        raise Failed(f"{failed}: {', '.join(complaints)}") from None


@contextlib.contextmanager
def delayed(site: Site, sync_times_s: Mapping[Server, float]) -> Iterator[None]:
    site.sync_s = max(sync_times_s.values())
    with contextlib.ExitStack() as tracers:
        for server, seconds in sync_times_s.items():
            tracers.enter_context(slow_syncs(site, server, seconds))
        yield
    # Writes that still wait must not be held to the shorter limit for the time that has passed.
    site.disturbed_at = max(site.disturbed_at, time.monotonic())
    site.sync_s = 0


class Pauser(Application):
    """Suspends servers again and again."""

    def __init__(self, site: Site, victims: Victims, chance: random.Random) -> None:
        super().__init__(site, "the pauser")
        self.victims, self.chance = victims, random.Random(chance.random())

    def step(self) -> None:
        pause_s = self.chance.uniform(*PAUSE_S)
        with self.victims() as servers:
            self.site.note(f"suspending {', '.join(server.name for server in servers)} for {pause_s:.1f} s")
            for server in servers:
                server.signal(signal.SIGSTOP)
            time.sleep(pause_s)
            for server in servers:
                server.signal(signal.SIGCONT)
        self.stopping.wait(self.chance.uniform(*BETWEEN_PAUSES_S))


@contextlib.contextmanager
def paused(site: Site, chance: random.Random, groups: Sequence[Victims]) -> Iterator[None]:
    """Each group pauses at times of its own."""
    site.announce("beginning short pauses")
    pausers = [Pauser(site, victims, chance).start() for victims in groups]
    yield
    for pauser in pausers:
        pauser.stopping.set()
    for pauser in pausers:
        pauser.thread.join()
        if pauser.failure:
            raise Failed(pauser.failure)


def already_claimed(servers: Sequence[Server]) -> Victims:
    return lambda: contextlib.nullcontext(servers)


def some_servers(site: Site, chance: random.Random) -> list[Server]:
    servers: list[Server] = chance.sample(site.servers(), chance.randint(1, 4))
    return servers


def random_sync_times(servers: Sequence[Server], chance: random.Random) -> dict[Server, float]:
    return {server: round(chance.uniform(SYNC_MIN_S, SYNC_MAX_S), 1) for server in servers}


@fault(STRACE, needs_patient_clients=True)
def slow_some(site: Site, chance: random.Random) -> Iterator[None]:
    """the syncs of one to four servers take 0.4 to 5 s"""
    with site.claim(lambda: some_servers(site, chance)) as servers:
        with endured(site, chance, delayed(site, random_sync_times(servers, chance))):
            yield


@fault(STRACE, needs_patient_clients=True)
def slow_all(site: Site, chance: random.Random) -> Iterator[None]:
    """the syncs of all servers take 0.4 to 5 s, each server's differently"""
    with site.claim(site.servers) as servers, endured(site, chance, delayed(site, random_sync_times(servers, chance))):
        yield


@fault(STRACE, needs_patient_clients=True)
def slow_all_5s(site: Site, chance: random.Random) -> Iterator[None]:
    """the syncs of all servers take 5 s"""
    with site.claim(site.servers) as servers, endured(site, chance, delayed(site, dict.fromkeys(servers, SYNC_MAX_S))):
        yield


@fault(STRACE, needs_patient_clients=True)
def slow_coordinators(site: Site, chance: random.Random) -> Iterator[None]:
    """the syncs of the coordinators' leader take 1 s, the others' 0.4 s, and a broker is killed"""
    @contextlib.contextmanager
    def cause(sync_times_s: Mapping[Server, float], broker: Server) -> Iterator[None]:
        with delayed(site, sync_times_s):
            # The broker dies before, during or after a handover.
            time.sleep(chance.uniform(0, 10))
            with killed(site, broker):
                yield

    with site.claim(lambda: leader(site)) as [first], a_leader(site, chance) as [broker]:
        with site.claim(lambda: [member for member in site.members.values() if member is not first]) as others:
            with endured(site, chance, cause({first: 1.0, **dict.fromkeys(others, SYNC_MIN_S)}, broker)):
                yield


@fault()
def pause_leader(site: Site, chance: random.Random) -> Iterator[None]:
    """each new leader of the coordinators pauses for 0.5 to 1.5 s, every few seconds"""
    with endured(site, chance, paused(site, chance, [lambda: site.claim(lambda: leader(site))])):
        yield


@fault()
def pause_some(site: Site, chance: random.Random) -> Iterator[None]:
    """one to four servers pause for 0.5 to 1.5 s, every few seconds, each at its own times"""
    with site.claim(lambda: some_servers(site, chance)) as servers:
        with endured(site, chance, paused(site, chance, [already_claimed([server]) for server in servers])):
            yield


@fault()
def pause_all(site: Site, chance: random.Random) -> Iterator[None]:
    """all servers pause together for 0.5 to 1.5 s, every few seconds"""
    with site.claim(site.servers) as servers, endured(site, chance, paused(site, chance, [already_claimed(servers)])):
        yield
