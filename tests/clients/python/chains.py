"""Generated chains of streams, functions and rules in front of a reader with event time. No step may make a row late.

Rows are written in *slices*, which span less than the lateness. The producers of a seed are either far apart, with an
idle timeout that never ends, or in step: then each slice is acknowledged before the next, so no row is late whichever
partitions are idle, and a slow machine cannot fail the test. Each fault begins before the previous one ends.

`tests/views/chains.rs` writes the seeds and the paths to standard input. A failed seed keeps its folder, whose
`chain.log` has every command.
"""
import collections
import contextlib
import json
import pathlib
import random
import shutil
import sys
import tempfile
import time
import traceback
import zlib
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Producer
from kafka.partitioner import murmur2

from pipeline_changes.node import TIMEOUT_SECONDS, Node, eventually

PARALLEL_SEEDS = 3
START_MS = 1_700_000_000_000
HOUR_MS = 3_600_000
SLICE_MS = HOUR_MS * 3 // 4
# Durations of a fault, which exceed the idle timeouts. They decide only whether a defect shows.
VIEW_FAULT_SECONDS = 1.2
TIMER_FAULT_SECONDS = 5.5
PARTITIONERS = [zlib.crc32, lambda key: murmur2(key) & 0x7FFFFFFF]
# A filter or a fork divides the rows by their class. No filter drops class 0.
CLASSES = range(8)
COLUMNS = ", ".join(f"(_value->>'{name}')::bigint AS {name}" for name in ["id", "who", "visit", "class", "ms"]) + ", _value->>'note' AS note"
READERS = {
    "window": "SELECT who, date_bin(INTERVAL '1 hour', t) AS hour, count(*) AS n, sum(id) AS ids FROM {last} e GROUP BY who, hour",
    "session": "SELECT who, window_start, window_end, count(*) AS n FROM session({last}, t, INTERVAL '20 minutes', who) "
               "GROUP BY who, window_start, window_end",
    "join": "SELECT a.who, a.id, b.id AS other FROM {first} a LEFT JOIN {last} b ON a.who = b.who AND b.t BETWEEN a.t AND a.t + INTERVAL '10 minutes'",
    # The function writes these rows, each when the timer of its visit fires.
    "timer": "SELECT visit AS who, count(*) AS n FROM {last} e GROUP BY visit",
}


def select(topic, classes):
    return f"SELECT {COLUMNS} FROM {topic} WHERE (_value->>'class')::bigint IN ({', '.join(map(str, classes))})"


def events(topic, classes=CLASSES):
    return f"(SELECT id, who, visit, to_timestamp_millis(ms) AS t FROM ({select(topic, classes)}) parsed)"


def compact(value):
    return json.dumps(value, separators=(",", ":"), sort_keys=True)


class Step:
    """A deployment that copies the rows of some classes from the topic of its level to the next."""

    def __init__(self, chain, kind, level, classes):
        self.chain = chain
        self.kind = kind
        self.name = f"step{len(chain.steps)}"
        self.input = f"t{level}"
        self.output = f"t{level + 1}"
        self.classes = classes
        self.shards = chain.random.choice([1, 1, 1, 2])
        self.new_key = chain.random.choice(["", "PARTITION BY who", "PARTITION BY visit"])

    def deploy(self, rejects=False):
        """With `rejects`, a row with a note stops its task."""
        if self.kind == "stream":
            check = "AND (_value->>'note')::int IS NULL" if rejects else ""
            self.chain.execute(f"CREATE OR REPLACE STREAM {self.name} WITH (topic = '{self.output}', shards = {self.shards}) AS "
                               f"{select(self.input, self.classes)} {check} {self.new_key}")
        elif self.kind == "function":
            settings = compact({"mode": "json" if self.new_key else "keep", "faults": rejects})
            self.chain.deploy_function(self.name, f"--input {self.input} --to {self.output} --shards {self.shards} --settings {settings}")
        else:
            pattern = compact({"class": self.classes})
            self.chain.node.run(f"rule create {self.name} --topic {self.input} --to-topic {self.output} --pattern {pattern} --no-wait")


