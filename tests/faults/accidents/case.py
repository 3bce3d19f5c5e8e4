"""One accident, from the copy of a template to the verdict."""

import contextlib
import os
import random
import re
import shutil
import time

from servers import Failed, until
from servers.health import Health

from . import jobs
from .clients import Clients
from .ledger import INTERNAL, MIRRORED, PARTITIONS, PROMOTED, Unavailable, Wrong
from .site import BROKERS, COORDINATOR, SERVERS, Site, copy

# A cluster that has reported nothing may just be slow, and so may one whose accident is undone.
LONG_PATIENCE = 5
# How long the brokers run before the last check: two rounds of retention and compaction.
DELETION_S = 0.9
# These make a topic a mirror again, which takes no writes without its source. `ottla cluster health` does not check mirrors.
MIRROR_AGAIN = re.compile(r"tree/brokers/topics/promoted/mirror:older-value|coordinator/(log/)?:older-copy")


class Case:
    """The seed and the pair decide everything, whichever other cases run."""

    def __init__(self, seed, pair, possibilities):
        self.pair, self.name = pair, re.sub(r"[^\w.-]+", "_", pair)
        self.template, accidents = random.Random(f"{seed} {pair}").choice(possibilities)
        self.chance = random.Random(f"{seed} {pair} {self.template.stop}")
        # An accident is most dangerous on the broker that is trusted most.
        of_leader = [accident for accident in accidents if accident.server == self.template.leader]
        candidates = of_leader if self.chance.random() < 0.75 and of_leader else accidents
        # Two templates of one seed may differ in a few files. With a lot for each, the choice hardly depends on that.
        self.accident = min(candidates, key=lambda each: random.Random(f"{seed} {pair} {each.place}").random())

    def folder(self, base):
        return os.path.join(base, "cases", self.name)

    def run(self, arguments, base, ports):
        """Returns how the cluster coped, or raises `Failed`."""
        with Site(arguments.ottla, self.folder(base), ports) as site:
            copy(self.template.data, site.data)
            trial = Trial(self, site, arguments.patience)
            try:
                verdict = trial.run()
            except Failed as failed:
                trial.note(f"failed: {failed}")
                raise Failed(f"{failed} [{'; '.join([*trial.story[:-1], *site.crashes()[:1]])}]") from None
            if site.crashes():
                raise Failed(f"a server crashed: {site.crashes()[0]} [{'; '.join(trial.story)}]")
            return verdict


