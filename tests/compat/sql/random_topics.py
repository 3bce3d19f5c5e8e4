"""Compares `ottla sql` with plain Python, over random records and schemas that evolve.

Every value of a column must come back exactly, and its maximum must be right, unless a warning names the column. Columns
whose values have a common type must draw no warning.

usage: random_topics.py OTTLA BROKER [SEED]
"""

import json
import os
import random
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from decimal import Decimal
from typing import Any

TOPICS_OF_EACH_FORMAT = 6
VERSIONS = 4
RECORDS_OF_EACH_VERSION = 12
ENVIRONMENT = {**os.environ, "OTTLA_COMMAND_CONFIG": "", "HOME": "/nonexistent"}


def decimal(chance: random.Random, digits: int, scale: int) -> Decimal:
    return Decimal(f"{chance.randrange(-(10**digits) + 1, 10**digits)}e-{scale}")


VALUES: dict[str, Callable[[random.Random], Any]] = {
    "int": lambda chance: chance.randrange(-200, 200),
    "long": lambda chance: chance.choice([1, -1]) * (2**62 + chance.randrange(9)),
    "huge": lambda chance: 10**25 + chance.randrange(9),
    "double": lambda chance: decimal(chance, 5, 2),
    "decimal": lambda chance: decimal(chance, chance.choice([3, 24]), 4),
    "string": lambda chance: chance.choice(["", "9", "10", 'a "b",\n', "é\\", "null"]),
    "boolean": lambda chance: chance.random() < 0.5,
}
NUMBERS = {"int", "long", "huge", "double", "decimal"}
AVRO: dict[str, Any] = {
    "int": "int",
    "long": "long",
    "double": "double",
    "decimal": {"type": "bytes", "logicalType": "decimal", "precision": 64, "scale": 4},
    "string": "string",
    "boolean": "boolean",
}
PROTOBUF = {"int": "int32", "long": "int64", "double": "double", "string": "string", "boolean": "bool"}
KINDS = {"AVRO": list(AVRO), "PROTOBUF": list(PROTOBUF), "plain": list(VALUES)}


@dataclass(frozen=True)
class Field:
    number: int
    names: tuple[str, ...]
    """The newest is the last."""
    kind: str
    is_inner: bool


@dataclass
class Column:
    path: str = ""
    kinds: set[str] = field(default_factory=set)
    values: dict[int, Any] = field(default_factory=dict)
    """By the number of the record."""


def ottla(*words: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
    command = [sys.argv[1], "-b", sys.argv[2], *words]
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=300, env=ENVIRONMENT, check=False)
    assert done.returncode == 0, done
    return done


def evolve(chance: random.Random, fields: list[Field], version: int, form: str) -> list[Field]:
    """Drops, renames and retypes some fields, and adds two."""
    evolved = []
    for old in fields:
        change = chance.random()
        if change < 0.2 and form != "plain":
            evolved.append(replace(old, names=(*old.names, f"f{old.number}v{version}")))
        elif change < 0.45:
            evolved.append(replace(old, kind=chance.choice(KINDS[form])))
        elif change < 0.9:
            evolved.append(old)
    for is_inner in False, True:
        number = 2 * version + is_inner + 10
        evolved.append(Field(number, (f"f{number}",), chance.choice(KINDS[form]), is_inner))
    chance.shuffle(evolved)
    return evolved


def schema(fields: list[Field], form: str) -> str:
    outer, inner = ([each for each in fields if each.is_inner == wanted] for wanted in (False, True))
    if form == "PROTOBUF":
        own, others = (
            " ".join(f"optional {PROTOBUF[each.kind]} {each.names[-1]} = {each.number};" for each in part)
            for part in (outer, inner)
        )
        return f'syntax = "proto3"; message Outer {{ int32 n = 1; Inner part = 2; {own} }} message Inner {{ {others} }}'

    def record(name: str, part: list[Field], *more: dict[str, Any]) -> dict[str, Any]:
        listed = [{"name": it.names[-1], "aliases": it.names[:-1], "type": ["null", AVRO[it.kind]]} for it in part]
        return {"type": "record", "name": name, "fields": [*more, *listed]}

    return json.dumps(record("Outer", outer, {"name": "n", "type": "int"}, {"name": "part", "type": record("Inner", inner)}))


