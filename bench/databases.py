#!/usr/bin/env python3
"""Measures the PostgreSQL connectors against Debezium and its JDBC sink in a Kafka Connect worker with a Kafka broker.

    databases.py [--rows N] [--seconds N] [--write]      about 10 minutes; --write puts the table into databases.md

Each side copies a table into a topic (snapshot), follows an update of every row (changes), and upserts the topic into a table of
another database (sink). With both connectors running, rows are then inserted at 1,000 a second (delay). Each side first does all
of that once without being measured, which warms up the JVMs. CPU time covers the worker and its broker, or the whole node, but
never the database.

Environment: MILLSTREAM_BINARY (a release build), BENCH_DIR and PEERS_LIBS as for broker.py. Needs Java 17, Maven, PostgreSQL and the
Python packages confluent-kafka and psycopg. Nothing else should run meanwhile.
"""
import argparse
import json
import os
import re
import shutil
import subprocess
import time
import urllib.request

import confluent_kafka
import psycopg

import broker
from functions import Node, say

PLUGINS = {"postgres": "3.7.1.Final", "jdbc": "3.6.0.Final"}
TRANSACTION_ROWS = 1000
CHANGES_PER_S = 1000
LOOK_S = 0.2
PHASES = ("snapshot", "changes", "sink")


def until(done, what):
    broker.until(lambda: done() or time.sleep(LOOK_S), what)


class Database:
    """The throw-away PostgreSQL of the example, with commit timestamps."""

    def __init__(self):
        self.port = broker.free_port()
        script = broker.HERE.parent / "examples/postgres-to-postgres/database.sh"
        options = ["track_commit_timestamp=on", "fsync=off", "max_slot_wal_keep_size=-1"]
        self.process = subprocess.Popen([script, *options], env={**os.environ, "PORT": str(self.port)}, stdout=subprocess.PIPE)
        self.process.stdout.readline()
        self.source, self.target = (psycopg.connect(self.url(name), autocommit=True) for name in ("shop", "reports"))

    def url(self, name):
        return f"postgres://app@127.0.0.1:{self.port}/{name}"

    def target_has(self, table, row, version):
        try:
            return self.target.execute(f"SELECT 1 FROM {table} WHERE id = {row} AND version = {version}").fetchone()
        except psycopg.errors.UndefinedTable:
            return False


class Millstream:
    """A node with default settings."""
    label = "Millstream"

    def __init__(self):
        self.node = Node()
        self.node.start()
        self.bootstrap = self.node.bootstrap

    def pids(self):
        return [self.node.pid()]

    def start_source(self, database, table):
        settings = {"url": database.url("shop"), "tables": table}
        self.node.call("POST", "/v1/connectors", {"name": table, "type": "postgres-cdc", "settings": settings})

    def start_sink(self, database, table, topic):
        settings = {"url": database.url("reports"), "table": table}
        self.node.call("POST", "/v1/connectors", {"name": f"{table}-sink", "type": "postgres", "topics": [topic], "settings": settings})

    def delete(self, connector):
        self.node.call("DELETE", f"/v1/connectors/{connector}")

    def row(self, value):
        return value

    def stop(self):
        self.node.wipe()


