#!/usr/bin/env python3
"""Checks that docs/reference/metrics.md lists what real servers answer at /metrics. With --write it writes the page.

usage: metrics.py FOLDER [--write]        FOLDER has `ottla`

The cluster has TLS, a group, a bucket and a mirror, since some metrics appear only with those. A metric that the source code defines
and that no server has shown fails the test: add what makes it appear to `observe`.
"""

import difflib
import os
import re
import signal
import subprocess
import sys
import tempfile
import urllib.request
from contextlib import ExitStack
from pathlib import Path

TOP = Path(__file__).resolve().parents[2]
sys.dont_write_bytecode = True
sys.path.insert(0, str(TOP / "tests/harness"))
from servers import Failed, Process, until  # noqa: E402
from servers.process import TIMEOUT_S  # noqa: E402

PAGE = TOP / "docs/reference/metrics.md"
# The files that define metrics, by the prefix of their names. Each has them as ("name", "Description", …).
SOURCES = {
    "ottla_(broker|mirror)_": ["broker/src/monitoring.rs", "broker/src/monitoring/*.rs"],
    "ottla_coordinator_": ["coordinator/src/frontends/http/exposition.rs"],
    "": ["common/src/process/process_metrics.rs"],
}
# The labels of metrics that have no series in this cluster.
ABSENT_LABELS = {
    "ottla_broker_telemetry_clients": ["client_id", "client_instance_id", "software_name", "software_version", "address"],
    "ottla_broker_topic_retained_seconds": ["topic"],
    "ottla_broker_share_group_lag": ["group", "topic", "partition"],
    **{f"ottla_broker_group_{name}": ["group", "topic"] for name in ("lost_offsets", "loss_age_seconds", "partitions_at_risk")},
}
HEAD = """\
# Metrics

What brokers and coordinators answer at `/metrics`. [Monitoring](../operate/monitoring.md) says how to collect it, and has dashboards
and alerts. `tests/manual/metrics.py DIR --write` generates this page from running servers.

Times are in seconds, and sizes in bytes. Counters begin at 0 when the server starts. A histogram has the series `_bucket`, `_sum` and `_count`.
"""
SECTIONS = [
    ("Brokers", "ottla_broker_", "A series with labels appears once its topic, group, request or error has occurred, and the expiry of\n"
     "certificates only with TLS, and `bucket_` only with a bucket. Metrics that clients push (KIP-714) appear as `ottla_broker_client_NAME`."),
    ("Mirrors", "ottla_mirror_", "Brokers report these while the cluster has a [mirror](../migrate/mirror.md). The label `link` is the mirror's name."),
    ("Coordinators", "ottla_coordinator_", "Only the leader reports `peer_lag`, and only a member with TLS the expiry of certificates."),
    ("Processes", "process_", "Both servers report these, as far as the operating system tells them."),
]


def start(ottla, folder, stack, last_words, *flags):
    """Starts `ottla dev`, and returns what it has printed up to `last_words`."""
    log = stack.enter_context(open(f"{folder}.log", "w"))
    command = [ottla, "dev", "--dir", folder, "--port", "0", "--coordinator-port", "0", "--no-console", *flags]
    server = Process("ottla dev", command, folder, log)
    server.start()
    stack.callback(server.kill)
    until(lambda: not server.runs() or any(last_words in line for line in server.printed()), "ottla dev is ready")
    printed = "\n".join(server.printed())
    if not server.runs():
        raise Failed(f"ottla dev has ended:\n{printed}")
    return printed


def scrape(url, token, families):
    """Adds the type, the description and the labels of each metric to `families`."""
    request = urllib.request.Request(url, headers={"Authorization": f"Bearer {token}"})
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=TIMEOUT_S) as answer:
        lines = answer.read().decode().splitlines()
    for line in lines:
        if found := re.match(r"# HELP (\S+) (.*?)\.?$", line):
            family = families.setdefault(found[1], {"labels": list(ABSENT_LABELS.get(found[1], []))})
            family["help"] = found[2]
        elif line.startswith("# TYPE "):
            family["type"] = line.split()[3]
        elif not line.startswith("#"):
            labels = re.findall(r'(\w+)="(?:[^"\\]|\\.)*"', line)
            family["labels"] += [label for label in labels if label not in ("le", *family["labels"])]
            family["has_series"] = True


