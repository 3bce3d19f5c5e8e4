"""The pytest plugin: the fixtures `ottla` and `ottla_session`, the marker `ottla`, and `--ottla-chaos`.

Its hooks are wrappers of the older form, so that an installed wheel breaks no run of pytest 7.
"""

from collections.abc import Generator, Iterator
from contextlib import closing, suppress
from dataclasses import dataclass
from typing import Any

import pytest

from ottla import ChaosFault, Cluster, OttlaError

# How many lines of the servers' log a failed test shows.
LOG_LINES_MAX = 40
SEED_MAX = 2**32 - 1
# The attribute of a test's report with the number of chaos faults. pytest-xdist carries it over from its workers.
FAULTS = "ottla_chaos_faults"


@dataclass
class Use:
    """The running test's use of a cluster."""

    cluster: Cluster
    # What the cluster had before this test.
    faults_before: int = 0
    log_before: int = 0

    def faults(self) -> list[ChaosFault]:
        return [fault for fault in self.cluster.chaos_faults() if fault.number > self.faults_before]

    def sections(self) -> Iterator[tuple[str, str]]:
        """What the cluster has done, for the report of a failure."""
        if (seed := self.cluster.chaos_seed) is not None:
            lines = [f"Seed {seed}. Try it again with --ottla-chaos-seed={seed}; timing can change the faults."]
            try:
                lines += fault_lines(self.faults()) or ["Chaos has struck no request of this test."]
            except Exception as error:
                lines.append(f"Cannot list the faults: {error}")
            yield "Ottla chaos", "\n".join(lines)
        if log := [line for line in self.cluster.log()[self.log_before :].splitlines() if "chaos (seed " not in line]:
            yield "Ottla log", "\n".join(log[-LOG_LINES_MAX:])


@dataclass
class State:
    """The clusters of the running test."""

    own: Use | None = None
    shared: Use | None = None
    # From the start of the test's setup to the end of its teardown.
    is_in_test: bool = False
    # Whether the next report is that of the test's body. Its subtests have reports too.
    has_returned: bool = False

    def uses(self) -> list[Use]:
        return [use for use in (self.own, self.shared) if use]


STATE = pytest.StashKey[State]()


def fault_lines(faults: list[ChaosFault]) -> list[str]:
    lines, advised = [], set()
    for fault in faults:
        lines.append(f"{fault.number}. {fault.text}.")
        if fault.remedy not in advised:
            advised.add(fault.remedy)
            lines.append(f"   {fault.remedy}")
    return lines


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("ottla")
    group.addoption("--ottla-chaos", action="store_true", help="inject the faults that a real Kafka cluster may cause")
    group.addoption("--ottla-chaos-seed", type=int, metavar="SEED", help="chaos with this seed (default: one for each test)")
    group.addoption("--ottla-chaos-clients", metavar="PATTERN", help="limit chaos to client IDs that match this expression")


def chaos_of(config: pytest.Config) -> bool | int:
    seed: int | None = config.getoption("ottla_chaos_seed")
    return bool(config.getoption("ottla_chaos")) if seed is None else seed


def pytest_configure(config: pytest.Config) -> None:
    config.stash[STATE] = State()
    config.addinivalue_line("markers", "ottla(brokers, config, chaos, chaos_clients): the arguments of this test's cluster")
    if config.getoption("ottla_chaos_clients") is not None and chaos_of(config) is False:
        raise pytest.UsageError("--ottla-chaos-clients needs --ottla-chaos")
    if not 0 <= chaos_of(config) <= SEED_MAX:
        raise pytest.UsageError(f"--ottla-chaos-seed must be from 0 to {SEED_MAX}")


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
        config = {**arguments.get("config", {}), **(marker.kwargs.get("config") or {})}
        arguments |= {**marker.kwargs, "config": config}
    with closing(start(request.config, arguments)) as cluster:
        request.config.stash[STATE].own = Use(cluster)
        yield cluster


