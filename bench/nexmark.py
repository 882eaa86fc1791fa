#!/usr/bin/env python3
"""Measures the Nexmark queries as materialized views against Flink SQL, in records per CPU second.

    MILLSTREAM_BINARY=... nexmark.py [--events N] [--queries q0,q5] [--passes N]

Both read the same JSON topics of one node, query by query in turn. For a view, CPU time covers the node and its workers, including
planning and the exactly-once writes of changelog and results. For Flink, it covers Flink's process from the first record on, plus the node
as its broker. Flink has the settings of the Nexmark kit, and writes its results at least once, or discards them if they are updates
(q4, q9, q15 to q18). One JVM runs everything, after a warm-up, and its best pass counts. The view runs before each of these passes, and its
median counts. Short runs favor the views, because each job has new code to compile.

The memory is the largest sample of node and workers. To compare two binaries quickly: --passes 0 --queries q0,q3,q5,q17.
The remarks compare the numbers of result rows: the view's with those of the batch query and of Flink.
q4, q9, q18 and q20 keep much state. They have their own table, so a run of only these leaves the other table as it is.

Environment: BENCH_DIR as for broker.py. Needs Java 25 or later, and Maven for the first run. Nothing else should run meanwhile.
"""
import argparse
import functools
import json
import re
import statistics
import subprocess
import sys
import tempfile
import time

import broker
import functions
import results

SOURCES, FLINK = broker.PEERS / "flink", broker.DIR / "flink"
PARTITIONS, SIDE_ROWS = 2, 10_000
# Persons and auctions are 8 % of the events, so they come from a longer run of the generator.
RARE_FACTOR = 6
DISCARDED = ("q4", "q9", "q15", "q16", "q17", "q18")
MUCH_STATE = ("q4", "q9", "q18", "q20")
# Queries that Flink runs first without being measured: JSON in and out, and windows.
WARM_UP = ("q0", "q12")
# The last windows close when the inputs are idle.
IDLE_MS = 300
STATE_BYTES = 8 << 30
OPENED = "lang lang.invoke net io nio text time util util.concurrent util.concurrent.atomic util.concurrent.locks".split()
JAVA = ["java", "-Xmx4g", *(f"--add-opens=java.base/java.{package}=ALL-UNNAMED" for package in OPENED),
        "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", f"{FLINK}/classes:{FLINK}/libs/*"]


class Node(functions.Node):
    def command(self):
        return [*super().command(), "--set", f"sql.memory.bytes={STATE_BYTES}"]

    def sql(self, query):
        """Runs a statement that returns at most one row."""
        return self.call("POST", "/v1/sql", {"query": query})

    def count(self, table):
        return self.sql(f"SELECT count(*) AS n FROM {table}")["n"]

    def create_topic(self, name):
        # Retention is disabled because the events have old timestamps.
        self.call("POST", "/v1/topics", {"name": name, "partitions": PARTITIONS, "configs": {"retention.ms": "-1"}})


def install():
    if not (FLINK / "classes").exists():
        subprocess.run(["mvn", "-q", "-B", "-f", SOURCES / "pom.xml", "dependency:copy-dependencies", f"-DoutputDirectory={FLINK}/libs"], check=True)
    subprocess.run(["javac", "-proc:none", "-cp", f"{FLINK}/libs/*", "-d", FLINK / "classes", *SOURCES.glob("*.java")], check=True)


def load(node, lines, events):
    """Creates and fills the topics. Returns the number of records of each."""
    for _, name, *fields in (line.split() for line in lines if line.startswith("topic ")):
        node.create_topic(name)
        schema = {"type": "object", "properties": {field: {"type": kind} for field, kind in (one.split(":") for one in fields)}}
        node.call("POST", f"/subjects/{name}-value/versions", {"schemaType": "JSON", "schema": json.dumps(schema)})
    sizes = [f"bid={events}", f"auction={events * RARE_FACTOR}", f"person={events * RARE_FACTOR}", f"side={SIDE_ROWS}"]
    printed = subprocess.check_output([*JAVA, "Nexmark", node.bootstrap, str(PARTITIONS), *sizes], text=True)
    return {topic: int(count) for topic, count in map(str.split, printed.splitlines())}


