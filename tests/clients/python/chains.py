"""Generated chains of streams, functions, rules and joins in front of a reader with event time. No step may make a row late.

Rows are written in *slices*, which span less than the lateness. The producers of a seed are either far apart, with an
idle timeout that never ends, or in step: then each slice is acknowledged before the next, so no row is late whichever
partitions are idle, and a slow machine cannot fail the test. Each fault begins before the previous one ends.

Each row has a *mark* in the topic `marks`, up to four slices later. An interval join writes the row when its mark arrives,
and an ASOF JOIN when its watermark has passed the row. The oracle of a view is its batch query over the first topic, and
that of a function with timers is `sessions`.

`tests/views/chains.rs` writes the seeds and the paths to standard input. A failed seed keeps its folder, whose
`chain.log` has every command.
"""
import collections
import contextlib
import itertools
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
GAP_MS = 600_000
MARK_SLICES_MAX = 4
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
    "asof": "SELECT a.who, a.id, b.id AS other FROM {first} a ASOF JOIN {last} b MATCH_CONDITION (a.t > b.t) ON a.who = b.who",
}
JOINS = {
    "interval": "JOIN {marks} m ON a.id = m.id AND m.t BETWEEN a.t AND a.t + INTERVAL '3 hours'",
    "asof": "ASOF JOIN {marks} m MATCH_CONDITION (a.t >= m.t) ON a.who = m.who",
}


def select(topic, classes):
    return f"SELECT {COLUMNS} FROM {topic} WHERE (_value->>'class')::bigint IN ({', '.join(map(str, classes))})"


def events(topic, classes=CLASSES):
    return f"(SELECT id, who, visit, to_timestamp_millis(ms) AS t FROM ({select(topic, classes)}) parsed)"


def compact(value):
    return json.dumps(value, separators=(",", ":"), sort_keys=True)


def sessions(rows):
    """Returns the results of the guest's mode `sessions`."""
    found = []
    for row in sorted(rows, key=lambda row: (row["who"], row["ms"])):
        if not found or found[-1]["who"] != row["who"] or row["ms"] >= found[-1]["last_ms"] + GAP_MS:
            found.append({"who": row["who"], "first_ms": row["ms"], "n": 0})
        found[-1] |= {"last_ms": row["ms"], "n": found[-1]["n"] + 1}
    return collections.Counter(map(compact, found))


class Step:
    """A deployment that copies the rows of some classes from the topic of its level to the next."""

    def __init__(self, chain, kind, level, classes):
        self.chain = chain
        self.kind = kind
        self.noun = "stream" if kind in JOINS else kind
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
        elif self.kind in JOINS:
            rows = f"(SELECT *, to_timestamp_millis(ms) AS t FROM ({select(self.input, self.classes)}) parsed)"
            self.chain.execute(f"CREATE STREAM {self.name} WITH (topic = '{self.output}', {self.chain.time_options()}) AS "
                               f"SELECT a.id, a.who, a.visit, a.class, a.ms, a.note, m.id AS mark, a.t AS _timestamp "
                               f"FROM {rows} a {JOINS[self.kind].format(marks=events('marks'))} {self.new_key}")
        else:
            pattern = compact({"class": self.classes})
            self.chain.node.run(f"rule create {self.name} --topic {self.input} --to-topic {self.output} --pattern {pattern} --no-wait")


