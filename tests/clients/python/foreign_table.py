"""The `iceberg` sink and a table of pyiceberg: `foreign_table.py S3_ENDPOINT CATALOG_URI`."""
import json
import subprocess
import sys
import tempfile
from decimal import Decimal

import pyarrow as pa
from pyiceberg.catalog import load_catalog
from pyiceberg.types import LongType

import lake
from command_line import BINARY, HTTP, equal, eventually, parsed, run

STORE, URI = sys.argv[1:3]
ACCESS = {"uri": URI, "token": "fixed-token", "s3": STORE}
NAME = ("shop", "orders")
SINK = f"orders --type iceberg --topic orders --on-error dead-letter --set url={URI} --set namespace=shop --set bearer_token=fixed-token --set commit_ms=20"
UUID = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"
COLUMNS = pa.schema([
    ("theirs", pa.string()), pa.field("id", pa.int32(), False), ("amount", pa.decimal128(10, 2)), ("ratio", pa.float32()),
    ("count", pa.int64()), ("wide", pa.decimal128(38, 9)), ("at", pa.timestamp("us", "UTC")), ("userid", pa.uuid()), ("code", pa.string()),
    ("box", pa.struct([pa.field("size", pa.int32(), False)])), ("sizes", pa.list_(pa.field("element", pa.int32(), False))),
    ("fees", pa.map_(pa.string(), pa.decimal128(4, 1))),
])
INTEGER, NUMBER, TEXT = ({"type": [name, "null"]} for name in ("integer", "number", "string"))
FIELDS = {
    "amount": NUMBER, "id": INTEGER, "ratio": NUMBER, "count": NUMBER, "wide": TEXT | {"millstream.type": "numeric"},
    "at": TEXT | {"format": "date-time"}, "userId": TEXT, "code": INTEGER, "box": {"type": "object", "properties": {"size": INTEGER}},
    "sizes": {"type": "array", "items": INTEGER}, "fees": {"type": "object", "additionalProperties": NUMBER},
    "added": NUMBER | {"millstream.decimal": [4, 2]},
}
MISFITS = [("id", None), ("id", 2**31), ("amount", 12.505), ("amount", 1e8), ("amount", 1e300), ("ratio", 16777217), ("ratio", 1e300),
           ("count", 1.5), ("count", 1e19), ("count", 2**53 + 1), ("wide", "0.0000000001"), ("wide", "NaN"), ("userId", "x"), ("box", {}),
           ("sizes", [1, None]), ("sizes", [1, 2**31]), ("fees", {"a": 1, "b": 0.25})]


def register(**changes):
    with tempfile.NamedTemporaryFile("w") as file:
        json.dump({"type": "object", "properties": {name: kind for name, kind in (FIELDS | changes).items() if kind}}, file)
        file.flush()
        run(f"schema register orders-value {file.name} --type json")


def printed(line):
    done = subprocess.run([BINARY, *line.split(), "--http", HTTP], capture_output=True, text=True)
    return done.returncode, done.stdout + done.stderr


def produce(*records):
    run("topic produce orders --raw", stdin="".join(json.dumps(record) + "\n" for record in records))


def check():
    run("wait connector/orders")
    equal(table.refresh().schema().fields[:len(COLUMNS)], columns)
    for read in (lake.with_pyiceberg, lake.with_duckdb):
        rows = sorted(lake.plain(read(ACCESS, NAME)), key=lambda row: row["id"])
        equal([{name: value for name, value in row.items() if value and name[0] != "_"} for row in rows], expected)


catalog = load_catalog("outside", uri=URI, token="fixed-token", **lake.KEYS)
catalog.create_namespace("shop")
table = catalog.create_table(NAME, COLUMNS)
table.append(pa.Table.from_pylist([{"theirs": "kept", "id": 1, "amount": Decimal("1.25"), "box": {"size": 1}}], COLUMNS))
columns = table.schema().fields
expected = [{"theirs": "kept", "id": 1, "amount": "1.25", "box": {"size": 1}}]
run("topic create orders --partitions 1")
subprocess.run(["curl", "-sfX", "PUT", f"http://{HTTP}/config", "--json", '{"compatibility": "NONE"}'], check=True, capture_output=True)

for name, kind in [("amount", TEXT), ("id", None), ("at", TEXT | {"format": "date-time-local"}), ("box", INTEGER)]:
    register(**{name: kind})
    code, text = printed(f"connector validate {SINK}")
    assert code and f'column "{name}"' in text, text
register()
run(f"connector validate {SINK}")
equal(table.refresh().schema().fields, columns)

same = {"id": 2, "ratio": 0.5, "count": 3.0, "box": {"size": 2}, "sizes": [1, 2]}
produce(same | {"amount": 12.5, "wide": "1e2", "at": "2026-01-31T12:00:00+02:00", "userId": UUID, "code": 7, "fees": {"a": 0.1}, "added": 1},
        *({"id": 9, name: value} for name, value in MISFITS), {"id": 3, "amount": -99999999.99})
expected += [same | {"amount": "12.50", "wide": "100.000000000", "at": "2026-01-31T10:00:00.000000Z", "userid": UUID, "code": "7",
                     "fees": {"a": "0.1"}, "added": "1.00"}, {"id": 3, "amount": "-99999999.99"}]
run(f"connector create {SINK}")
check()
errors = [dict(record["headers"])["millstream.error"] for record in parsed(run("topic consume orders-dead-letters -o json"))]
equal([error.split('field "')[1].split('"')[0].split(".")[0] for error in errors], [name.lower() for name, _ in MISFITS])
assert "12.505" in errors[2] and "decimal(10,2)" in errors[2], errors
assert "column code as text" in printed("connector describe orders -o json")[1]

# Only the sink's own column is promoted.
WIDER = NUMBER | {"millstream.decimal": [12, 2]}
register(added=WIDER, amount=WIDER)
produce({"id": 4, "added": 1e9, "amount": 1}, {"id": 9, "amount": 1e9})
expected.append({"id": 4, "added": "1000000000.00", "amount": "1.00"})
check()

# A type without a cast stops the sink before it changes the table, until the owner makes room.
before = table.schema()
register(added=TEXT, other=TEXT)
produce({"id": 2**31, "added": "text"})
eventually(lambda: "rename the column" in printed("connector describe orders -o json")[1])
equal(table.refresh().schema(), before)
table.update_schema().rename_column("added", "former").update_column("id", LongType()).commit()
columns = table.schema().fields[:len(COLUMNS)]
expected = [{name.replace("added", "former"): value for name, value in row.items()} for row in expected] + [{"id": 2**31, "added": "text"}]
run("connector restart orders")
check()

# Records without a schema wait, because they would leave the owner's columns null.
table = catalog.create_table(("shop", "early"), pa.schema([COLUMNS.field("amount")]))
EARLY = SINK.replace("orders", "early")
run("topic create early --partitions 1")
run("topic produce early", stdin='{"amount": 12.5}\n')
assert "waits for a schema" in printed(f"connector validate {EARLY}")[1]
run(f"connector create {EARLY} --no-wait")
eventually(lambda: "waits for a schema" in printed("connector describe early -o json")[1])
equal(table.refresh().schema().column_names, ["amount"])
run("schema infer early --register")
eventually(lambda: table.refresh().scan().to_arrow()["amount"].to_pylist() == [Decimal("12.50")])
