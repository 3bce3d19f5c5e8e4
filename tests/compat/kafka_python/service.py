"""Replaces a module that is missing in kafka-python's source package. The original starts Kafka; this one starts Ottla."""

import os
import signal
from pathlib import Path

from servers import Process


class ExternalService:
    """A broker that is already running."""

    def __init__(self, host, port):
        self.host, self.port = host, port

    def open(self):
        pass

    def close(self):
        pass

    def dump_logs(self):
        pass

    def stop(self):
        pass


class SpawnedService:
    """A broker and its coordinator, from $OTTLA_BINARIES. The last argument is the broker's file. Both log to $SERVERS_LOG."""

    def __init__(self, args, env):
        self.config, self.env, self.processes = Path(args[-1]), env, []

    def start(self):
        text = self.config.read_text()
        self.settings = dict(line.split("=", 1) for line in text.splitlines() if "=" in line)
        # Written by the replacement of kafka-storage.sh.
        users = self.config.with_name("initial-users")
        if users.exists():
            self.config.write_text(f"{text}\nsasl.scram.initial.users={users.read_text()}")
        address = self.settings["coordinator.connect"]
        self.spawn("ottla-coordinator", "--dir", self.config.with_name("coordinator"), "--listen", address)
        self.spawn("ottla-broker", "--config", self.config)

    def spawn(self, program, *arguments):
        command = [os.path.join(self.env["OTTLA_BINARIES"], program), "serve", *arguments]
        self.processes.append(Process(program, command, None, open(self.env["SERVERS_LOG"], "ab")))
        self.processes[-1].start()

    def wait_for(self, pattern, timeout=30):
        """The pattern is a line of Kafka's log, so this waits for the listener instead."""
        self.processes[-1].until_it_listens(int(self.settings["listeners"].rsplit(":", 1)[1]))
        return True

    def dump_logs(self):
        pass

    def stop(self):
        while self.processes:
            process = self.processes.pop()
            process.signal(signal.SIGTERM)
            process.wait()