def text(value: object) -> str:
    """JSON, with all digits of its numbers."""
    if isinstance(value, dict):
        return "{" + ", ".join(f'"{name}": {text(inner)}' for name, inner in value.items()) + "}"
    return f"{value:f}" if isinstance(value, Decimal) else json.dumps(value)


def fill(chance: random.Random, topic: str, form: str) -> list[Column]:
    ottla("topics", "create", topic, "--partitions", "3")
    columns: dict[int, Column] = {}
    fields: list[Field] = []
    batches = []
    if form != "plain":
        ottla("schemas", "compatibility", f"{topic}-value", "--set", "NONE")
    for version in range(VERSIONS):
        fields, flags, lines = evolve(chance, fields, version, form), [], []
        if form != "plain":
            ottla("schemas", "register", f"{topic}-value", "-", "--type", form, stdin=schema(fields, form))
            flags = ["--schema", f"{topic}-value:{version + 1}"]
        for number in range(version * RECORDS_OF_EACH_VERSION, (version + 1) * RECORDS_OF_EACH_VERSION):
            record: dict[str, Any] = {"n": number, "part": {}}
            for each in fields:
                value = VALUES[each.kind](chance) if chance.random() < 0.8 else None
                (record["part"] if each.is_inner else record)[each.names[-1]] = value
                column = columns.setdefault(each.number, Column())
                column.path = "part." * each.is_inner + each.names[-1]
                column.kinds.add(each.kind)
                column.values[number] = value
            lines.append(f"{number}\t{text(record)}\n")
        batches.append((flags, lines))
    # Old producers keep writing after new ones have begun.
    for flags, lines in chance.sample(batches, len(batches)):
        ottla("produce", topic, "-K", "\t", *flags, stdin="".join(lines))
    return list(columns.values())


def is_same(shown: str | None, value: object) -> bool:
    if shown is None or value is None:
        return shown is value
    if isinstance(value, bool):
        return shown == json.dumps(value)
    return Decimal(shown) == value if isinstance(value, int | Decimal) else shown == value


def check(topic: str, columns: list[Column]) -> int:
    """Returns how many columns have drawn a warning."""
    listed = ", ".join(f"{it.path}::text as v{at}, (max({it.path}) over ())::text as m{at}" for at, it in enumerate(columns))
    done = ottla("sql", f"select n, {listed} from {topic} order by n", "--json")
    rows = [json.loads(line) for line in done.stdout.splitlines()]
    assert [row["n"] for row in rows] == list(range(VERSIONS * RECORDS_OF_EACH_VERSION)), done
    warned = 0
    for at, column in enumerate(columns):
        for row in rows:
            value = column.values.get(row["n"])
            assert is_same(row[f"v{at}"], value), (topic, column.path, row[f"v{at}"], value)
        if f"Warning: {topic}.{column.path} " in done.stderr:
            assert len(column.kinds) > 1 and not column.kinds <= NUMBERS, (topic, column.path, done.stderr)
            warned += 1
        else:
            most = max((value for value in column.values.values() if value is not None), default=None)
            assert is_same(rows[0][f"m{at}"], most), (topic, column.path, rows[0][f"m{at}"], most)
    assert done.stderr.count("Warning") == warned, done.stderr
    return warned


def main() -> None:
    seed = int(sys.argv[3]) if sys.argv[3:] else 63
    print(f"seed {seed}", flush=True)
    chance, total, warned = random.Random(seed), 0, 0
    for form in KINDS:
        for number in range(TOPICS_OF_EACH_FORMAT):
            topic = f"random_{seed}_{form.lower()}_{number}"
            columns = fill(chance, topic, form)
            total, warned = total + len(columns), warned + check(topic, columns)
    assert 0 < warned < total
    print(f"ok      random topics: {total} columns are exact, {warned} of them with a warning")


if __name__ == "__main__":
    main()
