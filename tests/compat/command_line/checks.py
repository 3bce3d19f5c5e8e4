"""Checks of `ottla` and of the links of Kafka's tools, on two brokers. Broker 1 has the internal topics.

usage: checks.py OTTLA [CHECK...]
"""

import contextlib
import fcntl
import json
import os
import re
import select
import signal
import struct
import subprocess
import sys
import tempfile
import termios
import time
import traceback
import urllib.request

from servers.local import Servers
from servers.ports import free_ports
from servers.process import TIMEOUT_S, until

OTTLA = sys.argv[1]
PORT, SECOND_PORT, HTTP_PORT, UNUSED_PORT = free_ports(4)
ADDRESS, NOBODY = f"127.0.0.1:{PORT}", f"127.0.0.1:{UNUSED_PORT}"
SETTINGS = ["offsets.topic.num.partitions=1", "offsets.topic.replication.factor=1", "auto.create.topics.enable=false",
            "transaction.state.log.num.partitions=1", "transaction.state.log.replication.factor=1",
            "transaction.state.log.min.isr=1", "group.initial.rebalance.delay.ms=0",
            "log.retention.ms=-1"]  # Some records have old timestamps.
HOUR_MS = 3_600_000
CHECKS = []


def check(function):
    CHECKS.append(function)
    return function


def run(*command, stdin="", env={}):
    return subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=TIMEOUT_S,
                          env={**os.environ, **env})


def ottla(*words, **options):
    return run(OTTLA, *words, **options)


def link(name):
    return [f"links/kafka-{name}.sh", "--bootstrap-server", ADDRESS]


def lines(done):
    assert done.returncode == 0, done
    return done.stdout.splitlines()


def rows(*words):
    return [json.loads(line) for line in lines(ottla(*words, "--json"))]


def says(done, code, text):
    assert done.returncode == code and text in done.stderr, done


def file(name, text):
    with open(name, "w", newline="") as opened:
        opened.write(text)
    return name


def partitions(topic):
    done = ottla("topics", "describe", topic, "--json", "--offsets")
    return json.loads(done.stdout)["partitions"] if done.returncode == 0 else []


def until_led(topic, count):
    until(lambda: [p["end_offset"] is not None for p in partitions(topic)] == [True] * count, f"{topic} has leaders")


def create(topic, replicas="1"):
    """`replicas` is an assignment of kafka-topics. Waits until the topic has leaders."""
    lines(run(*link("topics"), "--create", "--topic", topic, "--replica-assignment", replicas))
    until_led(topic, replicas.count(",") + 1)


def produce(topic, text, *flags):
    lines(ottla("produce", topic, *flags, stdin=text))


def read(*words):
    return lines(ottla("consume", "-e", *words))


def lags(group):
    return [row["lag"] for row in rows("lag", group)]


def commit(group, text):
    lines(ottla("groups", "reset", group, "--from-file", file("commit.csv", text), "--execute"))


class Background:
    """A command whose output is watched while it runs."""

    def __init__(self, *command):
        self.output = tempfile.TemporaryFile()
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=self.output, stderr=self.output)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def text(self):
        return os.pread(self.output.fileno(), 1 << 20, 0).decode()

    def shows(self, text):
        try:
            until(lambda: text in self.text(), f"{self.process.args} prints {text!r}")
        except Exception:
            print(self.text())
            raise


def on_terminal(*words, env={}, keys=None):
    """Runs `ottla` on a terminal of 80 columns. `keys` are typed when it prints their key. Returns the exit code, the
    output, and whether the terminal is as before."""
    ours, theirs = os.openpty()
    fcntl.ioctl(theirs, termios.TIOCSWINSZ, struct.pack("HHHH", 24, 80, 0, 0))
    before, keys, output = termios.tcgetattr(theirs), dict(keys or {}), b""
    process = subprocess.Popen([OTTLA, *words], stdin=theirs, stdout=theirs, stderr=subprocess.DEVNULL,
                               env={**os.environ, "TERM": "xterm", **env}, start_new_session=True,
                               preexec_fn=lambda: fcntl.ioctl(0, termios.TIOCSCTTY, 0))

    def has_ended():
        nonlocal output
        code = process.poll()
        while select.select([ours], [], [], 0.1)[0]:
            output += os.read(ours, 1 << 16)
        for prompt in [prompt for prompt in keys if prompt in output]:
            os.write(ours, keys.pop(prompt))
        return code is not None

    try:
        until(has_ended, f"ottla {words} ends", pause_s=0)
        return process.returncode, output.decode(), termios.tcgetattr(theirs) == before
    finally:
        process.kill()
        os.close(ours)
        os.close(theirs)


