"""Crosses each maker of a table with each reader and writer, under random writes and kills.

PostgreSQL gets the same writes in a table for each maker, and must give the same rows and error codes.
`tests/table_model.rs` writes the seed, the paths and the databases to standard input.
"""

import collections
import contextlib
import json
import os
import subprocess
import sys
from random import Random

import psycopg
from kafka import KafkaProducer
from kafka.errors import InvalidRecordError
from node_process import Node, report

SETUP = json.loads(sys.stdin.readline())
IDS = range(1, 25)
COLUMNS = "id, team, amount, note"
DEFINITION = "(id bigint PRIMARY KEY, team bigint, amount bigint, note text)"
MASKED = "SELECT id, team, amount, '***' AS note FROM {} WHERE amount >= 30"
TOTALS = "SELECT team, count(*) AS n, sum(amount) AS amount FROM {} GROUP BY team"
MASK = """export function process(record, out) {
  if (record.value === null) return out.keep();
  const row = record.json();
  if (row.amount >= 30) out.json({ ...row, note: "***" });
}"""
# The topic of each maker, by the name of its table or view in PostgreSQL.
TOPICS = {
    "own": "own",
    "captured": "pg.public.captured",
    "mirrored": f"my.{SETUP['database']}.mirrored",
    "viewed": "viewed",
    "streamed": "streamed",
    "masked": "masked",
}

random = Random(SETUP["seed"])
counts = collections.Counter()
oracle = psycopg.connect(SETUP["postgres"], autocommit=True)
node = Node(SETUP["folder"], SETUP["addresses"], ["log.cleaner.backoff.ms=200", "offsets.topic.num.partitions=1"])


def start():
    node.start(SETUP["binary"])
    node.until("the node is ready", node.is_ready)
    return psycopg.connect(f"postgres://{node.postgres}/millstream", autocommit=True)


def mysql(statements):
    variables = os.environ | {"MYSQL_PWD": SETUP["mysql_password"]}
    subprocess.run(SETUP["mysql_client"], input=statements, text=True, env=variables, check=True)


def new_row():
    return random.choice(IDS), random.randrange(4), random.randrange(100), f"note {random.randrange(1000)}"


def common_statement(table):
    """Returns a write that means the same in all three databases."""
    key, other = random.sample(IDS, 2)
    return random.choice([
        f"INSERT INTO {table} VALUES {new_row()}",
        f"INSERT INTO {table} VALUES {new_row()}, {new_row()}",
        f"UPDATE {table} SET amount = {random.randrange(100)} WHERE id = {key}",
        f"UPDATE {table} SET amount = 99 - amount, team = 3 - team WHERE team = {random.randrange(4)}",
        f"UPDATE {table} SET id = {other} WHERE id = {key}",
        f"DELETE FROM {table} WHERE id = {key}",
        f"DELETE FROM {table} WHERE amount < {random.randrange(15)}",
    ])


def upsert(table, row):
    changes = "team = excluded.team, amount = excluded.amount, note = excluded.note"
    return f"INSERT INTO {table} VALUES {row} ON CONFLICT (id) DO UPDATE SET {changes}"


def outcome(connection, statement, rows=None):
    """Returns the number of rows that a statement has written, or its error code."""
    cursor = connection.cursor()
    try:
        if rows is None:
            return max(cursor.execute(statement).rowcount, 0)
        with cursor.copy(statement) as copy:
            for row in rows:
                copy.write_row(row)
        return cursor.rowcount
    except psycopg.Error as error:
        assert error.sqlstate, f"{statement}: {error}"
        return error.sqlstate


def on_both(statement, rows=None):
    found, expected = outcome(ours, statement, rows), outcome(oracle, statement, rows)
    assert found == expected, f"{statement} {rows or ''}: {found}, expected {expected}"
    counts[found if isinstance(found, str) else "written"] += 1


