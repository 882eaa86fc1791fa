"""Topics with a retention limit by time or size, with random records: compares the records that remain after both
brokers have deleted the others, and the state of producers whose records are deleted.
"""

import copy
import json
import random
import time

from batch import NOW
from compacted import MINUTE, PRODUCE, Writer, left, look
from producers import DESCRIBE, ENDED
from resources import TOPIC, alter, create, delete

OPTIONS = {"segment.ms": str(10 * MINUTE)}
# Records are ten minutes apart, so none comes close to a limit during the test. Transaction markers have the current
# time.
LIMITS = [{"retention.ms": str(39 * MINUTE)}, {"retention.ms": "0"}, {"retention.bytes": "0"}, {"retention.bytes": "400"}]
KEEPS_ALL = {"retention.ms": "-1", "retention.bytes": "-1"}
# Seconds until a broker starts to delete segments.
BEGUN = 1
AFTER_LATE = "(the next batch after a late one) "
KINDS = [["plain", "idempotent"], ["idempotent"], ["plain", "idempotent", "transactional"]]


class Session:
    """A topic with its producers."""

    def __init__(self, seed, topic):
        self.seed, self.topic, self.random = seed, topic, random.Random(f"{seed} {topic}")
        self.writers = [Writer(seed, topic, kind) for kind in self.random.choice(KINDS)]
        self.is_empty = True
        # For each producer: the values assigned by the brokers, and its state and timestamp before its last write.
        self.told, self.last = [None] * len(self.writers), [None] * len(self.writers)

    def fill(self, comparison):
        """Writes records, and then sets a retention limit."""
        comparison.ask(*create(self.topic, options=OPTIONS))
        for place, writer in enumerate(self.writers):
            self.say(comparison, place, writer.begin())
        for at in range(12):
            self.write(comparison, self.random.randrange(len(self.writers)), NOW - (12 - at) * 10 * MINUTE)
        comparison.ask(*alter(TOPIC, self.topic, self.random.choice(LIMITS)))

    def lose(self, comparison):
        """Returns the number of deleted records after both brokers have applied the limit. Later records are retained.
        """
        rest = left(comparison.pair, self.topic)
        self.is_empty = not rest
        comparison.ask(*alter(TOPIC, self.topic, KEEPS_ALL))
        return self.written() - rest

    def go_on(self, comparison):
        """Reads the topic. The producers then repeat their last batches and write new ones."""
        comparison.follow(look(self.seed, self.topic, self.written()))
        for place, writer in enumerate(self.writers):
            if not writer.id:
                self.repeat(comparison, place, "(a batch that came before) ")
            self.write(comparison, place, NOW + MINUTE)
        comparison.ask(DESCRIBE, 0, {"Topics": [{"Name": self.topic, "PartitionIndexes": [0]}]})
        # A transactional producer repeats last, because the two logs differ afterwards.
        if self.writers[-1].id:
            self.repeat(comparison, -1, ENDED)
            steps = self.writers[-1].write(NOW + MINUTE)
            self.say(comparison, -1, [(*step, AFTER_LATE if step[0] == PRODUCE else "") for step in steps])
        comparison.ask(*delete(self.topic))

    def come_back(self, comparison):
        """Continues after a restart. The Kafka broker has then forgotten producers without remaining records
        (docs/reference/kafka-compatibility.md).
        """
        if self.is_empty and self.random.random() < 0.5:
            for place in range(len(self.writers)):
                self.repeat(comparison, place, "(a batch that came before a kill, and is gone) ")
            comparison.ask(*delete(self.topic))
            return
        if self.is_empty:
            self.last = [None] * len(self.writers)
        self.go_on(comparison)

    def written(self):
        return sum(writer.sequence for writer in self.writers)

    def repeat(self, comparison, place, situation):
        """Sends the last batch of a producer again."""
        if self.last[place]:
            before, at = self.last[place]
            again = [step for step in before.write(at) if step[0] == PRODUCE][-1]
            self.say(comparison, place, [(*again, ENDED if before.id else situation)])

    def write(self, comparison, place, at):
        writer = self.writers[place]
        self.last[place] = copy.deepcopy(writer), at
        self.say(comparison, place, writer.write(at))

    def say(self, comparison, place, steps):
        """Sends the steps of one producer over its own connections."""
        beside = comparison.beside()
        beside.pair.told = self.told[place] = self.told[place] or beside.pair.told
        for step in steps:
            beside.ask(*step)


def sessions(comparison, seed, topics):
    """Returns topics whose expired records are deleted."""
    found = [Session(seed, topic) for topic in topics]
    for session in found:
        session.fill(comparison)
    time.sleep(BEGUN)
    if not sum([session.lose(comparison) for session in found]):
        print(json.dumps({"difference": {"what": "no record went"}}), flush=True)
    return found
