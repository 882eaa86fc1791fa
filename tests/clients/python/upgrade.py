"""Content of the archives in tests/upgrade: `create` makes it, and `verify` checks it with a later binary.

A round writes to every input, so the number of rounds determines all results. An archive has the first round,
and `verify` adds the second. Archives never change: a check of a new kind must skip those that lack it.

Nothing may depend on the date: timers wait in paused deployments, and nothing has a retention.
"""

import datetime
import hmac
import json
import os
import pathlib
import shutil
import socket
import struct
import subprocess
import sys
import time

import requests
from confluent_kafka import Consumer, KafkaError, Producer, ShareConsumer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from kafka.record.default_records import DefaultRecordBatchBuilder

STEP, BINARY, FOLDER, KAFKA, HTTP, *MORE = sys.argv[1:]
FOLDER = pathlib.Path(FOLDER)
GUEST = pathlib.Path(__file__).resolve().parents[3] / "tests/guests/conformance/conformance.wasm"
ROOT = ("root", "root-password")
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
PROTOCOLS = ["classic", "consumer"]
# The states of this many keys do not fit into the memory of `count` and `spilled`.
KEYS = 500
# A manifest with this many segments has a page.
SEGMENTS = 130
# Time in which `create` must pause the deployments whose timers it has set.
TIMER_SECONDS = 10
# A node forgets producers whose last record is old.
YEAR_2200_MS = 7_258_118_400_000
# The metadata gets a snapshot after this many changes.
SNAPSHOT_ENTRIES = 5000
PAUSED = [("function", "quiet"), ("delay", "later"), ("schedule", "due")]
# Responses that an archive has. A later binary may only add fields to them.
DESCRIPTIONS = ["/v1/export", "/v1/acls", "/v1/quotas", "/v1/users", "/v1/tokens", "/subjects", "/config"]
# `apply` stores the names of its user and machine, which do not belong in the repository.
ANONYMOUS = ["unshare", "--map-root-user", "--mount", "sh", "-c", 'mount --bind /dev/null /etc/hostname; exec env -u USER "$@"', "sh"]

