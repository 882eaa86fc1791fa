"""Uses EventBridge's API with boto3, and sends webhooks. Every secret contains "hush".

eventbridge.py HTTP[,HTTP...] SCENARIO...: prints the name of each scenario that has passed.
"""

import base64
import hmac
import itertools
import json
import queue
import sys
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from unittest import mock

import boto3
import requests
from botocore.config import Config
from botocore.exceptions import ClientError
from standardwebhooks import Webhook

NODES = [f"http://{address}" for address in sys.argv[1].split(",")]
NEXT_NODE = itertools.cycle(NODES)
TOPIC = "arn:aws:kafka:eu-west-1:123456789012:topic/"
PATTERN = json.dumps({"source": ["my shop"], "detail": {"n": [{"numeric": [">", 1]}]}})
TIMEOUT = 90
# Fields of AWS's service model that moto leaves out.
NOT_IN_MOTO = {
    "create_event_bus": ["Description"],
    "list_event_buses": ["Description", "CreationTime", "LastModifiedTime"],
    "list_api_destinations": ["InvocationRateLimitPerSecond"],
    **{f"{verb}_connection": ["LastModifiedTime"] for verb in ("describe", "update", "delete")},
}
HTTP = requests.Session()
HTTP.trust_env = False


def native(method, path, body=None, user="root", status=None):
    answer = HTTP.request(method, f"{next(NEXT_NODE)}/v1/{path}", json=body, auth=(user, f"{user}-password"))
    assert answer.status_code == status if status else answer.ok, f"{path}: {answer.text}"
    assert "hush" not in answer.text, answer.text
    return answer


def client(key="any", secret="any", url=NODES[0]):
    config = Config(retries={"total_max_attempts": 1}, proxies={})
    return boto3.client("events", "eu-west-1", endpoint_url=url, aws_access_key_id=key, aws_secret_access_key=secret, config=config)


def access_key(user="root"):
    key = native("POST", "tokens", {"name": str(uuid.uuid4()), "user": user, "aws": True}).json()
    return key["access_key_id"], key["token"]


def until(probe):
    deadline = time.monotonic() + TIMEOUT
    while not (found := probe()):
        assert time.monotonic() < deadline
        time.sleep(0.1)
    return found


def values(topic, count):
    """Waits until a topic has at least `count` records, and returns their values."""
    until(lambda: any(one["name"] == topic for one in native("GET", "topics").json()))
    read = lambda: native("GET", f"topics/{topic}/records").text.splitlines()
    until(lambda: len(read()) >= count)
    return [json.loads(json.loads(line)["value"]) for line in read()]


def refused(code, words, call, **arguments):
    try:
        answer = call(**arguments)
    except ClientError as error:
        answer = error.response["Error"]
    assert answer.get("Code") == code and words in answer["Message"], (arguments, answer)


def entry(n, bus="default", **fields):
    return {"Source": "my shop", "DetailType": "Order Placed", "Detail": json.dumps({"n": n}), "EventBusName": bus, **fields}


class Receiver(BaseHTTPRequestHandler):
    received = queue.Queue()

    def do_PUT(self):
        body = json.loads(self.rfile.read(int(self.headers["content-length"])))
        self.send_response(204)
        self.end_headers()
        self.received.put((self.path, self.headers, body))

    def log_message(self, *_):
        pass


