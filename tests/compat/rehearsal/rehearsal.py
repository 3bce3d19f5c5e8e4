"""The story of `run.sh`. The numbers are the steps of "Move to Ottla" in docs/migrate/mirror.md. Usage: rehearsal.py OTTLA CONNECT_JARS STREAMS_JARS"""

import json
import shutil
import signal
import sys
import tempfile

from applications import ORDER_ID, ORDER_WITH_NOTE, Orders, WordCount, expect, send
from servers import Failed, until
from servers.local import Servers
from sites import TIMEOUT_S, Kafka, Ottla, write_properties

# The flags of `ottla acls add`, by user.
APPLICATIONS = {
    "shop": ["--producer --topic orders"],
    "billing": ["--consumer --topic orders --group billing"],
    "words": ["--consumer --topic lines --group words", "--producer --topic counts",
              "--operation all --topic words- --transactional-id words- --prefix"],
    "connect": ["--producer --topic lines", "--consumer --topic counts --group connect-sink", "--operation read --group connect",
                "--operation all --topic connect- --prefix"],
}
# Exactly those of "Permissions" in docs/migrate/mirror.md.
MIRROR_RIGHTS = ["--operation read --operation write --operation describeconfigs --topic *", "--operation describe --group *",
                 "--operation describe --operation describeconfigs --cluster"]
DENIED = ["TOPIC_AUTHORIZATION_FAILED"]


def step(what):
    print(f"rehearsal: {what}", flush=True)


def fill(kafka, words, orders):
    kafka.start()
    kafka.add_users([*APPLICATIONS, "mirror"])
    for user, rights in {**APPLICATIONS, "mirror": MIRROR_RIGHTS}.items():
        for flags in rights:
            kafka.run("acls", "add", user, *flags.split())
    for topic in "lines", "counts", "orders":
        kafka.run("topics", "create", topic, "--partitions", "3")
    kafka.run("topics", "create", "_schemas", "--partitions", "1", "--config", "cleanup.policy=compact")
    orders.register_at(kafka)
    words.start_connect(kafka)
    words.start_streams(kafka)
    words.create_connectors()
    words.add_lines(1000)
    orders.write(kafka, 100)
    orders.expect_all_read(kafka)
    words.expect_results()
    step("everything runs on Kafka")


def until_empty(site, group):
    def is_empty():
        listed = [json.loads(line) for line in site.run("groups", "list", "--json").splitlines()]
        return any(found["group"] == group and found["state"].lower() == "empty" for found in listed)

    until(is_empty, f"the group {group} has left {site.name}", TIMEOUT_S, pause_s=0.5)


def move(kafka, ottla, words, orders):
    ottla.start()
    ottla.add_users(APPLICATIONS)
    login = ["--from-config", write_properties(f"{kafka.folder}/mirror.properties", kafka.java("mirror"))]
    ottla.run("mirror", "create", "old", *login)
    words.add_lines(1000)
    orders.write(kafka, 100)
    ottla.eventually("mirror", "status", "old", "--wait")
    words.expect_results()
    ottla.eventually("mirror", "check", "old")
    ottla.eventually("mirror", "verify", "old", *login)
    step("1 to 3: the copy is equal")

    expect("the ID of the schema at Ottla's registry", orders.write(ottla, 100), ORDER_ID)
    orders.expect_all_read(ottla)
    words.stop("connect")
    ottla.eventually("mirror", "check", "old")
    words.start_connect(ottla)
    words.add_lines(1000)
    words.expect_results()
    step("4 and 5: the shop, billing and Connect use Ottla, and the word count still uses Kafka")

    before = len(words.results())
    words.add_lines(5000)
    until(lambda: len(words.results()) > before, "the word count is busy", TIMEOUT_S)
    words.stop("streams")
    words.add_lines(1000)
    until_empty(kafka, "words")
    ottla.eventually("mirror", "check", "old")
    ottla.eventually("mirror", "promote", "old")
    words.start_streams(ottla)
    words.expect_results()
    step("6: the topics are promoted, and the word count has continued")


def leave(kafka, ottla, words, orders):
    def use():
        words.add_lines(1000)
        expect("whether a new schema gets a new ID", orders.write(ottla, 100, ORDER_WITH_NOTE) > ORDER_ID, True)
        orders.expect_all_read(ottla)
        words.expect_results()

    rights = sorted(ottla.run("acls", "list", "--json").splitlines())
    for user in APPLICATIONS:
        kafka.run("acls", "remove", user, "--yes")
    until(lambda: "User:shop" not in kafka.run("acls", "list", "--json"), "Kafka has removed the shop's ACLs", TIMEOUT_S)
    expect("what a forgotten shop gets from Kafka", send(kafka, "shop", "orders", [b"late"]), DENIED)
    use()
    ottla.eventually("mirror", "verify", "old", "--from-config", f"{kafka.folder}/mirror.properties")
    ottla.run("mirror", "delete", "old")
    kafka.broker.signal(signal.SIGTERM)
    kafka.broker.wait()
    use()
    expect("Ottla's ACLs", sorted(ottla.run("acls", "list", "--json").splitlines()), rights)
    expect("what billing gets when it writes an order", send(ottla, "billing", "orders", [b"forged"]), DENIED)
    expect("errors of Ottla's broker", [line for line in ottla.broker.printed() if " ERROR " in line], [])
    step("7: Kafka is locked and stopped")


def main(program, connect_jars, streams_jars):
    base = tempfile.mkdtemp(prefix="rehearsal-")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended by SIGTERM"))
    try:
        with Servers(program, base) as servers:
            kafka, ottla = Kafka(servers, "kafka"), Ottla(servers, "ottla")
            words, orders = WordCount(servers, connect_jars, streams_jars), Orders()
            fill(kafka, words, orders)
            move(kafka, ottla, words, orders)
            leave(kafka, ottla, words, orders)
    except Failed as failed:
        return f"FAILED rehearsal: {failed}\nlogs: {base}"
    shutil.rmtree(base)
    print(f"rehearsal: {words.lines} lines and {orders.written} orders, each result once: 1 passed, 0 failed")


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