PROJECT = """name = "shop"
[topic]
orders = { partitions = 2, configs = { "produce.schema.validation" = "value" } }
events = {}
clicks = { partitions = 2 }
visits = {}
later = {}
packed = {}
ledger = {}
work = {}
tasks = {}
sequenced = { configs = { "message.timestamp.after.max.ms" = 9223372036854775807 } }
compacted = { configs = { "cleanup.policy" = "compact", "segment.ms" = 1, "min.cleanable.dirty.ratio" = 0 } }
cold = { configs = { "remote.storage.enable" = true } }
paged = { configs = { "remote.storage.enable" = true, "segment.bytes" = 100 } }
history = { configs = { "lake.enable" = true } }
readings = { partitions = 2, configs = { "lake.enable" = true, "lake.partition.by" = "hour(_timestamp)" } }
sensors = {}
[function.script]
source = "script.js"
inputs = ["readings"]
outputs = ["sensors"]
[function.count]
source = "guest.wasm"
inputs = ["events"]
outputs = ["counts"]
state = {}
limits = { state_bytes = 32768 }
settings = { mode = "count" }
[function.sharded]
source = "guest.wasm"
inputs = ["clicks"]
outputs = ["click_counts"]
state = {}
shards = 2
settings = { mode = "count" }
[function.quiet]
source = "guest.wasm"
inputs = ["visits"]
outputs = ["quiet"]
state = {}
settings = { mode = "quiet", gap_ms = TIMER_MS }
[function.upper]
source = "guest.wasm"
settings = { mode = "upper" }
[connector.lines]
type = "file"
topics = ["lines"]
settings = { path = "/tmp/millstream-upgrade/files/lines.txt", format = "lines", follow = true, poll_interval_ms = 100 }
[connector.objects]
type = "object-store"
topics = ["history"]
settings = { url = "file:///tmp/millstream-upgrade/files/objects", format = "json-lines", roll_ms = 100 }
[bus.shop]
[rule.pushes]
input = { bus = "shop" }
pattern = { type = ["push"] }
target = { topic = "pushes" }
[connection.crm]
authorization.api_key = { header = "x-key", value = "${env:MILLSTREAM_SECRET_KEY}" }
[destination.crm]
url = "https://crm.invalid"
method = "POST"
connection = "crm"
[queue.declared]
visibility_seconds = 300
[delay.later]
[alert.low]
sql = "SELECT id FROM stock"
every_seconds = 1
for_seconds = 0
[[acl]]
principal = "User:bob"
permission = "allow"
operation = "read"
resource_type = "topic"
name = "cold"
""".replace("TIMER_MS", str(TIMER_SECONDS * 1000))
SCRIPT = "export function process(record, out) { out.json({ sensor: record.text() }); }"
STATEMENTS = """
CREATE TABLE stock (id bigint PRIMARY KEY, name text);
CREATE FUNCTION shout(a text) RETURNS text AS 'upper';
CREATE FUNCTION twice(a bigint) RETURNS bigint LANGUAGE javascript AS $$ return 2 * a; $$;
CREATE STREAM large AS SELECT id FROM orders WHERE amount > 5;
CREATE VIEW large_ids AS SELECT id FROM large;
CREATE MATERIALIZED VIEW totals AS
  SELECT s.name, count(*) AS n, sum(o.amount) AS total, avg(o.amount) AS mean, min(o.id) AS low,
         count(DISTINCT o.amount) AS amounts
  FROM orders o JOIN stock s ON s.id = o.item GROUP BY s.name;
CREATE MATERIALIZED VIEW sessions WITH (lateness = '1 hour') AS
  SELECT item, window_start, count(*) AS n FROM session(orders, ordered_at, INTERVAL '1 minute', item) GROUP BY 1, 2, window_end;
CREATE MATERIALIZED VIEW spilled WITH (state_bytes = 32768) AS SELECT _key AS k, count(*) AS n FROM events GROUP BY 1;
CREATE MATERIALIZED VIEW hours WITH (lateness = '1 minute', emit = 'final') AS
  SELECT date_trunc('hour', t) AS since, count(*) AS n
  FROM (SELECT _timestamp AS t, row_number() OVER (PARTITION BY _value->>'sensor', date_trunc('hour', _timestamp) ORDER BY _timestamp) AS place FROM sensors)
  WHERE place = 1 GROUP BY 1;
CREATE MATERIALIZED VIEW pairs AS
  SELECT a.id, b.id AS earlier FROM orders a ASOF JOIN orders b MATCH_CONDITION (a.ordered_at > b.ordered_at) ON a.amount = b.amount;
CREATE TABLE payments (account uuid, amount numeric(10, 2), receipt bytea);
CREATE MATERIALIZED VIEW balances AS SELECT account, receipt, sum(amount) AS balance FROM payments GROUP BY 1, 2;
"""
ACCOUNT = "00000000-0000-4000-8000-00000000000a"
FIELDS = {"id": "long", "item": "long", "amount": "long", "ordered_at": {"type": "long", "logicalType": "timestamp-millis"}}
ORDER = {"type": "record", "name": "Order", "fields": [{"name": name, "type": kind} for name, kind in FIELDS.items()]}
SCHEMAS = {
    "orders-value.avsc": json.dumps(ORDER),
    "history-value.json": json.dumps({"type": "object", "properties": {"round": {"type": "integer"}}}),
    "unused-value.proto": 'syntax = "proto3"; message Unused { string name = 1; }',
}
KINDS = ["function", "stream", "connector", "rule", "schedule", "delay", "alert"]
# Names of the objects that `upgrade check` has said would stop.
STOPPING = [] if STEP == "create" else MORE
session = requests.Session()


def run(line, *more, stdin="", runner=(), refusal=""):
    """Runs a command of the binary, and returns the lines of its output."""
    variables = {**os.environ, "MILLSTREAM_HTTP": HTTP, "MILLSTREAM_USER": ROOT[0], "MILLSTREAM_PASSWORD": ROOT[1]}
    done = subprocess.run([*runner, BINARY, *line.split(), *more], input=stdin, env=variables, cwd=FOLDER, capture_output=True, text=True)
    assert done.returncode == bool(refusal) and refusal in done.stderr, f"{line}: {done.stdout}{done.stderr}"
    return done.stdout.splitlines()


def call(method, path, body=None, auth=ROOT, **options):
    response = session.request(method, f"http://{HTTP}{path}", json=body, auth=auth, **options)
    assert response.ok, f"{method} {path}: {response.text}"
    return response


