#!/usr/bin/env python3
"""Measures tiered storage against a bucket that is far away (about 2 CPU minutes).

MinIO runs behind a proxy that delays each request by 30 ms and limits each connection to 10 MB/s, so that the CPU is not the
limit. A replay is compared with a plain download of the same objects, with as many GETs at once: its rate, and the p99 of a
producer beside it. "CPU during the replay" shows the limit of each: a single thread near 100 %, or a sum near all cores, to which
MinIO adds. The costs of ten years are counted by the tests of the crate `tier`, and those of replicas by `cold_reads::disks`.

Needs confluent-kafka, boto3, and `minio` in the PATH. Environment: MILLSTREAM_BINARY and BENCH_DIR, as for broker.py.
"""
import argparse
import asyncio
import collections
import concurrent.futures
import contextlib
import json
import multiprocessing
import os
import re
import shutil
import subprocess
import time
import urllib.request

import boto3
import results
from botocore.config import Config
from broker import DIR, cpu_s, free_port, until
from confluent_kafka import Consumer, Producer, TopicPartition
from delays import Node

DELAY_S = 0.03
BYTES_PER_SECOND = 10_000_000
RANGE_BYTES = 8 << 20
# The most that a node has at once for a replay.
GETS = 32
RECORD = b"cold " * 2_000
KEY = "benchmark"
FORK = multiprocessing.get_context("fork")
Transfer = collections.namedtuple("Transfer", "seconds p99_ms most_gets cpu_percent")


class Proxy:
    """Relays HTTP in a process of its own, and counts the requests."""

    def __init__(self, upstream):
        self.upstream = upstream
        self.port = free_port()
        self.requests, self.gets, self.most_gets = (FORK.RawValue("q") for _ in range(3))
        self.running_gets = 0
        self.process = FORK.Process(target=lambda: asyncio.run(self.serve()), daemon=True)
        self.process.start()

    async def serve(self):
        await (await asyncio.start_server(self.relay, "127.0.0.1", self.port)).serve_forever()

    async def relay(self, client, to_client):
        server, to_server = await asyncio.open_connection("127.0.0.1", self.upstream)
        with contextlib.closing(to_client), contextlib.closing(to_server), contextlib.suppress(OSError, EOFError):
            while request := await client.readuntil(b"\r\n\r\n"):
                with self.counted(request.startswith(b"GET")):
                    await asyncio.sleep(DELAY_S)
                    await forward(request, client, to_server)
                    response = await server.readuntil(b"\r\n\r\n")
                    if request.startswith(b"HEAD"):
                        to_client.write(response)
                    else:
                        await forward(response, server, to_client)

    @contextlib.contextmanager
    def counted(self, is_get):
        self.requests.value += 1
        self.gets.value += is_get
        self.running_gets += is_get
        self.most_gets.value = max(self.most_gets.value, self.running_gets)
        try:
            yield
        finally:
            self.running_gets -= is_get


async def forward(head, source, target):
    target.write(head)
    if re.search(rb"(?i)\ntransfer-encoding: chunked", head):
        return target.write(await source.readuntil(b"0\r\n\r\n"))
    length = re.search(rb"(?i)\ncontent-length: (\d+)", head)
    left = int(length[1]) if length else 0
    due = time.monotonic()
    while left:
        part = await source.readexactly(min(left, 256 << 10))
        left -= len(part)
        due += len(part) / BYTES_PER_SECOND
        await asyncio.sleep(due - time.monotonic())
        target.write(part)
        await target.drain()


def s3(port):
    return boto3.client("s3", "us-east-1", endpoint_url=f"http://127.0.0.1:{port}", aws_access_key_id=KEY, aws_secret_access_key=KEY,
                        config=Config(max_pool_connections=GETS))


