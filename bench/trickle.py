#!/usr/bin/env python3
"""Measures what a small pipeline costs at 10 changes a second, and when it is idle.

    trickle.py [--seconds 300] [--before BINARY] [--only pipeline,fast,tables,lone]      about 25 minutes

pipeline   Two captured PostgreSQL tables, a function with state, two views, a rule for a tenth of the changes, a PostgreSQL sink,
           and a lake table and the backup on S3. Those two write every 300 s, so --seconds should be a multiple of that.
fast       The same pipeline at 1,000 changes a second, for a fifth of --seconds and without the idle part.
tables     A source and a sink of 1 table and of 100, of which one changes. Each update waits for its copy, so it has its own commits.
lone       The delay of a single record through three idle streams or functions, from a producer to a consumer (a minute).

A busy machine puts more records into a commit. So the binary of --before runs at the same time, and gets the same changes. Disk writes
are the pages that the node has made dirty, without the journal of the file system. Only CPU, memory and delays need a release build.

Environment: MILLSTREAM_BINARY and BENCH_DIR as for broker.py. Needs PostgreSQL and
`pip install confluent-kafka psycopg moto[server] pyarrow`.
"""
import argparse
import collections
import contextlib
import functools
import pathlib
import random
import re
import shutil
import statistics
import struct
import sys
import threading
import time

import confluent_kafka

import broker
import connectors
import databases
import results
from functions import say

RATE, CUSTOMERS, ORDERS, UPDATES, DAY_S = 10, 50, 1000, 100, 86_400
FAST_RATE, STAGES, LONE_RECORDS = 1000, 3, 50
# The time after the last change in which deployments finish their commits.
SETTLE_S = 15
# The interval of the checkpoint files of partitions.
CHECKPOINT_S = 60
PARTS = {"__transaction_state": "transactions", "__consumer_offsets": "offsets", "__millstream_state": "state",
         "__millstream_source": "positions", "__": "other internal topics", "shop": "captured tables", "": "results"}
VIEWS = {"revenue": """SELECT c.region, count(*) AS orders, sum(o.amount) AS amount FROM latest("{0}.public.orders") o
             JOIN latest("{0}.public.customers") c ON c.id = o.customer GROUP BY c.region""",
         "open_orders": """SELECT id, version, amount FROM latest("{0}.public.orders") WHERE status = 'open'"""}


class Node(connectors.Node):
    """A node whose `name` is also that of its source, its bucket and its schema in the target database."""

    def __init__(self, name, binary, s3_port):
        super().__init__()
        self.name, self.binary, self.s3_port = name, binary or self.binary, s3_port
        self.data = broker.DIR / f"trickle-{name}"
        shutil.rmtree(self.data, ignore_errors=True)
        self.logged, self.next_offsets, self.read_to = (collections.Counter() for _ in range(3))

    def command(self):
        store = {"url": f"s3://{self.name}", "backup.enable": "true", "store.endpoint": f"http://127.0.0.1:{self.s3_port}",
                 "store.allow.http": "true", "store.region": "us-east-1", "store.access.key.id": "bench", "store.secret.access.key": "unused"}
        return [*super().command(), "--postgres", "127.0.0.1:0", *(f"--set=tier.{name}={value}" for name, value in store.items() if self.s3_port)]

    def capture(self, database, tables):
        self.run("connector", "create", self.name, "--type=postgres-cdc", f"--set=url={database.url('shop')}", f"--set=tables={','.join(tables)}", "--no-wait")
        self.wait()

    def copy(self, database, *topics):
        self.run("connector", "create", f"{self.name}-copy", "--type=postgres", f"--set=url={database.url('reports')}",
                 f"--set=table={self.name}.{{table}}", *(f"--topic={topic}" for topic in topics), "--no-wait")
        self.wait()

    def wait(self):
        self.run("wait", "--timeout", str(broker.LIMIT_S))

    def scan(self):
        """Counts the batches since the last call. File sizes would not do, because of preallocation and compaction."""
        for path in sorted(self.data.glob("**/*-[0-9]*/*.log")):
            folder = path.parent.name
            part = next(part for prefix, part in PARTS.items() if folder.startswith(prefix))
            with contextlib.suppress(FileNotFoundError), open(path, "rb") as file:
                segment = path, path.stat().st_ino
                while file.seek(self.read_to[segment]) >= 0 and len(header := file.read(27)) == 27:
                    offset, length, last = struct.unpack(">qi11xi", header)
                    if not length:
                        break
                    self.read_to[segment] += 12 + length
                    if offset >= self.next_offsets[folder]:
                        self.next_offsets[folder] = offset + last + 1
                        self.logged.update({"logs": 12 + length, f"logs: {part}": 12 + length})

    def counters(self):
        self.scan()
        pid = self.pid()
        found = self.logged.copy()
        found["disk writes"] = int(re.search(r"^write_bytes: (\d+)", pathlib.Path(f"/proc/{pid}/io").read_text(), re.M)[1])
        found["cpu"], found["seconds"] = broker.family_cpu_s(pid), time.monotonic()
        if self.s3_port:
            for method, path in re.findall(rf"([A-Z]+) /{self.name}(\S*) HTTP", (broker.DIR / "connectors-server.out").read_text()):
                found["PUT, POST, LIST" if method in ("PUT", "POST") or "list-type" in path else "GET, HEAD, DELETE"] += 1
        return found


