#!/usr/bin/env python3
"""Measures the PostgreSQL connectors against Debezium and its JDBC sink in a Kafka Connect worker with a Kafka broker.

    databases.py [--rows N] [--passes N] [--seconds N] [--only-delay] [--alone]      about 10 minutes

Each side copies a table into a topic (snapshot) and follows an update of every row (changes), once in each pass. Then it upserts the last
topic into a table of another database, twice (sink). With both connectors running, rows are then inserted at 1,000 a second (delay).
That probe begins when the machine has settled, and warms up for half of --seconds.
All passes share the same JVMs; Debezium's best pass counts, and Millstream's last. CPU time covers the worker and its broker, or the
whole node, but never the database. Both sides write Debezium's envelope as JSON without schemas.

Environment: MILLSTREAM_BINARY, BENCH_DIR and PEERS_LIBS as for broker.py. Needs Java 25, Maven, PostgreSQL and the
Python packages confluent-kafka and psycopg. Nothing else should run meanwhile.
"""
import argparse
import json
import os
import shutil
import subprocess
import time
import urllib.request

import confluent_kafka
import psycopg

import broker
import results
from functions import Node, say

PLUGINS = {"postgres": "3.7.1.Final", "jdbc": "3.6.0.Final"}
TRANSACTION_ROWS = 1000
CHANGES_PER_S = 1000
LOOK_S = 0.2
SINK_PASSES = 2
# Larger batches than the defaults for throughput, a shorter pause for the delay, and no headers for tracing.
SOURCE_TUNING = {"max.batch.size": 8192, "max.queue.size": 32768, "poll.interval.ms": 50, "extended.headers.enabled": "false",
                 "producer.override.batch.size": 524288, "producer.override.linger.ms": 20}
SINK_TUNING = {"batch.size": 5000, "consumer.override.max.poll.records": 5000, "consumer.override.max.partition.fetch.bytes": 8 << 20,
               "dialect.postgres.unnest.insert.enabled": "true"}


def until(done, what):
    broker.until(lambda: done() or time.sleep(LOOK_S), what)


def converters(settings):
    """Returns Connect's properties for JSON converters. `settings` returns those for "key" or "value"."""
    properties = {}
    for part in ("key", "value"):
        properties[f"{part}.converter"] = "org.apache.kafka.connect.json.JsonConverter"
        properties |= {f"{part}.converter.{name}": value for name, value in settings(part).items()}
    return properties


class Database:
    """The throw-away PostgreSQL of the example, with commit timestamps."""

    def __init__(self, has_syncs=False):
        self.port = broker.free_port()
        script = broker.HERE.parent / "examples/postgres-to-postgres/database.sh"
        options = ["track_commit_timestamp=on", f"fsync={has_syncs}", "max_slot_wal_keep_size=-1", "max_replication_slots=64", "max_wal_size=4GB"]
        self.process = subprocess.Popen([script, *options], env={**os.environ, "PORT": str(self.port)}, stdout=subprocess.PIPE)
        self.process.stdout.readline()
        self.source, self.target = (psycopg.connect(self.url(name), autocommit=True) for name in ("shop", "reports"))

    def create(self, table, rows):
        sql = self.source.execute
        sql(f"CREATE TABLE {table} (id bigint PRIMARY KEY, version int, amount numeric(10, 2), note text, at timestamptz)")
        sql(f"INSERT INTO {table} SELECT i, 0, i / 100.0, md5(i::text), now() FROM generate_series(1, {rows}) i ORDER BY i")
        sql(f"VACUUM ANALYZE {table}")

    def update_all(self, table, rows):
        for first in range(1, rows + 1, TRANSACTION_ROWS):
            self.source.execute(f"UPDATE {table} SET version = 1 WHERE id BETWEEN {first} AND {first + TRANSACTION_ROWS - 1}")

    def url(self, name):
        return f"postgres://app@127.0.0.1:{self.port}/{name}"

    def target_has(self, table, row, version):
        try:
            return self.target.execute(f"SELECT 1 FROM {table} WHERE id = {row} AND version = {version}").fetchone()
        except psycopg.errors.UndefinedTable:
            return False


class Millstream:
    """A node without syncs, like Debezium's Kafka."""
    label = "Millstream"

    def __init__(self):
        self.node = Node(broker.NO_SYNCS)
        self.node.start()
        self.bootstrap = self.node.bootstrap

    def pids(self):
        return [self.node.pid()]

    def start_source(self, database, table):
        settings = {"url": database.url("shop"), "tables": table, "format": "debezium"}
        self.node.call("POST", "/v1/connectors", {"name": table, "type": "postgres-cdc", "settings": settings})

    def prepare_sink(self, database, consumer):
        """The sink finds the schemas that the source has registered."""

    def start_sink(self, database, table, topic):
        settings = {"url": database.url("reports"), "table": table}
        self.node.call("POST", "/v1/connectors", {"name": f"{table}-sink", "type": "postgres", "topics": [topic], "settings": settings})

    def delete(self, connector):
        self.node.call("DELETE", f"/v1/connectors/{connector}")

    def stop(self):
        self.node.wipe()


