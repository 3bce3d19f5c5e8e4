"""The load generator of the fault tests, as a process."""

import json
import select
import subprocess

from .cluster import PARTITIONS, TOPIC
from .process import TIMEOUT_S, Failed, until

LOAD_TIMEOUT_S = 180


class Load:
    """The load generator, `tests/faults/load/main.rs`."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.process = subprocess.Popen([
            f"{cluster.binaries}/replication-load", "--bootstrap-server", cluster.bootstrap(),
            "--topic", TOPIC, "--partitions", str(PARTITIONS), *cluster.login],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=cluster.log, text=True)

    def request(self, command):
        try:
            self.process.stdin.write(f"{command}\n")
            self.process.stdin.flush()
        except BrokenPipeError:
            raise Failed(f"the load generator ended before the command `{command}`") from None
        # Every command has one line of output and only one is in progress, so no line can be buffered.
        if not select.select([self.process.stdout], [], [], LOAD_TIMEOUT_S)[0]:
            raise Failed(f"the load generator did not answer `{command}` within {LOAD_TIMEOUT_S} s")
        line = self.process.stdout.readline()
        if not line:
            raise Failed(f"the load generator exited with status {self.process.wait()}")
        return json.loads(line)

    def goes_on(self):
        """Waits until every partition acknowledges new records, since the metadata that brokers report may
        be older than the fault. Returns how long that took, in seconds."""
        self.request("pulse")
        silent = {}

        def are_all():
            nonlocal silent
            # All partitions must be alive in the same interval.
            silent = self.request("pulse")["silent"]
            return not silent

        try:
            return until(are_all, "every partition acknowledges records", pause_s=0.5)
        except Failed as failed:
            silent_partitions = [each for each in self.cluster.partitions()
                                 if str(each["partition"]) in silent]
            raise Failed(f"{failed}; silent partitions with their writers' last errors: {silent}; "
                         f"their metadata: {silent_partitions}; {self.cluster.ended()}") from None

    def end(self):
        self.process.kill()
        self.process.wait(TIMEOUT_S)
