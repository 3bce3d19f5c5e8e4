"""Runs the steps of one seed on both brokers, and compares after each step.

Once the logs or the producers differ, later answers cannot be compared. The writes then continue, and each broker's
answers are still checked against its own log.
"""

from collections.abc import Callable, Iterable
from contextlib import closing
from random import Random

import fetches
import writes
from broker import Fetch
from client import PROTOCOLS, REUSED, Client, Exchange
from report import Difference, Report
from situations import MAX_MESSAGE_BYTES, Situation

ROUNDS = 40
FOREVER_MS = 10_000 * writes.DAY_MS


class Sequence:
    def __init__(self, seed: int, kafka: Client, ottla: Client, report: Report) -> None:
        self._seed = seed
        self._random = Random(seed)
        self._kafka = kafka
        self._ottla = ottla
        self._clients = [kafka, ottla]
        self._report = report
        self._has_small_segments = self._random.random() < 0.4
        self._has_diverged = False
        self._number = 0
        self.steps: list[str] = []

    def run(self) -> None:
        self._set_up()
        for _ in range(ROUNDS):
            (write,) = self._random.choices(list(writes.WEIGHTS), list(writes.WEIGHTS.values()))
            self._write(write)
            if self._has_small_segments and self._random.random() < 0.2:
                self._write(writes.produce_plain)
            if self._random.random() < 0.7 and not self._has_diverged:
                self._fetch()
            if self._random.random() < 0.12 and not self._has_diverged:
                self._fetch_waiting()
        self._check_final_logs()

    def _set_up(self) -> None:
        configs = {
            "max.message.bytes": MAX_MESSAGE_BYTES,
            "message.timestamp.after.max.ms": FOREVER_MS,
            # A limit by size would give different segments: Kafka begins one even for a batch that it then refuses.
            "segment.ms": writes.DAY_MS if self._has_small_segments else FOREVER_MS,
        }
        protocols = self._random.choices(PROTOCOLS, weights=[1, 1, 1, 1, 2], k=self._random.randint(1, 3))
        self.steps.append(f"create a topic with {configs}, and producers with {protocols}")
        for client in self._clients:
            client.broker.create_topic(configs)
            for protocol in protocols:
                client.add_producer(protocol)
        self._compare_writes()

    def _write(self, write: Callable[[writes.Step], None]) -> None:
        self._number += 1
        self.steps.append(f"step {self._number}: {write.__name__}")
        seed = self._random.random()
        for client in self._clients:
            write(writes.Step(client, self._number, seed))
        self._compare_writes()

    def _compare_writes(self) -> None:
        compared = 0
        for kafka, ottla in zip(self._kafka.exchanges, self._ottla.exchanges, strict=False):
            self._has_diverged |= kafka.request != ottla.request
            if self._has_diverged:
                break
            self._compare_exchange(kafka, ottla)
            compared += 1
        self.steps += [f"  only Ottla: {_describe(exchange)}" for exchange in self._ottla.exchanges[compared:]]
        if not self._has_diverged:
            self._compare_logs()
        self._report_violations()
        for client in self._clients:
            client.exchanges.clear()
            client.violations.clear()

    def _compare_exchange(self, kafka: Exchange, ottla: Exchange) -> None:
        self._report.compared["batches" if kafka.stored is not None else "requests to the coordinator"] += 1
        self.steps.append(f"  {_describe(ottla)}")
        if kafka != ottla:
            self._differ(
                [Difference(_kind(kafka, ottla), f"{kafka.outcome}, {kafka.result}", f"{ottla.outcome}, {ottla.result}")]
            )
            self._has_diverged = kafka.stored is None or kafka.stored != ottla.stored

    def _compare_logs(self) -> None:
        for partition, log in self._kafka.logs.items():
            kafka, ottla = fetches.describe(log), fetches.describe(self._ottla.logs[partition])
            if kafka != ottla:
                only_kafka = [batch for batch in kafka if batch not in ottla]
                only_ottla = [batch for batch in ottla if batch not in kafka]
                self._differ([Difference("logs", f"partition {partition}: {only_kafka}", f"partition {partition}: {only_ottla}")])
                self._has_diverged = True
                return

    def _report_violations(self) -> None:
        for violation in self._kafka.violations:
            self._report.note(f"Kafka {violation.kind}")
        for violation in self._ottla.violations:
            if violation.is_inevitable:
                self._report.note(f"Ottla {violation.kind}")
            else:
                self._report.failure(self._seed, f"Ottla {violation.kind}", [*self.steps, f"the batch: {violation.detail}"])

    def _fetch(self) -> None:
        fetch = fetches.choose(self._random, self._kafka)
        self._report.compared["fetches"] += 1
        self._differ(fetches.compare_answers(fetch, *(client.broker.fetch(fetch) for client in self._clients)), str(fetch))

    def _fetch_waiting(self) -> None:
        fetch = fetches.choose_waiting(self._random, self._kafka)
        # The write happens in any case, so that a seed's steps do not depend on the brokers' speed.
        write = self._random.choice([writes.produce, writes.produce_plain, writes.commit])
        self._report.compared["fetches that may wait"] += 1
        with closing(fetches.Race(self._clients, fetch)) as race:
            answered = self._compare_waits(fetch, race, str(fetch))
            if all(answered):
                self._differ(fetches.compare_answers(fetch, race.receive(0), race.receive(1)), str(fetch))
            self._write(write)
            # A new segment ends the wait only of a fetch that arrived before it, and nothing proves that this one did.
            is_decidable = not self._has_small_segments or fetch.min_bytes == 1
            if not any(answered) and is_decidable and not self._has_diverged:
                self._compare_waits(fetch, race, f"waiting since before step {self._number}: {fetch}")

    def _compare_waits(self, fetch: Fetch, race: fetches.Race, request: str) -> list[bool]:
        answered = race.answered()
        if any(answered) and not all(answered):
            self._differ([fetches.wait_difference(fetch, answered, race.receive(answered.index(True)))], request)
        return answered

    def _check_final_logs(self) -> None:
        """The logs must still have all that was read from them, and so each acknowledged record."""
        for name, client in ("Kafka", self._kafka), ("Ottla", self._ottla):
            before = [fetches.describe(log) for log in client.logs.values()]
            after = [fetches.describe(log) for log in client.read_everything().values()]
            assert before == after, f"{name}'s logs have changed from {before} to {after}"
        if not self._has_diverged:
            self._report.compared["final logs"] += 1
            self._compare_logs()

    def _differ(self, differences: Iterable[Difference], *request: str) -> None:
        for difference in differences:
            self._report.difference(self._seed, [*self.steps, *request], difference)


