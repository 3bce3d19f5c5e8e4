"""The checks of `run.sh`, on one broker and one coordinator. Usage: logins.py OTTLA [CHECK...]"""

import base64
import glob
import os
import re
import sys
import tempfile
import urllib.request

import active_directory
import bare_tokens
import wire
from deployment import JAAS_KEY, Site, expect, refusal
from servers import Failed, until
from servers.adoption import COMPAT, KAFKA, printed
from servers.local import Servers
from servers.ports import free_ports
from servers.realm import Realm

HERE = os.path.dirname(os.path.abspath(__file__))
RULES = os.path.join(COMPAT, "..", "..", "common", "src", "kerberos", "rules.tsv")
# They need jars or Go's modules.
ONLY_WHEN_NAMED = ("java", "sarama")


def check_java(site):
    module = site.realm.module
    jaas = site.write("clients.jaas", f"KafkaClient {{ {module('alice')} }};\nClient {{ {module('Batch/host')} }};")
    environment = {**os.environ, "KAFKA_TIER": "1", "KAFKA_CLASSES": printed(f"{COMPAT}/zookeeper/zookeeper", "fetch") + "/*",
                   "KAFKA_HEAP_OPTS": f"-Xmx300m -Djava.security.krb5.conf={site.realm.config} -Djava.security.auth.login.config={jaas}"}
    output = site.run(KAFKA, "source", f"{HERE}/Logins.java", RULES, site.address, f"localhost:{site.coordinator_port}", env=environment)
    expect(output, "read\tjava\n", "reauthenticated\n", "owner\tsasl:jobs/host\n")
    with open(RULES) as table:
        differing = [line for line in table if not line.startswith("#") and f"rule\t{line}" not in output]
    if differing:
        raise Failed(f"Java gives other names for:\n{''.join(differing)}")


def check_kcat(site):
    site.realm.kinit("Batch/host")
    kcat = ["kcat", "-b", site.address, "-X", "security.protocol=SASL_PLAINTEXT", "-X", "sasl.kerberos.min.time.before.relogin=0", "-m", "60"]
    site.run(*kcat, "-P", "-t", "of-batch", text="from kcat\n")
    expect(site.run(*kcat, "-C", "-t", "of-batch", "-e"), "from kcat")
    expect(site.run(*kcat, "-C", "-t", "of-alice", "-e", fails=True), "authorization failed")


def check_command_line(site):
    site.run("kdestroy")
    expect(site.topics(fails=True), "run kinit")
    for properties in [[f"sasl.jaas.config={site.realm.module('alice')}"], [f"sasl.kerberos.keytab={site.realm.keytab('alice')}"]]:
        site.run(site.program, "produce", "of-alice", *site.client(*properties), text="from ottla\n")
    expect(site.run("klist", fails=True), "No credentials cache")
    site.realm.kinit("Batch/host")
    if "of-alice" in (listed := site.topics()) or "of-batch" not in listed:
        raise Failed(f"the user batch sees: {listed}")
    expect(site.topics("sasl.kerberos.service.name=missing", fails=True), "missing/localhost", "not found in Kerberos database")


def check_start_at_coordinator(site):
    """The coordinator's host is 127.0.0.1, and the broker's localhost. Only the listener SECOND takes tickets for both."""
    site.realm.add("kafka/127.0.0.1", "kafka-localhost")
    site.realm.kinit("alice")
    topics = [site.program, "topics", "list", *site.client()[2:], "-b"]
    expect(site.run(*topics, f"127.0.0.1:{site.port}", fails=True), "does not fit the server's keytab")
    expect(refusal(lambda: wire.log_in(wire.Broker(site.second_port), service="other")), "does not fit the server's keytab")
    expect(site.run(*topics, f"127.0.0.1:{site.coordinator_port}"), "of-alice")


def check_console(site):
    flags = site.client(f"sasl.kerberos.keytab={site.realm.keytab('alice')}")
    port, = free_ports(1)
    command = [site.program, "console", "--listen", f"127.0.0.1:{port}", *flags]
    expect(site.run(*command, fails=True), "--shared-login")
    console = site.servers.add("console", [*command, "--shared-login"])
    console.start()
    console.until_it_listens(port)
    pages = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    until(lambda: b"of-alice" in pages.open(f"http://127.0.0.1:{port}/topics").read(), "the console shows the topic")
    console.kill()


