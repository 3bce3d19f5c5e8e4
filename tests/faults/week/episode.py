"""An episode is one fault and the operations that overlap it. As a program this is a worker: it starts a cluster, reads
episodes from its standard input and prints their outcomes, as lines of JSON. It ends after the first failure."""

import concurrent.futures
import json
import os
import random
import resource
import sys
import threading
import time
import traceback

from servers import Failed, isolation
from servers.growth import expect_growth
from servers.health import Health

from . import clients
from .faults import FAULTS
from .operations import OPERATIONS
from .site import BROKERS, Site
from .watch import Watch

# How long a fault lasts at least. With operations it outlasts a broker's session.
HOLD_S, HOLD_ALONE_S = 8, 3
# An operation begins with the fault, or up to this long after it.
SPREAD_S = 2


class Week:
    def __init__(self, site):
        self.site, self.watch, self.steady, self.applications = site, None, None, []

    def start(self, has_all_clients):
        self.site.start()
        self.steady = clients.start_steady(self.site)
        self.applications = [self.steady, *(clients.start_others(self.site, self.steady) if has_all_clients else [])]
        self.watch = Watch(self.site, self.steady, self.applications)
        self.together({each.name: each.verify for each in self.applications})
        self.watch.start()

    def together(self, tasks):
        """Runs functions side by side. Fails as soon as one of them or the watch does."""
        def run(name, task, future):
            try:
                future.set_result(task())
            except Exception as error:
                self.site.note(traceback.format_exc())
                future.set_exception(Failed(f"{name}: {error if isinstance(error, Failed) else repr(error)}"))

        waiting = {concurrent.futures.Future() for _ in tasks}
        for (name, task), future in zip(tasks.items(), waiting):
            threading.Thread(target=run, args=(name, task, future), daemon=True).start()
        while waiting:
            done, waiting = concurrent.futures.wait(waiting, 0.2)
            if problems := [*self.watch.problems.copy().values(), *filter(None, [self.watch.failure])]:
                raise Failed("; ".join(problems))
            for future in done:
                future.result()

    def suffer(self, name, chance, hold_s, outcome):
        """Keeps up the fault until every kind of write has succeeded in spite of it."""
        self.steady.longest_wait_s = 0
        with FAULTS[name].inject(self.site, chance):
            time.sleep(hold_s)
            since = time.monotonic()
            self.site.until(lambda: all((each.waiting_since() or since) >= since for each in self.applications),
                            "writes resume", pause_s=0.05)
            outcome["pause_s"] = round(self.steady.longest_wait_s, 2)
            self.site.note(f"writes have resumed after {outcome['pause_s']} s; ending {name}")

    def serve(self):
        """Every partition of the applications takes writes, and they find all that was acknowledged."""
        site, topics = self.site, [topic for each in self.applications for topic in each.written_topics()]
        partitions = [(topic, each["partition"]) for topic in topics for each in site.partitions(topic)]
        expect_growth(clients.client_config(site), partitions, 3 * site.limit_s)
        self.together({each.name: each.verify for each in self.applications})

    def check_promise(self):
        health = Health(f"{self.site.binaries}/ottla", self.site.bootstrap(), ["--brokers", str(len(BROKERS))])
        health.until_promise_holds(self.serve, 5 * self.site.limit_s)

    def run(self, episode):
        site, outcome = self.site, {}
        site.note(f"episode {episode}")
        chance = random.Random(episode["seed"])
        running = {name: OPERATIONS[name].steps(site, f"{name}-{episode['number']}", random.Random(chance.random()))
                   for name in episode["operations"]}
        commands = {name: [] for name in running}

        def part(name, delay_s=None, ran=None):
            def proceed():
                if delay_s is not None:
                    site.fault_begins.wait()
                    time.sleep(delay_s)
                site.thread.commands = [] if ran is None else ran
                next(running[name], None)

            return proceed

        def fault():
            self.suffer(episode["fault"], chance, HOLD_S if running else HOLD_ALONE_S, outcome)

        site.ottla("topics", "elect", clients.STEADY)
        self.together({name: part(name, ran=commands[name]) for name in running})
        self.together({"before the fault": site.until_healthy})
        site.fault_begins.clear()
        work = {name: part(name, SPREAD_S * chance.random() ** 3, commands[name]) for name in running}
        self.together({**work, episode["fault"]: fault})
        self.together({"after the fault": self.check_promise})
        self.together({name: part(name) for name in running})
        for name, ran in commands.items():
            clients.expect((each for each in OPERATIONS[name].commands if not any(line.startswith(each) for line in ran)),
                           f"commands of {name} did not run")
        for name in os.listdir(site.base):
            if name.endswith(".log") and name != "story.log":
                with open(os.path.join(site.base, name), errors="replace") as log:
                    clients.expect((line for line in log if "panicked" in line), f"panics are in {name}")
        return outcome


def main():
    options = json.loads(sys.argv[1])
    if options["is_isolated"]:
        isolation.prepare()
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(files_max, 1 << 16), files_max))
    week = Week(Site(options["binaries"], options["base"], options["is_isolated"], options["limit_s"],
                     options["has_patient_clients"]))
    try:
        for line in sys.stdin:
            episode = json.loads(line)
            if not week.watch:
                week.start(has_all_clients=bool(episode["operations"]))
            print(json.dumps(week.run(episode)), flush=True)
    except Exception as error:
        week.site.note(traceback.format_exc())
        print(json.dumps({"error": str(error) if isinstance(error, Failed) else repr(error)}), flush=True)
    finally:
        week.site.stop()
        # The clients would wait for their brokers.
        os._exit(0)


if __name__ == "__main__":
    main()