def story(events, url, check_deliveries):
    """Creates, uses, changes and deletes one of everything. Returns each operation with its answer."""
    answers = []

    def call(operation, **arguments):
        try:
            answer = getattr(events, operation)(**arguments)
            del answer["ResponseMetadata"]
        except ClientError as error:
            answer = {error.response["Error"]["Code"]: True}
        answers.append((operation, answer))
        return answer

    shop = {"EventBusName": "shop"}
    for name in ["shop", "shop"]:
        call("create_event_bus", Name=name, Description="Orders")
    archive = call("create_event_bus", Name="shop.archive")["EventBusArn"]
    call("describe_event_bus", Name="shop")
    page = call("list_event_buses", NamePrefix="shop", Limit=1)
    call("list_event_buses", NamePrefix="shop", NextToken=page["NextToken"])
    auth = {
        "ApiKeyAuthParameters": {"ApiKeyName": "x-key", "ApiKeyValue": "hush-1"},
        "InvocationHttpParameters": {"HeaderParameters": [{"Key": "x-team", "Value": "a", "IsValueSecret": False}]},
    }
    connection = call("create_connection", Name="api", AuthorizationType="API_KEY", AuthParameters=auth)["ConnectionArn"]
    call("describe_connection", Name="api")
    call("update_connection", Name="api", AuthParameters={"ApiKeyAuthParameters": {"ApiKeyValue": "hush-2"}})
    call("list_connections")
    endpoint = {"InvocationEndpoint": f"{url}/orders/*", "HttpMethod": "POST", "InvocationRateLimitPerSecond": 10}
    destination = call("create_api_destination", Name="api", ConnectionArn=connection, **endpoint)["ApiDestinationArn"]
    call("update_api_destination", Name="api", HttpMethod="PUT")
    call("describe_api_destination", Name="api")
    call("list_api_destinations")
    call("put_rule", Name="big", EventPattern=PATTERN, Description="Large orders", **shop)
    transformer = {"InputPathsMap": {"n": "$.detail.n"}, "InputTemplate": '{"n": <n>, "rule": "<aws.events.rule-name>"}'}
    http = {"PathParameterValues": ["$.detail.n"], "QueryStringParameters": {"v": "1"}}
    targets = [
        {"Id": "api", "Arn": destination, "InputTransformer": transformer, "HttpParameters": http, "RetryPolicy": {"MaximumRetryAttempts": 3}},
        {"Id": "archive", "Arn": archive, "DeadLetterConfig": {"Arn": TOPIC + "failed"}},
    ]
    call("put_targets", Rule="big", Targets=targets, **shop)
    assert call("list_targets_by_rule", Rule="big", **shop)["Targets"] == targets, answers[-3:]
    call("list_rule_names_by_target", TargetArn=archive, **shop)
    call("disable_rule", Name="big", **shop)
    assert call("describe_rule", Name="big", **shop)["State"] == "DISABLED"
    call("put_events", Entries=[entry(9, "shop")])
    call("enable_rule", Name="big", **shop)
    call("list_rules", **shop)
    call("describe_rule", Name="big")
    call("put_events", Entries=[entry(1, "shop"), entry(0, "shop", Detail="{"), entry(2, "shop"), entry(0, "shop", Source="")])
    check_deliveries()
    call("delete_rule", Name="big", **shop)
    call("remove_targets", Rule="big", Ids=["api", "archive"], **shop)
    for _ in range(2):
        call("delete_rule", Name="big", **shop)
        call("delete_api_destination", Name="api")
        call("delete_connection", Name="api")
    for name in ["shop", "shop", "default"]:
        call("delete_event_bus", Name=name)
    call("describe_event_bus", Name="shop")
    return answers


def shape(value, ignored=(), field=None):
    if isinstance(value, dict):
        return {name: shape(inner, ignored, name) for name, inner in value.items() if name not in ignored}
    if isinstance(value, list):
        return [shape(inner, ignored) for inner in value]
    return value if field in ("ErrorCode", "FailedEntryCount", "Name", "State") else type(value).__name__


def like_moto():
    from moto import mock_aws

    receiver = ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
    threading.Thread(target=receiver.serve_forever, daemon=True).start()
    url = f"http://127.0.0.1:{receiver.server_port}"

    def check_deliveries():
        path, headers, body = Receiver.received.get(timeout=TIMEOUT)
        found = (path, headers["x-key"], headers["x-team"], body)
        assert found == ("/orders/2?v=1", "hush-2", "a", {"n": 2, "rule": "big"}), found
        assert [event["data"] for event in values("bus.shop.archive", 1)] == [{"n": 2}]

    ours = story(client(*access_key()), url, check_deliveries)
    assert "hush" not in str(ours)
    with mock_aws():
        theirs = story(client(url=None), url, lambda: None)
    for (operation, our), (_, their) in zip(ours, theirs, strict=True):
        assert shape(our, NOT_IN_MOTO.get(operation, ())) == shape(their), (operation, our, their)