@pytest.fixture(name="ottla_session", scope="session")
def shared_cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """One cluster of three brokers for all tests, or with pytest-xdist for each worker."""
    with closing(start(request.config, {})) as cluster:
        request.config.stash[STATE].shared = Use(cluster)
        yield cluster


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    item.config.stash[STATE].is_in_test = True
    fixtures = getattr(item, "fixturenames", ())
    if item.get_closest_marker("ottla") and "ottla_session" in fixtures and "ottla" not in fixtures:
        pytest.fail("the marker ottla shapes only the fixture ottla, not ottla_session", pytrace=False)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, Any, None]:
    yield
    item.config.stash[STATE].has_returned = True


def add_section(report: pytest.TestReport, title: str, text: str) -> None:
    """Adds to the failure itself, which every form of report shows, unlike captured output."""
    if add := getattr(report.longrepr, "addsection", None):
        add(title, text)
    else:
        report.longrepr = f"{report.longrepr}\n\n{title}:\n{text}"


def judge(report: pytest.TestReport, use: Use, is_named: bool) -> None:
    """Ends the test's rules, fails it if one never fired, and counts its faults."""
    try:
        if not use.cluster.closed:
            use.cluster.check_faults()
        if use.cluster.chaos_seed is not None and ((faults := use.faults()) or is_named):
            setattr(report, FAULTS, getattr(report, FAULTS, 0) + len(faults))
    # A test may have replaced what the call needs, and an exception here would end the whole run.
    except Exception as error:
        text = str(error) if isinstance(error, OttlaError) else f"cannot check the cluster's rules: {error!r}"
        if report.passed:
            report.outcome, report.longrepr = "failed", text
        elif report.failed:
            add_section(report, "Ottla", text)


def hand_on(use: Use) -> None:
    """Makes the shared cluster whole for the next test. If that fails, the next test finds out."""
    with suppress(Exception):
        use.faults_before = max((fault.number for fault in use.faults()), default=use.faults_before)
        for broker in use.cluster.brokers:
            if (state := broker.state) != "running":
                (broker.thaw if state == "frozen" else broker.start)()
    use.log_before = len(use.cluster.log())


@pytest.hookimpl(hookwrapper=True, trylast=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any, None]:
    report: pytest.TestReport = (yield).get_result()
    state = item.config.stash[STATE]
    is_last_of_body = state.has_returned or (report.when == "setup" and not report.passed)
    state.has_returned = False
    for use in state.uses():
        is_named = use is state.own or "ottla_session" in getattr(item, "fixturenames", ())
        if is_last_of_body:
            judge(report, use, is_named)
        if report.failed and (is_named or hasattr(report, FAULTS)):
            for title, text in use.sections():
                add_section(report, title, text)
    if report.when == "teardown":
        state.own, state.is_in_test = None, False
        if state.shared:
            hand_on(state.shared)


def pytest_terminal_summary(terminalreporter: Any, config: pytest.Config) -> None:
    """Says how much chaos there was, since a test that it never struck proves nothing."""
    reports = [report for reports in terminalreporter.stats.values() for report in reports if hasattr(report, FAULTS)]
    counts = list({report.nodeid: getattr(report, FAULTS) for report in reports}.values())
    if counts:
        spared = f"; {counts.count(0)} of them got none" if 0 in counts else ""
        terminalreporter.write_line(f"Ottla chaos: {counted(sum(counts), 'fault')} in {counted(len(counts), 'test')}{spared}")
    elif chaos_of(config) is not False:
        terminalreporter.write_line("Ottla chaos: no faults, since no test ran on the fixture ottla or ottla_session with chaos")
    # The run was interrupted, perhaps because a test hung. That test has no report.
    state = config.stash[STATE]
    for use in state.uses() if state.is_in_test else ():
        for title, text in use.sections():
            terminalreporter.write_sep("-", f"{title} of the interrupted test")
            terminalreporter.write_line(text)


def counted(count: int, noun: str) -> str:
    return f"{count} {noun}{'' if count == 1 else 's'}"
