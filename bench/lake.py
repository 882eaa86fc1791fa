#!/usr/bin/env python3
"""Measures SQL over the Iceberg tables of topics against DuckDB on the same files, and compares the results.

    lake.py [--scale 1] [--events 10000000] [--runs 3] [--log-runs 1] [--only q1,count]
    lake.py [--scale 1] [--memory 268435456] [--nodes 1,3,5] [--bind] [--set NAME=VALUE] [--only q1,q9]

It loads TPC-H (--scale 0 skips it) and generated events (--events 0 skips them) as JSON, queries the log, converts the topics, and
queries the tables. The figures are CPU seconds: for Millstream those of the node and its workers, after one run that warms the caches.
On the tables, both sides take their runs in turn, and the medians count.
--log-runs 0 skips the log, which takes most of the time. A quick check: --scale 0.01 --events 100000 --runs 1.

The second form runs each query of TPC-H once: on one node with --memory as sql.memory.bytes, and on clusters of the sizes in --nodes
with the lowest threshold for distribution. It reports whether the answer is DuckDB's, whether the query spilled or was distributed,
its wall time, the CPU seconds of all nodes and workers, and the bytes between the nodes. The rows are only in the tables, so new nodes
copy no log. With --bind, each node and its workers have one core of their own, so the wall times show whether more nodes are faster.
The nodes would have used the idle part of the CPU time also without the query; it grows on a busy machine.
BENCH_DIR keeps the tables in the folder tpch-SCALE for later runs. This form needs `unshare` and `ip`, to count bytes in its own network.

Environment: MILLSTREAM_BINARY and BENCH_DIR as for broker.py, with 6 GB free.
Needs `pip install duckdb==1.5.5 duckdb-extension-tpch==1.5.5 duckdb-extension-avro==1.5.5 duckdb-extension-iceberg==1.5.5`.
"""
import argparse
import contextlib
import decimal
import glob
import http.client
import importlib
import json
import math
import os
import pathlib
import pickle
import shutil
import signal
import statistics
import subprocess
import sys
import time
import urllib.error
import urllib.request

import duckdb

import broker
import cluster
import functions
import results

PARTITIONS = 4
EVENTS = """SELECT range AS id, 'user-' || hash(range) % 10000 AS who, 'r' || hash(range, 1) % 16 AS region,
    ['view', 'click', 'cart', 'purchase', 'refund', 'search', 'login', 'logout'][1 + (hash(range, 2) % 8)::int] AS kind,
    (hash(range, 3) % 100000 / 100)::double AS amount, 1700000000000 + range AS ts, hash(range, 4) % 10 > 0 AS ok,
    '/item/' || hash(range, 5) % 1000000 AS page FROM range({})"""
EVENT_QUERIES = {
    "count": "SELECT count(*) FROM events",
    "filter": "SELECT count(*), sum(amount) FROM events WHERE amount >= 500 AND kind = 'purchase'",
    "group by 8": "SELECT kind, count(*), avg(amount) FROM events GROUP BY 1 ORDER BY 1",
    "group by 10,000": "SELECT who, count(*), sum(amount), max(ts) FROM events GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10",
    "per minute and region": "SELECT ts - ts % 60000, region, count(*), sum(amount) FROM events WHERE ok GROUP BY 1, 2 ORDER BY 1, 2",
    "top 10": "SELECT id, amount FROM events ORDER BY amount DESC, id LIMIT 10",
    "count distinct": "SELECT count(DISTINCT page) FROM events",
    "like": "SELECT count(*) FROM events WHERE page LIKE '%777%'",
    "top 10 of many groups": "SELECT page, count(*) FROM events GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10",
}
FIGURES = "equal | spilled | distributed | wall s | CPU s | of which idle | MiB between nodes"
CELLS = "{:d} | {:d} | {:d} | {:.2f} | {:.2f} | {:.2f} | {:,.1f}"
TYPES = {"VARCHAR": "text", "DOUBLE": "double precision"}
CORES = sorted(os.sched_getaffinity(0))
# A worker needs a moment after its answer until it can take the next query.
RESET_S = 0.5


class Node(functions.Node):
    """A node whose object store is a folder."""
    store = broker.DIR / "lake-store"

    def command(self):
        return [*super().command(), "--set", f"tier.url=file://{self.store}"]

    def run(self, *words, check=True, **options):
        return subprocess.run([self.binary, *words], env={**os.environ, "MILLSTREAM_HTTP": self.http}, check=check, stdout=subprocess.DEVNULL, **options)

    def ask(self, sql):
        """Returns the lines of the answer, and its notices."""
        request = urllib.request.Request(f"http://{self.http}/v1/sql", json.dumps({"query": sql}).encode(), {"content-type": "application/json"})
        with urllib.request.urlopen(request, timeout=600) as answer:
            return answer.read().splitlines(), answer.headers.get("millstream-warnings", "")

    def rows(self, sql):
        try:
            return parse(self.ask(sql)[0])
        except urllib.error.HTTPError as error:
            raise SystemExit(f"{sql}: {error.read().decode()}") from None


