"""A volume that is mounted for a server's data is used, or the server refuses to start and says what to do."""

import functools
import os
import re
from collections.abc import Callable

from containers import READY, Container, new_folder, new_volume, run, run_checks

DATA = "/var/lib/kafka/data"
BITNAMI = "-e KAFKA_CFG_NODE_ID=0 -e KAFKA_CFG_LISTENERS=PLAINTEXT://localhost:9092"
MEMBER = "-e ZOO_MY_ID=1"


def survives(flags: str) -> str:
    """Checks that data outlives its container, which is killed. Returns the second container's log."""
    write, read, ready = "ottla produce orders", "ottla consume orders --from-beginning --exit-at-end", READY
    if "ZOO" in flags or "ANONYMOUS" in flags:
        write, read, ready = "zkCli.sh create /kept", "zkCli.sh ls /", "listens on"
    first = Container.start(flags).until_logged(ready)
    first.exec(write, text="kept\n")
    first.remove()
    second = Container.start(flags).until_logged(ready)
    assert "kept" in second.exec(read)
    log = second.log()
    second.remove()
    return log


def refusal(flags: str, command: str = "") -> str:
    container = Container.start(flags, command)
    assert container.wait() == 1
    return container.log().splitlines()[-1]


def is_used(variables: str, path: str) -> None:
    log = survives(f"--read-only --cap-drop ALL {variables} -v {new_volume()}:{path}")
    assert f"on the volume at {path}\n" in log, log


def only_the_log_directory_of_a_member() -> None:
    assert "on the volume at /datalog\n" in survives(f"{MEMBER} -v {new_volume()}:/datalog")


def another_users_directory() -> None:
    for variables, path in [
        ("", DATA),
        (BITNAMI, "/bitnami/kafka"),
        ("", "/bitnami/kafka"),
        (MEMBER, "/data"),
        ("-e ALLOW_ANONYMOUS_LOGIN=yes", "/bitnami/zookeeper"),
    ]:
        flags = f"{variables} -v {new_folder(1001)}:{path}"
        message = refusal(flags)
        assert "runs as user 10001:10001" in message and f"volume at {path} " in message, message
        [remedy] = re.findall(r"--user \d+", message)
        survives(f"{flags} {remedy}")


def roots_directory() -> None:
    folder = new_folder(0)
    message = refusal(f"-v {folder}:/bitnami")
    assert "give the volume at /bitnami to user 10001" in message and "--user 0" not in message, message
    assert not list(folder.iterdir())
    assert "give the volume at /datalog to user 10001" in refusal(f"{MEMBER} -v {folder}:/datalog")
    os.chown(folder, 10001, 0)
    survives(f"-v {folder}:/bitnami")


def as_the_charts_pods() -> None:
    """Kubernetes gives a volume to the pod's fsGroup, and leaves root as its owner."""
    folder = new_folder(0, 0o2770)
    os.chown(folder, 0, 10001)
    flags = f"--user 10001 --group-add 10001 --read-only --cap-drop ALL -v {folder}:/var/lib/ottla"
    member = Container.start(flags, "coordinator serve --dir /var/lib/ottla/coordinator").until_logged("listens on")
    broker = Container.start(flags, "broker --id 1 --dir /var/lib/ottla/broker --listen 127.0.0.1:9092", f"container:{member.id}")
    broker.until_logged("listens on").exec("ottla produce orders", text="kept\n")
    assert "on the volume at /var/lib/ottla" in broker.log()


def files_of_another_user() -> None:
    flags = f"-v {new_volume()}:{DATA}"
    survives(flags)
    assert "--user 10001" in refusal(f"{flags} --user 1000:1000")


def unreadable_data_is_not_passed_over() -> None:
    assert "/bitnami/kafka belongs to user 1001" in refusal(f"-v {DATA} -v {new_folder(1001, 0o700)}:/bitnami/kafka")


def read_only() -> None:
    assert f"make the mount at {DATA} writable" in refusal(f"-v {new_volume()}:{DATA}:ro")
    assert "mount a volume there" in refusal("--read-only")
    # Such mounts may be for anything.
    Container.start(f"-v {new_folder()}:/var/lib/ottla:ro").until_logged()
    Container.start(f"-e ZOOKEEPER_CLIENT_PORT=2181 -v {new_folder()}:/data:ro").until_logged("listens on")


def any_user_has_a_new_volume_or_a_tmpfs() -> None:
    for user in ("", "--user 1000:1000", "--user 12345"):
        survives(f"{user} -v {new_volume()}:{DATA}")
        assert "on a tmpfs" in Container.start(f"{user} --tmpfs {DATA}").until_logged().log()
        assert "on a tmpfs" in Container.start(f"{user} {MEMBER} --tmpfs /data").until_logged("listens on").log()


