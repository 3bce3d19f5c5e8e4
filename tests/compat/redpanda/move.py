"""The story of `run.sh`. Usage: move.py OTTLA RELEASE..."""

import json
import os
import shutil
import subprocess
import sys
import tempfile

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from servers import Failed, until
from servers.local import Servers
from servers.ports import free_ports
from stand_in import RELEASES, StandIn

PAYMENT = """syntax = "proto3";
package shop;

import "buf/validate/validate.proto";
import "confluent/types/decimal.proto";

message Payment {
  .confluent.type.Decimal amount = 1 [(.buf.validate.field) = { required: true }];
}
"""
ACCESS = ["authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:ANONYMOUS"]


def expect(what, got, wanted):
    if got != wanted:
        raise Failed(f"{what}: got {got}, expected {wanted}")


class Cluster:
    def __init__(self, ottla, address):
        self.ottla, self.address, self.config = ottla, address, {"bootstrap.servers": address, "log_level": 0}

    def attempt(self, *words, text=""):
        return subprocess.run([self.ottla, "-b", self.address, *words], input=text, capture_output=True, text=True, timeout=120,
                              env={**os.environ, "OTTLA_COMMAND_CONFIG": ""})

    def run(self, *words, text=""):
        done = self.attempt(*words, text=text)
        if done.returncode:
            raise Failed(f"`ottla {' '.join(words)}` failed: {done.stdout}{done.stderr}")
        return done.stdout

    def read(self, topic):
        return self.run("consume", topic, "--from-beginning", "--exit-at-end", "--committed").splitlines()

    def with_group(self, call):
        consumer = Consumer(self.config | {"group.id": "billing"})
        try:
            return call(consumer)
        finally:
            consumer.close()

    def committed(self):
        return self.with_group(lambda group: group.committed([TopicPartition("orders", 0)], 60)[0].offset)


def write_schemas(source):
    """A key names the offset that its writer expects. The third record has lost a race."""
    def schema(subject, number, seq, text, **more):
        return ({"keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1, "seq": seq, "node": 0},
                {"subject": subject, "version": 1, "id": number, **more, "schema": text, "deleted": False})

    producer = Producer(source.config)
    for key, value in [schema("payments-value", 1, 0, PAYMENT, schemaType="PROTOBUF"), schema("gone-value", 2, 1, '"int"'),
                       schema("raced-value", 2, 1, '"long"'),
                       ({"keytype": "DELETE_SUBJECT", "subject": "gone-value", "magic": 0, "seq": 3, "node": 0}, {"subject": "gone-value"})]:
        producer.produce("_schemas", json.dumps(value), json.dumps(key))
    expect("unsent schemas", producer.flush(60), 0)


def fill(source):
    for topic in "orders", "payments", "_redpanda.audit_log":
        source.run("topics", "create", topic, "--partitions", "1")
    source.run("topics", "create", "_schemas", "--partitions", "1", "--config", "cleanup.policy=compact")
    source.run("acls", "add", "shop", "--producer", "--topic", "orders")
    source.run("quotas", "set", "--client-id", "shop", "producer_byte_rate=1000000")
    write_schemas(source)
    producer = Producer(source.config | {"transactional.id": "shop"})
    producer.init_transactions(60)
    for value, end in ("aborted", producer.abort_transaction), ("committed", producer.commit_transaction):
        producer.begin_transaction()
        producer.produce("orders", value)
        producer.flush(60)
        end(60)
    source.with_group(lambda group: group.commit(offsets=[TopicPartition("orders", 0, 3)], asynchronous=False))


def move(ottla, base, highest):
    with Servers(ottla, base) as servers:
        port, proxy_port, registry_port = free_ports(3)
        servers.add_coordinators()
        broker = servers.add_broker(1, port, [*ACCESS, f"advertised.listeners=PLAINTEXT://127.0.0.1:{proxy_port}"])
        target = servers.add_dev(ACCESS, more_flags=["--no-console", "--registry-port", str(registry_port)])
        stand_in = StandIn(proxy_port, port, highest)
        servers.start()
        broker.until_it_listens(port)
        source, copy = Cluster(ottla, f"127.0.0.1:{proxy_port}"), Cluster(ottla, target.address)
        stand_in.cluster_id = AdminClient(source.config).list_topics(timeout=60).cluster_id
        fill(source)

        copy.run("mirror", "create", "old", "--from", source.address, "--exclude-topics", r"_redpanda\..*")
        until(lambda: copy.attempt("mirror", "status", "old", "--wait").returncode == 0, "the mirror has caught up", pause_s=0.5)
        until(lambda: copy.committed() == 3, "the group's offset is copied")
        until(lambda: "User:shop" in copy.run("acls", "list") and "shop" in copy.run("quotas", "list"), "the ACL and the quota are copied")
        copy.run("produce", "orders", text="forwarded\n")
        expect("the source's orders", source.read("orders"), ["committed", "forwarded"])
        copy.run("mirror", "check", "old")
        copy.run("mirror", "verify", "old")
        copy.run("mirror", "promote", "old")
        copy.run("produce", "orders", text="moved\n")
        expect("Ottla's orders", copy.read("orders"), ["committed", "forwarded", "moved"])
        expect("whether the audit log was copied", "_redpanda" in copy.run("topics", "list"), False)
        expect("requests that Redpanda does not know", stand_in.too_new, set())

        subjects = [json.loads(line)["subject"] for line in copy.run("schemas", "list", "--json").splitlines()]
        expect("the subjects", subjects, ["payments-value"])
        copy.run("produce", "payments", "--schema", "payments-value", text='{"amount": {"scale": 2}}\n')
        decoded = copy.run("consume", "payments", "--from-beginning", "--exit-at-end", "--decode")
        expect("the scale of the payment", json.loads(decoded)["amount"]["scale"], 2)


def main(ottla, *releases):
    for release in releases:
        if release not in RELEASES:
            return f"unknown release {release}: expected {' or '.join(RELEASES)}"
        base = tempfile.mkdtemp(prefix="redpanda-")
        try:
            move(ottla, base, RELEASES[release])
        except Failed as failed:
            return f"FAILED {release}: {failed}\nlogs: {base}"
        shutil.rmtree(base)
    print(f"redpanda: {len(releases)} passed, 0 failed")


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