def bad_input():
    events = client(*access_key())
    invalid = "ValidationException"
    for words, call in [
        ("topic alter", events.list_archives),
        ("rule replay", events.list_replays),
        ("acl create", events.put_permission),
        ("webhook create", events.list_event_sources),
        ("load balancer", events.list_endpoints),
    ]:
        refused("UnknownOperationException", words, call)
    refused(invalid, "KmsKeyIdentifier", events.create_event_bus, Name="b", KmsKeyIdentifier="k")
    refused("InvalidEventPatternException", "source", events.put_rule, Name="r", EventPattern='{"source": "a"}')
    refused(invalid, "cron(99", events.put_rule, Name="r", ScheduleExpression="cron(99 * * * ? *)")
    assert events.list_rules()["Rules"] == []
    events.put_rule(Name="r", EventPattern=PATTERN)
    for code, words, target in [
        (invalid, "arn:aws:sns", {"Arn": "arn:aws:sns:eu-west-1:123456789012:t"}),
        (invalid, "SqsParameters", {"Arn": "arn:aws:sqs:eu-west-1:123456789012:q", "SqsParameters": {"MessageGroupId": "g"}}),
        (invalid, "colour", {"Arn": TOPIC + "t", "InputTransformer": {"InputTemplate": '{"a": <colour>}'}}),
    ]:
        refused(code, words, events.put_targets, Rule="r", Targets=[{"Id": "a", **target}])
    events.put_targets(Rule="r", Targets=[{"Id": "a", "Arn": TOPIC + "whole"}])
    # PutRule keeps the targets.
    events.put_rule(Name="r", EventPattern=PATTERN, Description="changed")
    good = entry(2, Resources=["a", "b"], Time=datetime(2020, 1, 2, tzinfo=timezone.utc))
    results = events.put_events(Entries=[entry(3, "nowhere"), entry("x" * 1_000_000), entry(4, Detail="[]"), good])["Entries"]
    assert [one.get("ErrorCode") for one in results] == ["ResourceNotFoundException", "InvalidArgument", "MalformedDetail", None], results
    [event] = values("whole", 1)
    assert event == {
        "version": "0", "id": results[3]["EventId"], "detail-type": "Order Placed", "source": "my shop", "account": "000000000000",
        "time": "2020-01-02T00:00:00Z", "region": "us-east-1", "resources": ["a", "b"], "detail": {"n": 2},
    }, event
    for source, expected in [("my shop", True), ("other", False)]:
        assert events.test_event_pattern(EventPattern=PATTERN, Event=json.dumps({**event, "source": source}))["Result"] == expected


def scheduled_rule():
    events = client(*access_key())
    arn = events.put_rule(Name="tick", ScheduleExpression="rate(1 second)", EventPattern=PATTERN)["RuleArn"]
    events.put_targets(Rule="tick", Targets=[{"Id": "a", "Arn": TOPIC + "ticks"}])
    event = values("ticks", 1)[0]
    assert [event[field] for field in ("source", "detail-type", "resources", "detail")] == ["aws.events", "Scheduled Event", [arn], {}], event
    events.remove_targets(Rule="tick", Ids=["a"])
    for change, count in [(events.disable_rule, 0), (events.enable_rule, 1), (events.delete_rule, 0)]:
        change(Name="tick")
        assert len(native("GET", "schedules").json()) == count
    events.put_rule(Name="daily", ScheduleExpression="rate(1 day)")
    native("DELETE", "rules/default.daily")
    assert native("GET", "schedules").json() == []


def disabled_rule():
    """A target that lags gets exactly the events that arrived while its rule was enabled."""
    events = client(*access_key())
    events.put_rule(Name="lags", EventPattern=PATTERN)
    events.put_targets(Rule="lags", Targets=[{"Id": "a", "Arn": TOPIC + "lagged", "InputPath": "$.detail.n"}])
    native("POST", "rules/default.lags/pause", {})
    for n, change in enumerate([events.disable_rule, events.enable_rule, events.disable_rule], 2):
        events.put_events(Entries=[entry(n, Resources=["a"])])
        change(Name="lags")
    native("POST", "rules/default.lags/resume", {})
    assert values("lagged", 2) == [2, 4]
    native("DELETE", "rules/default.lags")


