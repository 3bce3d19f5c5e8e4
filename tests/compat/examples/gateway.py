#!/usr/bin/env python3
"""Uses docs/examples/flink/gateway.sh as a person at a terminal does, with the statements of docs/migrate/ksqldb.md, and
then as a script with a cluster that exists. run.sh calls it, and sets $OTTLA."""

import os
import pty
import re
import select
import signal
import subprocess
import termios
import time
from pathlib import Path

DOCS = Path(__file__).resolve().parents[3] / "docs"
GATEWAY = DOCS / "examples/flink/gateway.sh"
TIMEOUT_S = 600
PAGE = (DOCS / "migrate/ksqldb.md").read_text()


class Terminal:
    def __init__(self):
        self.side, other = pty.openpty()
        modes = termios.tcgetattr(other)
        modes[3] &= ~termios.ECHO
        termios.tcsetattr(other, termios.TCSANOW, modes)
        self.process = subprocess.Popen([GATEWAY], stdin=other, stdout=other, stderr=other, start_new_session=True)
        self.unread = ""
        os.close(other)

    def until(self, text):
        """What was printed up to the end of `text`."""
        deadline = time.monotonic() + TIMEOUT_S
        while text not in self.unread:
            assert select.select([self.side], [], [], max(0, deadline - time.monotonic()))[0], f"no {text!r} in {self.unread!r}"
            data = os.read(self.side, 65536).decode(errors="replace").replace("\r", "")
            print(data, end="", flush=True)
            self.unread += data
        before, _, self.unread = self.unread.partition(text)
        return before + text

    def type(self, line):
        print(line, flush=True)
        os.write(self.side, f"{line}\n".encode())

    def ask(self, statement):
        self.type(statement)
        return self.until("flink> ")


def of_page(beginning):
    """The statement at a prompt of the page that begins so."""
    return re.search(rf"^flink> ({re.escape(beginning)}.*?;)$", PAGE, re.M | re.S)[1].replace("\n     > ", "\n")


def use(terminal):
    brokers = re.search(r"Brokers: (\S+)", terminal.until("flink> "))[1]

    def ottla(*words, text=""):
        line = [os.environ["OTTLA"], *words, "-b", brokers, "--command-config", os.devnull]
        return subprocess.run(line, input=text, stdout=subprocess.PIPE, text=True, check=True, timeout=TIMEOUT_S).stdout

    assert "customers\norders\n" in terminal.ask("SHOW TABLES; -- it's a comment")
    assert "Error: Object 'nothing' not found" in terminal.ask("SELECT * FROM nothing;")

    # A push query has the records so far, and then follows the topic.
    terminal.type(of_page("SELECT customer"))
    rows = terminal.until("+U grace | 310\n")
    assert rows[rows.index("Enter stops"):] in PAGE, rows
    order = '{"id": 6, "amount": 500, "ordered_at": "2026-03-01 12:03:00"}'
    ottla("produce", "orders", "--key-separator", " ", text=f"eve\x1b[2J {order}\n")
    terminal.until("+I eve?[2J | 500\n")
    assert "Stopped the query." in terminal.ask("")

    # A persistent query runs until it is stopped.
    ottla("topics", "create", "large-orders")
    job = re.search(r"[0-9a-f]{32}", terminal.ask(of_page("CREATE TABLE large_orders")))[0]
    written = ottla("consume", "large-orders", "--from-beginning", "--max-records", "3")
    assert re.findall(r'"id":(\d)', written) == ["2", "3", "6"], written
    jobs = terminal.ask("SHOW JOBS;")
    assert re.findall(r"(\w{32}) .* RUNNING ", jobs) == [job], jobs
    assert "Error" not in terminal.ask(f"STOP JOB '{job}';")
    while " RUNNING " in terminal.ask("SHOW JOBS;"):
        time.sleep(0.5)

    # A script as an editor on Windows saves it. A query over a bounded table ends, and an error ends the script.
    script = """\ufeffCREATE TABLE lines (line STRING) WITH ('connector' = 'kafka', 'topic' = 'orders', 'format' = 'raw',
        'properties.bootstrap.servers' = '${OTTLA_BOOTSTRAP_SERVER}',
        'scan.startup.mode' = 'earliest-offset', 'scan.bounded.mode' = 'latest-offset');
        SET 'execution.runtime-mode' = 'batch';

        SELECT COUNT(*) AS n, 'é;
        ' AS t FROM lines;
        SELEKT;
        SHOW TABLES;
        """.replace("\n", "\r\n")
    ran = subprocess.run([GATEWAY, brokers], input=script.encode(), capture_output=True, timeout=TIMEOUT_S)
    assert ran.returncode == 1 and b"Error: " in ran.stderr, ran
    assert re.fullmatch(r"OK\nOK\n   n \| t\n\+I 6 \| é;\\n +\n", ran.stdout.decode()), ran

    terminal.type("exit")
    assert terminal.process.wait(TIMEOUT_S) == 0


def interrupt(terminal):
    """Ctrl-C leaves no process behind."""
    terminal.until("flink> ")
    os.killpg(terminal.process.pid, signal.SIGINT)
    assert terminal.process.wait(TIMEOUT_S) == 130
    assert subprocess.run(["pgrep", "--session", str(terminal.process.pid)]).returncode == 1


# A job in the background ignores SIGINT, and its children would inherit that.
signal.signal(signal.SIGINT, signal.default_int_handler)
for story in (use, interrupt):
    terminal = Terminal()
    try:
        story(terminal)
    finally:
        os.close(terminal.side)
        terminal.process.terminate()
        terminal.process.wait()
