"""Destroys data in every way that a node offers, and expects an audit event for each.

The routes come from the node's OpenAPI document. The statements, the operations of AWS and Kafka's requests come from
the tables that dispatch them. Each needs a case here, or a place in KEEPS_DATA.

destructions.py POSTGRES BINARY HTTP KAFKA, for a node without users.
"""
import base64
import json
import re
import socket
import struct
import sys
from pathlib import Path

import boto3
import psycopg
import requests
from botocore.config import Config
from command_line import KAFKA, URL, eventually, parsed
from confluent_kafka import TopicCollection
from confluent_kafka import admin as kafka

ROOT = Path(__file__).resolve().parents[3]
# They read, append, acknowledge, or change only definitions and rights, which audit.rs checks.
KEEPS_DATA = {
    "http": r"""GET:.* POST:/ POST:/0+/{} POST:/compatibility/.* .*:/(config|mode)(/{})? POST:/subjects/{}(/versions)?
        .*:/v1/(acls|acls/delete|quotas|session|session/password|tokens|tokens/{}|users/{}|projects/{}|dev/advertised)
        POST:/v1/(alerts|buses|connections|connectors|delays|destinations|functions|queues|rules|schedules|streams|topics|webhooks)
        POST:/v1/(dry-run|wait|sql|sql/follow|sql/table) PUT:/v1/components PATCH:/v1/groups/{} DELETE:/v1/cluster/nodes/{}
        POST:/v1/.*/(events|test|discover|form|validate|commit|take-over|redeliver|replay|records|resend) POST:/v1/links/{}/(acls|promote)
        POST:/v1/tier/(backup|backup/start|new-cluster|offload|restore|restore/plan)
        DELETE:/v1/(alerts|connections|destinations|schedules|webhooks)/{} POST:/v1/(alerts|schedules)/{}/{}""",
    "sql": "Query Create(View|Function|Table|Schema|Index) Drop(View|Function|Indexes) AddColumns Cancel Write Insert Upsert",
    "aws": """(Describe|List|Get|Create|Update|Put|Test|Tag|Untag|Enable|Disable|Send|Receive|ChangeMessage).* RemoveTargets
        Delete(Connection|ApiDestination|Message|MessageBatch) (Start|Cancel)MessageMoveTask""",
    "kafka": """(List|Create|Sasl|Read|Add).* .*(Describe|Fetch|Heartbeat|Telemetry|DelegationToken).* Produce Metadata
        (Txn)?OffsetCommit FindCoordinator (Join|Leave|Sync)Group ApiVersions InitProducerId OffsetForLeaderEpoch EndTxn
        ShareAcknowledge WriteShareGroupState DeleteAcls UpdateFeatures
        Alter(ReplicaLogDirs|PartitionReassignments|ClientQuotas|UserScramCredentials)""",
}
# They succeed only with a stopped replica, so the test looks for the event in their handlers.
NEEDS_A_CLUSTER = {"ElectLeaders": "elect_leaders", "UnregisterBroker": "unregister_broker"}

admin = kafka.AdminClient({"bootstrap.servers": KAFKA})
scram = kafka.ScramCredentialInfo(kafka.ScramMechanism.SCRAM_SHA_256, 4096)
admin.alter_user_scram_credentials([kafka.UserScramCredentialUpsertion("root", scram, b"root-password")])["root"].result()
web = requests.Session()
web.trust_env = False
web.auth = ("root", "root-password")
database = psycopg.connect(f"postgres://root:root-password@{sys.argv[-4]}/millstream", autocommit=True)
cases = []


def http(request, body=None, **options):
    method, path = request.split()
    answer = web.request(method, URL + path, json=body, **options)
    assert answer.ok, f"{request}: {answer.text}"
    return answer


def mark():
    http("PATCH /v1/quotas", {"entity": {"user": "mark"}, "limits": {"producer_byte_rate": 1}})


def case(member, work, *events):
    """Each of `events` is a pattern for `ACTION RESOURCE`. Without one, the work must have no event."""
    mark()
    work()
    mark()
    cases.append((member, events))


def route(request, name, event, body=None):
    member = re.sub(r"{\w*}", "{}", request.split("?")[0]).replace(" ", ":")
    case(("http", member), lambda: http(re.sub("[{}]", "", request.replace("{}", name)), body), event)


