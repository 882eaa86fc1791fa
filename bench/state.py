#!/usr/bin/env python3
"""Measures a view whose state is larger than its memory, beside Kafka Streams with RocksDB, and checks both results against DuckDB.

    state.py rate       rows per CPU second for the load and the updates, peak memory, and reads of the copy
    state.py kill       time from kill -9 to the next commit
    state.py evicted    rate of updates while the files leave the page cache every second
    state.py size       size of the files, and of the compacted changelog
    state.py lookup     median lookup in the view, and in a small one
    state.py restore    time to the next commit after the files are deleted
    state.py failover   time from kill -9 to the next commit on three nodes, at 2,000 updates a second; Kafka Streams has one standby
    state.py all        all of these. Several lines, such as `rate kill`, share one load; `failover` has its own
    state.py large      2 x 20 million rows in a view with default settings: time, peak memory and disk

The view joins the latest rows of orders and customers, which are JSON with random keys, like captured tables. A tenth of the updates are
deletions. CPU time covers the node and its workers, or the application and its broker. A step ends when a consumer of committed records
sees the result of a last change to both tables.

Environment: MILLSTREAM_BINARY, BENCH_DIR and PEERS_LIBS as for broker.py. Needs Java 25 or later and
`pip install duckdb`. Nothing else should run meanwhile.
"""
import argparse
import contextlib
import json
import os
import pathlib
import re
import select
import shutil
import statistics
import subprocess
import sys
import time
import urllib.request

import duckdb

import broker
import cluster
import functions
import results
from functions import say

COLUMNS = {"orders": {"id": "integer", "customer_id": "integer", "amount": "integer", "status": "string"},
           "customers": {"id": "integer", "name": "string", "level": "integer"}}
QUERY = """SELECT o.id, o.customer_id, o.amount, o.status, c.name, c.level
    FROM latest(orders) o JOIN latest(customers) c ON c.id = o.customer_id"""
# The rows and the digest of peers/streams/Tables.java.
PRIME, IDS = 4294967291, 2654435761
EXPECTED = f"""
    WITH changes AS (SELECT v % 2 = 0 AS is_order, v * 3266489917 % {PRIME} % $rows AS n, max(v) AS v FROM range(1, $updates + 1) t(v) GROUP BY ALL),
    versions AS (SELECT is_order, n, n * {IDS} % {PRIME} AS id, coalesce(v, 0) AS v
        FROM (SELECT * FROM range($rows) t(n), (VALUES (true), (false)) u(is_order)) LEFT JOIN changes USING (is_order, n)
        WHERE v IS NULL OR v // 2 % 10 <> 0)
    SELECT count(*), sum(1 + (o.id + 3 * c.id + 5 * ((o.n + o.v) % 100000) + 7 * c.v) % 1000003)
    FROM versions o JOIN versions c ON c.n = (o.n + o.v) * 2246822519 % {PRIME} % $rows WHERE o.is_order AND NOT c.is_order"""
FAILOVER_RATE, LOOKUPS, PROGRESS_S = 2000, 200, 30
MIB = 1 << 20


def files(folders):
    return [pathlib.Path(parent, name) for folder in folders for parent, _, names in os.walk(folder) for name in names]


def mib_of(folders):
    blocks = 0
    for file in files(folders):
        with contextlib.suppress(FileNotFoundError):
            blocks += file.stat().st_blocks
    return blocks * 512 / MIB


def peak_mib(pid):
    with contextlib.suppress(OSError, TypeError):
        return int(re.search(r"VmHWM:\s+(\d+)", pathlib.Path(f"/proc/{pid}/status").read_text())[1]) / 1024
    return 0


