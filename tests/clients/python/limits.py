"""Gives a node of 512 MiB an input beyond each limit of docs/reference/limits.md.

The first argument is JSON with the node's `pid`, `folder` and `postgres` address, a free `address`, and the URLs of
`databases` and of an `mqtt` broker. The variable MILLSTREAM_CASES selects the cases whose names match a regular expression.
"""

import gzip
import json
import os
import re
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path
from urllib.parse import urlsplit

import psycopg
import pyarrow.parquet
import requests
from command_line import KAFKA, URL, equal, eventually, parsed, run, sql

NODE = json.loads(sys.argv[1])
PAGE = Path(__file__).resolve().parents[3] / "docs/reference/limits.md"
MIB = 1 << 20
SIZE = 512 * MIB
# The time of a refusal is that of the node's processors, which other work on the machine does not change.
CPU_SECONDS_MAX = 5
TIMEOUT = 120
CASES = {}

http = requests.Session()
http.trust_env = False


def case(row, stated, named):
    """Adds the case of the page's `row`, whose limit contains `stated`. It returns a refusal that matches `named`."""

    def add(attempt):
        CASES.setdefault(row, []).append((stated, named, attempt))
        return attempt

    return add


class Meter:
    """Measures the CPU time and the highest anonymous memory of the node and its workers."""

    def __init__(self):
        self.restart()
        threading.Thread(target=self.watch, daemon=True).start()

    def restart(self):
        """A case calls this after its preparations."""
        self.began = self.sample()[0]
        self.peak = 0

    def watch(self):
        while True:
            memory = self.sample()[1]
            self.peak = max(self.peak, memory)
            time.sleep(0.01)

    def seconds(self):
        return self.sample()[0] - self.began

    def sample(self):
        pids, ticks, memory = [str(NODE["pid"])], 0, 0
        for pid in pids:
            try:
                ticks += sum(map(int, Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:15]))
                resident, shared = map(int, Path(f"/proc/{pid}/statm").read_text().split()[1:3])
                memory += (resident - shared) * os.sysconf("SC_PAGE_SIZE")
                for children in Path(f"/proc/{pid}/task").glob("*/children"):
                    pids += children.read_text().split()
            except OSError:
                continue  # The process or thread has ended.
        return ticks / os.sysconf("SC_CLK_TCK"), memory


METER = Meter()


def refused(path, body, kind="application/json", method="POST", **headers):
    """Returns the answer to a request that must fail. The node can answer before it has read the body."""
    body = body if isinstance(body, bytes) else json.dumps(body).encode()
    host, port = URL.removeprefix("http://").rsplit(":", 1)
    fields = {"host": f"{host}:{port}", "content-type": kind, "content-length": len(body), "connection": "close"}
    lines = [f"{name.replace('_', '-')}: {value}" for name, value in (fields | headers).items()]
    answer = b""
    with socket.create_connection((host, port), TIMEOUT) as connection:
        try:
            connection.sendall("\r\n".join([f"{method} {path} HTTP/1.1", *lines, "", ""]).encode() + body)
        except ConnectionError:
            pass  # The answer has arrived before.
        try:
            while piece := connection.recv(1 << 16):
                answer += piece
        except ConnectionResetError:
            pass
    assert answer.startswith(b"HTTP/1.1 4"), answer[:500]
    return answer.partition(b"\r\n\r\n")[2].decode()


def fails(line, *more, stdin=""):
    """Returns the error of a command that must fail."""
    try:
        output = run(line, *more, stdin=stdin)
    except AssertionError as error:
        return str(error).removeprefix(f"{line} {more}: ")
    raise AssertionError(f"{line} has succeeded: {output:.500}")


def register(subject, schema, **more):
    answer = http.post(f"{URL}/subjects/{subject}/versions", json={"schema": json.dumps(schema), **more})
    assert answer.ok, answer.text


def record(name, *fields):
    return {"type": "record", "name": name, "fields": list(fields)}


@case("Batch of records", "1,048,588 bytes", r"1048588.*max\.message\.bytes")
def batch():
    return fails("topic produce probe", stdin=json.dumps({"text": "x" * 2 * MIB}))


