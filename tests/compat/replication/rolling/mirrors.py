"""An earlier version leaves mirrors in every state. Both clusters are upgraded, and each mirror must continue.

usage: mirrors.py FOLDER EARLIER

Each state has a topic and a group of its name, and a mirror too, except that `copying` also has `promoted`.
"""

import os
import shutil
import subprocess
import sys
import tempfile

from features import CommandLine, expect
from servers import Failed, until
from servers.mirrors import Ottla

NAMES = ["copying", "standby", "paused", "stopped", "promoted", "failed", "reversed", "draining", "sealed"]
# With one replica of the offsets, a broker that is down keeps topics from being drained or opened.
SETTINGS = ["offsets.topic.num.partitions=4", "offsets.topic.replication.factor=1", "min.insync.replicas=1",
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:ANONYMOUS"]
FIRST = ["a", "b", "c", "d"]


def write(side, topic, *values):
    CommandLine(side.program, side)("produce", topic, lines=values)


def until_it_has(side, topic, values):
    CommandLine(side.program, side).until_it_has(topic, values)


def commit(side, name, offset):
    side.ottla("groups", "reset", name, "--topic", name, "--to", offset, "--execute")


def until_committed(side, name, offset):
    until(lambda: f'"offset":{offset},' in side.attempt("groups", "offsets", name).stdout.replace("}", ","),
          f"group {name} is at {offset}", pause_s=0.3)


def until_state(side, name, state, of=lambda status: status["progress"]["state"]):
    until(lambda: of(side.ottla("mirror", "status", name)) == state, f"mirror {name} is {state}", pause_s=0.3)


def users(side):
    listed = side.attempt("acls", "list").stdout
    return [user for user in ("kept", "revoked", "locked") if f"User:{user}" in listed]


def right(side, verb, user, topic):
    side.ottla("acls", verb, user, "--topic", topic, "--operation", "Write", *(["--yes"] if verb == "remove" else []))


def begin_to_open(target, name, *command):
    """Leaves the topic in the state of its name."""
    line = [f"{target.program}/ottla", "mirror", *command, "-b", target.bootstrap]
    with subprocess.Popen(line, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as opening:
        try:
            until_state(target, name, name, lambda status: status["topics"][0]["state"])
        finally:
            opening.kill()


def prepare(source, target):
    for name in NAMES:
        source.ottla("topics", "create", name, "--partitions", 1)
        write(source, name, *FIRST)
        commit(source, name, 2)
    for user, topic in ("kept", "copying"), ("revoked", "copying"), ("locked", "promoted"):
        right(source, "add", user, topic)
    for name in NAMES:
        # One mirror has both topics with rights.
        topics = {"copying": "copying,promoted", "promoted": None}.get(name, name)
        if topics:
            target.ottla("mirror", "create", name, "--from", source.bootstrap, "--topics", topics, "--groups", topics, "-r", 2,
                         "--acls", "on" if name == "copying" else "off", *(["--standby"] if name == "standby" else []))
    for name in NAMES:
        until_committed(target, name, 2)
        until_it_has(target, name, FIRST)
    until(lambda: users(target) == ["kept", "revoked", "locked"], "the ACLs are copied")

    target.ottla("mirror", "pause", "paused")
    source.ottla("topics", "delete", "stopped", "--purge")
    source.ottla("topics", "create", "stopped", "--partitions", 1)
    until_state(target, "stopped", "stopped")
    target.ottla("mirror", "promote", "copying", "promoted", "--wait", "1min", "--max-pause", "30s")
    for name in "failed", "reversed":
        target.ottla("mirror", "failover", name, "--yes")
    write(source, "reversed", "cut")
    write(target, "reversed", "e")
    source.ottla("mirror", "reverse", "back", "--from", target.bootstrap, "--topics", "reversed", "--groups", "reversed",
                 "--acls", "off", "--yes")
    until_it_has(source, "reversed", [*FIRST, "e"])

    target.brokers[2].terminate()
    begin_to_open(target, "sealed", "failover", "sealed", "--yes")
    # Later builds ask first, since a broker is down.
    consent = ["--yes"] if "--yes" in target.attempt("mirror", "promote", "--help").stdout else []
    begin_to_open(target, "draining", "promote", "draining", "--wait", "1min", "--max-pause", "20s", *consent)


def upgrade(sides, binaries):
    for side in sides:
        side.stop()
    for side in sides:
        side.program = binaries
        for process in side.processes:
            process.command[0] = os.path.join(binaries, os.path.basename(process.command[0]))
        side.start()
    for side in sides:
        side.until_ready()


def continues(source, target, name):
    """Records and offsets follow, the latter also backwards, and the check finds no difference."""
    write(source, name, "later")
    until_it_has(target, name, [*FIRST, "later"])
    for offset in 5, 1:
        commit(source, name, offset)
        until_committed(target, name, offset)
    target.ottla("mirror", "check", name, "--wait", "1min")
    target.ottla("mirror", "verify", name)


def is_open(target, name):
    write(target, name, "own")
    until_it_has(target, name, [*FIRST, "own"])
    until_committed(target, name, 2)


def check(source, target):
    """Yields each state that has passed."""
    right(source, "remove", "locked", "promoted")
    right(source, "remove", "revoked", "copying")
    until(lambda: "revoked" not in users(target), "the removal of an ACL follows")
    continues(source, target, "copying")
    yield "copying"
    expect(users(target), ["kept", "locked"], "the users with rights")
    is_open(target, "promoted")
    yield "promoted"
    continues(source, target, "standby")
    yield "standby"
    until_state(target, "paused", "paused")
    target.ottla("mirror", "resume", "paused")
    continues(source, target, "paused")
    yield "paused"
    until_state(target, "stopped", "stopped")
    until_it_has(target, "stopped", FIRST)
    write(source, "stopped", "new")
    target.ottla("mirror", "recopy", "stopped", "--yes")
    until_state(target, "stopped", "caught_up")
    until_it_has(target, "stopped", ["new"])
    yield "stopped"
    write(target, "reversed", "f")
    until_it_has(source, "reversed", [*FIRST, "e", "f"])
    source.ottla("mirror", "check", "back", "--wait", "1min")
    target.ottla("mirror", "check", "reversed", "--wait", "1min")
    yield "reversed"
    for name in "failed", "sealed":
        until_state(target, name, "failed_over")
        is_open(target, name)
        target.ottla("mirror", "delete", name)
        yield name
    until_state(target, "draining", "caught_up")
    continues(source, target, "draining")
    target.ottla("mirror", "promote", "draining", "--wait", "1min", "--max-pause", "30s")
    yield "draining"


def main():
    binaries, earlier = sys.argv[1:]
    base = tempfile.mkdtemp(prefix="rolling-mirrors-")
    with Ottla(earlier, f"{base}/source", 1, SETTINGS) as source, Ottla(earlier, f"{base}/target", 2, SETTINGS) as target:
        try:
            for side in source, target:
                side.start()
                side.until_ready()
            prepare(source, target)
            upgrade([source, target], binaries)
            for name in check(source, target):
                print(f"{name}: continues after the upgrade", flush=True)
        except Failed as failed:
            sys.exit(f"FAILED: {failed}\nthe logs are in {base}")
    shutil.rmtree(base)
    print(f"rolling mirrors: {len(NAMES)} passed, 0 failed")


main()
