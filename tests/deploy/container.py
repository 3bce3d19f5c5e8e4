#!/usr/bin/env -S sh -c 'exec "${0%/*}/../harness/python" "$0" "$@"'
"""Runs the image's entry point as compose files and Testcontainers would. usage: container.py FOLDER [--all] [CHECK…]

FOLDER has `ottla`. With --all, the image is a minimal Debian instead of this machine's /usr, and all checks run.
The variables are in environments.ini, and engine.py stands in for a container engine. Needs root,
iproute2, util-linux, openssl and Java's keytool; exits with 77 if it cannot create namespaces.
"""

import functools
import logging
import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
import traceback
import urllib.request
from pathlib import Path

from confluent_kafka.admin import AdminClient, NewTopic
from kazoo.client import KazooClient

from engine import DEPLOY, TIMEOUT_S, Engine
from environments import FILES, SECRETS, services, write_jaas_file, write_stores
from host_clients import client, from_host
from kafka_modules import HOST_PORT, MODULES
from servers import until

SKIPPED = 77
READY = "Transitioning from RECOVERY to RUNNING"
OPEN = "serves anyone without authentication"

CHECKS = {}
# The names of those that run only with --all.
LONG = set()


def check(function):
    CHECKS[function.__name__] = function


def create(engine, project, command=(), **more):
    """The containers of a project, by name."""
    return {name: engine.create(name, each.variables, command, " ".join(f"{host}:{inner}" for host, inner in each.ports.items()))
            for name, each in services(project, more).items()}


def start(containers):
    for container in containers.values():
        container.start()
    for container in containers.values():
        is_broker = any(name.endswith(("LISTENERS", "CONNECT")) for name in container.environment)
        container.until_logged(READY if is_broker else "listens on")
    return containers


def up(engine, project, **more):
    return start(create(engine, project, **more))


def output(result):
    assert result.returncode == 0, result.stderr
    return result.stdout


def from_container(engine, address):
    """Uses the broker from another container of the image, with the tools under the names of all three images."""
    other, flags = engine.create("client"), ("--bootstrap-server", address, "--topic", "peer")
    output(other.exec("ottla-entrypoint", "topics", "create", "peer", "-b", address))
    output(other.exec("ottla-entrypoint", "kafka-console-producer", *flags, text="hello\n"))
    consumer = ("/opt/kafka/bin/kafka-console-consumer.sh", *flags, "--partition", "0", "--offset", "0", "--max-messages", "1")
    assert output(other.exec(*consumer)) == "hello\n"
    assert "peer" in output(other.exec("kafka-topics.sh", *flags[:2], "--list"))


def is_listening(container, port):
    with socket.socket() as probe:
        return probe.connect_ex((container.address, port)) == 0


def page(port, path, host="localhost"):
    """The text at a published port, or None while it is not served."""
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", headers={"Host": f"{host}:{port}"})
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=TIMEOUT_S) as response:
            return response.read().decode()
    except OSError:
        return None


def refused(container, advice):
    container.start().until_logged(advice)
    assert container.process.wait(TIMEOUT_S) != 0


@check
def apache_plaintext(engine):
    broker = up(engine, "apache-plaintext")["broker"]
    from_host("localhost:9092")
    from_container(engine, "broker:19092")
    assert broker.log().count(OPEN) == 2 and "$CLUSTER_ID has no effect" in broker.log()
    assert not is_listening(broker, 2181) and not is_listening(broker, 29093)
    output(broker.exec("ottla", "coordinator", "status"))
    assert broker.stop() == 0


@check
def apache_ssl(engine):
    containers = create(engine, "apache-ssl")
    login = write_stores(containers["broker"].path(SECRETS))
    start(containers)
    from_host("localhost:9093", login)


@check
def apache_sasl(engine):
    containers = create(engine, "apache-sasl")
    login = write_jaas_file(containers["broker"].path(SECRETS))
    assert OPEN not in start(containers)["broker"].log()
    from_host("localhost:9094", login)


