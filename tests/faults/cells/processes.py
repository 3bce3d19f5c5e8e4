"""Processes that are killed, suspended, or lose their data."""

import os
import random
import shutil
import signal
import time

from servers import Failed, until
from servers.cluster import NODES

PAUSE_MAX_S = 2.5


def new_leader(cluster, old):
    """Waits until another broker than `old` leads partition 0. Returns how long that took, in seconds."""
    cluster.harmed.add(old)

    def is_there():
        found = cluster.partitions()
        return bool(found) and found[0]["leader"] not in (None, old)

    return until(is_there, f"another broker than {old} leads partition 0")


def bring_back(*processes):
    for process in processes:
        process.kill()
    time.sleep(random.uniform(0, PAUSE_MAX_S))
    for process in processes:
        process.start()


def leader(cluster):
    """SIGKILL of the broker that leads partition 0"""
    old = cluster.leader()
    cluster.brokers[old].kill()
    took = new_leader(cluster, old)
    time.sleep(random.uniform(0, PAUSE_MAX_S))
    cluster.brokers[old].start()
    return took


def follower(cluster):
    """SIGKILL of a follower of partition 0"""
    bring_back(cluster.brokers[random.choice(cluster.others(cluster.leader()))])


def controller(cluster):
    """SIGKILL of the controller"""
    bring_back(cluster.brokers[cluster.controller()])


def both(cluster):
    """SIGKILL of the broker that leads partition 0 and of a coordinator"""
    bring_back(cluster.brokers[cluster.leader()], cluster.members[random.choice(NODES)])


def all_brokers(cluster):
    """SIGKILL of all brokers at the same time"""
    bring_back(*cluster.brokers.values())


def everything(cluster):
    """SIGKILL of all brokers and coordinators at the same time"""
    bring_back(*cluster.brokers.values(), *cluster.members.values())


def bounce(cluster):
    """SIGKILL of the broker that leads partition 0, with an immediate restart"""
    broker = cluster.brokers[cluster.leader()]
    broker.kill()
    broker.start()


def stand_still(cluster, node, until_then):
    """Suspends a broker until its session has expired and `until_then` has returned."""
    broker = cluster.brokers[node]
    broker.signal(signal.SIGSTOP)
    cluster.harmed.add(node)
    took = until_then()
    until(lambda: cluster.are_registered(2), f"the session of broker {node} has expired")
    time.sleep(random.uniform(0, 1))
    broker.signal(signal.SIGCONT)
    return took


def zombie(cluster):
    """The leader is suspended until its session has expired"""
    old = cluster.leader()
    return stand_still(cluster, old, lambda: new_leader(cluster, old))


def zombie_controller(cluster):
    """The controller is suspended until its session has expired, while topics are created and deleted"""
    old = cluster.controller()

    def another_works():
        until(lambda: cluster.controller() != old, "there is another controller")
        cluster.retry("topics", "create", "meanwhile", "--replication-factor", "2",
                          "--if-not-exists")
        cluster.retry("topics", "delete", "meanwhile")

    stand_still(cluster, old, another_works)


def rolling(cluster):
    """SIGTERM and restart of one broker after the other"""
    for node in NODES:
        cluster.brokers[node].terminate()
        cluster.brokers[node].start()
        cluster.heals()


def wipe(cluster):
    """SIGKILL of a broker, which restarts with an empty disk"""
    broker = cluster.brokers[random.choice(NODES)]
    broker.kill()
    shutil.rmtree(broker.folder)
    broker.start()


def wipe_member(cluster):
    """SIGKILL of a coordinator, which restarts with an empty disk"""
    node = random.choice(NODES)
    member = cluster.members[node]
    member.kill()
    shutil.rmtree(member.folder)
    member.start()
    until(lambda: votes(cluster, node), f"coordinator {node} has regained its vote")


def votes(cluster, node):
    found = cluster.ottla_of_members("coordinator", "members")
    mine = [member for member in found or [] if member["member"] == str(node)]
    return bool(mine) and mine[0]["role"] == "voter" and mine[0]["answers"]


def torn_tail(cluster):
    """SIGKILL of the leader, which restarts with garbage at the end of its logs, as after torn writes"""
    broker = cluster.brokers[cluster.leader()]
    broker.kill()
    torn = 0
    for folder in os.scandir(broker.folder):
        logs = sorted(name for name in os.listdir(folder) if name.endswith(".log")) \
            if folder.is_dir() and folder.name.startswith("faults-") else []
        if logs:
            with open(os.path.join(folder, logs[-1]), "ab") as log:
                log.write(random.randbytes(random.randint(1, 4096)))
            torn += 1
    if torn == 0:
        raise Failed(f"there are no logs in {broker.folder}")
    broker.start()