class Debezium:
    """A Kafka broker and a Connect worker with JSON converters."""
    label = "Debezium"

    def __init__(self):
        plugins = broker.DIR / "connect-plugins"
        for name, version in PLUGINS.items():
            artifact = f"debezium-connector-{name}"
            archive = broker.DIR / f"{artifact}-{version}-plugin.tar.gz"
            if not archive.exists():
                subprocess.run(["mvn", "-q", "-B", "-f", broker.PEERS / "kafka/pom.xml", "dependency:copy",
                                f"-Dartifact=io.debezium:{artifact}:{version}:tar.gz:plugin", f"-DoutputDirectory={broker.DIR}"], check=True)
            shutil.unpack_archive(archive, plugins)
        broker.Kafka("databases-kafka").wipe()
        self.kafka = broker.Kafka("databases-kafka")
        self.kafka.start()
        self.bootstrap = self.kafka.bootstrap
        self.http = f"http://127.0.0.1:{broker.free_port()}"
        self.folder = broker.DIR / "connect"
        shutil.rmtree(self.folder, ignore_errors=True)
        self.folder.mkdir()
        properties = {"bootstrap.servers": self.bootstrap, "listeners": self.http, "plugin.path": plugins, "plugin.discovery": "service_load",
                      **converters(lambda _: {"schemas.enable": "false"}), "offset.storage.file.filename": self.folder / "offsets"}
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

    def start_source(self, database, table, **more):
        self.call("PUT", f"/connectors/{table}/config", {
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector", "plugin.name": "pgoutput",
            "database.hostname": "127.0.0.1", "database.port": database.port, "database.user": "app", "database.password": "unused",
            "database.dbname": "shop", "topic.prefix": table, "table.include.list": f"public.{table}", "slot.name": table,
            "slot.drop.on.stop": "true", "publication.name": table, "publication.autocreate.mode": "filtered", **SOURCE_TUNING, **more})

    def prepare_sink(self, database, consumer):
        """The JDBC sink needs schemas. It gets them once, in `schema.content`, as Debezium writes them for a table of the same shape."""
        database.create("sample", 1)
        self.start_source(database, "sample", **converters(lambda _: {"schemas.enable": "true"}))
        record = broker.until(lambda: last_records(consumer, "sample.public.sample") or time.sleep(LOOK_S), "the record with the schemas")[0]
        self.schemas = {"key": json.loads(record.key())["schema"], "value": json.loads(record.value())["schema"]}
        self.delete("sample")

    def start_sink(self, database, table, topic):
        self.call("PUT", f"/connectors/{table}-sink/config", {
            "connector.class": "io.debezium.connector.jdbc.JdbcSinkConnector", "topics": topic, "collection.name.format": table,
            "connection.url": f"jdbc:postgresql://127.0.0.1:{database.port}/reports?reWriteBatchedInserts=true", "connection.username": "app",
            "connection.password": "unused", "insert.mode": "upsert", "primary.key.mode": "record_key", "delete.enabled": "true",
            "schema.evolution": "basic", **SINK_TUNING,
            **converters(lambda part: {"schemas.enable": "true", "schema.content": json.dumps(self.schemas[part])})})

    def delete(self, connector):
        self.call("DELETE", f"/connectors/{connector}")

    def stop(self):
        self.worker.kill()
        self.kafka.wipe()


def last_records(consumer, topic):
    """Returns up to three of the last committed records."""
    if consumer.list_topics(timeout=30).topics.get(topic) is None:
        return []
    try:
        _, end = consumer.get_watermark_offsets(confluent_kafka.TopicPartition(topic, 0), timeout=30)
    except confluent_kafka.KafkaException:
        return []
    consumer.assign([confluent_kafka.TopicPartition(topic, 0, max(end - 3, 0))])
    records = [record for record in consumer.consume(3, 0.1) if not record.error()]
    consumer.unassign()
    return records


def topic_ends_with(consumer, topic, row, version):
    rows = [json.loads(record.value())["after"] for record in last_records(consumer, topic)]
    return any((found["id"], found["version"]) == (row, version) for found in rows)


def measure(side, rows, start, is_done):
    pids = side.pids()
    began, cpu = time.monotonic(), sum(map(broker.cpu_s, pids))
    start()
    until(is_done, f"{side.label}'s last row")
    rates = rows / max(sum(map(broker.cpu_s, pids)) - cpu, 1 / broker.HZ), rows / (time.monotonic() - began)
    say(f"{side.label}: {rates[0]:,.0f} rows per CPU second, {rates[1]:,.0f} per second")
    return rates