class Chain(contextlib.ExitStack):
    def __init__(self, seed, folder, setup):
        super().__init__()
        self.random = random.Random(seed)
        self.folder = folder
        self.setup = setup
        # Any three seeds in a row have producers that are far apart, and a fork.
        self.is_apart = seed % 3 == 0
        self.has_fork = seed % 3 == 1
        self.has_link = self.random.random() < 0.2
        # The idle timeout of a function is fixed.
        self.reader = self.random.choice([name for name in READERS if name != "timer" or not self.is_apart])
        self.levels = self.random.randint(1, 3)
        self.partitions = self.random.randint(2 if self.is_apart else 1, 4)
        self.partitioner = self.random.choice(PARTITIONERS)
        self.classes = list(CLASSES)
        self.steps = []
        self.rows = 0
        self.slices = 0
        self.transactions = {}
        self.counts = collections.Counter([self.reader])

    def log(self, text):
        with open(self.folder / "chain.log", "a") as log:
            print(time.strftime("%T"), text, file=log)

    def execute(self, statement):
        self.log(statement)
        self.node.sql(statement)

    def deploy_function(self, name, options):
        """The nodes share the compiled guest, because a compilation takes seconds."""
        own = self.node.folder / "data/components"
        link_code(self.setup["compiled"], own, pathlib.Path.symlink_to)
        self.node.run(f"function deploy {name} guest.wasm {options} --no-wait")
        link_code(own, self.setup["compiled"], pathlib.Path.hardlink_to)

    def start_node(self, name):
        (self.folder / name / "project").mkdir(parents=True)
        (self.folder / name / "project/guest.wasm").symlink_to(self.setup["guest"])
        node = Node(self.setup["binary"], self.folder / name, "", self.log)
        self.callback(node.kill)
        return node

    def connect(self, **settings):
        return Producer({"bootstrap.servers": self.entry.kafka, "enable.idempotence": True, "log_level": 0} | settings)

    def build(self):
        self.node = self.start_node("node")
        self.entry = self.start_node("source") if self.has_link else self.node
        self.entry.run(f"topic create t0 --partitions {self.partitions}")
        self.producer = self.connect()
        if self.has_link:
            self.node.run(f"link create copy --url {self.entry.kafka} --topics t0")
        fork_level = self.random.randrange(self.levels) if self.has_fork else None
        for level in range(self.levels):
            self.node.run(f"topic create t{level + 1} --partitions {self.random.randint(1, 4)}")
            kind = self.random.choice(["stream", "stream", "rule"] + ["function"] * (level != fork_level))
            if kind != "function" and self.random.random() < 0.5:
                self.classes.pop()
            branches = 2 if level == fork_level else 1
            for branch in range(branches):
                self.steps.append(Step(self, kind, level, self.classes[branch::branches]))
                self.steps[-1].deploy()
            if level == fork_level:
                self.fork = self.steps[-2:]
            self.counts[kind] += 1

    def start_reader(self):
        last = f"t{self.levels}"
        if self.reader == "timer":
            settings = compact({"mode": "sessions", "gap_ms": HOUR_MS})
            self.deploy_function("reader", f"--input {last} --to reader --key-by visit --event-time --watermark-delay-ms {HOUR_MS} --settings {settings}")
            return
        idle_timeout = "1 day" if self.is_apart else "200 milliseconds"
        statement = (f"CREATE MATERIALIZED VIEW reader WITH (lateness = '1 hour', emit = 'final', idle_timeout = '{idle_timeout}') AS "
                     + READERS[self.reader].format(first=events("t0"), last=events(last)))
        self.log(statement)
        self.node.request("streams", {"sql": statement})

    def send(self, partition, fields):
        row = {"id": self.rows} | fields
        self.transactions.get(partition, self.producer).produce("t0", compact(row), str(self.rows), partition, timestamp=row["ms"])
        self.rows += 1

    def flush(self):
        for producer in [self.producer, *self.transactions.values()]:
            assert producer.flush(TIMEOUT_SECONDS) == 0, "the node has not acknowledged the rows"

    def write_row(self, row_class, note=None):
        partition = self.partitioner(str(self.rows).encode()) % self.partitions
        ahead = 20 * partition if self.is_apart else 0
        who = self.random.randrange(5)
        ms = START_MS + (self.slices + ahead) * SLICE_MS + self.random.randrange(SLICE_MS)
        self.send(partition, {"who": who, "visit": self.slices * 5 + who, "class": row_class, "ms": ms, "note": note})

    def write(self):
        for _ in range(self.random.randint(5, 8)):
            for _ in range(16):
                self.write_row(self.random.choice(CLASSES))
            self.flush()
            self.slices += 1
        self.log(f"{self.rows} rows in {self.slices} slices")

    def let_idle_timeout_pass(self):
        time.sleep(TIMER_FAULT_SECONDS if self.reader == "timer" else VIEW_FAULT_SECONDS)

    # Each fault returns the function that ends it.

    def pause(self, kind, name):
        self.node.run(f"{kind} pause {name}")
        return lambda: self.node.run(f"{kind} resume {name}")

    def fail_task(self, step):
        step.deploy(rejects=True)
        self.write_row(step.classes[0], "!reject")
        return step.deploy

    def open_transaction(self, partition):
        producer = self.connect(**{"transactional.id": "open", "transaction.timeout.ms": 600_000})
        producer.init_transactions(TIMEOUT_SECONDS)
        producer.begin_transaction()
        self.transactions[partition] = producer
        return lambda: self.transactions.pop(partition).commit_transaction(TIMEOUT_SECONDS)

    def block_reader(self):
        """Keeps the reader's round open after it has passed the writers."""
        producer = self.connect(**{"bootstrap.servers": self.node.kafka, "transactional.id": "block", "transaction.timeout.ms": 600_000})
        producer.init_transactions(TIMEOUT_SECONDS)
        producer.begin_transaction()
        producer.produce(f"t{self.levels}", "{}", partition=0)
        assert producer.flush(TIMEOUT_SECONDS) == 0, "the node has not acknowledged the record"

        def abort():
            self.let_idle_timeout_pass()
            producer.abort_transaction(TIMEOUT_SECONDS)

        return abort

    def kill(self):
        self.write()
        self.node.kill()
        self.node.start()
        self.producer = self.connect()
        return lambda: None

    def draw_faults(self):
        """Draws at most one fault of each group, because those cannot overlap."""
        groups = [[(self.kill,), (self.open_transaction, self.random.randrange(self.partitions))]]
        groups += [[(self.pause, "link", "copy")]] * self.has_link
        for step in self.steps:
            if not (self.has_fork and step in self.fork):
                groups.append([(self.pause, step.kind, step.name)] + [(self.fail_task, step)] * (step.kind != "rule"))
        faults = [self.random.choice(group) for group in self.random.sample(groups, min(len(groups), 1 if self.has_fork else 3))]
        if self.has_fork:
            # One branch stops after the reader's round has passed it, and the other then delivers later rows.
            faults += [(self.block_reader,)] + [(self.pause, step.kind, step.name) for step in self.fork]
        return faults

    def disturb(self):
        starts_late = self.random.random() < 0.3
        if not starts_late:
            self.start_reader()
        self.write()
        self.node.run(f"wait --timeout {TIMEOUT_SECONDS}")
        # A late reader starts during the first fault.
        end_previous = self.start_reader if starts_late else lambda: None
        for fault, *arguments in self.draw_faults():
            self.log(f"== {fault.__name__}")
            self.counts[fault.__name__] += 1
            end = fault(*arguments)
            self.write()
            end_previous()
            self.let_idle_timeout_pass()
            end_previous = end
        end_previous()
        self.write()

    def close_windows(self):
        """Writes last rows, whose own windows stay open. Partitions that can become idle need none."""
        for partition in range(self.partitions if self.is_apart else self.random.randint(1, self.partitions)):
            self.send(partition, {"who": -1, "visit": -1, "class": 0, "ms": START_MS + 1000 * HOUR_MS})
        self.flush()
        eventually("all rows are in t0", lambda: self.node.sql("SELECT count(*) AS n FROM t0") == [{"n": self.rows}])
        self.node.run(f"wait --timeout {TIMEOUT_SECONDS}")

    def result(self, query):
        return collections.Counter(map(compact, self.node.sql(f"SELECT * FROM ({query}) result WHERE who >= 0")))

    def check(self):
        expected = self.result(READERS[self.reader].format(first=events("t0"), last=events("t0", self.classes)))
        assert expected, "the batch query has no rows"
        columns = "*"
        if self.reader == "timer":
            columns = "(_value->>'key')::bigint AS who, (_value->>'count')::bigint AS n"
        else:
            late = self.node.sql('SELECT source_topic, source_partition, source_offset, reason FROM "reader-late"')
            assert not late, f"{len(late)} of {self.rows} rows are late, first {late[0]}"

        def is_complete():
            actual = self.result(f"SELECT {columns} FROM reader")
            wrong = list(actual - expected)
            assert not wrong, f"{len(wrong)} rows are not in the batch query's result, first {wrong[0]}"
            return actual == expected

        eventually("all windows close", is_complete)