def run_view(node, name, words, query, records):
    """Returns the CPU seconds until the node is quiet, the wall seconds until the view has caught up, the memory, and the number of rows."""
    options = [f"state_bytes = {STATE_BYTES}"] + ["emit = 'final'"] * ("final" in words)
    if lateness := re.search(r"lateness=(\d+)", words):
        options += [f"lateness = '{lateness[1]} ms'", "follow_clock = true", f"idle_timeout = '{IDLE_MS} ms'"]
    pid, mib = node.pid(), 0
    begin, start = broker.family_cpu_s(pid), time.monotonic()
    deadline = start + broker.LIMIT_S
    # The statement returns when the view has caught up.
    node.sql(f"CREATE MATERIALIZED VIEW {name} WITH ({', '.join(options)}) AS {query}")
    wall = time.monotonic() - start
    while True:
        status, before = node.call("GET", f"/v1/streams/{name}"), broker.family_cpu_s(pid)
        if status["state"] == "failed" or time.monotonic() > deadline:
            sys.exit(f"nexmark.py: {name} did not catch up: {json.dumps(status)}")
        mib = max(mib, broker.family_mib(pid))
        time.sleep(1.5)
        if status["records_in"] >= records and broker.family_cpu_s(pid) - before < 0.05:
            break
    seconds, rows = broker.family_cpu_s(pid) - begin, node.count(name)
    node.sql(f"DROP MATERIALIZED VIEW {name}")
    return seconds, wall, mib, rows


def run_flink(node, flink, name, number):
    """Returns the CPU seconds of one pass, and the number of rows if they are written."""
    topic, pid = f"flink_{name}_{number}", node.pid()
    node.create_topic(topic)
    begin = broker.family_cpu_s(pid)
    print(name, topic, file=flink.stdin, flush=True)
    seconds = float(flink.stdout.readline() or sys.exit(f"nexmark.py: Flink failed in {name}")) + broker.family_cpu_s(pid) - begin
    rows = None if name in DISCARDED else node.count(topic)
    node.call("DELETE", f"/v1/topics/{topic}")
    return seconds, rows


@functools.cache
def table_for(has_much_state, has_peer):
    title = "Nexmark with much state" if has_much_state else "Nexmark"
    if has_peer:
        return results.Comparison(title, f"Flink SQL {results.version('flink')}")
    return results.Table(f"{title}, alone", "| query | records per CPU second | remarks |")


def compare(node, flink, args):
    """Writes the tables. Returns whether all views have as many rows as their batch queries."""
    lines = [line for line in (broker.HERE / "nexmark.txt").read_text().replace("\n ", " ").splitlines() if not line.startswith("#")]
    sizes, is_right = load(node, lines, args.events), True
    if args.passes:
        for name in WARM_UP:
            run_flink(node, flink, name, "warm")
    for words, query in (line.split(";") for line in lines if ";" in line):
        name = words.split()[0]
        if args.queries and name not in args.queries.split(","):
            continue
        table = table_for(name in MUCH_STATE, args.passes > 0)
        records = sum(count for topic, count in sizes.items() if re.search(rf"(FROM|JOIN|FROM \w+ \w+,) (\w+\()?{topic}\b", query))
        views, passes = [], []
        for number in range(args.passes or 1):
            views.append(run_view(node, name, words, query, records))
            if args.passes:
                passes.append(run_flink(node, flink, name, number))
        seconds, walls, mibs, row_counts = zip(*views)
        ours, mib, rows = statistics.median(seconds), max(mibs), row_counts[-1]
        others = {"batch": node.count(f"({query})"), "Flink": passes[-1][1] if passes else None}
        differences = "".join(f", but {engine} has {count:,}" for engine, count in others.items() if count not in (None, rows))
        rate = lambda seconds: records / max(seconds, 1 / broker.HZ)
        remark = f"{records:,} records in {statistics.median(walls):.2f} s, {mib:.0f} MiB, {rows:,} result rows{differences}"
        if passes:
            table.add_best(name, "records per CPU second", [rate(seconds) for seconds, _ in passes], rate(ours), remark)
        else:
            table.add(f"| {name} | {rate(ours):,.0f} | {remark} |")
        is_right &= {others["batch"]} == {*row_counts}
    return is_right


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--events", type=int, default=2_000_000, help="number of events, of which 92 %% are bids")
    parser.add_argument("--queries", help="names separated by commas; all by default")
    parser.add_argument("--passes", type=int, default=3, help="runs of each query on each side; 0 runs only the views, once")
    args, node = parser.parse_args(), Node()
    install()
    try:
        node.start()
        if not args.passes:
            return 0 if compare(node, None, args) else 1
        with tempfile.TemporaryDirectory() as checkpoints:
            command = [*JAVA, "Run", SOURCES / "queries.sql", node.bootstrap, checkpoints, str(PARTITIONS)]
            with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as flink:
                return 0 if compare(node, flink, args) else 1
    finally:
        node.wipe()


if __name__ == "__main__":
    sys.exit(main())