def parse(lines):
    return [list(json.loads(line).values()) for line in lines]


def connect():
    peer = duckdb.connect(config={"autoinstall_known_extensions": False, "temp_directory": str(broker.DIR / "duckdb")})
    for name in ("tpch", "avro", "iceberg"):
        folder = importlib.import_module(f"duckdb_extension_{name}").__path__[0]
        peer.execute(f"LOAD '{folder}/extensions/v{duckdb.__version__}/{name}.duckdb_extension'")
    return peer


def load(node, peer, table):
    """Moves a table of DuckDB into a topic, and returns the size of its JSON."""
    columns = ", ".join(f"{name} {TYPES.get(kind, kind)}" for name, kind, *_ in peer.execute(f"DESCRIBE {table}").fetchall())
    node.rows(f"CREATE TABLE {table} ({columns}) WITH (partitions = {PARTITIONS})")
    path = broker.DIR / "lake.jsonl"
    peer.execute(f"COPY {table} TO '{path}' (FORMAT json); DROP TABLE {table}")
    with open(path) as lines:
        node.run("topic", "produce", table, stdin=lines)
    size = path.stat().st_size
    path.unlink()
    return size


def convert(node, peer, table):
    """Gives a topic its table, and lets DuckDB read the table's files without the cost of its metadata."""
    node.run("topic", "alter", table, "--config", "lake.enable=true")
    node.run("lake", "commit", table)
    metadata = node.call("GET", f"/v1/lake/{table}")["metadata_location"]
    files = peer.execute(f"SELECT file_path FROM iceberg_metadata('{metadata}') WHERE status <> 'DELETED'").fetchall()
    peer.execute(f"CREATE VIEW {table} AS SELECT * FROM read_parquet({[file.removeprefix('file://') for file, in files]})")


def measure(query, cpu_s, runs=1):
    """Returns the rows, and the mean CPU seconds of a run. Short queries run more often, because the clock has hundredths."""
    begin, start, count = cpu_s(), time.perf_counter(), 0
    while count < runs or time.perf_counter() - start < 0.15 * runs:
        rows = query()
        count += 1
    return rows, max(cpu_s() - begin, 0.01) / count


def check(name, ours, theirs):
    def is_same(value, expected):
        if isinstance(expected, (float, decimal.Decimal)):
            return math.isclose(float(value), expected, rel_tol=1e-9, abs_tol=1e-6)
        return str(value) == str(expected)

    assert len(ours) == len(theirs), (name, len(ours), len(theirs), ours[-1:])
    for row, expected in zip(ours, theirs):
        assert all(is_same(*pair) for pair in zip(row, expected, strict=True)), (name, row, expected)


def compare(node, peer, title, queries, args):
    """Loads all tables of DuckDB, and writes the figures of their queries."""
    pid = node.pid()
    tables = [name for name, in peer.execute("SELECT table_name FROM duckdb_tables()").fetchall()]
    queries = {name: sql for name, sql in queries.items() if not args.only or name in args.only.split(",")}

    def ours(sql, runs=1):
        return measure(lambda: node.rows(sql), lambda: broker.family_cpu_s(pid), runs)

    mib = sum(load(node, peer, table) for table in tables) / 2**20
    on_log = {name: ours(sql, args.log_runs) for name, sql in queries.items() if args.log_runs}
    begin = broker.family_cpu_s(pid)
    for table in tables:
        convert(node, peer, table)
    seconds = broker.family_cpu_s(pid) - begin
    results.Table(f"Conversion of {title}", "| MiB of JSON | CPU s | MiB per CPU second |").add(f"| {mib:,.0f} | {seconds:.1f} | {mib / seconds:.1f} |")
    table, on_peer = results.Comparison(f"{title} on tables", f"DuckDB {duckdb.__version__}"), {}
    for name, sql in queries.items():
        ask_peer = lambda: peer.execute(sql).fetchall()
        expected = ask_peer()
        check(name, node.rows(sql), expected)
        runs = []
        for _ in range(args.runs):
            _, theirs = measure(ask_peer, time.process_time)
            rows, seconds = ours(sql)
            check(name, rows, expected)
            runs.append((theirs, seconds))
        theirs, seconds = map(statistics.median, zip(*runs))
        on_peer[name] = expected, theirs
        table.add(name, "CPU s", theirs, seconds)
    if on_log:
        table = results.Comparison(f"{title} on the log", f"DuckDB {duckdb.__version__} on the tables")
        for name, (rows, seconds) in on_log.items():
            check(name, rows, on_peer[name][0])
            table.add(name, "CPU s", on_peer[name][1], seconds)