class Chain(contextlib.ExitStack):
    def __init__(self, seed, folder, setup):
        super().__init__()
        self.random = random.Random(seed)
        self.folder = folder
        self.setup = setup
        # Any three seeds in a row have producers that are far apart, a fork, and timers. Any six have each with a join.
        self.is_apart = seed % 3 == 0
        self.has_fork = seed % 3 == 1
        self.has_link = self.random.random() < 0.2
        # The idle timeout of a function is fixed.
        readers = list(READERS) + ["timer"] * (not self.is_apart)
        self.reader = "timer" if seed % 6 in (2, 5) and seed % 18 < 12 else self.random.choice(readers)
        self.levels = self.random.randint(1, 3)
        self.join = list(JOINS)[(seed // 6 + self.has_fork) % 2] if seed % 6 >= 3 else None
        self.partitions = self.random.randint(2 if self.is_apart or self.reader == "timer" else 1, 4)
        self.partitioner = self.random.choice(PARTITIONERS)
        self.classes = list(CLASSES)
        self.steps = []
        self.rows = []
        self.slices = 0
        self.rows_in_slice = 0
        self.marks = collections.defaultdict(list)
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

    def connect_producers(self):
        self.producer = self.connect()
        self.marker = self.connect(**{"bootstrap.servers": self.node.kafka})

    def time_options(self):
        return f"lateness = '1 hour', idle_timeout = '{'1 day' if self.is_apart else '200 milliseconds'}'"

    def build(self):
        self.node = self.start_node("node")
        self.entry = self.start_node("source") if self.has_link else self.node
        self.entry.run(f"topic create t0 --partitions {self.partitions}")
        self.node.run(f"topic create marks --partitions {self.partitions}")
        self.connect_producers()
        if self.has_link:
            self.node.run(f"link create copy --url {self.entry.kafka} --topics t0")
        fork_level = self.random.randrange(self.levels) if self.has_fork else None
        join_level = self.random.randrange(self.levels) if self.join else None
        for level in range(self.levels):
            kinds = ["stream", "stream", "rule"] + ["function"] * (level != fork_level) + list(JOINS) * bool(self.join)
            kind = self.join if level == join_level else self.random.choice(kinds)
            # Each partition behind a join is an origin, and one without a last row would keep the windows open.
            partitions = 1 if self.is_apart and kind in JOINS else self.random.randint(1, 4)
            self.node.run(f"topic create t{level + 1} --partitions {partitions}")
            if kind != "function" and self.random.random() < 0.5:
                self.classes.pop()
            branches = 2 if level == fork_level else 1
            for branch in range(branches):
                self.add_step(kind, level, self.classes[branch::branches])
            if level == fork_level:
                self.fork = self.steps[-2:]
            self.counts[kind] += 1

    def add_step(self, kind, level, classes):
        self.steps.append(Step(self, kind, level, classes))
        self.steps[-1].deploy()

    def start_reader(self):
        last = f"t{self.levels}"
        if self.reader == "timer":
            self.deploy_sessions(last, f"--watermark-delay-ms {HOUR_MS}")
            return
        statement = (f"CREATE MATERIALIZED VIEW reader WITH (emit = 'final', {self.time_options()}) AS "
                     + READERS[self.reader].format(first=events("t0"), last=events(last)))
        self.log(statement)
        self.node.request("streams", {"sql": statement})

    def deploy_sessions(self, topic, options, rejects=False):
        settings = compact({"mode": "sessions", "gap_ms": GAP_MS, "faults": rejects})
        self.deploy_function("reader", f"--input {topic} --to reader --key-by who --event-time {options} --settings {settings}")

    def send(self, partition, fields, mark_slices=0):
        row = {"id": len(self.rows)} | fields
        self.transactions.get(partition, self.producer).produce("t0", compact(row), str(row["id"]), partition, timestamp=row["ms"])
        self.rows.append(row)
        self.marks[self.slices + mark_slices].append((partition, row | {"ms": row["ms"] + mark_slices * SLICE_MS}))

    def flush(self):
        for producer in [self.producer, self.marker, *self.transactions.values()]:
            assert producer.flush(TIMEOUT_SECONDS) == 0, "the node has not acknowledged the rows"

    def end_slice(self):
        for partition, mark in self.marks.pop(self.slices, []):
            self.marker.produce("marks", compact(mark), partition=partition)
        self.flush()
        self.slices += 1
        self.rows_in_slice = 0

    def write_row(self, row_class, note=None):
        partition = self.partitioner(str(len(self.rows)).encode()) % self.partitions
        ahead = 20 * partition if self.is_apart else 0
        who = self.random.randrange(5)
        offset_ms = self.random.randrange(SLICE_MS)
        if self.reader == "timer":
            # A function takes the records as they enter, so they enter in order. A slice has at most 18.
            offset_ms = (self.rows_in_slice * SLICE_MS + offset_ms) // 18
            self.flush()
        self.rows_in_slice += 1
        fields = {"who": who, "visit": self.slices * 5 + who, "class": row_class, "note": note}
        self.send(partition, fields | {"ms": START_MS + (self.slices + ahead) * SLICE_MS + offset_ms}, self.random.randint(0, MARK_SLICES_MAX))

    def write(self):
        for _ in range(self.random.randint(5, 8)):
            for _ in range(16):
                self.write_row(self.random.choice(CLASSES))
            self.end_slice()
        self.log(f"{len(self.rows)} rows in {self.slices} slices")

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
        self.connect_producers()
        return lambda: None

    def draw_faults(self):
        """Draws at most one fault of each group, because those cannot overlap."""
        groups = [[(self.kill,), (self.open_transaction, self.random.randrange(self.partitions))]]
        groups += [[(self.pause, "link", "copy")]] * self.has_link
        for step in self.steps:
            if not (self.has_fork and step in self.fork):
                groups.append([(self.pause, step.noun, step.name)] + [(self.fail_task, step)] * (step.kind in ("stream", "function")))
        faults = [self.random.choice(group) for group in self.random.sample(groups, min(len(groups), 1 if self.has_fork else 3))]
        if self.has_fork:
            # One branch stops after the reader's round has passed it, and the other then delivers later rows.
            faults += [(self.block_reader,)] + [(self.pause, step.noun, step.name) for step in self.fork]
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
        """Writes last rows, whose own windows stay open. Each join can keep one. Partitions that can become idle need none."""
        while self.marks:
            self.end_slice()
        partitions = self.partitions if self.is_apart else self.random.randint(1, self.partitions)
        for hours in range(1000, 1100 + 100 * self.levels, 100):
            # Each shard of a function needs a key.
            for partition, who in itertools.product(range(partitions), range(-6, 0)):
                self.send(partition, {"who": who, "visit": -1, "class": 0, "ms": START_MS + hours * HOUR_MS})
            self.end_slice()
        eventually("all rows are in t0", lambda: self.node.sql("SELECT count(*) AS n FROM t0") == [{"n": len(self.rows)}])
        self.node.run(f"wait --timeout {TIMEOUT_SECONDS}")

    def finish(self):
        self.close_windows()
        self.check()

    def result(self, query):
        return collections.Counter(map(compact, self.node.sql(f"SELECT * FROM ({query}) result WHERE who >= 0")))

    def check(self):
        timed = [step.name for step in self.steps if step.kind in JOINS] + ["reader"] * (self.reader != "timer")
        for name in timed:
            late = self.node.sql(f'SELECT source_topic, source_partition, source_offset, reason FROM "{name}-late"')
            assert not late, f"{len(late)} of {len(self.rows)} rows are late for {name}, first {late[0]}"
        if self.reader == "timer":
            expected = sessions(row for row in self.rows if row["who"] >= 0 and row["class"] in self.classes)
            fields = {"key": "who", "start": "first_ms", "end": "last_ms", "count": "n"}
            columns = ", ".join(f"(_value->>'{field}')::bigint AS {name}" for field, name in fields.items())
        else:
            expected = self.result(READERS[self.reader].format(first=events("t0"), last=events("t0", self.classes)))
            columns = "*"
        assert expected, "the oracle has no rows"

        def is_complete():
            actual = self.result(f"SELECT {columns} FROM reader")
            wrong = list(actual - expected)
            assert not wrong, f"{len(wrong)} rows are not in the oracle's result, first {wrong[0]}"
            return actual == expected

        eventually("all windows close", is_complete)


def link_code(source, target, link):
    target.mkdir(exist_ok=True)
    for code in source.glob("*.code"):
        with contextlib.suppress(FileExistsError):
            link(target / code.name, code)


def generated(chain):
    chain.build()
    chain.disturb()
    chain.finish()


def start_scripted(chain, reader, partitions):
    """Replaces the choices of the seed by one step in front of `reader`."""
    chain.is_apart = False
    chain.reader = reader
    chain.counts.clear()
    chain.levels = 1
    chain.partitions = 3
    chain.node = chain.entry = chain.start_node("node")
    for topic, count in [("t0", 3), ("marks", 3), ("t1", partitions)]:
        chain.node.run(f"topic create {topic} --partitions {count}")
    chain.connect_producers()


def sticky_backlog(chain, shards=1):
    """A producer stays with each partition for ten records. One key has no gap, and the other has one after each three records."""
    start_scripted(chain, "timer", 2)
    chain.execute(f"CREATE STREAM by_who WITH (topic = 't1') AS {select('t0', CLASSES)} PARTITION BY who")
    chain.deploy_sessions("t1", f"--shards {shards}", rejects=True)
    chain.node.run(f"wait --timeout {TIMEOUT_SECONDS}")
    resume = chain.pause("stream", "by_who")
    for index in range(90):
        for who in [0, 1] if index % 6 < 3 else [0]:
            note = "!reject" if shards == 1 and (index, who) == (43, 1) else None
            chain.send(index // 10 % 3, {"who": who, "class": 0, "ms": START_MS + index * GAP_MS // 3, "note": note})
    chain.end_slice()
    resume()


def sharded_backlog(chain):
    sticky_backlog(chain, shards=2)
    chain.finish()


def skipped_record(chain):
    """The function stops among sorted records, and must give up the one that has failed."""
    sticky_backlog(chain)
    eventually("the function fails", lambda: chain.node.request("functions/reader")[0]["status"]["state"] == "failed")
    [failed] = chain.node.sql("SELECT _partition FROM t1 WHERE note IS NOT NULL")
    chain.node.run(f"function reset reader --partition t1:{failed['_partition']} --to skip")
    chain.node.attempt("function resume reader")
    next(row for row in chain.rows if row["note"])["class"] = None
    chain.finish()


def sorted_lookups(chain):
    """Each record of a backlog above the sorter's memory comes in order, and sees the table as of its timestamp."""
    start_scripted(chain, "timer", 2)
    chain.node.run("topic create versions")
    chain.execute(f"CREATE STREAM by_who WITH (topic = 't1') AS {select('t0', CLASSES)} PARTITION BY who")
    for index in range(900):
        if index % 7 == 0:
            chain.producer.produce("versions", compact({"from": index}), "0", timestamp=START_MS + index)
        chain.send(index // 10 % 3, {"who": 0, "class": 0, "ms": START_MS + index, "note": "x" * 80_000})
    chain.flush()
    chain.node.run(f"wait --timeout {TIMEOUT_SECONDS}")
    settings = compact({"mode": "lookup", "field": "who"})
    chain.deploy_function("reader", f"--input t1 --to reader --table versions --key-by who --event-time --from-earliest --settings {settings}")
    chain.node.run(f"wait --timeout {TIMEOUT_SECONDS}")
    found = chain.node.sql("SELECT (_value->>'id')::bigint AS id, (_value->'found'->>'from')::bigint AS version FROM reader ORDER BY _offset")
    wrong = [row for index, row in enumerate(found) if row != {"id": index, "version": index // 7 * 7}]
    assert len(found) == 900 and not wrong, f"{len(wrong)} of {len(found)} rows are wrong, first {wrong[:1]}"


def timer_results(chain):
    """A function writes a row at once for each record, and one for its timer when the watermark is three hours further."""
    start_scripted(chain, "timer", 1)
    settings = compact({"mode": "quiet", "gap_ms": GAP_MS})
    chain.deploy_function("quiet", f"--input t0 --to t1 --key-by id --event-time --watermark-delay-ms {3 * HOUR_MS} --settings {settings}")
    chain.execute("CREATE MATERIALIZED VIEW reader WITH (lateness = '1 second', emit = 'final', idle_timeout = '200 milliseconds') AS "
                  "SELECT date_bin(INTERVAL '1 minute', _timestamp) AS minute, count(*) AS n FROM t1 GROUP BY 1")
    for hours in [0, 1, 2, 3, 4, 5, 1000]:
        for partition in range(3):
            chain.send(partition, {"ms": START_MS + hours * HOUR_MS})
        chain.flush()
        chain.node.run(f"wait --timeout {TIMEOUT_SECONDS}")
    assert not chain.node.sql('SELECT reason FROM "reader-late"'), "the results of timers are late"
    eventually("the windows close", lambda: chain.node.sql("SELECT n FROM reader") == [{"n": 3}] * 12)


def later_join(chain):
    """The window and the function that keeps each record are older than the join in front of them."""
    start_scripted(chain, "window", 1)
    chain.node.run("topic create t2")
    chain.levels = 2
    chain.add_step("function", 1, CLASSES)
    chain.start_reader()
    chain.add_step("interval", 0, CLASSES)
    for _ in range(9):
        for index in range(10):
            fields = {"who": 0, "class": 0, "ms": START_MS + chain.slices * SLICE_MS + index}
            chain.send(index % 3, fields, index % 2 * MARK_SLICES_MAX)
        chain.end_slice()
        chain.node.run(f"wait --timeout {TIMEOUT_SECONDS}")
    chain.finish()


def held_records(chain):
    """The function holds records for the frontier of a join. No wait may hang on them, also after a crash or a later marker."""
    start_scripted(chain, "timer", 2)
    chain.add_step("interval", 0, CLASSES)
    chain.start_reader()
    for is_killed in [False, False, True, False]:
        for index in range(10):
            fields = {"who": index % 2, "class": 0, "ms": START_MS + chain.slices * SLICE_MS + index * GAP_MS // 3}
            chain.send(index % 3, fields, index % 3 * 2)
        chain.end_slice()
        chain.node.run(f"wait --timeout {TIMEOUT_SECONDS}")
        if is_killed:
            chain.node.kill()
            chain.node.start()
            chain.connect_producers()
        producer = chain.connect(**{"transactional.id": "aborted"})
        producer.init_transactions(TIMEOUT_SECONDS)
        producer.begin_transaction()
        for partition in range(2):
            producer.produce("t1", "{}", partition=partition)
        producer.flush(TIMEOUT_SECONDS)
        producer.abort_transaction(TIMEOUT_SECONDS)
        chain.node.run(f"wait --timeout {TIMEOUT_SECONDS}")
    chain.finish()


def window_results(chain):
    """The result of a window has the time of its commit, so a function gets it at once, also through a stream. A result with
    the start of its session as its time can come behind the watermark, and is then counted."""
    start_scripted(chain, "timer", 1)
    options = "lateness = '1 second', idle_timeout = '200 milliseconds'"
    chain.execute(f"CREATE STREAM hourly WITH ({options}) AS SELECT who, date_bin(INTERVAL '1 hour', t) AS hour, count(*) AS n "
                  f"FROM {events('t0')} e GROUP BY who, hour")
    chain.execute("CREATE STREAM busy AS SELECT who, n FROM hourly WHERE n > 0")
    chain.execute(f"CREATE STREAM visits WITH (partitions = 1, {options}) AS SELECT who, window_end, window_start AS _timestamp "
                  f"FROM session({events('t0')}, t, INTERVAL '20 minutes', who) GROUP BY who, window_start, window_end")
    settings = compact({"mode": "quiet", "gap_ms": GAP_MS})
    for topic in ["busy", "visits"]:
        chain.deploy_function(f"of_{topic}", f"--input {topic} --to of_{topic} --key-by who --event-time --settings {settings}")
    now_ms = int(time.time() * 1000)
    # The session of 0 spans that of 1.
    for rows in [[(0, 180), (1, 170), (0, 165), (0, 150), (0, 135), (0, 120), (0, 105)], [(2, 0)]]:
        for (who, minutes), partition in itertools.product(rows, range(3)):
            chain.send(partition, {"who": who, "class": 0, "ms": now_ms - minutes * 60_000})
        chain.flush()
        chain.node.run(f"wait --timeout {TIMEOUT_SECONDS}")
    status = lambda name: chain.node.request(f"functions/{name}")[0]["status"]
    assert status("of_busy")["records_in"] == len(chain.node.records("busy")) > 0, "the function holds the results of the window"
    assert status("of_busy")["records_late"] == 0
    eventually("the long session is counted as late", lambda: status("of_visits")["records_late"] == 1)


SCRIPTS = {script.__name__: script
           for script in [generated, sharded_backlog, skipped_record, sorted_lookups, timer_results, later_join, held_records, window_results]}


def run_seed(seed, setup, root):
    """Returns how often each step, reader, fault and outcome has occurred."""
    chain = Chain(seed, root / f"seed_{seed}", setup)
    try:
        with chain:
            SCRIPTS[setup["script"]](chain)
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
