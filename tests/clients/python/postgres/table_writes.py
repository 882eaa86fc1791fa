"""A table with a primary key beside Kafka's clients and the schema registry."""
import json
import os
from concurrent.futures import ThreadPoolExecutor, wait
from urllib.request import Request, urlopen

from client import Client, eventually, same
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewPartitions

KAFKA = {"bootstrap.servers": os.environ["MILLSTREAM_KAFKA"]}
VERSIONS = f"http://{os.environ['MILLSTREAM_HTTP']}/subjects/t-value/versions"
db = Client()
db.run("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t SELECT value, 0 FROM generate_series(1, 5)")

producer = Producer(KAFKA | {"transactional.id": "open"})
producer.init_transactions()
producer.begin_transaction()
producer.produce("t", key='{"id":6}', value='{"id":6,"n":0}')
producer.flush()
updates = ThreadPoolExecutor().submit(db.run, "UPDATE t SET n = n + 1;" * 3)
assert not wait([updates], timeout=1).done
producer.commit_transaction()
updates.result()
db.lists("SELECT n FROM t", [3] * 6)

# A serializer registers one more column, without Millstream's keywords.
schema = json.loads(json.load(urlopen(VERSIONS + "/latest"))["schema"])
schema = {name: value for name, value in schema.items() if not name.startswith("millstream.")}
schema["properties"]["at"] = {"type": ["string", "null"], "format": "date-time"}
body = json.dumps({"schemaType": "JSON", "schema": json.dumps(schema)})
urlopen(Request(VERSIONS, body.encode(), {"content-type": "application/json"}))
db.gives("SELECT * FROM t WHERE id = 1", [(1, 3, None)])

db.run("CREATE TABLE saved AS SELECT * FROM t; UPDATE t SET n = -1")
admin = AdminClient(KAFKA)
admin.create_partitions([NewPartitions("t", 7)])["t"].result()
eventually(lambda: len(admin.list_topics("t").topics["t"].partitions) == 7)
db.run("DELETE FROM t; INSERT INTO t SELECT * FROM saved")
db.lists("SELECT n FROM t", [3] * 6)
db.run("DELETE FROM t WHERE id > 1")
# Compaction removes a row only if its tombstone is in the same partition.
records = urlopen(f"http://{os.environ['MILLSTREAM_HTTP']}/v1/topics/t/records")
same({json.loads(line)["partition"] for line in records}, {0})

db.run("SET TIME ZONE 'Europe/Oslo'")
for value in ["TIMESTAMP '2026-07-01 00:00'", "DATE '2026-07-01'", "('2026-07-01 00:00')", "TIMESTAMPTZ '2026-06-30 22:00Z'"]:
    db.run(f"UPDATE t SET at = {value}; DELETE FROM t WHERE id = 2; INSERT INTO t SELECT 2, 0, {value}")
    db.lists("SELECT at = '2026-06-30T22:00:00Z' FROM t", [True, True])
