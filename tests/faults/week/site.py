"""Three coordinators, three brokers, and another cluster as the source of a mirror."""

import contextlib
import http.client
import itertools
import json
import os
import random
import re
import shutil
import subprocess
import threading
import time

from servers import Failed, Process, isolation, until
from servers.local import DevServer, flags
from servers.ports import free_ports

BROKERS = (1, 2, 3)
MEMORY_MIB = 256
# A write with acks=all needs two or three syncs in a row. It may wait behind another one, and for a failover.
SYNCS_PER_WRITE = 10
# No timeout that takes part in a failover is changed.
SETTINGS = [
    "default.replication.factor=3", "min.insync.replicas=2", "auto.create.topics.enable=false",
    # What a broker takes by default on a machine with MEMORY_MIB.
    f"queued.max.request.bytes={MEMORY_MIB << 20 >> 2}", f"socket.request.max.bytes={MEMORY_MIB << 20 >> 3}",
    "offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=3",
    "share.coordinator.state.topic.num.partitions=3", "group.initial.rebalance.delay.ms=0",
    "group.share.min.heartbeat.interval.ms=1000", "group.share.heartbeat.interval.ms=1000",
    "group.share.min.record.lock.duration.ms=5000", "group.share.record.lock.duration.ms=5000",
    "group.share.delivery.count.limit=10",
    "log.scrub.interval.ms=20000",
    "remote.log.manager.task.interval.ms=1000", "bucket.delete.delay.ms=30000", f"bucket.object.bytes={1 << 20}",
    f"bucket.cache.bytes={16 << 20}"]


class Server(Process):
    """A broker or a coordinator. Its addresses stay when it restarts."""

    def __init__(self, site, kind, node):
        self.kind, self.node, self.number = kind, node, next(site.numbers)
        # The second port is a broker's registry, or where a coordinator meets its peers.
        self.port, self.second_port, self.http_port = free_ports(3)
        self.address = f"127.0.0.1:{self.port}"
        folder = os.path.join(site.base, f"{kind}-{node}")
        os.mkdir(folder)
        if site.is_isolated:
            isolation.mount_memory(folder, self.number)
        self.data, self.should_run = os.path.join(folder, "data"), False
        self.program = [*(isolation.as_user(self.number) if site.is_isolated else []),
                        f"{site.binaries}/ottla-{kind}", "serve", "--id", str(node), "--dir", self.data]
        super().__init__(f"{kind} {node}", None, folder, open(f"{folder}.log", "ab"), umask=0)

    def configure(self, settings):
        with open(f"{self.folder}.properties", "w") as file:
            file.writelines(f"{line}\n" for line in [*settings, f"http.listen=127.0.0.1:{self.http_port}"])
        self.command = [*self.program, *flags("--config", [file.name])]

    def start(self):
        super().start()
        self.should_run = True

    def kill(self):
        self.should_run = False
        super().kill()

    def terminate(self):
        self.should_run = False
        super().terminate()

    def wipe(self):
        shutil.rmtree(self.data)

    def page(self, path):
        """The body of a monitoring page, or `None` without an answer."""
        connection = http.client.HTTPConnection("127.0.0.1", self.http_port, timeout=1)
        try:
            connection.request("GET", path)
            return connection.getresponse().read().decode()
        except (OSError, http.client.HTTPException):
            return None
        finally:
            connection.close()