@case("Request of Kafka's protocol", "100 MiB", r"104857600")
def kafka_request():
    host, port = KAFKA.rsplit(":", 1)
    with socket.create_connection((host, port), TIMEOUT) as connection:
        connection.sendall((1 << 30).to_bytes(4))
        equal(connection.recv(1), b"")
    log = Path(NODE["folder"], "node.log")
    return eventually(lambda: "".join(line for line in log.read_text().splitlines() if str(1 << 30) in line))


@case("Name of a topic", "249 characters", r"\b249\b")
def topic_name():
    return fails(f"topic create {'n' * 250}")


@case("Partitions of a topic", "10,000", r"\b10000\b")
def partitions():
    return fails("topic create wide --partitions 10001")


@case("Body of a request", "8 MiB", r"\b8388608 bytes")
def body():
    return refused("/v1/topics", {"name": "x" * 9 * MIB})


@case("Body of a request", "8 MiB", r"\b8388608 bytes")
def registry_body():
    return refused("/subjects/large/versions", bytes(9 * MIB))


@case("Body of a request", "8 MiB", r"\b8388608 bytes")
def encoded_body():
    return refused("/v1/topics", gzip.compress(bytes(MIB)) * 1000, content_encoding="gzip")


CONTAINERS = ("Objects and arrays in a body, apart from records and events", "100,000", r"limit is 100000\b")
OBJECTS = b"[" + b'{"":0},' * 1_100_000 + b"0]"


@case(*CONTAINERS)
def objects_of_settings():
    return refused("/v1/connectors", b'{"name":"x","type":"singer","settings":%b}' % OBJECTS)


@case(*CONTAINERS)
def objects_beside_a_schema():
    return refused("/subjects/large/versions", b'{"schema":"1","ruleSet":%b}' % OBJECTS)


@case("Body of a request to the API of SQS or EventBridge", "4 MiB", r"\b4194304 bytes")
def aws_body():
    message = {"MessageBody": "x" * 5 * MIB}
    return refused("/", message, "application/x-amz-json-1.0", x_amz_target="AmazonSQS.SendMessage")


@case("Component of a function", "64 MiB", r"\b67108864 bytes")
def component():
    return refused("/v1/components", bytes(65 * MIB), "application/wasm", "PUT")


@case("Settings of a deployment", "1 MiB", r"\b1048576\b")
def settings():
    path = Path(NODE["folder"], "settings.json")
    path.write_text(json.dumps({"settings": {"url": f"http://{NODE['address']}/", "headers": {"a": "x" * 2 * MIB}}}))
    return fails(f"connector create large --type http-sink --topic probe --file {path}")


def nested(levels, name="a"):
    return {name: nested(levels - 1, name)} if levels else 1


@case("JSON of a request, apart from records", "127", r"at most 127 levels")
def deep_request():
    return refused("/v1/connectors", {"name": "deep", "type": "singer", "settings": nested(127)})


@case("JSON of a deployment's settings", "100", r"at most 100\b")
def deep_settings():
    settings = {"program": "replay.sh", "tables": "*", "config": nested(100)}
    return refused("/v1/connectors", {"name": "deep", "type": "singer", "settings": settings})


@case("JSON of a schema", "127", r"at most 127 levels")
def deep_schema():
    return refused("/subjects/deep/versions", {"schemaType": "JSON", "schema": json.dumps(nested(128))})


def topic_with_schema(name):
    run(f"topic create {name}")
    register(f"{name}-value", {"type": "object", "properties": {"a": {"type": "object"}}}, schemaType="JSON")


@case("JSON of a record that is checked against its schema", "127", r"at most 127 levels")
def deep_checked_record():
    topic_with_schema("checked")
    run("topic produce checked", stdin=json.dumps(nested(127)))
    return fails("topic produce checked", stdin=json.dumps(nested(128)))


@case("JSON of a record that is read as columns", "128", r"more than 128 deep")
def deep_columns():
    topic_with_schema("columns")
    run("topic produce columns --raw", stdin=json.dumps(nested(128)))
    equal(sql("SELECT count(a) AS n FROM columns"), [{"n": 1}])
    run("topic produce columns --raw", stdin=json.dumps(nested(130)))
    return fails("sql -c", "SELECT count(a) FROM columns")


