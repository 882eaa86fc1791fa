#!/usr/bin/env python3
"""Measures how late delayed records arrive, also after a kill -9 of the node (about 2 CPU minutes).

One node holds --waiting records of 200 bytes, of which --rate become due each second. A read_committed consumer
notes their lateness for --seconds. Then the node is killed and started at once, and the same is measured again.

Needs confluent-kafka. Environment: MILLSTREAM_BINARY and BENCH_DIR, as for broker.py.
"""
import argparse
import json
import subprocess
import sys
import time

import results
from broker import Millstream, cpu_s, free_port, rss_mib, until
from confluent_kafka import Consumer, Producer, TopicPartition

BODY_BYTES = 200
# The first record is due after the fill, which is assumed to reach this rate.
FILL_RATE = 25_000
CLIENT = {"reconnect.backoff.ms": 20, "reconnect.backoff.max.ms": 100, "log_level": 0}


class Node(Millstream):
    def __init__(self, folder):
        super().__init__(folder)
        self.http = f"127.0.0.1:{free_port()}"

    def command(self):
        words = super().command()
        words[words.index("--http") + 1] = self.http
        return words

    def run(self, *words):
        return subprocess.run([self.binary, *words, "--http", self.http, "-o", "json"], check=True, stdout=subprocess.PIPE).stdout


def fill(node, dues):
    producer = Producer({"bootstrap.servers": node.bootstrap, "enable.idempotence": True, "queue.buffering.max.messages": 0})
    for number, due in enumerate(dues):
        producer.produce("jobs.delayed", str(number).ljust(BODY_BYTES), headers={"millstream.deliver.at": str(due)})
    producer.flush()
    node.run("wait", "delay/jobs")


def lateness(consumer, dues, numbers):
    """Returns the sorted lateness of these records in ms. They must arrive once and in order."""
    late = []
    deadline = dues[numbers[-1]] / 1000 + 120
    while len(late) < len(numbers):
        if time.time() > deadline:
            sys.exit(f"delays.py: record {numbers[len(late)]} has not arrived")
        message = consumer.poll(0.1)
        if message is None or message.error():
            continue
        number = int(message.value())
        if number != numbers[len(late)]:
            sys.exit(f"delays.py: got record {number}, expected {numbers[len(late)]}")
        late.append(time.time() * 1000 - dues[number])
    return sorted(late)


def measure(waiting, rate, seconds):
    """Writes a table with one row before the kill and one after it."""
    node = Node("delays")
    count = rate * seconds
    try:
        node.start()
        until(lambda: subprocess.run([node.binary, "cluster", "status", "--http", node.http], capture_output=True).returncode == 0, "the node")
        node.run("topic", "create", "jobs", "--partitions", "1")
        node.run("delay", "create", "jobs")
        total = waiting + 2 * count
        first = int((time.time() + 3 + total / FILL_RATE) * 1000)
        dues = [first + number * 1000 // rate for number in range(total)]
        fill(node, dues)
        if time.time() * 1000 > first:
            sys.exit("delays.py: records were due before the fill had ended: lower FILL_RATE")
        consumer = Consumer({"bootstrap.servers": node.bootstrap, "group.id": "bench", "isolation.level": "read_committed",
                             "enable.auto.commit": False, **CLIENT})
        consumer.assign([TopicPartition("jobs", 0, 0)])
        table = results.Table("Delayed records", "| case | still waiting | p50 late ms | p99 late ms | most ms | least ms | CPU s | resident MiB |")
        cpu_before = cpu_s(node.pid())
        for case, numbers in [("steady", range(count)), ("after kill -9", range(count, 2 * count))]:
            if numbers[0] > 0:
                node.kill()
                node.start()
                cpu_before = 0
            late = lateness(consumer, dues, numbers)
            figures = [f"{late[index]:.0f}" for index in (count // 2, count * 99 // 100, -1, 0)]
            usage = [f"{cpu_s(node.pid()) - cpu_before:.1f}", f"{rss_mib(node.pid()):.0f}"]
            table.add(results.line([case, str(json.loads(node.run("delay", "list"))["waiting"]), *figures, *usage]))
    finally:
        node.wipe()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--waiting", type=int, default=500_000)
    parser.add_argument("--rate", type=int, default=1000)
    parser.add_argument("--seconds", type=int, default=30)
    options = parser.parse_args()
    measure(options.waiting, options.rate, options.seconds)


if __name__ == "__main__":
    main()
