"""Power cuts, and disks that fail, block or are full."""

import os
import random
import time

from servers import Failed, until
from servers.cluster import NODES
from servers.power_cut import fill

from . import processes


def process_at(cluster, place):
    kind, node = place
    return (cluster.brokers if kind == "broker" else cluster.members)[node]


def cut(cluster, places):
    """Cuts the power of processes, so that they lose everything they have not flushed. Two things prove the
    cut: a write fails afterwards, and bytes that were written just before it without a flush are gone. (The
    empty file may remain, if a concurrent flush made its name durable.)"""
    canaries = []
    for place in places:
        process_at(cluster, place).pause()
        # Use a new name each time: ext4 flushes a file that replaces existing content.
        name = f"never-flushed-{random.getrandbits(32):x}"
        canaries.append(os.path.join(cluster.disks[place].mount_point, name))
        with open(canaries[-1], "w") as canary:
            canary.write("to be gone")
    for place in places:
        cluster.disks[place].cut()
        if not cluster.disks[place].is_off():
            raise Failed(f"the power of {place} was not cut: its disk still accepts writes")
    for place in places:
        process_at(cluster, place).kill()
    for place in places:
        cluster.disks[place].restore()
    for canary in canaries:
        if os.path.exists(canary) and os.path.getsize(canary) > 0:
            raise Failed(f"{canary} survived the power cut, though it was never flushed")


def power(cluster):
    """Power cut of the broker that leads partition 0"""
    old = cluster.leader()
    cut(cluster, [("broker", old)])
    took = processes.new_leader(cluster, old)
    cluster.brokers[old].start()
    return took


def power_all(cluster):
    """Power cut of all brokers and coordinators at the same time"""
    places = [(kind, node) for kind in ("broker", "coordinator") for node in NODES]
    cut(cluster, places)
    for place in places:
        process_at(cluster, place).start()


def last_in_sync(cluster):
    """Both followers are killed one after the other, then the power of the leader is cut"""
    old = cluster.leader()
    for follower in cluster.others(old):
        cluster.brokers[follower].kill()
        cluster.harmed.add(follower)
        until(lambda: all(follower not in each["isr"] for each in cluster.partitions()),
              f"broker {follower} is out of every ISR")
    cut(cluster, [("broker", old)])
    starts = list(NODES)
    random.shuffle(starts)
    for node in starts:
        cluster.brokers[node].start()
        time.sleep(random.uniform(0, 1))


def disk_error(cluster):
    """Every write to the leader's disk fails"""
    old = cluster.leader()
    broker, disk = cluster.brokers[old], cluster.disks["broker", old]
    disk.cut()
    if not disk.is_off():
        raise Failed("the disk still accepts writes")
    took = processes.new_leader(cluster, old)
    if broker.runs():
        broker.kill()
    disk.restore()
    broker.start()
    return took


def slow_disk(cluster):
    """Writes to the leader's disk block for a few seconds"""
    disk = cluster.disks["broker", cluster.leader()]
    disk.freeze()
    try:
        time.sleep(random.uniform(2, 5))
    finally:
        disk.thaw()


def disk_full(cluster):
    """The leader's disk is full for a few seconds"""
    old = cluster.leader()
    ballast = os.path.join(cluster.disks["broker", old].mount_point, "ballast")
    fill(ballast)
    time.sleep(random.uniform(2, 4))
    os.remove(ballast)
    if not cluster.brokers[old].runs():
        cluster.brokers[old].start()
