"""The `iceberg` sink and partitioned tables of pyiceberg: `partitioned_sink.py CASE NODE_PID S3_ENDPOINT CATALOG_URI`."""
import datetime
import http.client
import http.server
import io
import json
import os
import re
import signal
import struct
import sys
import threading
import urllib.request
from decimal import Decimal, getcontext
from uuid import UUID

import fastavro
import pyarrow.parquet as pq
from confluent_kafka import Producer
from pyiceberg import types as T
from pyiceberg.avro import decoder, file as avro_file
from pyiceberg.catalog import load_catalog
from pyiceberg.expressions import EqualTo, IsNull
from pyiceberg.partitioning import PartitionField, PartitionSpec
from pyiceberg.schema import Schema
from pyiceberg.transforms import parse_transform

import lake
from command_line import KAFKA, URL, equal, eventually, parsed, run

CASE, PID, STORE, URI = sys.argv[1:5]
ACCESS = {"uri": URI, "token": "fixed-token", "s3": STORE}
getcontext().prec = 50
DAY = 86_400_000_000
TIMES = [11_017 * DAY - 1, -DAY - 1, -DAY + 999_999, -DAY - 500_000, -1, 0, -25_508 * DAY, 2_932_896 * DAY]


def logical(base, name, **more):
    return {"type": base, "logicalType": name, **more}


def decimals(precision, *unscaled):
    return T.DecimalType(precision, 2), logical("bytes", "decimal", precision=precision, scale=2), [Decimal(it).scaleb(-2) for it in unscaled]


# The type in Iceberg, the type in Avro, and values. Filters use the first, because DuckDB fails on some negative ones.
COLUMNS = {
    "flag": (T.BooleanType(), "boolean", [True, False]),
    "small": (T.IntegerType(), "int", [-1, 0, -3, 4, 2**31 - 1, -2**31 + 2]),
    "large": (T.LongType(), "long", [-4, 0, 34, 2**63 - 1, -2**63 + 2]),
    "ratio": (T.FloatType(), "float", [-1.5, 0.0, float("inf"), float("nan")]),
    "score": (T.DoubleType(), "double", [0.1, 0.0, -1e300, float("nan")]),
    "price": decimals(9, 128, -1, 0, 127, -128, -129, 10**9 - 1),
    "fee": decimals(9, 1420, -32769),
    "wide": decimals(38, -1065, 10**38 - 1, 1 - 10**38),
    "day": (T.DateType(), logical("int", "date"), [-1, 0, -365, -366, 11_016, -719_162, 2_932_896]),
    "clock": (T.TimeType(), logical("long", "time-micros"), [DAY - 1, 0]),
    "local": (T.TimestampType(), logical("long", "local-timestamp-micros"), TIMES),
    "at": (T.TimestamptzType(), logical("long", "timestamp-micros"), TIMES),
    "text": (T.StringType(), "string", ["é日😀本語", "", "a/b=c %", "ab", "null", "x" * 300]),
    "id": (T.UUIDType(), logical("string", "uuid"), [UUID(int=2**127 + 5), UUID(int=1), UUID(int=2**128 - 1)]),
    "parent": (T.UUIDType(), logical("string", "uuid"), [UUID(int=2**100)]),
    "code": (T.FixedType(2), {"type": "fixed", "name": "code", "size": 2}, [b"\xff\0", b"ab"]),
    "blob": (T.BinaryType(), "bytes", [b"\xff\0\1\2", b"", b"a"]),
    "box": (T.StructType(T.NestedField(100, "born", T.DateType())),
            {"type": "record", "name": "box", "fields": [{"name": "born", "type": logical("int", "date")}]}, [{"born": -32}, None, {"born": 59}]),
}
TRANSFORMS = ["identity", "bucket[1000]", "truncate[3]", "year", "month", "day", "hour", "void"]
catalog = load_catalog("outside", uri=URI, token="fixed-token", **lake.KEYS)
catalog.create_namespace_if_not_exists("shop")