class View:
    """The view on one or three nodes."""
    name, outputs, changelog = "Millstream", [], "__millstream_state_stream_joined"

    def __init__(self, args, java, has_standby):
        self.binary = broker.variable("MILLSTREAM_BINARY", "the path of a release build of millstream")
        self.state_bytes, self.folder = args.state_bytes, broker.DIR / "state-millstream"
        self.ports = [{name: f"127.0.0.1:{broker.free_port()}" for name in ("kafka", "http", "cluster")} for _ in range(3 if has_standby else 1)]
        self.bootstrap = ",".join(ports["kafka"] for ports in self.ports)
        self.nodes, self.creation = {}, None
        # The broker of Kafka Streams does not sync, and `large` has no peer.
        self.options = [] if "large" in args.lines else ["--set", broker.NO_SYNCS]

    def start_broker(self):
        shutil.rmtree(self.folder, ignore_errors=True)
        self.folder.mkdir(parents=True)
        for node in range(len(self.ports)):
            self.start_node(node)
        if len(self.ports) > 1:
            self.command("cluster", "status", "--wait").wait(broker.LIMIT_S)

    def start_node(self, node):
        ports = self.ports[node]
        command = [self.binary, "serve", "--data-dir", self.folder / str(node), "--kafka", ports["kafka"], "--http", ports["http"],
                   "--set", f"cluster.listener={ports['cluster']}", *self.options, *(["--join", self.ports[0]["cluster"]] if node else [])]
        with open(broker.DIR / "state-millstream.out", "a") as log:
            self.nodes[node] = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True)
        cluster.listeners_of(self.nodes[node])

    @property
    def http(self):
        return self.ports[min(self.nodes)]["http"]

    call, sql = functions.Node.call, functions.Node.sql

    def command(self, *words):
        return subprocess.Popen([self.binary, *words, "--http", self.http], stdout=subprocess.DEVNULL)

    def start(self):
        for topic, columns in COLUMNS.items():
            schema = {"type": "object", "properties": {name: {"type": kind} for name, kind in columns.items()}}
            self.call("POST", f"/subjects/{topic}-value/versions", {"schemaType": "JSON", "schema": json.dumps(schema)})
        options = "key = 'id'" + (f", state_bytes = {self.state_bytes}" if self.state_bytes else "")
        self.creation = self.command("sql", "-c", f"CREATE MATERIALIZED VIEW joined WITH ({options}) AS {QUERY}")

    def describe(self):
        with contextlib.suppress(OSError), urllib.request.urlopen(f"http://{self.http}/v1/streams/joined", timeout=10) as answer:
            return json.load(answer)
        return {"state": "unknown", "status": {}}

    def progress(self):
        view = self.describe()
        if view["state"] == "failed" or any(node.poll() is not None for node in self.nodes.values()):
            sys.exit(f"state.py: the view has failed, or a node has ended: {json.dumps(view)}")
        return f"{view['state']}, lag {view.get('lag')}, restored {view['status'].get('restore_percent')} %"

    def cpu_s(self):
        return sum(broker.family_cpu_s(node.pid) for node in self.nodes.values())

    def workers(self):
        return [pid for node in self.nodes.values() for pid in broker.family(node.pid) if pid != node.pid]

    def all_mib(self):
        return sum(broker.family_mib(node.pid) for node in self.nodes.values())

    def copies(self):
        return [tree.parent for tree in self.folder.glob("*/*/*/tree")]

    def copy_mib(self):
        return (self.describe()["status"].get("disk_bytes") or 0) / MIB

    def reads(self):
        return self.describe()["status"].get("disk_reads")

    def changelogs(self):
        return list(self.folder.glob(f"*/{self.changelog}-*"))

    def kill(self):
        node = self.nodes.pop(self.describe()["node"] - 1 if len(self.nodes) > 1 else 0)
        node.kill()
        node.wait()

    def restart(self):
        self.start_node(0)

    def wipe(self):
        for process in filter(None, [self.creation, *self.nodes.values()]):
            process.kill()
            process.wait()
        shutil.rmtree(self.folder, ignore_errors=True)


class Streams:
    """One or two instances of Join.java on one Apache Kafka node."""
    name, outputs, changelog = "Kafka Streams", ["joined"], None

    def __init__(self, args, java, has_standby):
        self.kafka, self.java, self.state_bytes, self.standbys = broker.Kafka("state-kafka"), java, args.state_bytes, int(has_standby)
        self.bootstrap, self.folder, self.instances = self.kafka.bootstrap, broker.DIR / "state-kafka", {}

    def start_broker(self):
        self.wipe()
        self.kafka.start()
        self.broker_pid = self.kafka.pid()

    def start(self):
        for instance in range(1 + self.standbys):
            self.restart(instance)

    def restart(self, instance=0):
        words = [self.bootstrap, self.folder / f"instance{instance}", instance, self.state_bytes, self.standbys]
        self.instances[instance] = subprocess.Popen([*self.java, "Join", *map(str, words)])

    def progress(self):
        if any(instance.poll() is not None for instance in self.instances.values()):
            sys.exit("state.py: Kafka Streams has failed")
        return "running"

    def cpu_s(self):
        return sum(map(broker.cpu_s, [self.broker_pid, *self.workers()]))

    def workers(self):
        return [instance.pid for instance in self.instances.values()]

    def all_mib(self):
        return sum(map(broker.family_mib, [self.broker_pid, *self.workers()]))

    def copies(self):
        return list(self.folder.glob("instance*"))

    def copy_mib(self):
        return mib_of(self.copies())

    def reads(self):
        return None

    def changelogs(self):
        return list(self.folder.glob("node1/log/*-changelog-*"))

    def kill(self):
        instance = self.instances.pop(min(self.instances))
        instance.kill()
        instance.wait()

    def wipe(self):
        while self.instances:
            self.kill()
        self.kafka.kill()
        for folder in self.copies():
            shutil.rmtree(folder)
        self.kafka.wipe()


