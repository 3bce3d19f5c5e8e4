"""The plugin, in runs of pytest of their own: its reports, pytest-xdist, and what a killed run leaves."""

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from ottla import Cluster, OttlaError

from clients import until

WRITES = """
from confluent_kafka import Producer

def write(cluster, client_id="app"):
    cluster.create_topics(client_id)
    producer = Producer({"bootstrap.servers": cluster.bootstrap_servers, "client.id": client_id})
    producer.produce(client_id, b"a")
    assert producer.flush(60) == 0
    assert len(cluster.records(client_id)) == 1
"""


def run(folder: Path, tests: str, *flags: str) -> str:
    (folder / "test_it.py").write_text(tests)
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", *flags]
    return subprocess.run(command, cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False).stdout


def test_a_rule_that_never_fires_fails_its_own_test(tmp_path: Path) -> None:
    tests = """
def test_own(ottla):
    ottla.fault("Produce", "disconnect", topic="ordres")
def test_shared(ottla_session):
    ottla_session.fault("Fetch", "hold")
def test_fetched_late(request):
    request.getfixturevalue("ottla_session").fault("Heartbeat", "hold")
def test_after_a_subtest(ottla, subtests):
    with subtests.test():
        pass
    ottla.fault("EndTxn", "hold")
def test_after_them(ottla_session):
    ottla_session.broker(1).freeze()
    ottla_session.broker(2).kill()
def test_with_all_brokers_again(ottla_session):
    assert [broker.state for broker in ottla_session.brokers] == ["running"] * 3
def test_that_closes(ottla):
    ottla.close()
"""
    output = run(tmp_path, tests)
    assert 'the rule (Produce disconnect, topic "ordres") never fired' in output
    for api in ("Fetch", "Heartbeat", "EndTxn"):
        assert f"the rule ({api} hold) never fired" in output
    assert "4 failed, 3 passed" in output


def test_a_failed_teardown_and_an_interrupted_test_name_their_faults(tmp_path: Path) -> None:
    tests = f"""{WRITES}
import contextlib, pytest
@pytest.fixture
def checked(ottla):
    yield
    write(ottla, "late")
def test_teardown(checked):
    pass
def test_interrupted(ottla):
    with contextlib.suppress(AssertionError):
        write(ottla, "hung")
    raise KeyboardInterrupt
"""
    output = run(tmp_path, tests, "--ottla-chaos-seed=7", "--junit-xml=results.xml", "--show-capture=no")
    assert output.count("--ottla-chaos-seed=7;") == 2, output
    assert 'Produce from "late"' in output and 'Produce from "hung"' in output
    assert "--ottla-chaos-seed=7;" in (tmp_path / "results.xml").read_text()


def test_a_marker_that_would_have_no_effect_is_refused(tmp_path: Path) -> None:
    tests = "import pytest\n@pytest.mark.ottla(brokers=1)\ndef test_it(ottla_session): pass"
    assert "shapes only the fixture ottla" in run(tmp_path, tests)


@pytest.mark.parametrize("workers", ["0", "2"])
def test_a_failure_under_chaos_names_the_seed_the_fault_and_its_remedy(tmp_path: Path, workers: str) -> None:
    tests = f"""{WRITES}
import pytest
def test_struck(ottla):
    write(ottla)
def test_shared(ottla_session):
    write(ottla_session)
def test_spared(ottla):
    write(ottla, "of-the-test")
@pytest.mark.ottla(chaos=False)
def test_exempt(ottla):
    write(ottla)
"""
    output = run(tmp_path, tests, "--ottla-chaos", "--ottla-chaos-clients=app", "-n", workers)
    assert output.count("--ottla-chaos-seed=") == 2, output
    assert output.count('1. Produce from "app" for app: handled it, and ') == 2
    assert output.count("The client wrote without idempotence") == 2
    assert " faults in 3 tests; 1 of them got none" in output
    assert "2 failed, 2 passed in" in output


def test_chaos_strikes_the_first_write_of_each_test_on_a_shared_cluster(tmp_path: Path) -> None:
    tests = """
import pytest
from confluent_kafka import Producer
@pytest.mark.parametrize("value", "abcdef")
def test_it(ottla_session, value):
    producer = Producer({"bootstrap.servers": ottla_session.bootstrap_servers})
    producer.produce("orders", value)
    producer.flush(60)
    assert [record.value for record in ottla_session.records("orders")].count(value.encode()) == 1
"""
    assert "6 failed in" in run(tmp_path, tests, "--ottla-chaos-seed=3")


def test_chaos_that_reaches_no_test_says_so(tmp_path: Path) -> None:
    assert "Ottla chaos: no faults, since no test ran on" in run(tmp_path, "def test_it(): pass", "--ottla-chaos")
    assert "needs --ottla-chaos" in run(tmp_path, "def test_it(): pass", "--ottla-chaos-clients=app")


def is_running(pid: int) -> bool:
    """An orphan may stay a zombie, if no process collects it."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    except OSError:
        return False


@pytest.mark.parametrize("workers", ["0", "1"])
def test_a_killed_run_leaves_no_process_and_no_directory(tmp_path: Path, workers: str) -> None:
    temporary, started = tmp_path / "temporary", tmp_path / "started"
    temporary.mkdir()
    (tmp_path / "test_it.py").write_text(f"""
import json, os, pathlib, signal
def test_it(ottla, ottla_session):
    if not (child := os.fork()):
        signal.pause()
    ottla.produce("orders", b"a")
    pathlib.Path("partial").write_text(json.dumps([child, ottla.pid, ottla_session.pid]))
    pathlib.Path("partial").rename("{started.name}")
    signal.pause()
""")
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "-n", workers, f"--basetemp={tmp_path / 'base'}"]
    environment = {**os.environ, "TMPDIR": str(temporary)}
    with subprocess.Popen(command, cwd=tmp_path, env=environment, stdout=subprocess.DEVNULL, start_new_session=True) as run:
        try:
            until(started.exists)
            child, *pids = json.loads(started.read_text())
            assert (len(list(temporary.iterdir())), [is_running(pid) for pid in pids]) == (2, [True, True])
        finally:
            # With workers, the whole group, as a job's time limit does it.
            (os.kill if workers == "0" else os.killpg)(run.pid, signal.SIGKILL)
    try:
        until(lambda: not any(is_running(pid) for pid in pids))
    finally:
        if workers == "0":
            os.kill(child, signal.SIGKILL)
    assert list(temporary.iterdir()) == []


def test_the_variables_of_the_application_do_not_reach_the_cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("KAFKA_MESSAGE_MAX_BYTES", "KAFKA_CFG_MESSAGE_MAX_BYTES", "OTTLA_BROKER_MESSAGE_MAX_BYTES"):
        monkeypatch.setenv(name, "100")
    for name in ("http_proxy", "OTTLA_BOOTSTRAP_SERVER", "OTTLA_COORDINATORS", "OTTLA_PROFILE", "OTTLA_COMMAND_CONFIG"):
        monkeypatch.setenv(name, "127.0.0.1:0")
    with Cluster() as cluster:
        cluster.produce("orders", b"a" * 1000)


def test_a_cluster_that_cannot_start_says_why(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(OttlaError, match=r"--test does not take --config log\.dirs"):
        Cluster(config={"log.dirs": "kept"})
    monkeypatch.setenv("OTTLA_BINARY", "missing")
    with pytest.raises(OttlaError, match="OTTLA_BINARY is 'missing'"):
        Cluster()
