#!/usr/bin/env python3
"""Follows the production checklist, the upgrade, the restore and adding a broker, with the commands of their pages.

usage: machines/run FOLDER /checkout/tests/manual/operations.py

A block with prompts has its commands after "$ "; any other is one script. The test unpacks the blocks of each page, so it
fails when a page gets one that it does not know.
"""

import json
import os
import re
import subprocess
import sys
import textwrap
from pathlib import Path

TOP = Path(__file__).resolve().parents[2]
sys.dont_write_bytecode = True
sys.path.insert(0, str(TOP / "tests/harness"))
from servers import Failed, until  # noqa: E402

HOSTS = ["one.example", "two.example", "three.example"]
SHOP = "ottla --command-config shop.properties"
TIMEOUT_S = 300


def blocks(page: str) -> list[str]:
    found = re.findall(r"^ *```\w*\n(.*?)^ *```$", (TOP / "docs/operate" / page).read_text(), re.M | re.S)
    texts = [textwrap.dedent(block) for block in found]
    return ["\n".join(re.findall(r"^\$ (.*)", text, re.M)) or text for text in texts]


def attempt(script: str) -> subprocess.CompletedProcess[str]:
    done = subprocess.run(
        ["bash", "-ec", script], stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=TIMEOUT_S, check=False
    )
    print(textwrap.indent(script.strip(), "$ "), done.stderr + done.stdout, sep="\n", flush=True)
    return done


def run(script: str) -> str:
    done = attempt(script)
    expect(done.returncode == 0, "the commands succeed")
    return done.stdout


def expect(holds: object, what: str) -> None:
    if not holds:
        raise Failed(f"not true: {what}")


def set_up() -> None:
    init, additions, start, check, users, shop, use, metrics, backup = blocks("checklist.md")
    run(init + additions + start + check)
    # The page's `export` has ended with its shell.
    os.environ["OTTLA_COMMAND_CONFIG"] = str(Path("cluster/client.properties").resolve())
    [password] = re.findall(r"^Password of shop: (.*)", run(users), re.M)
    Path("shop.properties").write_text(shop.replace("PASSWORD", password))
    expect(run(use).endswith("test\n"), "the shop reads its record")
    run(metrics)
    run(backup)


def server_processes() -> set[str]:
    return {pid for host in HOSTS for pid in run(f"ssh {host} 'cat /run/ottla-*.pid'").split()}


def upgrade() -> None:
    check, install = blocks("upgrade.md")
    coordinators, brokers = blocks("restart.md")
    before = server_processes()
    run(check + install)
    expect(server_processes() == before, "the package restarts nothing")
    run(coordinators)
    run(brokers)
    expect(len(server_processes() - before) == 6, "all servers have restarted")
    for host in HOSTS:
        expect(run(f"ssh {host} dpkg-query --show ottla").endswith("-2\n"), "the newer package is installed")


def restored_member_leads(status: str) -> bool:
    rows = [json.loads(line) for line in attempt(f"{status.strip()} --json").stdout.splitlines()]
    return any(row["role"] == "leader" and row["zxid"] > 2**40 for row in rows)


def restore() -> None:
    backup, stop, create, status, add, check, tidy = blocks("backup.md")
    # Running brokers write topics back also to an empty ensemble, but only the backup has this node.
    run("ottla coordinator create /only-in-the-backup yes")
    run(backup)
    run("ottla topics create later --partitions 1 && echo kept | ottla produce later")
    run(stop)
    created = attempt(create)
    expect(created.returncode == 0 and "with 2 topics" in created.stderr, "the restore says what the backup holds")
    for command in re.findall(r"^ottla coordinator add .*", add, re.M):
        expect(command in created.stdout, f"the restore has printed {command}")
    until(lambda: restored_member_leads(status), "the restored member leads", pause_s=1)
    run(add)
    run(check)
    run(tidy)
    expect(run("ottla coordinator get /only-in-the-backup").strip() == "yes", "the backup was read")
    expect(run("ottla consume later --from-beginning --exit-at-end") == "kept\n", "a later topic is whole")
    run(f"echo next | {SHOP} produce orders")
    read = run(f"{SHOP} consume orders --group shop --from-beginning --exit-at-end")
    expect(read == "next\n", "the shop has its login, its permissions and its offsets")


def add_broker() -> None:
    [commands] = blocks("scaling.md")
    run(commands)
    run("ottla configs set broker default cluster.healing.fill.delay.ms=1s")
    until(lambda: "filling of broker 4: complete" in run("ottla cluster moves"), "the new broker has its share", pause_s=1)


def main() -> None:
    if not Path("/run/machines").is_dir():
        sys.exit(__doc__)
    try:
        set_up()
        upgrade()
        restore()
        add_broker()
    except Failed as failure:
        for host in HOSTS:
            attempt(f"ssh {host} 'tail -n 8 /run/ottla-*.log'")
        sys.exit(f"FAILED: {failure}")
    print("operations: 4 passed, 0 failed")


if __name__ == "__main__":
    main()
