"""A transactional producer, once for each version of InitProducerId, with random steps: writes records and commits
offsets in transactions, ends them, and uses wrong epochs and sequence numbers.

Each broker assigns its own producer id and epoch (requests.Own).
"""

import random

from batch import NOW, batch
from requests import Own, TopicId

INIT, ADD_PARTITIONS, ADD_OFFSETS, COMMIT, END, PRODUCE, DESCRIBE, PRODUCERS, FETCH = 22, 24, 25, 28, 26, 0, 65, 61, 1
INITS = range(6)
TOPIC, PARTITION = "alpha", 2
TRANSACTIONAL = 16
# Transaction timeout. Some transactions stay open while the brokers are killed and restarted.
OPEN_MS = 900_000
ENDED = "(a batch whose transaction has ended) "


class Session:
    """A producer with its own transactional id and partition."""

    open_ms = OPEN_MS

    def __init__(self, seed, version):
        self.random = random.Random(f"{seed} transactions {version}")
        self.version, self.id, self.group = version, f"writes-{version}", "writing"
        self.topic, self.partition = TOPIC, PARTITION
        # Producer epoch on the Kafka broker, and the next sequence number of each topic.
        self.epoch, self.sequences = None, {}
        # Topics whose last batch is part of the open transaction.
        self.written = set()
        # Set if the client leaves it to the broker to add partitions to transactions (KIP-890).
        self.is_new = version == 5

    def steps(self, count):
        """Yields `count` transactions that end in different ways."""
        yield from self.begin()
        for _ in range(count):
            for _ in range(self.random.choice([0, 1, 2, 3])):
                yield from self.random.choice([self.produce, self.produce, self.offsets])()
            yield DESCRIBE, 0, {"TransactionalIds": [self.id]}
            yield from self.random.choice([self.end, self.end, self.end, self.begin])()
        # This aborts an open transaction.
        yield from self.begin()
        yield PRODUCERS, 0, {"Topics": [{"Name": TOPIC, "PartitionIndexes": [PARTITION]}]}

    def begin(self):
        """Initializes the producer, which aborts an open transaction and increments the epoch."""
        body = {"TransactionalId": self.id, "TransactionTimeoutMs": self.open_ms, "ProducerId": -1, "ProducerEpoch": -1}
        answer = yield INIT, self.version, body
        self.learn(answer)

    def learn(self, answer):
        """Updates the epoch, and resets the sequence numbers if it changed. A retried EndTxn does not change the epoch."""
        if isinstance(answer, dict) and not answer["ErrorCode"] and answer["ProducerEpoch"] != self.epoch:
            self.epoch, self.sequences = answer["ProducerEpoch"], {}

    def who(self):
        """Returns the identity of the producer, sometimes with a wrong epoch."""
        epoch = self.random.choice([0] * 8 + [-1, 1])
        return {"TransactionalId": self.id, "ProducerId": Own(lambda told: told["ProducerId"]), "ProducerEpoch": Own(lambda told: told["ProducerEpoch"] + epoch)}

    def produce(self):
        if not self.is_new:
            who = {f"V3AndBelow{key}": value for key, value in self.who().items()}
            topics = [{"Name": self.topic, "Partitions": [self.partition]}]
            yield ADD_PARTITIONS, self.random.choice([0, 1, 2, 3]), {**who, "V3AndBelowTopics": topics}
        expected = self.sequences.get(self.topic, 0)
        sequence = max(expected + self.random.choice([0] * 8 + [-1, 1]), 0)

        def records(told):
            producer = (told["ProducerId"], told["ProducerEpoch"], sequence)
            return batch([b"t"], NOW, attributes=TRANSACTIONAL, producer=producer)

        partitions = [{"Index": self.partition, "Records": Own(records)}]
        named = {"TopicId": TopicId(self.topic)} if self.is_new else {"Name": self.topic}
        topic = {**named, "PartitionData": partitions}
        body = {"TransactionalId": self.id, "Acks": -1, "TimeoutMs": 30_000, "TopicData": [topic]}
        situation = ""
        if sequence < expected:
            situation = "(a batch that came before) " if self.topic in self.written else ENDED
        answer = yield PRODUCE, 13 if self.is_new else self.random.choice(range(3, 12)), body, situation
        if isinstance(answer, dict) and not answer["Responses"][0]["PartitionResponses"][0]["ErrorCode"] and not situation:
            self.sequences[self.topic] = sequence + 1
            self.written.add(self.topic)
        elif situation == ENDED:
            # Only Kafka would refuse the next batch of this epoch; retained.py compares that.
            yield from self.begin()

    def offsets(self):
        who = self.who()
        if not self.is_new:
            yield ADD_OFFSETS, self.random.choice(range(4)), {**who, "GroupId": self.group}
        partitions = [{"PartitionIndex": 0, "CommittedOffset": self.random.choice([1, 2]), "CommittedMetadata": ""}]
        body = {**who, "GroupId": self.group, "GenerationId": -1, "MemberId": "", "GroupInstanceId": None, "Topics": [{"Name": self.topic, "Partitions": partitions}]}
        yield COMMIT, 5 if self.is_new else self.random.choice(range(5)), body

    def end(self):
        version = 5 if self.is_new else self.random.choice(range(5))
        answer = yield END, version, {**self.who(), "Committed": self.random.random() < 0.6}
        if isinstance(answer, dict) and not answer["ErrorCode"]:
            self.written.clear()
        if self.is_new:
            self.learn(answer)
