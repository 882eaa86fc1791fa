"""Sends and works off jobs through all nodes of a cluster until standard input ends.

queue_jobs.py HTTP[,HTTP...] QUEUE: prints {"finished": JOB} for each job, and at the end
{"lost": [...], "repeated": [...], "is_empty": BOOL}. Some jobs are delayed, and ten run all the time.
"""

import collections
import itertools
import json
import os
import random
import sys
import threading
import time
import traceback

import requests

NODES = [f"http://{address}" for address in sys.argv[1].split(",")]
HELD_JOBS = 10
TIMEOUT = 100
numbers = itertools.count()
accepted = set()
deliveries = collections.Counter()
finished = set()
lock = threading.Lock()
input_ended = threading.Event()


def attempt(operation, **body):
    """Returns the answer of a random node, or None for a failure that an SDK would retry."""
    headers = {"content-type": "application/x-amz-json-1.0", "x-amz-target": f"AmazonSQS.{operation}"}
    try:
        answer = requests.post(random.choice(NODES), json={"QueueUrl": sys.argv[2], **body}, headers=headers, timeout=TIMEOUT)
    except requests.RequestException:
        return None
    assert answer.ok or answer.status_code >= 500, f"{operation}: {answer.text}"
    return answer.json() if answer.ok else None


def call(operation, **body):
    while (answer := attempt(operation, **body)) is None:
        time.sleep(0.05)
    return answer


def send():
    """Sends a new job. A failed send may be stored, so its number is not used again."""
    job = next(numbers)
    if attempt("SendMessage", MessageBody=str(job), DelaySeconds=2 if job % 10 == 9 else 0):
        accepted.add(job)


def receive(**options):
    messages = call("ReceiveMessage", WaitTimeSeconds=5, **options).get("Messages", [])
    with lock:
        deliveries.update(int(message["Body"]) for message in messages)
    return messages


def finish(message):
    call("DeleteMessage", ReceiptHandle=message["ReceiptHandle"])
    with lock:
        finished.add(int(message["Body"]))
        print(json.dumps({"finished": int(message["Body"])}), flush=True)


def work():
    while True:
        for message in receive(MaxNumberOfMessages=2):
            time.sleep(random.uniform(0, 0.3))
            finish(message)


def produce():
    while not input_ended.wait(0.05):
        send()


def is_empty():
    """Returns whether all jobs have ended, and the queue has none that could be repeated later."""
    attributes = call("GetQueueAttributes", AttributeNames=["All"])["Attributes"]
    return accepted <= finished and all(count == "0" for name, count in attributes.items() if name.startswith("Approximate"))


def fail(thread):
    traceback.print_exception(thread.exc_value)
    os._exit(1)


threading.excepthook = fail
os.environ["NO_PROXY"] = "*"
held = []
while len(held) < HELD_JOBS:
    send()
    held += receive(VisibilityTimeout=3600)
for _ in range(6):
    threading.Thread(target=work, daemon=True).start()
producer = threading.Thread(target=produce)
producer.start()
sys.stdin.read()
input_ended.set()
producer.join()
for message in held:
    finish(message)
# A message whose answer was cut off returns after the queue's visibility timeout.
deadline = time.monotonic() + TIMEOUT
while not is_empty() and time.monotonic() < deadline:
    time.sleep(0.5)
with lock:
    repeated = [job for job, count in deliveries.items() if count > 1]
    print(json.dumps({"lost": sorted(accepted - finished), "repeated": repeated, "is_empty": is_empty()}), flush=True)
