"""Clocks that jump."""

import random
import time

from servers import until
from servers.cluster import NODES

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
