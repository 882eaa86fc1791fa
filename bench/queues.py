#!/usr/bin/env python3
"""Measures a queue of a Millstream node and of ElasticMQ with the same client (about 3 CPU minutes).

16 workers, each with its own connection, send bodies of 200 bytes. Then they receive and delete
them. Requests are not signed. `delays.py` measures the lateness of delayed records.

Environment: MILLSTREAM_BINARY and BENCH_DIR, as for broker.py. ElasticMQ needs Java and Maven.
"""
import argparse
import collections
import json
import selectors
import socket
import subprocess
import time

import results
from broker import DIR, PEERS, Unsynced, cpu_s, free_port, rss_mib, until

WORKERS = 16
BODY_BYTES = 200
FIGURES = [("CPU", "CPU us/message"), ("throughput", "messages per second"), ("p99 of a send", "ms"), ("p99 of a receive", "ms"),
           ("p99 of a deletion", "ms"), ("memory", "MiB")]


class Node(Unsynced):
    def __init__(self):
        super().__init__("queues")
        self.http_port = free_port()

    def command(self):
        words = super().command()
        words[words.index("--http") + 1] = f"127.0.0.1:{self.http_port}"
        return words


class ElasticMq:
    label = f"ElasticMQ {results.version('elasticmq')}"

    def start(self):
        jars = DIR / "elasticmq"
        if not jars.exists():
            subprocess.run(["mvn", "-q", "-B", "-f", PEERS / "elasticmq/pom.xml", "dependency:copy-dependencies", f"-DoutputDirectory={jars}"], check=True)
        self.http_port = free_port()
        options = ["rest-sqs.bind-hostname=127.0.0.1", f"rest-sqs.bind-port={self.http_port}", f"node-address.port={self.http_port}", "rest-stats.enabled=false"]
        with open(DIR / "elasticmq.out", "wb") as out:
            self.process = subprocess.Popen(["java", *(f"-D{option}" for option in options), "-cp", f"{jars}/*", "org.elasticmq.server.Main"], stdout=out, stderr=out)

    def pid(self):
        return self.process.pid

    def wipe(self):
        self.process.terminate()
        self.process.wait()


class Connection:
    """Sends the requests that a generator yields as (operation, body), and passes it the answers."""

    def __init__(self, port, worker):
        self.port = port
        self.worker = worker
        self.socket = socket.create_connection(("127.0.0.1", port))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def advance(self, answer):
        """Sends the next request. Returns whether there was one."""
        try:
            self.operation, body = self.worker.send(answer)
        except StopIteration:
            return False
        body = json.dumps(body)
        head = f"POST / HTTP/1.1\r\nHost: 127.0.0.1:{self.port}\r\nContent-Type: application/x-amz-json-1.0\r\nX-Amz-Target: AmazonSQS.{self.operation}"
        self.received = b""
        self.sent_at = time.perf_counter()
        self.socket.sendall(f"{head}\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
        return True

    def read(self):
        """Returns the answer, or None until it is complete."""
        more = self.socket.recv(1 << 16)
        assert more, f"the server has closed the connection in {self.operation}"
        self.received += more
        head, has_head, body = self.received.partition(b"\r\n\r\n")
        if not has_head or len(body) < int(head.lower().partition(b"content-length:")[2].split()[0]):
            return None
        answer = json.loads(body or "{}") or {}
        assert head.startswith(b"HTTP/1.1 200") and not answer.get("Failed"), self.received
        return answer


def drive(port, workers):
    """Runs the workers to their ends. Returns the durations of their requests by operation."""
    durations = collections.defaultdict(list)
    with selectors.DefaultSelector() as selector:
        for connection in [Connection(port, worker) for worker in workers]:
            if connection.advance(None):
                selector.register(connection.socket, selectors.EVENT_READ, connection)
        while selector.get_map():
            for key, _ in selector.select():
                connection = key.data
                if (answer := connection.read()) is None:
                    continue
                durations[connection.operation.removesuffix("Batch")].append(time.perf_counter() - connection.sent_at)
                if not connection.advance(answer):
                    selector.unregister(connection.socket).fileobj.close()
    return durations


def request(operation, url, entries, size):
    if size == 1:
        return operation, {"QueueUrl": url, **entries[0]}
    return f"{operation}Batch", {"QueueUrl": url, "Entries": [{"Id": str(index), **entry} for index, entry in enumerate(entries)]}


def measure(server, name, size, requests):
    """Passes `size` times `requests` messages through a new queue. Returns the FIGURES."""
    url = None
    firsts = iter(range(0, size * requests, size))
    received = []

    def create():
        nonlocal url
        url = (yield "CreateQueue", {"QueueName": name})["QueueUrl"]

    def send():
        for first in firsts:
            yield request("SendMessage", url, [{"MessageBody": f"{first + index:0{BODY_BYTES}}"} for index in range(size)], size)

    def work():
        while messages := (yield "ReceiveMessage", {"QueueUrl": url, "MaxNumberOfMessages": size, "WaitTimeSeconds": 0}).get("Messages"):
            received.extend(int(message["Body"]) for message in messages)
            yield request("DeleteMessage", url, [{"ReceiptHandle": message["ReceiptHandle"]} for message in messages], size)

    drive(server.http_port, [create()])
    pid = server.pid()
    began, cpu_before = time.perf_counter(), cpu_s(pid)
    durations = drive(server.http_port, [send() for _ in range(WORKERS)])
    durations |= drive(server.http_port, [work() for _ in range(WORKERS)])
    cpu, seconds, count = cpu_s(pid) - cpu_before, time.perf_counter() - began, size * requests
    assert sorted(received) == list(range(count)), f"{server.label} has delivered {len(received)} of {count} messages"
    p99 = [sorted(durations[operation])[len(durations[operation]) * 99 // 100] * 1e3 for operation in ("SendMessage", "ReceiveMessage", "DeleteMessage")]
    return [cpu / count * 1e6, count / seconds, *p99, rss_mib(pid)]


def accepts(port):
    with socket.socket() as connection:
        return connection.connect_ex(("127.0.0.1", port)) == 0


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--requests", type=int, default=10_000, help="requests of each kind in a round; half as many with ten messages")
    parser.add_argument("--warm", type=int, default=7, help="further rounds for ElasticMQ; its best round counts")
    options = parser.parse_args()
    DIR.mkdir(parents=True, exist_ok=True)
    table, rounds = results.Comparison("Queues", ElasticMq.label), collections.defaultdict(list)
    for server, warm in (Node(), 0), (ElasticMq(), options.warm):
        server.start()
        try:
            until(lambda: accepts(server.http_port), f"the port of {server.label}")
            for turn in range(warm + 1):
                for size, requests in (1, options.requests), (10, options.requests // 2):
                    rounds[size].append(measure(server, f"jobs-{turn}-{size}", size, requests))
        finally:
            server.wipe()
    for size, (ours, *theirs) in rounds.items():
        # All of ElasticMQ's figures come from its round with the least CPU time.
        for (name, unit), other, own in zip(FIGURES, min(theirs), ours):
            table.add(f"{name}, {size} per request", unit, other, own, [figures[0] for figures in theirs] if name == "CPU" else ())


if __name__ == "__main__":
    main()
