"""A ZooKeeper client that holds an ephemeral node until it is killed. It runs as a process of its own, so that it can die
without closing its session.

usage: python -m week.lock_holder HOSTS PATH SESSION_TIMEOUT_S"""

import sys

from kazoo.client import KazooClient


def main() -> None:
    hosts, path, timeout_s = sys.argv[1:]
    client = KazooClient(hosts, timeout=float(timeout_s))
    client.start()
    client.create(path, ephemeral=True)
    sys.stdin.read()


if __name__ == "__main__":
    main()
