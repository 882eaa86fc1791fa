"""Compacted topics with random records: with keys and tombstones, written by plain and idempotent producers and in
committed and aborted transactions. Compares the records that remain.
"""

import json
import pathlib
import random
import time

import shares
from batch import CODECS, NOW, record, with_header
from commits import DELETE_GROUPS
from fetches import offset_at, reading
from pair import until
from prepare import join_sharing
from producers import ADD_PARTITIONS, COMMITTED, END, FETCH, INIT, LIST_OFFSETS, TRANSACTIONAL, own
from requests import Own
from resources import create, delete
from stored import batches
from transactions import OPEN_MS

PRODUCE, DESCRIBE_LOG_DIRS = 0, 35
MINUTE = 60_000
OPTIONS = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0", "segment.ms": str(10 * MINUTE)}
KEYS = [b"a", b"b", b"c", b"d"]
# Timestamp of the first records.
FIRST = NOW - 10 * 24 * 60 * MINUTE
# The timestamps may be more than an hour in the future.
FADES = OPTIONS | {"delete.retention.ms": "0", "message.timestamp.after.max.ms": str(24 * 60 * MINUTE)}
# Compactions after which no tombstone or marker is left to expire.
ROUNDS = 5
# Seconds until both brokers must have the same records.
LIMIT = 15


class Writer:
    """A producer for one topic: plain, idempotent or transactional."""

    def __init__(self, seed, topic, kind):
        self.random = random.Random(f"{seed} compacted {topic} {kind}")
        self.topic, self.kind, self.sequence = topic, kind, 0
        self.id = f"compacts-{topic}" if kind == "transactional" else None

    def begin(self):
        """Initializes the producer, which aborts its open transaction."""
        if self.kind != "plain":
            yield INIT, 4, {"TransactionalId": self.id, "TransactionTimeoutMs": OPEN_MS, "ProducerId": -1, "ProducerEpoch": -1}

    def write(self, at):
        """Writes one batch, or several in a transaction."""
        if not self.id:
            yield self.batch(at)
            return
        yield from self.open(at)
        who = {"ProducerId": own("ProducerId"), "ProducerEpoch": own("ProducerEpoch")}
        yield END, 3, {"TransactionalId": self.id, **who, "Committed": self.random.random() < 0.6}

    def open(self, at):
        """Starts a transaction and leaves it open."""
        who = {"V3AndBelowProducerId": own("ProducerId"), "V3AndBelowProducerEpoch": own("ProducerEpoch")}
        yield ADD_PARTITIONS, 3, {"V3AndBelowTransactionalId": self.id, **who, "V3AndBelowTopics": [{"Name": self.topic, "Partitions": [0]}]}
        for _ in range(self.random.choice([1, 2])):
            yield self.batch(at)

    def batch(self, at):
        values = [self.random.choice([b"v", b"w", None]) for _ in range(self.random.choice([1, 2, 4]))]
        records = b"".join(record(place, place, value, self.random.choice(KEYS)) for place, value in enumerate(values))
        attributes, sequence = self.random.choice([0] * 6 + list(CODECS)) | (TRANSACTIONAL if self.id else 0), self.sequence
        self.sequence += len(values)

        def made(told):
            producer = (-1, -1, -1) if self.kind == "plain" else (told["ProducerId"], told["ProducerEpoch"], sequence)
            return with_header(records, len(values), (at, at + len(values) - 1), attributes=attributes, producer=producer)

        return sent(self.topic, Own(made), self.id)


def sent(topic, records, transaction=None):
    partitions = [{"Index": 0, "Records": records}]
    return PRODUCE, 9, {"TransactionalId": transaction, "Acks": -1, "TimeoutMs": 30_000, "TopicData": [{"Name": topic, "PartitionData": partitions}]}


class Sharing(shares.Session):
    """A member of a share group that only acknowledges its own records. Kafka's response for other records depends on
    what it has already forgotten (docs/reference/kafka-compatibility.md).
    """

    unheld = (-1,)


def compare(comparison, seed, count):
    """Compares what clients can read from `count` topics after compaction."""
    removed = 0
    for topic, (written, left) in compact(comparison, seed, [f"compacted-{at}" for at in range(count)]):
        removed += written - left
        comparison.follow(look(seed, topic, written))
        share(comparison, seed, topic, "read_committed", 10)
        share(comparison, seed, topic, "read_uncommitted", 0)
        comparison.follow(Writer(seed, topic, "transactional").begin())
        comparison.ask(*delete(topic))
    if not removed:
        print(json.dumps({"difference": {"what": "nothing was compacted"}}), flush=True)
    fade(comparison, seed, [f"faded-{at}" for at in range(count)])


