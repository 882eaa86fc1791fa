#!/usr/bin/env python3
"""Measures live rows: many pages follow one view, and each change is for one of them.

    live.py [--clients 1000] [--rate 100] [--seconds 60]

Each client has its own user, token and connection, and polls as ElectricSQL's client does, but without a browser's preflights.
A Kafka producer writes the changes into the view's table. The delay from a commit starts at the timestamp of its marker in the
view's topic. A first pass of equal length has no clients, and shows what the view costs alone.

Environment: MILLSTREAM_BINARY and BENCH_DIR as for broker.py. Needs `pip install confluent-kafka joserfc`.
"""
import argparse
import asyncio
import bisect
import contextlib
import json
import os
import random
import re
import resource
import struct
import subprocess
import sys
import time
import urllib.parse
import urllib.request

import confluent_kafka
from joserfc import jwk, jwt

import broker
import cluster
import results

sys.path.insert(0, str(broker.PEERS))
import wire

ROWS_PER_CLIENT = 10
ISSUER = "https://login.example"
CONTROL_BATCH = 0x20


class Run:
    """A node with the view. `sent` and `received` have the times of each change, by its number."""

    def __init__(self, listeners, pid, port, args):
        self.listeners, self.pid, self.port, self.args = listeners, pid, port, args
        self.producer = confluent_kafka.Producer({"bootstrap.servers": listeners["kafka"], "linger.ms": 0})
        self.sent, self.received = [], {}
        # The rows change in turn, because a commit has only the last change of a row.
        self.rows = random.sample(range(args.clients * ROWS_PER_CLIENT), args.clients * ROWS_PER_CLIENT)

    def command(self, *words):
        subprocess.run([os.environ["MILLSTREAM_BINARY"], *words], env=os.environ | {"MILLSTREAM_HTTP": self.listeners["http"]}, stdout=subprocess.DEVNULL, check=True)

    def metric(self, name):
        with urllib.request.urlopen(f"http://{self.listeners['http']}/metrics") as response:
            return sum(map(float, re.findall(rf"^{name}(?:{{.*}})? (\S+)$", response.read().decode(), re.M)))

    def write(self, row, change):
        value = {"id": row, "customer": f"user{row % self.args.clients}", "change": change}
        self.producer.produce("orders", json.dumps(value), f'{{"id":{row}}}')
        self.producer.poll(0)

    async def follow(self, user, token, has_snapshot):
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port)
        query = {"table": "my_orders", "offset": "-1"}
        with contextlib.closing(writer):
            while True:
                writer.write(f"GET /v1/shape?{urllib.parse.urlencode(query)} HTTP/1.1\r\nhost: bench\r\nauthorization: Bearer {token}\r\n\r\n".encode())
                status, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
                headers = dict(line.split(": ", 1) for line in lines if ": " in line)
                body = await reader.readexactly(int(headers["content-length"]))
                if " 200 " not in status:
                    sys.exit(f"live.py: {user} got {status}: {body}")
                for message in json.loads(body)[:-1]:
                    if message["value"]["customer"] != user:
                        sys.exit(f"live.py: {user} got {message}")
                    if "live" in query:
                        self.received[int(message["value"]["change"])] = time.time()
                query |= {"offset": headers["electric-offset"], "handle": headers["electric-handle"], "live": "true"}
                has_snapshot.set()

    async def changes(self):
        """Writes at the rate. Returns the numbers of the changes, and the CPU time of the node with its workers as a percentage of a core."""
        first, began, cpu_s = len(self.sent), time.monotonic(), broker.family_cpu_s(self.pid)
        for step in range(self.args.rate * self.args.seconds):
            await asyncio.sleep(began + step / self.args.rate - time.monotonic())
            self.write(self.rows[len(self.sent) % len(self.rows)], len(self.sent))
            self.sent.append(time.time())
        return range(first, len(self.sent)), 100 * (broker.family_cpu_s(self.pid) - cpu_s) / (time.monotonic() - began)

    def commit_times(self):
        """Returns the time of each change's commit, by its number."""
        markers, offset = [], 0
        with wire.Connection(self.listeners["kafka"]) as connection:
            while batches := wire.fetch_result(connection.call(wire.FETCH, wire.fetch_body("my_orders", 0, offset, 0, 1 << 30)))[1]:
                at = 0
                while at < len(batches):
                    base, length, attributes, last_delta, timestamp_ms = struct.unpack_from(">qi9xhiq", batches, at)
                    if attributes & CONTROL_BATCH:
                        markers.append((base, timestamp_ms / 1e3))
                    at, offset = at + 12 + length, base + last_delta + 1
        times = {}
        with contextlib.closing(confluent_kafka.Consumer({"bootstrap.servers": self.listeners["kafka"], "group.id": "bench", "enable.partition.eof": True})) as consumer:
            consumer.assign([confluent_kafka.TopicPartition("my_orders", 0, 0)])
            while not (record := consumer.poll(broker.LIMIT_S)).error():
                times[json.loads(record.value())["change"]] = markers[bisect.bisect(markers, (record.offset(),))][1]
        return times


