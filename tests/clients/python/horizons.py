"""Readers that wait for the writers of their inputs. `tests/views/horizons.rs` runs one part, which starts its own node."""
import json
import pathlib
import shutil
import sys
import tempfile

from confluent_kafka import Consumer, Producer, TopicPartition

from pipeline_changes.node import TIMEOUT_SECONDS, Node, eventually

PART, BINARY = sys.argv[1:]
ORIGIN = "millstream.origin"
MINUTE = "(_value->>'minute')::bigint"


def send(topic, value, **fields):
    producer.produce(topic, value and json.dumps(value), **fields)
    assert producer.flush(TIMEOUT_SECONDS) == 0


def create(statement):
    node.request("streams", {"sql": statement})


def copy(name, source, target):
    create(f"CREATE STREAM {name} WITH (topic = '{target}') AS SELECT {MINUTE} AS minute FROM {source}")


def count_minutes(name, topic, options):
    create(f"CREATE OR REPLACE MATERIALIZED VIEW {name} WITH (lateness = '0 seconds', emit = 'final', {options}) AS "
           f"SELECT date_bin(INTERVAL '1 minute', to_timestamp_millis({MINUTE} * 60000)) AS start, count(*) AS n FROM {topic} GROUP BY 1")


def counts(view):
    return [row["n"] for row in node.sql(f"SELECT n FROM {view} ORDER BY start")]


def topics(names, partitions=1):
    for name in names.split():
        node.run(f"topic create {name} --partitions {partitions}")


def wait(name=""):
    node.run(f"wait {name} --timeout {TIMEOUT_SECONDS}")


def held(path):
    status = node.request(path)[0]["status"].get("held")
    return status and f"{status['writer']} {status['reason']}"


def has_read_all(view, records):
    status = node.request(f"streams/{view}")[0]
    return status["records_in"] >= records and status["lag"] == 0


def until_held(path, expected):
    eventually(f"{path} is held: {expected}", lambda: held(path) == expected)


def problems(subject):
    return " ".join(row["message"] for row in node.sql(f"SELECT message FROM system.problems WHERE message LIKE '{subject} %'"))


def origins(topic, count):
    consumer = Consumer({"bootstrap.servers": node.kafka, "group.id": "headers"})
    consumer.assign([TopicPartition(topic, 0, 0)])
    records = consumer.consume(count, TIMEOUT_SECONDS)
    consumer.close()
    return [[value for name, value in record.headers() or [] if name == ORIGIN] for record in records]


def status():
    topics("raw middle parsed")
    copy("early", "raw", "middle")
    copy("later", "middle", "parsed")
    node.run("stream pause early")
    send("parsed", {"minute": 1})
    count_minutes("minutes", "parsed", "idle_timeout = '100 milliseconds', follow_clock = true")
    until_held("streams/minutes", "stream/early is paused")
    assert "stream/early, which is paused" in node.run("stream describe minutes")
    node.advance_clock(61)
    eventually("the hold is a problem", lambda: "stream/early, which is paused" in problems("stream minutes"))
    for minute in [1, 2, 2, 3]:
        send("raw", {"minute": minute})
    node.run("stream resume early")
    eventually("the clock closes all windows", lambda: counts("minutes") == [2, 2, 1])
    eventually("the problem ends", lambda: not problems("stream minutes"))

    send("middle", {"minute": "no number"})
    until_held("streams/minutes", "stream/later has failed")
    node.request("sql", {"query": "DROP STREAM later"})
    until_held("streams/minutes", None)


def headers():
    topics("raw", 2)
    topics("middle parsed")
    copy("early", "raw", "middle")
    copy("later", "middle", "parsed")
    create("CREATE MATERIALIZED VIEW total AS SELECT count(*) AS n FROM parsed")
    send("raw", {"minute": 1}, partition=0)
    wait()
    assert origins("parsed", 1) == [[]], "a view without a lateness needs no origins"

    for view, topic in [("behind", "parsed"), ("direct", "raw")]:
        count_minutes(view, topic, "idle_timeout = '1 day'")
    send("raw", {"minute": 2}, partition=0)
    wait()
    [slow] = origins("parsed", 2)[1]
    for partition, minute, forged in [(1, 50, {}), (1, 60, {ORIGIN: slow}), (0, 3, {ORIGIN: b"\xff"}), (0, 4, {})]:
        send("raw", {"minute": minute}, partition=partition, headers=forged)
        wait()
    # `wait` includes the round that closes the windows.
    assert counts("behind") == counts("direct") == [1, 1, 1], (counts("behind"), counts("direct"))
    assert origins("parsed", 6) == origins("middle", 6)

    # A client that writes between the steps is an origin too, also after a restart.
    send("middle", {"minute": 4})
    wait()
    node.kill()
    node.start()
    for topic, minute in [("raw", 70), ("middle", 4), ("middle", 5)]:
        node.request(f"topics/{topic}/records", {"records": [{"value": {"minute": minute}, "partition": 0}]})
        wait()
    assert counts("behind") == [1, 1, 1, 3], counts("behind")