@check
def configs_and_units():
    lines(ottla("topics", "create", "prices", "-c", "cleanup.policy=compact", "-c", "retention.ms=7d"))
    until_led("prices", 1)
    lines(ottla("configs", "set", "topic", "prices", "segment.bytes=2MB"))
    wanted = {"cleanup.policy": "compact", "retention.ms": "604800000", "segment.bytes": "2097152"}
    until(lambda: wanted.items() <= rows("topics", "describe", "prices")[0]["configs"].items(), "the configs are set")
    says(ottla("topics", "list", "-c", "a=b"), 2, "-c is --coordinators")
    says(ottla("configs", "set", "topic", "prices", "retention.ms=2MB"), 2, "expected a duration")
    lines(ottla("quotas", "set", "--client-id", "slow", "producer_byte_rate=1MB"))
    until(lambda: [row["value"] for row in rows("quotas", "list")] == [1 << 20], "the quota is set")


@check
def addresses():
    create("found")
    bare = {"OTTLA_BOOTSTRAP_SERVER": ""}
    prefixed = file("prefixed.properties", f"bootstrap.servers=PLAINTEXT://{ADDRESS}\n")
    for flags in (["--command-config", prefixed], ["-b", f"PLAINTEXT://{ADDRESS}"], ["-c", servers.coordinators]):
        until(lambda: "found" in ottla("topics", "list", *flags, env=bare).stdout, f"{flags} finds the cluster")
    assert "found" in lines(run("links/kafka-topics.sh", "--list", "--bootstrap-server", f"PLAINTEXT://{ADDRESS}"))
    says(ottla("topics", "list", "-c", NOBODY), 0, "cannot tell whether they are one cluster")
    commented = file("commented.properties", f"\nbootstrap.servers={ADDRESS} # here\n")
    says(ottla("topics", "list", "--command-config", commented), 2, "commented.properties line 2")


@check
def flags_have_an_effect_or_are_named():
    create("flags")
    produce("flags", "a\n")
    consumer = [*link("console-consumer"), "--topic", "flags", "--from-beginning", "--max-messages", "1"]
    for command, code, text in [
        ([OTTLA, "consume", "flags", "--json", "--format", "%k"], 2, "--format has no effect"),
        ([OTTLA, "consume", "flags", "--key-encoding", "hex"], 2, "--key-encoding has no effect"),
        ([OTTLA, "produce", "flags", "--json", "-K", ":"], 2, "--key-separator has no effect"),
        ([OTTLA, "version", "-b", ADDRESS], 0, "--bootstrap-server has no effect"),
        ([OTTLA, "bench", "produce", "flags", "-n", "1", "--config", "retention.ms=1d"], 0, "--config has no effect"),
        ([*consumer, "--formatter-property", "print.keys=true"], 0, "without effect here: print.keys"),
        ([*consumer, "--formatter-property", "print.key=yes"], 0, "counts as false"),
        ([*consumer, "--command-property", "group.protocol=consumer"], 0, "without effect here: group.protocol"),
        ([*consumer, "--command-property", "auto.offset.reset=latest"], 1, "Can't simultaneously"),
        ([*consumer, "--group", "a", "--command-property", "group.id=b"], 1, "different groups"),
        ([*link("console-producer"), "--topic", "flags", "--reader-property", "key.separator=:"], 0, "key.separator"),
        ([*link("acls"), "--remove", "--force", "--topic", "flags", "--operation", "Read"], 1, "all ACLs"),
        ([*link("reassign-partitions"), "--generate", "--broker-list", "1", "--topics-to-move-json-file",
          file("none.json", '{"version":1,"topics":[]}')], 1, "names no topic"),
        ([*link("features"), "upgrade", "--feature", "a=1", "--unsafe"], 1, "--unsafe has no effect"),
    ]:
        says(run(*command), code, text)
    lines(run(*consumer, "--group", "peek", "--command-property", "enable.auto.commit=false"))
    assert ottla("lag", "peek", "--json").stdout == ""