@check
def apache_combined(engine):
    refused(create(engine, "apache-combined")["kafka-1"], "OTTLA_COORDINATOR_PEER_KEY")
    engine.remove_all()
    brokers = up(engine, "apache-combined", OTTLA_COORDINATOR_PEER_KEY="an example of a long key")
    assert not any(is_listening(broker, 2181) for broker in brokers.values())
    admin = AdminClient(client("localhost:19092"))
    until(lambda: len(admin.list_topics(timeout=TIMEOUT_S).brokers) == 3, "the brokers are one cluster", TIMEOUT_S)
    admin.create_topics([NewTopic("host", 1, 3)])["host"].result(TIMEOUT_S)
    from_host("localhost:29092")


@check
def apache_isolated(engine):
    for container in create(engine, "apache-isolated").values():
        refused(container, "KAFKA_ZOOKEEPER_CONNECT=coordinator:2181")
    # What the message says.
    engine.create("coordinator", {"ZOO_MY_ID": "1"}).start()
    broker = next(each for each in engine.containers if each.name == "kafka-1")
    broker.environment["KAFKA_ZOOKEEPER_CONNECT"] = "coordinator:2181"
    broker.start().until_logged(READY)
    from_container(engine, "kafka-1:19092")


@check
def confluent_kraft(engine):
    up(engine, "confluent-kraft", command=["bash", "-c", "/etc/confluent/docker/run"])
    from_host("localhost:9092")
    from_container(engine, "broker:29092")


@check
def conduktor(engine):
    up(engine, "conduktor")
    from_container(engine, "kafka1:19092")
    assert "peer" in AdminClient(client("127.0.0.1:9092")).list_topics(timeout=TIMEOUT_S).topics


@check
def sentry(engine):
    containers = up(engine, "sentry")
    from_container(engine, "kafka:9092")
    assert "$KAFKA_MAX_REQUEST_SIZE has no effect" in containers["kafka"].log()
    assert "$ZOOKEEPER_LOG4J_ROOT_LOGLEVEL" in containers["zookeeper"].log()
    assert containers["zookeeper"].path("/var/lib/zookeeper/log/ottla").is_dir()
    with socket.create_connection((containers["zookeeper"].address, 2181)) as health:
        health.sendall(b"ruok\n")
        assert health.recv(4) == b"imok"


@check
def bitnami_zookeeper(engine):
    up(engine, "bitnami-zookeeper")
    from_container(engine, "kafka:9092")


@check
def bitnami_kraft(engine):
    broker = up(engine, "bitnami-kraft")["kafka"]
    from_container(engine, "kafka:9092")
    assert broker.path("/bitnami/kafka/data/peer-0").is_dir()


@check
def zookeeper(engine):
    members = up(engine, "zookeeper")
    # Each file says 0.0.0.0 of its own member, which the others must not take over from the first leader.
    sessions = [KazooClient(f"127.0.0.1:{port}", timeout=30) for port in (2181, 2182, 2183)]
    for session in sessions:
        session.start(TIMEOUT_S)
    sessions[0].create("/node", b"hello")
    until(lambda: all(session.exists("/node") for session in sessions), "all members have the node", TIMEOUT_S)
    for session in sessions:
        session.stop()
    assert OPEN in members["zoo1"].log()
    assert output(members["zoo2"].exec("zkServer.sh", "status")) in ("Mode: leader\n", "Mode: follower\n")
    assert members["zoo1"].stop() == 0


@check
def zookeeper_with_a_file(engine):
    member = engine.create("zoo", command=["zkServer.sh", "start-foreground"], ports="2181:2281")
    member.write("/conf/zoo.cfg", "dataDir=/data\nclientPort=2281\n")
    member.start().until_logged("listens on 0.0.0.0:2281")
    session = KazooClient("127.0.0.1:2181", timeout=30)
    session.start(TIMEOUT_S)
    session.create("/node")
    session.stop()


