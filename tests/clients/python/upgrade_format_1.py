"""Content of the archive of format 1, in the manner of upgrade.py. The binary of commit baf6e2a0 has written it.

1. That binary ran with the mount and the settings of tests/e2e/tests/upgrade.rs, and `create` got the folder `functions`
   of its commit. The archive has `bucket`, `data` and `files` after that step.
2. `record` then wrote the second round, and added the results of that binary to `expected.json`.

That commit had no projects, queues, delays, alerts, links or Iceberg tables.
"""

import csv
import hmac
import json
import time

import requests
from confluent_kafka import Consumer, Producer, ShareConsumer, TopicPartition
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    ResourceType,
)
from upgrade import (
    CODECS,
    FOLDER,
    GUEST,
    HTTP,
    KEYS,
    KINDS,
    MORE,
    PROTOCOLS,
    SCHEMAS,
    SNAPSHOT_ENTRIES,
    STEP,
    STOPPING,
    assert_within,
    call,
    client,
    read,
    rows,
    run,
    send,
    send_sequence,
    until_equal,
    until_rows,
    until_stopped,
    write_transactions,
)

FILES = "/tmp/millstream-upgrade/files"
TIMER_SECONDS = 30
DESCRIPTIONS = ["/v1/acls", "/v1/quotas", "/v1/users", "/v1/tokens", "/subjects", "/config"]
TOPICS = {
    **dict.fromkeys(["events", "visits", "packed", "ledger", "work", "history", "charges"], ""),
    "orders": "-p 2 -c produce.schema.validation=value",
    "sequenced": "-c message.timestamp.after.max.ms=9223372036854775807",
    "compacted": "-c cleanup.policy=compact -c segment.ms=1 -c min.cleanable.dirty.ratio=0",
    **dict.fromkeys(["cold", "archive", "gone"], "-c remote.storage.enable=true"),
}
TABLES = """
CREATE TABLE stock (id bigint PRIMARY KEY, name text);
CREATE TABLE sales (id bigint, region text, amount bigint, price numeric(10, 2), weight float8, sold_at timestamptz);
CREATE FUNCTION shout(a text) RETURNS text AS 'upper'
"""
# The inputs `orders` and `events` lose their records before the archive is taken. `stock` and `sales` stay whole.
OBJECTS = {
    "large": "STREAM large AS SELECT id FROM orders WHERE amount > 5",
    "doubled": "STREAM doubled AS SELECT id, amount * 2, upper(region) FROM sales",
    "named": "STREAM named AS SELECT o.id, shout(s.name) AS name FROM orders o LEFT JOIN stock s ON s.id = o.item",
    "large_ids": "VIEW large_ids AS SELECT id FROM large",
    "summary": "VIEW summary AS SELECT count(*), avg(amount), max(id) + 1 FROM sales",
    "totals": """MATERIALIZED VIEW totals AS
      SELECT s.name, count(*) AS n, sum(o.amount) AS total, avg(o.amount) AS mean, min(o.id) AS low, count(DISTINCT o.amount) AS amounts
      FROM orders o JOIN stock s ON s.id = o.item GROUP BY s.name""",
    "sessions": """MATERIALIZED VIEW sessions WITH (lateness = '1 hour') AS
      SELECT item, window_start, count(*) AS n FROM session(orders, ordered_at, INTERVAL '1 minute', item) GROUP BY 1, 2, window_end""",
    "counted": "MATERIALIZED VIEW counted AS SELECT _key AS k, count(*) AS n FROM events GROUP BY 1",
    "sums": "MATERIALIZED VIEW sums AS SELECT item, count(*), sum(amount), max(id) FROM orders GROUP BY item",
    "minutes": """MATERIALIZED VIEW minutes WITH (lateness = '1 hour') AS
      SELECT date_bin(INTERVAL '1 minute', ordered_at) AS minute, count(*) AS n FROM orders GROUP BY 1""",
    "unnamed": "MATERIALIZED VIEW unnamed AS SELECT region, count(*), sum(amount), avg(amount), min(weight) FROM sales GROUP BY region",
    "revenue": "MATERIALIZED VIEW revenue WITH (format = 'avro') AS SELECT region, sum(price) AS price, sum(weight) AS weight FROM sales GROUP BY 1",
    "hours": """MATERIALIZED VIEW hours WITH (lateness = '1 minute', emit = 'final') AS
      SELECT date_trunc('hour', sold_at) AS since, count(*) AS n FROM sales GROUP BY 1""",
    "hops": """MATERIALIZED VIEW hops AS
      SELECT window_start, sum(amount) AS amount FROM hop(sales, sold_at, INTERVAL '1 hour', INTERVAL '2 hours') GROUP BY 1""",
    "best": """MATERIALIZED VIEW best AS SELECT region, id
      FROM (SELECT region, id, row_number() OVER (PARTITION BY region ORDER BY amount DESC) AS place FROM sales) WHERE place = 1""",
    "regions": "MATERIALIZED VIEW regions AS SELECT DISTINCT region FROM sales",
    "unsold": "MATERIALIZED VIEW unsold AS SELECT s.id, count(a.id) AS n FROM stock s LEFT JOIN sales a ON a.id = 10 * s.id + s.id GROUP BY 1",
    "largest": "MATERIALIZED VIEW largest AS SELECT max(n) AS n, count(*) AS keys FROM counted",
}
# Each round gives `archive` this many records of a kilobyte, which are more than two chunks.
FILLERS = 2500
HOUR_MS = 3_600_000