def delays_ms(database, table, first, seconds):
    """Inserts one row per transaction at a fixed rate, and returns the sorted times between their commits in both databases."""
    broker.cool_down()
    warm_up = seconds * CHANGES_PER_S // 2
    began, count = time.monotonic(), warm_up + seconds * CHANGES_PER_S
    for at in range(count):
        time.sleep(max(0, began + at / CHANGES_PER_S - time.monotonic()))
        database.source.execute(f"INSERT INTO {table} VALUES ({first + at}, 0, 1.5, 'new', now())")
    until(lambda: database.target_has(table, first + count - 1, 0), "the last inserted row")
    query = f"SELECT pg_xact_commit_timestamp(xmin) FROM {table} WHERE id >= {first + warm_up} ORDER BY id"
    pairs = zip(database.source.execute(query).fetchall(), database.target.execute(query).fetchall(), strict=True)
    return sorted((arrived - committed).total_seconds() * 1e3 for (committed,), (arrived,) in pairs)


def rates(phase, passes):
    per_cpu_s, per_s = zip(*passes)
    return [((phase, "rows per CPU second"), per_cpu_s), ((f"{phase}: throughput", "rows per second"), per_s)]


def run_pipeline(side, database, args):
    """Yields the name and unit of each row, with the figures of its passes."""
    consumer = confluent_kafka.Consumer({"bootstrap.servers": side.bootstrap, "group.id": "bench", "enable.auto.commit": False, "fetch.wait.max.ms": 10})
    rows, snapshots, changes, sinks, table = args.rows, [], [], [], None
    for number in range(args.passes):
        if table:
            side.delete(table)
        table = f"{side.label.lower()}_{number}"
        topic = f"{table}.public.{table}"
        database.create(table, rows)
        snapshots.append(measure(side, rows, lambda: side.start_source(database, table), lambda: topic_ends_with(consumer, topic, rows, 0)))
        changes.append(measure(side, rows, lambda: database.update_all(table, rows), lambda: topic_ends_with(consumer, topic, rows, 1)))
    side.prepare_sink(database, consumer)
    consumer.close()
    for copy in [*(f"{table}_warm_{number}" for number in range(1, SINK_PASSES)), table]:
        sinks.append(measure(side, 2 * rows, lambda: side.start_sink(database, copy, topic), lambda: database.target_has(copy, rows, 1)))
        if copy != table:
            side.delete(f"{copy}-sink")
    delays = delays_ms(database, table, rows + 1, args.seconds)
    digest = f"SELECT count(*), sum(version), sum(amount), sum(hashtext(note)) FROM {table}"
    if database.source.execute(digest).fetchone() != database.target.execute(digest).fetchone():
        raise SystemExit(f"databases.py: {side.label}'s copy of {table} differs")
    if not args.only_delay:
        yield from rates("snapshot", snapshots) + rates("changes", changes) + rates("sink", sinks)
    for percent in (50, 99):
        yield (f"delay from commit to commit, p{percent}", "ms"), [delays[len(delays) * percent // 100]]
    yield ("peak memory", "MiB"), [sum(map(broker.peak_mib, side.pids()))]
    side.delete(table)
    side.delete(f"{table}-sink")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", type=int, default=300_000)
    parser.add_argument("--passes", type=int, default=4)
    parser.add_argument("--seconds", type=int, default=60)
    parser.add_argument("--only-delay", action="store_true", help="load only 10,000 rows, and write the delay into a table of its own")
    parser.add_argument("--alone", action="store_true", help="skip Debezium")
    if parser.parse_args().only_delay:
        # Debezium's sink fails if one batch has a row and its update.
        parser.set_defaults(rows=2 * SINK_TUNING["batch.size"], passes=1)
    args = parser.parse_args()
    broker.DIR.mkdir(parents=True, exist_ok=True)
    title = "PostgreSQL, only the delay" if args.only_delay else "PostgreSQL"
    peer = f"Debezium {PLUGINS['postgres']} (sink {PLUGINS['jdbc']}), Connect and {broker.KAFKA}"
    table = results.Table(f"{title}, alone", "| row | unit | Millstream |") if args.alone else results.Comparison(title, peer)
    database, ours = Database(), {}
    try:
        for kind in (Millstream,) if args.alone else (Millstream, Debezium):
            side = kind()
            try:
                for row, passes in run_pipeline(side, database, args):
                    if args.alone:
                        table.add(results.line([*row, results.number(passes[-1])]))
                    elif kind is Millstream:
                        ours[row] = passes[-1]
                    else:
                        table.add_best(*row, passes, ours[row])
            finally:
                side.stop()
    finally:
        database.process.terminate()


if __name__ == "__main__":
    main()