class Trial:
    def __init__(self, case, site, patience_s):
        self.template, self.accident, self.chance = case.template, case.accident, case.chance
        self.pair, self.site, self.patience_s, self.story = case.pair, site, patience_s, []
        self.clients = Clients(site, self.template.ledger, patience_s / 2)
        # Whether the cluster may stay unavailable, if it says why.
        self.has_excuse = self.accident.can_be_undone
        # The broker that is made to lead: the damaged one, if there is one.
        self.suspect = BROKERS.get(self.accident.server) or self.chance.choice(list(BROKERS.values()))

    def note(self, event):
        self.story.append(event)
        with open(os.path.join(self.site.base, "story.log"), "a") as story:
            story.write(f"{time.strftime('%H:%M:%S', time.gmtime())} {event}\n")

    def run(self):
        if self.accident.needs_running_site:
            self.start()
            self.wait(self.clients.expect_whole)
        details = self.accident.apply(self.site, self.template, self.chance)
        self.note(" ".join(filter(None, [self.accident.place, self.accident.name, details])))
        if not self.accident.needs_running_site:
            self.start()
        try:
            self.expect_service()
            verdict = "served"
            if not self.accident.is_temporary:
                return verdict
        except Unavailable as unavailable:
            self.note(f"unavailable: {unavailable}")
            self.check_promise()
            self.check_what_is_served()
            if not self.accident.can_be_undone:
                raise Failed(f"the cluster does not recover: {unavailable}") from None
            verdict = f'said "{self.explanation()[:200]}"'
        self.accident.undo(self.site, self.template)
        self.has_excuse = False
        self.note("undone")
        self.start()
        self.expect_service()
        return f"{verdict}; served after the accident was undone"

    def start(self):
        """Starts the servers that are not running, in any order, together or one after the other."""
        names = [name for name in self.chance.sample(SERVERS, len(SERVERS)) if name in self.site.ended()]
        is_staggered = self.chance.random() < 0.5
        if names:
            self.note(f"started {', '.join(names)} {'one after the other' if is_staggered else 'together'}")
        for name in names:
            self.site.start([name])
            if is_staggered:
                # A broker that comes up alone may be elected. It may also wait, for the coordinator or for others.
                with contextlib.suppress(Failed):
                    until(lambda: self.site.has_started(name), "it has started",
                          timeout_s=0.2 if COORDINATOR in self.site.ended() else self.patience_s / 2)

    def wait(self, step):
        """Repeats a step while the cluster is unavailable and may still recover."""
        began = time.monotonic()
        while True:
            try:
                return step()
            except Unavailable as unavailable:
                waited = time.monotonic() - began
                if self.site.ended():
                    last_words = self.site.servers[self.site.ended()[0]].printed()[-1:]
                    raise Unavailable(f"{self.site.ended()[0]} has exited: {last_words}") from None
                if waited > self.patience_s * LONG_PATIENCE:
                    raise Unavailable(f"{unavailable} after {waited:.0f} s") from None
                if waited > self.patience_s and self.has_excuse and self.complaints():
                    raise
                time.sleep(min(0.1 + waited / 10, 1))

    def expect_service(self):
        """All replicas are in sync, everything acknowledged is there, and new records are accepted: with the leaders
        that the cluster has chosen, and with the suspect as the leader."""
        clients = self.clients
        self.wait(clients.expect_whole)
        whole_since = time.monotonic()
        self.check_promise()
        self.check_and_write()
        if any(state.leader != self.suspect for state in self.wait(clients.partitions).values()):
            self.wait(lambda: clients.make_leader(self.suspect))
            self.note(f"broker {self.suspect} was made the leader")
            self.check_and_write()
        time.sleep(max(0, whole_since + DELETION_S - time.monotonic()))
        self.wait(clients.check_records)
        self.wait(clients.expect_whole)

    def check_promise(self):
        """No message in a log excuses a cluster that does not serve while `ottla cluster health` passes."""
        if set(BROKERS) <= set(self.site.ended()):
            return
        health = Health(self.site.ottla, self.site.bootstrap, ["--brokers", str(len(BROKERS))])
        mirrors = (MIRRORED, PROMOTED) if MIRROR_AGAIN.fullmatch(self.pair) else (MIRRORED,)
        if problems := health.check_promise(lambda: self.clients.serve(mirrors), self.patience_s * LONG_PATIENCE):
            self.note(f"health fails: {problems[0]}")

    def check_and_write(self):
        clients = self.clients
        # Too few records may mean a late high watermark, or a loss, which the offset of a new record proves.
        with contextlib.suppress(Unavailable):
            clients.check_records()
        self.wait(clients.check_offsets)
        self.wait(clients.write_one_each)
        self.wait(lambda: clients.transaction(clients.transactional_producer(), 1, "commit"))

    def check_what_is_served(self):
        """A cluster that cannot serve everything must still be right in what it does serve."""
        clients = self.clients
        if COORDINATOR in self.site.ended() or set(BROKERS) <= set(self.site.ended()):
            return

        def led():
            with contextlib.suppress(Unavailable):
                return clients.led()
            return []

        if self.site.ended():
            with contextlib.suppress(Failed):
                until(lambda: set(PARTITIONS) <= set(led()), "the other brokers lead", self.patience_s / 2, pause_s=0.3)
        partitions = led()
        with contextlib.suppress(Unavailable):
            clients.check_records([partition for partition in PARTITIONS if partition in partitions])
        with contextlib.suppress(Unavailable):
            if (INTERNAL[0], 0) in partitions:
                clients.check_offsets()
        with contextlib.suppress(Unavailable):
            if set(PARTITIONS) <= set(partitions):
                clients.write_one_each()

    def complaints(self):
        return [line.replace(f"{self.site.data}/", "") for line in self.site.complaints(self.template.usual_complaints)]

    def explanation(self):
        """The complaint that comes closest to naming the accident."""
        complaints = self.complaints()
        if not complaints:
            raise Wrong("the cluster does not serve, and no server says why in its log, when it exits or in /health")
        words = [self.accident.place, *reversed(self.accident.place.split("/"))]
        return next((line for word in words for line in complaints if len(word) > 1 and word in line), complaints[0])


def keep(folder, where, name):
    """Copies the logs and the data of a failed case. Returns their new place."""
    kept = os.path.join(where, name)
    shutil.rmtree(kept, ignore_errors=True)
    jobs.make_readable(folder)
    with contextlib.suppress(OSError):
        shutil.copytree(folder, kept, ignore=shutil.ignore_patterns("disk", "disk.img"))
    return kept
