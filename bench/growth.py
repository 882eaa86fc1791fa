#!/usr/bin/env python3
"""Runs each shape of input at a usual size and at ten times it, and prints the ratios of CPU time and memory.

    growth.py [--only REGEX]      REGEX selects rows by "shape (place)", such as 'chain.*view'

The exit code is 1 if a ratio is above 15, unless its row says why the job itself grows faster, or if a run fails.

Environment: MILLSTREAM_BINARY as for broker.py; a dev build is enough. Needs PostgreSQL, and `pip install psycopg confluent-kafka`.
"""

import argparse
import contextlib
import functools
import json
import os
import pathlib
import re
import subprocess
import sys
import tempfile
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

import broker
import cluster
import databases
from growth_shapes import SHAPES, Shape

FACTOR = 10
RATIO_MAX = 15
TIME_MAX_S = 240
# A query is repeated for this much CPU time, which the kernel counts in hundredths of a second.
REPEAT_S = 0.3
# Less memory than this is the noise of the allocator, and counts as this much.
MEMORY_MIN_MIB = 8
ORDERS = 5


class Refused(Exception):
    pass


@dataclass
class Cost:
    cpu_s: float
    mib: float


class Node:
    def __init__(self, http: str, pid: int) -> None:
        self.http = http
        self.pid = pid

    def post(self, path: str, body: object) -> list[Any]:
        """Returns the lines of the answer."""
        request = urllib.request.Request(f"http://{self.http}{path}", json.dumps(body).encode(), {"content-type": "application/json"})
        try:
            with urllib.request.urlopen(request, timeout=TIME_MAX_S) as answer:
                return [json.loads(line) for line in answer]
        except urllib.error.HTTPError as error:
            raise Refused(error.read().decode()) from error

    def sql(self, query: str) -> list[Any]:
        return self.post("/v1/sql", {"query": query})

    def wait(self, name: str) -> None:
        self.post("/v1/wait", {"names": [name], "timeout_ms": 1000 * TIME_MAX_S})

    def run(self, *words: str, text: str = "") -> str:
        command = [os.environ["MILLSTREAM_BINARY"], *words, "--http", self.http]
        return subprocess.run(command, input=text, text=True, check=True, capture_output=True).stdout

    def mib(self) -> float:
        """Returns the anonymous memory of the node and its workers. A scan of /proc would be too slow for short peaks."""
        pids, pages = [str(self.pid)], 0
        for pid in pids:
            with contextlib.suppress(OSError):
                resident, shared = map(int, pathlib.Path(f"/proc/{pid}/statm").read_text().split()[1:3])
                pages += resident - shared
                if pid == pids[0]:
                    for children in pathlib.Path(f"/proc/{pid}/task").glob("*/children"):
                        pids += children.read_text().split()
        return pages * os.sysconf("SC_PAGE_SIZE") / 2**20

    def measure(self, work: Callable[[], object], repeat_s: float = 0) -> Cost:
        """Returns the CPU time of one run, and the highest memory above that at the start."""
        samples = [self.mib()]
        done = threading.Event()

        def watch() -> None:
            while not done.wait(0.02):
                samples.append(self.mib())

        threading.Thread(target=watch, daemon=True).start()
        began, spent, runs = broker.family_cpu_s(self.pid), 0.0, 0
        try:
            while not runs or spent < repeat_s:
                work()
                runs += 1
                spent = broker.family_cpu_s(self.pid) - began
        finally:
            done.set()
        return Cost(max(spent, 1 / broker.HZ) / runs, max(*samples, self.mib(), samples[0] + MEMORY_MIN_MIB) - samples[0])


@contextlib.contextmanager
def new_node() -> Iterator[Node]:
    """Each run has its own node, because a worker keeps the memory of earlier statements for a while."""
    with tempfile.TemporaryDirectory() as folder:
        cluster.NODES = pathlib.Path(folder)
        with cluster.nodes(1, [broker.NO_SYNCS], folder=cluster.NODES) as (listeners, processes):
            yield Node(listeners[0]["http"], processes[0].pid)


def order(number: int, size: int) -> str:
    items = [{"sku": f"sku-{at}", "qty": at % 5, "note": "fragile, keep dry"} for at in range(size)]
    tags = {f"tag-{at}": at for at in range(size)}
    return json.dumps({"id": number, "customer": {"name": "Ada"}, "items": items, "tags": tags, "csv": ",".join(tags)})


def fill(node: Node, sql: str, size: int) -> None:
    """Creates the topics that a statement names."""
    numbers = "SELECT i::bigint AS id, i % 10 AS a, i % 7 AS b, ' v' || i AS x FROM generate_series(1, {}) AS s(i)"
    pairs = f"FROM generate_series(1, {ORDERS}) AS s(i), generate_series(1, {size}) AS l(n)"
    tables = {
        "t": numbers.format(1000),
        "few": numbers.format(20),
        "typed": f"SELECT i AS id, repeat('x', {50 * size}) AS body, array_agg(md5(n::text)) AS items {pairs} GROUP BY i",
        "lines": f"SELECT i::bigint AS id, n AS line {pairs}",
    }
    for name in set(re.findall(r"(?:FROM|JOIN) (\w+)", sql)):
        if name in tables:
            node.sql(f"CREATE TABLE {name} AS {tables[name]}")
        elif name == "orders":
            node.run("topic", "create", name, "--partitions", "1")
            node.run("topic", "produce", name, text="\n".join(order(number + 1, size) for number in range(ORDERS)))
    node.sql("SELECT 1")