@case("JSON of an event", "126", r"at most 126 levels")
def deep_event():
    return put_events(nested(127))


@case("JSON of an event pattern", "32", r"at most 32\b")
def deep_pattern():
    return fails("rule create deep --bus probe --to-topic out --pattern", json.dumps(nested(34)))


@case("JSON that becomes `jsonb`", "200", r"more than 200 levels")
def deep_jsonb():
    return fails("sql -c", f"SELECT '{json.dumps(nested(201))}'::jsonb")


@case("Text of a schema", "1 MiB", r"\b1048576\b")
def schema_text():
    return refused("/subjects/large/versions", {"schema": json.dumps(record("R") | {"doc": "x" * MIB})})


@case("Chain of references", "16 levels", r"\b16\b")
def references():
    def link(level):
        named = [{"name": f"R{level - 1}", "subject": f"chain-{level - 1}", "version": 1}] if level else []
        return record(f"R{level}", *({"name": "next", "type": it["name"]} for it in named)), named

    for level in range(17):
        schema, named = link(level)
        register(f"chain-{level}", schema, references=named)
    schema, named = link(17)
    return refused("/subjects/chain-17/versions", {"schema": json.dumps(schema), "references": named})


@case("Versions of a subject", "1,000", r"limit is 1000\b")
def versions():
    for number in range(1000):
        register("versions", record("R") | {"doc": str(number)})
    METER.restart()
    register("versions", record("R") | {"doc": "500"})
    return refused("/subjects/versions/versions", {"schema": json.dumps(record("R"))})