@contextlib.contextmanager
def minio():
    port = free_port()
    folder = DIR / "minio"
    variables = {"MINIO_ROOT_USER": KEY, "MINIO_ROOT_PASSWORD": KEY, "MINIO_BROWSER": "off", "MINIO_UPDATE": "off"}
    server = subprocess.Popen(["minio", "server", "--quiet", "--address", f"127.0.0.1:{port}", folder], env=os.environ | variables)

    def is_ready():
        with contextlib.suppress(OSError), urllib.request.urlopen(f"http://127.0.0.1:{port}/minio/health/cluster"):
            return True

    try:
        until(is_ready, "MinIO")
        s3(port).create_bucket(Bucket="cold")
        yield port
    finally:
        server.kill()
        server.wait()
        shutil.rmtree(folder)


def seconds_of(work):
    started = time.monotonic()
    work()
    return time.monotonic() - started


def increase(counter, work):
    before = counter.value
    work()
    return counter.value - before


def timed(work):
    """Returns the seconds of `work`, and the CPU seconds of this process and this thread meanwhile."""
    clocks = (time.monotonic, time.process_time, time.thread_time)
    before = [clock() for clock in clocks]
    work()
    return [clock() - start for clock, start in zip(clocks, before)]


def download(port, ranges):
    client = s3(port)
    with concurrent.futures.ThreadPoolExecutor(GETS) as pool:
        return timed(lambda: sum(pool.map(lambda part: len(client.get_object(Bucket="cold", **part)["Body"].read()), ranges)))


def consume(bootstrap, count):
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "bench", "enable.auto.commit": False,
                         "isolation.level": "read_committed", "fetch.queue.backoff.ms": 10})
    consumer.assign([TopicPartition("history", 0, 0)])

    def read():
        for offset in range(count):
            record = consumer.poll(120)
            assert record and record.offset() == offset and record.value() == RECORD, f"record {offset} is wrong or missing"

    return timed(read)


