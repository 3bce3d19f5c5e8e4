"""Clocks that jump."""

import random
import time

from servers import until
from servers.cluster import NODES

from . import processes

# Long enough for retention by age, which is checked every second.
AHEAD_S = 10


def jumps(cluster):
    """The number of clock jumps in the servers' logs."""
    with open(cluster.log_path, errors="replace") as log:
        return sum("clock has jumped" in line for line in log)


def ahead(cluster):
    """The clock of a broker is ten days ahead for ten seconds, which is longer than the retention time"""
    place, before = ("broker", random.choice(NODES)), jumps(cluster)
    cluster.network.shift(place, "+10d")
    until(lambda: jumps(cluster) > before, "the broker has noticed the jump")
    time.sleep(AHEAD_S)
    cluster.network.shift(place, "+0")


def behind(cluster):
    """The clock of the leader is two hours behind, until other brokers lead its partitions"""
    old = cluster.leader()
    cluster.network.shift(("broker", old), "-2h")
    took = processes.new_leader(cluster, old)
    cluster.network.shift(("broker", old), "+0")
    return took