@check
def offsets_that_do_not_exist():
    create("short")
    produce("short", "old\n", "--timestamp", "3h")
    produce("short", "b\nc\n")
    consumer = [*link("console-consumer"), "--topic", "short"]
    beyond = [*consumer, "--partition", "0", "--offset", "1000"]
    reset = lambda value: ["--command-property", f"auto.offset.reset={value}"]
    says(run(*beyond, *reset("none")), 1, "has no offset 1000")
    says(run(*consumer, "--group", "fresh", *reset("none")), 1, "has no committed offset")
    says(run(*consumer, *reset("soon")), 1, "expected earliest, latest, none or by_duration")
    assert lines(run(*beyond, *reset("earliest"), "--max-messages", "1")) == ["old"]
    assert lines(run(*consumer, *reset("by_duration:PT1H"), "--max-messages", "2")) == ["b", "c"]
    commit("too-far", "short,0,50\n")
    assert lines(ottla("consume", "short", "-g", "too-far", "-f", "-n", "3")) == ["old", "b", "c"]
    with Background(*beyond) as theirs, Background(OTTLA, "consume", "short", "-o", "1000") as ours:
        for reader in theirs, ours:
            reader.shows("continuing at 3")
        produce("short", "next\n")
        for reader in theirs, ours:
            reader.shows("next\n")
            assert "old\n" not in reader.text()


@check
def consumers_follow_the_cluster():
    create("follow")
    produce("follow", "in-first\n")
    pattern = [OTTLA, "consume", "-f", "--regex", "follow.*"]
    commands = [pattern, [*pattern, "-g", "one", "--protocol", "classic"], [*pattern, "-g", "two", "--protocol", "consumer"],
                [*link("console-consumer"), "--include", "follow.*", "--from-beginning"]]
    with contextlib.ExitStack() as stack:
        readers = [stack.enter_context(Background(*command)) for command in commands]
        # These start at the end, but a partition that appears later has only new records.
        waiting = [stack.enter_context(Background(OTTLA, "consume", "follow-later", *flags)) for flags in ([], ["-g", "three"])]
        for reader in readers:
            reader.shows("in-first")
        for reader in waiting:
            reader.shows("Waiting for topic follow-later")
        lines(ottla("topics", "alter", "follow", "-p", "2"))
        until_led("follow", 2)
        produce("follow", "in-partition\n", "-p", "1")
        for reader in readers:
            reader.shows("in-partition")
        create("follow-later")
        produce("follow-later", "in-topic\n")
        for reader in readers + waiting:
            reader.shows("in-topic")
        lines(ottla("topics", "delete", "follow-later"))
        until(lambda: not partitions("follow-later"), "the topic is gone")
        create("follow-later")
        produce("follow-later", "in-successor\nsecond\n")
        for reader in readers + waiting:
            reader.shows("in-successor")
    says(ottla("consume", "nowhere", "-e"), 1, "does not exist")
    says(ottla("consume", "nowhere", "--timeout", "100ms"), 1, "does not exist")


@check
def markers_and_aborted_records_are_no_lag():
    def metric():
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        page = opener.open(f"http://127.0.0.1:{HTTP_PORT}/metrics", timeout=TIMEOUT_S).read().decode()
        return float(re.search(r'consumer_group_lag\{group="books".*\} (\S+)', page)[1])

    def lag_is(count):
        until(lambda: lags("books") == [count] and metric() == count, f"the lag is {count}")

    def ends_at(offset):
        until(lambda: partitions("ledger")[0]["end_offset"] == offset, f"the log ends at {offset}")

    create("ledger")
    produce("ledger", "a\nb\nc\n", "--transactional-id", "t", "--transaction-records", "1")
    ends_at(6)
    commit("books", "ledger,0,1\n")
    lag_is(2)
    commit("books", "ledger,0,5\n")
    lag_is(0)
    assert read("ledger", "-o", "-1") == ["c"] and read("ledger", "-o", "-2") == ["b", "c"]
    with Background(OTTLA, "produce", "ledger", "--transactional-id", "t") as writer:
        writer.process.stdin.write(b"x\ny\n")
        writer.process.stdin.flush()
        ends_at(8)
        lag_is(2)
        writer.process.send_signal(signal.SIGINT)
        ends_at(9)
    lag_is(0)
    assert read("ledger", "-o", "-1", "--committed") == ["c"] and read("ledger", "-o", "-1") == ["y"]
    assert read("ledger", "-o", "-5", "--committed") == ["a", "b", "c"]