def write_archive(n):
    """Offloads five segments. Aborted transactions span two of them, and the last records stay local."""
    offload = lambda: run("tier offload archive --drop-local")
    plain = client(Producer, compression_type="none", batch_num_messages=100)
    for index in range(FILLERS):
        plain.produce("archive", f"{n} {index}".ljust(1000), timestamp=n * HOUR_MS + index)
    assert plain.flush(60) == 0
    offload()
    good, bad = (client(Producer, transactional_id=name) for name in ["good", "bad"])
    for producer in [good, bad]:
        producer.init_transactions(60)
    for index in range(4):
        for producer, value in [(bad, "aborted"), (good, f"{n} committed {index}")]:
            producer.begin_transaction()
            producer.produce("archive", value, timestamp=n * HOUR_MS + FILLERS + index)
            producer.flush(60)
        good.commit_transaction(60)
        if index == 1:
            # This closes the segment, which the open transaction keeps local.
            run("topic alter archive -c segment.bytes=100")
        bad.abort_transaction(60)
        if index == 1:
            until_equal("the marker", lambda: read("archive")[-1], f"{n} committed 1")
            run("topic alter archive --unset segment.bytes")
        if index < 3:
            until_equal("the marker", lambda: read("archive")[-1], f"{n} committed {index}")
            offload()


def archived(n):
    """Returns the committed values of `archive` after `n` rounds."""
    of_round = lambda one: [f"{one} {index}".ljust(1000) for index in range(FILLERS)] + [f"{one} committed {index}" for index in range(4)]
    return [value for one in range(1, n + 1) for value in of_round(one)]


def check_archive(n):
    assert read("archive") == archived(n)
    assert read("cold") == [str(one) for one in range(1, n + 1)]
    consumer = client(Consumer, group_id="times")
    for index in [0, 1234, FILLERS - 1]:
        (found,) = consumer.offsets_for_times([TopicPartition("archive", 0, HOUR_MS + index)], 60)
        assert found.offset == index, (index, found)
    consumer.close()
    until_rows("SELECT count(*) FROM archive", [n * (FILLERS + 4)])
    until_rows("SELECT min(_offset), count(*) FROM archive WHERE _timestamp BETWEEN '1970-01-01T01:00:01.2Z' AND '1970-01-01T01:00:02Z'", ["1200,801"])


def consume_in_groups(n):
    send("work", [(None, str(n))])
    for protocol in PROTOCOLS:
        consumer = client(Consumer, group_id=protocol, group_protocol=protocol, auto_offset_reset="earliest", enable_auto_commit=False)
        consumer.subscribe(["work"])
        assert (value := consumer.poll(60).value()) == str(n).encode(), (protocol, value)
        consumer.commit(asynchronous=False)
        consumer.close()
    member = client(ShareConsumer, group_id="share", share_acknowledgement_mode="implicit", fetch_wait_max_ms=10)
    member.subscribe(["work"])
    until_equal("the share group has records", lambda: len(received := member.poll(1)) > 0 and [one.value() for one in received], [str(n).encode()])
    member.commit_sync()
    member.close()


