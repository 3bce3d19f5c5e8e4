"""What the exactly-once tests share: three brokers, and Java programs that are killed and started again."""

import contextlib
import os
import signal
import subprocess
import sys
import tempfile

from servers import network
from servers import Failed, Process, until
from servers.cluster import Cluster

HERE = os.path.dirname(os.path.abspath(__file__))
# How long a Java program may take for one step. On a busy machine its start alone takes a minute.
STEP_TIMEOUT_S = 300
LOG4J = os.path.join(HERE, "../java/log4j2-tools.properties")
# Broker configs with which a killed application leaves its streams group soon.
STREAMS_GROUPS = {"group.streams.min.session.timeout.ms": 10000, "group.streams.session.timeout.ms": 10000,
                  "group.streams.min.heartbeat.interval.ms": 1000, "group.streams.heartbeat.interval.ms": 1000}


@contextlib.contextmanager
def three_brokers(binaries, settings=None):
    """Starts a cluster in a temporary folder, and stops it at the end. Keeps the folder if the test fails."""
    base = tempfile.mkdtemp(prefix="exactly-once-")
    # The program `timeout` ends a test with SIGTERM. Its servers must end too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended by SIGTERM"))
    net = network.Loopback()
    cluster = Cluster(os.path.abspath(binaries), base, net, {}, more_settings=settings)
    try:
        cluster.start()
        until(lambda: cluster.are_registered(3), "all brokers are registered")
        yield cluster, base
        complaints = cluster.complaints(None)
        if complaints:
            raise Failed(f"{len(complaints)} errors in the servers' log: {complaints[:3]}")
    except BaseException:
        print(f"logs and data are in {base}", flush=True)
        raise
    else:
        cluster.stop()
        subprocess.run(["rm", "-rf", base], check=True)
    finally:
        cluster.stop()
        net.close()


class JavaProgram(Process):
    """A process with a log of its own, to which each run appends."""

    def __init__(self, name, folder, class_path, *arguments, heap="300m"):
        self.log_path = os.path.join(folder, f"{name.replace(' ', '-')}.log")
        command = ["java", f"-Xmx{heap}", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC",
                   f"-Dlog4j2.configurationFile={LOG4J}", f"-Djava.io.tmpdir={folder}",
                   "-cp", class_path, *arguments]
        super().__init__(name, command, folder, open(self.log_path, "ab"))

    def fail(self, what):
        raise Failed(f"{self.name} {what}; its last lines: {self.printed()[-5:]}")


def committed(cluster, topic, partition):
    """The values that a `read_committed` consumer gets, in their order."""
    done = subprocess.run(
        [f"{cluster.binaries}/ottla", "consume", topic, "--partition", str(partition), "--committed",
         "--from-beginning", "--exit-at-end", "-b", cluster.bootstrap()],
        capture_output=True, text=True, timeout=120)
    if done.returncode != 0:
        raise Failed(f"cannot read {topic}: {done.stderr}")
    return done.stdout.splitlines()


def compare(expected, found, what):
    """Fails with the first difference."""
    if expected == found:
        return
    at = next((at for at, (one, other) in enumerate(zip(expected, found)) if one != other),
              min(len(expected), len(found)))
    raise Failed(f"{what}: {len(expected)} records in, {len(found)} out, {len(set(found))} of them distinct; "
                 f"at {at} expected {expected[at:at + 3]}, found {found[at:at + 3]}")
