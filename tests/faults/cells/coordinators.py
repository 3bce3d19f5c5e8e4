"""Coordinators without a majority."""

import random
import signal
import time

from servers import Failed, until
from servers.cluster import NODES


def age_of_metadata(cluster):
    """For how many seconds a broker has had no contact with the coordinators, or `None` if it has."""
    found = cluster.ottla("cluster", "status")
    return found[0]["metadata_age_seconds"] if found else None


def no_majority(cluster):
    """Two of three coordinators are killed or suspended for a minute (--outage)"""
    members = [cluster.members[node] for node in random.sample(NODES, 2)]
    dies = random.choice([True, False])
    for member in members:
        member.kill() if dies else member.pause()
    began = time.monotonic()
    until(lambda: age_of_metadata(cluster) is not None, "a broker reports that it has lost the coordinators")
    time.sleep(max(0, cluster.outage_s - (time.monotonic() - began)))
    if age_of_metadata(cluster) is None:
        raise Failed("the coordinators regained a majority too early")
    for member in members:
        member.start() if dies else member.signal(signal.SIGCONT)
    until(lambda: age_of_metadata(cluster) is None, "the brokers have reconnected to the coordinators")
