"""Ceph's S3 gateway on the loopback interface: one monitor, and one OSD that keeps its objects in memory."""

import base64
import subprocess
import uuid
from pathlib import Path

from . import s3
from .ports import free_ports
from .process import Failed, Process

# The gateway takes BUCKET.HOST for a bucket's name. The caller makes these names resolve.
HOST = "ceph.test"
KMS_KEY_ID = "records-key"


class Ceph:
    """Entering starts it, with a user who has the tests' static keys. The OSD takes free ports from 6800 on."""

    def __init__(self, folder: Path) -> None:
        self.port, self._monitor_port = free_ports(2)
        self._folder = folder
        self._config = folder / "ceph.conf"
        self._daemons: list[Process] = []

    def __enter__(self) -> "Ceph":
        try:
            self._start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for daemon in reversed(self._daemons):
            daemon.kill()

    def _start(self) -> None:
        cluster_id, osd_id = str(uuid.UUID(int=1)), str(uuid.UUID(int=2))
        monitor = f"[v2:127.0.0.1:{self._monitor_port}]"
        (self._folder / "osd").mkdir(parents=True)
        self._config.write_text(self._config_text(cluster_id, monitor))
        monitor_map = str(self._folder / "monmap")
        self._run("monmaptool", "--create", "--fsid", cluster_id, "--addv", "a", monitor, monitor_map)
        self._run("ceph-mon", "--mkfs", "--id", "a", "--monmap", monitor_map)
        self._serve("ceph-mon", "--id", "a").until_it_listens(self._monitor_port)
        self._run("ceph", "osd", "new", osd_id)
        self._run("ceph", "osd", "crush", "add", "osd.0", "1", "root=default")
        self._run("ceph-osd", "--mkfs", "--id", "0", "--osd-uuid", osd_id)
        self._serve("ceph-osd", "--id", "0")
        keys = ["--access-key", s3.KEY, "--secret-key", s3.SECRET]
        self._run("radosgw-admin", "user", "create", "--uid", "ottla", "--display-name", "Ottla", *keys)
        self._serve("radosgw").until_it_listens(self.port)

    def _run(self, program: str, *words: str) -> None:
        done = subprocess.run([program, "--conf", self._config, *words], capture_output=True, text=True, timeout=240)
        if done.returncode != 0:
            raise Failed(f"{program} exited with status {done.returncode}: {done.stderr[-2000:]}")

    def _serve(self, program: str, *words: str) -> Process:
        log = (self._folder / f"{program}.log").open("ab")
        daemon = Process(program, [program, "--conf", self._config, "-d", *words], self._folder, log)
        self._daemons.append(daemon)
        daemon.start()
        return daemon

    def _config_text(self, cluster_id: str, monitor: str) -> str:
        return f"""[global]
fsid = {cluster_id}
mon host = {monitor}
auth cluster required = none
auth service required = none
auth client required = none
ms mon client mode = crc
run dir = {self._folder}
crash dir = {self._folder}/crash
keyring = {self._folder}/keyring
admin socket = ""
log to file = false
mon cluster log to file = false
mon data = {self._folder}/mon
mon data avail crit = 0
osd data = {self._folder}/osd
osd objectstore = memstore
osd crush chooseleaf type = 0
osd crush update on start = false
osd class update on start = false
osd pool default size = 1
osd pool default pg num = 4
osd pool default pg autoscale mode = off
rgw data = {self._folder}/gateway
rgw frontends = beast endpoint=127.0.0.1:{self.port}
rgw thread pool size = 32
rgw dns name = {HOST}
rgw crypt require ssl = false
rgw crypt s3 kms backend = testing
rgw crypt s3 kms encryption keys = {KMS_KEY_ID}={base64.b64encode(bytes(range(32))).decode()}
[osd]
public addr = 127.0.0.1
cluster addr = 127.0.0.1
"""