def write_round(n):
    rows(f"INSERT INTO stock VALUES ({n}, 'item {n}')")
    orders = [{"id": 10 * n + amount, "item": 1, "amount": amount, "ordered_at": 1000 * n} for amount in [1, 9]]
    run("topic produce orders", stdin="\n".join(map(json.dumps, orders)))
    sale = lambda i, region, minute: f"({10 * n + i}, '{region}', {n * i}, {n}.0{i}, {i / 4}, '1970-01-01T0{n + minute // 60}:{minute % 60}:00Z')"
    rows(f"INSERT INTO sales VALUES {sale(1, 'north', 40)}, {sale(2, 'north', 50)}, {sale(3, f'new {n}', 80)}")
    send("events", [(str(key), "event") for key in range(KEYS)])
    send("charges", [(None, json.dumps({"id": n, "user": "ada", "kind": "card", "amount": amount})) for amount in [1.0, 1000.0]])
    for codec in CODECS:
        send("packed", [(None, f"{n} {codec} " * 50)], compression_type=codec)
    for key, value in [("key", "replaced"), ("key", str(n)), (f"round {n}", "last")]:
        send("compacted", [(key, value)])
    assert send_sequence(n - 1) == n - 1
    write_transactions(n)
    consume_in_groups(n)
    send("cold", [(None, str(n))])
    run("tier offload cold --drop-local")
    write_archive(n)
    send("history", [(None, json.dumps({"round": n}))])
    with open(FOLDER / "files/lines.txt", "a") as file:
        file.write(f"{n}\n")
    with open(FOLDER / "files/people.csv", "a") as file:
        file.write(f"{n},person {n}\n")
    run(f"connector create numbers --replace --type generator --topic numbers --set count={n}", "--set", 'fields={"n":{"type":"sequence","start":1}}')
    signature = "sha256=" + hmac.new(b"stored-secret", b"{}", "sha256").hexdigest()
    headers = {"content-type": "application/json", "x-github-event": "push", "x-github-delivery": str(n), "x-hub-signature-256": signature}
    call("POST", "/v1/webhooks/github/events", auth=None, data=b"{}", headers=headers)


def check_rounds(n):
    rounds = [str(one) for one in range(1, n + 1)]
    assert (found := read("packed")) == [f"{one} {codec} " * 50 for one in rounds for codec in CODECS], found
    for topic in ["ledger", "sequenced"]:
        assert (found := read(topic)) == rounds, (topic, found)
    check_archive(n)
    until_equal("compaction", lambda: read("compacted"), ["last"] * (n - 1) + [str(n), "last"])
    until_rows("SELECT shout(name) FROM stock ORDER BY 1", [f"ITEM {one}" for one in rounds])
    until_rows("SELECT _value->>'count', count(*) FROM counts GROUP BY 1 ORDER BY 1", [f"{one},{KEYS}" for one in rounds])
    until_equal("the file source", lambda: read("lines"), rounds)
    until_equal("the CSV source", lambda: [json.loads(value) for value in read("people")], [{"id": int(one), "name": f"person {one}"} for one in rounds])
    until_equal("the generator", lambda: [str(json.loads(value)["n"]) for value in read("numbers")], rounds)
    until_equal("the rule", lambda: [json.loads(value)["id"] for value in read("pushes")], rounds)
    objects = lambda: sorted(line for path in FOLDER.glob("files/objects/**/*.jsonl") for line in path.read_text().splitlines())
    until_equal("the sink", lambda: [str(json.loads(line)["round"]) for line in objects()], rounds)
    until_equal("the sink of Parquet", lambda: len(list(FOLDER.glob("files/parquet/**/*.parquet"))), n)


def result(name):
    """Returns the header and the sorted rows of an object."""
    header, *lines = call("POST", "/v1/sql", {"query": f"SELECT * FROM {name}", "format": "csv"}).text.splitlines()
    return [header, *sorted(lines)]