def link_code(source, target, link):
    target.mkdir(exist_ok=True)
    for code in source.glob("*.code"):
        with contextlib.suppress(FileExistsError):
            link(target / code.name, code)


def run_seed(seed, setup, root):
    """Returns how often each step, reader, fault and outcome has occurred."""
    chain = Chain(seed, root / f"seed_{seed}", setup)
    try:
        with chain:
            chain.build()
            chain.disturb()
            chain.close_windows()
            chain.check()
    except Exception as error:
        reason = error if isinstance(error, AssertionError) else traceback.format_exc()
        print(f"MILLSTREAM_SEEDS={seed}..{seed + 1} has failed in {chain.folder}, with {list(chain.counts)}:\n{reason}\n", file=sys.stderr, flush=True)
        return collections.Counter(["failed seeds"])
    shutil.rmtree(chain.folder)
    return chain.counts + collections.Counter(["passed seeds"])


def main():
    setup = json.loads(sys.stdin.readline())
    root = pathlib.Path(tempfile.mkdtemp(prefix="millstream-chains-"))
    setup["compiled"] = pathlib.Path(setup["compiled"] or root / "components")
    with ThreadPoolExecutor(PARALLEL_SEEDS) as pool:
        counts = sum(pool.map(lambda seed: run_seed(seed, setup, root), setup["seeds"]), collections.Counter())
    print(json.dumps(counts, sort_keys=True))
    if counts["failed seeds"]:
        sys.exit(1)
    shutil.rmtree(root)


if __name__ == "__main__":
    main()