class Site:
    def __init__(self, binaries, base, is_isolated, resume_within_s, has_patient_clients):
        self.binaries, self.base, self.is_isolated = binaries, base, is_isolated
        self.resume_within_s, self.has_patient_clients = resume_within_s, has_patient_clients
        # The longest sync time of the current fault, if writes may have to wait for it.
        self.sync_s = 0
        self.numbers, self.member_ids, self.spare_ids = itertools.count(1), itertools.count(4), itertools.count(4)
        self.story = open(os.path.join(base, "story.log"), "a", buffering=1)
        self.claims, self.claimed = threading.Lock(), set()
        # The waits of writes count from here: slow syncs have ended, or a planned restart took a broker away. Beside a
        # fault, that may have cost the majority.
        self.disturbed_at = 0
        self.is_abandoned, self.source, self.thread = False, None, threading.local()
        # Lets the operations of an episode begin.
        self.fault_begins = threading.Event()
        # Each server may be another user.
        self.bucket = os.path.join(base, "bucket")
        os.mkdir(self.bucket)
        os.chmod(self.bucket, 0o777)
        self.members = {node: Server(self, "coordinator", node) for node in (1, 2, 3)}
        self.brokers = {node: Server(self, "broker", node) for node in BROKERS}
        for member in self.members.values():
            self.configure_member(member)
        for broker in self.brokers.values():
            self.configure_broker(broker)

    @property
    def limit_s(self):
        """The time within which writes must resume. All other patience is a multiple of it."""
        return self.resume_within_s + SYNCS_PER_WRITE * self.sync_s

    def configure_member(self, member):
        listed = (f"{each.node}=127.0.0.1:{each.second_port};{each.address}" for each in list(self.members.values()))
        member.configure([f"listen={member.address}", f"members={','.join(listed)}", "peer.key=the peer key of a test"])

    def configure_broker(self, broker):
        """Names the coordinators of this moment. A restart keeps them, however outdated they are."""
        registry = [f"schema.registry.listen=127.0.0.1:{broker.second_port}"] * (broker.node in BROKERS)
        broker.configure([*SETTINGS, *registry, f"listeners=PLAINTEXT://{broker.address}", f"bucket.url={self.bucket}",
                          f"coordinator.connect={self.coordinators()}"])

    def servers(self):
        return [*list(self.members.values()), *list(self.brokers.values())]

    def coordinators(self):
        return ",".join(member.address for member in list(self.members.values()))

    def bootstrap(self):
        return ",".join(self.brokers[node].address for node in random.sample(BROKERS, len(BROKERS)))

    def start(self):
        for server in self.servers():
            server.start()
        for server in self.servers():
            server.until_it_listens(server.port)
        self.until_healthy()

    def start_source(self):
        folder = os.path.join(self.base, "source")
        os.mkdir(folder)
        if self.is_isolated:
            isolation.mount_memory(folder, 0)
        self.source = DevServer(f"{self.binaries}/ottla", os.path.join(folder, "data"), open(f"{folder}.log", "ab"),
                                ["offsets.topic.num.partitions=1"], ["--no-console", "--no-registry"])
        self.source.start()

    def stop(self):
        self.is_abandoned = True
        for server in filter(None, [*self.servers(), self.source]):
            server.kill()

    def note(self, text):
        now = time.time()
        self.story.write(f"{time.strftime('%H:%M:%S', time.gmtime(now))}.{int(now % 1 * 1000):03} {text}\n")

    def announce(self, fault):
        """Called just before a fault. The first commands of the operations get the time to be under way."""
        self.fault_begins.set()
        time.sleep(0.05)
        self.note(fault)

    def until(self, condition, what, pause_s=0.3):
        def holds():
            if self.is_abandoned:
                raise Failed("the episode has ended")
            return condition()

        return until(holds, what, 5 * self.limit_s, pause_s)

    @contextlib.contextmanager
    def claim(self, choose):
        """Keeps other threads from stopping, starting or harming the servers that `choose` returns. Yields their list."""
        chosen = []

        def is_free():
            chosen[:] = choose()
            with self.claims:
                if not chosen or any(each in self.claimed or each not in self.servers() for each in chosen):
                    return False
                self.claimed.update(chosen)
                return True

        self.until(is_free, "the servers are free")
        try:
            yield chosen
        finally:
            self.release(chosen)

    def release(self, servers):
        with self.claims:
            self.claimed.difference_update(servers)

    def ottla(self, *words, at=None):
        """Runs a command once. Returns its JSON objects, or `None` if it failed."""
        words = list(map(str, words))
        getattr(self.thread, "commands", []).append(" ".join(words))
        environment = {**os.environ, "OTTLA_BOOTSTRAP_SERVER": at or self.bootstrap(), "OTTLA_COORDINATORS": self.coordinators(),
                       "HOME": self.base, "XDG_CONFIG_HOME": self.base, "TOKIO_WORKER_THREADS": "1"}
        try:
            done = subprocess.run([f"{self.binaries}/ottla", *words, "--json"], capture_output=True, text=True,
                                  stdin=subprocess.DEVNULL, env=environment, timeout=2 * self.limit_s)
            status, self.thread.said = done.returncode, (done.stderr.strip() or done.stdout.strip())[-400:]
        except subprocess.TimeoutExpired:
            status, self.thread.said = None, "no answer"
        self.note(f"ottla {' '.join(words)}: {'ok' if status == 0 else self.thread.said}")
        # During a fault a promotion may be unable to compare the clusters, and asks. That is a failed attempt, not a misuse.
        has_doubts = words[:2] == ["mirror", "promote"] and "cannot ask for confirmation" in self.thread.said
        if (status == 2 and not has_doubts) or "panicked" in self.thread.said:
            raise Failed(f"`ottla {' '.join(words)}` says: {self.thread.said}")
        # That command also answers when it has found a problem, as it does during most faults.
        has_answered = status == 0 or (status == 1 and words[:2] == ["bucket", "status"])
        return [json.loads(line) for line in done.stdout.splitlines() if line.startswith("{")] if has_answered else None

    def insist(self, *words, unless=None, at=None):
        """Repeats a command until it succeeds. A failed attempt may have had its effect, so that the next ones fail as
        well: `unless` is a pattern for that error, or a function that finds out."""
        result, attempts = None, itertools.count()

        def is_done():
            nonlocal result
            result, is_repeated = self.ottla(*words, at=at), next(attempts) > 0
            said = self.thread.said
            if result is None and is_repeated and unless and (unless() if callable(unless) else re.search(unless, said)):
                result = []
            self.thread.said = said
            return result is not None

        try:
            self.until(is_done, f"`ottla {' '.join(map(str, words))}` succeeds", pause_s=1)
        except Failed as failed:
            raise Failed(f"{failed}; it says: {getattr(self.thread, 'said', '')}") from None
        return result

    def has_znode(self, path):
        return self.ottla("coordinator", "stat", path) is not None

    def partitions(self, topic):
        return self.insist("topics", "describe", topic)[0]["partitions"]

    def until_healthy(self):
        self.insist("cluster", "health", "--wait", "--timeout", f"{self.limit_s:.0f}s", "--brokers", len(BROKERS))

    def leading_member(self):
        """A list of the coordinators' leader; empty during an election."""
        rows = self.ottla("coordinator", "members") or []
        return [member for row in rows if row["leads"] and (member := self.members.get(int(row["member"])))]

    def voters(self):
        return {int(row["member"]) for row in self.ottla("coordinator", "members") or [] if row["role"] == "voter"}

    def add_member(self):
        member = Server(self, "coordinator", next(self.member_ids))
        with self.claims:
            self.claimed.add(member)
            self.members[member.node] = member
        self.configure_member(member)
        member.start()
        self.insist("coordinator", "add", member.node, "--peer", f"127.0.0.1:{member.second_port}", "--client", member.address,
                    unless="nothing|already")
        self.release([member])
        self.until(lambda: member.node in self.voters(), f"{member.name} votes")

    def remove_member(self, member):
        """The caller has claimed it."""
        def is_gone():
            rows = self.ottla("coordinator", "members")
            return rows and all(int(row["member"]) != member.node for row in rows)

        self.insist("coordinator", "remove", member.node, unless=is_gone)
        member.kill()
        del self.members[member.node]

    def add_spare_broker(self):
        broker = Server(self, "broker", next(self.spare_ids))
        self.configure_broker(broker)
        broker.start()
        self.brokers[broker.node] = broker
        return broker
