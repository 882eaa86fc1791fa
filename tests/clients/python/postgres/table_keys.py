"""A table checks the keys of all writers but its maker. The oracle is the key that INSERT writes."""

import json
import os
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import confluent_kafka
import kafka
import psycopg
from client import Client, same
from kafka.errors import KafkaError

BROKER = os.environ["MILLSTREAM_KAFKA"]
TOPICS = f"http://{os.environ['MILLSTREAM_HTTP']}/v1/topics"
UUID = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"
# The type of a key, a literal of it, and another spelling of that value in JSON.
TYPES = [
    ("bigint", "7", "7.0"),
    ("text", "'é/'", r'"\u00e9\/"'),
    ("char(3)", "'a'", '"a"'),
    ("numeric(5,2)", "1.5", "1.5"),
    ("numeric", "1.5", "1.50"),
    ("float8", "100", "1e2"),
    ("uuid", f"'{UUID}'", f'"{UUID.upper()}"'),
    ("time", "'10:30'", '"10:30"'),
    ("timestamptz", "'2026-07-01 12:00Z'", '"2026-07-01T14:00:00+02:00"'),
    ("int[]", "'{1,2}'", "[1, 2]"),
    ("jsonb", """'{"a":1,"b":2}'""", '{"b":2,"a":1}'),
]
db = Client()
# With idempotence, this client ends at its first error of any kind.
producer = kafka.KafkaProducer(bootstrap_servers=BROKER, enable_idempotence=False)


def through_kafka(table, key, value, partition=None):
    """Returns the reason of a refusal, or None."""
    key, value = (text and text.encode() for text in (key, value))
    try:
        producer.send(table, key=key, value=value, partition=partition).get(60)
    except KafkaError as error:
        return str(error)
    return None


def through_http(table, key, value, partition=None):
    body = json.dumps({"records": [{"key": key, "value": value, "partition": partition}]})
    headers = {"content-type": "application/json"}
    try:
        urlopen(Request(f"{TOPICS}/{table}/records", body.encode(), headers)).close()
    except HTTPError as error:
        return " ".join(map(str, json.load(error).values()))
    return None


def refused(reason, words):
    assert reason is not None, f"a record without {words} was stored"
    assert words in reason, f"{reason}\nlacks {words}"


for index, (sql_type, literal, other) in enumerate(TYPES):
    table = f"t{index}"
    db.run(f"CREATE TABLE {table} (k {sql_type} PRIMARY KEY, n int) WITH (partitions = 3)")
    db.run(f"INSERT INTO {table} VALUES ({literal}, 0)")
    [(right, home)] = db.rows(f"SELECT _key, _partition FROM {table}")
    row = right[:-1] + ', "n": 1}'
    for write in (through_kafka, through_http):
        for wrong in (f'{{"k":{other}}}', right.replace(":", ": ", 1)):
            refused(write(table, wrong, row), f"expected {right}")
            refused(write(table, wrong, None), f"expected {right}")
        refused(write(table, None, row), f"expected {right}")
        refused(write(table, right, row, (home + 1) % 3), f"belongs in partition {home}")
        refused(write(table, right, None, (home + 2) % 3), f"belongs in partition {home}")
        same(write(table, right, f'{{"n": 2, "k": {other}}}'), None, sql_type)
        db.lists(f"SELECT n FROM {table}", [2])
        same(write(table, right, None), None, sql_type)
        db.lists(f"SELECT n FROM {table}", [])

db.run("CREATE TABLE lines (n int, line int, shop text, PRIMARY KEY (shop, line))")
RIGHT = '{"shop":"a","line":1}'
for write in (through_kafka, through_http):
    for wrong in ('{"line":1,"shop":"a"}', '{"shop":"a","line":2}', '{"shop":"a"}', "a", RIGHT + " "):
        refused(write("lines", wrong, '{"line":1,"shop":"a"}'), f"expected {RIGHT}")
    for row in ('{"shop":"a"}', '{"shop":"a","line":null}', '{"shop":"a","line":"1"}', "[", "1"):
        refused(write("lines", RIGHT, row), 'expected {"shop":…,"line":…}')
    for wrong in ("a", '{"shop":"a"}'):
        refused(write("lines", wrong, None), 'expected {"shop":…,"line":…}')
db.lists("SELECT n FROM lines", [])

# Compaction would replace a valid row by an invalid one.
db.run("CREATE TABLE typed (id int PRIMARY KEY, n int, s varchar(2), m int NOT NULL)")
for write in (through_kafka, through_http):
    same(write("typed", '{"id":1}', '{"id":1,"s":"ab","m":0}'), None)
    refused(write("typed", '{"id":1}', '{"id":1,"s":"abc","m":1}'), "too long for type varchar(2)")
    refused(write("typed", '{"id":1}', '{"id":1,"n":"x","m":1}'), "expected an integer")
    refused(write("typed", '{"id":1}', '{"id":1}'), "required")
db.gives("SELECT s, m FROM typed", [("ab", 0)])

# The default partitioner of librdkafka is not Kafka's. It gets only some keys right.
db.run("CREATE TABLE spread (id int PRIMARY KEY) WITH (partitions = 4)")
for settings in ({}, {"partitioner": "murmur2_random", "enable.idempotence": True}):
    other = confluent_kafka.Producer({"bootstrap.servers": BROKER, "linger.ms": 0, **settings})
    errors = []
    for key in (f'{{"id":{n}}}' for n in range(20)):
        other.produce("spread", key, key, on_delivery=lambda error, _, all_=errors: all_.append(error))
        other.flush()
    stored = sum(error is None for error in errors)
    assert stored == 20 if settings else 0 < stored < 20, errors
    db.lists("SELECT count(*) FROM spread", [stored])

# The idempotent producer goes on after a refusal.
[(home,)] = db.rows("SELECT _partition FROM spread WHERE id = 3")
errors = []
for key in ('{"id": 3}', '{"id":3}') * 3:
    other.produce("spread", key=key, partition=home, on_delivery=lambda error, _: errors.append(error))
    other.flush()
same([error and error.name() for error in errors], ["INVALID_RECORD", None] * 3)
db.lists("SELECT count(*) FROM spread", [19])

# COPY has the limits of INSERT.
db.run("CREATE TABLE short (s varchar(2), n numeric)")
for line, words in [("abc\t1", "too long"), ("a\t-1e-20", "too small"), ("a\t0.0000000000000000015", "too small")]:
    try:
        with db.connection.cursor().copy("COPY short FROM STDIN") as copy:
            copy.write(f"ab  \t1e-18\n{line}\n")
        reason = None
    except psycopg.DataError as error:
        reason = str(error)
    refused(reason, "row 2: ")
    refused(reason, words)
