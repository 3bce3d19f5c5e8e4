"""Gives a template the znodes of a mirror. Its source is gone in every case, so the cluster has the only copy."""

import os

from servers import Failed, Process, until

from .clients import Clients
from .ledger import MIRRORED, PROMOTED

LINK = "old"


class Source:
    """Another cluster, which runs while the template is built."""

    def __init__(self, site, ledger, ports, timeout_s):
        self.site, self.port, self.bootstrap = site, ports[0], f"127.0.0.1:{ports[0]}"
        folder = os.path.join(site.base, "source")
        self.server = Process("the source", [
            site.ottla, "dev", "--dir", folder, "--port", str(ports[0]), "--coordinator-port", str(ports[1]), "--no-console",
            "--no-registry"], folder, open(f"{folder}.log", "ab"))
        self.clients = Clients(self, ledger, timeout_s)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.server.kill()

    def write(self):
        records = [each for topic in (MIRRORED, PROMOTED) for each in self.clients.new_records((topic, 0), 4)]
        self.clients.write(self.clients.producer(), records)

    def until_copied(self, clients):
        partitions = [(MIRRORED, 0), (PROMOTED, 0)]

        def is_copied():
            try:
                served = clients.read(partitions)[0]
            except Failed:
                return False
            return all(served[each].keys() == clients.ledger.acknowledged[each].keys() for each in partitions)

        self.site.run("mirror", "status", LINK, "--wait")
        until(is_copied, "the mirror has copied everything", pause_s=0.3)

    def begin_mirror(self):
        self.server.start()
        self.server.until_it_listens(self.port)
        for topic in MIRRORED, PROMOTED:
            self.site.run("topics", "create", topic, "-p", "1", "--config", "retention.ms=-1", "-b", self.bootstrap)
        self.write()
        self.site.run("mirror", "create", LINK, "--from", self.bootstrap, "--topics", f"{MIRRORED},{PROMOTED}", "-r", "3")
        self.until_copied(Clients(self.site, self.clients.ledger, 5))

    def end_mirror(self, clients):
        """Promotes one of the topics and writes to it. Then pauses the mirror, whose complaints of a lost source would
        excuse any accident."""
        self.write()
        self.until_copied(Clients(self.site, self.clients.ledger, 5))
        self.site.run("mirror", "promote", LINK, PROMOTED, "--quiet-for", "0", "--max-pause", "30s")
        clients.write(clients.producer(), clients.new_records((PROMOTED, 0), 4))
        self.site.run("mirror", "pause", LINK)
        self.server.kill()