class Bench:
    def __init__(self, node, proxy):
        self.node = node
        self.proxy = proxy
        self.bucket = s3(proxy.upstream)
        self.table = results.Table("Requests to the bucket", "| figure | measured | goal |")

    def row(self, name, measured, goal):
        self.table.add(f"| {name} | {measured:g} | {goal} |")

    def create(self, topic, *more):
        self.node.run("topic", "create", topic, "-p", "1", "-c", "remote.storage.enable=true", *more)

    def producer(self, topic, batch):
        producer = Producer({"bootstrap.servers": self.node.bootstrap, "batch.num.messages": batch, "queue.buffering.max.messages": 0,
                             "queue.buffering.max.kbytes": 2**31 - 1})
        producer.list_topics(topic, 60)
        return producer

    def fill(self, topic, count, batch=1):
        producer = self.producer(topic, batch)
        for _ in range(count):
            producer.produce(topic, RECORD)
        assert producer.flush(300) == 0

    def logs(self, topic):
        pages = self.bucket.get_paginator("list_objects_v2").paginate(Bucket="cold", Prefix=f"{topic}/")
        return [one for page in pages for one in page.get("Contents", []) if one["Key"].endswith(".log")]

    def upload_one(self):
        """Closes a segment of the topic `small`, and waits for its commit."""
        def cold():
            with urllib.request.urlopen(f"http://{self.node.http}/v1/tier") as answer:
                return sum(row["segments_cold"] for row in json.load(answer) if row["topic"] == "small")

        before = cold()
        self.fill("small", 1)
        until(lambda: cold() > before, "an upload")

    def uploads_and_deletions(self, segments):
        """Returns the seconds of five uploads: alone, and beside the deletion of a topic."""
        for topic, count in [("small", 12), ("expired", segments), ("deleted", segments)]:
            # Each record fills a segment.
            self.create(topic, "-c", "segment.bytes=11000")
            self.fill(topic, count)
            self.node.run("tier", "offload", topic, "--drop-local")
        self.fill("small", 1)
        five = lambda: [self.upload_one() for _ in range(5)]
        self.row("requests for a small segment", increase(self.proxy.requests, five) / 5, "7")

        def expire():
            self.node.run("topic", "alter", "expired", "-c", "retention.ms=1")
            until(lambda: not self.logs("expired"), "retention")

        self.row(f"requests to delete {segments} segments", increase(self.proxy.requests, expire), "15")
        alone = seconds_of(five)
        self.node.run("topic", "delete", "deleted", "--yes")
        beside = seconds_of(five)
        until(lambda: not self.logs("deleted"), "the deletion")
        return alone, beside

    def p99_ms(self, is_done):
        producer = self.producer("live", 1)
        times = []
        while not is_done(times):
            times.append(seconds_of(lambda: (producer.produce("live", b"x"), producer.flush())))
            time.sleep(0.005)
        return sorted(times)[len(times) * 99 // 100] * 1000

    def transfer(self, reader, *arguments):
        """Runs a reader in a process of its own. Returns its seconds, the p99 of a producer beside it, the most GETs at once, and
        the share of a core that each process has used."""
        others = {"the node": self.node.pid(), "the proxy, which has one thread": self.proxy.process.pid}
        self.proxy.most_gets.value = 0
        with concurrent.futures.ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
            # The start of the process must not count.
            pool.submit(int).result()
            before = {name: cpu_s(pid) for name, pid in others.items()}
            reading = pool.submit(reader, *arguments)
            p99_ms = self.p99_ms(lambda times: times and reading.done())
            seconds, process_s, thread_s = reading.result()
            used = {"the reader": process_s, "the reader's main thread": thread_s}
            used |= {name: cpu_s(pid) - before[name] for name, pid in others.items()}
        return Transfer(seconds, p99_ms, self.proxy.most_gets.value, {name: 100 * one / seconds for name, one in used.items()})

    def replay(self, megabytes):
        count = megabytes * 1_000_000 // len(RECORD)
        self.node.run("topic", "create", "live", "-p", "1")
        self.create("history")
        self.fill("history", count, batch=10)
        self.node.run("tier", "offload", "history", "--drop-local")
        self.node.kill()
        self.node.start()
        ranges = [{"Key": one["Key"], "Range": f"bytes={at}-{at + RANGE_BYTES - 1}"}
                  for one in self.logs("history") for at in range(0, one["Size"], RANGE_BYTES)]
        alone = self.p99_ms(lambda times: len(times) == 500)
        ruler = self.transfer(download, self.proxy.port, ranges)
        for name, goal in [("GETs to the first record", "4"), ("GETs to a cached record", "0")]:
            read = lambda: self.node.run("sql", "-c", "SELECT length(_value) FROM history WHERE _offset = 0")
            self.row(name, increase(self.proxy.gets, read), goal)
        replay = self.transfer(consume, self.node.bootstrap, count)
        self.row("most GETs at once in the replay", replay.most_gets, "at least 8")
        table = results.Comparison("Replay from the bucket", f"plain download, {GETS} GETs at once")
        remark = f"{megabytes:,} MB, with up to {replay.most_gets} GETs at once against {ruler.most_gets}; goal: a cost of 1.25"
        table.add("one partition", "MB per second", megabytes / ruler.seconds, megabytes / replay.seconds, remark=remark)
        table.add("p99 of a producer meanwhile", "ms", ruler.p99_ms, replay.p99_ms, remark=f"{alone:.2f} ms alone; goal: a cost of 1.5")
        table = results.Table("CPU during the replay", "| % of a core | plain download | replay to a consumer |")
        for name, percent in replay.cpu_percent.items():
            table.add(f"| {name} | {ruler.cpu_percent[name]:.0f} | {percent:.0f} |")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--megabytes", type=int, default=2000)
    parser.add_argument("--segments", type=int, default=1000)
    options = parser.parse_args()
    with minio() as port:
        proxy = Proxy(port)
        node = Node("cold")
        node.settings = ["tier.url=s3://cold", f"tier.store.endpoint=http://127.0.0.1:{proxy.port}", "tier.store.allow.http=true",
                         f"tier.store.access.key.id={KEY}", f"tier.store.secret.access.key={KEY}", "tier.interval.ms=200"]
        try:
            node.start()
            bench = Bench(node, proxy)
            uploads = bench.uploads_and_deletions(options.segments)
            bench.replay(options.megabytes)
            table = results.Comparison("Delays from tiered storage", "without that work")
            table.add("five uploads during the deletion of a topic", "s", *uploads, remark="goal: a cost of 1.5")
        finally:
            node.wipe()


if __name__ == "__main__":
    main()