class Topic:
    """An Avro topic. Its rows have a number `n`, and some of the columns."""

    def __init__(self, name, columns):
        self.name = name
        self.rows = []
        kinds = {"n": (T.LongType(), "long")} | {column: COLUMNS[column] for column in columns}
        self.schema = Schema(*(T.NestedField(at, column, kind[0]) for at, (column, kind) in enumerate(kinds.items(), 1)))
        self.avro = {"type": "record", "name": "row", "fields": [{"name": column, "type": ["null", kind[1]], "default": None} for column, kind in kinds.items()]}
        run(f"topic create {name} --partitions 2")
        body = json.dumps({"schema": json.dumps(self.avro)}).encode()
        request = urllib.request.Request(f"{URL}/subjects/{name}-value/versions", body, {"content-type": "application/json"})
        self.header = struct.pack(">bi", 0, json.load(urllib.request.urlopen(request))["id"])

    def produce(self, rows):
        producer = Producer({"bootstrap.servers": KAFKA, "batch.num.messages": 100})
        for row in rows:
            self.rows.append(row | {"n": len(self.rows)})
            value = io.BytesIO()
            fastavro.schemaless_writer(value, self.avro, self.rows[-1])
            producer.produce(self.name, self.header + value.getvalue(), partition=len(self.rows) % 2)
        equal(producer.flush(120), 0)

    def table(self, name, *fields):
        spec = [PartitionField(self.schema.find_field(column).field_id, at, parse_transform(transform), column if transform == "identity" else f"1 {column}-é")
                for at, (transform, column) in enumerate(fields, 1000)]
        return catalog.create_table(("shop", name), self.schema, partition_spec=PartitionSpec(*spec))

    def sink(self, table, more="", verb="create --no-wait"):
        run(f"connector {verb} {table} --type iceberg --topic {self.name} --set url={URI} --set namespace=shop --set table={table} "
            f"--set bearer_token=fixed-token --set commit_ms=300 {more}")


def relay(before):
    """Returns the option for a way to S3 that calls `before` with the path of each request."""
    class Handler(http.server.BaseHTTPRequestHandler):
        def log_message(self, *_):
            pass

        def do_GET(self):
            body = self.rfile.read(int(self.headers.get("content-length", 0)))
            with turn:
                before(self.path)
            store = http.client.HTTPConnection(STORE.removeprefix("http://"))
            store.request(self.command, self.path, body, dict(self.headers))
            answer = store.getresponse()
            self.send_response_only(answer.status)
            for header in answer.getheaders():
                self.send_header(*header)
            self.end_headers()
            self.wfile.write(answer.read())

        do_PUT = do_HEAD = do_POST = do_DELETE = do_GET

    turn = threading.Lock()
    http.server.ThreadingHTTPServer.request_queue_size = 128
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"--set endpoint=http://127.0.0.1:{server.server_port}"


def wait(table):
    run(f"wait connector/{table.name()[1]} --timeout 600")
    table.refresh()


def value_of(row, column):
    for name in column.split("."):
        row = row and row.get(name)
    return row


def content(table, url):
    return io.BytesIO(table.io.new_input(url).open(seekable=False).read())


def wrong_values(table, rows):
    """Checks that each row is in one file. Yields each partition value that differs from pyiceberg's."""
    def form(value):
        return repr(value.bytes if isinstance(value, UUID) else value)

    numbers = []
    for task in table.scan().plan_files():
        for n in pq.ParquetFile(content(table, task.file.file_path)).read(["n"])["n"].to_pylist():
            numbers.append(n)
            for at, field in enumerate(table.specs()[task.file.spec_id].fields):
                column = table.schema().find_column_name(field.source_id)
                value = value_of(rows[n], column)
                expected = None if value is None else field.transform.transform(table.schema().find_type(column))(value)
                if form(task.file.partition[at]) != form(expected):
                    yield f"{field.transform}({column}) of {value!r} is {task.file.partition[at]!r}, expected {expected!r}"
    equal(sorted(numbers), list(range(len(rows))))