def _describe(exchange: Exchange) -> str:
    return f"{exchange.subject} ({exchange.request}): {exchange.outcome}, {exchange.result}".removesuffix(", ")


def _kind(kafka: Exchange, ottla: Exchange) -> str:
    if kafka.protocol.adds_partitions:
        is_old = ottla.subject in (Situation.ENDED, Situation.OLD_SEQUENCE)
        if ottla.error == REUSED and (is_old or ottla.is_after_reuse):
            return "Ottla refuses: reused sequence numbers, or a batch behind them"
        if ottla.stored and is_old and ottla.is_after_reuse:
            return "Ottla stores: reused sequence numbers, sent again after a refusal"
    is_unknown = ottla.subject in (Situation.OVERTAKING, Situation.UNKNOWN_PRODUCER)
    if is_unknown and ottla.error == "NOT_ENOUGH_REPLICAS":
        return "Ottla asks for a retry: batch of an unknown producer behind one that was too large"
    if kafka.error == "NONE" and not ottla.is_acknowledged and kafka.subject == Situation.ENDED:
        return f"Ottla refuses: {kafka.subject}"
    outcomes = f"Kafka {kafka.outcome}, Ottla {ottla.outcome}" if kafka.outcome != ottla.outcome else "another result"
    return f"{kafka.protocol.name}, {kafka.subject}: {outcomes}"