def prepare(node, scale):
    """Returns a folder with a stopped node that has TPC-H in its tables, its store, and the queries with DuckDB's answers."""
    folder = broker.DIR / f"tpch-{scale:g}"
    if (folder / "answers").exists():
        return folder
    for stale in (folder, node.store):
        shutil.rmtree(stale, ignore_errors=True)
    folder.mkdir(parents=True)
    peer = connect()
    peer.execute(f"CALL dbgen(sf = {scale})")
    answers = {f"q{number}": (sql, peer.execute(sql).fetchall()) for number, sql in peer.execute("FROM tpch_queries()").fetchall()}
    with cluster.nodes(1, [f"tier.url=file://{node.store}"]) as ([listeners], [process]):
        node.http = listeners["http"]
        tables = [name for name, in peer.execute("SELECT table_name FROM duckdb_tables()").fetchall()]
        for table in tables:
            topic = f"tpch_{table}"
            print(f"# {time.strftime('%T')} loading {table}", file=sys.stderr)
            columns = ", ".join(peer.table(table).columns)
            peer.execute(f"ALTER TABLE {table} RENAME TO {topic}")
            load(node, peer, topic)
            node.run("topic", "alter", topic, "--config", "lake.enable=true", "--config", "lake.raw.enable=false")
            broker.until(lambda: node.run("lake", "commit", topic, check=False).returncode == 0, f"the table of {topic}")
            node.run("topic", "empty", topic, "--yes")
            node.rows(f'CREATE VIEW {table} AS SELECT {columns} FROM "{topic}$history"')
        until_quiet([process])
        # The tables stay. Their idle writers would move to new nodes, and use CPU time there.
        for table in tables:
            node.run("topic", "alter", f"tpch_{table}", "--config", "lake.enable=false")
        process.terminate()
        process.wait()
        shutil.move(cluster.NODES / "1", folder / "data")
    shutil.move(node.store, folder / "store")
    (folder / "answers").write_bytes(pickle.dumps(answers))
    return folder


def cpu_s_of(processes):
    return sum(broker.family_cpu_s(process.pid) for process in processes)


def until_quiet(processes):
    """Waits up to 20 seconds for the end of merges and moves. Returns the CPU seconds that the idle nodes use in a second."""
    rates = []
    while len(rates) < 2 or (len(rates) < 10 and max(rates[-2:]) > min(1.3 * min(rates) + 0.01, 0.1 * len(processes))):
        before, start = cpu_s_of(processes), time.monotonic()
        time.sleep(2)
        rates.append((cpu_s_of(processes) - before) / (time.monotonic() - start))
    return min(rates)


def traffic():
    """Returns the bytes and the TCP connections that the loopback interface has had."""
    names, values = (line.split() for line in pathlib.Path("/proc/net/snmp").read_text().splitlines() if line.startswith("Tcp:"))
    return int(pathlib.Path("/proc/net/dev").read_text().partition("lo:")[2].split()[0]), int(values[names.index("PassiveOpens")])


def bind(process, cores):
    """Sets the cores of all threads of a node and its workers. Any of them can end meanwhile."""
    for pid in broker.family(process.pid):
        for thread in glob.glob(f"/proc/{pid}/task/*"):
            with contextlib.suppress(ProcessLookupError):
                os.sched_setaffinity(int(os.path.basename(thread)), cores)


@contextlib.contextmanager
def own_cores(node, processes):
    """Binds each node with new workers to one core. They start first, because a worker that has started on one core distributes no query."""
    for process in processes:
        for worker in broker.family(process.pid).keys() - {process.pid}:
            with contextlib.suppress(ProcessLookupError):
                os.kill(worker, signal.SIGKILL)
    time.sleep(RESET_S)
    node.ask("SELECT sum(l_tax) FROM lineitem")
    time.sleep(RESET_S)
    try:
        for process, core in zip(processes, CORES):
            bind(process, [core])
        yield
    finally:
        for process in processes:
            bind(process, CORES)


