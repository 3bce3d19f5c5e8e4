"""MinIO on the loopback interface, behind the proxy that injects faults."""

import base64
import http.client
import os
import subprocess

from .bucket_proxy import Proxy
from .ports import free_port
from .process import Failed, Process, until
from .s3 import KEY, NAME, SECRET, STATIC_KEYS, location

KMS_KEY_ID = "records-key"


def program():
    """Installs MinIO from conda-forge into $SUITES_DIR, unless it is there."""
    folder = os.path.join(os.environ["SUITES_DIR"], "minio")
    if not os.path.exists(f"{folder}/bin/minio"):
        try:
            package = "minio-server=2025.01.20.14.49.07"
            subprocess.run(["micromamba", "create", "-qy", "-p", folder, "-c", "conda-forge", package], check=True)
        except FileNotFoundError:
            raise Failed("micromamba is needed, to install MinIO") from None
    return f"{folder}/bin/minio"


class Minio(Process):
    def __init__(self, base):
        self.port, folder = free_port(), os.path.join(base, "minio")
        os.makedirs(os.path.join(folder, NAME))
        environment = {"PATH": os.environ["PATH"], "HOME": base, "MINIO_ROOT_USER": KEY, "MINIO_ROOT_PASSWORD": SECRET,
                       "MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "MINIO_CALLHOME_ENABLE": "off", "MINIO_CI_CD": "on",
                       "MINIO_KMS_SECRET_KEY": f"{KMS_KEY_ID}:{base64.b64encode(bytes(range(32))).decode()}"}
        super().__init__("minio", [program(), "server", "--quiet", "--address", f"127.0.0.1:{self.port}", folder], folder,
                         open(f"{folder}.log", "ab"), env=environment)
        self.proxy = Proxy(self.port)

    def start(self):
        super().start()
        self.until_it_listens(self.port)
        until(self.is_ready, "MinIO is ready")

    def is_ready(self):
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=30)
        connection.request("GET", "/minio/health/cluster")
        return connection.getresponse().status == 200

    def settings(self):
        """A broker's, with static keys and the proxy's address."""
        return [*location(self.proxy.server_port), *STATIC_KEYS]