@check
def times_topics_and_trim():
    for topic in "early", "late":
        create(topic)
    day_ms = 1_767_225_600_000  # 2026-01-01T00:00:00Z
    for hour in range(3):
        produce("early", f"h{hour}\n", "--timestamp-ms", str(day_ms + hour * HOUR_MS))
    produce("late", "before\n", "--timestamp", "3h")
    produce("late", "recent\n")
    assert sorted(read("early", "late", "-f")) == ["before", "h0", "h1", "h2", "recent"]
    assert read("late", "--from", "1h") == ["recent"] and lines(ottla("consume", "late", "--until", "1h")) == ["before"]
    between = ["consume", "early", "--from", "2026-01-01 02:00", "--until", "2026-01-01T02:00:00Z"]
    assert lines(ottla(*between, env={"TZ": "CET-1"})) == ["h1"]
    commit("ahead", "early,0,3\n")
    assert read("early", "-g", "ahead", "--until", "2026-01-01T01:00:00Z") == [] and lags("ahead") == [0]

    trim = ["topics", "trim", "early", "--before"]
    says(ottla(*trim, "2"), 2, "--yes")
    says(ottla(*trim, "20", "--yes"), 2, "ends at 3")
    assert rows(*trim, "end", "--dry-run")[0]["new_start"] == 3
    lines(ottla(*trim, "2026-01-01T01:00:00Z", "--yes"))
    assert read("early", "-f") == ["h1", "h2"]
    until(lambda: [(p["start_offset"], p["end_offset"], bool(p["size_bytes"])) for p in partitions("early")] == [(1, 3, True)],
          "the description has offsets and sizes")
    assert "end_offset" not in rows("topics", "describe", "early")[0]["partitions"][0], "scripts keep their fields"
    until(lambda: lines(ottla("topics", "describe", "early"))[-1].split()[7:9] == ["1", "3"], "the table has the offsets")
    commit("behind", "early,0,0\n")
    assert lags("behind") == [2]


@check
def tombstones_encodings_and_input_formats():
    create("binary")
    produce("binary", "00ff:AP8=\n01:\n", "-K", ":", "--key-encoding", "hex", "--value-encoding", "base64", "--tombstone")
    shown = read("binary", "-f", "-k", "--key-encoding", "base64", "--value-encoding", "hex", "--null", "NULL")
    assert shown == ["AP8=\t00ff", "AQ==\tNULL"], shown
    says(ottla("produce", "binary", "--value-encoding", "hex", stdin="xyz\n"), 1, "line 1: the value: expected pairs")
    create("events")
    event = '{"id":1,"item":"lamp"}\n'
    says(ottla("produce", "events", "--json", stdin=event), 1, "--input-format lines, each line is a value")
    assert json.loads(ottla("produce", "events", "--json", "--input-format", "lines", stdin=event).stdout)["records"] == 1
    says(ottla("produce", "events", "--json", stdin='{"value":"a"}\n'), 0, "--input-format json says so")
    produce("events", '{"value":"b"}\n', "--input-format", "json")
    assert read("events", "-f") == [event.strip(), "a", "b"]


@check
def input_is_taken_as_it_is_meant():
    create("meant")
    produce("meant", "a:1\n\n \nb:2\n\n", "-K", ":")
    says(ottla("produce", "meant", "--quiet", stdin="3\n\n4\r\n\r\n\n"), 0, "1 line without text")
    assert read("meant", "-f") == ["1", "2", "3", "", "4"]
    says(ottla("produce", "meant", "-K", ":", "--quiet", stdin="a;5\n"), 0, "without the key separator")
    says(ottla("produce", "meant", "--timestamp-ms", "1767225600", stdin="6\n"), 0, "taken as seconds")
    written = {"value": "7", "timestamp_ms": 1767225600, "headers": {"via": "web"}, "partition": 0.0}
    produce("meant", f"{json.dumps(written)}\n{json.dumps({**written, 'offset': 0})}\n", "--input-format", "json")
    assert read("meant", "--offset", "-3", "--format", "%T %h\\n") == ["1767225600000 ", "1767225600000 via=web", "1767225600 via=web"]


