"""Clients of the tests in tests/backup.

In a disaster, transaction number n writes n to each partition of `ledger`, sets the key n of the
compacted topic `keys`, deletes the key n - 2, adds departures for the demo's pipeline, and commits
the offset n + 1. So the number of committed transactions determines the whole restored state.
"""

import csv
import itertools
import json
import os
import pathlib
import random
import signal
import sys
import threading
import time

import requests
import zstandard
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

ROOT = pathlib.Path(__file__).resolve().parents[3]
FLIGHTS = ROOT / "examples/flights"
DEPARTURES_EACH = 20
LIVE_KEYS = 2
VIEW = """SELECT a.name, count(*) AS delays, max(d.dep_delay) AS longest
          FROM long_delays d JOIN latest(airlines) a ON a._key = d.carrier GROUP BY a.name"""
KINDS = ["functions", "streams", "rules", "connectors"]


def call(http, method, path, body=None, **options):
    response = requests.request(method, f"http://{http}{path}", json=body, auth=("root", "root-password"), **options)
    assert response.ok, f"{method} {path}: {response.text}"
    return [json.loads(line) for line in response.text.splitlines()] if path == "/v1/sql" else json.loads(response.text or "null")


def sql(http, query):
    return call(http, "POST", "/v1/sql", {"query": query, "format": "json"})


def count(http, source):
    return sql(http, f"SELECT count(_value) AS n FROM {source}")[0]["n"]


def until_equal(what, pair):
    deadline = time.monotonic() + 300
    while (found := pair())[0] != found[1]:
        assert time.monotonic() < deadline, f"{what}: {found}"
        time.sleep(0.2)


def read(kafka, topic, partitions=1):
    """Returns the committed records."""
    consumer = Consumer({"bootstrap.servers": kafka, "group.id": "reader", "enable.auto.commit": False, "enable.partition.eof": True, "fetch.wait.max.ms": 20})
    consumer.assign([TopicPartition(topic, index, -2) for index in range(partitions)])
    records, ended = [], set()
    while len(ended) < partitions:
        message = consumer.poll(60)
        assert message is not None, f"{topic} has no end"
        if message.error():
            assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
            ended.add(message.partition())
        else:
            records.append(message)
    consumer.close()
    return records


def transactional(kafka, name):
    producer = Producer({"bootstrap.servers": kafka, "transactional.id": name, "linger.ms": 1})
    producer.init_transactions(60)
    return producer


def create_bucket(address):
    import boto3  # Slow to load, and only MinIO needs it.

    keys = {"aws_access_key_id": "test", "aws_secret_access_key": "not-to-be-logged"}
    boto3.client("s3", "us-east-1", endpoint_url=f"http://{address}", **keys).create_bucket(Bucket="cold")


def write_idempotently(kafka, topic):
    """Four producers write one record each. The last record does not fit into a segment of 1 MiB."""
    for _ in range(4):
        producer = Producer({"bootstrap.servers": kafka, "enable.idempotence": True})
        producer.produce(topic, b"x" * 300_000)
        assert producer.flush(60) == 0


def abort_across_segments(kafka, http):
    """The segment of `by-size` is closed by its size, and that of `by-hand` by `tier offload`."""
    producer = transactional(kafka, "across")
    producer.begin_transaction()
    for topic in ["by-hand"] + 4 * ["by-size"]:
        producer.produce(topic, b"x" * 300_000)
        producer.flush(60)
    call(http, "POST", "/v1/tier/offload", {"topic": "by-hand"})
    producer.abort_transaction(60)


def committed_sizes(kafka, topic):
    return [len(record.value()) for record in read(kafka, topic)]


