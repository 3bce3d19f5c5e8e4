#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Six brokers in three racks, on small XFS volumes of unequal size and under load, heal themselves.

usage: healing.py FOLDER      FOLDER has `ottla`

First nothing may move: in a rolling restart, after a stop of all servers, and while a rack is away.
Then one broker dies for good, one is added, and other files fill a disk. Without a command, every
partition must regain three copies in three racks, and no disk may run out of space.

The topics include one with a retention floor, a compacted one, a tiered one, one with a named group
and one that is written with acks=1. No record may be lost or deleted early, and no deleted key may
return. Only the acks=1 records that a killed broker had not replicated yet may be missing.

Needs root, loop devices and mkfs.xfs; without them, the script exits with status 77.
"""

import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from healing_load import TIERED, Load
from healing_site import DELAY_S, Site, expect
from servers import Failed, isolation, until
from servers.local import Servers

DISKS_MB = {1: 400, 2: 340, 3: 460, 4: 360, 5: 500, 6: 380}


def outlast_the_delay() -> None:
    """The length of a fault, in which healing would act if it took the fault for a dead broker."""
    time.sleep(1.5 * DELAY_S)


def kill(site: Site, load: Load, *nodes: int) -> None:
    def kill_all() -> None:
        for node in nodes:
            site.servers.brokers[node].kill()

    load.during_kill(nodes, kill_all)


def nothing_moves(site: Site, load: Load) -> None:
    brokers = site.servers.brokers
    for broker in brokers.values():
        broker.terminate()
        broker.start()
        site.until_whole()
    expect(not site.moves(), "a rolling restart moves nothing")

    load.during_kill(brokers, site.servers.stop)
    outlast_the_delay()
    for server in [*site.servers.members.values(), brokers[1], brokers[2], brokers[3]]:
        server.start()
    site.until_healing_says("over a third of the brokers are down")
    outlast_the_delay()
    for node in (4, 5):
        brokers[node].start()
    site.until_healing_says("broker 6 is down, and is due to be replaced")
    brokers[6].start()
    site.until_whole()
    expect(not site.moves(), "a stop of all servers moves nothing, although they return one by one")

    kill(site, load, 1, 4)
    site.until_healing_says(f"no broker of rack {site.racks[1]} is running")
    outlast_the_delay()
    brokers[1].start()
    site.until_healing_says("broker 4 is down, and is due to be replaced")
    brokers[4].start()
    site.until_whole()
    expect(not site.moves(), "a rack that is away moves nothing")


def replace_and_add(site: Site, load: Load) -> int:
    """Returns the broker that has died: the controller."""
    [cluster] = site.ottla("cluster describe") or []
    dead: int = cluster["controller"]
    held = site.counts()[dead]
    kill(site, load, dead)
    site.until_whole()
    expect(len(site.moves()) == held, f"each of the {held} replicas of the dead broker moves once")

    site.add_broker(7, site.racks[dead], 320)
    share = len(site.partitions()) // 2
    until(lambda: site.counts()[7] == share, "the new broker has its share", 180, 0.5)
    site.until_whole()
    expect(len(site.moves()) == held + share, f"the new broker gets {share} replicas")
    return dead


def fill_disk(site: Site, node: int) -> None:
    """Other files grow in steps, until they and the broker's first logs would not fit together."""
    folder = Path(site.servers.brokers[node].folder)
    total, _, free_at_first = shutil.disk_usage(folder)
    size = 0

    def used_share() -> float:
        """Segments that the bucket has are no reason for a move."""
        return site.used_share(node, without_topic=TIERED)

    with (folder / "ballast").open("wb") as ballast:
        while size <= free_at_first:
            step = min(max(1, int((0.83 - used_share()) * total)), free_at_first + 1 - size)
            os.posix_fallocate(ballast.fileno(), size, step)
            size += step
            until(lambda: used_share() <= 0.81, "the disk is relieved", 120)
    site.until_whole()


def run(site: Site) -> None:
    site.ensemble.start()
    for node, disk_mb in DISKS_MB.items():
        site.add_broker(node, "abc"[(node - 1) % 3], disk_mb)
    until(lambda: site.ottla("cluster health --brokers 6"), "all brokers are registered")
    load = Load(site)
    load.create_topics()
    load.check_records()
    site.until_whole()
    load.thread.start()
    nothing_moves(site, load)
    dead = replace_and_add(site, load)
    fill_disk(site, 4 if site.racks[dead] == site.racks[2] else 2)
    load.stopping.set()
    load.thread.join()
    load.check_records()
    load.check_that_the_features_were_at_work()
    moves = site.moves()
    expect(len(set(moves)) == len(moves), f"none of {len(moves)} moves is repeated")
    expect(load.fullest < 0.9, f"no disk was nearly full: {load.fullest:.0%} at most")
    complaints = site.logged("panicked|No space|directory is full|reverted the move")
    expect(not complaints, f"no server has lacked space or reverted a move {complaints[:3] or ''}")


def main() -> None:
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    if len(sys.argv) == 2:
        has_disks = shutil.which("mkfs.xfs") and Path("/dev/loop-control").exists()
        if not isolation.is_possible() or not has_disks:
            print("skipped: needs root, namespaces, loop devices and mkfs.xfs")
            sys.exit(77)
        with tempfile.TemporaryDirectory() as base:
            command = [*isolation.UNSHARE, sys.executable, *sys.argv, base]
            sys.exit(subprocess.run(command, check=False).returncode)
    isolation.prepare()
    with Servers(os.path.realpath(f"{sys.argv[1]}/ottla"), sys.argv[2]) as servers:
        site = Site(servers)
        try:
            run(site)
        except Failed as failed:
            print(*site.logged("mover")[-30:], site.ottla("cluster status"), sep="\n")
            sys.exit(f"failed: {failed}")
    print("healing: 6 passed, 0 failed")


if __name__ == "__main__":
    main()