def topic(name, **configs):
    http("POST /v1/topics", {"name": name, "partitions": 1, "configs": configs})
    http(f"POST /v1/topics/{name}/records", {"records": [{"value": {"n": 1}}]})


def group(name):
    http(f"POST /v1/groups/{name}/reset", {"topics": ["input"], "to": "earliest", "create": True})


def statements():
    def run(member, text, *events):
        case(("sql", member), lambda: database.execute(text), *events)

    database.execute("CREATE TABLE keyed (n int PRIMARY KEY) WITH (partitions = 3); CREATE TABLE plain (n int)")
    for row in [
        ("Truncate", "TRUNCATE plain", "TRUNCATE topic:plain"),
        ("Truncate", "TRUNCATE keyed", "TRUNCATE topic:keyed"),
        ("Truncate", "TRUNCATE plain, keyed", "TRUNCATE topic:plain", "TRUNCATE topic:keyed"),
        ("Truncate", "BEGIN; INSERT INTO keyed VALUES (9); TRUNCATE keyed; INSERT INTO keyed VALUES (9); COMMIT", "TRUNCATE topic:keyed"),
        ("Truncate", "BEGIN; TRUNCATE keyed, plain; ROLLBACK"),
        ("DropTable", "BEGIN; DROP TABLE keyed; ROLLBACK"),
        ("Modify", "DELETE FROM keyed", "DELETE topic:keyed"),
        ("Modify", "BEGIN; DELETE FROM keyed WHERE n = 1; DELETE FROM keyed WHERE n = 2; COMMIT", "DELETE topic:keyed"),
        ("Modify", "BEGIN; SAVEPOINT s; DELETE FROM keyed; ROLLBACK TO s; INSERT INTO keyed VALUES (3); COMMIT"),
        ("Modify", "DELETE FROM keyed WHERE n < 0"),
        ("Returning", "DELETE FROM keyed RETURNING n", "DELETE topic:keyed"),
    ]:
        database.execute("INSERT INTO keyed VALUES (1), (2) ON CONFLICT DO NOTHING; INSERT INTO plain VALUES (1)")
        run(*row)
    view = "CREATE OR REPLACE MATERIALIZED VIEW total AS SELECT {}(n) AS n FROM plain"
    database.execute(view.format("sum"))
    run("CreateStream", view.format("count"), "CREATE MATERIALIZED VIEW stream:total")
    run("DropStream", "DROP MATERIALIZED VIEW total", "DROP MATERIALIZED VIEW stream:total")
    database.execute(view.format("sum"))
    run("DropTable", "DROP TABLE plain CASCADE", "DROP TABLE topic:plain", "DROP MATERIALIZED VIEW stream:total")
    run("DropTable", "DROP TOPIC keyed", "DROP TOPIC topic:keyed")
    topic("lake", **{"lake.enable": "true"})
    run("Modify", 'DELETE FROM "lake$history" WHERE _offset = 0', "ERASE 1 rows topic:lake")


