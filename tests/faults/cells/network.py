"""Network links that are cut."""

import random
import socket
import time

from servers.network import HOST

from servers import Failed, until
from servers.cluster import BROKER_PORT, CLIENT_PORT, NODES

from . import processes

MEMBERS = [("coordinator", node) for node in NODES]


def led_by(cluster, node):
    return [each for each in cluster.partitions() if each["leader"] == node]


def cut_followers(cluster):
    """The brokers are cut off from each other, so that a leader is alone in its ISRs; it is then killed"""
    old = cluster.leader()
    followers = [("broker", node) for node in cluster.others(old)]
    cluster.network.cut(("broker", old), followers)
    # Followers that reach each other would take over.
    cluster.network.cut(followers[0], followers[1:])
    for follower in followers:
        if cluster.network.is_heard(follower, ("broker", old), BROKER_PORT):
            raise Failed("the link between the leader and a follower still works")
    cluster.harmed.update(cluster.others(old))

    def is_alone():
        led = led_by(cluster, old)
        return bool(led) and all(each["isr"] == [old] for each in led)

    until(is_alone, "the leader is alone in its ISRs")
    time.sleep(random.uniform(0, 1))
    cluster.brokers[old].kill()
    cluster.network.heal()
    cluster.harmed.clear()
    took = processes.new_leader(cluster, old)
    cluster.brokers[old].start()
    return took


def cut_leader(cluster):
    """The leader is cut off from the other brokers until they lead its partitions; coordinators and clients reach it"""
    old = cluster.leader()
    cluster.network.cut(("broker", old), [("broker", node) for node in cluster.others(old)])
    took = processes.new_leader(cluster, old)
    cluster.network.heal()
    return took


def cut_brokers(cluster):
    """The leader is cut off from the other brokers for a few seconds; coordinators and clients reach it"""
    old = cluster.leader()
    others = [("broker", node) for node in cluster.others(old)]
    cluster.network.cut(("broker", old), others)
    for other in others:
        if cluster.network.is_heard(other, ("broker", old), BROKER_PORT):
            raise Failed("the link between the leader and another broker still works")
    time.sleep(random.uniform(1, 8))
    cluster.network.heal()


def cut_coordinators(cluster):
    """The leader is cut off from the coordinators until its session has expired; followers and clients reach it"""
    old = cluster.leader()
    began = time.monotonic()
    cluster.network.cut(("broker", old), MEMBERS)
    processes.new_leader(cluster, old)
    took = time.monotonic() - began
    if any(cluster.network.is_heard(("broker", old), member, CLIENT_PORT) for member in MEMBERS):
        raise Failed("the link between the leader and a coordinator still works")
    time.sleep(random.uniform(0, 2))
    cluster.network.heal()
    return took


def follower_comes_back(cluster, old):
    """Kills a follower and restarts it once it is out of every ISR, so that leaders change their ISRs twice."""
    follower = random.choice(cluster.others(old))
    broker = cluster.brokers[follower]
    broker.kill()
    cluster.harmed.add(follower)
    until(lambda: all(follower not in each["isr"] for each in cluster.partitions()),
          f"broker {follower} is out of every ISR")
    broker.start()
    time.sleep(random.uniform(0, 0.5))


def lost_replies(cluster):
    """The coordinators' replies to the leader are lost while a follower rejoins the ISRs"""
    old = cluster.leader()
    follower_comes_back(cluster, old)
    cluster.network.drop(MEMBERS, ("broker", old))
    if any(cluster.network.is_heard(("broker", old), member, CLIENT_PORT) for member in MEMBERS):
        raise Failed("the coordinators' replies still arrive")
    time.sleep(random.uniform(0, 3))
    cluster.network.heal()


def late_requests(cluster):
    """The leader's requests to the coordinators are delayed while a follower rejoins the ISRs, perhaps until
    its session has expired"""
    old = cluster.leader()
    follower_comes_back(cluster, old)
    for member in MEMBERS:
        cluster.network.drop([("broker", old)], member)
    if any(cluster.network.is_heard(("broker", old), member, CLIENT_PORT) for member in MEMBERS):
        raise Failed("the leader's requests still arrive")
    time.sleep(random.uniform(0, 5))
    # TCP now retransmits the delayed requests.
    cluster.network.heal()


def resets(cluster):
    """All connections of the leader to clients, followers and coordinators are reset a few times"""
    old, broken = cluster.leader(), 0
    for _ in range(random.randint(1, 6)):
        broken += cluster.network.reset(("broker", old))
        time.sleep(random.uniform(0, 0.7))
    if broken == 0:
        raise Failed("no connection was reset")


def cut_clients(cluster):
    """The leader is cut off from its clients; coordinators and followers reach it"""
    old = cluster.leader()
    cluster.harmed.add(old)
    cluster.network.cut(("broker", old), [HOST])
    with socket.socket() as probe:
        probe.settimeout(1)
        if probe.connect_ex((cluster.network.ip(("broker", old)), BROKER_PORT)) == 0:
            raise Failed("clients can still connect to the leader")
    time.sleep(random.uniform(1, 8))
    cluster.network.heal()
    cluster.harmed.clear()
