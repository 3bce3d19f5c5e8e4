"""The pytest plugin: the fixtures `ottla` and `ottla_session`, the marker `ottla`, and `--ottla-chaos`."""

from collections.abc import Generator, Iterator
from contextlib import closing
from dataclasses import dataclass
from typing import Any

import pytest

from ottla import ChaosFault, Cluster, OttlaError

# How many lines of the servers' log a failed test shows.
LOG_LINES_MAX = 40
# The attribute of a test's report with the number of chaos faults. pytest-xdist carries it over from its workers.
FAULTS = "ottla_chaos_faults"


@dataclass
class Use:
    """One test's use of a cluster."""

    cluster: Cluster
    # What the cluster had before this test.
    faults_before: int = 0
    log_before: int = 0

    def faults(self) -> list[ChaosFault]:
        return [fault for fault in self.cluster.chaos_faults() if fault.number > self.faults_before]


USES = pytest.StashKey[list[Use]]()
SHARED = pytest.StashKey[Use]()


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("ottla")
    group.addoption("--ottla-chaos", action="store_true", help="inject the faults that a real Kafka cluster may cause")
    group.addoption("--ottla-chaos-seed", type=int, metavar="SEED", help="chaos with this seed (default: one for each test)")
    group.addoption("--ottla-chaos-clients", metavar="PATTERN", help="limit chaos to client IDs that match this expression")


def chaos_of(config: pytest.Config) -> bool | int:
    seed: int | None = config.getoption("ottla_chaos_seed")
    return bool(config.getoption("ottla_chaos")) if seed is None else seed


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "ottla(brokers, config, chaos, chaos_clients): the arguments of this test's cluster")
    if config.getoption("ottla_chaos_clients") is not None and chaos_of(config) is False:
        raise pytest.UsageError("--ottla-chaos-clients needs --ottla-chaos")


def start(config: pytest.Config, arguments: dict[str, Any]) -> Cluster:
    """The marker's arguments win over the flags, except that `chaos=True` takes the flag's seed."""
    flagged = chaos_of(config)
    chaos = arguments.get("chaos", flagged)
    if chaos is True and flagged is not False:
        chaos = flagged
    clients = None if chaos is False else arguments.get("chaos_clients", config.getoption("ottla_chaos_clients"))
    return Cluster(**{**arguments, "chaos": chaos, "chaos_clients": clients})


@pytest.fixture(name="ottla")
def own_cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """A new cluster of three brokers for this test."""
    arguments: dict[str, Any] = {}
    for marker in reversed(list(request.node.iter_markers("ottla"))):
        if marker.args:
            pytest.fail("the marker ottla takes only keyword arguments, such as brokers=1", pytrace=False)
        arguments |= marker.kwargs
    with closing(start(request.config, arguments)) as cluster:
        request.node.stash.setdefault(USES, []).append(Use(cluster))
        yield cluster


@pytest.fixture(name="ottla_session", scope="session")
def shared_cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """One cluster of three brokers for all tests, or with pytest-xdist for each worker."""
    with closing(start(request.config, {})) as cluster:
        request.config.stash[SHARED] = Use(cluster)
        yield cluster
        del request.config.stash[SHARED]


def chaos_text(seed: int, faults: list[ChaosFault]) -> str:
    lines = [f"Seed {seed}. Try it again with --ottla-chaos-seed={seed}; timing can change the faults."]
    advised = set()
    for fault in faults:
        lines.append(f"{fault.number}. {fault.text}.")
        if fault.remedy not in advised:
            advised.add(fault.remedy)
            lines.append(f"   {fault.remedy}")
    return "\n".join(lines if faults else [*lines, "Chaos has struck no request of this test."])


def complete(report: pytest.TestReport, use: Use) -> None:
    """Fails a test whose rule never fired, and adds to a failed one what the cluster has done."""
    cluster, faults = use.cluster, None
    try:
        faults = use.faults()
        cluster.check_faults()
    except OttlaError as error:
        if report.passed:
            report.outcome, report.longrepr = "failed", str(error)
        else:
            report.sections.append(("Ottla", str(error)))
    if cluster.chaos_seed is not None and faults is not None:
        setattr(report, FAULTS, getattr(report, FAULTS, 0) + len(faults))
        use.faults_before = faults[-1].number if faults else use.faults_before
        if report.failed:
            report.sections.append(("Ottla chaos", chaos_text(cluster.chaos_seed, faults)))
    log = cluster.log()
    lines = [line for line in log[use.log_before :].splitlines() if "chaos (seed " not in line]
    use.log_before = len(log)
    if report.failed and lines:
        report.sections.append(("Ottla log", "\n".join(lines[-LOG_LINES_MAX:])))


# The older form of wrappers, so that an installed wheel breaks no run of pytest 7.
@pytest.hookimpl(hookwrapper=True, trylast=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any, None]:
    report: pytest.TestReport = (yield).get_result()
    if report.when == "call" or (report.when == "setup" and not report.passed):
        uses = list(item.stash.get(USES, []))
        item.stash[USES] = []
        if SHARED in item.config.stash and "ottla_session" in getattr(item, "fixturenames", ()):
            uses.append(item.config.stash[SHARED])
        for use in uses:
            complete(report, use)


def pytest_terminal_summary(terminalreporter: Any, config: pytest.Config) -> None:
    """Says how much chaos there was, since a test that it never struck proves nothing."""
    reports = [report for reports in terminalreporter.stats.values() for report in reports if hasattr(report, FAULTS)]
    counts = [getattr(report, FAULTS) for report in reports]
    if counts:
        spared = f"; {counts.count(0)} of them got none" if 0 in counts else ""
        terminalreporter.write_line(f"Ottla chaos: {sum(counts)} faults in {len(counts)} tests{spared}")
    elif chaos_of(config) is not False:
        terminalreporter.write_line("Ottla chaos: no faults, since no test used the fixture ottla or ottla_session with chaos")
