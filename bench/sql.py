#!/usr/bin/env python3
"""Measures SQL against DuckDB and PostgreSQL, and compares the results.

    sql.py [--records 1000000] [--runs 5] [--seconds 3]

Scans and searches read a topic with a schema and one without; DuckDB reads a file with the same JSON lines. Both engines use all cores and
run in turn; the scans show the medians after one warm-up, with the CPU time of one run on both topics. CPU time and memory include the workers.
Queries by key read a table `t` of --records rows and a materialized view `v` of it. A table `lines` has two rows for each
first column of its key, and a table `purchases` an index with 50 rows for each customer. Both sides sync their writes.
Each statement is repeated for --seconds, once prepared and once with new values in its text.
pgbench is the 32 clients. To compare two binaries quickly: --records 100000 --runs 3 --seconds 1.

Environment: MILLSTREAM_BINARY and BENCH_DIR as for broker.py. Needs PostgreSQL, and `pip install duckdb psycopg confluent-kafka`.
"""
import argparse
import concurrent.futures
import json
import math
import os
import random
import re
import shutil
import statistics
import subprocess
import time
import urllib.request

import duckdb
import psycopg

import broker
import databases
import functions
import results

COLUMNS = {"id": "BIGINT", "who": "VARCHAR", "kind": "VARCHAR", "region": "VARCHAR", "amount": "DOUBLE", "ts": "BIGINT", "ok": "BOOLEAN"}
JSON_TYPES = {"BIGINT": "integer", "VARCHAR": "string", "DOUBLE": "number", "BOOLEAN": "boolean"}
KINDS = ["view", "click", "cart", "purchase", "refund", "search", "login", "logout"]
QUERIES = {
    "count": "SELECT count(*) FROM {table}",
    "filter": "SELECT count(*), sum({amount}) FROM {table} WHERE {amount} >= 500 AND {kind} = 'purchase'",
    "group by": "SELECT {kind}, count(*), avg({amount}) FROM {table} GROUP BY 1 ORDER BY 1",
    "top users": "SELECT {who}, count(*), sum({amount}) FROM {table} GROUP BY 1 ORDER BY 3 DESC, 1 LIMIT 10",
}
# The file has no keys, so DuckDB searches a field instead.
SEARCHES = {
    "a text": "SELECT count(*), sum({amount}) FROM {table} WHERE {who} = 'user-4711'",
    "a key without a match": "SELECT count(*), sum({amount}) FROM {table} WHERE {key} = 'x'",
}
LOOKUP = "SELECT * FROM v WHERE id = %(id)s"
BY_KEY = {
    "a constant": "SELECT %(id)s",
    "table, one key": "SELECT * FROM t WHERE id = %(id)s",
    "view, one key": LOOKUP,
    "view, one key, a computed column": "SELECT id, upper(who) FROM v WHERE id = %(id)s",
    "view, one key, a further condition": f"{LOOKUP} AND parent >= 0",
    "view, IN": "SELECT * FROM v WHERE id IN (%(id)s, %(next)s)",
    "view, page of 20": "SELECT * FROM v WHERE id > %(id)s ORDER BY id LIMIT 20",
    "rows for the first column of a key": "SELECT * FROM lines WHERE id = %(parent)s",
    "sum for the first column of a key": "SELECT sum(amount) FROM lines WHERE id = %(parent)s",
    "view, join of one row": "SELECT v.* FROM t JOIN v ON v.id = t.parent WHERE t.id = %(id)s",
    "index, newest 20": "SELECT * FROM purchases WHERE customer = %(customer)s ORDER BY placed DESC LIMIT 20",
    "index, count": "SELECT count(*) FROM purchases WHERE customer = %(customer)s",
    "index, range": "SELECT id FROM purchases WHERE customer = %(customer)s AND placed > %(id)s",
    "index, join": "SELECT t.who, purchases.id FROM t JOIN purchases ON purchases.customer = t.id WHERE t.id = %(customer)s",
}
WRITES = {"INSERT of one row": "INSERT INTO t VALUES (%(new)s, 'new', 0)", "UPDATE of one key": "UPDATE t SET who = 'changed' WHERE id = %(id)s"}
# These run only prepared, and are not part of the mean.
OTHERS = {
    "latest(), one key": "SELECT * FROM latest(t) WHERE id = %(id)s",
    "table, LIMIT 10": "SELECT count(who) FROM (SELECT * FROM t LIMIT 10) AS first",
    "view, ANY of three keys": "SELECT * FROM v WHERE id = ANY(%(ids)s)",
    "view, BETWEEN": "SELECT * FROM v WHERE id BETWEEN %(id)s AND %(next)s",
}
# The end of a row's name, and pgbench's protocol.
PROTOCOLS = {"": "prepared", ", values in the text": "simple"}
CLIENTS, INSERT_ROWS, ORDERS_OF_CUSTOMER = 32, 100_000, 50
CREATE_INDEX = "CREATE INDEX newest ON purchases (customer, placed DESC)"
TYPED = {"table": "typed", "key": "_key", **{name: name for name in COLUMNS}}
PLAIN = {"table": "plain", "key": "_key", "who": "_value->>'who'", "kind": "_value->>'kind'", "amount": "(_value->>'amount')::float"}


