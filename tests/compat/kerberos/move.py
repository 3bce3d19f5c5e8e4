"""A real Kafka with Kerberos is mirrored, and then adopted. Usage: move.py OTTLA [kraft|zookeeper]...

In ZooKeeper mode, Kafka logs in to its ZooKeeper with Kerberos too, and protects its znodes."""

import os
import subprocess
import sys
import tempfile

from servers import Failed, until
from servers.adoption import SMALL_JVM, TIMEOUT_S, Site
from servers.local import Servers
from servers.realm import Realm

SETTINGS = {"sasl.enabled.mechanisms": "GSSAPI", "sasl.kerberos.service.name": "kafka",
            "sasl.kerberos.principal.to.local.rules": "RULE:[2:$1@$0](Shop@EXAMPLE.TEST)s/@.*//L,DEFAULT"}


def expect(what, got, wanted):
    if got != wanted:
        raise Failed(f"{what}: got {got!r}, expected {wanted!r}")


def kcat(address, *arguments, text="", protocol="SASL_PLAINTEXT"):
    command = ["kcat", "-b", address, "-X", f"security.protocol={protocol}", "-X", "sasl.kerberos.min.time.before.relogin=0",
               "-m", "60", "-q", "-t", "orders", *arguments]
    return subprocess.run(command, input=text, capture_output=True, text=True, timeout=TIMEOUT_S).stdout


def mirror(site, realm):
    keytab = realm.keytab("mirror")
    with Servers(site.ottla, site.base) as servers:
        target = servers.add_dev([f"mirror.kerberos.keytabs={keytab}", "super.users=User:ANONYMOUS",
                                  "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"], more_flags=["--no-console"])
        target.start()
        source = site.write("source.properties", {"security.protocol": "SASL_PLAINTEXT", "sasl.kerberos.service.name": "kafka",
                                                  "sasl.jaas.config": realm.module("mirror")})
        flags = ["-b", target.address, "--coordinators", f"127.0.0.1:{target.command[target.command.index('--coordinator-port') + 1]}"]
        site.run("mirror", "create", "old", "--from", site.sasl, "--from-config", source, *flags)
        until(lambda: kcat(target.address, "-C", "-e", protocol="PLAINTEXT") == "first\n", "the record is copied", TIMEOUT_S, pause_s=1)
        site.run("mirror", "verify", "old", "--from-config", source, *flags)


def adopt(site, realm):
    flags = [] if site.is_kraft else ["--zookeeper-kerberos"]
    if not site.is_kraft:
        has_succeeded, output = site.attempt("adopt", "check", "--config", site.file(1))
        expect(f"without a login: {output}", (has_succeeded, "--zookeeper-kerberos" in output), (False, True))
    realm.kinit("kafka/127.0.0.1")
    expect("the warning of the check", "sasl.kerberos.shared.users" in site.on_each_node("adopt", "check", *flags), True)
    site.stop_kafka()
    site.on_each_node("adopt", *flags)
    site.start_ottla()


def move(ottla, base, mode, realm):
    jaas = f"{base}/{mode}.jaas"
    with open(jaas, "w") as file:
        for section, service in [("KafkaServer", "kafka"), ("Client", "kafka"), ("Server", "zookeeper")]:
            print(section, "{", realm.module(f"{service}/127.0.0.1"), "};", file=file)
    options = [f"-Djava.security.auth.login.config={jaas}", f"-Djava.security.krb5.conf={realm.config}"]
    os.environ["KAFKA_OPTS"] = " ".join(options)
    options += ["-Dzookeeper.authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
                "-Dzookeeper.server.principal=zookeeper/127.0.0.1"]
    settings = SETTINGS | ({"zookeeper.set.acl": "true"} if mode == "zookeeper" else {})
    with Site(ottla, f"{base}/{mode}", mode, 1, settings, [*SMALL_JVM, *options]) as site:
        site.prepare()
        site.start_kafka()
        site.run("topics", "create", "orders", "--partitions", "1")
        site.run("acls", "add", "shop", "--producer", "--consumer", "--topic", "orders", "--group", "*")
        site.run("acls", "add", "mirror", "--operation", "all", "--topic", "*", "--group", "*", "--cluster")
        realm.kinit("Shop/host")
        until(lambda: "leader 1" in kcat(site.sasl, "-L"), "Kafka has the ACLs", TIMEOUT_S)
        kcat(site.sasl, "-P", text="first\n")
        mirror(site, realm)
        adopt(site, realm)
        realm.kinit("Shop/host")
        kcat(site.sasl, "-P", text="second\n")
        expect("the records after the adoption", kcat(site.sasl, "-C", "-e"), "first\nsecond\n")
        realm.kinit("stranger")
        expect("what a user without rights reads", kcat(site.sasl, "-C", "-e"), "")
    print(f"passed: {mode}", flush=True)


def main(ottla, *modes):
    with tempfile.TemporaryDirectory() as base, Realm(f"{base}/realm", "EXAMPLE.TEST") as realm:
        for principal in ["kafka/127.0.0.1", "zookeeper/127.0.0.1", "Shop/host", "mirror", "stranger"]:
            realm.add(principal)
        for mode in modes or ["kraft", "zookeeper"]:
            move(ottla, base, mode, realm)


if __name__ == "__main__":
    main(*sys.argv[1:])
