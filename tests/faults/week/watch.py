"""Checks all the time that writes resume, that health admits it while they do not, and that the servers live within
their memory."""

import contextlib
import time

from .clients import Application
from .site import MEMORY_MIB


class Watch(Application):
    def __init__(self, site, steady, applications):
        super().__init__(site, "the watch")
        self.steady, self.applications = steady, applications
        self.problems, self.admitted_at = {}, 0

    def waited_s(self, application):
        since = application.waiting_since()
        return 0 if since is None else time.monotonic() - max(since, self.site.disturbed_at)

    def step(self):
        time.sleep(0.25)
        for application in self.applications:
            if application.failure:
                self.report(application, application.failure)
            if self.waited_s(application) > (limit_s := application.slowness * self.site.limit_s):
                self.report(application, f"a write of {application.name} got no answer for {limit_s:.0f} s")
        self.check_health()
        for server in self.site.servers():
            process = server.process
            if process and process.poll() is not None and server.should_run and process is server.process:
                self.report(server, f"{server.name} exited with status {process.returncode}: {server.printed()[-1:]}")
            with contextlib.suppress(OSError):
                if server.runs() and (peak := server.memory_mb("VmHWM")) > MEMORY_MIB:
                    self.report(server, f"{server.name} took {peak:.0f} MiB of {MEMORY_MIB}")

    def check_health(self):
        waited_s, silence_max_s = self.waited_s(self.steady), 0.6 * self.site.limit_s
        if waited_s < silence_max_s / 2 or self.admitted_at > time.monotonic() - waited_s:
            return
        if any(server.page("/health") != "ok\n" for server in self.site.servers()):
            self.admitted_at = time.monotonic()
        elif waited_s > silence_max_s:
            self.report("health", f"every /health said ok while a write waited for {silence_max_s:.0f} s")

    def report(self, about, problem):
        if about not in self.problems:
            self.site.note(problem)
            self.problems[about] = problem