def statement(shape: Shape, place: str, node: Node, size: int) -> Cost:
    sql = shape.sql(size)
    fill(node, sql, size)

    def read(query: str) -> None:
        rows = node.sql(query)
        if not rows or "error" in rows[-1]:
            raise Refused(f"the result ends with {rows[-1:]}")

    def deploy() -> None:
        node.sql(f"CREATE {'STREAM' if place == 'stream' else 'MATERIALIZED VIEW'} result AS {sql}")
        node.wait(f"{place}/result")

    if place == "query":
        return node.measure(lambda: read(sql), REPEAT_S)
    cost = node.measure(deploy)
    read("SELECT 1 AS found FROM result LIMIT 1")
    return cost


def versions(node: Node, size: int) -> Cost:
    """Registers each version of a subject, and looks it up as its producer does."""

    def register() -> None:
        for version in range(size):
            fields = [{"name": f"f{at}", "type": "long", "default": 0} for at in range(20)]
            body = {"schema": json.dumps({"type": "record", "name": "R", "fields": [*fields, fields[0] | {"name": f"v{version}"}]})}
            node.post("/subjects/orders-value/versions", body)
            node.post("/subjects/orders-value", body)

    return node.measure(register)


@functools.cache
def database() -> databases.Database:
    return databases.Database()


def capture(node: Node, schema: str) -> None:
    settings = {"url": database().url("shop"), "tables": f"{schema}.*"}
    node.post("/v1/connectors", {"name": schema, "type": "postgres-cdc", "settings": settings})
    node.wait(f"connector/{schema}")


def snapshot(node: Node, size: int) -> Cost:
    schema = f"many_{size}"
    database().source.execute(f"CREATE SCHEMA {schema}")
    for table in (f"{schema}.t{at}" for at in range(size)):
        database().source.execute(f"CREATE TABLE {table} (id int PRIMARY KEY, note text); INSERT INTO {table} VALUES (1, 'a'), (2, 'b')")
    return node.measure(lambda: capture(node, schema))


def large_value(node: Node, size: int) -> Cost:
    """Captures a `bytea` of `size` MB, until the connector has refused it."""
    schema = f"large_{size}"
    database().source.execute(f"CREATE SCHEMA {schema}; CREATE TABLE {schema}.files (id int PRIMARY KEY, body bytea)")
    capture(node, schema)
    database().source.execute(f"INSERT INTO {schema}.files VALUES (1, convert_to(repeat('x', {size * 1_000_000}), 'UTF8'))")

    def refusal() -> None:
        end = time.monotonic() + TIME_MAX_S
        while "max.message.bytes" not in node.run("connector", "describe", schema):
            if time.monotonic() > end:
                raise Refused("the connector has not named the limit of a record")
            time.sleep(0.5)

    return node.measure(refusal)


@dataclass
class Row:
    name: str
    size: int
    run: Callable[[Node, int], Cost]
    excuse: str = ""


ROWS = [
    *(Row(f"{it.name} ({place})", it.size, functools.partial(statement, it, place), it.excuse) for it in SHAPES for place in it.places),
    Row("versions of a subject (registry)", 25, versions),
    Row("snapshot of small tables (connector)", 50, snapshot),
    Row("a large bytea, in MB (connector)", 5, large_value),
]


def judge(row: Row) -> bool:
    """Prints a row of the table, and returns whether it passes."""
    costs = []
    for size in (row.size, FACTOR * row.size):
        try:
            with new_node() as node:
                costs.append(row.run(node, size))
        except (Refused, OSError) as error:
            print(f"| {row.name} | {size} | | | | | **fails:** {str(error).strip():.300} |", flush=True)
            return False
    usual, large = costs
    ratios = (large.cpu_s / usual.cpu_s, large.mib / usual.mib)
    passes = max(ratios) <= RATIO_MAX or bool(row.excuse)
    cpu = f"{usual.cpu_s:.2f}, {large.cpu_s:.2f} | {ratios[0]:.1f}"
    memory = f"{usual.mib:.0f}, {large.mib:.0f} | {ratios[1]:.1f}"
    print(f"| {row.name} | {row.size} | {cpu} | {memory} | {row.excuse if passes else f'**above {RATIO_MAX}**'} |", flush=True)
    return passes


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", default="", metavar="REGEX")
    only = parser.parse_args().only
    rows = [row for row in ROWS if re.search(only, row.name)]
    if not rows:
        sys.exit(f"growth.py: --only {only!r} matches no row; the names are in growth_shapes.py")
    print("| shape | usual size | CPU s | ratio | MiB | ratio | remark |\n|---|---|---|---|---|---|---|")
    try:
        failed = [row.name for row in rows if not judge(row)]
    finally:
        if database.cache_info().currsize:
            database().process.terminate()
    if failed:
        sys.exit(f"growth.py: {len(failed)} of {len(rows)} rows fail: {', '.join(failed)}")


if __name__ == "__main__":
    main()