class Debezium:
    """A Kafka broker and a Connect worker with JSON converters. The JDBC sink needs their schemas."""
    label = "Debezium"

    def __init__(self):
        plugins = broker.DIR / "connect-plugins"
        for name, version in PLUGINS.items():
            artifact = f"debezium-connector-{name}"
            subprocess.run(["mvn", "-q", "-B", "-f", broker.PEERS / "kafka/pom.xml", "dependency:copy",
                            f"-Dartifact=io.debezium:{artifact}:{version}:tar.gz:plugin", f"-DoutputDirectory={broker.DIR}"], check=True)
            shutil.unpack_archive(broker.DIR / f"{artifact}-{version}-plugin.tar.gz", plugins)
        broker.Kafka("databases-kafka").wipe()
        self.kafka = broker.Kafka("databases-kafka")
        self.kafka.start()
        self.bootstrap = self.kafka.bootstrap
        self.http = f"http://127.0.0.1:{broker.free_port()}"
        self.folder = broker.DIR / "connect"
        shutil.rmtree(self.folder, ignore_errors=True)
        self.folder.mkdir()
        converter = "org.apache.kafka.connect.json.JsonConverter"
        properties = {"bootstrap.servers": self.bootstrap, "listeners": self.http, "plugin.path": plugins, "plugin.discovery": "service_load",
                      "key.converter": converter, "value.converter": converter, "offset.storage.file.filename": self.folder / "offsets"}
        (self.folder / "properties").write_text("".join(f"{name}={value}\n" for name, value in properties.items()))
        with open(broker.DIR / "connect.out", "wb") as out:
            self.worker = subprocess.Popen([broker.PEERS / "kafka/kafka.sh", "tool", "connect-standalone", self.folder / "properties"],
                                           env={**self.kafka.env, "TOOL_HEAP": "-Xms256m -Xmx2g"}, stdout=out, stderr=out)
        until(self.is_ready, "the Connect worker")

    def is_ready(self):
        try:
            return self.call("GET", "/health") or True
        except OSError:
            return False

    def call(self, method, path, body=None):
        request = urllib.request.Request(self.http + path, body and json.dumps(body).encode(), {"content-type": "application/json"}, method=method)
        with urllib.request.urlopen(request, timeout=120) as answer:
            return answer.read()

    def pids(self):
        return [self.kafka.pid(), self.worker.pid]

    def start_source(self, database, table):
        self.call("PUT", f"/connectors/{table}/config", {
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector", "plugin.name": "pgoutput",
            "database.hostname": "127.0.0.1", "database.port": database.port, "database.user": "app", "database.password": "unused",
            "database.dbname": "shop", "topic.prefix": table, "table.include.list": f"public.{table}", "slot.name": table,
            "slot.drop.on.stop": "true", "publication.name": table, "publication.autocreate.mode": "filtered"})

    def start_sink(self, database, table, topic):
        self.call("PUT", f"/connectors/{table}-sink/config", {
            "connector.class": "io.debezium.connector.jdbc.JdbcSinkConnector", "topics": topic, "collection.name.format": table,
            "connection.url": f"jdbc:postgresql://127.0.0.1:{database.port}/reports?reWriteBatchedInserts=true", "connection.username": "app",
            "connection.password": "unused", "insert.mode": "upsert", "primary.key.mode": "record_key", "delete.enabled": "true",
            "schema.evolution": "basic"})

    def delete(self, connector):
        self.call("DELETE", f"/connectors/{connector}")

    def row(self, value):
        return value["payload"]["after"]

    def stop(self):
        self.worker.kill()
        self.kafka.wipe()


def topic_ends_with(side, consumer, topic, row, version):
    """Returns whether one of the last committed records is this version of this row."""
    if consumer.list_topics(timeout=30).topics.get(topic) is None:
        return False
    try:
        _, end = consumer.get_watermark_offsets(confluent_kafka.TopicPartition(topic, 0), timeout=30)
    except confluent_kafka.KafkaException:
        return False
    consumer.assign([confluent_kafka.TopicPartition(topic, 0, max(end - 3, 0))])
    rows = [side.row(json.loads(record.value())) for record in consumer.consume(3, 0.1) if not record.error()]
    consumer.unassign()
    return any((found["id"], found["version"]) == (row, version) for found in rows)


def measure(side, rows, start, is_done):
    pids = side.pids()
    began, cpu = time.monotonic(), sum(map(broker.cpu_s, pids))
    start()
    until(is_done, f"{side.label}'s last row")
    return {"per_cpu_s": rows / (sum(map(broker.cpu_s, pids)) - cpu), "per_s": rows / (time.monotonic() - began)}


def delays_ms(database, table, first, seconds):
    """Inserts one row per transaction at a fixed rate, and returns the sorted times between their commits in both databases."""
    began, count = time.monotonic(), seconds * CHANGES_PER_S
    for at in range(count):
        time.sleep(max(0, began + at / CHANGES_PER_S - time.monotonic()))
        database.source.execute(f"INSERT INTO {table} VALUES ({first + at}, 0, 1.5, 'new', now())")
    until(lambda: database.target_has(table, first + count - 1, 0), "the last inserted row")
    query = f"SELECT pg_xact_commit_timestamp(xmin) FROM {table} WHERE id >= {first} ORDER BY id"
    pairs = zip(database.source.execute(query).fetchall(), database.target.execute(query).fetchall(), strict=True)
    return sorted((arrived - committed).total_seconds() * 1e3 for (committed,), (arrived,) in pairs)