def compact(comparison, seed, topics):
    """Fills topics and reports differences after both brokers have compacted them. Yields the number of written and
    remaining records of each topic.
    """
    written = {}
    for topic in topics:
        writers = fill(comparison, seed, topic, OPTIONS)
        # The open transaction closes all earlier segments, and read-committed consumers do not read beyond it
        # (docs/reference/kafka-compatibility.md).
        writer, beside = writers[-1]
        beside.follow(writer.open(NOW + 50 * MINUTE))
        written[topic] = total(writers)
    until_compacted(comparison.pair, topics)
    for topic, records in written.items():
        yield topic, (records, left(comparison.pair, topic))


def until_compacted(pair, topics):
    """Waits until both brokers have compacted all closed segments of the topics."""
    for peer in pair.peers:
        folder = pathlib.Path(peer.ask(DESCRIBE_LOG_DIRS, 4, {"Topics": []})["Results"][0]["LogDir"])
        for topic in topics:
            until(f"{topic} is compacted in {folder}", lambda: is_compacted(folder, topic))


def is_compacted(folder, topic):
    active = max(int(segment.stem) for segment in folder.glob(f"{topic}-0/*.log"))
    checkpoint = folder / "cleaner-offset-checkpoint"
    return checkpoint.exists() and f"{topic} 0 {active}" in checkpoint.read_text().splitlines()


def left(pair, topic):
    """Returns the number of remaining records as soon as both brokers have the same. Reports differences after a
    timeout.
    """
    end = time.monotonic() + LIMIT
    while True:
        ours, theirs = (content(peer, topic) for peer in pair.peers)
        if ours == theirs or time.monotonic() > end:
            break
        time.sleep(0.1)
    if ours != theirs:
        told = {"ours": [one for one in ours if one not in theirs], "kafkas": [one for one in theirs if one not in ours]}
        print(json.dumps({"difference": {"what": f"what is left of {topic}", **{who: str(left) for who, left in told.items()}}}), flush=True)
    return len(theirs)


def fade(comparison, seed, topics):
    """Compares the records that remain after tombstones and transaction markers have expired. They are removed when
    their segment is compacted again, for which both brokers wait until another segment is full.
    """
    written = {topic: total(fill(comparison, seed, topic, FADES)) for topic in topics}
    for at in range(1, ROUNDS + 1):
        for topic in topics:
            records = with_header(record(0, 0, b"v", b"%d" % at), 1, (NOW + at * 20 * MINUTE,) * 2)
            comparison.ask(*sent(topic, records))
        until_compacted(comparison.pair, topics)
    for topic, end in written.items():
        left(comparison.pair, topic)
        comparison.follow(look(seed, topic, end))
        comparison.ask(*delete(topic))


def fill(comparison, seed, topic, options):
    """Writes random records, and returns the producers, each with its own connections."""
    chance = random.Random(f"{seed} {topic}")
    comparison.ask(*create(topic, options=options))
    writers = [(Writer(seed, topic, kind), comparison.beside()) for kind in ("plain", "idempotent", "transactional")]
    for writer, beside in writers:
        beside.follow(writer.begin())
    at = FIRST
    for _ in range(30):
        writer, beside = chance.choice(writers)
        at += chance.choice([0, 1, 3, 8]) * MINUTE
        beside.follow(writer.write(at))
    return writers


def total(writers):
    """Returns the number of records that the producers have written."""
    return sum(writer.sequence for writer, _ in writers)


def look(seed, topic, end):
    """Reads the topic with every isolation level, from random offsets and from timestamps before, within and after its
    records.
    """
    chance = random.Random(f"{seed} {topic} is read")
    for isolation in (0, COMMITTED):
        for offset in chance.sample(range(end), 4):
            yield FETCH, chance.choice(range(4, 13)), reading(topic, offset, isolation=isolation)
        for at in [-3, FIRST, NOW, *(FIRST + chance.randrange(100 * MINUTE) for _ in range(3))]:
            yield LIST_OFFSETS, 7, offset_at(topic, at, isolation=isolation)


def join(comparison, seed, topic, isolation):
    """Creates a member of a share group that reads the topic. Returns it with its member epoch."""
    group = f"{isolation}-{topic}"
    comparison.ask(*shares.options(group, isolation))
    epoch = join_sharing(comparison.pair, group, topic)
    return Sharing(f"{seed} {group}", group=group, topic=topic), epoch


def share(comparison, seed, topic, isolation, count):
    """Compares the records that a share group member gets from a topic with gaps, markers and aborted records."""
    sharing, epoch = join(comparison, seed, topic, isolation)
    comparison.follow(sharing.steps(count))
    for epoch in (epoch, -1):
        comparison.ask(*shares.heartbeat(epoch, group=sharing.group))
    comparison.ask(DELETE_GROUPS, 2, {"GroupsNames": [sharing.group]})


def content(peer, topic):
    """Returns all records of the topic: offset, timestamp, key and value, and the outcome for transaction markers."""
    found, offset = [], 0
    while True:
        records = bytes.fromhex(peer.ask(FETCH, 12, reading(topic, offset))["Responses"][0]["Partitions"][0]["Records"] or "")
        if not records:
            return found
        for offset, inner in batches(records):
            found += inner