def replacement():
    topics("raw", 2)
    topics("parsed")
    copy("parse", "raw", "parsed")
    count_minutes("minutes", "parsed", "idle_timeout = '100 milliseconds'")
    for minute in [1, 2, 3]:
        send("raw", {"minute": minute}, partition=0)
    eventually("the windows close", lambda: counts("minutes") == [1, 1])
    count_minutes("minutes", f"parsed WHERE {MINUTE} > 0", "idle_timeout = '1 day'")
    eventually("the view has read its backlog", lambda: has_read_all("minutes", 3))
    for records_in in [4, 5, 6]:
        send("raw", {"minute": 3}, partition=0)
        wait("parse")
        eventually("the view has read the record", lambda: has_read_all("minutes", records_in))
    send("raw", {"minute": 3}, partition=1)
    wait()
    assert len(node.records("minutes")) == 2, "the closed windows were deleted and written again"


def detours():
    topics("raw routed")
    targets = [{"id": "topic", "topic": "routed"}, {"id": "down", "http": {"url": "http://127.0.0.1:1"}}]
    node.request("rules", {"name": "route", "spec": {"input": {"topic": "raw"}, "pattern": {"minute": [{"exists": True}]}, "targets": targets}})
    for view in ["one", "two"]:
        count_minutes(view, "routed", "idle_timeout = '100 milliseconds'")
        eventually("the view has its topic", lambda: node.attempt(f"topic describe {view}").returncode == 0)
        node.run(f'rule create from-{view} --topic {view} --to-topic routed --pattern {{"n":[0]}} --no-wait')
    for minute in [1, 1, 2, 3]:
        send("raw", {"minute": minute})
    for view in ["one", "two"]:
        eventually("the windows close", lambda: len(node.records(view)) == 2)
        assert counts(view) == [2, 1]


def tables():
    topics("events names copied", 2)
    copy("loader", "names", "copied")
    node.run("stream pause loader")
    for topic, version in [("events", 0), ("names", 1), ("names", 2)]:
        for key in "abcdef":
            send(topic, {"minute": version}, key=key)
    join = "SELECT e._key AS id, t._value->>'minute' AS version FROM events e JOIN latest({}) t ON t._key = e._key"
    for table in ["names", "copied"]:
        create(f"CREATE STREAM with_{table} AS {join.format(table)}")
    wait("with_names")
    expected = [{"id": key, "version": "2"} for key in "abcdef"]
    assert node.sql("SELECT id, version FROM with_names ORDER BY id") == expected
    until_held("streams/with_copied", "stream/loader is paused")
    node.kill()
    node.start()
    node.run("stream resume loader")
    wait()
    assert node.sql("SELECT id, version FROM with_copied ORDER BY id") == expected == node.sql(join.format("copied") + " ORDER BY id")


def delays():
    topics("requests reminders")
    node.run("delay create reminders")
    copy("forward", "requests", "reminders.delayed")
    for name in ["cancelled", "kept"]:
        send("requests", {"minute": 1}, key=name, headers={"millstream.deliver.id": name, "millstream.deliver.after": "3600000"})
    wait()
    node.run("stream pause forward")
    send("requests", None, key="cancelled", headers={"millstream.deliver.id": "cancelled"})
    node.advance_clock(3600)
    until_held("delays/reminders", "stream/forward is paused")
    node.run("stream resume forward")
    eventually("a record is delivered", lambda: node.records("reminders"))
    assert node.sql("SELECT _key FROM reminders") == [{"_key": "kept"}]


folder = pathlib.Path(tempfile.mkdtemp(prefix="millstream-horizons-"))
(folder / "project").mkdir()
node = Node(BINARY, folder, "", lambda _: None)
try:
    producer = Producer({"bootstrap.servers": node.kafka, "log_level": 0})
    globals()[PART]()
finally:
    node.kill()
shutil.rmtree(folder)
