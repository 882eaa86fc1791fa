"""Checks functions whose output is a prefix.

output_prefixes.py PART [ROUND] BINARY HTTP KAFKA
"""

import collections
import json
import os
import pathlib
import shlex
import subprocess
import sys
import tempfile

import requests
from command_line import BINARY, HTTP, KAFKA, URL, equal, eventually, parsed
from confluent_kafka import Consumer, KafkaError, TopicPartition

PART = sys.argv[1]
FOLDER = pathlib.Path(tempfile.mkdtemp())
TOPICS_MAX = 100
# Names of topics in the last round of a load. Each shard has half of them, so they compete for the limit.
KINDS = 150
RECORDS = 3000
ROUTE = """export function process(record, out) {
  for (const topic of record.json().to) out.row({ topic, headers: [["h", "1"]] });
}"""
COUNT = """export function process(record, out) {
  const count = (record.state.get() ?? 0) + 1;
  record.state.set(count);
  out.row({ topic: record.json().to[0], json: count });
}"""


def cli(line, stdin="", user="root", fails=False, with_notes=False):
    """Returns the standard output, or the error of a command that must fail."""
    login = {"MILLSTREAM_USER": user, "MILLSTREAM_PASSWORD": f"{user}-password"} if PART == "deploys" else {}
    environment = os.environ | login | {"MILLSTREAM_HTTP": HTTP}
    done = subprocess.run([BINARY, *shlex.split(line)], input=stdin, env=environment, cwd=FOLDER, capture_output=True, text=True)
    assert (done.returncode != 0) == fails, (user, line, done.stdout, done.stderr)
    return done.stdout + done.stderr if fails or with_notes else done.stdout


def has(text, part):
    assert part in text, (part, text)


def write(path, text):
    (FOLDER / path).parent.mkdir(parents=True, exist_ok=True)
    (FOLDER / path).write_text(text)


def send(topic, *targets, options=""):
    """Sends one record for each list of topics."""
    cli(f"topic produce {topic} {options}", "".join(json.dumps({"to": one}) + "\n" for one in targets))


def consume(topic, form="%v"):
    return cli(f"topic consume {topic} --format '{form}'").splitlines()


def topics(prefix):
    return sorted(row["name"] for row in parsed(cli("topic list -o json")) if row["name"].startswith(prefix))


def describe(function):
    login = ("root", "root-password") if PART == "deploys" else None
    return requests.get(f"{URL}/v1/functions/{function}", auth=login, timeout=60).json()


def refusals():
    has(cli("function deploy f route.js --input in --to *", fails=True), "the start of a topic's name")
    cli("sql -c 'CREATE MATERIALIZED VIEW \"views.n\" AS SELECT count(*) FROM \"in\"'")
    cli("queue create jobs")
    deploy = "function deploy f route.js --input in"
    for options, expected in [
        ("--to a*b", "the start of a topic's name"),
        ("--to a**", "the start of a topic's name"),
        ("--to 'a b*'", "the start of a topic's name"),
        ("--to _*", "internal topic"),
        ("--to __millstream_state_*", "internal topic"),
        ("--to i*", 'its input "in"'),
        ("--to in*", 'its input "in"'),
        ("--to t.* --table t.1", 'its table "t.1"'),
        ("--to e.* --on-error dead-letter --dead-letter-topic e.dead", 'its dead-letter topic "e.dead"'),
        ("--to e.* --input e.*", "expected a topic name"),
        ("--to e.* --decode --same-schema", "an output is a prefix"),
        ("--to views.*", 'materialized view "views.n"'),
        ("--to queue.*", 'queue "jobs"'),
    ]:
        has(cli(f"{deploy} {options}", fails=True), expected)

    # The owner comes second.
    cli("function deploy first route.js --input in --to late.* --to queue.late* --to bus.late*")
    for line in [
        "sql -c 'CREATE MATERIALIZED VIEW \"late.n\" AS SELECT count(*) FROM \"in\"'",
        "queue create later",
        "bus create later",
        "connector create late --type postgres-cdc --set url=postgres://app@127.0.0.1:1/shop --set tables=t",
    ]:
        has(cli(line, fails=True), 'function "first" can write')
    cli("function deploy first route.js --input in --to other.*")
    cli("queue create later")
    has(cli("function rollback first", fails=True), 'queue "later"')
    cli("function delete first")


