"""Idempotent and transactional producers that write to the same partition at the same time, and a reader, with random
steps.

The producers repeat and skip batches, use old epochs, and request the next epoch (KIP-360).
"""

import random

from batch import NOW, batch
from fetches import offset_at, reading
from requests import Own
from transactions import ENDED, OPEN_MS

INIT, ADD_PARTITIONS, END, PRODUCE, FETCH, LIST_OFFSETS, DESCRIBE, DELETE_RECORDS = 22, 24, 26, 0, 1, 2, 61, 21
TOPIC, PARTITION = "gamma", 0
TRANSACTIONAL = 16
LAST_SEQUENCE = 2**31 - 1
COMMITTED = 1


def own(field, more=0):
    return Own(lambda told: told[field] + more)


class Producer:
    """State of a producer."""

    def __init__(self, seed, name, has_transactions):
        self.random = random.Random(f"{seed} producer {name}")
        self.id = f"beside-{name}" if has_transactions else None
        # Next sequence number, and the accepted batches as sequence number and record count.
        self.sequence, self.sent = 0, []
        # Sequence numbers of batches that the Kafka broker has forgotten.
        self.forgotten = set()
        # Accepted batches whose transaction has ended.
        self.ended = set()
        self.is_open = False

    def steps(self, count):
        """Yields `count` actions, and receives Kafka's response to each step."""
        yield from self.begin()
        yield from self.go_on(count)
        # This aborts an open transaction.
        yield from self.begin()

    def go_on(self, count):
        for _ in range(count):
            acts = [self.produce] * 8 + [self.repeat] * 2 + [self.begin] + [self.end] * (4 if self.is_open else 0)
            yield from self.random.choice(acts)()

    def come_back(self, count):
        """Continues after a restart. The Kafka broker then only remembers the last batch of each producer."""
        self.forgotten = {sequence for sequence, _ in self.sent[:-1]}
        self.sent = self.sent[-1:]
        yield from self.go_on(count)
        yield from self.begin()

    def begin(self):
        """Requests a new producer id, or the next epoch of the current one."""
        knows = self.sent and self.random.random() < 0.5
        who = {"ProducerId": own("ProducerId"), "ProducerEpoch": own("ProducerEpoch")} if knows else {"ProducerId": -1, "ProducerEpoch": -1}
        yield INIT, self.random.choice([3, 4]), {"TransactionalId": self.id, "TransactionTimeoutMs": OPEN_MS, **who}
        self.sequence, self.sent, self.forgotten, self.is_open = 0, [], set(), False
        self.ended = set()

    def produce(self):
        """Sends a batch, usually with the correct sequence number."""
        sequence = self.random.choice([self.sequence] * 12 + [self.sequence + 1, 0, LAST_SEQUENCE])
        yield from self.send(self.sequence if sequence in self.forgotten else sequence, self.random.choice([1, 1, 2, 5]))

    def repeat(self):
        """Repeats a previous batch, sometimes with fewer records."""
        if self.sent:
            sequence, count = self.random.choice(self.sent[-7:])
            yield from self.send(sequence, self.random.choice([count, count, max(count - 1, 1)]))

    def send(self, sequence, count):
        if self.id and not self.is_open:
            who = {"V3AndBelowProducerId": own("ProducerId"), "V3AndBelowProducerEpoch": own("ProducerEpoch")}
            topics = [{"Name": TOPIC, "Partitions": [PARTITION]}]
            yield ADD_PARTITIONS, 3, {"V3AndBelowTransactionalId": self.id, **who, "V3AndBelowTopics": topics}
            self.is_open = True
        attributes, epoch = TRANSACTIONAL if self.id else 0, self.random.choice([0] * 15 + [-1, 1])

        def records(told):
            producer = (told["ProducerId"], max(told["ProducerEpoch"] + epoch, 0), sequence)
            return batch([b"p"] * count, NOW, attributes=attributes, producer=producer)

        topic = {"Name": TOPIC, "PartitionData": [{"Index": PARTITION, "Records": Own(records)}]}
        situation = "(a batch that came before) " if (sequence, count) in self.sent else ""
        if (sequence, count) in self.ended:
            situation = ENDED
        body = {"TransactionalId": self.id, "Acks": -1, "TimeoutMs": 30_000, "TopicData": [topic]}
        answer = yield PRODUCE, self.random.choice(range(3, 12)), body, situation
        if isinstance(answer, dict) and not answer["Responses"][0]["PartitionResponses"][0]["ErrorCode"] and not situation:
            self.sent.append((sequence, count))
            self.sequence = (sequence + count) % 2**31
        elif self.id and sequence < self.sequence and self.ended == set(self.sent):
            # Only Kafka would refuse the next batch of this epoch; retained.py compares that.
            yield from self.begin()

    def end(self):
        who = {"TransactionalId": self.id, "ProducerId": own("ProducerId"), "ProducerEpoch": own("ProducerEpoch")}
        yield END, self.random.choice(range(5)), {**who, "Committed": self.random.random() < 0.5}
        self.is_open, self.ended = False, set(self.sent)


def reader(seed, count):
    """Reads the partition with both isolation levels, lists its producers, and sometimes deletes records at its start.
    """
    chance = random.Random(f"{seed} reader")
    start = 0
    for _ in range(count):
        isolation = chance.choice([COMMITTED, COMMITTED, 0])
        yield FETCH, 12, reading(TOPIC, start + chance.choice([0, 0, 1, 5, 20, -1]), PARTITION, isolation)
        yield LIST_OFFSETS, 7, offset_at(TOPIC, chance.choice([-1, -1, -2, -3, -4, NOW]), PARTITION, isolation)
        yield DESCRIBE, 0, {"Topics": [{"Name": TOPIC, "PartitionIndexes": [PARTITION]}]}
        if chance.random() < 0.2:
            cut = [{"PartitionIndex": PARTITION, "Offset": start + chance.choice([1, 2, 3, 8])}]
            answer = yield DELETE_RECORDS, 2, {"Topics": [{"Name": TOPIC, "Partitions": cut}], "TimeoutMs": 30_000}
            if isinstance(answer, dict):
                start = max(start, answer["Topics"][0]["Partitions"][0]["LowWatermark"])