def check_outdated_keytab(site):
    """A client that never gives up asks the KDC once, which might otherwise lock its account."""
    keytab = site.realm.add("outdated")
    site.realm.run("kadmin.local", "modprinc", "+requires_preauth", "outdated")
    current = site.realm.rekey("outdated", "current")
    site.run(site.program, "acls", "add", "outdated", "--operation", "describe", "--topic", "of-alice", "-b", site.open_address)
    port, = free_ports(1)
    flags = site.client(f"sasl.kerberos.keytab={keytab}")
    console = site.servers.add("outdated", [site.program, "console", "--listen", f"127.0.0.1:{port}", "--shared-login", *flags])
    console.start()
    console.until_it_listens(port)

    def page():
        return site.run("curl", "-s", "--noproxy", "*", f"http://127.0.0.1:{port}/topics")

    def failures():
        with open(f"{site.realm.folder}/kdc.log") as log:
            return log.read().count("PREAUTH_FAILED")

    until(lambda: "the KDC is asked once" in page(), "the console names the keytab")
    first = failures()
    for _ in range(5):
        page()
    os.replace(current, keytab)
    until(lambda: "of-alice" in page(), "the console uses the new key")
    console.kill()
    if not 0 < first == failures() <= 2:
        raise Failed(f"the KDC has refused {first} logins, and then {failures()}")


def check_oversized_tickets(site):
    for version in [None, 0]:
        refusal(lambda version=version: wire.Broker(site.port, version).send(b"\x60" * (200_000 + (version is None))))
    site.until_logged("broker", "ticket is too large", "200000 bytes")
    site.until_logged("broker", "ticket is too large", "200001 bytes")


def check_mirror_keytabs(site):
    site.realm.kinit("alice")
    create = [site.program, "mirror", "create", "m", "-b", site.open_address, "--from", site.address,
              "--from-property", "security.protocol=SASL_PLAINTEXT", "--from-property"]
    for login in ["sasl.mechanism=GSSAPI", f"sasl.jaas.config={site.realm.module('kafka/localhost')}"]:
        expect(site.run(*create, login, fails=True), "mirror.kerberos.keytabs")


def check_replays(site):
    site.realm.kinit("alice")
    for name, connect in site.peers():
        ticket, last = wire.log_in(connect())
        site.tokens += [ticket, last]
        refusal(lambda: connect().send(ticket))
        site.until_logged(name, "is a replay", "alice@")
    ticket, _ = wire.log_in(wire.Broker(site.port, version=0))
    expect(refusal(lambda: wire.Broker(site.second_port).send(ticket)), "is a replay")


def check_strangers_take_no_room(site):
    """The login of a principal without a user name is not remembered."""
    site.realm.add("a/b/c")
    site.realm.kinit("a/b/c")
    _, ticket = wire.begin("kafka")
    for _ in range(2):
        expect(refusal(lambda: wire.Broker(site.port).send(ticket)), "has no user name")


def check_damaged_config(site):
    site.realm.kinit("alice")
    _, ticket = wire.begin("kafka")
    os.rename(site.realm.config, f"{site.base}/intact.conf")
    try:
        os.rename(site.write("damaged.conf", "[libdefaults\n"), site.realm.config)
        expect(refusal(lambda: wire.Broker(site.port).send(ticket)), "cannot verify")
    finally:
        os.rename(f"{site.base}/intact.conf", site.realm.config)
    site.until_logged("broker", "cannot use krb5.conf")
    site.topics()


def check_last_message(site):
    site.realm.kinit("alice")
    for name, connect in site.peers():
        refusal(lambda: wire.log_in(connect(), b"\x04\0\x10\0"))
        site.until_logged(name, "security layer")
        refusal(lambda: connect().send(b"no ticket"))
        site.until_logged(name, "not a Kerberos ticket")


def check_taken_names(site):
    for principal in ["admin", "ANONYMOUS"]:
        site.realm.kinit(principal)
        expect(site.topics(fails=True), "a user name that is taken")
    site.until_logged("broker", "admin@EXAMPLE.TEST", "sasl.kerberos.shared.users")
    site.realm.kinit("both")
    site.topics()
    site.realm.kinit("broker")
    refusal(lambda: wire.log_in(wire.Coordinator(site.coordinator_port)))
    site.until_logged("coordinator", "broker@EXAMPLE.TEST", "auth.digests")


def check_skewed_clock(site):
    site.realm.kinit("alice")
    site.topics()
    expect(site.topics(before=["faketime", "--exclude-monotonic", "-f", "+20m"], fails=True), "clocks of client, server and KDC differ")
    site.until_logged("broker", "Clock skew too great", "synchronize")