def tags():
    events = client(*access_key())
    pairs = lambda **tags: [{"Key": key, "Value": value} for key, value in tags.items()]
    read = lambda arn: {tag["Key"]: tag["Value"] for tag in events.list_tags_for_resource(ResourceARN=arn)["Tags"]}
    rule = {"Name": "tagged", "EventPattern": PATTERN}
    arns = [events.create_event_bus(Name="tagged", Tags=pairs(a="1", b="2"))["EventBusArn"]]
    arns += [events.put_rule(**rule, EventBusName=bus, Tags=pairs(a="1", b="2"))["RuleArn"] for bus in ("tagged", "default")]
    events.update_event_bus(Name="tagged", Description="changed")
    events.put_rule(**rule, Description="changed", Tags=pairs(ignored=""))
    for arn in arns:
        assert read(arn) == {"a": "1", "b": "2"}, arn
        events.tag_resource(ResourceARN=arn, Tags=pairs(b="3", c=""))
        events.untag_resource(ResourceARN=arn, TagKeys=["a", "unknown"])
        refused("ValidationException", "51 tags", events.tag_resource, ResourceARN=arn, Tags=pairs(**{str(n): "" for n in range(49)}))
        assert read(arn) == {"b": "3", "c": ""}, arn
    assert events.describe_event_bus(Name="tagged")["Description"] == "changed"
    for bus in ("tagged", "default"):
        events.delete_rule(Name="tagged", EventBusName=bus)
    events.delete_event_bus(Name="tagged")
    for arn in arns:
        refused("ResourceNotFoundException", "tagged", events.list_tags_for_resource, ResourceARN=arn)
    assert read(events.create_event_bus(Name="tagged")["EventBusArn"]) == {}


def in_use():
    """A connection or destination can be deleted only after its last user."""
    events = client(*access_key())
    url = "http://127.0.0.1:9"
    native("POST", "buses", {"name": "quiet"})
    native("POST", "connections", {"name": "used", "spec": {"authorization": {"basic": {"username": "u", "password": "hush"}}}})
    native("POST", "destinations", {"name": "used", "spec": {"url": url, "method": "POST", "connection": "used"}})
    rule = {"input": {"bus": "quiet"}, "pattern": {"type": ["a"]}}
    native("POST", "rules", {"name": "direct", "spec": {**rule, "target": {"http": {"url": url, "connection": "used"}}}})
    native("POST", "rules", {"name": "named", "spec": {**rule, "targets": [{"id": "a", "destination": {"name": "used"}}]}})
    native("POST", "rules/named/pause", {})
    native("POST", "connectors", {"name": "out", "type": "http-sink", "topics": ["bus.quiet"], "settings": {"url": url, "connection": "used"}})
    for noun, delete, users in [
        ("destination", events.delete_api_destination, ["rule named"]),
        ("connection", events.delete_connection, ["destination used", "rule direct", "connector out"]),
    ]:
        for kind, name in map(str.split, users):
            refused("ValidationException", f'{kind} "{name}"', delete, Name="used")
            assert f'{kind} \\"{name}' in native("DELETE", f"{noun}s/used", status=409).text
            native("DELETE", f"{kind}s/{name}")
    events.delete_connection(Name="used")


