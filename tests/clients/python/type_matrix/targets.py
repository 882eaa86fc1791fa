"""The targets. Each copies one topic, and answers questions about it in its own query language."""
import collections
import datetime
import functools
import http.server
import json
import pathlib
import re
import subprocess
import sys
import threading

import requests

import lake
from columns import FIRST_EDGE
from command_line import URL, parsed, run
from servers import FOLDER, SERVERS, create, millstream, mysql, postgres
from values import NUMBERS, document, from_document, quoted, text_of


class Target:
    """`read` returns the rows, and sets `types`: the target's type of each column."""
    server = "sql"
    has_queries = True
    # The kinds of columns that the target's query language cannot compare.
    opaque = ()

    def __init__(self, label, source, step, topic, is_compacted):
        self.label, self.source, self.topic, self.is_compacted = label, source, topic, is_compacted
        self.step, self.name = step, f"{source}_{step}_{label}"

    def sink(self, kind, **settings):
        policy = {"on_error": "dead-letter", "dead_letter_topic": f"{self.name}.refused"}
        create("connector", self.name, {"type": kind, "topics": [self.topic], "settings": settings} | policy)

    def wait(self):
        run(f"wait connector/{self.name}")

    @functools.cached_property
    def warnings(self):
        return json.loads(run(f"connector describe {self.name} -o json")).get("warnings", [])

    @functools.cached_property
    def refusals(self):
        return [json.dumps(record["headers"]) for record in parsed(run(f"topic consume {self.name}.refused -o json"))]

    def value(self, column, found):
        return found

    def verify(self):
        """Requires that `millstream verify` finds every row equal, where it can check."""
        if self.label in ("postgres", "mysql") and self.is_compacted:
            run(f"verify connector/{self.name} --load 100")


class SqlTarget(Target):
    @property
    def table(self):
        return self.name

    def selected(self, column):
        return column.name

    def read(self, columns):
        self.types = self.column_types()
        names = ["id", *(column.name for column in columns)]
        return [dict(zip(names, row)) for row in self.query(f"SELECT id, {', '.join(map(self.selected, columns))} FROM {self.table}")]

    def column_types(self):
        """Returns the types with PostgreSQL's short names for those of times."""
        rows = self.query(self.describe())
        return {name: kind.lower().replace(" with time zone", "tz").replace(" without time zone", "") for name, kind, *_ in rows}

    def describe(self):
        return f"DESCRIBE {self.table}"

    def ids(self, condition, order="id"):
        return [int(id) for id, in self.query(f"SELECT id FROM {self.table} WHERE id < {FIRST_EDGE} AND {condition} ORDER BY {order}")]

    def descending(self, column):
        return self.ids(f"{column.name} IS NOT NULL", f"{column.name} DESC")

    def compared(self, column, operator, value):
        return self.ids(f"{column.name} {operator} {self.literal(column.kind, value)}")

    def maximum(self, column, last_id):
        return self.value(column, self.query(f"SELECT max({column.name}) FROM {self.table} WHERE id <= {last_id}")[0][0])

    def with_member(self, column, text):
        return self.ids(f"{self.member(column)} = '{text}'")

    def member(self, column):
        return f"({column.name} ->> 'a')"

    @staticmethod
    def literal(kind, value):
        return text_of(kind, value) if kind in (*NUMBERS, "boolean") else quoted(text_of(kind, value))


class Postgres(SqlTarget):
    def start(self):
        self.sink("postgres", url=SERVERS["postgres"], table=self.name, connections=1)

    def query(self, statement):
        return postgres(statement).fetchall()

    def describe(self):
        return f"SELECT attname, format_type(atttypid, atttypmod) FROM pg_attribute WHERE attrelid = '{self.name}'::regclass"

    @staticmethod
    def literal(kind, value):
        if kind == "bytes":
            return f"'\\x{value.hex()}'::bytea"
        if kind == "array":
            return f"ARRAY{value}::bigint[]"
        text = SqlTarget.literal(kind, value)
        return quoted(text) if text in ("NaN", "-Infinity") else text