def routes():
    group("readers")
    http("POST /v1/buses", {"name": "shop"})
    http("POST /v1/queues", {"name": "jobs", "spec": {}})
    for name in "ab":
        http(f"POST /subjects/{name}/versions", {"schema": '"int"'})
    route("POST /v1/verify/{topic}/{}", "input", "repair topic:input", {"repair": True, "delete_extra": True})
    for row in [
        ("POST /v1/lake/{}/rebuild?accept_loss=true", "lake", "lake/rebuild"),
        ("PATCH /v1/topics/{}", "lake", "retention.ms.*topic:lake", {"configs": {"retention.ms": "1"}}),
        ("DELETE /v1/topics/{}/records", "lake", "DELETE .*lake/records"),
        ("DELETE /v1/topics/{}", "lake", "DELETE .*lake"),
        ("POST /v1/lake/{}/purge", "lake", "lake/purge"),
        ("POST /v1/groups/{}/reset", "readers", "reset.*group:readers", {"topics": ["input"], "to": "latest"}),
        ("DELETE /v1/groups/{}", "readers", "DELETE .*readers"),
        ("DELETE /v1/buses/{}", "shop", "delete bus:shop"),
        ("DELETE /v1/queues/{}", "jobs", "delete queue:jobs"),
        ("DELETE /subjects/{}", "a", "DELETE /subjects/a"),
        ("DELETE /subjects/{}?permanent=true", "a", "DELETE /subjects/a"),
        ("DELETE /subjects/{}/versions/{1}", "b", "DELETE /subjects/b/versions/1"),
        ("POST /v1/cluster/accept-loss", "", "accept-loss"),
        ("POST /v1/tier/backup/end", "", "backup/end"),
    ]:
        route(*row)
    component = http("PUT /v1/components", data=(ROOT / "tests/guests/hostile/hostile.wasm").read_bytes(), headers={"content-type": "application/wasm"}).json()
    for kind, body in {
        "function": {"name": "input", "spec": {"component": component["hash"], "inputs": ["idle"], "outputs": ["out"]}},
        "connector": {"name": "input", "type": "http-sink", "topics": ["idle"], "settings": {"url": "http://127.0.0.1:1"}},
        "rule": {"name": "input", "spec": {"input": {"topic": "idle"}, "pattern": {"n": [1]}, "target": {"topic": "out"}}},
        "stream": {"sql": "CREATE STREAM copy AS SELECT _value FROM idle"},
        "delay": {"name": "input", "spec": {}},
    }.items():
        http(f"POST /v1/{kind}s", body)
        name = body.get("name", "copy")
        verb = "purge" if kind == "delay" else "reset"
        route(f"POST /v1/{kind}s/{{}}/{{{verb}}}", name, f"{verb} {kind}:{name}", {"to": "latest"})
        route(f"DELETE /v1/{kind}s/{{}}", name, f"delete {kind}:{name}")
    # The replay fails, so the run lasts until it is abandoned.
    database.execute("CREATE TABLE zeros (n int); INSERT INTO zeros VALUES (0); CREATE STREAM ratios AS SELECT n FROM zeros")
    http("POST /v1/wait", {"names": ["ratios"]})
    database.execute("CREATE OR REPLACE STREAM ratios AS SELECT 1 / n AS n FROM zeros")
    route("POST /v1/reprocess", "", "reprocess stream:ratios", {"name": "ratios", "accept_loss": ["topic/ratios"]})
    route("DELETE /v1/reprocess/{}", "ratios", "abandon reprocess stream:ratios")


def aws():
    key = http("POST /v1/tokens", {"name": "aws", "aws": True}).json()
    session = boto3.Session(key["access_key_id"], key["token"], region_name="eu-west-1")
    sqs, events = (session.client(name, endpoint_url=URL, config=Config(proxies={})) for name in ("sqs", "events"))
    queue = sqs.create_queue(QueueName="mails")["QueueUrl"]
    events.create_event_bus(Name="orders")
    events.put_rule(Name="all", EventBusName="orders", EventPattern='{"source": ["a"]}')
    for member, work, event in [
        ("SetQueueAttributes", lambda: sqs.set_queue_attributes(QueueUrl=queue, Attributes={"MessageRetentionPeriod": "60"}), "queue:mails"),
        ("PurgeQueue", lambda: sqs.purge_queue(QueueUrl=queue), "purge queue:mails"),
        ("DeleteQueue", lambda: sqs.delete_queue(QueueUrl=queue), "delete queue:mails"),
        ("DeleteRule", lambda: events.delete_rule(Name="all", EventBusName="orders"), "delete rule:orders.all"),
        ("DeleteEventBus", lambda: events.delete_event_bus(Name="orders"), "delete bus:orders"),
    ]:
        case(("aws", member), work, event)


def encode(value, is_flexible):
    """Encodes Kafka's types: a tuple is a structure, a list an array, and a number an int32."""
    if isinstance(value, bytes):
        return value
    if isinstance(value, int):
        return struct.pack(">i", value)
    body = value.encode() if isinstance(value, str) else b"".join(encode(part, is_flexible) for part in value)
    if isinstance(value, tuple):
        return body + b"\0" * is_flexible
    return (bytes([len(value) + 1]) if is_flexible else struct.pack(">h" if isinstance(value, str) else ">i", len(value))) + body