def as_testcontainers(name, engine):
    module = MODULES[name]
    broker = engine.create("kafka", module.environment(), module.command(), f"{HOST_PORT}:{module.port}").start()
    if module.writes_inside:
        output(broker.exec("sh", "-c", 'echo "$1" >"$0"', module.path, module.script()))
    else:
        broker.write(module.path, module.script())
    if module.ready:
        broker.until_logged(module.ready)
    else:
        until(lambda: is_listening(broker, module.port), "the broker listens", TIMEOUT_S)
        output(broker.exec("nc", "-vz", "-w", "1", "localhost", str(module.port)))
    from_host(f"localhost:{HOST_PORT}")


for module_name in MODULES:
    CHECKS[f"testcontainers_{module_name}"] = functools.partial(as_testcontainers, module_name)
LONG.update(f"testcontainers_{name}" for name in MODULES if name not in ("java", "go", "python"))


@check
def init_containers(engine):
    """They start before the broker, and wait for it."""
    containers, other = create(engine, "sentry"), engine.create("other")
    assert "not ready after 1 s" in other.exec("cub", "kafka-ready", "-b", "kafka:9092", "1", "1").stderr
    topics = "/usr/bin/kafka-topics --bootstrap-server kafka:9092 --create --if-not-exists -topic"
    scripts = [f"{topics} early", "cub zk-ready zookeeper:2181 120", "cub kafka-ready -z zookeeper:2181 1 120",
               "cub kafka-ready -b kafka:9092 -s PLAINTEXT 1 120 && /bin/kafka-topics --bootstrap-server kafka:9092 -list"]
    waiting = [engine.create(f"init{n}", command=["bash", "-c", script]).start() for n, script in enumerate(scripts)]
    waiting[0].until_logged("Waiting for a broker")
    start(containers)
    assert [each.process.wait(TIMEOUT_S) for each in waiting] == [0] * len(scripts)
    assert "Created topic early." in waiting[0].log()
    assert "1 of 2 brokers" in other.exec("cub", "kafka-ready", "-b", "kafka:9092", "2", "5").stderr
    assert output(other.exec("zookeeper-shell", "zookeeper:2181", "ls", "/brokers/topics")).endswith("\n[early]\n")
    # Its list of four-letter words has only ruok.
    assert output(containers["zookeeper"].exec("zkServer.sh", "status")) == "Mode: standalone\n"
    assert "brokers" in output(containers["zookeeper"].exec("zkCli.sh", "ls", "/"))
    assert "brokers" in output(other.exec("zkCli.sh", "-server", "zookeeper:2181", "ls", "/"))


@check
def brokers_without_ids(engine):
    variables = FILES["bitnami-zookeeper/kafka"]
    brokers = [engine.create(name, variables) for name in ("one", "two", "stopped")]
    member = engine.create("zookeeper", FILES["bitnami-zookeeper/zookeeper"])
    for broker in brokers:
        broker.start()
    stopped = brokers.pop()
    stopped.until_logged("waiting for a broker ID")
    assert stopped.stop() == 0
    member.start()

    def id_of(broker):
        broker.until_logged(READY)
        return int(re.search(r"\[KafkaServer id=(\d+)\] started", broker.log())[1])

    ids = [id_of(broker) for broker in brokers]
    assert len(set(ids)) == 2 and min(ids) > 1000, ids
    output(member.exec("ottla", "topics", "create", "both", "--replication-factor", "2", "-b", "one:9092"))
    assert brokers[0].stop() == 0
    assert id_of(brokers[0].start()) == ids[0]


@check
def clusters_that_share_zookeeper_by_path(engine):
    engine.create("zookeeper", {"ZOO_MY_ID": "1"}).start()
    source, second, target = (engine.create(name, {"KAFKA_ZOOKEEPER_CONNECT": f"zookeeper:2181/{path}"})
                              for name, path in [("source", "old"), ("second", "old/"), ("target", "new")])
    start({"source": source, "second": second})
    refused(target, "give each cluster its own")


