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
def late_records_are_found_or_named():
    hour_ms = 3_600_000
    start_ms = int(must("sql", "select epoch_ms(now())").split()[-1]) - 72 * hour_ms
    lines = (json.dumps({"value": '{"n": 1}', "timestamp_ms": start_ms + hour * hour_ms}) + "\n" for hour in [0, 1, 50, 2, 60])
    must("produce", "late", "--input-format", "json", stdin="".join(lines))
    end = f"@{start_ms + 3 * hour_ms}"
    assert sql("select count(*) from late", "--until", end) == [("3",)]
    done = ottla("search", "late", f"until:{end}", "--format", "%o ", "-n", "9", "-q")
    assert (done.stdout, done.stderr) == ("3 1 0 ", ""), done
    must("produce", "late", stdin="{}\n" * 60_000)
    for flags, offsets in ([], "3 1 0"), (["--oldest-first", "-n", "9"], "0 1 3"), (["-n", "9"], "1 0"):
        done = ottla("search", "late", f"until:{end}", "--format", "%o ", *flags)
        assert done.stdout.strip() == offsets and ("late records" in done.stderr) == ("3" not in offsets), done


@check
def a_flag_that_narrows_both_sides_of_a_join_is_named():
    produce("buyers", [("ann", {"name": "Ann"})])
    produce("sales", [("ann", {"total": 200})])
    joined = "select name, total from sales s join buyers b on s._key = b._key"
    done = ottla("sql", joined, "--filter", "value.total>100")
    assert "--filter applies to each of the topics buyers, sales" in done.stderr, done
    done = ottla("sql", joined, "--filter", "value.total>100", "--latest=buyers")
    assert done.stdout.split() == ["name,total", "Ann,200"] and not done.stderr, done


@check
def plain_numbers_are_numbers():
    produce("readings", [("a", "9.5"), ("b", " 100.25 "), ("c", "-3")])
    assert sql("select max(_value), sum(_value) from readings") == [("100.25", "106.75")]
    assert sql("select max(_value) from readings", "--value-encoding", "text") == [("9.5",)]
    assert sql("select count(*), sum(_value) from readings", "--filter", "key:none") == [("0", "")]
    produce("ids", [("a", "9007199254740993"), ("b", "0.5")])
    assert sql("select max(_value) from ids") == [("9007199254740993.0",)]
    produce("readings", [("d", "n/a")])
    done = ottla("sql", "select count(*) from readings")
    assert done.stdout.split()[-1] == "4" and "is not a number at offset 3 of readings-0" in done.stderr, done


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
    fails('there is no topic mixd; did you mean "mixed"?', "from mixd")
    produce("a-b", [("a", "text")])
    fails("double quotes", "from a-b")
    assert sql('select _value from "a-b"') == [("text",)]


def warns(words, statement, *flags):
    done = ottla("sql", statement, *flags)
    assert done.returncode == 0 and words in done.stderr, done
    return done.stdout.splitlines()[1:]


@check
def no_record_changes_or_stops_a_table_without_a_word():
    produce("odd", [("a", '{"id": 9007199254740993, "at": {"city": "Oslo"}, "userId": 1, "rate": NaN}'), ("b", '{"at": [], "userid": 2}')])
    assert warns("odd.at is an object at offset 0 of odd-0 and a list at offset 1", """select "at".city->>'$' from odd""") == ["Oslo", ""]
    assert warns("its column is userid_1", "select userId, userid_1, rate from odd") == ["1,,nan", ",2,"]
    for number, value in enumerate(['{"id": 1, "id": 2}', r'{"id": "\ud800"}', '{"id": 1e999}', '{"id": 1.5, "junk": "cut he']):
        produce(f"broken{number}", [("a", {"id": 9007199254740993}), ("b", value)])
        fails(f"offset 1 of broken{number}-0", f"from broken{number}")
        statement = f"select columns('^[a-z]') from broken{number}"
        assert warns(f"offset 1 of broken{number}-0", statement, "--skip-undecodable") == ["9007199254740993"]
    flags = register("ticks", "AVRO", avro(("seen", {"type": "long", "logicalType": "timestamp-nanos"})))
    produce("ticks", [("a", {"seen": 1767225600123456789})], *flags)
    warns("ticks.seen has nanoseconds at offset 0", "from ticks")


@check
def event_types_are_told_apart():
    created, closed = ({**avro(("id", "long")), "name": name} for name in ("Created", "Closed"))
    events = [("a", {"Created": {"id": 1}}), ("a", {"Closed": {"id": 1}})]
    produce("united", events, *register("united", "AVRO", [created, closed]))
    produce("nested", [(key, {"event": event}) for key, event in events], *register("nested", "AVRO", avro(("event", [created, closed]))))
    for schema in created, closed:
        produce("several", [("a", {"id": 1})], *register(schema["name"], "AVRO", schema))
    for statement in "select _type from united", "select event._type from nested", "select columns('ype') from several":
        assert sql(statement) == [("Created",), ("Closed",)], statement
    assert sql("select _type from several", "--filter", "offset:0") == [("Created",)]