def literal(kind, value):
    start = datetime.datetime(1970, 1, 1)
    match kind:
        case T.DateType():
            value = start.date() + datetime.timedelta(value)
        case T.TimeType():
            value = (start + datetime.timedelta(microseconds=value)).time()
        case T.TimestampType() | T.TimestamptzType():
            value = start + datetime.timedelta(microseconds=value)
        case T.FixedType() | T.BinaryType():
            value = "".join(f"\\x{byte:02x}" for byte in value)
    return f"'{value}'"


def wrong_answers(table, rows, column, value):
    """Yields each reader that does not find the rows with this value."""
    quoted = '"' + column.replace(".", '"."') + '"'
    test = "IS NULL" if value is None else f"= {literal(table.schema().find_type(column), value)}"
    readers = {
        "DuckDB": lambda: lake.with_duckdb(ACCESS, sql=f'SELECT n FROM lake.shop."{table.name()[1]}" WHERE {quoted} {test}'),
        "pyiceberg": lambda: table.scan(IsNull(column) if value is None else EqualTo(column, value), ("n",)).to_arrow().to_pylist(),
    }
    if isinstance(value, UUID):
        # DuckDB computes other buckets than the specification, and pyiceberg compares a UUID with its bytes.
        readers.pop({"bucket": "DuckDB", "identity": "pyiceberg"}.get(table.name()[1]), None)
    expected = [n for n, row in enumerate(rows) if value_of(row, column) == value]
    for reader, read in readers.items():
        try:
            equal(sorted(row["n"] for row in read()), expected)
        except Exception as error:
            yield f"{reader}: {table.name()[1]} where {column} {test}: {error!r:.300}"


def kinds():
    # The compiled decoder rounds doubles to floats, also in the manifests of pyiceberg itself.
    avro_file.new_decoder = decoder.StreamingBinaryDecoder
    topic = Topic("kinds", COLUMNS)
    rows = [{column: values[n % len(values)] for column, (_, _, values) in COLUMNS.items()} for n in range(len(TIMES))]
    topic.produce(rows + [{}] + rows)
    faults = []
    for transform in TRANSFORMS:
        columns = [column.replace("box", "box.born") for column in COLUMNS]
        columns = [column for column in columns if parse_transform(transform).can_transform(topic.schema.find_type(column))]
        table = topic.table(transform.split("[")[0], *((transform, column) for column in columns))
        topic.sink(table.name()[1])
        wait(table)
        faults += wrong_values(table, topic.rows)
        for column in columns:
            faults += wrong_answers(table, topic.rows, column, value_of(rows[0], column))
        faults += wrong_answers(table, topic.rows, "at" if "at" in columns else "text", None)
        for manifest in table.current_snapshot().manifests(table.io):
            # fastavro refuses a type that is defined twice, as Java does.
            header = fastavro.reader(content(table, manifest.manifest_path)).metadata
            faults += [name for name in re.findall('"name":"(.*?)"', header["avro.schema"]) if not re.fullmatch(r"(?a)[A-Za-z_]\w*", name)]
            equal(json.loads(header["partition-spec"]), json.loads(table.spec().model_dump_json())["fields"])
            equal(Schema.model_validate_json(header["schema"]), table.schema())
    assert not faults, "\n".join(faults)
    limits()


def limits():
    lowest = {"small": -2**31, "large": -2**63, "price": Decimal("-9999999.99")}
    topic = Topic("limits", lowest)
    topic.produce([{"small": 1}] + [{column: value} for column, value in lowest.items()])
    table = topic.table("limits", *(("truncate[10]", column) for column in lowest))
    topic.sink("limits", "--on-error dead-letter")
    wait(table)
    equal(list(wrong_values(table, topic.rows[:1])), [])
    errors = [dict(record["headers"])["millstream.error"] for record in parsed(run("topic consume limits-dead-letters -o json"))]
    equal(sorted(re.search('field "(.*)" is so low', error)[1] for error in errors), sorted(lowest))
    topic.table("none", ("bucket[0]", "small"))
    try:
        refusal = topic.sink("none", verb="validate")
    except AssertionError as error:
        refusal = error
    assert "bucket[0](small); expected" in str(refusal), refusal


