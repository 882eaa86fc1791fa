"""Checks the promise of docs/operating/sizing.md in cgroups: memory.py BINARY CASE MIB. Prints its figures as a line of JSON."""
import base64
import concurrent.futures
import contextlib
import functools
import json
import pathlib
import random
import sys
import time

import confluent_kafka

from machine import MIB, TIMEOUT_SECONDS, Refused, cluster, eventually

ROOT = pathlib.Path(__file__).resolve().parents[4]
# Wide records fill the memory with little CPU time.
TEXT_BYTES = 4096
GROUPS = 4
DISTINCT = "SELECT count(*) AS texts, sum(length(text)) AS bytes FROM (SELECT DISTINCT text FROM wide) one"
REMEMBER = b"""export function process(record, out) {
  const { id, text } = record.json();
  out.json({ id, known: record.state.get() === text });
  record.state.set(text);
}"""
RESTARTS = "millstream_task_restarts_total"


def equal(found, expected, what):
    assert found == expected, f"{what}: {found!r:.1000}, expected {expected!r:.1000}"


def at_once(jobs):
    """Returns the results, or fails with the first error without waiting for the other jobs."""
    pool = concurrent.futures.ThreadPoolExecutor(len(jobs))
    futures = [pool.submit(job) for job in jobs]
    for future in concurrent.futures.as_completed(futures):
        future.result()
    return [future.result() for future in futures]