def deploy(kafka, http):
    """Creates the pipeline of the demo, a function with state, and a user."""
    post = lambda path, body: call(http, "POST", path, body)
    cold = {"remote.storage.enable": "true", "segment.ms": "700", "local.retention.ms": "1"}
    compacted = {"cleanup.policy": "compact", "segment.ms": "200", "delete.retention.ms": "0", "min.cleanable.dirty.ratio": "0"}
    topics = [("ledger", 3, cold), ("keys", 1, compacted), ("departures", 3, {}), ("flights", 2, {})]
    for name, partitions, configs in topics + [(name, 1, {}) for name in ["cancelled", "alerts", "airlines", "counts", "long_delays"]]:
        post("/v1/topics", {"name": name, "partitions": partitions, "configs": {"retention.ms": "-1", **configs}})
    for topic in ["flights", "cancelled", "airlines"]:
        post(f"/subjects/{topic}-value/versions", {"schemaType": "JSON", "schema": (FLIGHTS / f"schemas/{topic}-value.json").read_text()})
    for name, guest, spec in [
        ("enrich", FLIGHTS / "flights-enrich/flights-enrich.wasm", {"inputs": ["departures"], "outputs": ["flights", "cancelled"]}),
        ("count", ROOT / "tests/guests/conformance-js/src/index.js",
         {"inputs": ["ledger"], "outputs": ["counts"], "state": {}, "settings": {"mode": "count"}}),
    ]:
        uploaded = call(http, "PUT", "/v1/components", data=guest.read_bytes(), headers={"content-type": "application/wasm"})
        post("/v1/functions", {"name": name, "spec": {"component": uploaded["hash"], **spec}})
    source = {"path": str(FLIGHTS / "data/airlines.csv.zst"), "key": "carrier"}
    post("/v1/connectors", {"name": "airlines", "type": "file", "topics": ["airlines"], "settings": source})
    post("/v1/streams", {"sql": "CREATE STREAM long_delays AS SELECT carrier, dep_delay FROM flights WHERE dep_delay > 0"})
    until_equal("the stream has a schema", lambda: ("long_delays-value" in call(http, "GET", "/subjects"), True))
    post("/v1/streams", {"sql": f"CREATE MATERIALIZED VIEW late_airlines AS {VIEW}"})
    rule = {"input": {"topic": "flights"}, "pattern": {"dep_delay": [{"numeric": [">", 3]}]}, "target": {"topic": "alerts"}}
    post("/v1/rules", {"name": "late", "spec": rule})
    post("/v1/users/ann", {"password": "ann-password", "role": "read-only"})


def departures():
    value = lambda text: None if text in ("", "NA") else int(text) if text.lstrip("-").isdigit() else text
    with zstandard.open(FLIGHTS / "data/flights.csv.zst", "rt", newline="") as file:
        rows = [json.dumps({name: value(text) for name, text in row.items()}) for row in itertools.islice(csv.DictReader(file), 1000)]
    return itertools.cycle(rows)


def write_forever(kafka, first, times):
    producer, aborter = transactional(kafka, "writer"), transactional(kafka, "aborter")
    group = Consumer({"bootstrap.servers": kafka, "group.id": "books"}).consumer_group_metadata()
    rows = departures()
    for n in itertools.count(first):
        aborter.begin_transaction()
        aborter.produce("ledger", "-1", "aborted", partition=n % 3)
        aborter.produce("keys", "-1", str(n - 1))
        aborter.flush(60)
        producer.begin_transaction()
        for partition in range(3):
            producer.produce("ledger", str(n), "all", partition=partition)
        producer.produce("keys", str(n), str(n))
        producer.produce("keys", None, str(n - LIVE_KEYS))
        for index in range(DEPARTURES_EACH):
            producer.produce("departures", next(rows), str(index))
        producer.send_offsets_to_transaction([TopicPartition("ledger", 0, n + 1)], group, 60)
        producer.commit_transaction(60)
        times.append(time.time())
        aborter.abort_transaction(60)


def write_and_kill(kafka, http, first, *pids):
    """Kills all nodes at a random moment. Prints the transactions that `tier status` has promised."""
    first, times = int(first), []
    threading.Thread(target=write_forever, args=(kafka, first, times), daemon=True).start()

    def promised():
        now, status = time.time(), call(http, "GET", "/v1/tier/backup")
        print(len(times), "commits;", status, file=sys.stderr)
        age = status["age_seconds"]
        return 0 if age is None else sum(at < now - age for at in times)

    until_equal("a periodic checkpoint has new transactions", lambda: (min(promised(), LIVE_KEYS + 1), LIVE_KEYS + 1))
    time.sleep(random.uniform(0, 1))
    saved = promised()
    for pid in pids:
        os.kill(int(pid), signal.SIGKILL)
    print(json.dumps({"promised": first + saved, "ages": [time.time() - at for at in times]}), flush=True)
    os._exit(0)