def rows(query):
    return call("POST", "/v1/sql", {"query": query, "format": "csv"}).text.splitlines()[1:]


def until_equal(what, probe, expected):
    deadline = time.monotonic() + 90
    while (found := probe()) != expected:
        assert time.monotonic() < deadline, f"{what}: expected {expected}, found {found}"
        time.sleep(0.2)


def until_rows(query, expected):
    until_equal(query, lambda: rows(query), [str(row) for row in expected])


def client(kind, **settings):
    return kind({"bootstrap.servers": KAFKA, **{name.replace("_", "."): value for name, value in settings.items()}})


def read(topic):
    """Returns the committed values of the first partition, as a Kafka client gets them."""
    consumer = client(Consumer, group_id="reader", enable_auto_commit=False, enable_partition_eof=True, fetch_wait_max_ms=10, check_crcs=True)
    consumer.assign([TopicPartition(topic, 0, -2)])
    values = []
    while not (message := consumer.poll(60)).error():
        values.append(message.value().decode())
    assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
    consumer.close()
    return values


def send(topic, records, **settings):
    producer = client(Producer, **settings)
    for key, value in records:
        producer.produce(topic, value, key)
    assert producer.flush(60) == 0


def send_sequence(sequence):
    """Sends a batch of producer 1,000,000 with Produce v3, and returns its offset. No library lets us choose these."""
    builder = DefaultRecordBatchBuilder(2, 0, False, 1_000_000, 0, sequence, 1024)
    builder.append(0, YEAR_2200_MS, None, str(sequence + 1).encode(), [])
    batch = bytes(builder.build())
    request = struct.pack(">hhihhhiih9siii", 0, 3, 0, -1, -1, -1, 60_000, 1, 9, b"sequenced", 1, 0, len(batch)) + batch
    host, port = KAFKA.split(":")
    with socket.create_connection((host, int(port))) as connection:
        connection.sendall(struct.pack(">i", len(request)) + request)
        error, offset = struct.unpack_from(">hq", connection.makefile("rb").read(41), 31)
    assert error == 0, error
    return offset


def write_transactions(n):
    """Commits one and aborts one. The last stays open until its timeout or the next round."""
    producer = client(Producer, transactional_id="books")
    producer.init_transactions(60)
    for value, end in [(str(n), producer.commit_transaction), ("aborted", producer.abort_transaction), ("open", producer.flush)]:
        producer.begin_transaction()
        producer.produce("ledger", value)
        producer.flush(60)
        end(60)


def write_readings(n):
    """Completes the hour `n`, and begins the next. One sensor reports in every round, and one only in this."""
    producer = client(Producer)
    for minute in [60 * n + 40, 60 * n + 80]:
        for partition, sensor in enumerate(["every", str(n)]):
            producer.produce("readings", sensor, partition=partition, timestamp=60_000 * minute)
        assert producer.flush(60) == 0
    run("lake commit readings")


def consume_in_groups(n):
    """Each group and the queue must get the record of this round, and none that they had before."""
    send("work", [(None, str(n))])
    for protocol in PROTOCOLS:
        consumer = client(Consumer, group_id=protocol, group_protocol=protocol, auto_offset_reset="earliest", enable_auto_commit=False, fetch_wait_max_ms=10)
        consumer.subscribe(["work"])
        assert (value := consumer.poll(60).value()) == str(n).encode(), (protocol, value)
        consumer.commit(asynchronous=False)
        consumer.close()
    member = client(ShareConsumer, group_id="share", share_acknowledgement_mode="implicit", fetch_wait_max_ms=10)
    member.subscribe(["work"])
    until_equal("the share group has records", lambda: len(received := member.poll(1)) > 0 and [one.value() for one in received], [str(n).encode()])
    member.commit_sync()
    member.close()
    # One message stays in the queue from round to round.
    send("tasks", [(None, str(n + 1))])
    assert (received := run("queue receive jobs --wait 20s --delete")) == [str(n)], received


def has(name):
    """Returns whether the archive has an object or topic, which those of earlier releases can lack."""
    return any(name in (FOLDER / "project" / file).read_text() for file in ["project.toml", "sql/all.sql"])


