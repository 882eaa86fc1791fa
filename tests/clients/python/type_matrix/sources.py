"""A source writes the rows with another party's library, and returns its topic. A step copies a topic."""
import csv
import importlib
import io
import json
import sys

import confluent_kafka
import fastavro
import grpc_tools.protoc
import pyarrow as pa
import pyarrow.parquet

from command_line import KAFKA, run
from servers import FOLDER, SERVERS, create, millstream, mysql, postgres
from targets import Mysql, Postgres
from values import text_of


def capture(source, execute, literal, columns, rows):
    declared = ", ".join(f"{column.name} {column.declared[source]} NULL" for column in columns)
    execute(f"CREATE TABLE wide (id bigint PRIMARY KEY, note text, {declared})")

    def insert(rows):
        for row in rows:
            values = ("NULL" if row[column.name] is None else literal(column.kind, row[column.name]) for column in columns)
            execute(f"INSERT INTO wide VALUES ({row['id']}, 'note', {', '.join(values)})")

    # The snapshot reads one half, and the database's log has the other.
    insert(rows[::2])
    create("connector", source, {"type": f"{source}-cdc", "settings": {"url": SERVERS[source], "tables": ["wide"]}})
    run(f"wait connector/{source}")
    insert(rows[1::2])
    run(f"wait connector/{source}")


def from_postgres(columns, rows):
    postgres("CREATE TYPE level AS ENUM ('low', 'high')")
    capture("postgres", postgres, Postgres.literal, columns, rows)
    return "postgres.public.wide"


def from_mysql(columns, rows):
    capture("mysql", mysql, Mysql.literal, columns, rows)
    return "mysql.shop.wide"


def read_files(topic, kind, **settings):
    create("connector", topic, {"type": kind, "topics": [topic], "settings": settings})
    run(f"wait connector/{topic}")
    return topic


def from_csv(columns, rows):
    with open(FOLDER / "wide.csv", "w", newline="", encoding="utf-8") as file:
        writer = csv.writer(file)
        writer.writerow(["id", "note", *(column.name for column in columns)])
        for row in rows:
            cells = ("" if row[column.name] is None else text_of(column.kind, row[column.name]) for column in columns)
            writer.writerow([row["id"], "note", *cells])
    return read_files("csv", "file", path=file.name)


def from_parquet(columns, rows):
    arrays = {"id": [row["id"] for row in rows], "note": ["note"] * len(rows)}
    for column in columns:
        stored = {"uuid": lambda value: value.bytes, "json": json.dumps}.get(column.kind, lambda value: value)
        values = [None if row[column.name] is None else stored(row[column.name]) for row in rows]
        arrays[column.name] = pa.array(values, column.declared["parquet"])
    (FOLDER / "incoming").mkdir()
    pyarrow.parquet.write_table(pa.table(arrays), FOLDER / "incoming/wide.parquet", store_schema=False)
    return read_files("parquet", "object-store-source", url=f"file://{FOLDER}/incoming")


def produce(topic, schema_file, payloads):
    run(f"topic create {topic}")
    schema_id = json.loads(run(f"schema register {topic}-value -o json", schema_file))["id"]
    producer = confluent_kafka.Producer({"bootstrap.servers": KAFKA})
    for payload in payloads:
        producer.produce(topic, b"\0" + schema_id.to_bytes(4, "big") + payload)
    assert producer.flush(60) == 0
    return topic


def from_avro(columns, rows):
    fields = [{"name": column.name, "type": ["null", column.declared["avro"]]} for column in columns]
    schema = {"type": "record", "name": "Wide", "fields": [{"name": "id", "type": "long"}, {"name": "note", "type": "string"}, *fields]}
    (FOLDER / "wide.avsc").write_text(json.dumps(schema))

    def encoded(row):
        fastavro.schemaless_writer(buffer := io.BytesIO(), schema, row | {"note": "note"})
        return buffer.getvalue()

    return produce("avro", FOLDER / "wide.avsc", map(encoded, rows))


def from_protobuf(columns, rows):
    fields = "".join(f"optional {column.declared['protobuf']} {column.name} = {number};" for number, column in enumerate(columns, 3))
    (FOLDER / "wide.proto").write_text(f"""syntax = "proto3";
        import "google/protobuf/struct.proto";
        import "google/protobuf/timestamp.proto";
        message Wide {{
            enum Level {{ low = 0; high = 1; }}
            message Pair {{ string a = 1; int64 b = 2; }}
            int64 id = 1; string note = 2; {fields}
        }}""")
    assert grpc_tools.protoc.main(["protoc", f"-I{FOLDER}", f"-I{grpc_tools.__path__[0]}/_proto", f"--python_out={FOLDER}", "wide.proto"]) == 0
    sys.path.append(str(FOLDER))
    message = importlib.import_module("wide_pb2").Wide
    # The zero selects the file's first message.
    return produce("protobuf", FOLDER / "wide.proto", (b"\0" + message(note="note", **row).SerializeToString() for row in rows))


SOURCES = {"postgres": from_postgres, "mysql": from_mysql, "csv": from_csv, "parquet": from_parquet, "avro": from_avro, "protobuf": from_protobuf}
STEPS = ["none", "function", "stream", "view", "rule"]


def add_step(step, source, topic, columns):
    """Returns the topic that the step writes."""
    name = f"{source}_{step}"
    select = f"SELECT id, {', '.join(column.name for column in columns)} FROM"
    match step, source:
        case "function", _:
            # The function changes one field, because an unchanged record would keep its bytes.
            settings = json.dumps({"mode": "mask", "field": "note"})
            run(f"function deploy {name} --input {topic} --to {name} --same-schema --no-wait --settings", settings, SERVERS["function"])
        case "stream", _:
            millstream(f'CREATE STREAM {name} AS {select} "{topic}"')
        case "view", "postgres" | "mysql":
            millstream(f'CREATE MATERIALIZED VIEW {name} AS {select} latest("{topic}")')
        case "view", _:
            options = {"avro": "WITH (format = 'avro')"}.get(source, "WITH (key = 'id')")
            millstream(f'CREATE MATERIALIZED VIEW {name} {options} AS {select} "{topic}"')
        case "rule", _:
            run(f"rule create {name} --topic {topic} --to-topic {name} --same-schema --pattern", '{"note": ["note"]}')
    run(f"wait {step}/{name}")
    if step == "view":
        run(f"verify view/{name} --load 100")
    return name