@check
def volumes_at_other_folders(engine):
    """Of ZooKeeper's two folders only the first, and Bitnami's folder with variables that do not show the image."""
    volumes = {"/data": engine.folder / "of-member", "/bitnami": engine.folder / "of-broker"}
    for volume in volumes.values():
        volume.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "tmpfs", volume], check=True)
    for is_first in (True, False):
        member = engine.create("zookeeper", {"ZOO_MY_ID": "1"})
        broker = engine.create("kafka", {"KAFKA_BROKER_ID": "1", "KAFKA_ZOOKEEPER_CONNECT": "zookeeper:2181"})
        places = [container.path(inside) for container, inside in zip((member, broker), volumes)]
        for place, volume in zip(places, volumes.values()):
            subprocess.run(["mount", "--bind", volume, place], check=True)
        start({"zookeeper": member, "kafka": broker})
        if is_first:
            output(broker.exec("ottla", "produce", "kept", text="hello\n"))
        assert output(broker.exec("ottla", "consume", "kept", "--from-beginning", "-n", "1")) == "hello\n"
        assert broker.stop() == 0 and member.stop() == 0
        subprocess.run(["umount", *places], check=True)
        engine.remove_all()


@check
def a_volume_that_cannot_be_written(engine):
    broker = engine.create("kafka")
    place = broker.path("/bitnami/kafka")
    subprocess.run(["mount", "-t", "tmpfs", "-o", "ro", "tmpfs", place], check=True)
    refused(broker, "make the mount at /bitnami/kafka writable")
    assert not broker.path("/var/lib/kafka/data/meta.properties").exists()
    subprocess.run(["umount", place], check=True)


@check
def a_user_in_the_start_script(engine):
    script = "echo kafka-storage format --add-scram x >>/etc/confluent/docker/configure; /etc/confluent/docker/run"
    refused(engine.create("kafka", command=["sh", "-c", script]), "KAFKA_SASL_SCRAM_INITIAL_USERS")


@check
def init_scripts(engine):
    broker = create(engine, "bitnami-kraft")["kafka"]
    broker.write("/docker-entrypoint-initdb.d/1.sh", "exit 3\n")
    refused(broker, "1.sh has failed")
    topics = "kafka-topics.sh --bootstrap-server localhost:9092 --create --topic first"
    broker.write("/docker-entrypoint-initdb.d/1.sh", f"echo ran >>/tmp/runs\n{topics} &\n")
    broker.write("/docker-entrypoint-initdb.d/notes.txt", "")
    broker.start().until_logged("Created topic first.")
    assert "ignoring /docker-entrypoint-initdb.d/notes.txt" in broker.log() and broker.stop() == 0
    broker.start().until_logged(READY)
    assert broker.path("/tmp/runs").read_text() == "ran\n"


@check
def status_of_members(engine):
    members = list(create(engine, "zookeeper", ZOO_CFG_EXTRA="peerPort=2888 leaderPort=3888").values())
    members[0].start().until_logged("listens on")
    assert "ignoring leaderPort, peerPort" in members[0].log()
    alone = members[0].exec("zkServer.sh", "status")
    assert alone.returncode == 1 and "not currently serving" in alone.stderr, alone
    for member in members[1:]:
        member.start()
    until(lambda: "Mode: " in members[0].exec("zkServer.sh", "status").stdout, "the ensemble serves", TIMEOUT_S)
    for member in members[1:]:
        member.stop()
    until(lambda: members[0].exec("zkServer.sh", "status").returncode == 1, "the last member fails the check", TIMEOUT_S)
    single = engine.create("single", {"ZOO_PORT_NUMBER": "2182"}).start()
    single.until_logged("listens on")
    until(lambda: single.exec("zkServer.sh", "status").returncode == 0, "a member serves at another port", TIMEOUT_S)


@check
def programs_for_health_checks(engine):
    broker = up(engine, "bitnami-kraft")["kafka"]
    output(broker.exec("nc", "-z", "localhost", "9092"))
    output(broker.exec("bash", "-c", "</dev/tcp/localhost/9092"))
    assert "libgssapi_krb5.so.2" in output(broker.exec("ldconfig", "-p"))


LONG.update(["brokers_without_ids", "programs_for_health_checks"])


@check
def no_settings(engine):
    broker = engine.create("broker").start()
    broker.until_logged(READY)
    output(broker.exec("ottla", "topics", "create", "inside"))
    assert "OTTLA_BROKER_INSECURE_LISTENERS" in broker.log() and OPEN not in broker.log()
    socket.create_connection((broker.address, 9092)).close()
    broker.until_logged("refused 192.0.2.1")