def write_sql():
    conflicts = [upsert("own", new_row()), f"INSERT INTO own VALUES {new_row()}, {new_row()} ON CONFLICT DO NOTHING"]
    on_both(random.choice([common_statement("own")] * 4 + conflicts))


def write_copy():
    on_both("COPY own FROM STDIN", [new_row() for _ in range(random.randrange(1, 3))])


def write_transaction():
    on_both("BEGIN")
    for _ in range(3):
        random.choice([write_sql, write_sql, write_copy])()
    on_both(random.choice(["COMMIT", "COMMIT", "ROLLBACK"]))


def send(topic, key, row):
    """Uses a new producer, because kafka-python repeats a refusal for all later records."""
    value = row and json.dumps(dict(zip(COLUMNS.split(", "), row, strict=True))).encode()
    with contextlib.closing(KafkaProducer(bootstrap_servers=node.kafka)) as producer:
        producer.send(topic, key=key and key.encode(), value=value).get(60)


def write_producer():
    row = new_row()
    if random.random() < 0.3:
        send("own", f'{{"id":{row[0]}}}', None)
        oracle.execute(f"DELETE FROM own WHERE id = {row[0]}")
    else:
        send("own", f'{{"id":{row[0]}}}', row)
        oracle.execute(upsert("own", row))


def write_captured():
    outcome(oracle, common_statement("captured"))


def write_mirrored():
    statement = common_statement("mirrored")
    if isinstance(outcome(oracle, statement), int):
        mysql(statement)


def refuse_wrong_writes(name, topic):
    """None of these writes may change the table, which the next check shows."""
    for row in oracle.execute(f"SELECT {COLUMNS} FROM {name} ORDER BY id LIMIT 1"):
        changed = (*row[:3], "wrong")
        code = outcome(ours, f'INSERT INTO "{topic}" ({COLUMNS}) VALUES {changed}')
        assert isinstance(code, str), f"{topic} has taken a key that exists"
        for key, value in [(f'{{"id": {row[0]}}}', changed), (f'{{"id": {row[0]}}}', None), ('{"id":999}', changed), (None, changed)]:
            try:
                send(topic, key, value)
            except InvalidRecordError:
                counts["refused keys"] += 1
            else:
                raise AssertionError(f"{topic} has taken {value} under the key {key}")


def make_tables():
    for name in ["own", "captured", "mirrored"]:
        oracle.execute(f"CREATE TABLE {name} {DEFINITION}")
    mysql(f"CREATE TABLE mirrored {DEFINITION}")
    ours.execute(f"CREATE TABLE own {DEFINITION} WITH (partitions = 3)")
    ours.execute("CREATE TABLE probes (round bigint, wanted bigint)")
    write_round()
    node.run(f"connector create pg --type postgres-cdc --set url={SETUP['postgres']} --set tables=captured")
    node.run(f"connector create my --type mysql-cdc --set url={SETUP['mysql']} --set tables=mirrored")
    node.run("wait")
    (node.folder / "mask.js").write_text(MASK)
    inputs = random.sample(["own", "captured", "mirrored"], 3)
    for name, source in zip(["viewed", "streamed", "masked"], inputs, strict=True):
        oracle.execute(f"CREATE VIEW {name} AS {MASKED.format(source)}")
    viewed, streamed, masked = (TOPICS[source] for source in inputs)
    ours.execute("CREATE MATERIALIZED VIEW viewed AS " + MASKED.format(f'"{viewed}"'))
    ours.execute("CREATE STREAM streamed AS " + MASKED.format(f'"{streamed}"'))
    node.run(f"function deploy masked {node.folder}/mask.js --input {masked} --to masked --same-schema")