def permissions():
    root = client(*access_key())
    root.create_event_bus(Name="private")
    root.update_event_bus(Name="private", Description="changed")
    assert root.describe_event_bus(Name="private")["Description"] == "changed"
    oauth = {
        "AuthorizationEndpoint": "http://127.0.0.1:9/token", "HttpMethod": "POST", "ClientParameters": {"ClientID": "c", "ClientSecret": "hush"},
        "OAuthHttpParameters": {"BodyParameters": [{"Key": "a", "Value": "hush", "IsValueSecret": True}, {"Key": "b", "Value": "hush"}]},
    }
    connection = root.create_connection(Name="c", AuthorizationType="OAUTH_CLIENT_CREDENTIALS", AuthParameters={"OAuthParameters": oauth})
    assert "hush" not in str(root.describe_connection(Name="c"))
    endpoint = {"ConnectionArn": connection["ConnectionArn"], "InvocationEndpoint": "http://127.0.0.1:9/", "HttpMethod": "POST"}
    outside = {"Id": "a", "Arn": root.create_api_destination(Name="d", **endpoint)["ApiDestinationArn"], "HttpParameters": {"HeaderParameters": {"x-a": "hush"}}}
    for user, role in [("reader", "read-only"), ("writer", "write"), ("nobody", "none")]:
        native("POST", f"users/{user}", {"password": f"{user}-password", "role": role})
    key, secret = access_key("writer")
    writer, reader, nobody = client(key, secret), client(*access_key("reader")), client(*access_key("nobody"))
    bus = {"EventBusName": "private"}
    tagged = [writer.put_rule(Name="r", EventPattern=PATTERN, **bus)["RuleArn"], root.describe_event_bus(Name="private")["Arn"]]
    assert nobody.list_event_buses()["EventBuses"] == []
    for call, arguments in [
        (nobody.list_rules, bus),
        *[(nobody.list_tags_for_resource, {"ResourceARN": arn}) for arn in tagged],
        *[(reader.tag_resource, {"ResourceARN": arn, "Tags": [{"Key": "a", "Value": ""}]}) for arn in tagged],
        (reader.put_events, {"Entries": [entry(1, "private")]}),
        (reader.create_event_bus, {"Name": "new"}),
        (reader.update_event_bus, {"Name": "private"}),
        (reader.delete_event_bus, {"Name": "private"}),
        (reader.put_rule, {"Name": "new", "EventPattern": PATTERN, **bus}),
        (reader.disable_rule, {"Name": "r", **bus}),
        (reader.delete_rule, {"Name": "r", **bus}),
        (writer.put_targets, {"Rule": "r", "Targets": [outside], **bus}),
        (writer.list_connections, {}),
        (writer.list_api_destinations, {}),
        (writer.delete_connection, {"Name": "c"}),
        (writer.create_api_destination, {"Name": "new", **endpoint}),
    ]:
        refused("AccessDeniedException", "lacks", call, **arguments)
    root.put_targets(Rule="r", Targets=[outside], **bus)
    assert "hush" not in str(reader.list_targets_by_rule(Rule="r", **bus))
    for path in ["rules/private.r", "connections"]:
        native("GET", path)
    until(lambda: "connection:c" in native("GET", "topics/__millstream_audit/records").text)
    signatures(key, secret)

    spec = {"bus": "private", "signature": "github", "secret": "hush"}
    native("POST", "webhooks", {"name": "own", "spec": {**spec, "secret": "${env:MILLSTREAM_SECRET_A}"}}, "writer", 403)
    native("POST", "webhooks", {"name": "own", "spec": spec}, "writer")
    native("POST", "webhooks", {"name": "login", "spec": {"bus": "private", "signature": "none"}})
    answer = post("login", "{}", {}, 401)
    assert answer.headers["connection"] == "close", "the body was not read, so the connection cannot be used again"
    native("POST", "webhooks/login/events", {}, "reader", 403)
    native("POST", "webhooks/login/events", {}, "writer", 202)
    post("own", "{}", github("{}"), 202)
    native("DELETE", "users/writer")
    post("own", "{}", github("{}"), 403)
    native("POST", "users/writer", {"password": "another person", "role": "write"})
    refused("UnrecognizedClientException", "deleted", writer.list_event_buses)


def signatures(key, secret):
    refused("UnrecognizedClientException", "unknown", client("other", secret).list_event_buses)
    refused("InvalidSignatureException", "wrong", client(key, "other").list_event_buses)
    with mock.patch("botocore.auth.get_current_datetime", lambda: datetime.now(timezone.utc) - timedelta(minutes=6)):
        refused("InvalidSignatureException", "expired", client(key, secret).list_event_buses)
    for tamper in [
        lambda request, **_: setattr(request, "body", b"[]"),
        lambda request, **_: request.headers.update({"X-Amz-Target": "AWSEvents.ListRules"}),
    ]:
        events = client(key, secret)
        events.meta.events.register("before-send", tamper)
        refused("InvalidSignatureException", "wrong", events.list_event_buses)
    for bearer in (key, secret):
        assert HTTP.get(f"{NODES[0]}/v1/topics", headers={"authorization": f"Bearer {bearer}"}).status_code == 401