class Millstream(SqlTarget):
    literal = staticmethod(Postgres.literal)
    warnings = refusals = ()

    @property
    def table(self):
        return f'"{self.topic}"'

    def start(self):
        pass

    wait = start

    def query(self, statement):
        return millstream(statement).fetchall()

    def column_types(self):
        return {column.name: column.type_display for column in millstream(f"SELECT * FROM {self.table} LIMIT 0").description}


class Mysql(SqlTarget):
    query = staticmethod(mysql)

    def start(self):
        self.sink("mysql", url=SERVERS["mysql"], table=self.name, connections=1)

    def selected(self, column):
        return f"hex({column.name})" if column.kind == "bytes" or self.types[column.name] == "bit(1)" else column.name

    def member(self, column):
        return f"json_value({column.name}, '$.a')"

    def value(self, column, found):
        if found is not None and column.kind == "bytes":
            return bytes.fromhex(found)
        return f"{found}Z" if found and column.kind == "timestamptz" else found

    @staticmethod
    def literal(kind, value):
        if kind == "bytes":
            return f"x'{value.hex()}'"
        if kind == "timestamptz":
            return f"'{value.replace(tzinfo=None)}'"
        return SqlTarget.literal(kind, value).replace("\\", "\\\\")


class ClickHouse(SqlTarget):
    server = "clickhouse"

    @property
    def table(self):
        return f"{self.name} FINAL"

    def start(self):
        self.sink("clickhouse", table=self.name, **SERVERS["clickhouse"])

    def query(self, statement):
        options = {"database": "main", "default_format": "JSONCompact", "output_format_json_quote_denormals": 1,
                   "output_format_json_quote_64bit_integers": 0}
        answer = requests.post(SERVERS["clickhouse"]["url"], statement.encode(), params=options)
        assert answer.ok, answer.text
        return document(answer.content)["data"]

    def column_types(self):
        return {name: re.sub(r"^Nullable\((.*)\)$", r"\1", kind) for name, kind, *_ in self.query(f"DESCRIBE {self.name}")}

    def member(self, column):
        return f"JSONExtractString({column.name}, 'a')"

    selected = Mysql.selected
    value = Mysql.value
    literal = staticmethod(Mysql.literal)


class DuckDb(SqlTarget):
    """Queries a copy of the files, which has their types."""

    def query(self, statement):
        return lake.shared_duckdb().execute(statement).fetchall()

    def member(self, column):
        return f"{column.name}.a" if column.kind == "struct" else super().member(column)

    def value(self, column, found):
        is_micros = column.kind == "time" and isinstance(found, int)
        return (datetime.datetime.min + datetime.timedelta(microseconds=found)).time() if is_micros else found

    def literal(self, kind, value):
        if kind == "time" and self.types["c_time"] == "bigint":
            return f"epoch_us(TIME '{value}')"
        return f"from_hex('{value.hex()}')" if kind == "bytes" else SqlTarget.literal(kind, value)


class Table(DuckDb):
    refusals = ()

    def start(self):
        self.label = "upsert-table" if self.is_compacted else "append-table"
        run(f"topic alter {self.topic} --config lake.enable=true")

    def wait(self):
        run(f"lake commit {self.topic}")
        lake.with_duckdb({"uri": f"{URL}/iceberg"}, sql=f'CREATE TABLE {self.name} AS FROM lake.public."{self.topic}"')

    @functools.cached_property
    def warnings(self):
        status = json.loads(run(f"lake status {self.topic} -o json"))
        return status["warnings"] + status["notices"]


class Parquet(DuckDb):
    def start(self):
        (FOLDER / self.name).mkdir()
        self.sink("object-store", url=f"file://{FOLDER / self.name}", roll_ms=100)

    def wait(self):
        super().wait()
        self.query(f"CREATE TABLE {self.name} AS FROM '{FOLDER / self.name}/**/*.parquet'")