def rights():
    cli("acl create ann --team ann")
    cli("user create ann --role none", "ann-password\n")
    cli("acl create ann --topic in --operation read")
    deploy = "function deploy ann.f route.js --input in --to e.*"
    whole = "--topic e. --prefixed --operation write,create"
    for acls, missing in [
        ([], "write"),
        (["--topic e.* --operation all"], "write"),
        (["--topic e. --operation all"], "write"),
        (["--topic e.a --prefixed --operation all"], "write"),
        (["--topic e. --prefixed --operation write"], "create"),
        (["--topic e. --prefixed --operation create"], "write"),
        ([whole, "--topic e.x --deny --operation write"], "write"),
        ([whole, "--topic e.x --prefixed --deny --operation create"], "create"),
        ([whole, "--topic e --prefixed --deny --operation all"], "write"),
        ([whole, "--topic f --deny --operation all", "--topic e.x --deny --operation read"], None),
        (["--topic e --prefixed --operation write", "--cluster --operation create"], None),
    ]:
        for acl in acls:
            cli(f"acl create ann {acl}")
        if missing:
            has(cli(deploy, user="ann", fails=True), f'lacks the permission {missing} on topic "e.*"')
        else:
            cli(deploy, user="ann")
            cli("function delete ann.f")
        for acl in acls:
            cli(f"acl delete ann {acl}")

    cli(f"acl create ann {whole}")
    cli(deploy, user="ann")
    for loss, repair, acl in [
        ("create", "delete", "--topic e.unused --deny --operation write"),
        ("delete", "create", "--topic e. --prefixed --operation create"),
    ]:
        cli(f"acl {loss} ann {acl}")
        eventually(lambda: describe("ann.f")["state"] == "paused")
        has(cli("function resume ann.f", fails=True), 'on topic "e.*"')
        cli(f"acl {repair} ann {acl}")
        cli("function resume ann.f")


def error_policy():
    cli("topic create in --partitions 2")
    cli("topic create e.typed")
    write("typed.avsc", '{"type": "record", "name": "r", "fields": [{"name": "to", "type": {"type": "array", "items": "string"}}]}')
    cli("schema register e.typed-value typed.avsc")
    cli("function deploy f route.js --input in --to e.* --decode --on-error dead-letter --dead-letter-topic dead")
    failures = [
        (["e.a", "e.b c"], "expected a match of"),
        (["e." + "x" * 300], "expected a match of"),
        (["e.a.b", "e.a_b"], "could not create"),
        (["e.*"], "names no topic"),
        (["other"], "--to 'events.*'"),
    ]
    send("in", ["e.a"], ["e.typed"], *[targets for targets, _ in failures], options="-p 0")
    cli("wait e.a")
    equal(consume("e.a", "%v %h"), ['{"to": ["e.a"]} h=1'])
    equal(consume("e.typed"), ['{"to":["e.typed"]}'])
    errors = [dict(row["headers"])["millstream.error"] for row in parsed(cli("topic consume dead -o json"))]
    equal(len(errors), len(failures))
    for error, (_, expected) in zip(errors, failures):
        has(error, expected)
    equal(requests.get(f"{URL}/v1/topics/e.a", timeout=60).json()["partitions"], 2)

    # A dry run creates no topic.
    send("in", ["e.new"], options="-p 1")
    spec = describe("f")["spec"]
    cli("wait")
    cli("topic delete e.new")
    tried = requests.post(f"{URL}/v1/components/test", json={"name": "f", "spec": spec, "topic": "in", "last": 1}, timeout=60)
    equal(tried.json()["records"][0]["outputs"][0]["topic"], "e.new")
    assert "e.new" not in topics("e.")

    has(cli("reprocess f", fails=True), 'the prefix "e.*"')
    has(cli("function reset f --to earliest", fails=True), "topic/e.*")
    cli("function deploy back route.js --input e.a --to in --from-latest")
    has(describe("back")["warning"], 'topic "e.*"')
    cli("function delete back")


def limit():
    """A record that fails leaves no trace in the state."""
    cli("topic create many")
    send("many", *[[f"m.{at}"] for at in range(TOPICS_MAX + 1)], ["m.0"], options="-k key")
    has(cli("function deploy count count.js --input many --to m.* --state", fails=True), "topic create m.100")
    equal(len(topics("m.")), TOPICS_MAX)
    cli("topic create m.100")
    cli("function resume count")
    cli("wait")
    equal(consume("m.100") + consume("m.0"), ["101", "1", "102"])


