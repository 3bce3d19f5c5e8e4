#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Lets a real Prometheus scrape a secure cluster, and fires and clears each alert of deploy/monitoring by a fault.
First checks that all metrics which alerts and dashboards name exist, and that Prometheus answers each panel.

usage: alerts.py FOLDER [--hold]

FOLDER has `ottla`, `ottla-broker`, `ottla-coordinator` and `replication-load`. Only the durations of the rules are
changed, to a few seconds. --hold prints Prometheus' address and waits for Enter before the faults, to look at the
dashboards. Needs `prometheus` and `promtool` (Debian: prometheus), `strace`, root and loop devices; exits with 77
without.
"""

import contextlib
import glob
import itertools
import json
import os
import re
import resource
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request

from servers import network
from servers import power_cut
from servers import Failed, until
from servers.cluster import NODES, PARTITIONS, TOPIC, Cluster
from servers.load import Load
from servers.local import DevServer

HERE = os.path.dirname(os.path.abspath(__file__))
MONITORING = os.path.join(HERE, "..", "..", "deploy", "monitoring")
HTTP_PORT, DISK_SIZE = 9180, 256 << 20


class WatchedCluster(Cluster):
    def member_settings(self, node):
        return {**super().member_settings(node), "http.listen": self.network.address("coordinator", node, HTTP_PORT)}

    def broker_settings(self, node):
        return {**super().broker_settings(node), "http.listen": self.network.address("broker", node, HTTP_PORT),
                "offsets.topic.num.partitions": 3, "bucket.url": self.bucket, "bucket.backup.password": "of a test",
                "log.retention.check.interval.ms": 1000}

    def client(self, *command, text=""):
        subprocess.run([f"{self.binaries}/ottla", *command, "-b", self.bootstrap(), *self.login], input=text,
                       text=True, check=True, timeout=90, stdout=subprocess.DEVNULL, stderr=self.log)

    def at_source(self, *command):
        """Runs a command against the cluster that this one mirrors."""
        subprocess.run([f"{self.binaries}/ottla", *command, "-b", self.source.address], check=True, timeout=90,
                       stdout=subprocess.DEVNULL, stderr=self.log)


class Prometheus:
    def __init__(self, cluster, base):
        self.address = cluster.network.address("prometheus", 1, 9090)
        with open(os.path.join(MONITORING, "alerts.yml")) as file:
            self.rules = file.read()
        with open(os.path.join(MONITORING, "prometheus.yml")) as file:
            config = file.read().replace("scrape_interval: 15s", "scrape_interval: 2s").replace("15s", "1s")
        for kind in "broker", "coordinator":
            targets = [cluster.network.address(kind, node, HTTP_PORT) for node in NODES]
            config = re.sub(r'\["one\.example.*\]', json.dumps(targets), config, count=1)
        short = re.sub(r"\[\d+[mh]\]", "[8s]", re.sub(r"for: \w+", "for: 1s", self.rules)).replace("offset 1h", "offset 8s")
        token = cluster.security.settings("broker")["http.auth.token"]
        for name, text in ("prometheus.yml", config), ("alerts.yml", short), ("ottla-token", token):
            with open(os.path.join(base, name), "w") as file:
                file.write(text)
        self.process = subprocess.Popen(
            ["prometheus", f"--config.file={base}/prometheus.yml", f"--storage.tsdb.path={base}/tsdb",
             f"--web.listen-address={self.address}", "--log.level=warn"])

    def get(self, path, **parameters):
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        url = f"http://{self.address}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        with opener.open(url, timeout=30) as response:
            return json.load(response)["data"]

    def query(self, expression):
        return self.get("query", query=expression)["result"]

    def scrapes_all(self):
        with contextlib.suppress(OSError):
            return len(self.query("up == 1")) == 2 * len(NODES)
        return False

    def firing(self):
        return {alert["labels"]["alertname"] for alert in self.get("alerts")["alerts"] if alert["state"] == "firing"}

    def failed_scrapes(self):
        targets = self.get("targets")["activeTargets"]
        return [f"{it['scrapePool']} {it['scrapeUrl']}: {it['lastError']}" for it in targets if it["health"] != "up"]

    def stop(self):
        self.process.kill()
        self.process.wait()


def check_text_format(cluster):
    """`promtool` reads only the older format, as some scrapers do."""
    token = cluster.security.settings("broker")["http.auth.token"]
    for kind in "broker", "coordinator":
        url = f"http://{cluster.network.address(kind, 1, HTTP_PORT)}/metrics"
        request = urllib.request.Request(url, headers={"Authorization": f"Bearer {token}", "Accept": "*/*"})
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=30) as page:
            subprocess.run(["promtool", "check", "metrics"], input=page.read(), check=True)


def check_dashboards(prometheus, cause_error):
    """Returns the number of the panels' queries."""
    queries = []
    for path in glob.glob(os.path.join(MONITORING, "dashboards", "*.json")):
        with open(path) as file:
            queries += [target["expr"] for panel in json.load(file)["panels"] for target in panel["targets"]]
    named = set(re.findall(r"\b(?:ottla|process)_\w+", " ".join([prometheus.rules, *queries])))
    # These have series only while their alerts fire.
    named -= {f"ottla_broker_group_{name}" for name in ("lost_offsets", "loss_age_seconds", "partitions_at_risk")}
    missing = named

    def are_exposed():
        nonlocal missing
        missing = named - set(prometheus.get("label/__name__/values"))
        return not missing

    try:
        until(are_exposed, "all metrics are exposed", timeout_s=30)
    except Failed:
        raise Failed(f"no server exposes {sorted(missing)}") from None
    for query in queries:
        query = re.sub(r"\$(topic|group)", ".*", query.replace("$__rate_interval", "5m"))

        def has_data():
            found = prometheus.query(query)
            if not found:
                # The rate of errors needs one after the scrape that first saw their counter.
                cause_error()
            return found

        until(has_data, f"there is data for {query}", timeout_s=30)
    return len(queries)