def observe(ottla, folder, stack):
    plain = start(ottla, f"{folder}/source", stack, "ready in", "--coordinators", "3", "--bucket", f"{folder}/bucket")
    source = re.search(r"broker 1 +(\S+)", plain)[1]
    ensemble = re.search(r"^coordinator.*?(127\S+)", plain, re.M)[1]
    secure = start(ottla, f"{folder}/secure", stack, "bearer token in", "--secure")
    login = ["--command-config", f"{folder}/secure/secure/client.properties"]

    def run(*arguments, check=True):
        done = subprocess.run([ottla, *arguments], input="one\n", text=True, capture_output=True, timeout=TIMEOUT_S)
        if check and done.returncode != 0:
            raise Failed(f"ottla {' '.join(arguments)}: {done.stderr}")

    run("-b", source, "topics", "create", "copied")
    run("-b", source, "topics", "create", "tiered", "--config", "remote.storage.enable=true")
    run("-b", source, "produce", "copied")
    run(*login, "topics", "create", "orders")
    # Refused, and so counted as an error.
    run(*login, "topics", "create", "orders", check=False)
    run(*login, "produce", "orders")
    run(*login, "consume", "orders", "--group", "billing", "--from-beginning", "--max-records", "1")
    run(*login, "mirror", "create", "old", "--from", source)
    urls = re.findall(r"http://127\.0\.0\.1:\d+/metrics", secure + plain)
    secrets = Path(re.search(r"bearer token in (.*)\.$", secure, re.M)[1])
    token = re.search(r"^http\.auth\.token=(.*)", secrets.read_text(), re.M)[1]
    families = {}

    def is_complete():
        for url in urls:
            scrape(url, token, families)
        # Only the first member serves metrics, and only an ensemble's leader reports its followers.
        if "synced_followers" not in families:
            run("-c", ensemble, "coordinator", "transfer-leader", "--to", "1", check=False)
            return False
        has_mirror = any(name.startswith("ottla_mirror_") for name in families)
        return has_mirror and "ottla_broker_bucket_backup_age_seconds" in families and not without_series(families)

    try:
        until(is_complete, "the mirror and a leader are reported, and every metric has a series", pause_s=0.5)
    except Failed as failure:
        raise Failed(f"{failure}: {without_series(families)}") from None
    return families


def without_series(families):
    return [name for name, family in families.items() if "has_series" not in family and name not in ABSENT_LABELS]


def unseen(families):
    """The metrics in the source code that no server has shown."""
    for prefix, patterns in SOURCES.items():
        for path in (path for pattern in patterns for path in TOP.glob(pattern)):
            code = path.read_text().split("#[cfg(test)]")[0]
            for name in re.findall(r'\(\s*"([a-z][a-z_]+)",\s*(?:"[A-Z0-9]|help\b)', code):
                if not any(re.fullmatch(prefix + name, seen) for seen in families):
                    yield f"{name} ({path.relative_to(TOP)})"


def page(families):
    text, rest = HEAD, dict(sorted(families.items()))
    for title, prefix, remark in SECTIONS:
        text += f"\n## {title}\n\n{remark}\n\n| metric | type | labels | meaning |\n|---|---|---|---|\n"
        for name in [name for name in rest if name.startswith(prefix)]:
            family = rest.pop(name)
            suffix = {"counter": "_total", "info": "_info"}.get(family["type"], "")
            labels = ", ".join(f"`{label}`" for label in family["labels"])
            text += f"| `{name}{suffix}` | {family['type']} | {labels} | {family['help']} |\n"
    text += "\n## ZooKeeper's names\n\nCoordinators also report these without a type, so that dashboards for ZooKeeper keep working. They mean what\n"
    text += "they mean there, and times are in milliseconds. Some appear only on a leader.\n\n"
    return text + "".join(f"- `{name}`\n" for name in rest)


def main():
    if len(sys.argv) < 2 or not Path(sys.argv[1], "ottla").is_file() or sys.argv[2:] not in ([], ["--write"]):
        sys.exit(__doc__)
    # `timeout` sends SIGTERM, and the servers must end with the test.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    try:
        with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
            # The user's profiles and variables must not choose another cluster.
            for name in [name for name in os.environ if name.startswith(("OTTLA_", "KAFKA_", "XDG_"))]:
                del os.environ[name]
            os.environ["HOME"] = folder
            families = observe(str(Path(sys.argv[1], "ottla").resolve()), folder, stack)
    except Failed as failure:
        sys.exit(f"FAILED: {failure}")
    if sys.argv[2:]:
        PAGE.write_text(page(families))
    problems = [f"no server has shown {name}" for name in unseen(families)]
    if changes := list(difflib.unified_diff(PAGE.read_text().splitlines(), page(families).splitlines(), lineterm="", n=0)):
        problems.append("\n".join([f"{PAGE.relative_to(TOP)} is stale; --write changes this:", *changes[2:]]))
    print(*problems, f"metrics: {len(families)} checked, {len(problems)} failed", sep="\n")
    sys.exit(bool(problems))


if __name__ == "__main__":
    main()