def until_view(name, query, expected, n):
    """A view that has stopped keeps the rows of the first round."""
    if has(f"VIEW {name}"):
        until_rows(query, expected(1 if name in STOPPING else n))


def until_stopped(names):
    """Waits until exactly these deployments have failed, and all others are at work or paused."""
    states = lambda: [(one["name"], one["state"]) for kind in KINDS for one in call("GET", f"/v1/{kind}s").json()]
    unusual = lambda: sorted(one for one in states() if one[1] not in ["running", "finished", "paused"])
    until_equal("the deployments that do not run", unusual, [(name, "failed") for name in sorted(names)])


def write_round(n):
    orders = [{"id": 10 * n + amount, "item": 1, "amount": amount, "ordered_at": 1000 * n} for amount in [1, 9]]
    run("topic produce orders", stdin="\n".join(map(json.dumps, orders)))
    rows(f"INSERT INTO stock VALUES ({n}, 'item {n}')")
    send("events", [(str(key), "event") for key in range(KEYS)])
    if has("clicks"):
        send("clicks", [(str(key), "click") for key in range(KEYS)], partitioner="murmur2")
        rows(f"INSERT INTO payments VALUES ('{ACCOUNT}', 1.01, decode('ff00', 'hex'))")
    for codec in CODECS:
        send("packed", [(None, f"{n} {codec} " * 50)], compression_type=codec)
    for key, value in [("key", "replaced"), ("key", str(n)), (f"round {n}", "last")]:
        send("compacted", [(key, value)])
    assert send_sequence(n - 1) == n - 1
    write_transactions(n)
    consume_in_groups(n)
    send("cold", [(None, str(n))])
    run("tier offload cold --drop-local")
    if has("paged"):
        send("paged", [(None, str(n))] * SEGMENTS, batch_num_messages=1, max_in_flight=1)
        run("tier offload paged --drop-local")
        write_readings(n)
    send("history", [(None, json.dumps({"round": n}))])
    run("lake commit history")
    with open(FOLDER / "files/lines.txt", "a") as file:
        file.write(f"{n}\n")
    run(f"connector create numbers --replace --type generator --topic numbers --set count={n}", "--set", 'fields={"n":{"type":"sequence","start":1}}')
    signature = "sha256=" + hmac.new(b"stored-secret", b"{}", "sha256").hexdigest()
    headers = {"content-type": "application/json", "x-github-event": "push", "x-github-delivery": str(n), "x-hub-signature-256": signature}
    call("POST", "/v1/webhooks/github/events", auth=None, data=b"{}", headers=headers)


def check_rounds(n):
    rounds = [str(one) for one in range(1, n + 1)]
    assert (found := read("packed")) == [f"{one} {codec} " * 50 for one in rounds for codec in CODECS], found
    for topic in ["ledger", "sequenced", "cold"]:
        assert (found := read(topic)) == rounds, (topic, found)
    if has("paged"):
        assert (found := read("paged")) == sorted(rounds * SEGMENTS), found
        until_rows("SELECT twice(max(id)) FROM stock", [2 * n])
        until_rows("""SELECT count(*) FROM "readings$history" WHERE _timestamp >= '1970-01-01T02:00:00Z'""", [4 * n - 2])
    until_equal("compaction", lambda: read("compacted"), ["last"] * (n - 1) + [str(n), "last"])
    # Before 0.4, the average of integers was a float.
    is_exact = STEP == "create" or '"millstream.decimal": [38, 18]' in (FOLDER / "expected.json").read_text()
    until_view("totals", "SELECT * FROM totals", lambda n: [f"item 1,{2 * n},{10 * n},{5 if is_exact else 5.0},11,2"], n)
    until_view("sessions", "SELECT n FROM sessions", lambda n: [2 * n], n)
    until_view("hours", "SELECT n FROM hours ORDER BY since", lambda n: [2, 3][:n], n)
    until_view("pairs", "SELECT id, earlier FROM pairs ORDER BY 1", lambda n: ["11,", "19,", "21,11", "29,19"][: 2 * n], n)
    until_view("spilled", "SELECT n, count(*) FROM spilled GROUP BY 1", lambda n: [f"{n},{KEYS}"], n)
    until_rows("SELECT id FROM large_ids ORDER BY 1", [f"{one}9" for one in rounds])
    until_rows("SELECT shout(name) FROM stock ORDER BY 1", [f"ITEM {one}" for one in rounds])
    for counts in ["counts", "click_counts"] if has("clicks") else ["counts"]:
        until_rows(f"SELECT _value->>'count', count(*) FROM {counts} GROUP BY 1 ORDER BY 1", [f"{one},{KEYS}" for one in rounds])
    until_view("balances", "SELECT account, encode(receipt, 'hex'), balance FROM balances", lambda n: [f"{ACCOUNT},ff00,{n}.0{n}"], n)
    until_rows('SELECT "round" FROM "history$history" ORDER BY 1', rounds)
    until_equal("the file source", lambda: read("lines"), rounds)
    until_equal("the generator", lambda: [str(json.loads(value)["n"]) for value in read("numbers")], rounds)
    until_equal("the rule", lambda: [json.loads(value)["id"] for value in read("pushes")], rounds)
    objects = lambda: sorted(line for path in FOLDER.glob("files/objects/**/*.jsonl") for line in path.read_text().splitlines())
    until_equal("the sink", lambda: [str(json.loads(line)["round"]) for line in objects()], rounds)
    # The key "error" fires if the node stops during a query.
    bus = call("GET", "/v1/alerts/low").json()["spec"].get("bus") or "system"
    keys = lambda: [key for value in read(f"bus.{bus}") for key in json.loads(value)["data"]["keys"] if key != "error"]
    until_equal("the alert", keys, rounds)