# Each fault is in force at its `yield`, which names the alerts that must fire, and is over when it returns.

class Repeated(set):
    """The alerts of a fault that wears off, so that `cause` is called until they fire."""

    def __init__(self, alerts, cause):
        super().__init__(alerts)
        self.cause = cause


def stalled_group(cluster):
    cluster.client("produce", "orders", text="unread\n")
    yield {"OttlaConsumerGroupStalled"}
    cluster.client("consume", "orders", "--group", "billing", "--exit-at-end")


def overtaken_group(cluster):
    cluster.retry("topics", "create", "expiring", "-p", "1", "-r", "3", "--config", "retention.ms=10d")
    cluster.client("produce", "expiring", "--timestamp-ms", str(int(time.time() - 9 * 86400) * 1000), text="old\n" * 3)
    cluster.client("groups", "reset", "late", "--topic", "expiring", "--to", "earliest", "--execute")
    yield {"OttlaGroupNearRetention"}
    cluster.client("configs", "set", "topic", "expiring", "retention.ms=1d")
    yield {"OttlaGroupLostRecords"}
    cluster.client("groups", "delete", "late")


def misspelled_group(cluster):
    cluster.retry("topics", "create", "held", "-p", "1", "-r", "3", "--config", "retention.ms=1d",
                  "--config", "retention.bytes=10MiB", "--config", "retention.groups=biling")
    cluster.client("produce", "held", "--timestamp-ms", str(int(time.time() - 9 * 86400) * 1000), text="old\n" * 3)
    yield {"OttlaRetentionHeld"}
    cluster.client("configs", "unset", "topic", "held", "retention.groups")


def too_many_series(cluster):
    cluster.client("configs", "set", "broker", "default", "metrics.series.max=2")
    yield {"OttlaSeriesLeftOut"}
    cluster.client("configs", "unset", "broker", "default", "metrics.series.max")


def dead_broker(cluster):
    cluster.client("groups", "reset", "billing", "--topic", "unreplicated", "--to", "latest", "--execute")
    cluster.brokers[3].kill()
    yield {"OttlaServerDown", "OttlaUnderReplicated", "OttlaBelowMinIsr", "OttlaOfflinePartitions", "OttlaLagUnknown"}
    cluster.brokers[3].start()


def unclean_election(cluster):
    cluster.retry("topics", "create", "fragile", "--partitions", "1", "--replication-factor", "2",
                  "--config", "unclean.leader.election.enable=true")
    leader, follower = cluster.ottla("topics", "describe", "fragile")[0]["partitions"][0]["replicas"]
    cluster.brokers[follower].terminate()
    cluster.client("produce", "fragile", text="lost\n")
    cluster.brokers[leader].kill()
    cluster.brokers[follower].start()
    yield {"OttlaUncleanElection"}
    cluster.brokers[leader].start()


