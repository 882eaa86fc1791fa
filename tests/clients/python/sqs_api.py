"""Uses SQS's API with boto3 and signatures, for the cases that moto's tests do not have.

sqs_api.py HTTP KAFKA SCENARIO...: prints the name of each scenario that has passed.
"""

import json
import select
import socket
import sys
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

import boto3
import requests
from botocore.config import Config
from botocore.exceptions import ClientError
from confluent_kafka import AcknowledgeType, Producer, ShareConsumer

HOST, PORT = sys.argv[1].split(":")
URL = f"http://{sys.argv[1]}"
KAFKA = sys.argv[2]
ARN = "arn:aws:sqs:eu-west-1:123456789012:"
MISSING = "AWS.SimpleQueueService.NonExistentQueue"
UNSUPPORTED = "AWS.SimpleQueueService.UnsupportedOperation"
INVALID = "InvalidParameterValue"
HTTP = requests.Session()
HTTP.trust_env = False
HTTP.auth = ("root", "root-password")


def native(method, path, body=None):
    answer = HTTP.request(method, f"{URL}/{path}", json=body)
    assert answer.ok, f"{path}: {answer.text}"
    return answer.json() if answer.content else None


def client(service="sqs", user="root"):
    key = native("POST", "v1/tokens", {"name": str(uuid.uuid4()), "user": user, "aws": True})
    config = Config(retries={"total_max_attempts": 1}, proxies={})
    return boto3.client(service, "eu-west-1", endpoint_url=URL, aws_access_key_id=key["access_key_id"], aws_secret_access_key=key["token"], config=config)


SQS = client()


def create(name, **attributes):
    return SQS.create_queue(QueueName=name, Attributes=attributes)["QueueUrl"]


def receive(queue, count=0, **options):
    """Waits for `count` messages."""
    messages = []
    while True:
        answer = SQS.receive_message(QueueUrl=queue, MaxNumberOfMessages=10, WaitTimeSeconds=20 if count else 0, AttributeNames=["All"], MessageAttributeNames=["All"], **options)
        assert "Messages" in answer or not count, messages
        messages += answer.get("Messages", [])
        if len(messages) >= count:
            return messages


def counts(name):
    row = native("GET", f"v1/queues/{name}")
    return [row[field] for field in ("waiting", "running", "delayed", "dead")]


def refused(code, words, call, *arguments, **options):
    try:
        answer = call(*arguments, **options)
    except ClientError as error:
        answer = error.response["Error"]
    assert isinstance(answer, dict) and answer.get("Code") == code and words in answer["Message"], (arguments, options, answer)