def run_pipeline(side, database, table, rows, seconds):
    topic = f"{table}.public.{table}"
    sql = database.source.execute
    sql(f"CREATE TABLE {table} (id bigint PRIMARY KEY, version int, amount numeric(10, 2), note text, at timestamptz)")
    sql(f"INSERT INTO {table} SELECT i, 0, i / 100.0, md5(i::text), now() FROM generate_series(1, {rows}) i ORDER BY i")
    sql(f"VACUUM ANALYZE {table}")
    consumer = confluent_kafka.Consumer({"bootstrap.servers": side.bootstrap, "group.id": "bench", "enable.auto.commit": False, "fetch.wait.max.ms": 10})

    def update_all():
        for first in range(1, rows + 1, TRANSACTION_ROWS):
            sql(f"UPDATE {table} SET version = 1 WHERE id BETWEEN {first} AND {first + TRANSACTION_ROWS - 1}")

    figures = {
        "snapshot": measure(side, rows, lambda: side.start_source(database, table), lambda: topic_ends_with(side, consumer, topic, rows, 0)),
        "changes": measure(side, rows, update_all, lambda: topic_ends_with(side, consumer, topic, rows, 1)),
        "sink": measure(side, 2 * rows, lambda: side.start_sink(database, table, topic), lambda: database.target_has(table, rows, 1)),
    }
    delays = delays_ms(database, table, rows + 1, seconds)
    digest = f"SELECT count(*), sum(version), sum(amount), sum(hashtext(note)) FROM {table}"
    if sql(digest).fetchone() != database.target.execute(digest).fetchone():
        raise SystemExit(f"databases.py: {side.label}'s copy of {table} differs")
    consumer.close()
    side.delete(table)
    side.delete(f"{table}-sink")
    return {**figures, "p50": delays[len(delays) // 2], "p99": delays[len(delays) * 99 // 100], "mib": sum(map(broker.peak_mib, side.pids()))}


def table_of(ours, theirs, rows):
    line = lambda name, one, other: f"| {name} | {other:,.0f} | {one:,.0f} | {one / other:.2f} |"
    lines = ["| row | Debezium, Connect and Kafka | Millstream | ratio |", "|---|---:|---:|---:|"]
    for figure, unit in (("per_cpu_s", "rows per CPU second"), ("per_s", "rows per second")):
        lines += [line(f"{phase}, {unit}", ours[phase][figure], theirs[phase][figure]) for phase in PHASES]
    lines += [line(f"delay from commit to commit, {figure}, ms", ours[figure], theirs[figure]) for figure in ("p50", "p99")]
    lines.append(line("peak resident memory, MiB", ours["mib"], theirs["mib"]))
    return "\n".join([*lines, "", f"Taken {time.strftime('%Y-%m-%d')} on {os.cpu_count()} cores, with {rows:,} rows."])


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", type=int, default=500_000)
    parser.add_argument("--seconds", type=int, default=20)
    parser.add_argument("--write", action="store_true")
    args = parser.parse_args()
    broker.DIR.mkdir(parents=True, exist_ok=True)
    database, report = Database(), {}
    try:
        for kind in (Millstream, Debezium):
            side = kind()
            try:
                for name, share in (("warm", 2), ("measured", 1)):
                    report[kind] = run_pipeline(side, database, f"{kind.label.lower()}_{name}", args.rows // share, args.seconds // share)
                    say(f"{kind.label}, {name}: {json.dumps(report[kind])}")
            finally:
                side.stop()
    finally:
        database.process.terminate()
    text = table_of(report[Millstream], report[Debezium], args.rows)
    print(text)
    if args.write:
        page = broker.HERE / "databases.md"
        before, _, after = re.split(r"<!-- (?:end of )?table -->", page.read_text())
        page.write_text(f"{before}<!-- table -->\n{text}\n<!-- end of table -->{after}")


if __name__ == "__main__":
    main()