@check
def a_rename_moves_only_the_values_of_its_own_field():
    def evolved(topic, kind, *versions):
        must("schemas", "compatibility", f"{topic}-value", "--set", "NONE")
        for schema, values in versions:
            produce(topic, [("a", value) for value in values], *register(topic, kind, schema))

    named = lambda name, field, *aliases: {**avro(), "name": name, "fields": [{"name": field, "type": "long", "aliases": aliases}]}
    paid, refund = named("Paid", "total", "amount"), named("Refund", "amount")
    evolved("branches", "AVRO", ([named("Paid", "amount"), refund], [{"Paid": {"amount": 1}}, {"Refund": {"amount": 2}}]),
            ([paid, refund], [{"Refund": {"amount": 20}}]))
    assert warns("only some of them are total", "select sum(amount) from branches where _type = 'Refund'") == ["22"]
    twins = avro(("x", named("a.Value", "total", "amount")), ("y", named("b.Value", "amount")))
    evolved("twins", "AVRO", (twins, [{"x": {"total": 1}, "y": {"amount": 2}}]))
    assert sql("select x.total, y.amount from twins") == [("1", "2")]
    proto = 'syntax = "proto3"; message Order { %s }'
    evolved("reused", "PROTOBUF", (proto % "int64 price = 1; int64 cents = 2; string who = 3;", [{"price": 1, "cents": 100, "who": "a"}]),
            (proto % "int64 price = 2; string customer = 3;", [{"price": 200, "customer": "b"}]))
    assert warns("are in price_old1", "select sum(price), sum(price_old1), count(customer) from reused") == ["300,1,2"]


@check
def the_keys_of_a_topic_are_read_alike():
    must("schemas", "register", "accounts-key", "-", stdin='"long"')
    produce("transfers", [(10_000, {"n": 1})], "--key-schema", "accounts-key")
    assert warns("_key is in hex for 1 record", "select _key from transfers")[0].startswith("0x")
    produce("transfers", [(7, {"n": 2})], "--key-schema", "accounts-key")
    assert sorted(sql("select _key from transfers", "--latest")) == [("10000",), ("7",)]


@check
def an_open_transaction_is_named():
    produce("pending", [("a", {"n": 1})])
    words = [OTTLA, "-b", BROKER, "produce", "pending", "--transactional-id", "pending"]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True, env=ENVIRONMENT) as writer:
        print('{"n": 2}', file=writer.stdin, flush=True)
        must("search", "pending", "value.n:2 since:1h", "--follow", "-n", "1")
        produce("pending", [("a", {"n": 4})])
        assert warns("left out 2 offsets of pending from an open transaction on", "select sum(n) from pending") == ["1"]


@check
def columns_exist_without_values():
    produce("quiet", [("a", {"total": 5, "before": None})], "--timestamp-ms", "1h")
    for flags in ["--from", "1min"], ["--filter", "value.total > 100"]:
        assert sql("select count(total) from quiet", *flags) == [("0",)]
    assert sql("select before.id, sum(before), max(before) = 'x' from quiet group by 1") == [("", "", "")]


@check
def statements_come_as_people_keep_them():
    produce("kept", [("a", {"price": "5 €"})])
    text = "-- It's the count\nselect count(*) as n from kept where price = '5 €'; -- all\n"
    assert must("sql", text) == must("sql", stdin=text) == must("sql", "-t", "kept", stdin=text) == "n\n1\n"
    for saved in text.encode("utf-16"), text.encode("cp1252"), text.replace("\n", "\r").encode("utf-8-sig"):
        with open(os.path.join(SCRATCH, "kept.sql"), "wb") as file:
            file.write(saved)
        assert must("sql", "kept.sql") == "n\n1\n", saved
    must("sql", "--output", "kept.csv", stdin=f"create macro one() as 1; select one();\n{text}")
    assert open(os.path.join(SCRATCH, "kept.csv")).read() == "n\n1\n"
    os.makedirs(os.path.join(SCRATCH, "inner"))
    for folder, rate in ("", 1), ("inner", 2):
        with open(os.path.join(SCRATCH, folder, "rate.sql"), "w") as file:
            file.write(f"create macro rate() as {rate};\n")
    must("sql", "--output", "rate.csv", stdin=".cd inner\n.read rate.sql\nselect rate() as rate;\n")
    assert open(os.path.join(SCRATCH, "rate.csv")).read() == "rate\n2\n"
    fails("has no statement", stdin="-- nothing\n")


@check
def a_pipe_and_a_file_get_the_result_and_nothing_else():
    produce("cells", [("=1", {"=a": "", "b": None, "c": -1, "d": "@x"})])
    home = os.path.join(SCRATCH, "home")
    os.makedirs(home)
    with open(os.path.join(home, ".duckdbrc"), "w") as file:
        file.write(".timer on\n.read ~/more\ncreate macro twice(n) as n\n.multiply(2);\nselect 'hello';\n")
    with open(os.path.join(home, "more"), "w") as file:
        file.write(".headers off\n.mode box\n.echo on\nset enable_progress_bar = true;\n")
    must("sql", "select current_setting('enable_progress_bar') as bar", "--output", "bar.csv", HOME=home)
    assert open(os.path.join(SCRATCH, "bar.csv")).read() == "bar\nfalse\n"
    assert must("sql", """select "=a", b, twice(c) as c, d from cells""", HOME=home) == '=a,b,c,d\n"",,-2,@x\n'
    assert must("sql", "select 'nan'::double as n", "--json", HOME=home) == '{"n":"NaN"}\n'
    assert must("sql", "show cells", HOME=home).startswith("column_name")
    warns("3 cells", """select "=a", b, c, d, _key from cells""", "--output", "cells.csv")
    fails("Conversion Error", "select d::int from cells", "--output", "cells.csv")
    assert open(os.path.join(SCRATCH, "cells.csv")).read() == """'=a,b,c,d,_key\n"",,-1,'@x,'=1\n"""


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
