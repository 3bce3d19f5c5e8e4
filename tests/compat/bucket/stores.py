"""Real stores and their options: Ceph's gateway, virtual-hosted addressing, Object Lock and server-side encryption."""

import socket
import subprocess
from argparse import Namespace
from collections.abc import Mapping
from pathlib import Path

import life_cycle
from rig import Rig, expect
from servers import ceph, isolation, s3
from servers.bucket import KMS_KEY_ID, Minio

ENCRYPTION = "x-amz-server-side-encryption"
ENCRYPTION_KEY = "x-amz-server-side-encryption-aws-kms-key-id"
LOCKED = {"x-amz-object-lock-mode": "COMPLIANCE"}


def check_bucket(ottla: str, base: str, bucket: s3.Client, settings: list[str], reported: Mapping[str, str]) -> None:
    """Runs the life cycle. Afterwards each object must have the `reported` headers, with values that end as given."""
    with Rig(ottla, f"{base}/{bucket.bucket}", 2, life_cycle.SETTINGS, store=[*settings, *s3.STATIC_KEYS]) as rig:
        life_cycle.run(rig, bucket)
        for broker in rig.brokers.values():
            broker.terminate()
    keys = bucket.sizes()
    for key in keys:
        headers = bucket.head(key)
        for name, value in reported.items():
            expect(headers.get(name, "").endswith(value), f"{key} lacks {name}: {value}; it has {headers}")
    print(f"  {bucket.bucket}: {len(keys)} objects", flush=True)


def expect_refusal(ottla: str, base: str, settings: list[str], words: str) -> None:
    done = Rig(ottla, base, 0, store=[*settings, *s3.STATIC_KEYS]).run("bucket", "check")
    expect(done.returncode != 0 and words in done.stderr, f"expected a refusal of {settings} with {words!r}: {done.stderr}")


def on_ceph(arguments: Namespace, base: str) -> None:
    """Needs the namespaces that ceph.sh creates."""
    isolation.prepare()
    # The endpoint's own name does not resolve, so only virtual-hosted requests reach the second bucket.
    hosts = Path(base, "hosts")
    hosts.write_text(f"127.0.0.1 localhost {socket.gethostname()} locked.{ceph.HOST}\n")
    subprocess.run(["mount", "--bind", hosts, "/etc/hosts"], check=True)
    with ceph.Ceph(Path(base, "ceph")) as gateway:
        plain = s3.Client(gateway.port)
        plain.create_bucket()
        check_bucket(arguments.ottla, base, plain, s3.location(gateway.port), {})
        expect_refusal(arguments.ottla, base, s3.location(gateway.port, bucket="absent"), "the bucket does not exist")

        virtual = "bucket.s3.addressing=virtual-hosted"
        expect_refusal(arguments.ottla, base, [*s3.location(gateway.port), virtual], "bucket.s3.addressing")
        locked = s3.Client(gateway.port, "locked")
        locked.create_locked_bucket()
        settings = [*s3.location(gateway.port, ceph.HOST, "locked"), virtual]
        settings += ["bucket.s3.encryption=sse-kms", f"bucket.s3.kms.key.id={ceph.KMS_KEY_ID}"]
        check_bucket(arguments.ottla, base, locked, settings, {**LOCKED, ENCRYPTION: "aws:kms", ENCRYPTION_KEY: ceph.KMS_KEY_ID})


def on_minio(arguments: Namespace, base: str) -> None:
    """Covers what Debian's Ceph lacks: SSE-S3, a default key for SSE-KMS, and the uploads' checksums."""
    minio = Minio(base)
    try:
        minio.start()
        locked = s3.Client(minio.port, "locked")
        locked.create_locked_bucket()
        settings = [*s3.location(minio.port, bucket="locked"), "bucket.s3.encryption=sse-s3", "bucket.s3.addressing=path"]
        check_bucket(arguments.ottla, base, locked, settings, {**LOCKED, ENCRYPTION: "AES256", "x-amz-checksum-sha256": "="})

        settings = [*s3.location(minio.port), "bucket.s3.encryption=sse-kms"]
        check_bucket(arguments.ottla, base, s3.Client(minio.port), settings, {ENCRYPTION: "aws:kms", ENCRYPTION_KEY: KMS_KEY_ID})
    finally:
        minio.kill()
