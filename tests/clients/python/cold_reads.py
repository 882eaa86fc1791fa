"""A proxy with faults in front of an S3 server, and clients that read through it: see cold_reads.rs."""

import collections
import http.client
import http.server
import json
import re
import sys
import time

from confluent_kafka import Consumer, Producer, TopicPartition

FIRST_DAY_MS = 1_704_067_200_000
DAY_MS = 86_400_000


def send(address, method, path, body=None, headers=None):
    connection = http.client.HTTPConnection(address)
    connection.request(method, path, body, headers or {})
    response = connection.getresponse()
    return response, response.read()


def proxy(upstream, mode):
    """`POST /delay/SECONDS` sets the delay of all requests, and returns how many are waiting."""
    delay = 0
    waiting = set()

    class Handler(http.server.BaseHTTPRequestHandler):
        def forward(self):
            nonlocal delay
            body = self.rfile.read(int(self.headers.get("content-length", 0)))
            if self.path.startswith("/delay/"):
                delay = float(self.path.removeprefix("/delay/"))
                return self.answer(200, [], str(len(waiting)).encode())
            arrived = time.monotonic()
            waiting.add(self)
            while time.monotonic() < arrived + delay:
                time.sleep(0.02)
            waiting.remove(self)
            if mode == "no-completion" and self.command == "POST" and "uploadId=" in self.path:
                print(json.dumps({"held": self.path}), flush=True)
                return self.rfile.read()
            if mode == "unconditional":
                del self.headers["if-none-match"]
            if mode == "bucket-in-host":
                self.headers.replace_header("host", "cold.s3.amazonaws.com")
            response, body = send(upstream, self.command, self.path, body, dict(self.headers))
            self.answer(response.status, response.getheaders(), body)

        def answer(self, status, headers, body):
            self.send_response_only(status)
            for name, value in headers:
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(body)

        do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward

    http.server.ThreadingHTTPServer.request_queue_size = 128
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    print(json.dumps({"address": f"127.0.0.1:{server.server_port}"}), flush=True)
    server.serve_forever()


def set_delay(store, seconds):
    return int(send(store, "POST", f"/delay/{seconds}")[1])


def fill(kafka, _store, topic, partitions, records):
    producer = Producer({"bootstrap.servers": kafka, "batch.size": 65536, "enable.idempotence": True})
    producer.list_topics(topic, 60)
    for partition in range(int(partitions)):
        for index in range(int(records)):
            timestamp = FIRST_DAY_MS + index * 20 * DAY_MS // int(records)
            producer.produce(topic, b"x" * 1000, partition=partition, timestamp=timestamp)
    assert producer.flush(120) == 0


class Reader:
    """Consumes the 24 cold partitions, and checks that no offset is skipped or repeated."""

    def __init__(self, kafka):
        self.consumer = Consumer({"bootstrap.servers": kafka, "group.id": "reader", "enable.auto.commit": False})
        self.consumer.assign([TopicPartition("cold", index, 0) for index in range(24)])
        self.counts = collections.Counter()
        self.next = collections.Counter()

    def until(self, is_done):
        deadline = time.monotonic() + 45
        while not is_done() and time.monotonic() < deadline:
            for record in self.consumer.consume(1000, 0.1):
                partition = record.topic(), record.partition()
                assert record.offset() == self.next[partition], record.error()
                self.next[partition] += 1
                self.counts[record.topic()] += 1
        return self.counts


def read_while_stalled(kafka, store):
    set_delay(store, 600)
    reader = Reader(kafka)
    reader.until(lambda: set_delay(store, 600) >= 12)
    reader.consumer.incremental_assign([TopicPartition("local", 0, 0)])
    local = reader.until(lambda: reader.counts["local"] == 100)["local"]
    waiting = set_delay(store, 0)
    cold = reader.until(lambda: reader.counts["cold"] == 36_000)["cold"]
    return {"local": local, "waiting": waiting, "cold": cold}


def read_with_delay(kafka, store):
    set_delay(store, 0.2)
    started = time.monotonic()
    reader = Reader(kafka)
    cold = reader.until(lambda: reader.counts["cold"] == 36_000)["cold"]
    return {"cold": cold, "seconds": time.monotonic() - started}


def key_of_first_object(_kafka, store):
    signed = {"authorization": "AWS4-HMAC-SHA256 Credential=test/20240101/us-east-1/s3/aws4_request"}
    name = re.search(r"<Key>(millstream/small[^<]*)", send(store, "GET", "/", None, signed)[1].decode())[1]
    return send(store, "HEAD", f"/{name}", None, signed)[0].getheader("x-amz-server-side-encryption-aws-kms-key-id")


print(json.dumps(globals()[sys.argv[1]](*sys.argv[2:])))