class Run:
    """One engine with its loaded tables. The methods of LINES yield pairs of a measure and its figure."""

    def __init__(self, side, client, args):
        self.side, self.client, self.args = side, client, args
        self.worker_mib = self.all_mib = self.disk_mib = 0

    def ask(self, command, each_second=lambda: None):
        """Runs a command of Tables.java, and meanwhile watches the engine."""
        print(command, file=self.client.stdin, flush=True)
        began = shown = time.monotonic()
        while not select.select([self.client.stdout], [], [], 1)[0]:
            each_second()
            progress = self.sample()
            if time.monotonic() > shown + PROGRESS_S:
                shown = time.monotonic()
                say(f"{self.side.name}, {command}, {shown - began:.0f} s: {progress}; at most {self.all_mib:.0f} MiB resident, {self.disk_mib:.0f} MiB of disk")
            if time.monotonic() > began + self.args.limit_s:
                sys.exit(f"state.py: {self.side.name} did not finish `{command}` within --limit-s")
        return [int(word) for word in (self.client.stdout.readline() or sys.exit(f"state.py: the client failed in `{command}`")).split()]

    def sample(self):
        progress = self.side.progress()
        self.worker_mib = max([self.worker_mib, *map(peak_mib, self.side.workers())])
        self.all_mib = max(self.all_mib, self.side.all_mib())
        self.disk_mib = max(self.disk_mib, mib_of([self.side.folder]))
        return progress

    def timed(self, step, each_second=lambda: None):
        """Returns the seconds and CPU seconds until the results of a step are committed."""
        began, cpu_s = time.monotonic(), self.side.cpu_s()
        step()
        self.ask("mark", each_second)
        return time.monotonic() - began, max(self.side.cpu_s() - cpu_s, 1 / broker.HZ)

    def load(self):
        self.ask(" ".join(["create", *COLUMNS, *self.side.outputs]))
        self.ask("load")
        self.load_s, self.load_cpu_s = self.timed(self.side.start)
        self.sample()
        say(f"{self.side.name} has joined the tables in {self.load_s:.0f} s")

    def check(self):
        # The caches of Kafka Streams can pass a mark on before earlier changes of the same commit.
        self.ask("mark")
        [updates] = self.ask("mark")
        found = self.ask("digest")
        expected = list(duckdb.execute(EXPECTED, {"rows": self.args.rows, "updates": updates}).fetchone())
        return f"yes, {found[0]:,} rows" if found == expected else f"NO: {found} instead of {expected}"

    def rate(self):
        updates, reads = self.args.updates, self.side.reads()
        seconds, cpu_s = self.timed(lambda: self.ask(f"update {updates}"))
        self.sample()
        yield "load: rows per CPU second", f"{2 * self.args.rows / self.load_cpu_s:,.0f} (in {self.load_s:.0f} s)"
        yield "updates: rows per CPU second", f"{updates / cpu_s:,.0f} (in {seconds:.0f} s)"
        yield "peak resident MiB of the worker or application", f"{self.worker_mib:,.0f}"
        yield "peak MiB with the broker", f"{self.all_mib:,.0f}"
        if reads is not None:
            yield "reads of the copy per update", f"{(self.side.reads() - reads) / updates:.1f}"

    def large(self):
        yield from self.rate()
        yield "peak MiB of disk", f"{self.disk_mib:,.0f}"
        yield "MiB of the copy", f"{self.side.copy_mib():,.0f}"
        yield from self.kill()

    def crash(self, then):
        """Returns the seconds from a kill to the next commit."""
        began = time.monotonic()
        self.side.kill()
        then()
        self.ask("mark")
        return time.monotonic() - began

    def kill(self):
        yield "kill -9 until the next commit, s", f"{self.crash(self.side.restart):.1f}"

    def evicted(self):
        def evict():
            for file in files(self.side.copies()):
                with contextlib.suppress(FileNotFoundError), open(file) as opened:
                    os.posix_fadvise(opened.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

        updates = self.args.updates // 10
        os.sync()
        evict()
        seconds, _ = self.timed(lambda: self.ask(f"update {updates}", evict), evict)
        yield "updates per second without the page cache", f"{updates / seconds:,.0f}"

    def size(self):
        yield "MiB of the copy", f"{self.side.copy_mib():,.0f}"
        if self.side.changelog:
            yield "MiB of the compacted changelog's keys and values", f"{self.ask(f'compacted {self.side.changelog}')[0] / MIB:,.0f}"

    def lookup(self):
        def seconds(view, key):
            began = time.monotonic()
            self.side.sql(f"SELECT * FROM {view} WHERE id = {key}")
            return time.monotonic() - began

        if not isinstance(self.side, View):
            return
        keys = [row * self.args.rows // LOOKUPS * IDS % PRIME for row in range(LOOKUPS)]
        self.side.sql("CREATE TABLE few (id bigint)")
        self.side.sql(f"INSERT INTO few VALUES {', '.join(f'({key})' for key in keys)}")
        self.side.sql("CREATE MATERIALIZED VIEW small AS SELECT id, count(*) AS n FROM few GROUP BY id")
        yield "first lookup, s", f"{seconds('joined', 0):.1f}"
        large, small = map(statistics.median, zip(*((seconds("joined", key), seconds("small", key)) for key in keys)))
        yield "median lookup, ms", f"{large * 1e3:.1f} (in memory: {small * 1e3:.1f})"

    def restore(self):
        def delete():
            for folder in self.side.copies() or sys.exit(f"state.py: {self.side.name} has no files; raise --rows"):
                shutil.rmtree(folder)
            self.side.restart()

        megabytes = mib_of(self.side.changelogs()) * MIB / 1e6
        seconds = self.crash(delete)
        yield "restore without a copy, MB of changelog files per second", f"{megabytes / seconds:.1f} ({megabytes:,.0f} MB in {seconds:.0f} s)"

    def failover(self):
        # The standbys have caught up when the processes are quiet.
        deadline = time.monotonic() + self.args.limit_s
        while time.monotonic() < deadline and self.timed(lambda: time.sleep(5))[1] > 1.5:
            pass
        self.ask(f"steady {FAILOVER_RATE}")
        self.timed(lambda: time.sleep(10))
        seconds = self.crash(lambda: None)
        self.ask("steady 0")
        yield "failover until the next commit, s", f"{seconds:.1f}"


ENGINES = {"millstream": View, "streams": Streams}
LINES = ("rate", "kill", "evicted", "size", "lookup", "restore", "failover")


def measure(engine, lines, java, args):
    side = ENGINES[engine](args, java, lines == ["failover"])
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(side.wipe)
        side.start_broker()
        client = subprocess.Popen([*java, "Tables", side.bootstrap, str(args.rows)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        cleanup.callback(client.kill)
        run = Run(side, client, args)
        run.load()
        for line in lines:
            yield from getattr(run, line)()
        yield "equals DuckDB" + " after the failover" * (lines == ["failover"]), run.check()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("lines", nargs="+", choices=(*LINES, "all", "large"), metavar="LINE")
    parser.add_argument("--rows", type=int, default=3_000_000, help="rows of each table (3 million; 20 million for `large`)")
    parser.add_argument("--updates", type=int, help="a third of the rows, and at most a million, by default")
    parser.add_argument("--state-bytes", type=int, default=256 * MIB, help="memory of the view and of RocksDB (256 MiB)")
    parser.add_argument("--engines", type=lambda text: text.split(","), default=list(ENGINES), help="millstream,streams")
    parser.add_argument("--limit-s", type=int, default=4 * 3600, help="time after which a step fails")
    if "large" in parser.parse_args().lines:
        parser.set_defaults(rows=20_000_000, state_bytes=None, engines=["millstream"])
    args = parser.parse_args()
    args.updates = args.updates or min(args.rows // 3, 1_000_000)
    lines = [line for line in (*LINES, "large") if line in args.lines or "all" in args.lines and line in LINES]
    java = ["java", "-Xmx1g", "-cp", functions.Java(broker.Kafka("state-kafka")).path, "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"]
    table = {}
    for shared in filter(None, ([line for line in lines if (line == "failover") == is_failover] for is_failover in (False, True))):
        for engine in args.engines:
            for name, figure in measure(engine, shared, java, args):
                say(f"{ENGINES[engine].name}, {name}: {figure}")
                table.setdefault(name, {})[engine] = figure
    header = f"| 2 x {args.rows:,} rows | {' | '.join(ENGINES[engine].name for engine in args.engines)} |"
    saved = results.Table("Large state" if "large" in lines else "State larger than memory", header, f"Kafka Streams {results.version('kafka')}")
    for name, figures in table.items():
        saved.add(f"| {name} | {' | '.join(figures.get(engine, '') for engine in args.engines)} |")
    return int(any(figure.startswith("NO") for figures in table.values() for figure in figures.values()))


if __name__ == "__main__":
    sys.exit(main())