def a_volume_wins_over_a_tmpfs() -> None:
    survives(f"--tmpfs {DATA} --tmpfs /tmp -v {new_volume()}:/bitnami")


def earlier_data_wins_over_a_new_volume() -> None:
    flags = f"-v {new_volume()}:/bitnami"
    survives(flags)
    broker = Container.start(f"{flags} -v {DATA}").until_logged()
    assert "kept" in broker.exec("ottla consume orders --from-beginning --exit-at-end")


def a_setting_that_misses_the_volume() -> None:
    # The setting, as the refusal names it, gets the wrong directory and then the advised one.
    for setting, flags, command, path, ready in [
        ("($KAFKA_LOG_DIRS)", "-e KAFKA_LOG_DIRS={}", "", DATA, READY),
        ("($KAFKA_CFG_LOG_DIRS)", "--read-only --tmpfs /tmp -e KAFKA_CFG_LOG_DIRS={}", "", "/bitnami", READY),
        ("ZOO_DATA_LOG_DIR", f"{MEMBER} -e ZOO_DATA_LOG_DIR={{}}", "", "/data", "listens on"),
        ("--dir", "", "broker --id 1 --dir {}", "/var/lib/ottla", "data is in"),
        ("--dir", "", "coordinator serve --dir {}", "/var/lib/ottla", "listens on"),
        ("--dir", "", "dev --dir {}", DATA, "ready in"),
    ]:
        message = refusal(f"{flags.format('/tmp/data')} -v {path}", command.format("/tmp/data"))
        assert f"would leave the volume at {path} unused" in message and setting in message, message
        [advised] = re.findall(r" to (/\S+), or remove", message)
        server = Container.start(f"{flags.format(advised)} -v {path}", command.format(advised)).until_logged(ready)
        assert "is lost when" not in server.log()
    survives(f"-e KAFKA_LOG_DIRS={DATA}/inner -v {new_volume()}:{DATA}")


def a_first_start_on_a_full_volume() -> None:
    folder = new_folder()
    run("mount", "-t", "tmpfs", "-o", "size=64m", "tmpfs", folder)
    try:
        run("fallocate", "--length", "64MiB", folder / "filler")
        assert "No space left" in refusal(f"{MEMBER} -v {folder}:/data")
        (folder / "filler").unlink()
        Container.start(f"{MEMBER} -v {folder}:/data").until_logged("listens on").remove()
    finally:
        run("umount", "--lazy", folder)


def no_volume() -> None:
    for flags, ready, path in [("", READY, DATA), (MEMBER, "listens on", "/datalog/ottla")]:
        assert f"data is in {path}, which no volume holds" in Container.start(flags).until_logged(ready).log()


def one_of_two_disks_has_failed() -> None:
    flags = f"-e KAFKA_LOG_DIRS={DATA},/failed -v {DATA} -v {new_folder(0)}:/failed"
    assert "cannot write to /failed" in Container.start(flags).until_logged().log()


OWN = ["/var/lib/ottla", "/var/lib/ottla/data"]
MOUNTS = {
    "": [DATA, "/var/lib/kafka", "/bitnami", "/bitnami/kafka", "/tmp/kraft-combined-logs", "/tmp/kafka-logs", *OWN],
    BITNAMI: ["/bitnami/kafka/data", DATA],
    MEMBER: ["/data", "/var/lib/zookeeper", "/var/lib/zookeeper/data", "/bitnami", *OWN],
    "-e ZOOKEEPER_CLIENT_PORT=2181": ["/var/lib/zookeeper/data", "/data"],
    "-e ALLOW_ANONYMOUS_LOGIN=yes": ["/bitnami/zookeeper", "/data"],
}
CHECKS: dict[str, Callable[[], None]] = {
    f"a volume at {path} {variables}".strip(): functools.partial(is_used, variables, path)
    for variables, paths in MOUNTS.items()
    for path in paths
}
for check in (
    only_the_log_directory_of_a_member,
    another_users_directory,
    roots_directory,
    as_the_charts_pods,
    files_of_another_user,
    unreadable_data_is_not_passed_over,
    read_only,
    any_user_has_a_new_volume_or_a_tmpfs,
    a_volume_wins_over_a_tmpfs,
    earlier_data_wins_over_a_new_volume,
    a_setting_that_misses_the_volume,
    a_first_start_on_a_full_volume,
    no_volume,
    one_of_two_disks_has_failed,
):
    CHECKS[check.__name__] = check
run_checks(CHECKS)
