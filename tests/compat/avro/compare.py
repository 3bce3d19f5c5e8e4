"""Sends the pairs that AvroPairs.java prints to a local registry, and compares the answers with Java's.

usage: compare.py URL <PAIRS
"""

import collections
import json
import re
import sys
import time
import urllib.parse

from servers.registry import Registry

# Schemas that we accept although Java's Avro 1.12.2 does not.
JAVA_ALONE_REFUSES = [
    # A record outside all namespaces, used by its name in a nested type that has one. Java itself prints such schemas.
    lambda error, ours: (name := re.search(r"Undefined schema: [\w.]+\.(\w+)$", error)) and f'"name":"{name[1]}"' in ours,
    # Java checks a default before it knows a type that is defined further down.
    lambda error, ours: error.endswith("Schema fields not set yet"),
]

registry = Registry(urllib.parse.urlsplit(sys.argv[1]).port, timeout_s=120)


def call(method, path, body=None):
    """Returns the answer, or None if the schema is invalid. Waits for a registry that is starting or busy."""
    deadline = time.monotonic() + 120
    while True:
        status, answer = registry.call(method, path, body)
        if status == 200:
            return answer
        if answer and answer["error_code"] == 42201:
            return None
        if status < 500 or time.monotonic() > deadline:
            sys.exit(f"FAILED {method} {path} {body}: {answer}")
        time.sleep(0.1)


def differences(number, pair, counts):
    bodies = {}
    for role in "reader", "writer":
        body = bodies[role] = {"schema": pair[role]}
        if pair["import"]:
            call("POST", "/subjects/money/versions", {"schema": pair["import"]})
            body["references"] = [{"name": "lib.Money", "subject": "money", "version": 1}]
        versions = f"/subjects/{role}-{number}/versions"
        ours = call("POST", versions, body) and call("GET", f"{versions}/1")["schema"]
        java, error = pair[f"{role}_stored"], pair.get(f"{role}_error")
        if ours == java:
            counts["same stored text" if ours else "refused by both"] += 1
        elif ours and error and any(is_known(error, ours) for is_known in JAVA_ALONE_REFUSES):
            counts["refused only by Java, as known"] += 1
        else:
            yield f"{pair[role]} is stored as {ours}, by Java as {java or error}"
    if "compatible" in pair:
        answer = call("POST", f"/compatibility/subjects/writer-{number}/versions/1?verbose=true", bodies["reader"])
        if answer["is_compatible"] == pair["compatible"]:
            counts["compatible for both" if pair["compatible"] else "incompatible for both"] += 1
        else:
            yield f"{pair['reader']} reading {pair['writer']}: {answer}, but not for Java"


def main():
    counts, passed, failed = collections.Counter(), 0, 0
    for number, line in enumerate(sys.stdin.buffer):
        found = list(differences(number, json.loads(line), counts))
        for difference in found:
            print(f"FAILED pair {number}: {difference}")
        passed, failed = passed + (not found), failed + bool(found)
    print(", ".join(f"{count} {what}" for what, count in sorted(counts.items())))
    print(f"avro: {passed} passed, {failed} failed")
    sys.exit(failed > 0 or passed == 0)


main()