def settled_results():
    """Returns the results of all objects once they have stopped changing."""
    last = None
    while (found := {name: result(name) for name in OBJECTS}) != last:
        last = found
        time.sleep(6)
    return found


def create(guests):
    (FOLDER / "files").mkdir()
    (FOLDER / "files/lines.txt").touch()
    (FOLDER / "files/people.csv").write_text("id,name\n")
    for name, text in SCHEMAS.items():
        (FOLDER / name).write_text(text)
        run(f"schema register {name.split('.')[0]} {name}")
    for name, options in TOPICS.items():
        run(f"topic create {name} {options}")
    guest = f"{guests}/conformance/conformance.wasm"
    run(f'function deploy count {guest} -i events -t counts --state --settings {{"mode":"count"}}')
    run(f'function deploy quiet {guest} -i visits -t quiet --state --settings {{"mode":"sessions","gap_ms":{TIMER_SECONDS * 1000}}}')
    run(f'function deploy upper {guest} --settings {{"mode":"upper"}}')
    # This component is for the interface 1.0.0.
    run(f"function deploy filter {guests}/filter/filter.wasm -i charges -t fees")
    follow = "--type file --set follow=true --set poll_interval_ms=100"
    run(f"connector create lines {follow} --topic lines --set path={FILES}/lines.txt --set format=lines")
    run(f"connector create people {follow} --topic people --set path={FILES}/people.csv", "--set", 'types={"id":"integer","name":"string"}')
    sink = "--type object-store --topic history --set roll_ms=100"
    run(f"connector create objects {sink} --set url=file://{FILES}/objects --set format=json-lines")
    run(f"connector create parquet {sink} --set url=file://{FILES}/parquet")
    run("bus create shop")
    run('rule create pushes --bus shop --to-topic pushes --pattern {"type":["push"]}')
    run("webhook create github --bus shop --signature github", stdin="stored-secret")
    run("connection create crm --api-key x-key", stdin="stored-key")
    run("destination create crm https://crm.invalid --connection crm")
    run("user create ann --role read-only", stdin="ann-password")
    run("user create bob --role none", stdin="bob-password")
    run("acl create bob --operation read --topic cold")
    token = call("POST", "/v1/tokens", {"name": "reader", "user": "ann"}).json()["token"]
    run("quota set producer_byte_rate 1048576 --user ann")
    configure_share_group()
    for statement in TABLES.split(";") + [f"CREATE {text}" for text in OBJECTS.values()]:
        rows(statement)
    # The objects above end up in a snapshot of the metadata, and later changes in its log.
    for entry in range(SNAPSHOT_ENTRIES):
        call("PUT", "/config", {"compatibility": ["NONE", "FULL"][entry % 2]})
    until_equal("the metadata has a snapshot", lambda: any(FOLDER.glob("data/metadata/*.snapshot")), True)
    send("gone", [(None, "deleted")])
    run("tier offload gone")
    run("topic delete gone")
    run("tier backup")

    write_round(1)
    check_rounds(1)
    until_equal("the component for 1.0.0", lambda: len(read("fees")), 1)
    results = settled_results()
    # Without these inputs, a result that is right must come from the stored state.
    for topic in ["orders", "events", "history"]:
        run(f"topic empty {topic} --yes")
    set_timers()
    run("tier backup")
    descriptions = {path: call("GET", path).json() for path in DESCRIPTIONS}
    statements = {name: f"CREATE {text}" for name, text in OBJECTS.items()}
    (FOLDER / "expected.json").write_text(json.dumps({"token": token, **descriptions, "statements": statements, "results": [results]}))


def configure_share_group():
    entry = ConfigEntry("share.auto.offset.reset", "earliest", incremental_operation=AlterConfigOpType.SET)
    admin = client(AdminClient)
    (altered,) = admin.incremental_alter_configs([ConfigResource(ResourceType.GROUP, "share", incremental_configs=[entry])]).values()
    altered.result()