@check
def mounted_file(engine):
    broker = engine.create("broker", {"KAFKA_NODE_ID": "5"})
    broker.write("/mnt/shared/config/server.properties", "node.id=4\nnum.partitions=3\n")
    broker.start().until_logged("broker 5 is ready")
    assert "3 partitions" in output(broker.exec("ottla", "topics", "create", "inside"))


@check
def our_compose_file(engine):
    """Also: a new container with the volume of a killed one has its records."""
    text = (DEPLOY / "single/compose.yaml").read_text()
    variables = dict(re.findall(r"^ +((?:KAFKA|OTTLA)_\w+): (.*)$", text, re.M))
    ports, volume = " ".join(re.findall(r'"127.0.0.1:(\d+:\d+)"', text)), re.search(r'"data:(.*?)"', text)[1]
    broker = engine.create("ottla", variables, ports=ports).start()
    broker.until_logged(READY)
    from_container(engine, "ottla:19092")
    broker.stop(signal.SIGKILL)
    kept = broker.path(volume).rename(engine.folder / "volume")
    engine.remove_all()
    broker = engine.create("ottla", variables, ports=ports)
    kept.rename(broker.path(volume))
    broker.start().until_logged(READY)
    assert output(broker.exec("ottla", "consume", "peer", "--from-beginning", "-n", "1")) == "hello\n"
    assert "ignoring a directory" not in broker.log()
    from_host("localhost:9092")
    for host in ("localhost", "ottla"):
        until(lambda: page(8081, "/subjects", host) == "[]", f"the registry answers as {host}", TIMEOUT_S)
    output(broker.exec("cub", "sr-ready", "ottla", "8081", "60"))


@check
def console_as_in_the_docs(engine):
    text = (DEPLOY.parents[1] / "docs/operate/containers.md").read_text()
    broker = engine.create("kafka", dict(re.findall(r"^ +((?:KAFKA|OTTLA)_\w+): (.*)$", text, re.M))).start()
    broker.until_logged(READY)
    output(broker.exec("ottla", "topics", "create", "greetings"))
    engine.create("console", command=re.search(r"command: (console .*)", text)[1].split(), ports="9080:9080").start()
    until(lambda: "greetings" in (page(9080, "/topics") or ""), "the console shows the topic", TIMEOUT_S)


def run_checks(folder, base, binaries, names):
    logging.disable()
    os.umask(0o022)
    engine, failed = Engine(folder, os.path.realpath(os.path.join(binaries, "ottla")), base), 0
    for name in names:
        try:
            CHECKS[name](engine)
            print(f"ok: {name}", flush=True)
        except Exception:
            failed += 1
            print(f"FAILED {name}: {traceback.format_exc()}", flush=True)
            for container in engine.containers:
                print(f"--- {container.name}", *container.log().splitlines()[-20:], sep="\n", flush=True)
        finally:
            engine.remove_all()
    print(f"container: {len(names) - failed} passed, {failed} failed", flush=True)
    # Clients of servers that are gone would delay an ordinary exit.
    os._exit(bool(failed))


def main():
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    if sys.argv[1] == "--inside" and os.getpid() == 1:
        folder, base, binaries, *names = sys.argv[2:]
        run_checks(folder, base, binaries, names or [name for name in CHECKS if base or name not in LONG])
    # If the first process of the namespace ends, all containers do.
    unshare = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
    if subprocess.run(["sh", "-c", '"$@" ip link add name br0 type bridge', "sh", *unshare], capture_output=True).returncode:
        print("skipped: cannot create namespaces and a bridge; this needs root and iproute2")
        sys.exit(SKIPPED)
    words, base = [word for word in sys.argv[1:] if word != "--all"], ""
    if "--all" in sys.argv:
        base = subprocess.check_output([Path(__file__).with_name("minimal-root")], text=True).strip()
    with tempfile.TemporaryDirectory() as folder:
        sys.exit(subprocess.run([*unshare, sys.executable, __file__, "--inside", folder, base, *words]).returncode)


main()
