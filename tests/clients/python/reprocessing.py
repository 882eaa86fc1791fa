"""Reprocesses generated pipelines. Their results must equal those of a pipeline that always had the new code.

A pipeline is a chain of scripts and streams from the topic `t0`, whose first step is corrected. One of its topics is tiered and
has a table, one has a rule, and one a Kafka consumer. At its end are views, a stream with windows and a rule, and two sinks.
The oracle is `Step.results`. Each row has the version of the first step that has written it. A seed has one of three modes:

    plain    Rows arrive throughout the run, and each reaches the rules exactly once.
    kills    The node also dies at one numbered point of the run, and then in each phase.
    apart    The first step is paused, and the times of its partitions are hours apart. The rows that wait for the
             end of the run would be late if a partition became idle at its bound.

`tests/views/reprocess.rs` writes the seeds, the binary and the address of PostgreSQL to standard input. A failed seed keeps its
folder, whose `commands.log` has every command.
"""
import collections
import contextlib
import json
import os
import pathlib
import random
import shutil
import sys
import tempfile
import time
import traceback
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

import psycopg
from confluent_kafka import Consumer, Producer, TopicPartition
from pyiceberg.catalog.rest import RestCatalog

from pipeline_changes import node as nodes
from pipeline_changes.node import TIMEOUT_SECONDS, Node, Receiver, eventually

nodes.SETTINGS += ["log.retention.check.interval.ms=200", "tier.interval.ms=200"]
PARALLEL_SEEDS = 2
MODES = ["plain", "kills", "apart", "kills"]
HOUR_MS = 3_600_000
START_MS = 472_000 * HOUR_MS
# The rows of a slice span less than the lateness, and each slice is acknowledged before the next.
SLICE_MS = HOUR_MS * 3 // 4
END_MS = START_MS + 20_000 * HOUR_MS
# A run has at most this many points at which a test can interrupt it.
POINTS = 16
FIELDS = ["id", "who", "ms", "amount", "version"]
COLUMNS = ", ".join(f"(_value->>'{name}')::bigint AS {name}" for name in FIELDS)
SCRIPT = """export function process(record, out) {{
  const row = record.json();
  if ({drops} && row.id % 5 === 1) return;
  const amount = (row.amount * {factor} + ({sums} ? record.state.get() ?? 0 : 0)) % 1000;
  if ({sums}) record.state.set(amount);
  out.json({{ ...row, amount, version: {version} || row.version }});
}}"""


def same(what, found, expected):
    found, expected = collections.Counter(found), collections.Counter(expected)
    assert found == expected, f"{what} lacks {sorted((expected - found).elements())[:5]}, and has {sorted((found - expected).elements())[:5]}"


def tuples(rows, fields=FIELDS):
    return [tuple(row[field] for field in fields) for row in rows]