def create(source):
    """`source` is the address of a second node, for the link."""
    project = FOLDER / "project"
    files = {"project.toml": PROJECT, "script.js": SCRIPT, "sql/all.sql": STATEMENTS, **{f"schemas/{name}": text for name, text in SCHEMAS.items()}}
    for name, text in files.items():
        (project / name).parent.mkdir(parents=True, exist_ok=True)
        (project / name).write_text(text)
    shutil.copy(GUEST, project / "guest.wasm")
    (FOLDER / "files").mkdir()
    (FOLDER / "files/lines.txt").touch()
    run("apply -C project", runner=ANONYMOUS)
    run("user create ann --role read-only", stdin="ann-password")
    run("user create bob --role none", stdin="bob-password")
    token = call("POST", "/v1/tokens", {"name": "reader", "user": "ann"}).json()["token"]
    run("webhook create github --bus shop --signature github", stdin="stored-secret")
    run("quota set producer_byte_rate 1048576 --user ann")
    run("group alter share --config share.auto.offset.reset=earliest")
    run("queue create jobs --topic tasks")
    send("tasks", [(None, "1")])
    admin = client(AdminClient, bootstrap_servers=source)
    admin.create_topics([NewTopic("linked", 1, config={"retention.ms": "-1"})])["linked"].result()
    send("linked", [(None, "copied")], bootstrap_servers=source)
    run(f"link create old --url {source} --topics linked")
    until_equal("the link has the topic", lambda: any(line.startswith("linked ") for line in run("topic list")), True)
    until_equal("the link", lambda: read("linked"), ["copied"])
    run("link pause old")
    # The objects above end up in a snapshot of the metadata, and later changes in its log.
    for entry in range(SNAPSHOT_ENTRIES):
        call("PUT", "/config", {"compatibility": ["NONE", "FULL"][entry % 2]})
    until_equal("the metadata has a snapshot", lambda: any(FOLDER.glob("data/metadata/*.snapshot")), True)

    write_round(1)
    check_rounds(1)
    assert len(list(FOLDER.glob("data/local-copies/*"))) >= 2
    assert any(FOLDER.glob("bucket/paged/**/*.page"))
    # Without these inputs, a result that is right must come from the stored state.
    run("wait view/totals view/sessions view/hours view/pairs view/spilled view/balances stream/large function/count function/sharded connector/objects")
    for topic in ["orders", "events", "clicks", "payments", "history", "readings", "sensors"]:
        run(f"topic empty {topic} --yes")
    set_timers()
    run("tier backup")
    (FOLDER / "expected.json").write_text(json.dumps({"token": token, **{path: call("GET", path).json() for path in DESCRIPTIONS}}))


