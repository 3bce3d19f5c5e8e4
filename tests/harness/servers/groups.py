"""The server of the tests of consumer groups."""

import os

from confluent_kafka.admin import AdminClient

from .local import DevServer


def admin_of(server):
    return AdminClient({"bootstrap.servers": server.address, "log_level": 0})


class GroupServer(DevServer):
    """`ottla dev` with its data in BASE/data and its log in BASE/log."""

    def __init__(self, ottla, base, configs=("group.initial.rebalance.delay.ms=100",)):
        super().__init__(ottla, os.path.join(base, "data"), open(os.path.join(base, "log"), "wb"), configs)

    def start(self):
        super().start()
        # The port is open before the broker serves.
        admin_of(self).list_topics(timeout=100)