@contextlib.contextmanager
def started(binaries, suffix, s3_port=None):
    with contextlib.ExitStack() as stack:
        nodes = [Node(f"shop{number}{suffix}", binary, s3_port) for number, binary in enumerate(binaries.values())]
        for node in nodes:
            if s3_port:
                connectors.http("PUT", s3_port, f"/{node.name}")
            stack.callback(node.wipe)
            node.start()
        yield nodes


def during(nodes, work):
    """Returns the growth of each node's counters during `work`."""
    time.sleep(SETTLE_S)
    before, done = [node.counters() for node in nodes], threading.Event()

    def scan():
        while not done.wait(2):
            for node in nodes:
                node.scan()

    scanner = threading.Thread(target=scan, daemon=True)
    scanner.start()
    work()
    done.set()
    scanner.join()
    return [node.counters() - first for node, first in zip(nodes, before)]


def add(table, name, unit, values):
    table.add(results.line([name, unit, *map(results.number, values)]))


def add_days(table, state, grown, parts):
    for name in ("logs", *(f"logs: {part}" for part in parts), "disk writes"):
        add(table, f"{state}: {name}", "MB a day", [one[name] / one["seconds"] * DAY_S / 1e6 for one in grown])
    add(table, f"{state}: CPU", "% of a core", [100 * one["cpu"] / one["seconds"] for one in grown])


def change_orders(database, seconds, rate):
    """Changes one row in each transaction, at the random times of independent users."""
    chance, began = random.Random(1), time.monotonic()
    for number, at in enumerate(sorted(chance.uniform(0, seconds) for _ in range(seconds * rate))):
        time.sleep(max(0, began + at - time.monotonic()))
        database.source.execute(f"UPDATE orders SET version = version + 1, amount = {chance.randrange(1000)} WHERE id = {number % ORDERS}")


def delays_ms(database, node):
    """Checks the copy of a view, and returns the sorted times between the last commits of its rows in both databases."""
    node.wait()
    query = "SELECT pg_xact_commit_timestamp(xmin), id, version, amount FROM {} WHERE version > 0 ORDER BY id"
    rows, copies = database.source.execute(query.format("orders")).fetchall(), database.target.execute(query.format(f"{node.name}.open_orders")).fetchall()
    if [row[1:] for row in rows] != [copy[1:] for copy in copies]:
        sys.exit(f"trickle.py: the copy of {node.binary} differs")
    return sorted((copy[0] - row[0]).total_seconds() * 1e3 for row, copy in zip(rows, copies))