def set_timers():
    """Leaves a timer in each deployment of `PAUSED`, and one schedule that has fired."""
    after = lambda seconds: (datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=seconds)).strftime("at(%FT%TZ)")
    run("bus create clock")
    run(f"schedule create fired {after(2)} --bus clock --type fired")
    until_equal("the schedule", lambda: len(read("bus.clock")), 1)
    run(f"schedule create due {after(TIMER_SECONDS)} --bus clock --type due")
    run(f"topic produce later.delayed -H millstream.deliver.after={TIMER_SECONDS * 1000}", stdin="delayed")
    send("visits", [("ada", "visit")])
    run("wait function/quiet delay/later")
    for kind, name in PAUSED:
        run(f"{kind} pause {name}")
    assert [len(read(topic)) for topic in ["bus.clock", "later", "quiet"]] == [1, 0, 1], "a timer has fired before its pause"
    for topic in ["visits", "later.delayed"]:
        run(f"topic empty {topic} --yes")


def assert_within(old, new, path):
    if path == "/v1/export.objects":
        # Later releases export more kinds, and the references to them, in any order.
        names = lambda one: {field: dict.fromkeys(one[field]) for field in ["reads", "writes"]}
        old, new = [{f"{one['kind']}/{one['name']}": one | names(one) for one in side} for side in [old, new]]
    if path == "/v1/export.objects.queue/jobs.owns" and not old:
        # Since 0.3, a queue on an existing topic has one of its own for returned messages.
        old = ["topic/queue.jobs.returned"]
    if isinstance(old, dict):
        for name, value in old.items():
            assert name in new, f"{path} lacks {name}"
            assert_within(value, new[name], f"{path}.{name}")
    elif isinstance(old, list) and len(old) == len(new):
        for index, pair in enumerate(zip(old, new)):
            assert_within(*pair, f"{path}[{index}]")
    else:
        assert old == new, f"{path} was {old}, and is {new}"


def verify(*_):
    assert send_sequence(0) == 0, "the node has forgotten the producer, and has stored its batch again"
    check_and_continue()


def check_and_continue():
    expected = json.loads((FOLDER / "expected.json").read_text())
    call("GET", "/v1/topics/ledger", auth=None, headers={"authorization": f"Bearer {expected.pop('token')}"})
    for path, old in expected.items():
        assert_within(old, call("GET", path).json(), path)
    status = lambda user, topic: requests.get(f"http://{HTTP}/v1/topics/{topic}", auth=(user, f"{user}-password")).status_code
    assert (found := [status("ann", "ledger"), status("bob", "cold"), status("bob", "ledger")]) == [200, 200, 403], found
    run("diff --prune --exit-code -C project")
    added = FOLDER / "project/sql/added.sql"
    added.write_text("CREATE VIEW added AS SELECT 1 AS one;")
    (FOLDER / "other.toml").touch()
    run("apply -C project --vars other.toml", refusal="with --adopt")
    added.unlink()
    for kind, name in PAUSED:
        run(f"{kind} resume {name}")
    check_rounds(1)
    write_round(2)
    check_rounds(2)
    until_stopped(STOPPING)
    until_equal("the delay", lambda: read("later"), ["delayed"])
    until_equal("the timer", lambda: [json.loads(value) for value in read("quiet")], [{"key": "ada", "count": 1}, {"key": "ada", "quiet": 1}])
    until_equal("the schedules", lambda: [json.loads(value)["type"] for value in read("bus.clock")], ["fired", "due"])
    run("link promote old --force")
    send("linked", [(None, "written")])
    assert (found := read("linked")) == ["copied", "written"], found
    # The first row is only in the table.
    wider = json.dumps({"type": "object", "properties": {"round": {"type": "number"}}})
    call("PUT", "/config/history-value", {"compatibility": "NONE"})
    call("POST", "/subjects/history-value/versions", {"schemaType": "JSON", "schema": wider})
    run("lake rebuild history --yes")
    until_rows('SELECT "round" + 0.5 FROM "history$history" ORDER BY 1', ["1.5", "2.5"])


def restore(*_):
    """A restore does not keep the sequence numbers of producers."""
    run("tier restore --yes")
    for kind in KINDS:
        for name in (one["name"] for one in call("GET", f"/v1/{kind}s").json()):
            if (kind, name) not in PAUSED:
                call("POST", f"/v1/{kind}s/{name}/resume")
    check_and_continue()


if __name__ == "__main__":
    globals()[STEP](*MORE)