def keep_running(kafka):
    """A producer that may create its topic, and a consumer in a group. Neither is ever restarted."""
    common = {"bootstrap.servers": kafka, "reconnect.backoff.max.ms": 500, "topic.metadata.refresh.interval.ms": 500, "log_level": 2}
    producer = Producer({**common, "allow.auto.create.topics": True})
    consumer = Consumer({**common, "group.id": "pulse", "auto.offset.reset": "earliest", "session.timeout.ms": 6000, "heartbeat.interval.ms": 500})
    consumer.subscribe(["pulse"])
    for n in itertools.count():
        producer.produce("pulse", str(n))
        producer.poll(0)
        print(json.dumps({"sent": n}), flush=True)
        for message in consumer.consume(1000, 0.2):
            if not message.error():
                print(json.dumps({"received": int(message.value())}), flush=True)


def find_waiting(kafka, http):
    """Empty nodes are ready, accept a login, and tell producers to wait instead of creating topics."""
    assert requests.get(f"http://{http}/readyz").ok
    call(http, "POST", "/v1/tokens", {"name": f"restore-{time.time_ns()}"})
    topic = Producer({"bootstrap.servers": kafka}).list_topics("ledger", 60).topics["ledger"]
    assert topic.error.code() == KafkaError.LEADER_NOT_AVAILABLE, topic.error


def verify(kafka, http):
    """Checks a restored cluster, resumes its deployments, and returns its number of transactions."""
    ledger = read(kafka, "ledger", 3)
    total = len(ledger) // 3
    for partition in range(3):
        found = [int(record.value()) for record in ledger if record.partition() == partition]
        assert found == list(range(total)), (partition, total, found)
    keys = {int(record.key()): record.value() for record in read(kafka, "keys")}
    live = {key: int(value) for key, value in keys.items() if value is not None}
    assert live == {n: n for n in range(total - LIVE_KEYS, total)}, (total, live)
    [position] = Consumer({"bootstrap.servers": kafka, "group.id": "books"}).committed([TopicPartition("ledger", 0)], 60)
    assert position.offset == total, (position, total)
    assert count(http, "departures") == total * DEPARTURES_EACH

    as_ann = lambda method: requests.request(method, f"http://{http}/v1/topics/keys", auth=("ann", "ann-password")).status_code
    assert (as_ann("GET"), as_ann("DELETE")) == (200, 403)
    schema = json.dumps({"type": "fixed", "name": "new", "size": total})
    assert call(http, "POST", f"/subjects/new-{total}/versions", {"schema": schema})["id"] > 100_000

    listed = lambda: [(kind, one) for kind in KINDS for one in call(http, "GET", f"/v1/{kind}")]
    until_equal("the deployments are paused", lambda: ([one["state"] for _, one in listed()], 6 * ["paused"]))
    for kind, one in listed():
        call(http, "POST", f"/v1/{kind}/{one['name']}/resume")
    producer = transactional(kafka, "writer")
    producer.begin_transaction()
    producer.produce("airlines", json.dumps({"carrier": "UA", "name": f"United {total}"}), "UA")
    producer.commit_transaction(60)
    rows = lambda source: sql(http, f"SELECT count(*) AS n FROM {source}")[0]["n"]
    until_equal("the function", lambda: (rows("flights") + rows("cancelled"), total * DEPARTURES_EACH))
    until_equal("the stream", lambda: (rows("long_delays"), rows("flights WHERE dep_delay > 0")))
    until_equal("the rule", lambda: (rows("alerts"), rows("flights WHERE dep_delay > 3")))
    until_equal("the source", lambda: (rows("airlines WHERE carrier <> 'UA'"), 15))
    view = lambda: sql(http, "SELECT name, delays, longest FROM late_airlines ORDER BY name")
    until_equal("the view", lambda: (view(), sql(http, f"{VIEW} ORDER BY name")))
    assert f"United {total}" in [row["name"] for row in view()]
    counts = lambda: [json.loads(record.value())["count"] for record in read(kafka, "counts")]
    until_equal("the function with state", lambda: (counts(), list(range(1, 3 * total + 1))))
    return total


print(json.dumps(globals()[sys.argv[1]](*sys.argv[2:])))
