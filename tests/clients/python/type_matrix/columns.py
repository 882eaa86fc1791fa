"""The columns of the wide row, and the limits of the targets.

Row 0 is null in every column. The next rows have each column's `values`, which ascend although their texts do not, and
which every target can store. An edge is a value that some target cannot store. It has a row of its own, so that its
refusal hides no other value.
"""
import dataclasses
import datetime
import decimal
import itertools
import math
import uuid

import pyarrow as pa

decimal.getcontext().prec = 200
FIRST_EDGE = 100
edge_ids = itertools.count(FIRST_EDGE)


@dataclasses.dataclass
class Edge:
    name: str
    value: object
    not_from: str = ""
    id: int = dataclasses.field(default_factory=lambda: next(edge_ids))


class Column:
    """`kind` decides how values are written and compared. `declared` has the type in each source that has one."""

    def __init__(self, label, kind, values, *edges, **declared):
        self.label, self.name, self.kind, self.declared = label, f"c_{label}", kind, declared
        self.values = dict(enumerate(values, 1))
        self.all_edges = edges

    def edges(self, source):
        return [edge for edge in self.all_edges if source not in edge.not_from.split()]


def each(parse, texts):
    return [parse(text) for text in texts.split()]


def integers(bits):
    return [-2 ** (bits - 1), 9, 20, 100, 2 ** (bits - 1) - 1]


def logical(base, name, **more):
    return {"type": base, "logicalType": name, **more}


exact, day, moment = decimal.Decimal, datetime.date.fromisoformat, datetime.datetime.fromisoformat
MOMENTS = "1970-01-02T00:00:00 2024-03-31T02:30:00 2024-03-31T02:30:00.5 2024-03-31T10:00:00.123456 2038-01-01T00:00:00"
DIGITS_38 = "9" * 28 + "." + "9" * 10

COLUMNS = [
    Column("boolean", "boolean", [False, True],
           postgres="boolean", mysql="bit(1)", csv="true", parquet=pa.bool_(), avro="boolean", protobuf="bool"),
    Column("smallint", "integer", integers(16), postgres="smallint", mysql="smallint", parquet=pa.int16()),
    Column("integer", "integer", integers(32), postgres="integer", mysql="int", parquet=pa.int32(), avro="int", protobuf="int32"),
    Column("bigint", "integer", integers(64),
           postgres="bigint", mysql="bigint", csv="20", parquet=pa.int64(), avro="long", protobuf="int64"),
    Column("unsigned", "integer", [0, 9, 20, 100, 2 ** 63 - 1], Edge("largest", 2 ** 64 - 1),
           mysql="bigint unsigned", parquet=pa.uint64(), protobuf="uint64"),
    Column("real", "real", [-3.4e38, 9.1, 20.0, 100.0, 3.4e38], Edge("nan", math.nan, "mysql"),
           postgres="real", mysql="float", parquet=pa.float32(), avro="float", protobuf="float"),
    Column("double", "double", [-1.7976931348623157e308, 0.1 + 0.2, 20.0, 100.0, 1.7976931348623157e308],
           Edge("nan", math.nan, "mysql"), Edge("infinity", -math.inf, "mysql"),
           postgres="double precision", mysql="double", parquet=pa.float64(), avro="double", protobuf="double"),
    Column("price", "decimal", each(exact, "-9999999999.99 9.50 20.00 100.00 9999999999.99"),
           postgres="numeric(12,2)", mysql="decimal(12,2)", csv="9.50", parquet=pa.decimal128(12, 2),
           avro=logical("bytes", "decimal", precision=12, scale=2)),
    Column("decimal38", "decimal", each(exact, f"-{DIGITS_38} 9.5 20 100 {DIGITS_38}"),
           postgres="numeric(38,10)", mysql="decimal(38,10)", parquet=pa.decimal128(38, 10),
           avro=logical("bytes", "decimal", precision=38, scale=10)),
    Column("decimal50", "decimal", each(exact, "-3000 9.5 20 100 12345678901234567890.12345"), Edge("huge", exact("9" * 45)),
           postgres="numeric(50,5)", mysql="decimal(50,5)"),
    Column("numeric", "decimal", each(exact, "-3000 9.5 20 100 12345678901234567890.123456789"),
           Edge("huge", exact("9" * 60)), Edge("fine", exact("0." + "3" * 40)), Edge("nan", exact("NaN")), postgres="numeric"),
    Column("text", "text", [' a "b", \\ \'c\'', "2024-01-31", "null", "true", "é\n😀"], Edge("empty", "", "csv"),
           postgres="text", mysql="text", csv="Ada", parquet=pa.string(), avro="string", protobuf="string"),
    Column("zip", "text", ["01001", "100", "20", "35004", "9.50"], postgres="varchar(5)", mysql="varchar(5)", csv="01001"),
    Column("enum", "enum", ["low", "high"], postgres="level", mysql="enum('low','high')",
           avro={"type": "enum", "name": "Level", "symbols": ["low", "high"]}, protobuf="Level"),
    Column("uuid", "uuid", [uuid.UUID(int=0), uuid.UUID("a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"), uuid.UUID(int=2 ** 128 - 1)],
           postgres="uuid", mysql="uuid", parquet=pa.uuid(), avro=logical("string", "uuid")),
    Column("bytes", "bytes", [b"\0", b"abcd", b"\xd0\0\\", b"\xff\xfe"], Edge("empty", b""),
           postgres="bytea", mysql="blob", parquet=pa.binary(), avro="bytes", protobuf="bytes"),
    Column("date", "date", each(day, "1900-01-01 1969-12-31 1970-01-10 2024-02-29 2299-12-31"),
           Edge("first", day("1000-01-01")), Edge("last", day("9999-12-31")),
           postgres="date", mysql="date", csv="2024-02-29", parquet=pa.date32(), avro=logical("int", "date")),
    Column("time", "time", each(datetime.time.fromisoformat, "00:00:00 02:30:00 02:30:00.5 10:00:00 23:59:59.999999"),
           postgres="time", mysql="time(6)", parquet=pa.time64("us"), avro=logical("long", "time-micros")),
    Column("timestamp", "timestamp", each(moment, MOMENTS),
           Edge("first", moment("1000-01-01T00:00:00")), Edge("last", moment("9999-12-31T23:59:59.999999")),
           postgres="timestamp", mysql="datetime(6)", csv="2024-03-31 02:30:00", parquet=pa.timestamp("us"),
           avro=logical("long", "local-timestamp-micros")),
    Column("timestamptz", "timestamptz", each(lambda text: moment(f"{text}Z"), MOMENTS),
           Edge("first", moment("1000-01-01T00:00:00Z"), "mysql"), Edge("last", moment("9999-12-31T12:00:00Z"), "mysql"),
           postgres="timestamptz", mysql="timestamp(6)", csv="2024-03-31T04:30:00+02:00", parquet=pa.timestamp("us", "UTC"),
           avro=logical("long", "timestamp-micros"), protobuf="google.protobuf.Timestamp"),
    Column("json", "json", [{"a": "x", "b": 1}, {"a": "y", "b": {"c": [1, None]}}, {"b": "z"}],
           Edge("scalar", "12", "protobuf"), Edge("array", [1, {"a": 2}], "protobuf"),
           postgres="jsonb", parquet=pa.json_(), protobuf="google.protobuf.Struct"),
    Column("array", "array", [[9], [20, 100], [2 ** 63 - 1]], Edge("empty", []),
           postgres="bigint[]", parquet=pa.list_(pa.int64()), avro={"type": "array", "items": "long"}),
    Column("struct", "struct", [{"a": "x", "b": 9}, {"a": "y", "b": 2 ** 63 - 1}],
           parquet=pa.struct({"a": pa.string(), "b": pa.int64()}), protobuf="Pair",
           avro={"type": "record", "name": "Pair", "fields": [{"name": "a", "type": "string"}, {"name": "b", "type": "long"}]}),
]