def pipeline(database, binaries, table, seconds, rate):
    database.source.execute(f"""DROP TABLE IF EXISTS orders, customers CASCADE;
        CREATE TABLE customers (id int PRIMARY KEY, name text, region text);
        CREATE TABLE orders (id int PRIMARY KEY, version int, customer int, amount int, status text, note text);
        INSERT INTO customers SELECT i, 'customer ' || i, 'region ' || i % 5 FROM generate_series(0, {CUSTOMERS - 1}) i;
        INSERT INTO orders SELECT i, 0, i % {CUSTOMERS}, i, 'open', md5(i::text) FROM generate_series(0, {ORDERS - 1}) i""")
    s3 = connectors.server(lambda _, port: [sys.executable, "-m", "moto.server", "-H", "127.0.0.1", "-p", port])
    with s3 as port, started(binaries, {RATE: "p", FAST_RATE: "f"}[rate], port) as nodes:
        for node in nodes:
            say(f"deploying the pipeline on {node.binary}")
            orders = f"{node.name}.public.orders"
            node.capture(database, ["orders", "customers"])
            node.run("topic", "create", "counts")
            node.deploy("count", "rust", {"inputs": [orders], "outputs": ["counts"], "settings": {"mode": "count"}, "state": {}})
            for view, query in VIEWS.items():
                node.sql(f"CREATE MATERIALIZED VIEW {view} AS {query.format(node.name)}")
            node.run("rule", "create", "large", f"--topic={orders}", "--to-topic=large", '--pattern={"amount": [{"numeric": [">=", 900]}]}', "--no-wait")
            node.run("topic", "alter", orders, "--config", "lake.enable=true")
            node.copy(database, *VIEWS)
        if rate == FAST_RATE:
            grown = during(nodes, lambda: (change_orders(database, seconds // 5, rate), [node.wait() for node in nodes]))
            for name in ("logs", *(f"logs: {part}" for part in PARTS.values()), "disk writes"):
                add(table, name, "bytes per change", [one[name] / (seconds // 5 * rate) for one in grown])
            add(table, "CPU", "% of a core", [100 * one["cpu"] / one["seconds"] for one in grown])
            add(table, "delay through a view to the sink, p50", "ms", [statistics.median(delays_ms(database, node)) for node in nodes])
            return
        for state, work in (("busy", lambda: change_orders(database, seconds, rate)), ("idle", lambda: time.sleep(seconds))):
            grown = during(nodes, work)
            add_days(table, state, grown, PARTS.values() if state == "busy" else ())
            add(table, f"{state}: memory", "MiB", [broker.family_mib(node.pid()) for node in nodes])
            for kind in ("PUT, POST, LIST", "GET, HEAD, DELETE"):
                add(table, f"{state}: {kind}", "requests a day", [one[kind] / one["seconds"] * DAY_S for one in grown])
            if state == "busy":
                delays = [delays_ms(database, node) for node in nodes]
                for node in nodes:
                    node.run("lake", "commit", f"{node.name}.public.orders")
                    node.run("tier", "backup")
        for percent in (50, 99):
            add(table, f"delay through a view to the sink, p{percent}", "ms", [one[len(one) * percent // 100] for one in delays])


def tables(database, binaries, table, seconds):
    for count in (1, 100):
        names = [f"t{count:03}_{number:02}" for number in range(count)]
        for name in names:
            database.create(name, 1)
        with started(binaries, f"t{count:03}") as nodes:
            for node in nodes:
                node.capture(database, names)
                node.copy(database, f"{node.name}.public.*")

            def update(first):
                for version in range(first, first + UPDATES):
                    database.source.execute(f"UPDATE {names[0]} SET version = {version}")
                    databases.until(lambda: all(database.target_has(f"{node.name}.{names[0]}", 1, version) for node in nodes), "the copy")

            # The first updates still store what the snapshot has changed in the position, and the first checkpoint writes
            # files for every table.
            checkpointed = time.monotonic() + CHECKPOINT_S
            update(1)
            time.sleep(max(0, checkpointed - time.monotonic()))
            grown = during(nodes, lambda: update(1 + UPDATES))
            for name in ("logs", "disk writes"):
                add(table, f"1 of {count} tables changes: {name}", "bytes per update", [one[name] / UPDATES for one in grown])
            add_days(table, f"0 of {count} tables change", during(nodes, lambda: time.sleep(min(seconds, CHECKPOINT_S))), ())


def lone_delays_ms(node, first, last):
    """Yields the time that each record needs from the topic `first` to a consumer of `last`."""
    producer = confluent_kafka.Producer({"bootstrap.servers": node.bootstrap, "linger.ms": 0})
    settings = {"bootstrap.servers": node.bootstrap, "group.id": "bench", "enable.auto.commit": False, "isolation.level": "read_committed"}
    with contextlib.closing(confluent_kafka.Consumer(settings)) as consumer:
        consumer.assign([confluent_kafka.TopicPartition(last, 0, 0)])
        for number in range(LONE_RECORDS):
            # The pause is longer than a commit interval, and in step with no timer.
            time.sleep(random.uniform(0.2, 0.3))
            began = time.monotonic()
            producer.produce(first, f'{{"n":{number}}}')
            record = consumer.poll(broker.LIMIT_S)
            if record is None or record.error() or not record.value().endswith(b":%d}" % number):
                sys.exit(f"trickle.py: record {number} has not reached {last}")
            yield (time.monotonic() - began) * 1e3
    producer.flush()


def lone(_database, binaries, table, _seconds):
    with started(binaries, "l") as nodes:
        for kind in ("streams", "functions"):
            topics = [f"{kind}{stage}" for stage in range(STAGES + 1)]
            for node in nodes:
                node.run("topic", "create", topics[0], "--partitions", "1")
                node.register(topics[0], '{"type": "object", "properties": {"n": {"type": "integer"}}}', "JSON")
                for source, target in zip(topics, topics[1:]):
                    if kind == "streams":
                        node.sql(f"CREATE STREAM {target} AS SELECT n FROM {source}")
                    else:
                        node.deploy(target, "rust", {"inputs": [source], "outputs": [target], "settings": {"mode": "upper"}})
                    node.wait()
            add(table, f"through {STAGES} {kind}, p50", "ms", [statistics.median(lone_delays_ms(node, topics[0], topics[-1])) for node in nodes])


def main():
    parts = {"pipeline": ("A pipeline at 10 changes a second", functools.partial(pipeline, rate=RATE)),
             "fast": ("A pipeline at 1,000 changes a second", functools.partial(pipeline, rate=FAST_RATE)),
             "tables": ("A copy of 1 and of 100 tables", tables), "lone": ("A lone record", lone)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=int, default=300)
    parser.add_argument("--before", type=pathlib.Path)
    parser.add_argument("--only", type=lambda text: text.split(","), default=list(parts))
    args = parser.parse_args()
    if unknown := {*args.only} - {*parts}:
        parser.error(f"unknown part: {', '.join(unknown)}")
    broker.DIR.mkdir(parents=True, exist_ok=True)
    binaries = ({"before": args.before} if args.before else {}) | {"Millstream": None}
    database = databases.Database()
    try:
        for title, run in map(parts.get, args.only):
            run(database, binaries, results.Table(title, results.line(["row", "unit", *binaries])), args.seconds)
    finally:
        database.process.terminate()


if __name__ == "__main__":
    main()
