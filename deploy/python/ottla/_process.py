"""The process of `ottla dev --test`, and calls to its control port."""

import http.client
import json
import os
import select
import shutil
import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from ottla._errors import InvalidArgumentError, OttlaError, WaitTimeoutError

# These only catch a hang. A cluster starts and ends within a second.
START_TIMEOUT_S = 120
STOP_TIMEOUT_S = 30
# How much longer than its own time limit an operation may take.
CALL_TIMEOUT_S = 120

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
    """A running cluster. It ends when this process does, however that happens, because its standard input closes."""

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
        try:
            self.ready = self._read_ready()
        except BaseException:
            self.close()
            raise

    def _read_ready(self) -> dict[str, Any]:
        assert self._child.stdout
        poll = select.poll()
        poll.register(self._child.stdout, select.POLLIN)
        line = self._child.stdout.readline() if poll.poll(START_TIMEOUT_S * 1000) else b""
        try:
            return dict(json.loads(line))
        except ValueError:
            raise OttlaError(f"the cluster did not start:\n{self.log()}".rstrip()) from None

    @property
    def pid(self) -> int:
        return self._child.pid

    def log(self) -> str:
        if self._log.closed:
            return self._final_log
        # Not `read`: the cluster writes at the position that it shares with us.
        descriptor = self._log.fileno()
        return os.pread(descriptor, os.fstat(descriptor).st_size, 0).decode(errors="replace")

    def call(self, operation: str, **arguments: object) -> dict[str, Any]:
        __tracebackhide__ = True
        if self._log.closed:
            raise OttlaError("the cluster is closed")
        waits_ms = arguments.get("timeout_ms")
        timeout = CALL_TIMEOUT_S + (waits_ms / 1000 if isinstance(waits_ms, int) else 0)
        # Not urllib, which would use the proxy of the environment.
        connection = http.client.HTTPConnection(self.ready["control"].removeprefix("http://"), timeout=timeout)
        try:
            connection.request("POST", f"/{operation}", json.dumps(arguments), {"Content-Type": "application/json"})
            response = connection.getresponse()
            result = dict(json.load(response))
        except (OSError, http.client.HTTPException) as error:
            raise OttlaError(f"the cluster does not answer {operation}: {error}\n{self.log()}".rstrip()) from None
        finally:
            connection.close()
        if response.status != 200:
            raise ERRORS.get(response.status, OttlaError)(result["error"])
        return result

    def close(self) -> int:
        """Returns the exit status."""
        if not self._log.closed:
            # A forked child may have inherited the other end of standard input.
            self._child.terminate()
            try:
                self._child.communicate(timeout=STOP_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                self._child.kill()
                self._child.communicate()
            self._final_log = self.log()
            self._log.close()
        return self._child.returncode