def attempt(node, processes, sql, expected, idle_rate=0, is_bound=False):
    """Runs a query. Returns its figures in the order of FIGURES, and a remark."""
    plan, lines, notices, failure = "", [], "", ""
    seconds = elapsed = sent = connections = 0
    try:
        with own_cores(node, processes) if is_bound else contextlib.nullcontext():
            before, start = (cpu_s_of(processes), *traffic()), time.monotonic()
            try:
                lines, notices = node.ask(sql)
            finally:
                elapsed = time.monotonic() - start
                seconds, sent, connections = (now - then for now, then in zip((cpu_s_of(processes), *traffic()), before))
        check("differs", parse(lines), expected)
        plan = parse(node.ask(f"EXPLAIN {sql}")[0])[-1][-1] if len(processes) > 1 else ""
    except urllib.error.HTTPError as error:
        failure = f"{error.code} {error.read().decode()}"
    except (AssertionError, OSError, TypeError, ValueError, http.client.HTTPException) as error:
        failure = repr(error)
    # A query opens one connection to each node even if it then stays local. Only tasks open more.
    is_distributed = "Network" in plan and "ran again" not in notices and connections >= 2 * len(processes) - 1
    mib = (sent - sum(map(len, lines)) - len(lines)) / 2**20 if len(processes) > 1 else 0
    remark = failure or plan.partition("Runs on one node: ")[2] or notices
    figures = not failure, "ran again with the disk" in notices, is_distributed, elapsed, seconds, idle_rate * elapsed, mib
    return figures, " ".join(remark.replace("|", "/").split())[:300]


def run_on(node, folder, title, count, settings, args):
    """Runs TPC-H on a new cluster, and returns the sums of the figures."""
    shutil.rmtree(node.store, ignore_errors=True)
    shutil.copytree(folder / "store", node.store)
    answers = pickle.loads((folder / "answers").read_bytes())
    with cluster.nodes(count, [f"tier.url=file://{node.store}", *settings, *args.set], folder / "data") as (listeners, processes):
        node.http = listeners[0]["http"]
        # This query only starts the workers.
        attempt(node, processes, *answers["q6"])
        idle_rate = until_quiet(processes)
        table, rows = results.Table(f"TPC-H on {title}", f"| query | {FIGURES} | remarks |"), []
        for name in args.only.split(",") if args.only else answers:
            figures, remark = attempt(node, processes, *answers[name], idle_rate, args.bind)
            table.add(f"| {name} | {CELLS.format(*figures)} | {remark} |")
            rows.append(figures)
    sums = [sum(column) for column in zip(*rows)]
    table.add(f"| all {len(rows)} | {CELLS.format(*sums)} | |")
    return len(rows), *sums


def scale_out(args):
    """Runs the second form of the script. It exits with 1 unless all answers are DuckDB's."""
    if "BENCH_OWN_NETWORK" not in os.environ:
        command = ["unshare", "--map-root-user", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh", sys.executable, *sys.argv]
        os.execvpe("unshare", command, os.environ | {"BENCH_OWN_NETWORK": "1"})
    node = Node()
    folder = prepare(node, args.scale)
    clusters = {f"1 node with {args.memory / 2**20:g} MiB": (1, [f"sql.memory.bytes={args.memory}"])} if args.memory else {}
    clusters |= {f"{count} node{'s' * (count > 1)}": (count, ["sql.distributed.min.records=1"]) for count in args.nodes}
    ending = ", a core for each node" * args.bind
    totals = {title: run_on(node, folder, title + ending, *one, args) for title, one in clusters.items()}
    shutil.rmtree(node.store)
    if len(totals) > 1:
        table = results.Table(f"TPC-H by cluster{ending}", f"| cluster | queries | {FIGURES} |")
        for title, (queries, *sums) in totals.items():
            table.add(f"| {title} | {queries} | {CELLS.format(*sums)} |")
    sys.exit(any(equal < queries for queries, equal, *_ in totals.values()))


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--scale", type=float, default=1)
    parser.add_argument("--events", type=int, default=10_000_000)
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--log-runs", type=int, default=1)
    parser.add_argument("--only")
    parser.add_argument("--memory", type=int)
    parser.add_argument("--nodes", type=lambda text: list(map(int, text.split(","))), default=[])
    parser.add_argument("--set", action="append", default=[])
    parser.add_argument("--bind", action="store_true")
    args = parser.parse_args()
    if args.bind and not 0 < max(args.nodes, default=0) <= len(CORES):
        parser.error(f"--bind needs --nodes with at most {len(CORES)}, the number of cores")
    if args.memory or args.nodes:
        scale_out(args)
    node = Node()
    shutil.rmtree(node.store, ignore_errors=True)
    node.start()
    try:
        if args.scale:
            peer = connect()
            peer.execute(f"CALL dbgen(sf = {args.scale})")
            queries = {f"q{number}": sql for number, sql in peer.execute("FROM tpch_queries()").fetchall()}
            compare(node, peer, "TPC-H", queries, args)
        if args.events:
            peer = connect()
            peer.execute(f"CREATE TABLE events AS {EVENTS.format(args.events)}")
            compare(node, peer, "Events", EVENT_QUERIES, args)
    finally:
        node.wipe()
        shutil.rmtree(node.store, ignore_errors=True)


if __name__ == "__main__":
    main()