class Node(functions.Node):
    def __init__(self):
        super().__init__()
        self.postgres = f"127.0.0.1:{broker.free_port()}"

    def command(self):
        return [*super().command(), "--postgres", self.postgres]


def write_events(path, records):
    draw = random.Random(1)
    with open(path, "w") as lines:
        for number in range(records):
            values = (number, f"user-{draw.randrange(10_000)}", draw.choice(KINDS), f"r{draw.randrange(16)}", draw.randrange(100_000) / 100,
                      1_700_000_000_000 + number, draw.random() < 0.9)
            print(json.dumps(dict(zip(COLUMNS, values)), separators=(",", ":")), file=lines)


def load(node, path):
    def run(*words, **options):
        subprocess.run([node.binary, *words], env={**os.environ, "MILLSTREAM_HTTP": node.http}, check=True, stdout=subprocess.DEVNULL, **options)

    for topic in ("typed", "plain"):
        run("topic", "create", topic, "--partitions", "4")
        with open(path) as lines:
            run("topic", "produce", topic, stdin=lines)
    schema = {"type": "object", "properties": {name: {"type": JSON_TYPES[kind]} for name, kind in COLUMNS.items()}}
    node.call("POST", "/subjects/typed-value/versions", {"schemaType": "JSON", "schema": json.dumps(schema)})


def ask(node, sql):
    request = urllib.request.Request(f"http://{node.http}/v1/sql", json.dumps({"query": sql}).encode(), {"content-type": "application/json"})
    with urllib.request.urlopen(request, timeout=300) as answer:
        return [json.loads(line).values() for line in answer]


def measure(engines, runs):
    """Returns the median seconds of each engine. Fails if their answers differ."""
    seconds = [[] for _ in engines]
    for _ in range(runs + 1):
        answers = []
        for engine, times in zip(engines, seconds):
            start = time.perf_counter()
            answers.append([value for row in engine() for value in row])
            times.append(time.perf_counter() - start)
        for expected, *values in zip(*answers, strict=True):
            assert all(value == expected or math.isclose(value, expected) for value in values), answers
    return [statistics.median(times[1:]) for times in seconds]


def measure_searches(node, peer, runs):
    table, pid = results.Comparison("Searches in the log", f"DuckDB {duckdb.__version__}"), node.pid()
    for name, query in SEARCHES.items():
        begin = time.process_time()
        for _ in range(runs):
            expected = peer.execute(query.format(**TYPED | {"key": "who"})).fetchall()
        theirs = (time.process_time() - begin) / runs
        for kind, names in (("with", TYPED), ("without", PLAIN)):
            begin = broker.family_cpu_s(pid)
            measure([lambda: expected, lambda: ask(node, query.format(**names))], runs)
            table.add(f"{name}, {kind} a schema", "CPU s", theirs, (broker.family_cpu_s(pid) - begin) / (runs + 1))