class Iceberg(DuckDb):
    server = "s3"

    @staticmethod
    @functools.cache
    def catalog():
        """Returns the URL, and the process, which ends with this one."""
        script = pathlib.Path(lake.__file__).with_name("rest_catalog.py")
        process = subprocess.Popen([sys.executable, script, SERVERS["s3"]], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        return json.loads(process.stdout.readline())["uri"], process

    def start(self):
        self.sink("iceberg", url=self.catalog()[0], namespace="matrix", table=self.name, bearer_token="fixed-token", commit_ms=100)

    def wait(self):
        super().wait()
        catalog = {"uri": self.catalog()[0], "token": "fixed-token", "s3": SERVERS["s3"]}
        lake.with_duckdb(catalog, sql=f"CREATE TABLE {self.name} AS FROM lake.matrix.{self.name}")


class Documents(Target):
    has_queries = False

    def read(self, columns):
        rows = self.documents()
        names = {bool: "boolean", str: "string", list: "array", dict: "object"}
        self.types = {name: names.get(type(value), "number") for row in rows if row["id"] == 2 for name, value in row.items()}
        return rows

    def value(self, column, found):
        return from_document(column.kind, found)


class Redis(Documents):
    server = "redis"

    def start(self):
        self.sink("redis", url=SERVERS["redis"], prefix=f"{self.name}:")

    def documents(self):
        script = "return redis.call('MGET', unpack(redis.call('KEYS', ARGV[1])))"
        lines = subprocess.check_output(["redis-cli", "-u", SERVERS["redis"], "--raw", "EVAL", script, "0", f"{self.name}:*"])
        return [] if lines.startswith(b"ERR") else [document(line) for line in lines.splitlines()]


class Receiver(http.server.BaseHTTPRequestHandler):
    bodies = collections.defaultdict(list)

    def do_POST(self):
        self.bodies[self.path].append(self.rfile.read(int(self.headers["content-length"])))
        self.do_OPTIONS()

    def do_OPTIONS(self):
        self.send_response_only(204)
        self.end_headers()


class Http(Documents):
    @staticmethod
    @functools.cache
    def url():
        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        return f"http://127.0.0.1:{server.server_port}"

    def start(self):
        self.sink("http-sink", url=f"{self.url()}/{self.name}")

    def documents(self):
        return [row for body in Receiver.bodies[f"/{self.name}"] for row in document(body)]

    def value(self, column, found):
        # The receiver gets the record, in which a JSON column can be the text of its document.
        return found if column.kind == "json" and self.types[column.name] == "string" else super().value(column, found)


class Search(Documents):
    server = "search"
    has_queries = True
    opaque = ("bytes",)

    def start(self):
        self.sink("search", url=SERVERS["search"], index=self.name)

    def call(self, path, **body):
        answer = requests.get(f"{SERVERS['search']}/{self.name}/{path}", json=body or None)
        assert answer.ok, answer.text
        return document(answer.content)

    def read(self, columns):
        self.call("_refresh")
        fields = self.call("_mapping")[self.name]["mappings"]["properties"]
        self.types = {name: field.get("type", "object") for name, field in fields.items()}
        return [hit["_source"] for hit in self.call("_search", size=1000)["hits"]["hits"]]

    def field(self, column):
        return f"{column.name}.keyword" if self.types[column.name] == "text" else column.name

    def ids(self, condition, order="id"):
        query = {"bool": {"filter": [{"range": {"id": {"lt": FIRST_EDGE}}}, condition]}}
        return [hit["_source"]["id"] for hit in self.call("_search", query=query, sort=[order])["hits"]["hits"]]

    def descending(self, column):
        return self.ids({"exists": {"field": column.name}}, {self.field(column): "desc"})

    def compared(self, column, operator, value):
        text = value.isoformat() if column.kind == "timestamp" else text_of(column.kind, value)
        return self.ids({"term": {self.field(column): text}} if operator == "=" else {"range": {self.field(column): {"gt": text}}})

    def maximum(self, column, last_id):
        query = {"range": {"id": {"lte": last_id}}}
        if column.kind in NUMBERS:
            return self.call("_search", query=query, aggs={"max": {"max": {"field": column.name}}})["aggregations"]["max"]["value"]
        return self.call("_search", query=query, sort=[{self.field(column): "desc"}])["hits"]["hits"][0]["_source"][column.name]

    def with_member(self, column, text):
        return self.ids({"term": {f"{column.name}.a": text}})


TARGETS = {"sql": Millstream, "postgres": Postgres, "iceberg": Iceberg, "mysql": Mysql, "parquet": Parquet, "table": Table,
           "redis": Redis, "http": Http, "clickhouse": ClickHouse, "search": Search}
