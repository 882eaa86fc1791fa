"""The steps of the test of `examples/amazon-sqs`: STEP MOTO FOLDER, and the node."""
import json
import pathlib
import sys
import urllib.request

import boto3

from command_line import equal, eventually, run

STEP, MOTO, FOLDER = sys.argv[1], f"http://{sys.argv[2]}", pathlib.Path(sys.argv[3])
KEY_FILE = FOLDER / "key.json"
INCOMING, OUTGOING = (f"{MOTO}/123456789012/{name}" for name in ["incoming", "outgoing.fifo"])
BODIES = [f'{{"n":{number},"text":"café ☃"}}' for number in range(60)]


def client(service):
    key, secret = json.loads(KEY_FILE.read_text()) if KEY_FILE.exists() else ("none", "none")
    return boto3.client(service, "us-east-1", endpoint_url=MOTO, aws_access_key_id=key, aws_secret_access_key=secret)


def count(queue):
    found = sqs.get_queue_attributes(QueueUrl=queue, AttributeNames=["All"])["Attributes"]
    return int(found["ApproximateNumberOfMessages"]) + int(found["ApproximateNumberOfMessagesNotVisible"])


def stored():
    return run("topic consume messages --from earliest").splitlines()


def prepare():
    sqs.create_queue(QueueName="incoming", Attributes={"VisibilityTimeout": "10"})
    sqs.create_queue(QueueName="outgoing.fifo", Attributes={"FifoQueue": "true"})
    for body in BODIES:
        sqs.send_message(QueueUrl=INCOMING, MessageBody=body)
    iam = client("iam")
    iam.create_user(UserName="node")
    policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "sqs:*", "Resource": "*"}]}
    iam.put_user_policy(UserName="node", PolicyName="sqs", PolicyDocument=json.dumps(policy))
    key = iam.create_access_key(UserName="node")["AccessKey"]
    KEY_FILE.write_text(json.dumps([key["AccessKeyId"], key["SecretAccessKey"]]))
    (FOLDER / "vars.toml").write_text(f'endpoint = "{MOTO}"\nkey_id = "{key["AccessKeyId"]}"\n')
    # From here on, moto checks signatures.
    urllib.request.urlopen(urllib.request.Request(f"{MOTO}/moto-api/reset-auth", b"0", {"content-type": "text/plain"}))


def refused():
    project = pathlib.Path(__file__).resolve().parents[3] / "examples/amazon-sqs"
    run("apply --no-wait --project", project, "--vars", FOLDER / "vars.toml")
    eventually(lambda: "SignatureDoesNotMatch" in run("function describe receive -o json"))


def begin():
    run("function resume receive")
    eventually(lambda: count(INCOMING) < len(BODIES))


def check():
    eventually(lambda: count(INCOMING) == 0)
    equal(set(stored()), set(BODIES))
    sent = []

    def has_all():
        for message in sqs.receive_message(QueueUrl=OUTGOING, MaxNumberOfMessages=10).get("Messages", []):
            sent.append(message["Body"])
            sqs.delete_message(QueueUrl=OUTGOING, ReceiptHandle=message["ReceiptHandle"])
        return set(sent) >= set(BODIES)

    eventually(has_all)
    equal(set(sent), set(BODIES))


sqs = client("sqs")
globals()[STEP]()