def shortened_log(cluster):
    cluster.retry("topics", "create", "shortened", "-p", "1", "-r", "3")
    # The second record tells the followers that the first is committed.
    for text in "first\n", "second\n":
        cluster.client("produce", "shortened", text=text)
    cluster.brokers[3].terminate()
    for path in files_of(cluster, 3, "shortened-0/*.log"):
        os.truncate(path, 0)
    cluster.brokers[3].start()
    yield {"OttlaReplicaRefetched"}


def files_of(cluster, node, pattern):
    return sorted(glob.glob(f"{cluster.disks['broker', node].mount_point}/**/{pattern}", recursive=True))


def lost_marker(cluster):
    cluster.retry("topics", "create", "ledger", "-p", "1", "-r", "1")
    [node] = cluster.ottla("topics", "describe", "ledger")[0]["partitions"][0]["replicas"]
    # The backup would supply the marker.
    os.rename(cluster.bucket, f"{cluster.bucket}-away")
    for text in "first\n", "second\n":
        cluster.client("produce", "ledger", "--transactional-id", "clerk", text=text)
    cluster.client("consume", "ledger", "--from-beginning", "--max-records", "2")
    cluster.brokers[node].terminate()
    with open(files_of(cluster, node, "ledger-0/*.log")[0], "r+b") as file:
        first_size = 12 + int.from_bytes(file.read(12)[8:], "big")
        file.seek(first_size + 30)
        file.write(b"\xff\xff")
    # Without it, nothing proves that the transaction index is whole.
    os.remove(files_of(cluster, node, "segment-inventory")[0])
    cluster.brokers[node].start()
    yield {"OttlaRecordsLost", "OttlaTransactionUndecided"}
    cluster.retry("transactions", "decide", "--partition", "ledger:0", "--start-offset", "0", "--outcome", "commit", "--yes")
    cluster.retry("topics", "delete", "ledger")
    os.rename(f"{cluster.bucket}-away", cluster.bucket)


def foreign_records(cluster):
    holders = set(NODES)
    for topic in "ours", "theirs":
        cluster.retry("topics", "create", topic, "-p", "1", "-r", "2")
        holders &= set(cluster.ottla("topics", "describe", topic)[0]["partitions"][0]["replicas"])
        for _ in range(2):
            cluster.client("produce", topic, text=f"{topic:8}\n")
    shutil.copyfile(*(files_of(cluster, min(holders), f"{topic}-0/*.log")[0] for topic in ("theirs", "ours")))
    scrub = [f"{cluster.binaries}/ottla", "topics", "scrub", "ours", "-b", cluster.bootstrap(), *cluster.login]
    yield Repeated({"OttlaReplicasDiffer"}, lambda: subprocess.run(scrub, stdout=cluster.log, stderr=cluster.log, check=False))
    cluster.retry("topics", "delete", "ours")


def no_majority(cluster):
    for node in 1, 2:
        cluster.members[node].kill()
    yield {"OttlaCoordinatorsWithoutLeader", "OttlaBrokerWithoutCoordinator"}
    # Without a majority, it stays registered.
    cluster.brokers[3].kill()
    yield {"OttlaBrokerImpaired"}
    for node in 1, 2:
        cluster.members[node].start()
    cluster.brokers[3].start()


def dead_coordinator(cluster):
    cluster.members[3].kill()
    yield {"OttlaServerDown"}
    cluster.members[3].start()


