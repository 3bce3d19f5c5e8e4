"""Bank transfers: each transaction writes two to four amounts with the sum 0 to different partitions."""

import random
import threading
import traceback
from collections import Counter, namedtuple

from servers.cluster import PARTITIONS, TOPIC

from .producer import ABORT_EVERY, ABORTED, COMMITTED, Transactions

Transfer = namedtuple("Transfer", "clerk number parts amount")


def parse(value):
    clerk, number, parts, amount = value.split()
    return Transfer(clerk, int(number), int(parts), int(amount))


class Clerk(threading.Thread):
    """Makes one transfer after the other. `is_open` pauses it between two of them."""

    def __init__(self, bootstrap, name, is_open):
        super().__init__(daemon=True)
        self.bootstrap, self.name, self.is_open = bootstrap, name, is_open
        self.stopping, self.rests = threading.Event(), threading.Event()
        self.chance = random.Random(random.random())
        self.outcomes, self.failure = {}, None
        self.transactions = Transactions(bootstrap, name)

    def run(self):
        try:
            while not self.stopping.is_set():
                if not self.is_open.is_set():
                    self.rests.set()
                    self.is_open.wait(0.1)
                    continue
                self.rests.clear()
                self.transfer(len(self.outcomes))
        except Exception:  # The main thread reports it.
            self.failure = traceback.format_exc()

    def transfer(self, number):
        accounts = self.chance.sample(range(PARTITIONS), self.chance.randint(2, 4))
        amounts = [self.chance.randint(-1000, 1000) for _ in accounts[1:]]
        amounts.append(-sum(amounts))

        def write(producer):
            for account, amount in zip(accounts, amounts):
                producer.produce(TOPIC, f"{self.name} {number} {len(accounts)} {amount}", partition=account)

        aborts = self.chance.randrange(ABORT_EVERY) == 0
        self.outcomes[number] = self.transactions.run(write, aborts), len(accounts)


def check(values, clerks):
    """Compares what a consumer saw with the outcomes that the clerks know. Returns the number of problems of
    each kind. Records of an unknown clerk belong to a transaction that must not be committed."""
    outcomes = {(clerk.name, number): outcome for clerk in clerks for number, outcome in clerk.outcomes.items()}
    seen, places, last, total, found = Counter(), Counter(), {}, 0, Counter()
    for partition, records in values.items():
        for transfer in map(parse, records):
            key = transfer.clerk, transfer.number
            seen[key] += 1
            places[key, partition] += 1
            found["out of order"] += last.get((transfer.clerk, partition), -1) > transfer.number
            last[transfer.clerk, partition] = transfer.number
            found["aborted, but seen"] += outcomes.get(key, (ABORTED, 0))[0] == ABORTED
            total += transfer.amount
    found["duplicated"] = sum(count - 1 for count in places.values())
    for key, (outcome, parts) in outcomes.items():
        if outcome == COMMITTED:
            found["missing"] += max(0, parts - seen[key])
        elif outcome != ABORTED:
            found["seen in part"] += 0 < seen[key] < parts
    found["sum is not 0"] = int(total != 0)
    return found
