#!/usr/bin/env python3
"""Uses docs/examples/flink/gateway.sh as a person at a terminal does, with the statements of docs/migrate/ksqldb.md, and
then as a script with a cluster that exists. run.sh calls it, and sets $OTTLA."""

import os
import pty
import re
import select
import signal
import socket
import subprocess
import termios
import time
import urllib.request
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
    brokers, gateway = re.search(r"Brokers: (\S+)\nGateway: (\S+)", terminal.until("flink> ")).groups()
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"{gateway}/v2/info") as answer:
        assert answer.headers["access-control-allow-origin"] == "none"

    def ottla(*words, text=""):
        line = [os.environ["OTTLA"], *words, "-b", brokers, "--command-config", os.devnull]
        return subprocess.run(line, input=text, stdout=subprocess.PIPE, text=True, check=True, timeout=TIMEOUT_S).stdout

    assert "customers\norders\n" in terminal.ask("SHOW TABLES; -- it's a comment")
    assert "Error: Object 'nothing' not found" in terminal.ask("SELECT * FROM nothing;")
    assert terminal.ask("SHOW STREAMS;").count("\n") == 1

    # A push query has the records so far, and then follows the topic. A blank line that was pasted with it does not stop it.
    terminal.type(of_page("SELECT customer") + "\n")
    rows = terminal.until("+U grace | 310\n")
    assert rows[rows.index("Enter stops"):] in PAGE, rows
    order = re.search(r"echo 'eve (.*)' ", PAGE)[1]
    ottla("produce", "orders", "--key-separator", " ", text=f"eve\x1b[2J\u202e {order}\n")
    terminal.until("+I eve?[2J? | 500\n")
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
    terminal.type("SELECT id FROM large_orders;")
    terminal.until("+I 6\n")
    terminal.ask("")

    # An aggregate goes to a table with a key. A record that cannot be decoded ends the job, and the prompt says so.
    ottla("topics", "create", "totals")
    assert "OK" in terminal.ask("SET 'execution.checkpointing.interval' = '10 s';")
    assert "Error" not in terminal.ask(of_page("CREATE TABLE totals"))
    job = re.search(r"[0-9a-f]{32}", terminal.ask(of_page("INSERT INTO totals")))[0]
    assert '"total":500' in ottla("consume", "totals", "--from-beginning", "--max-records", "6")
    ottla("produce", "orders", text='{"ordered_at": "2026-03-01T12:04:00Z"}\n')
    terminal.until(f"Job {job} has failed: ")
    assert "ordered_at" in terminal.until("\n")

    scripts(brokers, ottla)
    terminal.type("exit")
    assert terminal.process.wait(TIMEOUT_S) == 0


def scripts(brokers, ottla):
    def run(script, address=brokers):
        return subprocess.run([GATEWAY, address], input=script, capture_output=True, timeout=TIMEOUT_S)

    # A script as an editor on Windows saves it. A query over a bounded table ends, and an error ends the script.
    script = """\ufeffCREATE TABLE lines (line STRING) WITH ('connector' = 'kafka', 'topic' = 'orders', 'format' = 'raw',
        'properties.bootstrap.servers' = '${OTTLA_BOOTSTRAP_SERVER}',
        'scan.startup.mode' = 'earliest-offset', 'scan.bounded.mode' = 'latest-offset');
        CREATE TABLE copies WITH ('topic' = 'copies') LIKE lines (OVERWRITING OPTIONS);
        RESET;
        SET 'execution.runtime-mode' = 'batch';

        SELECT COUNT(*) AS n, 'é;
        ' AS t FROM lines;
        INSERT INTO copies SELECT * FROM lines;
        SELEKT;
        SHOW TABLES;
        """.replace("\n", "\r\n")
    ottla("topics", "create", "copies")
    ran = run(script.encode())
    assert ran.returncode == 1 and b"Error: " in ran.stderr, ran
    assert re.fullmatch(r"(OK\n){4}   n \| t\n\+I 7 \| é;\\n +\njob id\n\w{32}\n", ran.stdout.decode()), ran
    assert len(ottla("consume", "copies", "--from-beginning", "--exit-at-end").splitlines()) == 7

    assert b"save it as UTF-8" in run("SHOW TABLES;\n".encode("utf-16")).stderr
    assert b"expected the HOST:PORT" in run(b"", "script.sql").stderr
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        assert b"cannot connect to a broker" in run(b"", f"127.0.0.1:{closed.getsockname()[1]}").stderr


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