@contextlib.contextmanager
def late_syncs(server, delay_s, calls="sync"):
    """Holds up every sync of a server, or the system calls that match a pattern."""
    command = ["strace", "--follow-forks", f"--attach={server.process.pid}", f"--output={os.devnull}", f"--trace=/{calls}",
               f"--inject=/{calls}:delay_enter={delay_s}s"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as tracer:
        try:
            said = tracer.stderr.readline()
            if "attached" not in said:
                raise Failed(f"strace says: {said}")
            yield
        finally:
            tracer.kill()


def stalled_coordinator(cluster):
    with late_syncs(cluster.members[2], 3600):
        # A member falls behind only if there is something to write.
        cluster.retry("topics", "create", "news", "-p", "1", "-r", "3")
        yield {"OttlaCoordinatorStalled"}


def slow_disk(cluster):
    with late_syncs(cluster.brokers[3], 2):
        cluster.client("produce", "scratch", text="slow\n")
        yield {"OttlaDiskSlow"}


def hung_disk(cluster):
    with late_syncs(cluster.brokers[2], 3600):
        cluster.client("produce", "scratch", text="hung\n")
        yield {"OttlaDiskHung"}


def hung_file_system(cluster):
    with late_syncs(cluster.brokers[2], 3600, calls="sync|statfs"):
        cluster.client("produce", "scratch", text="hung\n")
        yield {"OttlaMetricsIncomplete"}


def full_disk(cluster):
    def overflow():
        power_cut.fill(os.path.join(ballast, str(next(numbers))))
        cluster.client("produce", "scratch", text=("x" * 100_000 + "\n") * 10)

    numbers = itertools.count()
    with tempfile.TemporaryDirectory(dir=cluster.disks["broker", 1].mount_point) as ballast:
        # On a full disk, the broker gives back the space of its journal, and records fit again.
        yield Repeated({"OttlaDiskFull"}, overflow)


def filling_disk(cluster):
    disk = cluster.disks["broker", 1].mount_point
    filler, usage = os.path.join(disk, "filler"), shutil.disk_usage(disk)
    with open(filler, "wb") as file:
        os.posix_fallocate(file.fileno(), 0, usage.free - usage.total // 8)
    yield {"OttlaDiskFilling"}
    os.remove(filler)


def few_files(cluster):
    pid = cluster.brokers[2].process.pid
    before = resource.prlimit(pid, resource.RLIMIT_NOFILE)
    resource.prlimit(pid, resource.RLIMIT_NOFILE, (len(os.listdir(f"/proc/{pid}/fd")) * 10 // 9, before[1]))
    yield {"OttlaOpenFilesNearLimit"}
    resource.prlimit(pid, resource.RLIMIT_NOFILE, before)


def expiring_certificate(cluster):
    def renew(days):
        subprocess.run([f"{cluster.binaries}/ottla", "secure", "renew", "--dir", cluster.security.folder,
                        "--days", str(days)], check=True, stdout=subprocess.DEVNULL)

    renew(7)
    yield {"OttlaCertificateExpiring"}
    renew(365)


def throttled_mirror(cluster):
    cluster.client("mirror", "alter", "old", "--throttle", "1KB")
    cluster.at_source("bench", "produce", "copied", "--records", "10000")
    yield {"OttlaMirrorLagging"}
    cluster.client("mirror", "alter", "old", "--throttle", "off")


def recreated_source_topic(cluster):
    cluster.at_source("topics", "delete", "copied")
    cluster.at_source("topics", "create", "copied", "-p", "1")
    yield {"OttlaMirrorStopped"}
    cluster.client("mirror", "recopy", "old", "--yes")
    # The fault lasts until the mirror has made a new copy.
    until(lambda: cluster.ottla("topics", "describe", "copied"), "the topic is copied again")


def dead_source(cluster):
    cluster.source.kill()
    yield {"OttlaMirrorWithoutSource"}
    cluster.source.start()


def lost_bucket(cluster):
    os.rename(cluster.bucket, f"{cluster.bucket}-away")
    cluster.client("produce", "scratch", text="not backed up\n")
    yield {"OttlaBucketFailing", "OttlaBackupOld"}
    os.rename(f"{cluster.bucket}-away", cluster.bucket)


FAULTS = [stalled_group, dead_broker, unclean_election, shortened_log, lost_marker, foreign_records, no_majority,
          dead_coordinator, stalled_coordinator, slow_disk, hung_disk, full_disk, filling_disk, few_files, expiring_certificate,
          throttled_mirror, recreated_source_topic, dead_source, lost_bucket, overtaken_group, misspelled_group, too_many_series,
          hung_file_system]


def start_cluster(binaries, base, stack):
    # Disks of their own, so that it does not matter how full this machine's is.
    disks = {}
    for node in NODES:
        folder = os.path.join(base, f"disk-{node}")
        os.mkdir(folder)
        disks["broker", node] = power_cut.Disk(folder, DISK_SIZE)
        stack.callback(disks["broker", node].close)
    WatchedCluster.bucket = os.path.join(base, "bucket")
    os.mkdir(WatchedCluster.bucket)
    cluster = WatchedCluster(binaries, base, network.Loopback(), disks, is_secure=True)
    stack.callback(cluster.stop)
    cluster.start()
    until(lambda: cluster.are_registered(3), "all brokers are registered")
    cluster.retry("topics", "create", TOPIC, "-p", str(PARTITIONS), "-r", "3", "--config", "min.insync.replicas=3")
    cluster.retry("topics", "create", "orders", "-p", "1", "-r", "3")
    cluster.retry("topics", "create", "scratch", "-p", "1", "-r", "3")
    cluster.retry("topics", "create", "unreplicated", "-p", "3", "-r", "1")
    cluster.client("produce", "orders", text="read\n")
    cluster.client("consume", "orders", "--group", "billing", "--from-beginning", "--exit-at-end")
    cluster.source = DevServer(f"{binaries}/ottla", os.path.join(base, "source"), cluster.log, more_flags=["--no-console"])
    stack.callback(cluster.source.kill)
    cluster.source.start()
    cluster.at_source("bench", "produce", "copied", "-p", "1", "--records", "10")
    cluster.client("mirror", "create", "old", "--from", cluster.source.address, "--topics", "copied", "-r", "3")
    return cluster


def fire_all(cluster, prometheus):
    def fire(expected):
        if isinstance(expected, Repeated):
            expected.cause()
        return expected <= prometheus.firing()

    fired = set()
    for fault in FAULTS:
        with contextlib.closing(fault(cluster)) as stages:
            for expected in stages:
                until(lambda: fire(expected), f"{sorted(expected)} fire", pause_s=0.3)
                fired |= expected
        until(lambda: prometheus.scrapes_all() and not prometheus.firing(), f"no alert fires after {fault.__name__}",
              pause_s=0.3)
        print(f"{fault.__name__}: fired and cleared {', '.join(sorted(expected))}", flush=True)
    without_fault = set(re.findall(r"alert: (\w+)", prometheus.rules)) - fired
    if without_fault:
        raise Failed(f"no fault fires {sorted(without_fault)}")
    return len(fired)


def main():
    if len(sys.argv) < 2 or sys.argv[1].startswith("-"):
        sys.exit(__doc__)
    power_cut.skip_unless_possible()
    if not all(map(shutil.which, ["prometheus", "promtool", "strace"])):
        power_cut.skip("prometheus, promtool or strace is not on the PATH")
    subprocess.run(["promtool", "check", "rules", os.path.join(MONITORING, "alerts.yml")], check=True)
    subprocess.run(["promtool", "test", "rules", os.path.join(HERE, "alert-cases.yml")], check=True)
    with contextlib.ExitStack() as stack:
        base = stack.enter_context(tempfile.TemporaryDirectory(prefix="alerts-"))
        cluster = start_cluster(os.path.abspath(sys.argv[1]), base, stack)
        prometheus = Prometheus(cluster, base)
        stack.callback(prometheus.stop)
        until(prometheus.scrapes_all, "Prometheus scrapes all servers")
        load = Load(cluster)
        stack.callback(load.end)
        # Rates need requests and errors between two scrapes.
        for _ in range(2):
            cluster.ottla("topics", "create", "orders")
            cluster.client("consume", "orders", "--group", "billing", "--exit-at-end")
            load.goes_on()
        count = check_dashboards(prometheus, lambda: cluster.ottla("topics", "create", "orders"))
        print(f"{count} queries of the dashboards have data", flush=True)
        check_text_format(cluster)
        if "--hold" in sys.argv:
            input(f"Prometheus listens on {prometheus.address}; Enter continues\n")
        load.end()
        try:
            until(lambda: not prometheus.firing(), "no alert fires in a healthy cluster")
            fired = fire_all(cluster, prometheus)
        except Failed as failed:
            raise Failed(f"{failed}; firing: {sorted(prometheus.firing())}; "
                         f"failed scrapes: {prometheus.failed_scrapes()}; {cluster.ended()}") from None
    print(f"alerts: {fired} passed, 0 failed")


if __name__ == "__main__":
    try:
        main()
    except Failed as failed:
        sys.exit(f"FAILED alerts: {failed}")