@check
def slips_are_named():
    says(ottla("produce", "stat", stdin="a\n"), 1, '"stat" does not exist, and the brokers create none')
    says(ottla("topics", "list", "-b", f"127.0.0.1:{HTTP_PORT}"), 1, "speaks HTTP")
    says(ottla("coordinator", "status", "-c", ADDRESS), 1, "as a broker does")
    says(ottla("coordinator", "status", "-c", f"127.0.0.1:{HTTP_PORT}"), 1, "speaks HTTP")
    says(ottla("coordinator", "serve", "member.properties"), 2, "--config member.properties")
    says(ottla("produce", "start", "--timestamp-ms", "7"), 0, "in 1970")
    says(ottla("consume", "--topic", "start"), 2, "the topic needs no flag")
    says(ottla("topics", "create", "slip", "--config", "retention.sm=7"), 1, 'did you mean "retention.ms"?')
    says(ottla("topics", "create", "slip", "-r", "1", "--config", "min.insync.replicas=2"), 0, "accepts writes with 1 replica")
    says(ottla("broker", "server.properties"), 2, "--config server.properties")
    says(ottla("broker", "--config", file("member.properties", "id=1\ndata.dir=d\n")), 1, "a coordinator's file")
    broker = file("server.properties", "node.id=9\nlog.dirs=nine\naudit.log.file=nowhere/audit\n")
    says(ottla("coordinator", "serve", "--config", broker), 1, "a broker's file")
    says(ottla("broker", "--config", broker, "--listen", "127.0.0.1:0", "--coordinators", NOBODY), 1, "audit.log.file")
    says(run(*link("acls"), "--bootstrap-controller", ADDRESS), 1, "--bootstrap-controller is not offered")


@check
def performance_tools_take_payloads_and_report_intervals():
    create("perf")
    producer = [*link("producer-perf-test"), "--topic", "perf", "--throughput", "-1", "--num-records"]
    assert lines(run(*producer, "3", "--payload-monotonic", "--warmup-records", "1"))[-1].startswith("2 steady state records sent")
    lines(run(*producer, "50", "--payload-file", file("payloads", "one;two"), "--payload-delimiter", ";"))
    values = read("perf", "-f")
    assert values[:3] == ["0", "1", "2"] and set(values[3:]) == {"one", "two"}, values
    for source in ["--topic", "perf"], ["--include", "per.", "--group", "perf"]:
        detailed = lines(run(*link("consumer-perf-test"), *source, "--num-records", "53", "--show-detailed-stats", "--date-format", "'at'"))
        assert detailed[0].startswith("time, threadId") and detailed[-1].split(", ")[:5:4] == ["at", "53"], detailed


@check
def files_of_offsets():
    create("sheet", "1,1")
    for text in "sheet;0;0\r\nsheet;1;0\r\n", "\ufefftopic\tpartition\toffset\nsheet\t0\t0\nsheet\t1\t0", "g,sheet,0,0,\ng,sheet,1,0,\n":
        path = file("sheet.csv", text)
        assert [row["partition"] for row in rows("groups", "reset", "g", "--from-file", path)] == [0, 1]
        exported = run(*link("consumer-groups"), "--reset-offsets", "--group", "g", "--from-file", path, "--export")
        assert lines(exported) == ["sheet,0,0", "sheet,1,0", ""], exported
    for flags in [], ["--execute"]:
        for row, cause in ("shete,0,0", 'topic "shete" does not exist'), ("sheet,2,0", 'topic "sheet" has no partition 2'):
            wrong = file("wrong.csv", f"sheet,0,0\n{row}\n")
            says(ottla("groups", "reset", "g", "--from-file", wrong, *flags), 1, f"wrong.csv line 2: {cause}")