def event_time():
    """The rows of one input partition are not late behind those of another."""
    cli("topic create clicks --partitions 2")
    cli("topic create t.all")
    cli("function deploy timed route.js --input clicks --to t.*")
    view = "CREATE MATERIALIZED VIEW hours WITH (lateness = '1 second') AS SELECT date_bin(INTERVAL '1 hour', _timestamp) AS h, count(*) AS n FROM \"t.all\" GROUP BY h"
    cli(f"sql -c {shlex.quote(view)}")
    for partition, age in [(0, "9h"), (1, "9h"), (0, "1h"), (1, "5h")]:
        send("clicks", ["t.all"], options=f"-p {partition} --timestamp {age}")
        cli("wait hours")
    equal(cli("sql -o csv -c 'SELECT sum(n) AS n FROM hours'").split(), ["n", "4"])


def project():
    function = '[function.p]\nsource = "route.js"\ninputs = ["p_in"]\noutputs = ["p.*"]\n'
    write("p/route.js", ROUTE)
    write("p/project.toml", f'name = "p"\n[topic.p_in]\n[topic."p.declared"]\npartitions = 3\n{function}')
    cli("apply -C p")
    send("p_in", ["p.declared", "p.new"])
    cli("wait p")
    has(cli("diff -C p"), "no changes")
    cli("export copy --only p")
    has(cli("diff -C copy"), "no changes")
    write("p/route.js", ROUTE + "\n// edited")
    has(cli("apply -C p --preview --since 1h"), "it chooses its topics by a prefix")
    # `reprocess` would refuse the function, so nothing advises it.
    for line in ["apply -C p", "function deploy p route.js"]:
        assert "reprocess" not in cli(line, with_notes=True), line
    write("p/project.toml", f'name = "p"\n[topic.p_in]\n{function}')
    has(cli("apply -C p --prune --accept-loss topic/p.declared", fails=True), "function/p uses it")
    write("p/project.toml", f'name = "p"\n[topic.q_in]\n{function.replace("p_in", "q_in").replace("p.*", "q.*")}')
    write("p/sql/view.sql", 'CREATE MATERIALIZED VIEW "q.n" AS SELECT count(*) FROM q_in;')
    has(cli("apply -C p", fails=True), "belongs to view/q.n")
    equal(topics("q"), [])


def load(number):
    if number == 0:
        cli("topic create in --partitions 2")
        cli("function deploy f route.js --input in --to e.* --shards 2 --on-error dead-letter --dead-letter-topic dead")
    kinds = KINDS if number else KINDS // 3
    ids = range(number * RECORDS, (number + 1) * RECORDS)
    records = [{"partition": at % 2, "key": str(at), "value": {"to": [f"e.{at % kinds}"]}} for at in ids]
    cli("topic produce in --json", "".join(json.dumps(one) + "\n" for one in records))
    eventually(lambda: len(topics("e.")) >= (60 if number else 10))


def count():
    cli("wait")
    created = topics("e.")
    equal(len(created), TOPICS_MAX)
    options = {"group.id": "check", "isolation.level": "read_committed", "enable.partition.eof": True}
    consumer = Consumer(options | {"bootstrap.servers": KAFKA})
    partitions = [TopicPartition(topic, index, 0) for topic in [*created, "dead"] for index in range(2)]
    consumer.assign(partitions)
    found = collections.Counter()
    ended = set()
    while len(ended) < len(partitions):
        message = consumer.poll(60)
        if message.error():
            equal(message.error().code(), KafkaError._PARTITION_EOF)
            ended.add((message.topic(), message.partition()))
            continue
        [topic] = json.loads(message.value())["to"]
        equal(message.topic(), topic if topic in created else "dead")
        found[int(message.key())] += 1
    equal(found, collections.Counter(range(2 * RECORDS)))


write("route.js", ROUTE)
write("count.js", COUNT)
if PART == "deploys":
    cli("topic create in")
    refusals()
    rights()
elif PART == "outputs":
    error_policy()
    event_time()
    project()
    limit()
elif PART == "load":
    load(int(sys.argv[2]))
else:
    count()