async def measure(run, key):
    run.command("sql", "-c", "CREATE TABLE orders (id integer PRIMARY KEY, customer text, change integer)")
    for row in run.rows:
        run.write(row, -1)
    run.producer.flush()
    run.command("sql", "-c", "CREATE MATERIALIZED VIEW my_orders WITH (key = 'customer, id', live = 'customer = sub') AS SELECT customer, id, change FROM orders")
    _, cpu_alone = await run.changes()
    mib_alone = broker.family_mib(run.pid)
    run.command("wait")
    clients = []
    for user in (f"user{number}" for number in range(run.args.clients)):
        token = jwt.encode({"alg": "RS256"}, {"iss": ISSUER, "aud": "shop", "sub": user, "exp": int(time.time()) + 86_400}, key)
        has_snapshot = asyncio.Event()
        clients.append(asyncio.create_task(run.follow(user, token, has_snapshot)))
        await asyncio.wait_for(has_snapshot.wait(), broker.LIMIT_S)
    wakeups = run.metric("millstream_live_wakeups_total")
    changes, cpu = await run.changes()
    await asyncio.to_thread(broker.until, lambda: all(change in run.received for change in changes), "every change at its client")
    wakeups = run.metric("millstream_live_wakeups_total") - wakeups
    run.producer.flush()

    table = results.Table(f"{run.args.clients:,} pages with {run.args.rate:,} changes a second", "| row | unit | Millstream |")
    add = lambda name, unit, value: table.add(results.line([name, unit, results.number(value)]))
    add("CPU without clients", "% of a core", cpu_alone)
    add("CPU", "% of a core", cpu)
    add("memory without clients", "MiB", mib_alone)
    add("memory", "MiB", broker.family_mib(run.pid))
    add("polls that a change wakes", "polls", wakeups / len(changes))
    for start, times in (("commit", run.commit_times()), ("producer", run.sent)):
        delays = sorted(run.received[change] - times[change] for change in changes)
        for percent in (50, 99):
            add(f"delay from the {start} to the client, p{percent}", "ms", 1e3 * delays[len(delays) * percent // 100])


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--clients", type=int, default=1000)
    parser.add_argument("--rate", type=int, default=100, help="changes a second among all clients")
    parser.add_argument("--seconds", type=int, default=60)
    args = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    broker.DIR.mkdir(parents=True, exist_ok=True)
    key = jwk.RSAKey.generate_key(2048)
    keys = broker.DIR / "live-keys.json"
    keys.write_text(json.dumps({"keys": [key.as_dict(private=False)]}))
    port = broker.free_port()
    settings = (f"live.listener=127.0.0.1:{port}", f"live.jwks.url={keys.resolve().as_uri()}", f"live.issuer={ISSUER}", "live.audience=shop")
    with cluster.nodes(1, settings) as ([listeners], [process]):
        asyncio.run(measure(Run(listeners, process.pid, port, args), key))


if __name__ == "__main__":
    main()