def add_readers(name, topic):
    table = f'"{topic}"'
    ours.execute(f"CREATE MATERIALIZED VIEW {name}_totals AS {TOTALS.format(table)}")
    ours.execute(f"CREATE STREAM {name}_stream AS {MASKED.format(table)}")
    ours.execute(f"CREATE STREAM {name}_found AS SELECT p.round, {COLUMNS} FROM probes p JOIN {table} t ON t.id = p.wanted")
    node.run(f"function deploy {name}_function {node.folder}/mask.js --input {topic} --to {name}_function --same-schema")
    node.run(f"rule create {name}_rule --topic {topic} --to-topic {name}_rule --from earliest --pattern", '{"id": [{"exists": true}]}')
    node.run(f"connector create {name}_sink --type postgres --topic {topic} --set url={SETUP['postgres']} --set table={name}_sink")


def write_round():
    for _ in range(60):
        random.choice([write_sql, write_sql, write_copy, write_transaction, write_producer] + [write_captured, write_mirrored] * 2)()


def records(topic):
    return [json.loads(line) for line in node.run(f"topic consume {topic} -o json").splitlines()]


def as_row(value):
    value = json.loads(value) if isinstance(value, str) else value
    return tuple(value[column] for column in COLUMNS.split(", "))


def check(name, topic, number):
    table = f'"{topic}"'
    rows = f"SELECT {COLUMNS} FROM {{}}"
    by_key = f"{rows} WHERE id IN ({', '.join(map(str, random.sample(IDS, 6)))})"
    newest = f'SELECT DISTINCT ON (_key) *, _key FROM "{topic}$changes" ORDER BY _key, _offset DESC'
    for connection, query, expected in [
        (ours, rows.format(table), rows),
        (ours, rows.format(f"latest({table})"), rows),
        (ours, by_key.format(table), by_key),
        (ours, TOTALS.format(table), TOTALS),
        (ours, rows.format(f"({newest}) newest WHERE _op <> 'd'"), rows),
        (ours, f"SELECT * FROM {name}_totals", TOTALS),
        (ours, rows.format(f"{name}_stream"), MASKED),
        (ours, rows.format(f"{name}_function"), MASKED),
        (ours, rows.format(f"{name}_found WHERE round = {number}"), rows),
        (oracle, rows.format(f"{name}_sink"), rows),
    ]:
        found, right = sorted(connection.execute(query)), sorted(oracle.execute(expected.format(name)))
        assert found == right, f"round {number}, {query}:\n{found}, expected\n{right}"
        counts["rows compared"] += len(right)
    right = sorted(oracle.execute(rows.format(name)))
    consumed = {json.dumps(record["key"]): record["value"] for record in records(topic)}
    found = sorted(as_row(value) for value in consumed.values() if value)
    assert found == right, f"round {number}, a consumer of {topic}:\n{found}, expected\n{right}"
    missed = set(right) - {as_row(record["value"]) for record in records(f"{name}_rule") if record["value"]}
    assert not missed, f"round {number}: the rule on {topic} has missed {missed}"
    key = """SELECT a.attname::text FROM pg_index i JOIN pg_class c ON c.oid = i.indrelid
             JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = ANY(i.indkey) WHERE i.indisprimary AND c.relname = %s"""
    assert ours.execute(key, [topic]).fetchall() == [("id",)], f"the catalog lacks the key of {topic}"


try:
    ours = start()
    make_tables()
    for name, topic in TOPICS.items():
        add_readers(name, topic)
    for number in range(1, SETUP["rounds"] + 1):
        write_round()
        if number == 2 or random.random() < 0.3:
            node.kill()
            ours = start()
            counts["kills"] += 1
        node.run("wait --timeout 150")
        refuse_wrong_writes(*random.choice(list(TOPICS.items())))
        ours.execute("INSERT INTO probes VALUES " + ", ".join(str((number, key)) for key in IDS))
        node.run("wait --timeout 150")
        for name, topic in TOPICS.items():
            check(name, topic, number)
    assert counts["23505"], "no write has met an existing key"
    report(**counts)
finally:
    node.kill()
