"""Runs episodes on several clusters side by side. Each cluster belongs to a worker process, and lives until an episode
fails on it or needs other clients."""

import contextlib
import glob
import json
import os
import queue
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time

from servers import isolation

from .faults import FAULTS

FOLDER = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))


class Worker:
    def __init__(self, arguments, has_patient_clients):
        self.base, self.has_patient_clients = tempfile.mkdtemp(prefix="week-"), has_patient_clients
        options = {"binaries": arguments.binaries, "base": self.base, "is_isolated": isolation.is_possible(),
                   "limit_s": arguments.resume_within, "has_patient_clients": has_patient_clients}
        path = os.pathsep.join([FOLDER, os.path.join(os.path.dirname(FOLDER), "harness")])
        with open(os.path.join(self.base, "worker.log"), "w") as log:
            # In a process group of its own, so that its servers can be ended whatever becomes of it.
            self.process = subprocess.Popen(
                [*(isolation.UNSHARE if options["is_isolated"] else []), sys.executable, "-m", "week.episode", json.dumps(options)],
                stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True, env={**os.environ, "PYTHONPATH": path},
                start_new_session=True)

    def run(self, episode):
        with contextlib.suppress(BrokenPipeError):
            print(json.dumps(episode), file=self.process.stdin, flush=True)
        line = self.process.stdout.readline()
        return json.loads(line) if line else {"error": "the process of the clients has died; see worker.log"}

    def end(self, keep=None):
        """`keep` is a folder for the logs."""
        if self.process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()
        if keep:
            shutil.rmtree(keep, ignore_errors=True)
            os.makedirs(keep)
            for log in glob.glob(os.path.join(self.base, "*.log")):
                shutil.copy(log, keep)
        shutil.rmtree(self.base, ignore_errors=True)


def run(arguments, episodes):
    """Yields each episode with its outcome, as they end."""
    def needs_patience(episode):
        return FAULTS[episode["fault"]].needs_patient_clients

    # In this order each job changes its clients only once.
    waiting, outcomes, workers = list(reversed(sorted(episodes, key=needs_patience))), queue.Queue(), []

    def work():
        worker = None
        with contextlib.suppress(IndexError):
            while episode := waiting.pop():
                began = time.monotonic()
                try:
                    if worker and worker.has_patient_clients != needs_patience(episode):
                        worker.end()
                        worker = None
                    if worker is None:
                        workers.append(worker := Worker(arguments, needs_patience(episode)))
                    outcome = worker.run(episode)
                    if "error" in outcome:
                        outcome["logs"] = os.path.join(arguments.keep, f"{arguments.seed}-{episode['number']}-{episode['fault']}")
                        worker.end(outcome["logs"])
                except (OSError, ValueError) as error:
                    outcome = {"error": repr(error), "logs": None}
                worker = None if "error" in outcome else worker
                outcomes.put((episode, {**outcome, "seconds": round(time.monotonic() - began)}))
        if worker:
            worker.end()

    for _ in range(arguments.jobs):
        threading.Thread(target=work, daemon=True).start()
    try:
        for _ in episodes:
            yield outcomes.get()
    finally:
        waiting.clear()
        for worker in workers:
            worker.end()