@check
def profiles():
    bare = {"OTTLA_BOOTSTRAP_SERVER": "", "XDG_CONFIG_HOME": os.path.abspath("profiles")}
    command = lambda *words, **env: ottla(*words, env={**bare, **env})
    lines(command("profiles", "set", "here", "-b", ADDRESS))
    lines(command("profiles", "set", "away", f"bootstrap.servers={NOBODY}"))
    lines(command("profiles", "use", "away"))
    says(command("topics", "list"), 1, "away.properties")
    lines(command("topics", "list", "--profile", "here", OTTLA_BOOTSTRAP_SERVER=NOBODY))
    lines(command("topics", "list", OTTLA_PROFILE="here"))
    listed = [json.loads(line) for line in lines(command("profiles", "list", "--json"))]
    assert [(row["profile"], row["current"]) for row in listed] == [("default", False), ("away", True), ("here", False)]
    assert os.stat(listed[1]["file"]).st_mode & 0o777 == 0o600
    says(command("profiles", "delete", "away"), 2, "in use")
    says(command("topics", "list", "--profile", "typo"), 2, "profile typo does not exist")
    lines(command("profiles", "set", "here", "bootstrap.servers=", f"bootstrap.server={ADDRESS}"))
    says(command("topics", "list", "--profile", "here"), 2, "here.properties has no line bootstrap.servers")
    lines(command("profiles", "delete", "here"))


@check
def completion_help_and_version():
    create("tab-topic")
    commit("tab group", "tab-topic,0,0\n")
    script = file("completions.bash", ottla("completions", "bash").stdout)

    def completed(line):
        call = ('source "$0"; COMP_LINE=$2 COMP_POINT=${#2} COMP_WORDS=($2); COMP_CWORD=$((${#COMP_WORDS[@]} - 1)); '
                '_ottla "$1" "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"; printf "%s\\n" "${COMPREPLY[@]}"')
        return lines(run("bash", "-c", call, script, OTTLA, f"{OTTLA} {line}"))

    for line, name in ("consume tab", "tab-topic"), ("groups offsets tab", "tab\\ group"), ("topics tri", "trim"):
        until(lambda: completed(line) == [name], f"{line} is completed")
    for shell in "zsh", "fish":
        assert "completions --names" in ottla("completions", shell).stdout
    assert lines(ottla("help", "topics", "trim")) == lines(ottla("topics", "trim", "--help"))
    assert lines(ottla("help")) == lines(ottla("--help")) and lines(ottla("version")) == lines(ottla("--version"))
    says(ottla("help", "topics", "trimm"), 2, "no command")


@check
def terminals():
    topic = "a-topic-whose-name-is-so-long-that-no-table-with-it-fits-into-eighty-columns"
    create(topic)
    _, coloured, _ = on_terminal("topics", "list")
    _, plain, _ = on_terminal("topics", "list", env={"NO_COLOR": "1"})
    assert "\x1b[1mTOPIC" in coloured and re.sub("\x1b\\[\\d+m", "", coloured) == plain, (coloured, plain)
    assert max(map(len, plain.splitlines())) <= 80, plain
    _, wide, _ = on_terminal("coordinator", "status", "-c", servers.coordinators, env={"NO_COLOR": "1"})
    assert "VERSION" in wide and max(map(len, wide.splitlines())) <= 80, wide
    assert any(line.startswith(topic) for line in lines(ottla("topics", "list"))), "in a pipe, a row is one line"
    for key, code in (b"q", 0), (b"\x03", 130):
        ended, output, is_restored = on_terminal("top", keys={b"q quits": key})
        assert (ended, is_restored) == (code, True), (key, ended, output)


@check
def replication_factor():
    create("copies", "1,2")
    produce("copies", "kept\n", "-p", "1")
    for factor, replicas in (2, [[1, 2], [2, 1]]), (1, [[1], [2]]):
        lines(ottla("topics", "alter", "copies", "-r", str(factor)))
        until(lambda: [p["replicas"] for p in partitions("copies")] == replicas, f"there are {factor} replicas")
    assert read("copies", "-f") == ["kept"]
    says(ottla("topics", "alter", "copies", "-r", "3"), 1, "replication factor 3 needs")


