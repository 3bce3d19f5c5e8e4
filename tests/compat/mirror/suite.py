"""Runs the parts of the suite; run.sh says what they are. After a failure, the logs and the data are kept."""

import argparse
import contextlib
import os
import shutil
import signal
import sys
import tempfile
import time

from confluent_kafka import KafkaException

import move
import oldest
from servers import Failed

PARTS, FORMS = {"move": move.run, "oldest": oldest.run}, ["short", "full"]


def main():
    parser = argparse.ArgumentParser(prog="run.sh")
    for name in "binaries", "go_client", "oldest_jars":
        parser.add_argument(name)
    parser.add_argument("words", nargs="*")
    arguments = parser.parse_args()
    if unknown := set(arguments.words) - {*PARTS, *FORMS}:
        sys.exit(f"run.sh: expected one of {', '.join([*FORMS, *PARTS])}, not {unknown.pop()}")
    arguments.form = "full" if "full" in arguments.words else "short"
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended by SIGTERM"))
    base, began, passed, failed = tempfile.mkdtemp(prefix="mirror-"), time.monotonic(), 0, 0
    for name in [name for name in PARTS if name in arguments.words] or PARTS:
        with contextlib.ExitStack() as stack:
            try:
                for check in PARTS[name](arguments, os.path.join(base, name), stack):
                    print(f"{time.monotonic() - began:4.0f} s  {check}", flush=True)
                    passed += 1
            except (Failed, KafkaException) as failure:
                print(f"FAILED {name}: {failure}\nthe logs are in {base}/{name}", flush=True)
                failed += 1
    if not failed:
        shutil.rmtree(base)
    print(f"mirror: {passed} passed, {failed} failed")
    sys.exit(failed > 0)


main()
