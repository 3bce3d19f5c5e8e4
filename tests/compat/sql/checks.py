"""Checks of `ottla sql`.

usage: checks.py OTTLA BROKER SCRATCH [CHECK...]
"""

import collections
import csv
import json
import os
import random
import signal
import subprocess
import sys
import traceback

OTTLA, BROKER, SCRATCH = sys.argv[1:4]
SPOOLS = os.path.join(SCRATCH, "spools")
ENVIRONMENT = {**os.environ, "OTTLA_COMMAND_CONFIG": "", "HOME": SCRATCH, "TMPDIR": SPOOLS, "TZ": "UTC"}
SEED = 46
CHECKS = []


def check(function):
    CHECKS.append(function)
    return function


def ottla(*words, stdin="", **env):
    return subprocess.run([OTTLA, "-b", BROKER, *words], input=stdin, capture_output=True, text=True, timeout=300,
                          env={**ENVIRONMENT, **env}, cwd=SCRATCH)


def must(*words, **options):
    done = ottla(*words, **options)
    assert done.returncode == 0, done
    return done.stdout


def sql(statement, *flags):
    """The rows as tuples of text, in which null is empty."""
    return [tuple(row) for row in csv.reader(must("sql", statement, *flags).splitlines())][1:]


def fails(words, *arguments, **options):
    done = ottla("sql", *arguments, **options)
    assert done.returncode != 0 and words in done.stderr and not done.stdout, done


def produce(topic, records, *flags):
    """A record is a key and a value, which is JSON unless it is text."""
    lines = (f"{key}\t{value if isinstance(value, str) else json.dumps(value)}\n" for key, value in records)
    must("produce", topic, "-K", "\t", "--tombstone", *flags, stdin="".join(lines))


def produce_and_abort(topic, value, *flags):
    words = [OTTLA, "-b", BROKER, "produce", topic, "--input-format", "json", "--transactional-id", topic, *flags]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True, env=ENVIRONMENT) as writer:
        print(json.dumps({"key": "aborted", "value": json.dumps(value)}), file=writer.stdin, flush=True)
        must("search", topic, "key:aborted since:1h", "--follow", "-n", "1", "--format", "%o")
        # A line that is no record ends the command, which aborts its transaction.
        writer.communicate("end\n")
    assert writer.returncode == 1


def register(topic, kind, schema):
    must("schemas", "register", f"{topic}-value", "-", "--type", kind,
         stdin=schema if isinstance(schema, str) else json.dumps(schema))
    return ["--schema", f"{topic}-value"]


def avro(*fields):
    return {"type": "record", "name": "Order", "fields": [dict(zip(("name", "type", "default"), field)) for field in fields]}


PROTO = 'syntax = "proto3"; message Order { string country = 1; int64 total = 2; %s }'
PROPERTIES = {"country": {"type": "string"}, "total": {"type": "integer"}}
# Each format with a first version, and a second that adds a note.
VERSIONS = {
    "AVRO": [avro(("country", "string"), ("total", "long"), *more) for more in ([], [("note", ["null", "string"], None)])],
    "PROTOBUF": [PROTO % more for more in ("", "string note = 3;")],
    "JSON": [{"type": "object", "additionalProperties": False, "properties": {**PROPERTIES, **more}}
             for more in ({}, {"note": {"type": "string"}})],
    "plain": [None, None],
}


@check
def every_format_gives_the_results_of_a_script():
    for kind, (first, second) in VERSIONS.items():
        topic, chance = f"orders.{kind.lower()}", random.Random(SEED)
        table = f'"{topic}"'
        must("topics", "create", topic, "--partitions", "3")
        flags = register(topic, kind, first) if first else []
        assert sql(f"select count({'total' if first else '*'}) from {table}") == [("0",)], kind

        orders = [(f"k{chance.randrange(40)}", {"country": chance.choice(["de", "fr", "jp"]), "total": 2**53 + 2 * n + 1})
                  for n in range(300)]
        produce(topic, orders, *flags)
        produce_and_abort(topic, {"country": "de", "total": 1}, *flags)
        late = ("k2", {"country": "fr", "total": 5, "note": "late"})
        produce(topic, [late, ("k3", "")], *(register(topic, kind, second) if second else []))
        orders.append(late)

        sums = collections.Counter()
        for _, order in orders:
            sums[order["country"]] += order["total"]
        found = sql(f"select country, sum(total) from {table} where country is not null group by 1 order by 1")
        assert found == [(country, str(total)) for country, total in sorted(sums.items())], (kind, found)
        assert sql(f"select _key, note from {table} where note is not null") == [("k2", "late")], kind
        pairs = sum(one["country"] == other["country"] for _, one in orders for _, other in orders)
        assert sql(f"select count(*) from {table} a join {table} b using (country)") == [(str(pairs),)], kind
        latest = {key: str(order["total"]) for key, order in orders if key != "k3"}
        assert sorted(sql(f"select _key, total from {table}", "--latest")) == sorted(latest.items()), kind