def start_polls(queue, count):
    token = native("POST", "v1/tokens", {"name": str(uuid.uuid4()), "user": "root"})["token"]
    body = json.dumps({"QueueUrl": queue, "WaitTimeSeconds": 20})
    head = f"POST / HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer {token}\r\ncontent-type: application/x-amz-json-1.0\r\nx-amz-target: AmazonSQS.ReceiveMessage"
    polls = [socket.create_connection((HOST, int(PORT)), timeout=15) for _ in range(count)]
    for poll in polls:
        poll.sendall(f"{head}\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode())
    return polls


def bad_input():
    refused(INVALID, "consumer group", create, "a.fifo", FifoQueue="true")
    refused(INVALID, "1 to 80", create, "a.b")
    refused(UNSUPPORTED, "acl create", SQS.add_permission, QueueUrl="a", Label="l", AWSAccountIds=["1"], Actions=["*"])
    refused(INVALID, "does not exist", create, "a", RedrivePolicy=json.dumps({"deadLetterTargetArn": ARN + "none"}))
    refused(MISSING, "does not exist", receive, "a")
    native("POST", "v1/topics", {"name": "queue.taken"})
    refused("QueueAlreadyExists", "belongs to no queue", create, "taken")
    refused(MISSING, "does not exist", SQS.delete_queue, QueueUrl="taken")
    native("GET", "v1/topics/queue.taken")
    with ThreadPoolExecutor(6) as pool:
        [queue] = set(pool.map(create, ["a"] * 6))
    refused(INVALID, "<= 900", SQS.send_message, QueueUrl=queue, MessageBody="x", DelaySeconds=1000 * 365 * 86400)
    refused("InvalidMessageContents", "#x0", SQS.send_message, QueueUrl=queue, MessageBody="\0")
    assert counts("a") == [0, 0, 0, None]
    old = HTTP.post(queue, data={"Action": "SendMessage"}, headers={"X-Amz-Date": "20260101T000000Z"})
    assert old.status_code == 400 and "upgrade its AWS SDK" in old.text, old.text
    # The node has not read that body, and closes the connection if the body came after its answer.
    HTTP.close()
    # Ruby's SDK sends its requests to the queue's URL.
    ruby = client()
    ruby.meta.events.register("before-sign", lambda request, **_: setattr(request, "url", queue))
    ruby.send_message(QueueUrl=queue, MessageBody="x")
    assert counts("a") == [1, 0, 0, None]


def receipts():
    queue, other = create("receipts"), create("other")
    SQS.send_message_batch(QueueUrl=queue, Entries=[{"Id": body, "MessageBody": body} for body in "ab"])
    first, second = [message["ReceiptHandle"] for message in receive(queue, 2)]
    delete = lambda url, handle: SQS.delete_message(QueueUrl=url, ReceiptHandle=handle)
    refused("ReceiptHandleIsInvalid", "invalid", delete, queue, second[:-16] + first[-16:])
    refused("ReceiptHandleIsInvalid", "invalid", delete, other, first)
    delete(queue, first)
    refused(INVALID, "does not exist", SQS.change_message_visibility, QueueUrl=queue, ReceiptHandle=first, VisibilityTimeout=0)
    assert counts("receipts") == [0, 1, 0, None]
    SQS.delete_queue(QueueUrl=queue)
    refused("ReceiptHandleIsInvalid", "invalid", delete, create("receipts"), second)
    assert counts("receipts") == [0, 0, 0, None]


def own_topic():
    queue = create("own", MessageRetentionPeriod="60")
    retention = lambda: SQS.get_queue_attributes(QueueUrl=queue, AttributeNames=["All"])["Attributes"]["MessageRetentionPeriod"]
    assert create("own", MessageRetentionPeriod="60") == queue
    SQS.set_queue_attributes(QueueUrl=queue, Attributes={"MessageRetentionPeriod": "90"})
    assert retention() == "90"
    SQS.send_message(QueueUrl=queue, MessageBody="x", DelaySeconds=900)
    for topic in ("queue.own", "queue.own.delayed"):
        assert "belongs to the queue" in HTTP.delete(f"{URL}/v1/topics/{topic}").text
    assert (found := counts("own")) == [0, 0, 1, None], found
    SQS.delete_queue(QueueUrl=queue)


def existing_topic():
    native("POST", "v1/topics", {"name": "orders", "partitions": 2})
    schema = {"type": "record", "name": "order", "fields": [{"name": "n", "type": "int"}, {"name": "s", "type": "string"}]}
    native("POST", "subjects/orders-value/versions", {"schema": json.dumps(schema)})
    records = [{"key": "a", "value": {"n": 1, "s": "\uffff"}, "partition": 0, "headers": {"h": "v"}}, {"key": "b", "partition": 1}]
    native("POST", "v1/topics/orders/records", {"records": records, "schema": "json"})
    queue = create("changes", Topic="orders")
    messages = receive(queue, 2, VisibilityTimeout=60)
    shown = {one["Body"].replace(" ", ""): {name: value["StringValue"] for name, value in one["MessageAttributes"].items()} for one in messages}
    assert shown == {r'{"n":1,"s":"\uffff"}': {"millstream.key": "a", "h": "v"}, "null": {"millstream.key": "b", "millstream.tombstone": "true"}}, shown
    SQS.change_message_visibility(QueueUrl=queue, ReceiptHandle=messages[0]["ReceiptHandle"], VisibilityTimeout=0)
    assert uuid.UUID(receive(queue, 1)[0]["MessageId"]) == uuid.UUID(messages[0]["MessageId"])
    refused(UNSUPPORTED, "write to that topic", SQS.send_message, QueueUrl=queue, MessageBody="x")
    SQS.delete_queue(QueueUrl=queue)
    assert native("GET", "v1/topics/orders")["records"] == 2


def delay_and_dead_letters():
    dead = create("dead")
    queue = create("jobs", RedrivePolicy=json.dumps({"deadLetterTargetArn": ARN + "dead", "maxReceiveCount": 1}))
    SQS.delete_queue(QueueUrl=dead)
    attributes = {"n": {"DataType": "Number", "StringValue": "1"}}
    body = "x" * ((1 << 20) - 8)
    start = time.time()
    sent = SQS.send_message(QueueUrl=queue, MessageBody=body, MessageAttributes=attributes, DelaySeconds=1)
    for count in "12":
        [message] = receive(queue, 1, VisibilityTimeout=0)
        assert message["Attributes"]["ApproximateReceiveCount"] == count and time.time() >= start + 1
    assert "does not exist" in native("GET", "v1/queues/jobs")["problem"]
    create("dead")
    assert receive(queue) == []
    [moved] = receive(dead, 1)
    assert [moved["MessageId"], moved["MessageAttributes"], moved["Body"] == body] == [sent["MessageId"], attributes, True]
    assert moved["Attributes"]["DeadLetterQueueSourceArn"].endswith(":jobs") and moved["Attributes"]["SenderId"] == "root"
    SQS.send_message(QueueUrl=queue, MessageBody="late", DelaySeconds=900)
    assert counts("jobs") == [0, 0, 1, 1], counts("jobs")
    SQS.purge_queue(QueueUrl=queue)
    assert counts("jobs") == [0, 0, 0, 1], counts("jobs")
    SQS.delete_queue(QueueUrl=queue)
    left = [one["name"] for one in native("GET", "v1/topics") if "queue.jobs" in one["name"]]
    assert not left and native("GET", "v1/delays") == [], left


def rule_target():
    events = client("events")
    events.put_rule(Name="r", EventPattern='{"source": ["shop"]}')
    put = lambda **target: events.put_targets(Rule="r", Targets=[{"Id": "q", **target}])
    refused("ValidationException", "does not exist", put, Arn=ARN + "events")
    queue = create("events")
    refused("ValidationException", "does not exist", put, Arn=ARN + "events", DeadLetterConfig={"Arn": ARN + "none"})
    put(Arn=ARN + "events")
    events.put_events(Entries=[{"Source": "shop", "DetailType": "order", "Detail": '{"n": 1}'}])
    assert json.loads(receive(queue, 1)[0]["Body"])["detail"] == {"n": 1}
    refused(INVALID, "remove the target", SQS.delete_queue, QueueUrl=queue)
    refused(INVALID, "remove the target", SQS.set_queue_attributes, QueueUrl=queue, Attributes={"DelaySeconds": "1"})


def rights():
    queue = create("private")
    native("POST", "v1/acls", [{"principal": "User:one", "permission": "allow", "operation": "write", "resource_type": "topic", "pattern_type": "literal", "name": "queue.private", "host": "*"}])
    native("POST", "v1/users/one", {"password": "one-password", "role": "none"})
    one = client(user="one")
    one.send_message(QueueUrl=queue, MessageBody="x")
    assert one.list_queues()["QueueUrls"] == [queue]
    for call in (one.receive_message, one.purge_queue, one.delete_queue):
        refused("AccessDenied", "queue.private", call, QueueUrl=queue)
    refused("AccessDenied", "queue.new", one.create_queue, QueueName="new")
    native("POST", "v1/users/reader", {"password": "reader-password", "role": "read-only"})
    reader = client(user="reader")
    refused("AccessDenied", "millstream-queue-private", reader.receive_message, QueueUrl=queue)
    handle = receive(queue, 1)[0]["ReceiptHandle"]
    refused("AccessDenied", "millstream-queue-private", reader.delete_message, QueueUrl=queue, ReceiptHandle=handle)
    refused("AccessDenied", "queue.private", reader.purge_queue, QueueUrl=queue)
    native("POST", "v1/acls", [{"principal": "User:reader", "permission": "allow", "operation": "delete", "resource_type": "group", "pattern_type": "literal", "name": "millstream-queue-private", "host": "*"}])
    reader.delete_message(QueueUrl=queue, ReceiptHandle=handle)


def policy(dead):
    return json.dumps({"deadLetterTargetArn": ARN + dead, "maxReceiveCount": 1})


def bodies(queue, **options):
    return sorted(message["Body"] for message in receive(queue, **options))


def task_end(name):
    deadline = time.time() + 60
    while (task := SQS.list_message_move_tasks(SourceArn=ARN + name)["Results"][0])["Status"] in ("RUNNING", "CANCELLING"):
        assert time.time() < deadline, task
        time.sleep(0.05)
    return task["Status"], task["ApproximateNumberOfMessagesMoved"], task.get("FailureReason")


def move(name, user=SQS, **options):
    user.start_message_move_task(SourceArn=ARN + name, **options)
    return task_end(name)


def write_letters(name, *letters):
    """Writes dead letters, given as source and body, to the topic of a queue. Equal bodies get equal ids."""
    headers = lambda source, body: {"millstream.message.id": str(uuid.uuid5(uuid.NAMESPACE_OID, body)), "millstream.message.sent.at": "1", "millstream.message.source": source}
    native("POST", f"v1/topics/queue.{name}/records", {"records": [{"value": body, "headers": headers(source, body)} for source, body in letters]})


def redrive():
    create("failed")
    ids = {}
    for name, jobs in {"pay": ["deleted", "held", "seen"], "mail": ["unseen"]}.items():
        create(name, RedrivePolicy=policy("failed"))
        ids |= {job: SQS.send_message(QueueUrl=name, MessageBody=job)["MessageId"] for job in jobs}
        assert bodies(name, VisibilityTimeout=0) == jobs and bodies(name) == []
    deleted, _, seen = SQS.receive_message(QueueUrl="failed", MaxNumberOfMessages=3, VisibilityTimeout=600)["Messages"]
    SQS.delete_message(QueueUrl="failed", ReceiptHandle=deleted["ReceiptHandle"])
    SQS.change_message_visibility(QueueUrl="failed", ReceiptHandle=seen["ReceiptHandle"], VisibilityTimeout=0)
    resent = native("POST", "v1/topics/queue.failed/resend", {"all": True, "to": "queue.pay"})
    assert resent["sent"] == 0 and "queue redrive failed" in resent["failures"][0]["message"], resent
    assert [move("failed"), move("failed")] == [("COMPLETED", 2, None), ("COMPLETED", 0, None)]
    for name, job in [("pay", "seen"), ("mail", "unseen")]:
        [message] = receive(name, VisibilityTimeout=600)
        assert (message["Body"], message["MessageId"]) == (job, ids[job]) and "DeadLetterQueueSourceArn" not in message["Attributes"], message
    assert counts("failed") == [0, 1, 0, None]
    # A crash during the move to the dead-letter queue leaves two copies.
    write_letters("failed", ("pay", "twice"), ("pay", "twice"))
    assert move("failed")[0] == "COMPLETED" and bodies("pay") == ["twice"] and counts("failed") == [0, 1, 0, None]
    refused("ResourceNotFoundException", "does not exist", move, "none")


def redrive_to_a_topic_reader():
    native("POST", "v1/topics", {"name": "sales", "partitions": 2})
    create("unbilled")
    create("bill", Topic="sales", RedrivePolicy=policy("unbilled"))
    create("ship", Topic="sales")
    native("POST", "v1/topics/sales/records", {"records": [{"key": "k", "value": "sale", "headers": {"h": "v"}}]})
    content = lambda message: [message[part] for part in ("Body", "MessageId", "MessageAttributes")]
    [first] = receive("bill", 1, VisibilityTimeout=0)
    assert bodies("bill") == []
    # The letter outlives its record, and fails again after each return.
    native("DELETE", "v1/topics/sales/records")
    for options in ({}, {"DestinationArn": ARN + "bill"}):
        assert bodies("bill") == [] and move("unbilled", **options) == ("COMPLETED", 1, None)
        assert counts("bill") == [1, 0, 0, 0] and bodies("ship") == []
        [again] = receive("bill", 1, VisibilityTimeout=0)
        assert content(again) == content(first), again
    SQS.delete_message(QueueUrl="bill", ReceiptHandle=again["ReceiptHandle"])
    write_letters("unbilled", ("bill", "purged"))
    assert move("unbilled")[1] == 1 and counts("bill") == [1, 0, 0, 0]
    SQS.purge_queue(QueueUrl="bill")
    assert counts("bill") == [0, 0, 0, 0] and native("GET", "v1/topics/sales")["records"] == 0
    assert "belongs to the queue" in HTTP.delete(f"{URL}/v1/topics/queue.bill.returned").text
    SQS.delete_queue(QueueUrl="bill")
    native("POST", "v1/topics", {"name": "queue.bill.returned"})
    refused("QueueAlreadyExists", "queue.bill.returned", create, "bill", Topic="sales")


def forged_sources():
    for name in ("a-dead", "unrelated"):
        create(name)
    for name in ("a-jobs", "b-jobs"):
        create(name, RedrivePolicy=policy("a-dead"))
    acl = {"principal": "User:a", "permission": "allow", "operation": "all", "pattern_type": "prefixed", "host": "*"}
    native("POST", "v1/acls", [{**acl, "resource_type": "topic", "name": "queue.a-"}, {**acl, "resource_type": "group", "name": "millstream-queue-a-"}])
    native("POST", "v1/users/a", {"password": "a-password", "role": "none"})
    user = client(user="a")
    write_letters("a-dead", ("b-jobs", "b"), ("unrelated", "u"), ("a-jobs", "a"))
    refused("AccessDenied", "queue.b-jobs", move, "a-dead", user, DestinationArn=ARN + "b-jobs")
    refused("AccessDenied", "queue.b-jobs", move, "b-jobs", user)
    status, moved, reason = move("a-dead", user)
    assert (status, moved, bodies("a-jobs"), bodies("b-jobs")) == ("FAILED", 1, ["a"], []) and "queue.b-jobs" in reason, reason
    status, moved, reason = move("a-dead")
    assert (status, moved, bodies("unrelated")) == ("FAILED", 1, []) and "does not send its dead letters here" in reason, reason
    assert move("a-dead", DestinationArn=ARN + "unrelated") == ("COMPLETED", 1, None) and bodies("unrelated") == ["u"]
    native("POST", "v1/topics", {"name": "a-events"})
    create("a-reader", Topic="a-events", RedrivePolicy=policy("a-dead"))
    write_letters("a-dead", ("a-reader", "r"))
    create("b-reader", Topic="a-events", RedrivePolicy=policy("a-dead"))
    write_letters("a-dead", ("b-reader", "forged"))
    status, moved, reason = move("a-dead", user)
    assert (status, moved, bodies("a-reader"), bodies("b-reader")) == ("FAILED", 1, ["r"], []) and "queue.b-reader" in reason, reason


def cancelled_move():
    create("slow-dead")
    create("slow", RedrivePolicy=policy("slow-dead"))
    write_letters("slow-dead", *[("slow", f"job {number}") for number in range(700)])
    start = lambda rate: SQS.start_message_move_task(SourceArn=ARN + "slow-dead", MaxNumberOfMessagesPerSecond=rate)["TaskHandle"]
    handle = start(1)
    refused(UNSUPPORTED, "is running", start, 1)
    SQS.cancel_message_move_task(TaskHandle=handle)
    status, moved, _ = task_end("slow-dead")
    assert (status, counts("slow")) == ("CANCELLED", [moved, 0, 0, 700 - moved])
    start(500)
    write_letters("slow-dead", ("slow", "after the start"))
    assert task_end("slow-dead") == ("COMPLETED", 700 - moved, None) and counts("slow") == [700, 0, 0, 1]


def share_dead_letters():
    allow = lambda value: native("PATCH", "v1/topics/dlq.work", {"configs": {"errors.deadletterqueue.group.enable": value}})
    name = lambda topic: HTTP.patch(f"{URL}/v1/groups/workers", json={"configs": {"errors.deadletterqueue.topic.name": topic, "share.auto.offset.reset": "earliest"}})
    assert "must start with" in name("dead").text and "topic create dlq.work" in name("dlq.work").text, name("dead").text
    for topic in ("work", "dlq.work"):
        native("POST", "v1/topics", {"name": topic, "partitions": 1})
    assert "topic alter dlq.work" in name("dlq.work").text
    allow("true")
    assert name("dlq.work").ok
    native("POST", "v1/topics/work/records", {"records": [{"value": "job"}]})
    acl = {"principal": "User:ANONYMOUS", "permission": "allow", "operation": "all", "pattern_type": "prefixed", "name": "work", "host": "*"}
    native("POST", "v1/acls", [{**acl, "resource_type": kind} for kind in ("topic", "group")])
    worker = ShareConsumer({"bootstrap.servers": KAFKA, "group.id": "workers", "share.acknowledgement.mode": "explicit"})
    worker.subscribe(["work"])

    def reject():
        deadline = time.time() + 60
        while not (records := worker.poll(0.1)):
            assert time.time() < deadline
        [record] = records
        worker.acknowledge(record, AcknowledgeType.REJECT)
        return record.offset(), record.value(), any(worker.commit_sync(30).values())

    assert reject() == (0, b"job", False)
    assert native("POST", "v1/topics/dlq.work/resend", {"all": True, "to": "work"})["sent"] == 1
    allow("false")
    assert reject() == (1, b"job", True)
    assert native("GET", "v1/topics/dlq.work")["records"] == 1
    worker.close()


def given_attributes():
    create("given-dead", RedriveAllowPolicy=json.dumps({"redrivePermission": "byQueue", "sourceQueueArns": [ARN + "given"]}))
    refused(INVALID, "RedriveAllowPolicy", create, "stranger", RedrivePolicy=policy("given-dead"))
    refused("InvalidAttributeValue", "does not encrypt", create, "given", SqsManagedSseEnabled="true")
    given = {
        "RedrivePolicy": f'{{"maxReceiveCount":1,"deadLetterTargetArn":"{ARN}given-dead"}}',
        "RedriveAllowPolicy": '{"redrivePermission":"denyAll"}',
        "SqsManagedSseEnabled": "false",
        "KmsDataKeyReusePeriodSeconds": "600",
    }
    queue = SQS.create_queue(QueueName="given", Attributes=given, tags={"a": "1", "b": "2"})["QueueUrl"]
    assert create("given", RedrivePolicy=policy("given-dead")) == queue
    SQS.tag_queue(QueueUrl=queue, Tags={"b": "3", "c": ""})
    SQS.untag_queue(QueueUrl=queue, TagKeys=["a", "unknown"])
    assert SQS.list_queue_tags(QueueUrl=queue)["Tags"] == {"b": "3", "c": ""}
    assert SQS.get_queue_attributes(QueueUrl=queue, AttributeNames=list(given))["Attributes"] == given


def purge_behind_a_transaction():
    native("POST", "v1/topics", {"name": "tx", "partitions": 1})
    queue = create("tx", Topic="tx")
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanisms": "SCRAM-SHA-256", "sasl.username": "root", "sasl.password": "root-password"}
    producer = Producer(login | {"bootstrap.servers": KAFKA, "transactional.id": "tx"})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce("tx", "open")
    producer.flush()
    native("POST", "v1/topics/tx/records", {"records": [{"value": "plain"}]})
    SQS.purge_queue(QueueUrl=queue)
    producer.produce("tx", "later")
    producer.commit_transaction(60)
    assert [message["Body"] for message in receive(queue, 1)] == ["later"]


def long_polls():
    """More polls than one user's share wait, and their clients go."""
    queue = create("polled")
    polls = start_polls(queue, 300)
    answered, _, _ = select.select(polls, [], [], 15)
    assert 0 < len(answered) < 100, len(answered)
    answer = answered[0].recv(4096)
    assert answer.startswith(b"HTTP/1.1 200") and b"connection: close" in answer, answer
    for poll in polls:
        poll.shutdown(socket.SHUT_WR)
    for poll in polls:
        while poll.recv(4096):
            pass
    SQS.send_message(QueueUrl=queue, MessageBody="x")
    assert receive(queue, 1)[0]["Attributes"]["ApproximateReceiveCount"] == "1"


def hold():
    queue = create("held", VisibilityTimeout="600")
    for body in ("done", "running"):
        SQS.send_message(QueueUrl=queue, MessageBody=body)
    done, running = receive(queue, 2)
    SQS.delete_message(QueueUrl=queue, ReceiptHandle=done["ReceiptHandle"])
    SQS.send_message(QueueUrl=queue, MessageBody=running["ReceiptHandle"])


def finish():
    """Follows `hold` and a crash."""
    [message] = receive("held", 1)
    SQS.delete_message(QueueUrl="held", ReceiptHandle=message["Body"])
    assert counts("held") == [0, 1, 0, None], counts("held")


for scenario in sys.argv[3:]:
    globals()[scenario]()
    print(json.dumps(scenario))