@check
def a_broker_that_hangs_is_named():
    with paused(servers.brokers[2]), Background(OTTLA, "topics", "list", "-b", f"127.0.0.1:{SECOND_PORT}") as listing:
        listing.shows(f"Waiting for an answer from 127.0.0.1:{SECOND_PORT}")
    until(lambda: ottla("topics", "create", "both", "-r", "2", "--if-not-exists").returncode == 0, "broker 2 is back")
    with Background(OTTLA, "consume", "start") as reader, Background(OTTLA, "produce", "start") as writer:
        reader.shows("Waiting for new records")
        writer.shows("Waiting for records on standard input")


@contextlib.contextmanager
def paused(process):
    process.pause()
    try:
        yield
    finally:
        process.signal(signal.SIGCONT)


@check
def a_partition_without_a_leader_blocks_no_answer():
    """The last check: it stops broker 2."""
    create("half", "1,2")
    for partition in "0", "1":
        produce("half", f"in-{partition}\n", "-p", partition)
    commit("halves", "half,0,0\nhalf,1,0\n")
    servers.brokers[2].terminate()
    until(lambda: [p["leader"] for p in partitions("half")] == [1, None], "partition 1 has no leader")
    # A command that waited for the leader would run into the test's time limit.
    patient = ["--command-config", file("patient.properties", "default.api.timeout.ms=1h\n")]
    lag = ottla("lag", "halves", *patient)
    says(lag, 0, "half-1")
    assert [line.split()[-1] for line in lines(lag)] == ["LAG", "1", "unknown"], lag
    described = run(*link("consumer-groups"), *patient, "--describe", "--group", "halves")
    assert [line.split()[5] for line in lines(described) if line] == ["LAG", "1", "-"], described
    offsets = run(*link("get-offsets"), *patient, "--topic", "half")
    assert (offsets.returncode, offsets.stdout) == (1, "half:0:1\n"), offsets
    with Background(OTTLA, "consume", "half", "-f", "-e", *patient) as reader:
        reader.shows("in-0")
        reader.shows('Waiting for 1 of 2 partitions: partition 1 of topic "half" has no leader')
    hasty = ["--command-config", file("hasty.properties", "default.api.timeout.ms=1s\n")]
    says(ottla("consume", "half", "-f", "-e", *hasty), 1, "has no leader")
    with Background(OTTLA, "groups", "reset", "halves", "--to", "latest") as reset:
        reset.shows("has no leader")
    with Background(OTTLA, "produce", "half", "-p", "1", file("one.txt", "one\n")) as writer:
        writer.shows("Waiting for the brokers to acknowledge records: partition 1")


def start():
    servers.add_coordinators()
    servers.add_broker(1, PORT, [*SETTINGS, f"http.listen=127.0.0.1:{HTTP_PORT}"])
    servers.start()
    lines(ottla("kafka-links", "links"))
    until(lambda: ottla("topics", "create", "start", "--if-not-exists").returncode == 0, "broker 1 is up")
    until_led("start", 1)
    produce("start", "first\n", "--transactional-id", "start")
    commit("start", "start,0,0\n")
    servers.add_broker(2, SECOND_PORT, SETTINGS)
    servers.start()
    until(lambda: len(rows("cluster", "describe")[0]["brokers"]) == 2, "broker 2 is up")


with tempfile.TemporaryDirectory() as base, Servers(OTTLA, base) as servers:
    os.chdir(base)
    for name in "OTTLA_COMMAND_CONFIG", "OTTLA_COORDINATORS", "OTTLA_PROFILE", "NO_COLOR":
        os.environ.pop(name, None)
    os.environ.update(OTTLA_BOOTSTRAP_SERVER=ADDRESS, XDG_CONFIG_HOME=base)
    start()
    chosen = [each for each in CHECKS if each.__name__ in sys.argv[2:] or not sys.argv[2:]]
    failed = 0
    for each in chosen:
        began = time.monotonic()
        try:
            each()
            print(f"ok      {each.__name__} ({time.monotonic() - began:.0f} s)", flush=True)
        except Exception:
            failed += 1
            print(f"FAILED  {each.__name__}\n{traceback.format_exc()}", flush=True)
    sys.exit(bool(failed) or not chosen)
