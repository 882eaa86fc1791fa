"""Topics with random options for retention and formats, and producers that send valid and invalid records."""

import random

from batch import NOW, batch, record, with_header
from fetches import offset_at, reading
from requests import TopicId
from resources import create, delete

PRODUCE, FETCH, LIST_OFFSETS, DELETE_RECORDS = 0, 1, 2, 21
HOUR = 3_600_000
OPTIONS = {
    "message.timestamp.type": ["LogAppendTime", "CreateTime"],
    "message.timestamp.before.max.ms": [str(HOUR), "0"],
    "message.timestamp.after.max.ms": [str(HOUR), str(2 * HOUR)],
    "compression.type": ["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"],
    "cleanup.policy": ["delete", "compact", "compact,delete"],
    "max.message.bytes": ["75", "200", "1000"],
    # Segments roll by record timestamps.
    "segment.ms": [str(HOUR), "1"],
}
# The time of compaction is not defined, so it is disabled.
NEVER_COMPACTED = {"min.compaction.lag.ms": str(2**63 - 1)}
# Record ages in milliseconds. None is close to a limit, so that both brokers treat them the same.
AGES = [0, 10, 10, HOUR // 2, 3 * HOUR, -HOUR // 2, -3 * HOUR]
CODECS = [0] * 8 + [1, 2, 3, 4]
# Labels that docs/reference/kafka-compatibility.md uses for differences in timestamp lookups.
AFTER_UNTIMED, AFTER_DELETE = "(a time, after a segment without any) ", "(a time, after DeleteRecords) "
# An encoded list with one header, without and with a name.
NAMELESS, NAMED = b"\x02\x01\x02h", b"\x02\x02n\x02h"


class Session:
    """A sequence of topics."""

    def __init__(self, seed):
        self.random = random.Random(f"{seed} kept")
        # Set if the topic contains a record without a timestamp.
        self.is_untimed = False

    def steps(self, count):
        """Yields the steps for `count` topics with a few records each, and receives Kafka's response to each."""
        for at in range(count):
            topic = f"kept-{at}"
            names = self.random.sample(list(OPTIONS), self.random.choice([1, 2, 3]))
            yield create(topic, options={name: self.random.choice(OPTIONS[name]) for name in names} | NEVER_COMPACTED)
            self.is_untimed = False
            for _ in range(8):
                yield self.produce(topic)
            yield from self.look(topic, 0, AFTER_UNTIMED if self.is_untimed and "segment.ms" in names else "")
            cut = self.random.choice([1, 4, 8])
            partitions = [{"PartitionIndex": 0, "Offset": cut}]
            yield DELETE_RECORDS, 2, {"Topics": [{"Name": topic, "Partitions": partitions}], "TimeoutMs": 30_000}
            yield self.produce(topic)
            yield from self.look(topic, cut + self.random.choice([-1, 0, 0, 2]), AFTER_DELETE)
            yield delete(topic)

    def produce(self, topic):
        partitions = [{"Index": 0, "Records": self.random.choice([self.sound] * 3 + [self.odd])()}]
        version = self.random.choice(range(3, 14))
        named = {"TopicId": TopicId(topic)} if version == 13 else {"Name": topic}
        return PRODUCE, version, {"TransactionalId": None, "Acks": -1, "TimeoutMs": 30_000, "TopicData": [{**named, "PartitionData": partitions}]}

    def sound(self):
        values = [self.random.choice([b"v", b"value" * 30, None]) for _ in range(self.random.choice([1, 1, 3]))]
        key, headers = self.random.choice([None, b"k", b"k"]), self.random.choice([b"\0", b"\0", NAMED])
        return batch(values, self.time(), key=key, headers=headers, attributes=self.random.choice(CODECS))

    def time(self):
        return NOW - self.random.choice(AGES)

    def odd(self):
        """Returns an invalid batch. Compressed batches are not included, because only readers decompress them, so no
        broker checks their content. Kafka stores records with unordered offsets unchanged
        (docs/reference/kafka-compatibility.md).
        """
        time = self.time()
        records = [record(0, 0, b"a", b"k"), record(1, 10, b"b", b"k")]
        kinds = [
            lambda: with_header(b"".join(records), 3, (time, time + 10)),
            lambda: with_header(b"".join(records), 1, (time, time + 10)),
            lambda: with_header(b"".join(records), 2, (time, time + 10), last=5),
            lambda: with_header(b"".join(records), 2, (time, time)),
            lambda: with_header(b"".join(records), 2, (time, time + 3 * HOUR)),
            lambda: with_header(b"".join(records) + b"\0", 2, (time, time + 10)),
            lambda: with_header(b"".join(records)[:-1], 2, (time, time + 10)),
            lambda: with_header(b"\x7f" + records[0][1:], 1, (time, time)),
            lambda: batch([b"a"], time, key=b"k", headers=NAMELESS),
            lambda: batch([b"a"], time, key=b"k", headers=b"\x01"),
            lambda: batch([b"a"], time, key=b"k", attributes=8),
            lambda: batch([b"a"], time, key=b"k", attributes=64),
            lambda: batch([b"a"], time, key=b"k", attributes=128),
            self.untimed,
            lambda: batch([b"a"], time, key=b"k") * 2,
        ]
        return self.random.choice(kinds)()

    def untimed(self):
        self.is_untimed = True
        return batch([b"a"], -1, key=b"k")

    def look(self, topic, start, situation=""):
        """Reads the records from `start`, and looks up timestamps. `situation` applies to the latter."""
        yield FETCH, self.random.choice(range(4, 13)), reading(topic, start)
        for time in (-1, -2, -3, -4, NOW - 2 * HOUR, NOW - HOUR // 2, NOW + 1, NOW + 2 * HOUR):
            yield LIST_OFFSETS, 10, offset_at(topic, time), "" if time in (-1, -2, -4) else situation