ORDERS = [{"text": "aé"[n % 2], "at": n % 3 * DAY + n, "small": n % 5} for n in range(2000)]


def check_orders(table):
    wait(table)
    equal(list(wrong_values(table, ORDERS)), [])
    equal([fault for pair in ORDERS[-1].items() for fault in wrong_answers(table, ORDERS, *pair)], [])


def kill():
    """Kills the node when it has uploaded some files of a commit."""
    def before(path):
        if len(topic.rows) > 1 and "/data/" in path:
            uploads.append(path)
            if len(uploads) == 3:
                produced.wait()
                os.kill(int(PID), signal.SIGKILL)
                killed.set()

    uploads = []
    produced, killed = threading.Event(), threading.Event()
    topic = Topic("orders", ORDERS[0])
    table = topic.table("orders", ("identity", "text"), ("day", "at"), ("bucket[4]", "small"))
    topic.produce(ORDERS[:1])
    topic.sink("orders", relay(before))
    wait(table)
    topic.produce(ORDERS[1:])
    produced.set()
    eventually(killed.is_set)
    assert 0 < int(table.refresh().current_snapshot().summary["total-records"]) < len(ORDERS)


def after_kill():
    run(f"connector create orders --type iceberg --topic orders --replace --set bearer_token=fixed-token --set endpoint={STORE}")
    check_orders(catalog.load_table("shop.orders"))
    changed_spec()


def changed_spec():
    """Another engine changes the table between the uploads of a commit and the commit."""
    def before(path):
        if path.endswith(".avro") and "/data/" in paths[-1] and changes:
            changes.pop()(catalog.load_table("shop.changing")).commit()
        paths.append(path)

    paths, changes = [""], []
    topic = Topic("changing", ORDERS[0])
    table = topic.table("changing")
    topic.sink("changing", relay(before))
    for change in [
        lambda it: it.update_spec().add_field("at", "month", "month"),
        lambda it: it.update_spec().remove_field("month").add_field("small", "truncate[3]", "low"),
        lambda it: it.update_spec().add_identity("text"),
        lambda it: it.update_spec().remove_field("low").remove_field("text"),
    ]:
        changes.append(change)
        old = {task.file.file_path for task in table.scan().plan_files()}
        topic.produce(ORDERS[len(topic.rows):][:500])
        wait(table)
        equal(changes, [])
        equal({task.file.spec_id for task in table.scan().plan_files() if task.file.file_path not in old}, {table.spec().spec_id})
    check_orders(table)


def scattered():
    def memory():
        with open(f"/proc/{PID}/status") as file:
            status = {name: int(size) for name, size in re.findall(r"(\w+):\s+(\d+) kB", file.read())}
        return (status["VmHWM"] - status["RssFile"]) >> 10

    def requests_after(numbers):
        topic.produce({"at": n * 1009 % 3653 * DAY} for n in numbers)
        wait(table)
        paths.clear()
        topic.produce([{"at": 0}])
        wait(table)
        return len(paths)

    paths = []
    topic = Topic("years", ["at"])
    table = topic.table("years", ("day", "at"))
    topic.sink("years", relay(paths.append))
    few = requests_after(range(20))
    before = memory()
    many = requests_after(range(20, 3653))
    growth = memory() - before
    print(f"requests: {few} with 20 files, {many} with 3,654; the memory grew by {growth} MiB", file=sys.stderr)
    assert 0 < many <= few + 2 and growth < 64
    equal(list(wrong_values(table, topic.rows)), [])
    equal(list(wrong_answers(table, topic.rows, "at", 1009 * DAY)), [])


globals()[CASE]()