def parallel_changes():
    """Adds targets to one rule through all nodes at once, and puts an event through each."""
    clients = [client(url=url) for url in NODES]
    clients[0].put_rule(Name="r", EventPattern=PATTERN)
    targets = [{"Id": str(n), "Arn": TOPIC + "copies", "InputPath": "$.detail.n"} for n in range(5)]
    with ThreadPoolExecutor(len(targets)) as pool:
        list(pool.map(lambda target, events: events.put_targets(Rule="r", Targets=[target]), targets, itertools.cycle(clients)))
    for n, events in enumerate(clients):
        pages = events.get_paginator("list_targets_by_rule").paginate(Rule="r", PaginationConfig={"PageSize": 2})
        assert [page["Targets"] for page in pages] == [targets[:2], targets[2:4], targets[4:]]
        assert events.put_events(Entries=[entry(n + 2)])["FailedEntryCount"] == 0
    assert sorted(values("copies", 15)) == sorted([2, 3, 4] * 5)


STANDARD_SECRET = "whsec_" + base64.b64encode(b"hush" * 8).decode()


def standard(body, age=0):
    at = datetime.now(timezone.utc) - timedelta(seconds=age)
    signature = Webhook(STANDARD_SECRET).sign("msg_1", at, body)
    return {"webhook-id": "msg_1", "webhook-timestamp": str(int(at.timestamp())), "webhook-signature": f"v1,b2xk {signature}"}


def svix(body, age=0):
    return {name.replace("webhook", "svix"): value for name, value in standard(body, age).items()}


def github(body):
    signature = hmac.digest(b"hush", body.encode(), "sha256").hex()
    return {"x-hub-signature-256": f"sha256={signature}", "x-github-delivery": "d-1", "x-github-event": "push"}


def stripe(body, age=0):
    at = int(time.time()) - age
    signature = hmac.digest(b"whsec_hush", f"{at}.{body}".encode(), "sha256").hex()
    return {"stripe-signature": f"t={at},v1=00,v1={signature},v0=00"}


def post(webhook, body, headers, status):
    url = f"{next(NEXT_NODE)}/v1/webhooks/{webhook}/events"
    answer = HTTP.post(url, data=body.encode(), headers={"content-type": "application/json", **headers})
    assert answer.status_code == status, (webhook, answer.text)
    return answer


def webhooks():
    native("POST", "buses", {"name": "hooks"})
    body = '{"id": "evt_1",\n "type": "invoice.paid", "city": "Zürich"}'
    for sign, secret in [(standard, STANDARD_SECRET), (svix, STANDARD_SECRET), (github, "hush"), (stripe, "whsec_hush")]:
        name = sign.__name__
        spec = {"bus": "hooks", "signature": "standard" if sign is svix else name}
        native("POST", "webhooks", {"name": name, "spec": spec}, status=400)
        native("POST", "webhooks", {"name": name, "spec": {**spec, "secret": secret}})
        assert "is missing" in post(name, body, {}, 401).text
        assert "signature is wrong" in post(name, body + " ", sign(body), 401).text
        assert "not JSON" in post(name, "{", sign("{"), 400).text
        for age in [] if sign is github else [400, -400]:
            assert "timestamp" in post(name, body, sign(body, age), 401).text
        assert [post(name, body, sign(body), 202).json()["duplicates"] for _ in range(3)] == [0, 1, 1]
    found = [(event["source"], event["id"], event["type"], event["data"]) for event in values("bus.hooks", 4)]
    expected = [("standard", "msg_1", "invoice.paid"), ("svix", "msg_1", "invoice.paid"), ("github", "d-1", "push"), ("stripe", "evt_1", "invoice.paid")]
    assert found == [(f"/webhooks/{name}", id, kind, json.loads(body)) for name, id, kind in expected], found


for scenario in sys.argv[2:]:
    globals()[scenario]()
    print(json.dumps(scenario))
