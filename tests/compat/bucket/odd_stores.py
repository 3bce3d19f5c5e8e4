"""Stores that check the signed host, or whose listings are not what they seem. All are mocks."""

import re
from argparse import Namespace
from collections.abc import Callable

from rig import Rig, expect
from servers import s3
from servers.mock_s3 import MockS3, Request


def wrong_signature(request: Request) -> str | None:
    header = request.headers["authorization"]
    names = header.partition("SignedHeaders=")[2].partition(",")[0].split(";")
    signed = {name: request.headers[name] for name in names}
    expected = s3.authorization(request.method, request.target, signed, s3.KEY, s3.SECRET)
    return None if header == expected else "SignatureDoesNotMatch"


def check(arguments: Namespace, base: str) -> None:
    store = MockS3(wrong_signature)
    with Rig(arguments.ottla, base, 1, store=[*s3.location(store.port), *s3.STATIC_KEYS]) as rig:
        for host in f"localhost:{store.port}", f"LocalHost:{store.port}", f"127.0.0.1:0{store.port}":
            rig.ottla("bucket", "check", "--override", f"bucket.s3.endpoint=http://{host}")
        changes: dict[str, Callable[[bytes], bytes]] = {
            "must support ListObjectsV2": lambda page: re.sub(rb"<NextContinuationToken>.*</NextContinuationToken>", b"", page),
            "ends a listing before its last page": lambda page: re.sub(rb"<IsTruncated>.*(?=</ListBucketResult>)", b"", page),
            "InternalError": lambda _: s3.error_body("InternalError"),
        }
        for words, store.change_listing in changes.items():
            refused = rig.run("bucket", "check")
            expect(refused.returncode == 1 and words in refused.stderr, f"{words}: {refused.stderr}")
        expect(len(store.objects) == 0, "the check has left objects")