@check
def types_come_from_the_schema():
    logical = lambda kind, name, **more: {"type": kind, "logicalType": name, **more}
    flags = register("typed", "AVRO", avro(("price", logical("bytes", "decimal", precision=30, scale=9)),
                                           ("paid", logical("long", "timestamp-millis")), ("due", logical("int", "date"))))
    produce("typed", [("a", '{"price": 12345678901234567890.123456789, "paid": 1767225600123, "due": 20454}')] * 2, *flags)
    found = sql("select sum(price), epoch_ms(max(paid)), max(due), typeof(max(paid)) from typed")
    assert found == [("24691357802469135780.246913578", "1767225600123", "2026-01-01", "TIMESTAMP WITH TIME ZONE")], found
    must("produce", "counts", "-K", ":", "--key-encoding", "long", "--value-encoding", "long", stdin="7:9007199254740993\n")
    assert sql("select _key, _value + 1 from counts", "--key-encoding", "long", "--value-encoding", "long") == [("7", "9007199254740994")]


@check
def times_and_filters_narrow_a_stream_but_not_the_latest_values():
    now_ms = int(must("sql", "select epoch_ms(now())").split()[-1])
    ago = lambda hours: ["--timestamp-ms", str(now_ms - hours * 3_600_000)]
    produce("people", [("ann", {"city": "Oslo"}), ("bob", {"city": "Rome"})], *ago(9))
    produce("people", [("ann", {"city": "Lima"})], *ago(3))
    for hours in 5, 2, 0:
        produce("visits", [("ann", {"hours": hours}), ("bob", {"hours": hours})], *ago(hours), "--header", "via=web")
    joined = "select city, sum(hours), count(*) from visits v join people p on v._key = p._key group by 1 order by 1"
    assert sql(joined, "--latest=people", "--from", "4h") == [("Lima", "2", "2"), ("Rome", "2", "2")]
    assert sql(joined, "--latest=people", "--until", "4h", "--filter", "key:ann") == [("Oslo", "5", "1")]
    first = "select _partition, _offset, epoch_ms(_timestamp), _headers[1].value from visits order by _offset limit 1"
    assert sql(first) == [("0", "0", ago(5)[1], "web")]
    produce("notes", [("a", {"text": "(none)"})])
    assert sql("select _key from notes", "--filter", "value.text:(none)") == [("a",)]
    fails("needs quotes", "from notes", "--filter", "value.text:(none)", "--from", "1h")
    fails("--from has no effect", "from people", "--latest", "--from", "1h")


@check
def results_go_to_files():
    produce("exported", [(f"k{n}", {"n": n}) for n in range(100)])
    for name in "out.parquet", "out.CSV", "out.json":
        must("sql", "select n, _key from exported; ", "--output", name)
        reader = {"parquet": "read_parquet", "csv": "read_csv", "json": "read_json"}[name.split(".")[1].lower()]
        assert sql(f"select sum(n), max(_key) from {reader}('{name}')") == [("4950", "k99")], name
    assert json.loads(must("sql", "select max(n) as most from exported", "--json")) == {"most": 99}
    assert must("sql", "--topic", "exported", stdin="select count(*) as n from exported;\n").split() == ["n", "100"]


@check
def every_failure_names_its_cause():
    produce("mixed", [("a", {"n": 1}), ("a", "ping"), ("b", {"n": 2})])
    fails("cannot decode offset 1 of mixed-0", "from mixed")
    done = ottla("sql", "select _key from mixed", "--skip-undecodable", "--latest")
    assert done.stdout.split() == ["_key", "b"] and "left out 1 record of mixed" in done.stderr, done
    fails("--spool-max", "from mixed", "--spool-max", "10")
    fails("not on the PATH", "from mixed", PATH="")
    fails("nowhere", "from nowhere")
    produce("a-b", [("a", "text")])
    fails("double quotes", "from a-b")
    assert sql('select _value from "a-b"') == [("text",)]


@check
def a_signal_removes_the_spools():
    produce("held", [("a", {"n": 1})])
    for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
        with subprocess.Popen([OTTLA, "-b", BROKER, "sql", "--topic", "held"], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                              text=True, env=ENVIRONMENT) as running:
            # More than any buffer holds, so that the first line arrives while DuckDB still runs.
            print("select n from held, range(10000000);", file=running.stdin, flush=True)
            assert running.stdout.readline() == "n\n"
            [folder] = os.listdir(SPOOLS)
            assert os.stat(os.path.join(SPOOLS, folder)).st_mode & 0o777 == 0o700
            running.send_signal(number)
            assert running.wait() == 130
            running.stdin.close()
            # The pipe ends only when DuckDB has, behind the script that pip has installed.
            assert len(running.stdout.read()) < 1_000_000
        assert not os.listdir(SPOOLS)


os.makedirs(SPOOLS)
print(f"seed {SEED}")
chosen = [each for each in CHECKS if each.__name__ in sys.argv[4:] or not sys.argv[4:]]
failed = 0
for each in chosen:
    try:
        each()
        assert not os.listdir(SPOOLS), "a spool is left"
        print(f"ok      {each.__name__}", flush=True)
    except Exception:
        failed += 1
        print(f"FAILED  {each.__name__}\n{traceback.format_exc()}", flush=True)
sys.exit(bool(failed) or not chosen)
