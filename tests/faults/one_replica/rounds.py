"""One round: writes, an accident on one broker, and the checks that nothing is lost or falsified."""

import contextlib
import random
import shutil
from dataclasses import dataclass
from pathlib import Path

from servers import Failed
from servers.health import Unavailable

from . import remedies
from .choice import Filter, Hit, strike
from .listing import partition_of
from .site import BROKERS, Partition, Site
from .workload import Workload

STATES = ["running", "killed", "stopped"]
# After this many rounds the topics are created again.
TOPIC_ROUNDS = 20
# How many earlier copies of each broker's directory are kept.
COPIES = 2


@dataclass
class Options:
    seed: int
    states: list[str]
    allowed: Filter


class History:
    """What one cluster carries from round to round."""

    def __init__(self, site: Site) -> None:
        self.site = site
        self.workload = Workload(site)
        self.copies: dict[int, list[Path]] = {node: [] for node in BROKERS}
        self.rounds = 0

    def begin_round(self, victim: int, chance: random.Random) -> None:
        if self.rounds % TOPIC_ROUNDS == 0:
            self.workload.renew(chance)
            for node in BROKERS:
                self._drop_copies(node, keep=0)
        self.rounds += 1
        self._drop_copies(victim, keep=COPIES - 1)
        copy = self.site.base / "older" / f"broker-{victim}-{self.rounds}"
        # The broker runs, so some files vanish before they are copied.
        with contextlib.suppress(shutil.Error):
            shutil.copytree(self.site.brokers[victim].folder, copy)
        self.copies[victim].append(copy)

    def _drop_copies(self, node: int, keep: int) -> None:
        while len(self.copies[node]) > keep:
            shutil.rmtree(self.copies[node].pop(0))


class Round:
    """The seed and the round's number decide its choices, whichever rounds ran before it."""

    def __init__(self, history: History, options: Options, number: int) -> None:
        self.history = history
        self.site = history.site
        self.workload = history.workload
        self.allowed = options.allowed
        self.seed = f"{options.seed} {number}"
        self.chance = random.Random(self.seed)
        self.victim = self.chance.choice(BROKERS)
        self.state = self.chance.choice(options.states)
        self.has_two_accidents = self.chance.random() < 0.25
        self.has_open_transaction = self.chance.random() < 0.5
        self.commits = self.chance.random() < 0.5
        self.broker = self.site.brokers[self.victim]
        self.directory = Path(self.broker.folder)
        self.hits: list[Hit] = []
        self.repairs: list[str] = []
        self.stage = "before the accident"
        # The size of the victim's log when this round last started it.
        self.started_at_byte: int | None = None

    def describe(self) -> str:
        accidents = " and ".join(hit.description for hit in self.hits) or "no accident"
        return f"broker {self.victim}, {self.state}: {accidents}{''.join(f'; by hand: {each}' for each in self.repairs)}"

    def run(self) -> None:
        self.site.note(f"seed and round: {self.seed}")
        self.history.begin_round(self.victim, random.Random(f"{self.seed} topics"))
        self.workload.change_leaders(self.chance)
        self.workload.write(self.chance)
        if self.has_open_transaction:
            self.workload.open_transaction()
        held = {partition for partition, each in self.site.insist(self.site.placements).items() if self.victim in each.replicas}
        self._halt(self.state)
        self._strike()
        hit = {partition_of(self.directory, file) for each in self.hits for file in each.files}
        affected = sorted(held if None in hit else held & hit)
        if self.state != "running":
            self._start()
        self._recover("after the accident")
        self._lead(affected, "with the victim as the leader")
        self._rebuild(affected)
        if self.state == "running":
            # Damage that open files hide shows now, and not in a later round together with another broker's.
            self._halt(self.chance.choice(["killed", "stopped"]))
            self._start()
            self._recover("after a later restart")
            self._lead(affected, "with the victim as the leader after a later restart")
        self.site.expect_running()
        self.site.expect_no_crash()

    def _enter(self, stage: str) -> None:
        self.stage = stage
        self.site.note(stage)

    def _halt(self, state: str) -> None:
        self.site.note(f"broker {self.victim} is {state}")
        if state == "killed":
            self.broker.kill()
        elif state == "stopped":
            self.broker.terminate()

    def _strike(self) -> None:
        copies = self.history.copies[self.victim]
        if first := strike(self.directory, copies, self.allowed, f"{self.seed} first"):
            self.hits.append(first)
            if self.has_two_accidents and (second := strike(self.directory, copies, self.allowed, f"{self.seed} second", first)):
                self.hits.append(second)
        self.site.note(self.describe())

    def _start(self) -> None:
        self.started_at_byte = Path(self.broker.log.name).stat().st_size
        self.broker.start()

    def _recover(self, stage: str) -> None:
        """As soon as health passes, the cluster must serve everything."""
        self._enter(stage)

        def serve() -> None:
            self.workload.check()
            self.workload.write_everywhere()

        def expect_healthy() -> None:
            if problems := self.site.health.check_promise(serve, self.site.patience_s):
                self._repair()
                raise Unavailable(f"the cluster does not recover: {problems[0]}")

        self.site.insist(expect_healthy, may_exit=self.broker if self.started_at_byte is not None else None)

    def _repair(self) -> None:
        """Applies a remedy if the victim has refused something at its start."""
        if self.started_at_byte is None:
            return
        # The broker may exit at any moment, and its last words must not be missed.
        has_exited = not self.broker.runs()
        with Path(self.broker.log.name).open("rb") as log:
            log.seek(self.started_at_byte)
            printed = log.read().decode(errors="replace")
        damaged = [file for hit in self.hits for file in hit.files]
        remedy = remedies.after_refused_start if has_exited else remedies.after_refused_log
        if repair := remedy(self.broker, printed, damaged):
            self.site.note(f"by hand: {repair}")
            self.repairs.append(repair)
            self._start()
        elif has_exited:
            raise Failed(f"the broker does not start, and no remedy is known: {self.broker.printed()[-1:]}")

    def _lead(self, partitions: list[Partition], stage: str) -> None:
        self._enter(stage)
        placements = self.site.insist(self.site.placements)
        followers = {partition: sorted(set(placements[partition].replicas) - {self.victim}) for partition in partitions}
        self._read_through({partition: [self.victim, *followers[partition]] for partition in partitions})

    def _rebuild(self, partitions: list[Partition]) -> None:
        """The spare broker copies each partition from the victim, in the place of an intact replica. Then it leads."""
        self._enter("while a replica is rebuilt from the victim")
        placements = self.site.insist(self.site.placements)
        rebuilt = {}
        for partition in partitions:
            replicas = placements[partition].replicas
            (spare,) = set(BROKERS) - set(replicas)
            rebuilt[partition] = [self.victim, self.chance.choice(sorted(set(replicas) - {self.victim})), spare]
        self.site.arrange(rebuilt)
        self._enter("with the rebuilt replica as the leader")
        self._read_through({partition: replicas[::-1] for partition, replicas in rebuilt.items()})

    def _read_through(self, wanted: dict[Partition, list[int]]) -> None:
        """Makes the first replica of each partition lead, reads everything, and writes."""

        def read() -> None:
            self.site.elect(wanted)
            self.workload.check()
            # A leader that finds damage may hand over. Then the records came from another replica.
            self.site.elect(wanted)

        self.site.arrange(wanted)
        self.site.insist(read)
        if self.workload.pending:
            self.workload.end_transaction(self.commits)
            self.site.insist(read)
        self.workload.write_everywhere()