def kafka_requests():
    def send(key, version, is_flexible, *fields):
        frame = struct.pack(">hhih", key, version, 1, 0) + b"\0" * is_flexible + encode(fields, is_flexible)
        with socket.create_connection(KAFKA.split(":")) as connection:
            connection.sendall(encode(len(frame), False) + frame)
            assert connection.recv(4)

    for name in ("first", "second"):
        group(name)
    described = admin.describe_topics(TopicCollection(["input"]))["input"].result()
    topic_id = base64.urlsafe_b64decode(f"{described.topic_id}==")
    one = struct.pack(">q", 1)
    for member, request, resource in [
        ("OffsetDelete", (47, 0, False, "first", [("input", [0])]), "group:first"),
        ("DeleteGroups", (42, 0, False, ["second"]), "group:second"),
        ("AlterShareGroupOffsets", (91, 0, True, "workers", [("input", [(0, one)])]), "group:workers"),
        ("DeleteShareGroupOffsets", (92, 0, True, "workers", [("input",)]), "group:workers"),
        ("InitializeShareGroupState", (83, 0, True, "state", [(topic_id, [(0, 1, one)])]), "group:state"),
        ("DeleteShareGroupState", (86, 0, True, "state", [(topic_id, [(0,)])]), "group:state"),
        ("WriteTxnMarkers", (27, 1, True, [(one, b"\0\0", b"\0", [("input", [0])], 0)]), "topic:input"),
        ("DeleteRecords", (21, 0, False, [("input", [(0, one)])], 60000), "topic:input"),
        ("AlterConfigs", (33, 0, False, [(b"\2", "input", [("retention.ms", "1")])], b"\0"), "topic:input"),
        ("IncrementalAlterConfigs", (44, 0, False, [(b"\2", "input", [("retention.ms", b"\0", "2")])], b"\0"), "topic:input"),
        ("DeleteTopics", (20, 1, False, ["input"], 60000), "topic:input"),
    ]:
        case(("kafka", member), lambda: send(*request), f"{member} {resource}")


def source(path):
    return (ROOT / "crates" / path).read_text()


def members():
    paths = http("GET /openapi.json").json()["paths"]
    enums = re.findall(r"pub enum (?:Command|Write) {.*?\n}", source("processing/sql/src/both/session/command.rs"), re.S)
    dispatch = "".join(source(f"api/http/src/{name}.rs") for name in ("eventbridge", "sqs", "sqs/management"))
    return {
        "http": [f"{method.upper()}:{re.sub('{.*?}', '{}', path)}" for path in paths for method in paths[path]],
        "sql": re.findall(r"^    ([A-Z]\w+)", "".join(enums), re.M),
        "aws": re.findall(r'"([A-Z]\w+)" (?:=>|\| )', dispatch),
        "kafka": re.findall(r"^    (\w+), \w+Request,", source("kafka/protocol/src/apis.rs"), re.M),
    }


def logged():
    records = parsed(http("GET /v1/topics/__millstream_audit/records").text)
    events = [json.loads(record["value"]) for record in records]
    text = "".join(f"{event['action']} {event['resource']}\n" for event in events if event["outcome"] == "changed")
    parts = re.split(r'.*"mark".*\n', text)
    return len(parts) > 2 * len(cases) and parts[1::2]


topic("input")
http("POST /v1/topics", {"name": "idle"})
for walk in (statements, routes, aws, kafka_requests):
    walk()
faults = []
for (member, events), found in zip(cases, eventually(logged), strict=True):
    if any(len(re.findall(event, found)) != 1 for event in events) or (found and not events):
        faults.append(f"{member}: {found!r}, expected {events}")
for handler in NEEDS_A_CLUSTER.values():
    assert ".audit(" in source(f"kafka/broker/src/handlers/{handler}.rs"), handler
for api, names in members().items():
    tried = {name for (kind, name), _ in cases if kind == api}
    assert tried <= set(names), tried - set(names)
    harmless = "|".join(KEEPS_DATA[api].split())
    faults += [f"{api} {name} is not classified" for name in set(names) - tried - set(NEEDS_A_CLUSTER) if not re.fullmatch(harmless, name)]
assert not faults, f"{len(faults)} of {len(cases)}:\n" + "\n".join(faults)