def database(engine, statements):
    """Runs statements in the database of an engine, and returns their rows."""
    url = urlsplit(NODE["databases"][engine])
    if engine == "postgres":
        client = ["psql", "-XqAt", "-v", "ON_ERROR_STOP=1", url.geturl()]
    else:
        client = ["mariadb", "--no-defaults", "-BN", "-h", url.hostname, f"-P{url.port}", "-uroot", url.path[1:]]
    environment = os.environ | {"MYSQL_PWD": url.password}
    done = subprocess.run(client, input=statements, capture_output=True, text=True, env=environment, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def source(engine, name, tables):
    return f"connector create {name} --type {engine}-cdc --set url={NODE['databases'][engine]} --set tables={tables}"


def until_described(name, text):
    """Returns the lines of a connector's description that contain a text, once it has one."""
    return eventually(lambda: "".join(it for it in run(f"connector describe {name}").splitlines() if text in it))


def blob(engine, size):
    """Returns the type and the expression of bytes."""
    return ("bytea", f"repeat('x', {size})::bytea") if engine == "postgres" else ("longblob", f"repeat('x', {size})")


def capture_blob(engine, name, size, *, is_logged, session=""):
    """Returns the refusal of a value that is inserted before or after the start of its source."""
    kind, value = blob(engine, size)
    insert = f"{session} INSERT INTO {name} VALUES (7, {value})"
    database(engine, f"CREATE TABLE {name} (id int PRIMARY KEY, body {kind}); {'' if is_logged else insert}")
    run(f"{source(engine, name, name)} --no-wait")
    if is_logged:
        run(f"wait connector/{name}")
        database(engine, insert)
    refusal = until_described(name, "exceeds")
    run(f"connector delete {name} --yes")
    return refusal


ROW = ("Captured row", "32 MiB", r'id=7: column "body".* 33554432 bytes.*node\.memory\.bytes')
EVENT = ("Event of MySQL's binlog", "128 MiB", r"\b134217728 bytes.*node\.memory\.bytes")


@case(*ROW)
def postgres_snapshot():
    return capture_blob("postgres", "pg_copied", 250_000_000, is_logged=False)


@case(*ROW)
def postgres_log():
    return capture_blob("postgres", "pg_logged", 250_000_000, is_logged=True)


@case(*ROW)
def mysql_snapshot():
    return capture_blob("mysql", "my_copied", 150_000_000, is_logged=False, session="SET sql_log_bin = 0;")


@case(*ROW)
def mysql_log():
    return capture_blob("mysql", "my_logged", 50_000_000, is_logged=True)


@case(*EVENT)
def binlog_event():
    return capture_blob("mysql", "my_event", 150_000_000, is_logged=True)


@case(*EVENT)
def compressed_binlog_event():
    return capture_blob("mysql", "my_packed", 150_000_000, is_logged=True, session="SET GLOBAL log_bin_compress = ON;")


TABLES = ("Tables of a source, and streams of a tap", "2,500", r"2501 tables, and the limit is 2500\b")


@case(*TABLES)
def postgres_tables():
    database("postgres", "CREATE SCHEMA many;" + "".join(f"CREATE TABLE many.t{n} (id int);" for n in range(2501)))
    return fails(source("postgres", "many", "many.*"))


@case(*TABLES)
def mysql_tables():
    return fails(source("mysql", "many", ",".join(f"t{n}" for n in range(2501))))


@case(*TABLES)
def tap_streams():
    folder = source_folder("tap")
    schema = {"type": "object", "properties": {"id": {"type": "integer"}}}
    streams = [{"tap_stream_id": f"s{n}", "stream": f"s{n}", "schema": schema} for n in range(2501)]
    for name, text in {"before": "", "after": "", "catalog": json.dumps({"streams": streams})}.items():
        (folder / name).write_text(text)
    run(f"connector create tap -t singer -s program=replay.sh -s config.folder={folder} -s tables=* --no-wait")
    return until_described("tap", "limit")


def source_folder(name):
    folder = Path(NODE["folder"], name)
    folder.mkdir()
    return folder


def refusal_of(name, options, text):
    """Returns the error of a source that its input refuses, at its creation or later."""
    try:
        run(f"connector create {name} --topic {name} {options} --no-wait")
    except AssertionError as error:
        return str(error)
    refusal = until_described(name, text)
    run(f"connector delete {name} --yes")
    return refusal


@case("Row of a file or an object", "1 MiB", r"\b1048576 bytes.*row_bytes_max")
def file_row():
    path = source_folder("rows") / "long.csv"
    path.write_text(f'id,note\n1,a\n2,"{"x" * 600 * MIB}"\n')
    return refusal_of("rows", f"-t file -s path={path}", "row_bytes_max)")


def parquet_refusal(name, column):
    folder = source_folder(name)
    pyarrow.parquet.write_table(pyarrow.table({"a": column}), folder / "a.parquet", compression="none", use_dictionary=False, store_schema=False)
    return refusal_of(name, f"-t object-store-source -s url=file://{folder}", "expected at most")


@case("Row group of Parquet", "256 MiB", r"\b268435456\b.*row_group_bytes_max")
def parquet_group():
    return parquet_refusal("group", ["x" * 1000] * 300_000)


@case("Schema of Parquet", "64 levels", r"levels of fields, expected at most 64\b")
def parquet_depth():
    return parquet_refusal("levels", [nested(64)])


@case("Schema of Parquet", "100,000 fields", r"fields, expected at most 100000\b")
def parquet_fields():
    return parquet_refusal("fields", [{f"f{n}": 1 for n in range(100_001)}])


@case("Line that a tap prints", "16 MiB", r"\b16777216 bytes")
def tap_line():
    folder = source_folder("line")
    (folder / "before").write_text("head -c 1000000000 /dev/zero")
    run(f"connector create line -t singer -s program=replay.sh -s config.folder={folder} -s tables=* --no-wait")
    refusal = until_described("line", "more than")
    run("connector delete line --yes")
    return refusal


@case("Message of MQTT", "16 MiB", r"message_bytes_max` is 16777216\b")
def mqtt_message():
    run(f"connector create large -t mqtt --topic large -s url={NODE['mqtt']} -s filters=large")
    subprocess.run(["mosquitto_pub", "-L", f"{NODE['mqtt']}/large", "-q", "1", "-s"], input=bytes(200 * MIB), check=True)
    refusal = until_described("large", "its content was not read")
    run("connector delete large --yes")
    return refusal


def put_events(*data):
    events = [{"specversion": "1.0", "id": str(n), "source": "/", "type": "t", "data": it} for n, it in enumerate(data)]
    return refused("/v1/buses/probe/events", events, "application/cloudevents-batch+json")


@case("Event", "1,000,000 bytes", r"\b1000000\b")
def event():
    return put_events("x" * 1_000_000)


@case("Events of a request", "10,000", r"\b10000\b")
def events():
    return put_events(*range(10_001))


@case("Targets of a rule", "20", r"\b20\b")
def targets():
    many = [{"id": f"t{n}", "topic": f"t{n}"} for n in range(21)]
    spec = {"input": {"topic": "probe"}, "pattern": {"type": ["t"]}, "targets": many}
    return refused("/v1/rules", {"name": "many", "spec": spec})


@case("Event pattern", "64 KiB", r"\b65536\b")
def pattern():
    return fails("rule create long --bus probe --to-topic out --pattern", json.dumps({"type": ["x" * (64 << 10)]}))


@case("Subquery within another, both with columns of the query around them", "500 operators", r"\b500 operators")
def correlated_subqueries():
    condition = "true"
    for n in range(20):
        condition = f"t{n + 1}._offset NOT IN (SELECT _offset FROM probe t{n} WHERE t{n}._key = t{n + 1}._key AND {condition})"
    return fails("sql", stdin=f"SELECT count(*) FROM probe t20 WHERE {condition}")


COPIED_STEPS = "`WITH` queries that each read an earlier one twice, in a view with a lateness or a stream over a table"


@case(COPIED_STEPS, "2,000 operators", r"\b2000 operators")
def copied_steps():
    steps = "".join(f", s{n + 1} AS (SELECT * FROM s{n} UNION ALL SELECT * FROM s{n})" for n in range(20))
    query = f"WITH s0 AS (SELECT _timestamp AS at FROM probe){steps} SELECT date_trunc('hour', at) AS hour, count(*) AS n FROM s20 GROUP BY 1"
    return fails("sql", stdin=f"CREATE MATERIALIZED VIEW copies WITH (lateness = '1 minute') AS {query}")


@case("Subqueries in nested conditions, such as the left side of `IN (SELECT …)`", "32 copies", r"\b32 copies")
def nested_conditions():
    return fails("sql", stdin=f"SELECT {'(' * 20}(_offset > 0){' IN (SELECT _offset > 1 FROM probe))' * 20} FROM probe")


@case("Left side of `LIKE ANY` or `LIKE ALL`", "4,000 bytes", r"limit is 4000\b")
def matched_operand():
    return fails("sql", stdin=f"SELECT '{'x' * 5000}' LIKE ANY (ARRAY['a%', 'b%'])")


@case("Row before `IN (SELECT …)`", "1,000 bytes", r"limit is 1000\b")
def tested_row():
    return fails("sql", stdin=f"SELECT ('{'x' * 2000}', 1) IN (SELECT 'a', 1)")


@case("Statement", "1 MiB", r"\b1048576\b")
def statement():
    return fails("sql", stdin=f"SELECT '{'x' * MIB}'")


@case("Words, symbols and spaces of a statement", "400,000", r"\b400000\b")
def tokens():
    return fails("sql", stdin=f"SELECT 1 IN (1{',1' * 200_000})")


@case("Nesting of expressions and subqueries", "150 levels", r"\b150\b")
def nesting():
    return fails("sql", stdin=f"SELECT {'(' * 50_000}1{')' * 50_000}")


CHAIN = "Chain of operators, such as `a + b + …`"


@case(CHAIN, "10,000 operators", r"chain of operators.*\b10000\b")
def chain_of_sums():
    return fails("sql", stdin=f"SELECT 1{'+1' * 50_000}")


@case(CHAIN, "10,000 operators", r"chain of operators.*\b10000\b")
def chain_of_casts():
    return fails("sql", stdin=f"SELECT 1{'::int' * 50_000}")


@case(CHAIN, "10,000 operators", r"chain of operators.*\b10000\b")
def chain_in_a_view():
    return fails("sql", stdin=f"CREATE MATERIALIZED VIEW long AS SELECT _offset{'+1' * 50_000} AS n FROM probe")


@case("Path in JSON", "200 steps", r"JSON path.*\b200\b")
def json_path():
    return fails("sql", stdin=f"SELECT '1'::jsonb #> '{{a{',a' * 200}}}'")


@case("Indexes of a table, and columns of an index", "32 each", r"\b32 indexes")
def indexes():
    statements = [f"CREATE INDEX number{number} ON indexed (n)" for number in range(33)]
    return fails("sql", stdin="; ".join(["CREATE TABLE indexed (n int)", *statements]))


@case("Indexes of a table, and columns of an index", "32 each", r"count of columns.*\b32\b")
def index_columns():
    return fails("sql", stdin=f"CREATE INDEX wide ON probe (_key{', _key' * 32})")


@case("Nesting of the types of a result", "128 levels", r"depth of types.*\b128\b")
def result_depth():
    steps = "".join(f", s{n + 1} AS (SELECT struct(a) AS a FROM s{n})" for n in range(130))
    return fails("sql", stdin=f"WITH s0 AS (SELECT 1 AS a){steps} SELECT * FROM s130")


@case("Message of PostgreSQL's protocol, such as all parameters of a statement", "4 MiB", r"^54000: .*parameters.*\b4194304\b")
def parameter():
    with psycopg.connect(f"postgresql://app@{NODE['postgres']}/millstream", autocommit=True) as session:
        try:
            session.execute("SELECT length(%s)", ["x" * 50 * MIB])
        except psycopg.Error as error:
            equal(session.execute("SELECT length(%s)", ["x" * 3 * MIB]).fetchall(), [(3 * MIB,)])
            return f"{error.sqlstate}: {error}"
    raise AssertionError("the parameter was accepted")


def collected(name, call):
    def attempt():
        return fails("sql", stdin=f"SELECT {call} IS NULL FROM (SELECT repeat('x', 100) || i AS s, i FROM generate_series(1, 1000000000) AS g(i)) AS t")

    attempt.__name__ = f"collected_{name}"
    row = "Values of one group in `array_agg`, `string_agg`, `jsonb_agg` or a percentile"
    case(row, "64 MiB", r"\b67108864 bytes.*sql\.memory\.bytes")(attempt)


collected("array", "array_agg(s)")
collected("sorted_array", "array_agg(s ORDER BY i DESC)")
collected("text", "string_agg(s, ',')")
collected("percentile", "percentile_disc(0.5) WITHIN GROUP (ORDER BY s)")


@case("Row of a result", "an eighth", r"\b8388608\b")
def result_row():
    return fails("sql", stdin="SELECT array_agg(repeat('x', 1000) || i) FROM generate_series(1, 10000) AS g(i)")


def listed():
    """Returns the limit of each row of the page."""
    rows = [line.split("|")[1:3] for line in PAGE.read_text().splitlines() if line.startswith("| ")]
    pairs = [(name.strip(), limit) for name, limit in rows if name != " input "]
    equal(len(dict(pairs)), len(pairs))
    return dict(pairs)


def serves(number):
    run("topic produce probe", stdin=json.dumps({"n": number}))
    equal(parsed(run("topic consume probe"))[-1], {"n": number})
    equal(sql("SELECT count(*) AS n FROM probe"), [{"n": number}])


def check(named, attempt):
    METER.restart()
    refusal = attempt()
    seconds = METER.seconds()
    print(f"{attempt.__name__}: {seconds:.1f} s, {METER.peak // MIB} MiB: {refusal.strip():.400}", file=sys.stderr)
    assert re.search(named, refusal, re.DOTALL), f"the refusal does not match {named}: {refusal:.2000}"
    assert seconds <= CPU_SECONDS_MAX, f"the refusal took {seconds} s of CPU time"
    assert METER.peak <= SIZE, f"the node took {METER.peak // MIB} MiB"


def main():
    limits = listed()
    assert limits.keys() == CASES.keys(), f"a row lacks its case, or a case its row: {limits.keys() ^ CASES.keys()}"
    run("topic create probe --partitions 1")
    run("bus create probe")
    selected = os.environ.get("MILLSTREAM_CASES", "")
    cases = [(row, *it) for row in CASES for it in CASES[row] if re.search(selected, it[2].__name__)]
    failures = []
    for number, (row, stated, named, attempt) in enumerate(cases, 1):
        try:
            assert stated in limits[row], f"the page says {limits[row]}, expected {stated}"
            check(named, attempt)
        except AssertionError as error:
            failures.append(f"{row} ({attempt.__name__}): {error}")
        serves(number)
    assert cases and not failures, "\n".join(failures)


if __name__ == "__main__":
    main()
