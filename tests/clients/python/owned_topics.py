"""Every topic that an object owns, crossed with topic options, over HTTP and both of Kafka's requests."""
import requests
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, ConfigSource

from command_line import KAFKA, URL, equal, eventually, run, sql

ADMIN = AdminClient({"bootstrap.servers": KAFKA})
VIEWS = {"keyed", "added", "keyed-late"}
QUEUE = {"queue.jobs"}
DELAY = {"later.delayed"}
TOPICS = VIEWS | QUEUE | DELAY | {"bus.shop", "plain"}
# The topics that refuse each change. An option without a value is unset.
REFUSED = {
    "cleanup.policy=delete": {"keyed"},
    "cleanup.policy": {"keyed"},
    "cleanup.policy=delete remote.storage.enable=true": {"keyed"},
    "cleanup.policy=compact": TOPICS - {"keyed", "plain"},
    "cleanup.policy=compact,delete": TOPICS - {"plain"},
    "retention.ms=86400000": {"added"},
    "retention.ms": {"added"},
    "retention.bytes=1000000": {"added"},
    "max.message.bytes=100": VIEWS | QUEUE,
    "segment.bytes=100": VIEWS | QUEUE,
    "message.timestamp.type=CreateTime": DELAY,
    "message.timestamp.before.max.ms=1": VIEWS,
    "message.timestamp.after.max.ms=1": VIEWS,
    "produce.schema.validation=value": VIEWS,
    "compression.type=zstd segment.ms=60000 flush.messages=1": set(),
}


def one(futures):
    return next(iter(futures.values()))


def described(topic):
    return one(ADMIN.describe_configs([ConfigResource("topic", topic)])).result()


def overrides(topic):
    return {name: entry.value for name, entry in described(topic).items() if entry.source == ConfigSource.DYNAMIC_TOPIC_CONFIG.value}


def incremental(topic, change):
    entries = [ConfigEntry(name, value, incremental_operation=AlterConfigOpType["SET" if value else "DELETE"]) for name, value in change.items()]
    return one(ADMIN.incremental_alter_configs([ConfigResource("topic", topic, incremental_configs=entries)])).exception()


def replacing(topic, change):
    options = {name: value for name, value in (overrides(topic) | change).items() if value}
    return one(ADMIN.alter_configs([ConfigResource("topic", topic, set_config=options)])).exception()


def over_http(topic, change):
    response = requests.patch(f"{URL}/v1/topics/{topic}", json={"configs": change})
    return None if response.ok else response.text


def is_refused(alter, topic, line):
    """Undoes an accepted change."""
    change = {name: value or None for name, _, value in (word.partition("=") for word in line.split())}
    before = overrides(topic)
    if error := alter(topic, change):
        assert "belongs to a" in str(error), error
        equal(overrides(topic), before)
    else:
        over_http(topic, {name: before.get(name) for name in change} | {"remote.log.delete.on.disable": "true"})
    return bool(error)


run("sql -c", """CREATE TABLE events (k bigint, at timestamp);
    CREATE MATERIALIZED VIEW keyed WITH (lateness = '1 minute') AS
        SELECT date_bin('1 hour', at) AS hour, count(*) AS n FROM events GROUP BY 1;
    CREATE MATERIALIZED VIEW added AS SELECT k FROM events""")
for line in ["topic create plain", "topic create later", "delay create later", "queue create jobs", "bus create shop", "wait keyed", "wait added"]:
    run(line)
for line, expected in REFUSED.items():
    # The view without a key could not turn remote storage off again.
    topics = TOPICS - {"added"} if "remote" in line else TOPICS
    for alter in (incremental, replacing, over_http):
        equal((line, alter.__name__, {topic for topic in topics if is_refused(alter, topic, line)}), (line, alter.__name__, expected))

assert "cleanup.policy" not in over_http("keyed", {"remote.storage.enable": "true"})
assert "internal state" in over_http("__millstream_state_stream_keyed", {"max.message.bytes": "100"})
run("topic alter added -c remote.storage.enable=true")
equal([described(topic)["segment.bytes"].value for topic in ("added", "plain")], [str(128 << 20), str(1 << 30)])
run("topic alter added -c max.message.bytes=1000000000")
assert f"at least {128 << 20}" in over_http("added", {"segment.bytes": "100"}), "the described default is in effect"
assert is_refused(over_http, "added", "remote.storage.enable=false remote.log.delete.on.disable=true")
run("sql -c", "INSERT INTO events VALUES (1, '2024-01-01')")
eventually(lambda: sql("SELECT k, n FROM added, keyed") == [{"k": 1, "n": 1}])

compaction = ConfigEntry("log.cleanup.policy", "compact", incremental_operation=AlterConfigOpType.SET)
one(ADMIN.incremental_alter_configs([ConfigResource("broker", "1", incremental_configs=[compaction])])).result()
equal({topic for topic in TOPICS if described(topic)["cleanup.policy"].value == "compact"}, {"keyed", "plain"})