def wide(number):
    """Returns a record whose text cannot be compressed."""
    text = base64.b64encode(random.Random(number).randbytes(TEXT_BYTES // 4 * 3))
    return b'{"id":%d,"text":"%s"}' % (number, text)


def produce(node, topic, numbers, partition=0):
    errors = []
    producer = confluent_kafka.Producer({"bootstrap.servers": node.addresses["kafka"], "enable.idempotence": True, "linger.ms": 50,
                                         "on_delivery": lambda error, _: error and errors.append(error)})
    for number in numbers:
        producer.produce(topic, wide(number), str(number), partition)
    equal((producer.flush(TIMEOUT_SECONDS), errors), (0, []), f"unacknowledged records of {topic}")


def consume(node, topic, count, partition=0):
    """Yields the first `count` committed values."""
    settings = {"bootstrap.servers": node.addresses["kafka"], "group.id": "lab", "enable.auto.commit": False, "auto.offset.reset": "error"}
    with contextlib.closing(confluent_kafka.Consumer(settings)) as consumer:
        consumer.assign([confluent_kafka.TopicPartition(topic, partition, 0)])
        for number in range(count):
            record = consumer.poll(TIMEOUT_SECONDS)
            assert record is not None and not record.error(), f"record {number} of {topic}: {record and record.error()}"
            yield record.value()


def create_wide(node, size_bytes):
    """Fills the topic `wide`, and returns the number of its records."""
    node.run("topic create wide --partitions 1")
    schema = {"type": "object", "properties": {"id": {"type": "integer"}, "text": {"type": "string"}}}
    node.call("/subjects/wide-value/versions", {"schemaType": "JSON", "schema": json.dumps(schema)})
    count = size_bytes // TEXT_BYTES // GROUPS * GROUPS
    produce(node, "wide", range(count))
    return count


def distinct(node, count):
    equal(node.sql(DISTINCT), [{"texts": count, "bytes": count * TEXT_BYTES}], "the distinct texts")


def aggregations(binary, mib):
    with cluster(binary, mib) as [node]:
        count = create_wide(node, 60_000_000)
        at_once([functools.partial(distinct, node, count)] * 8)
        return {}


def mixed(binary, mib):
    """24 jobs each want an eighth of the memory: 8 views, 4 functions, 8 queries, and 4 partitions of a tiered topic."""
    views, functions, queries, partitions = range(8), range(4), range(8), range(4)
    with cluster(binary, mib) as [node]:
        count = create_wide(node, mib * MIB // 8)
        node.run(f"topic create tiered --partitions {len(partitions)} --config remote.storage.enable=true --config segment.bytes={16 * MIB}")

        def view(number):
            node.sql(f"""CREATE MATERIALIZED VIEW v{number} AS
                SELECT id % {GROUPS} AS part, count(*) AS records, count(DISTINCT text) AS texts FROM wide GROUP BY 1""")

        def function(number):
            spec = {"component": node.upload(REMEMBER), "inputs": ["wide"], "outputs": [f"known{number}"], "state": {}}
            node.call("/v1/functions", {"name": f"f{number}", "spec": spec})

        def read(partition):
            for number, value in enumerate(consume(node, "tiered", count, partition)):
                equal(value, wide(number), f"record {number} of partition {partition}")

        def traffic():
            readers = [functools.partial(read, one) for one in partitions]
            at_once([functools.partial(produce, node, "tiered", range(count), one) for one in partitions] + readers)
            node.run("tier offload tiered --drop-local")
            at_once(readers)

        at_once([traffic, *(functools.partial(view, one) for one in views), *(functools.partial(function, one) for one in functions),
                 *(functools.partial(distinct, node, count) for _ in queries)])
        # Only a state that has kept the texts recognizes them.
        repeated = range(0, count, 17)
        produce(node, "wide", repeated)
        at_once([node.wait, *(functools.partial(distinct, node, count) for _ in range(2))])
        rows = [{"part": part, "records": count // GROUPS + sum(one % GROUPS == part for one in repeated), "texts": count // GROUPS}
                for part in range(GROUPS)]
        for number in views:
            equal(node.sql(f"SELECT * FROM v{number} ORDER BY part"), rows, f"view {number}")
        outputs = [{"id": one, "known": False} for one in range(count)] + [{"id": one, "known": True} for one in repeated]
        for number in functions:
            equal(list(map(json.loads, consume(node, f"known{number}", len(outputs)))), outputs, f"function {number}")
            equal(node.sql(f"SELECT count(*) AS n FROM known{number}"), [{"n": len(outputs)}], f"outputs of function {number}")
        return {"restarts": node.metric(RESTARTS)}


class Counters:
    """Small views and functions, each of which counts the records of one table."""

    def __init__(self, node):
        self.node = node
        self.views = 0
        self.functions = 0
        self.records = 0
        self.component = node.upload((ROOT / "tests/guests/conformance/conformance.wasm").read_bytes())
        node.run("topic create events --partitions 1")
        self.add_record()

    def add_record(self):
        produce(self.node, "events", [0])
        self.records += 1

    def add_view(self):
        self.node.sql(f"CREATE MATERIALIZED VIEW v{self.views} AS SELECT _key AS name, count(*) AS count FROM events GROUP BY _key")
        self.views += 1

    def add_function(self):
        spec = {"component": self.component, "inputs": ["events"], "outputs": [f"counts{self.functions}"], "settings": {"mode": "count"}, "state": {}}
        self.node.call("/v1/functions", {"name": f"f{self.functions}", "spec": spec})
        self.functions += 1

    def fill(self, *adders):
        """Calls the adders in turn until one is refused."""
        for _ in range(1000):
            try:
                for add in adders:
                    add()
            except Refused as refusal:
                assert "no room for" in str(refusal) and "node.memory.bytes" in str(refusal), refusal
                return
        raise AssertionError("nothing was refused")

    def check(self):
        """All must process a new record exactly once, and queries must still run."""
        self.add_record()
        self.node.wait()
        for number in range(self.views):
            equal(self.node.sql(f"SELECT count FROM v{number}"), [{"count": self.records}], f"view {number}")
        for number in range(self.functions):
            lines = self.node.call(f"/v1/topics/counts{number}/records?decode=json").splitlines()
            equal([json.loads(line)["value"]["count"] for line in lines], list(range(1, self.records + 1)), f"function {number}")


def documented(kind, mib):
    """Returns a limit from the first table of sizing.md."""
    page = (ROOT / "docs/operating/sizing.md").read_text()
    rows = [[cell.strip() for cell in line.split("|")[1:-1]] for line in page.splitlines() if line.startswith("|")]
    column = rows[0].index(f"{mib} MiB" if mib < 1024 else f"{mib // 1024} GiB")
    return int(next(row for row in rows if row[0].lower().startswith(kind))[column].replace(",", ""))


def until_refusal(kind, binary, mib):
    with cluster(binary, mib) as [node]:
        counters = Counters(node)
        counters.fill(counters.add_view if kind == "views" else counters.add_function)
        accepted = counters.views + counters.functions
        equal(accepted, documented(kind, mib), f"accepted {kind}")
        counters.check()
        equal(node.metric(RESTARTS), 0, "restarts")
        return {"accepted": accepted, "anonymous_mib": node.cgroup.count("memory.stat", "rss") // MIB}


def failover(binary, mib):
    with cluster(binary, mib, 3) as nodes:
        counters = Counters(nodes[0])
        counters.fill(counters.add_view, counters.add_function)
        counters.fill(counters.add_function)
        counters.check()

        def status():
            return [json.loads(line) for line in counters.node.run("cluster status -o json").splitlines()]

        eventually("each node can be lost", lambda: all(row["out_of_sync"] == 0 and not row["at_risk"] for row in status()))
        owned = [row["deployments"] for row in status()]
        nodes[owned.index(max(owned))].cgroup.kill()
        counters.node = nodes[owned.index(max(owned)) - 1]
        counters.check()
        return {"accepted_views": counters.views, "accepted_functions": counters.functions, "owned": owned}


CASES = {"mixed": mixed, "aggregations": aggregations, "failover": failover,
         "views": functools.partial(until_refusal, "views"), "functions": functools.partial(until_refusal, "functions")}

if __name__ == "__main__":
    began = time.monotonic()
    figures = CASES[sys.argv[2]](sys.argv[1], int(sys.argv[3]))
    print(json.dumps(figures | {"seconds": round(time.monotonic() - began)}))
