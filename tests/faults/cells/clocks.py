"""Clocks that jump."""

import random
import time

from servers import until
from servers.cluster import NODES

from . import processes

# Long enough for retention by age, which is checked every second.
AHEAD_S = 10


def logged(cluster, words):
    """How many lines of the servers' logs have these words."""
    with open(cluster.log_path, errors="replace") as log:
        return sum(words in line for line in log)


def shift(cluster, place, to, words):
    before = logged(cluster, words)
    cluster.network.shift(place, to)
    until(lambda: logged(cluster, words) > before, f"the broker logs that its {words}")


def ahead(cluster):
    """The clock of a broker is ten days ahead for ten seconds, which is longer than the retention time"""
    place = "broker", random.choice(NODES)
    shift(cluster, place, "+10d", "clock has jumped")
    time.sleep(AHEAD_S)
    shift(cluster, place, "+0", "clock is trusted again")


def behind(cluster):
    """The clock of the leader is two hours behind, until other brokers lead its partitions"""
    old = cluster.leader()
    cluster.network.shift(("broker", old), "-2h")
    took = processes.new_leader(cluster, old)
    cluster.network.shift(("broker", old), "+0")
    return took
