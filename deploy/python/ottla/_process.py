"""The process of `ottla dev --test`, and calls to its control port."""

import http.client
import json
import os
import select
import shutil
import subprocess
import tempfile
import weakref
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from ottla._errors import InvalidArgumentError, OttlaError, WaitTimeoutError

# These only catch a hang. A cluster starts and ends within a second.
START_TIMEOUT_S = 120
STOP_TIMEOUT_S = 30
# How much longer than its own time limit an operation may take.
CALL_TIMEOUT_S = 120

# The control port's limit.
BODY_BYTES_MAX = 64 << 20

ERRORS = {400: InvalidArgumentError, 504: WaitTimeoutError}


def find_binary() -> str:
    if named := os.environ.get("OTTLA_BINARY"):
        if found := shutil.which(named):
            return found
        raise OttlaError(f"OTTLA_BINARY is {named!r}, which is not an executable file")
    packaged = Path(__file__).parent / "bin" / "ottla"
    if not packaged.is_file():
        raise OttlaError("this wheel has no binary: build Ottla, and set OTTLA_BINARY to the path of the program ottla")
    return str(packaged)


class Process:
    """A running cluster. It ends when this process does, also by SIGKILL, because its standard input closes."""

    def __init__(self, flags: Sequence[str]) -> None:
        command = [find_binary(), "dev", "--test", "--until-stdin-closes", *flags]
        # Without a name, so that nothing is left of it.
        self._log = tempfile.TemporaryFile()  # noqa: SIM115
        self._final_log = ""
        try:
            # In a session of its own: killed with our process group, it could not remove its data.
            self._child = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self._log, start_new_session=True
            )
        except OSError as error:
            self._log.close()
            raise OttlaError(f"cannot run {command[0]}: {error}") from None
        self._owner = os.getpid()
        self.ready: dict[str, Any] = {}
        RUNNING.add(self)
        try:
            self.ready = self._read_ready()
        except BaseException:
            self.close()
            raise

    def _read_ready(self) -> dict[str, Any]:
        assert self._child.stdout
        poll = select.poll()
        poll.register(self._child.stdout, select.POLLIN)
        if not poll.poll(START_TIMEOUT_S * 1000):
            raise OttlaError(f"the cluster did not start within {START_TIMEOUT_S} s\n{self.log()}".rstrip())
        line = self._child.stdout.readline()
        try:
            return dict(json.loads(line))
        except (ValueError, TypeError):
            status = self.close() if line else self._child.wait()
            raise OttlaError(f"the cluster did not start (exit status {status})\n{self.log()}".rstrip()) from None

    def leave_to_parent(self) -> None:
        """In a forked child, whose copy of the pipe would keep the cluster alive."""
        assert self._child.stdin
        self._child.stdin.close()

    @property
    def closed(self) -> bool:
        return self._log.closed

    @property
    def pid(self) -> int:
        return self._child.pid

    def log(self) -> str:
        if self.closed:
            return self._final_log
        # Not `read`: the cluster writes at the position that it shares with us.
        descriptor = self._log.fileno()
        return os.pread(descriptor, os.fstat(descriptor).st_size, 0).decode(errors="replace")

    def call(self, operation: str, **arguments: object) -> dict[str, Any]:
        __tracebackhide__ = True
        if self.closed:
            raise OttlaError("the cluster is closed")
        body = json.dumps(arguments)
        if len(body) > BODY_BYTES_MAX:
            raise InvalidArgumentError(f"{operation} takes {BODY_BYTES_MAX >> 20} MiB of JSON at most; use several calls")
        waits_ms = arguments.get("timeout_ms")
        timeout = CALL_TIMEOUT_S + (waits_ms / 1000 if isinstance(waits_ms, int) else 0)
        # Not urllib, which would use the proxy of the environment.
        connection = http.client.HTTPConnection(self.ready["control"].removeprefix("http://"), timeout=timeout)
        try:
            connection.request("POST", f"/{operation}", body, {"Content-Type": "application/json"})
            response = connection.getresponse()
            result = dict(json.load(response))
        except (OSError, http.client.HTTPException) as error:
            status = self._child.poll() if self._owner == os.getpid() else None
            cause = f"does not answer {operation}: {error}" if status is None else f"has ended with the status {status}"
            raise OttlaError(f"the cluster {cause}\n{self.log()}".rstrip()) from None
        finally:
            connection.close()
        if response.status != 200:
            raise ERRORS.get(response.status, OttlaError)(result["error"])
        return result

    def close(self) -> int:
        """Returns the exit status."""
        if self._owner != os.getpid():
            return 0
        if not self.closed:
            self._child.terminate()
            try:
                self._child.communicate(timeout=STOP_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                self._child.kill()
                self._child.communicate()
            if self._child.returncode < 0 and "dir" in self.ready:
                # A signal has kept it from doing this itself.
                shutil.rmtree(self.ready["dir"], ignore_errors=True)
            self._final_log = self.log()
            self._log.close()
        return self._child.returncode


RUNNING: weakref.WeakSet[Process] = weakref.WeakSet()


def after_fork() -> None:
    for process in RUNNING:
        process.leave_to_parent()


os.register_at_fork(after_in_child=after_fork)