def check_keytabs(site):
    site.realm.kinit("alice")
    expect(refusal(lambda: wire.log_in(wire.Broker(site.port), service="other")), "does not fit the server's keytab")
    site.realm.rekey("kafka/localhost", "newer")
    expect(site.topics(fails=True), "does not fit the server's keytab")
    site.until_logged("broker", "kvno 3", site.realm.keytab("kafka-localhost"))
    # The new keys need no restart.
    os.replace(site.realm.keytab("newer"), site.realm.keytab("kafka-localhost"))
    site.topics()


def check_starts(site):
    """A second broker and a second coordinator, which must fail before they touch a folder of the first."""
    module, ports = site.realm.module, free_ports(3)
    own = [f"listeners=FIRST://127.0.0.1:{ports[0]},SECOND://127.0.0.1:{ports[1]},PLAINTEXT://127.0.0.1:{ports[2]}",
           f"log.dirs={site.base}/unused", "node.id=2"]
    for keytab, message in [(f"{site.base}/missing", "cannot read the keytab"), (site.realm.config, "is not a keytab"),
                            (site.realm.keytab("alice"), "has no key for")]:
        command = site.broker_command(*own, f"{JAAS_KEY.format('second')}={module('kafka/localhost', keytab)}")
        expect(site.run(*command, fails=True, env=site.environment), "listener SECOND", message, keytab)
        expect(site.run(*site.coordinator_command(module("zookeeper/localhost", keytab)), fails=True), message, keytab)
    os.makedirs(f"{site.base}/libraries")
    site.write("libraries/libgssapi_krb5.so.2", "")
    broken = {**site.environment, "LD_LIBRARY_PATH": f"{site.base}/libraries"}
    for command in [site.broker_command(*own), site.coordinator_command(module("zookeeper/localhost")),
                    [site.program, "topics", "list", *site.client()]]:
        expect(site.run(*command, fails=True, env=broken), "cannot load MIT Kerberos's library", "libgssapi-krb5-2")
    site.run(site.program, "topics", "list", "-b", site.open_address, env=broken)
    elsewhere = {**site.environment, "KRB5_CONFIG": site.write("empty.conf", "")}
    expect(site.run(*site.broker_command(*own), fails=True, env=elsewhere), f"KRB5_CONFIG={site.realm.config}")
    elsewhere["KAFKA_OPTS"] = elsewhere["KAFKA_OPTS"].split()[0]
    expect(site.run(*site.broker_command(*own), fails=True, env=elsewhere), "listener SECOND", "no default_realm")


def check_no_kdc(site):
    site.realm.kinit("alice")
    site.topics()
    site.realm.kdc.kill()
    site.topics()
    keytab = f"sasl.kerberos.keytab={site.realm.keytab('alice')}"
    expect(site.topics(keytab, "default.api.timeout.ms=1000", fails=True), "KDCs in krb5.conf")
    site.realm.kdc.start()


def check_logs(site):
    """The servers log at the level debug."""
    keys = [bytes.fromhex(key) for keytab in glob.glob(site.realm.keytab("*"))
            for key in re.findall(r"\(0x(\w+)\)", site.run("klist", "-K", "-k", keytab))]
    secrets = keys + [token[-18:] for token in site.tokens] + [token[300:330] for token in site.tokens if len(token) > 330]
    logs = b""
    for name in glob.glob(f"{site.base}/*.log"):
        with open(name, "rb") as log:
            logs += log.read()
    if not keys or b"DEBUG" not in logs or b"panicked" in logs or b"ERROR" in logs:
        raise Failed("there are no keys or no debug lines to compare, or a server has logged an error")
    for secret in secrets:
        for form in [secret, secret.hex().encode(), base64.b64encode(secret[:15]), str(list(secret))[1:-1].encode()]:
            if form in logs:
                raise Failed("a log has a key or a ticket")


def main(ottla, *names):
    # The check of the logs comes last.
    items = {**vars(bare_tokens), **vars(active_directory), **globals()}
    checks = {key.removeprefix("check_"): items[key] for key in items if key.startswith("check_")}
    failures = 0
    with tempfile.TemporaryDirectory() as base, Realm(f"{base}/realm", "EXAMPLE.TEST") as realm, Servers(ottla, base) as servers:
        site = Site(ottla, base, realm, servers)
        site.start()
        for name in names or [name for name in checks if name not in ONLY_WHEN_NAMED]:
            try:
                checks[name](site)
                print(f"passed: {name}", flush=True)
            except (Failed, wire.Refused) as error:
                failures += 1
                print(f"FAILED: {name}: {error}", *[line for line in servers.lines() if "DEBUG" not in line][-10:], sep="\n", flush=True)
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