def set_timers():
    """Leaves a timer in the paused function `quiet` and in the paused schedule `due`."""
    run("bus create clock")
    run("schedule create due --bus clock --type due", time.strftime("cron(%-M %-H %-d %-m ? %Y)", time.gmtime(time.time() + 70)))
    send("visits", [("ada", "visit")])
    until_equal("the state", lambda: requests.get(f"http://{HTTP}/v1/functions/quiet/state?key=ada", auth=("root", "root-password")).text.count("count"), 1)
    run("function pause quiet")
    run("schedule pause due")
    assert [len(read(topic)) for topic in ["bus.clock", "quiet"]] == [0, 0], "a timer has fired before its pause"
    run("topic empty visits --yes")


def resume_timers():
    run("function resume quiet")
    run("schedule resume due")


def record():
    expected = json.loads((FOLDER / "expected.json").read_text())
    resume_timers()
    continue_rounds(lambda n: None, lambda: None)
    expected["results"].append(settled_results())
    (FOLDER / "expected.json").write_text(json.dumps(expected))


def continue_rounds(check_results, repair):
    expected = json.loads((FOLDER / "expected.json").read_text())
    call("GET", "/v1/topics/ledger", auth=None, headers={"authorization": f"Bearer {expected['token']}"})
    for path in DESCRIPTIONS:
        assert_within(expected[path], call("GET", path).json(), path)
    status = lambda user, topic: requests.get(f"http://{HTTP}/v1/topics/{topic}", auth=(user, f"{user}-password")).status_code
    assert (found := [status("ann", "ledger"), status("bob", "cold"), status("bob", "ledger")]) == [200, 200, 403], found
    check_rounds(1)
    check_results(1)
    write_round(2)
    repair()
    check_rounds(2)
    check_results(2)
    until_equal("the timer", lambda: [(one["key"], one["count"]) for one in map(json.loads, read("quiet"))], [("ada", 1)])
    until_equal("the schedules", lambda: [json.loads(value)["type"] for value in read("bus.clock")], ["due"])


def comparable(lines):
    """Leaves out the time and the place of a record. The release wrote a whole float with `.0`."""
    header, *values = csv.reader(lines)
    kept = [at for at, name in enumerate(header) if name not in ["_partition", "_offset", "_timestamp"]]
    return [header, *sorted([row[at].removesuffix(".0") for at in kept] for row in values)]


def check_results(n):
    """An object that has stopped keeps the rows of the first round, and so does its reader `largest`.

    The plain view `summary` has none, and refuses.
    """
    results = json.loads((FOLDER / "expected.json").read_text())["results"]
    run("sql -c", "SELECT * FROM summary", refusal="a column without AS")
    for name in OBJECTS.keys() - {"summary"}:
        until_equal(name, lambda name=name: comparable(result(name)), comparable(results[0 if name in [*STOPPING, "largest"] else n - 1][name]))


def deploy_new_builds():
    """A function with state stops at its first change of that. A new build goes on from its state, timers and positions."""
    until_stopped(set(STOPPING) - {"summary"})
    for name, guest in [("count", GUEST), ("quiet", GUEST), ("filter", GUEST.parents[1] / "filter/filter.wasm")]:
        run(f"function deploy {name} {guest}")


def check_and_continue():
    resume_timers()
    continue_rounds(check_results, deploy_new_builds)
    until_equal("the fees", lambda: [json.loads(value)["id"] for value in read("fees")], [1, 2])
    until_stopped(set(STOPPING) - {"count", "quiet", "filter", "summary"})
    # The topics of these tables had no option that said so.
    for statement in ["UPDATE stock SET name = 'new' WHERE id = 1", "DELETE FROM stock WHERE id = 2", "ALTER TABLE sales ADD COLUMN note text"]:
        rows(statement)
    until_rows("SELECT id, name, (SELECT count(note) FROM sales) FROM stock", ["1,new,0"])


def verify(*_):
    assert send_sequence(0) == 0, "the node has forgotten the producer, and has stored its batch again"
    check_and_continue()


def restore(*_):
    run("tier restore --yes")
    for kind in KINDS:
        for name in {one["name"] for one in call("GET", f"/v1/{kind}s").json()} - {"quiet", "due"}:
            call("POST", f"/v1/{kind}s/{name}/resume")
    check_and_continue()


if __name__ == "__main__":
    globals()[STEP](*MORE)