@dataclasses.dataclass
class Limit:
    """A target's limit for some columns or edges. Its message must name the column, and match `text`.

    `effect` is "refused" (the record is a dead letter), "unordered" (a query fails), or comes with a warning: "wrapped",
    or "text" (the values are exact, but compare as text). `SOURCE/` before a cell limits it to that source.
    """
    targets: str
    cells: str
    effect: str
    text: str
    reason: str


LIMITS = [
    Limit("sql", "mysql/uuid", "unordered", "convert it first",
          "Some [types that travel as text](capturing-tables.md#types-that-travel-as-text) have no order or no `max`."),
    Limit("mysql", "real:nan double:nan double:infinity numeric:nan", "refused", "NaN|Infinity", "MySQL has no NaN and no infinity."),
    Limit("mysql", "numeric:huge", "refused", "range", "`decimal(65,30)` has 35 digits before the point."),
    Limit("mysql", "numeric:fine", "refused", "round", "`decimal(65,30)` has 30 digits after the point."),
    Limit("clickhouse", "numeric:huge numeric:nan", "refused", "9999|NaN", "`Decimal(76,20)` has 56 digits before the point, and no NaN."),
    Limit("clickhouse", "numeric:fine", "refused", "round", "`Decimal(76,20)` has 20 digits after the point."),
    Limit("iceberg", "numeric:huge numeric:nan decimal50:huge", "refused", "9999|NaN", "A decimal has 38 digits, and no NaN."),
    Limit("iceberg", "numeric:fine", "refused", "exactly", "`decimal(38,9)` has 9 digits after the point."),
    Limit("upsert-table", "numeric decimal50", "text", "text",
          "The column is `decimal(38,9)` or `decimal(38,20)` while all values fit, and then text, as in the tables above."),
    Limit("append-table", "numeric decimal50", "text", "text", "Millstream's SQL reads these files, and needs all digits."),
    Limit("parquet", "numeric decimal50", "text", "text", "An archive keeps all digits, and most readers' decimals have 38."),
    Limit("search", "real:nan double:nan double:infinity numeric:nan", "refused", "NaN|Infinity", "An index has no NaN and no infinity."),
    Limit("search", "unsigned:largest", "refused", "range|parse", "A `long` has 64 bits with a sign."),
    Limit("search", "json:scalar json:array", "wrapped", "is no object", "`flat_object` takes only objects."),
]


def limit_of(target, cell):
    names = {cell, f"{target.source}/{cell}"}
    return next((limit for limit in LIMITS if target.label in limit.targets.split() and names & set(limit.cells.split())), None)


def rows_of(source, columns):
    nulls = {column.name: None for column in columns}
    rows = [{"id": id} | {column.name: column.values.get(id) for column in columns} for id in range(6)]
    return rows + [{"id": edge.id} | nulls | {column.name: edge.value} for column in columns for edge in column.edges(source)]