def repeat(connections, sql, is_prepared, args):
    """Returns the median milliseconds of PostgreSQL and of Millstream, and the number of runs. Fails if their answers differ."""
    draw, times, deadline = random.Random(f"{sql}{is_prepared}"), ([], []), time.monotonic() + args.seconds
    while len(times[0]) < args.runs or time.monotonic() < deadline:
        key, answers = draw.randrange(args.records), []
        values = {"id": key, "next": key + 2, "parent": key // 2, "new": draw.randrange(2**40, 2**62), "ids": [key, key // 2, key // 3]}
        values["customer"] = key // ORDERS_OF_CUSTOMER
        for connection, text, taken in zip(connections, (sql.replace("latest(t)", "t"), sql), times):
            statement = (text, values) if is_prepared else (text % values,)
            start = time.perf_counter()
            cursor = connection.execute(*statement, prepare=is_prepared)
            taken.append(1000 * (time.perf_counter() - start))
            answers.append(sorted(cursor) if cursor.description else cursor.rowcount)
        assert answers[0] == answers[1], (sql, key, answers)
    return *map(statistics.median, times), len(times[0])


def lookups_per_second(url, protocol, args):
    script = f"\\set id random(0, {args.records - 1})\n{LOOKUP % {'id': ':id'}}\n"
    command = ["pgbench", "--no-vacuum", f"--protocol={protocol}", f"--client={CLIENTS}", f"--time={args.seconds}", "--file=-", url]
    # The first round warms up.
    reports = [subprocess.run(command, input=script, stdout=subprocess.PIPE, text=True, check=True).stdout for _ in range(2)]
    return float(re.search(r"tps = ([\d.]+)", reports[-1])[1])


def measure_by_key(node, database, args):
    urls, pid = (database.url("shop"), f"postgres://app@{node.postgres}/millstream"), node.pid()
    theirs, ours = connections = [psycopg.connect(url, autocommit=True) for url in urls]
    for connection in connections:
        connection.execute("CREATE TABLE t (id bigint PRIMARY KEY, who text, parent bigint)")
        connection.execute("CREATE MATERIALIZED VIEW v AS SELECT id, who, parent FROM t")
        connection.execute("CREATE TABLE lines (id bigint, line bigint, amount bigint, PRIMARY KEY (id, line))")
        connection.execute("CREATE TABLE purchases (id bigint PRIMARY KEY, customer bigint, placed bigint)")
        for first in range(0, args.records, INSERT_ROWS):
            last = min(first + INSERT_ROWS, args.records) - 1
            connection.execute(f"INSERT INTO t SELECT i, 'user-' || i, i / 2 FROM generate_series({first}, {last}) AS numbers(i)")
            connection.execute(f"INSERT INTO lines SELECT i / 2, i % 2, i FROM generate_series({first}, {last}) AS numbers(i)")
            customer = f"i * 7919 % {args.records // ORDERS_OF_CUSTOMER}"
            connection.execute(f"INSERT INTO purchases SELECT i, {customer}, i FROM generate_series({first}::bigint, {last}) AS numbers(i)")
    theirs.execute("REFRESH MATERIALIZED VIEW v; CREATE UNIQUE INDEX ON v (id); ANALYZE")
    node.call("POST", "/v1/wait", {"timeout_ms": 240_000})
    assert ours.execute("SELECT count(*) FROM v").fetchone() == (args.records,), "the view lacks rows"
    table = results.Comparison("Queries by key", f"PostgreSQL {theirs.info.server_version // 10_000}")
    pairs, builds = [], []
    for connection in connections:
        start = time.perf_counter()
        connection.execute(CREATE_INDEX)
        builds.append(time.perf_counter() - start)
    table.add("CREATE INDEX", "s", *builds)

    def add(name, sql, protocols=PROTOCOLS, is_in_mean=True):
        for suffix, protocol in protocols.items():
            # The first round builds the index. Its other text makes it draw other keys.
            repeat(connections, sql + " ", protocol == "prepared", args)
            begin = broker.family_cpu_s(pid)
            *medians, runs = repeat(connections, sql, protocol == "prepared", args)
            remark = f"{1000 * (broker.family_cpu_s(pid) - begin) / runs:.2f} CPU ms"
            table.add(name + suffix, "ms", *medians, remark=remark)
            if is_in_mean:
                pairs.append((*medians, name + suffix))

    for name, sql in BY_KEY.items():
        add(name, sql)
    for suffix, protocol in PROTOCOLS.items():
        table.add(f"view, one key, {CLIENTS} clients{suffix}", "lookups per second", *(lookups_per_second(url, protocol, args) for url in urls))
    # PostgreSQL's view does not follow the writes, so all reads come first.
    for name, sql in OTHERS.items():
        add(name, sql, {"": "prepared"}, is_in_mean=False)
    for name, sql in WRITES.items():
        add(name, sql)
    add("DELETE of one key", "DELETE FROM t WHERE id = %(id)s", {"": "prepared"}, is_in_mean=False)
    table.add("all statements, geometric mean", "ms", *(statistics.geometric_mean(pair[side] for pair in pairs) for side in (0, 1)))
    *medians, name = max(pairs, key=lambda pair: pair[1] / pair[0])
    table.add("the statement with the worst ratio", "ms", *medians, remark=name)


def measure_first_lookups(node, database, args):
    """Needs the table of `measure_by_key`."""
    sql = "SELECT who FROM t WHERE id = %s"

    def seconds(url, clients):
        """Returns the time until each of these new clients has its first answer."""
        connections = [psycopg.connect(url, autocommit=True) for _ in range(clients)]
        with concurrent.futures.ThreadPoolExecutor(clients) as pool:
            start = time.perf_counter()
            list(pool.map(lambda connection: connection.execute(sql, [random.randrange(args.records)]).fetchall(), connections))
            taken = time.perf_counter() - start
        for connection in connections:
            connection.close()
        return taken

    def after_restart(clients, has_index):
        node.stop()
        if not has_index:
            for folder in (node.data / "local-copies").glob("*-index"):
                shutil.rmtree(folder)
        node.start()
        node.call("POST", "/v1/wait", {"timeout_ms": 240_000})
        return seconds(f"postgres://app@{node.postgres}/millstream", clients)

    with psycopg.connect(database.url("shop"), autocommit=True) as theirs:
        start = time.perf_counter()
        theirs.execute("REINDEX TABLE t")
        their_build = time.perf_counter() - start
        table = results.Comparison("First lookups", f"PostgreSQL {theirs.info.server_version // 10_000}")
    build, crowd = (after_restart(clients, has_index=False) for clients in (1, CLIENTS))
    table.add("build of the index, one client", "s", their_build, build, remark="PostgreSQL: REINDEX")
    remark = f"{crowd / build:.2f} times the build alone; goal: 1.5"
    table.add(f"first answers of {CLIENTS} clients", "s", their_build + seconds(database.url("shop"), CLIENTS), crowd, remark=remark)
    remark = "PostgreSQL: a new connection, without a restart"
    table.add("first lookup after a restart", "s", seconds(database.url("shop"), 1), after_restart(1, has_index=True), remark=remark)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--records", type=int, default=1_000_000)
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=3)
    args = parser.parse_args()
    node, path, peer = Node(), broker.DIR / "events.jsonl", duckdb.connect()
    node.start()
    database = databases.Database(has_syncs=True)
    try:
        write_events(path, args.records)
        load(node, path)
        pid = node.pid()
        peer.execute(f"CREATE VIEW typed AS SELECT * FROM read_json('{path}', format = 'newline_delimited', columns = {COLUMNS})")
        table = results.Comparison("SQL on the log", f"DuckDB {duckdb.__version__}")
        for name, query in QUERIES.items():
            typed, plain = query.format(**TYPED), query.format(**PLAIN)
            begin = broker.family_cpu_s(pid)
            theirs, *ours = measure([lambda: peer.execute(typed).fetchall(), lambda: ask(node, typed), lambda: ask(node, plain)], args.runs)
            remark = f"both: {(broker.family_cpu_s(pid) - begin) / (args.runs + 1):.3f} CPU s, {broker.family_mib(pid):.0f} MiB"
            for kind, seconds in zip(("with", "without"), ours):
                table.add(f"{name}, {kind} a schema", "s", theirs, seconds, remark=remark)
        measure_searches(node, peer, args.runs)
        measure_by_key(node, database, args)
        measure_first_lookups(node, database, args)
    finally:
        database.process.terminate()
        node.wipe()
        path.unlink(missing_ok=True)


if __name__ == "__main__":
    main()
