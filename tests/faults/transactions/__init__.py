"""The load of the cells with transactions: bank transfers (`bank.py`) and a chain that copies them
(`chain.py`), by real clients. Consumers with isolation level `read_committed` read all the time."""

import statistics
import threading
from collections import Counter

from servers import Failed, until
from servers.cluster import NODES, PARTITIONS, TOPIC
from servers.growth import expect_growth
from servers.health import Wrong

from . import bank, chain
from .producer import ABORTED, CLIENT, COMMITTED, UNKNOWN
from .reader import Follower, read_all, stable_ends

CLERKS, COPIERS = 4, 2
PATIENCE_S = 90
AT_REST = ("Empty", "CompleteCommit", "CompleteAbort")
HEAD = ["fault", "rounds", "transactions committed", "aborted", "unknown outcome", "producers fenced",
        "records copied", "wrong records", "replicas that differ", "all in sync, median s"]


class Load:
    def __init__(self, cluster):
        self.cluster = cluster
        # Cut links must not keep clients from finding the other brokers.
        self.bootstrap = ",".join(cluster.address(node) for node in NODES)
        self.partitions = [(topic, number) for topic in (TOPIC, chain.COPIES) for number in range(PARTITIONS)]
        self.is_open = threading.Event()
        self.is_open.set()
        self.clerks = [bank.Clerk(self.bootstrap, f"clerk-{number}", self.is_open) for number in range(CLERKS)]
        self.copiers = [chain.Copier(self.bootstrap, f"copier-{number}") for number in range(COPIERS)]
        self.follower = Follower(self.bootstrap, self.partitions)
        self.threads = [*self.clerks, *self.copiers, self.follower]
        for thread in self.threads:
            thread.start()

    def wait(self, condition, what):
        """Waits for a condition, but not if a client has failed."""
        def holds():
            for client in self.clerks + self.copiers:
                if client.failure:
                    raise Failed(f"{client.name} failed: {client.failure}")
            return condition()

        try:
            return until(holds, what)
        except Failed as failed:
            open_transactions = [each for each in self.cluster.ottla("transactions", "list") or []
                                 if each["state"] not in AT_REST]
            last_errors = {client.name: str(client.transactions.errors[-1])
                           for client in self.clerks + self.copiers if client.transactions.errors}
            raise Failed(f"{failed}; open transactions: {open_transactions}; last errors: {last_errors}; "
                         f"copied: {self.copied()} of {self.transferred()}; {self.cluster.ended()}") from None

    def count(self, kind):
        return sum(client.transactions.counts[kind] for client in self.clerks + self.copiers)

    def fenced(self):
        return sum(client.transactions.fenced for client in self.clerks + self.copiers)

    def goes_on(self):
        """Waits until every clerk and a copier commit again. Returns how long that took, in seconds."""
        def committed(clients):
            return [client.transactions.counts[COMMITTED] for client in clients]

        clerks, copied = committed(self.clerks), sum(committed(self.copiers))
        return self.wait(lambda: all(now > then for now, then in zip(committed(self.clerks), clerks))
                         and sum(committed(self.copiers)) > copied, "transactions are committed")

    def settle(self):
        """Pauses the transfers until everything is copied. No transaction may be open then, and the follower
        must have seen exactly what is committed. Returns the number of problems of each kind."""
        self.is_open.clear()
        self.wait(lambda: all(clerk.rests.is_set() for clerk in self.clerks), "the clerks rest")
        reader = self.follower.reader
        ends = stable_ends(self.bootstrap, self.partitions[:PARTITIONS])
        self.wait(lambda: all(reader.reached[place] >= end for place, end in ends.items()),
                  "the follower has read all transfers")
        self.wait(lambda: self.copied() >= self.transferred(), "all transfers are copied")
        return self.check(reader)

    def serve(self):
        """Every partition takes writes, and a new consumer sees exactly what is committed."""
        self.is_open.set()
        expect_growth({**CLIENT, "bootstrap.servers": self.bootstrap}, self.partitions, PATIENCE_S)
        if found := self.settle() | self.check_again():
            raise Wrong(f"records are wrong: {dict(found)}")

    def transferred(self):
        return sum(map(len, self.follower.reader.values(TOPIC).values()))

    def copied(self):
        return sum(map(len, self.follower.reader.values(chain.COPIES).values()))

    def check(self, reader):
        """The number of problems of each kind in what a reader saw."""
        transfers, copies = reader.values(TOPIC), reader.values(chain.COPIES)
        found = bank.check(transfers, self.clerks)
        for partition, values in transfers.items():
            expected = Counter(map(chain.transformed, values))
            copied = Counter(copies[partition])
            found["not copied"] += (expected - copied).total()
            found["copied twice"] += (copied - expected).total()
            found["copied out of order"] += expected == copied and copies[partition] != [
                chain.transformed(value) for value in values]
        return +found + Counter({error: 1 for error in reader.errors})

    def check_again(self):
        """Checks the records that a new consumer sees, and that no transaction is left open anywhere."""
        offsets = self.cluster.ottla("topics", "describe", "__consumer_offsets")[0]["partitions"]
        stable_ends(self.bootstrap, [("__consumer_offsets", number) for number in range(len(offsets))])
        reader = read_all(self.bootstrap, stable_ends(self.bootstrap, self.partitions))
        found = self.check(reader)
        if reader.records != self.follower.reader.records:
            found["seen differently by the follower"] += 1
        hanging = self.cluster.ottla("transactions", "find-hanging", "--idle-for", "0s")
        if hanging is None:
            raise Failed("`ottla transactions find-hanging` failed")
        found["hanging"] += len(hanging)
        return +found

    def end(self):
        self.is_open.set()
        for thread in self.threads:
            thread.stopping.set()
        for thread in self.threads:
            thread.join(30)
        # Ends the producers, which would otherwise connect to the next cell's cluster at the same addresses.
        for client in self.clerks + self.copiers:
            client.transactions.producer = None


def run(name, cell, cluster, rounds):
    """Injects the fault of a cell. Returns the row of the table and the list of problems."""
    cluster.retry("topics", "create", chain.COPIES, "--partitions", str(PARTITIONS), "--if-not-exists",
                  "--replication-factor", "3", "--config", "min.insync.replicas=2")
    CLIENT.update(cluster.security.librdkafka() if cluster.security else {})
    load, healed, found = Load(cluster), [], Counter()
    try:
        for _ in range(rounds):
            load.is_open.set()
            load.goes_on()
            cell.inject(cluster)
            healed.append(cluster.heals() + load.goes_on())
            cluster.health().until_promise_holds(load.serve, PATIENCE_S)
    finally:
        load.end()
    cluster.stop()
    cluster.start()
    cluster.heals()
    found |= load.check_again()
    for broker in cluster.brokers.values():
        broker.terminate()
    differing = cluster.differing([TOPIC, chain.COPIES])
    wrong = [f"{problem}: {count}" for problem, count in found.items()]
    if differing:
        wrong.append(f"the replicas of {differing} partitions have different logs")
    wrong += [f"unexpected log line: {line}" for line in cluster.complaints(cell.may_say)]
    row = [name, rounds, *(f"{load.count(kind):,}" for kind in (COMMITTED, ABORTED, UNKNOWN)), load.fenced(),
           f"{load.copied():,}", found.total(), differing, f"{statistics.median(healed):.1f}"]
    return row, wrong