def hours(rows):
    """Returns the closed windows."""
    sums = collections.Counter()
    for row in rows:
        if row["ms"] < END_MS:
            sums[row["who"], row["ms"] // HOUR_MS] += row["amount"]
    return [(*key, amount) for key, amount in sums.items()]


class Step:
    """A script, a script with state or a stream. Version 1 of the first step drops rows and has a wrong factor."""

    def __init__(self, trial, level, name):
        self.trial = trial
        self.name = name
        self.input = f"t{level}"
        self.output = f"t{level + 1}"
        self.kind = trial.random.choice(["script", "state", "stream"])
        self.noun = "stream" if self.kind == "stream" else "function"
        self.factor = trial.random.randint(2, 9)

    def deploy(self, version=0):
        factor = self.factor + (version == 1)
        if self.kind == "stream":
            self.trial.execute(f"CREATE OR REPLACE STREAM {self.name} WITH (topic = '{self.output}') AS "
                               f"SELECT id, who, ms, amount * {factor} % 1000 AS amount, {version or 'version'}::bigint AS version "
                               f"FROM (SELECT {COLUMNS} FROM {self.input}) r WHERE id % 5 <> {1 if version == 1 else 5} PARTITION BY who")
            return
        flags = {"drops": json.dumps(version == 1), "sums": json.dumps(self.kind == "state")}
        (self.trial.folder / "project/step.js").write_text(SCRIPT.format(factor=factor, version=version, **flags))
        state = "--key-by who" * (self.kind == "state")
        self.trial.node.run(f"function deploy {self.name} step.js --input {self.input} --to {self.output} {state} --no-wait")

    def results(self, rows):
        """The rows of one `who` stay in one partition of each topic, and so in order."""
        state = collections.Counter()
        for row in rows:
            amount = (row["amount"] * self.factor + state[row["who"]]) % 1000
            state[row["who"]] = amount * (self.kind == "state")
            yield row | {"amount": amount, "version": 2}


class Trial(contextlib.ExitStack):
    def __init__(self, seed, folder):
        super().__init__()
        self.random = random.Random(seed)
        self.folder = folder
        self.mode = MODES[seed % len(MODES)]
        self.partitions = self.random.randint(2, 3)
        # Points are counted for a name that ends in `_cutN`.
        names = [f"first_cut{seed // 2 % POINTS}", "second", "third"][:self.random.randint(1, 3)]
        self.steps = [Step(self, level, name) for level, name in enumerate(names)]
        self.first = f"{self.steps[0].noun}/{names[0]}"
        self.tiered, self.ruled, self.consumed = (self.random.choice(self.steps).output for _ in range(3))
        self.has_history = self.random.random() < 0.3
        self.rows = []
        self.slices = 0
        self.counts = collections.Counter([self.mode, *(step.kind for step in self.steps)] + ["history"] * self.has_history)

    def log(self, text):
        with open(self.folder / "commands.log", "a") as log:
            print(time.strftime("%T"), text, file=log)

    def execute(self, statement):
        self.log(statement)
        return self.node.sql(statement)

    def wait(self):
        self.node.run(f"wait --timeout {TIMEOUT_SECONDS}")

    def start(self, setup):
        (self.folder / "project").mkdir(parents=True)
        name = f"{self.folder.name}_{os.getpid()}"
        with psycopg.connect(setup["postgres"], autocommit=True) as administrator:
            administrator.execute(f"CREATE DATABASE {name}")
        server = urllib.parse.urlparse(setup["postgres"])
        self.url = f"postgres://{server.username}@{server.hostname}:{server.port}/{name}"
        self.database = self.enter_context(psycopg.connect(self.url, password=server.password, autocommit=True))
        self.receiver = self.enter_context(Receiver())
        self.callback(self.receiver.shutdown)
        self.node = Node(setup["binary"], self.folder, server.password or "", self.log)
        self.callback(self.node.kill)
        # The nodes share the compiled engine of scripts, which saves each seed seconds.
        (self.folder / "data/components").symlink_to(setup["compiled"])
        self.connect()

    def connect(self):
        self.producer = Producer({"bootstrap.servers": self.node.kafka, "enable.idempotence": True, "log_level": 0})

    def restart(self, **variables):
        self.log(f"== kill {variables}")
        self.counts["killed"] += 1
        self.node.kill()
        self.node.variables.pop("MILLSTREAM_INTERRUPT", None)
        self.node.variables |= variables
        self.node.start()
        self.connect()

    def build(self):
        run = self.node.run
        run(f"topic create t0 --partitions {self.partitions} --config lake.enable={json.dumps(self.has_history)}")
        for step in self.steps:
            cold = ["lake.enable=true", "remote.storage.enable=true", "segment.ms=500", "local.retention.ms=1"] * (step.output == self.tiered)
            run(f"topic create {step.output} --partitions {self.random.randint(1, 3)} {' '.join(f'--config {one}' for one in cold)}")
            step.deploy(version=int(step is self.steps[0]))
        self.execute(f"CREATE STREAM typed AS SELECT {COLUMNS} FROM {self.steps[-1].output}")
        self.execute("CREATE MATERIALIZED VIEW totals AS SELECT who, sum(amount)::bigint AS amount FROM typed GROUP BY who")
        windows = ("SELECT who, date_bin(INTERVAL '1 hour', t) AS start, sum(amount)::bigint AS amount, min(ms) / 3600000 AS hour "
                   "FROM (SELECT *, to_timestamp_millis(ms) AS t FROM typed) r GROUP BY who, start")
        idle = "200 milliseconds" if self.mode == "apart" or self.random.random() < 0.5 else "1 day"
        view = f"CREATE MATERIALIZED VIEW hourly WITH (emit = 'final', lateness = '1 hour', idle_timeout = '{idle}') AS {windows}"
        self.node.request("streams", {"sql": view})
        # A window that only an idle partition has closed can reach its rule again, as the guide says.
        self.execute(f"CREATE STREAM closed WITH (lateness = '1 hour', idle_timeout = '1 day') AS {windows}")
        for name, topic in [("rows", self.ruled), ("windows", "closed")]:
            run(f'rule create {name} --topic {topic} --to-url {self.receiver.url}/{name} --pattern {{"who":[{{"exists":true}}]}} --no-wait')
        for topic, mode in [("totals", "upsert"), ("typed", "append")]:
            run(f"connector create {topic}_sink --type postgres --topic {topic} --set url={self.url} --set table={topic} "
                f"--set password=${{env:MILLSTREAM_SECRET_DB}} --set mode={mode} --no-wait")

    def write(self, slices=1, ms=None):
        """Each partition gets rows in each slice, also after the filter of the old code."""
        for _ in range(slices):
            for who in list(range(2 * self.partitions)) * 2:
                partition = who % self.partitions
                ahead = 20 * partition * (self.mode == "apart")
                row = {"id": len(self.rows), "who": who, "amount": self.random.randrange(1, 100), "version": 0,
                       "ms": ms or START_MS + (self.slices + ahead) * SLICE_MS + self.random.randrange(SLICE_MS)}
                self.producer.produce("t0", json.dumps(row), str(who), partition)
                self.rows.append(row)
            assert self.producer.flush(TIMEOUT_SECONDS) == 0, "the node has not acknowledged the rows"
            self.slices += 1

    def consume(self):
        """Returns the records from the offsets of a group to the end, and commits."""
        settings = {"bootstrap.servers": self.node.kafka, "group.id": "billing", "auto.offset.reset": "earliest",
                    "enable.partition.eof": True, "enable.auto.commit": False, "fetch.wait.max.ms": 20, "log_level": 0}
        with contextlib.closing(Consumer(settings)) as consumer:
            unread = set(consumer.list_topics(self.consumed, TIMEOUT_SECONDS).topics[self.consumed].partitions)
            consumer.assign([TopicPartition(self.consumed, partition) for partition in unread])
            records = []
            while unread:
                record = consumer.poll(TIMEOUT_SECONDS)
                assert record is not None, "the consumer gets nothing"
                if record.error():
                    unread.discard(record.partition())
                else:
                    records.append(record)
            consumer.commit(asynchronous=False)
            return records

    def run_old_code(self):
        self.write(self.random.randint(4, 8))
        self.wait()
        self.consume()
        self.node.run(f"lake commit {self.tiered}")
        if self.has_history:
            self.node.run("lake commit t0")
            self.node.run("topic empty t0 --yes")
        self.old_count = len(self.rows)

    def correct(self):
        """After one slice of the new code, both versions have the same event times, and so have closed the same windows."""
        self.steps[0].deploy(version=2)
        self.wait()
        self.write()
        self.wait()

    def reprocess(self):
        first = self.steps[0]
        if self.mode == "apart":
            self.node.run(f"{first.noun} pause {first.name}")
            self.write(4)
            self.write(ms=END_MS)
        else:
            self.write()
        if self.mode == "kills":
            self.restart(MILLSTREAM_INTERRUPT="1")
        losses = self.node.request("reprocess", {"name": self.first, "dry_run": True})[0]["losses"]
        self.node.run(f"reprocess {self.first} --yes --no-wait --accept-loss {','.join(losses)}")
        self.killed_in = set()
        deadline = time.monotonic() + 2 * TIMEOUT_SECONDS
        while (run := self.node.request("reprocess")[0][0])["phase"] != "done":
            assert time.monotonic() < deadline and run["phase"] != "abandoned", f"the run has not ended: {run}"
            self.disturb(run)
        if self.mode == "apart":
            self.node.run(f"{first.noun} resume {first.name}")
        else:
            self.write(2)
            self.write(ms=END_MS)
        self.wait()

    def disturb(self, run):
        is_armed = "MILLSTREAM_INTERRUPT" in self.node.variables
        if self.mode == "kills" and ("interrupts" in run["left"] if is_armed else run["phase"] not in self.killed_in):
            self.counts[f"killed in {run['phase']}"] += 1
            self.killed_in.add(run["phase"])
            self.restart()
        if self.mode != "apart":
            self.write()
        time.sleep(0.1)

    def check(self):
        rows = self.rows
        for step in self.steps:
            rows = list(step.results(rows))
            same(step.output, tuples(self.execute(f"SELECT {COLUMNS} FROM {step.output}")), tuples(rows))
            if step.output == self.tiered:
                self.check_table(rows)
            if step.output == self.consumed:
                self.check_consumer(rows)
        totals = collections.Counter()
        for row in rows:
            totals[row["who"]] += row["amount"]
        same("the view totals", tuples(self.execute("SELECT * FROM totals"), ["who", "amount"]), list(totals.items()))
        same("the sink of totals", self.database.execute("SELECT who, amount FROM totals").fetchall(), list(totals.items()))
        same("the sink of typed", self.database.execute(f"SELECT {', '.join(FIELDS)} FROM typed").fetchall(), tuples(rows))
        for name in ["hourly", "closed"]:
            same(name, tuples(self.execute(f"SELECT * FROM {name}"), ["who", "hour", "amount"]), hours(rows))
        self.check_rules(rows)

    def check_table(self, rows):
        history = f'SELECT {COLUMNS} FROM "{self.tiered}$history"'
        same("the history", tuples(self.execute(history)), tuples(rows))
        self.node.run(f"lake commit {self.tiered}")
        table = RestCatalog("node", uri=f"http://{self.node.http}/iceberg").load_table(f"public.{self.tiered}")
        found = [row if "id" in row else json.loads(row["_value"]) for row in table.scan().to_arrow().to_pylist()]
        same("the table", tuples(found), tuples(rows))
        same("the history after the rebuild", tuples(self.execute(history)), tuples(rows))
        assert self.node.request(f"lake/{self.tiered}")[0]["warnings"] == []

    def check_consumer(self, rows):
        records = self.consume()
        found = [json.loads(record.value()) for record in records]
        same("the consumer", tuples(found), tuples(rows))
        marked = {row["id"] for row, record in zip(found, records) if "millstream.reprocessed" in dict(record.headers() or [])}
        assert marked >= set(range(self.old_count)) and rows[-1]["id"] not in marked, "the header is not on the replayed records"

    def check_rules(self, rows):
        """The old code has dropped some rows, and the rules get neither these nor their windows."""
        received = self.receiver.bodies
        replayed = [row for row in received["rows"] if row["id"] < self.old_count and row["version"] != 1]
        assert not replayed, f"the rule has got records of the replay: {replayed[:5]}"
        due = [row for row in rows if row["id"] >= self.old_count or row["id"] % 5 != 1]
        counted = set if self.mode == "kills" else list
        same("the rule of rows", counted(tuples(received["rows"], ["id"])), tuples(due, ["id"]))
        windows = tuples(received["windows"], ["who", "hour"])
        assert self.mode == "kills" or len(windows) == len(set(windows)), "a window has reached its rule twice"
        lost = {window[:2] for window in hours(due)} - set(windows)
        assert not lost, f"the rule lacks the windows {sorted(lost)[:5]}"


def run_seed(seed, setup, root):
    """Returns how often each mode, step and kill has occurred."""
    trial = Trial(seed, root / f"seed_{seed}")
    try:
        with trial:
            trial.start(setup)
            trial.build()
            trial.run_old_code()
            trial.correct()
            trial.reprocess()
            trial.check()
    except Exception as error:
        reason = error if isinstance(error, AssertionError) else traceback.format_exc()
        print(f"MILLSTREAM_SEEDS={seed}..{seed + 1} has failed in {trial.folder}, with {list(trial.counts)}:\n{reason}\n", file=sys.stderr, flush=True)
        return collections.Counter(["failed seeds"])
    shutil.rmtree(trial.folder)
    return trial.counts + collections.Counter(["passed seeds"])


def main():
    setup = json.loads(sys.stdin.readline())
    root = pathlib.Path(tempfile.mkdtemp(prefix="millstream-reprocessing-"))
    setup["compiled"] = root / "components"
    setup["compiled"].mkdir()
    with ThreadPoolExecutor(PARALLEL_SEEDS) as pool:
        counts = sum(pool.map(lambda seed: run_seed(seed, setup, root), setup["seeds"]), collections.Counter())
    print(json.dumps(counts, sort_keys=True))
    if counts["failed seeds"]:
        sys.exit(1)
    shutil.rmtree(root)


if __name__ == "__main__":
    main()
