"""Consumers with fetch sessions (KIP-227), with random steps: they add, change and remove partitions while records are
appended and log start offsets move, and use wrong sessions, epochs and ways to name topics.

Each broker assigns its own session id (requests.Own).
"""

import random

from batch import batch
from requests import Own, TopicId

FETCH, PRODUCE, DELETE_RECORDS = 1, 0, 21
# Fetch versions with topic names, and with topic ids. A session cannot switch between the two.
VERSIONS = (range(7, 13), range(13, 19))
PARTITIONS = [("alpha", 0), ("alpha", 1), ("alpha", 2), ("beta", 0), ("gamma", 0)]
NOT_THERE = [("nope", 0), ("gamma", 7)]
NO_SESSION, BEGIN, END = 0, 0, -1


def reading(topic, offset, partition=0, isolation=0):
    """Returns a Fetch request without a session for all records of a partition from `offset`."""
    fetched = [{"Partition": partition, "FetchOffset": offset, "PartitionMaxBytes": 1_000_000}]
    return {
        "ReplicaId": -1, "MaxWaitMs": 0, "MinBytes": 0, "MaxBytes": 1_000_000, "IsolationLevel": isolation, "SessionId": 0, "SessionEpoch": -1,
        "Topics": [{"Topic": topic, "Partitions": fetched}], "ForgottenTopicsData": [], "RackId": "",
    }  # fmt: skip


def offset_at(topic, time, partition=0, isolation=0):
    """Returns a ListOffsets request for a timestamp in one partition."""
    partitions = [{"PartitionIndex": partition, "CurrentLeaderEpoch": -1, "Timestamp": time}]
    return {"ReplicaId": -1, "IsolationLevel": isolation, "Topics": [{"Name": topic, "Partitions": partitions}], "TimeoutMs": 30_000}


class Session:
    """A fetch session from the view of its consumer."""

    def __init__(self, seed, names, by_id):
        """`names` maps Kafka's topic ids to names."""
        self.random = random.Random(f"{seed} fetches {by_id}")
        self.names, self.by_id, self.epoch = names, by_id, BEGIN
        # Position in each partition of the session, and the partitions whose new position was not sent yet.
        self.offsets, self.read = {}, set()

    def steps(self, count):
        """Yields `count` requests, and receives Kafka's response to each."""
        # More records than the test deletes: Millstream removes an empty segment immediately, Kafka only at its next
        # check.
        for partition in PARTITIONS:
            yield write(partition, [b"f"] * 3)
        for _ in range(count):
            if self.epoch == BEGIN:
                yield from self.begin()
            else:
                act = self.random.choice([self.go_on] * 8 + [self.produce] * 4 + [self.move_start, self.mistake, self.begin, self.end])
                yield from act()
        yield from self.end()

    def begin(self):
        """Starts a new session, which closes the existing one."""
        self.offsets, self.read = {partition: 0 for partition in self.random.sample(PARTITIONS, self.random.choice([0, 1, 2, 3, 5]))}, set()
        answer = yield from self.fetch(BEGIN, list(self.offsets))
        if isinstance(answer, dict):
            self.epoch = 1 if answer["SessionId"] else BEGIN

    def go_on(self):
        """Sends an incremental fetch, usually with new positions, like a consumer."""
        for partition in self.random.sample(PARTITIONS * 3 + NOT_THERE, self.random.choice([0, 0, 1, 2])):
            self.offsets[partition] = self.random.choice([0, 3, 100])
            self.read.add(partition)
        forgotten = [partition for partition in self.offsets if partition not in self.read and self.random.random() < 0.1]
        for partition in forgotten:
            del self.offsets[partition]
        changed, self.read = sorted(self.read), set()
        yield from self.fetch(self.epoch, changed, forgotten)
        self.epoch += 1
        if not self.offsets:
            self.epoch = BEGIN

    def end(self):
        yield from self.fetch(END, list(self.offsets))
        self.epoch = BEGIN

    def mistake(self):
        """Sends an invalid fetch that does not close the session."""
        kind = self.random.choice(["epoch", "session", "names"])
        if kind == "epoch":
            yield from self.fetch(self.epoch + self.random.choice([-1, 1, 100]) or 7, [])
        elif kind == "session":
            yield from self.fetch(self.epoch, [], session=7)
        else:
            yield from self.fetch(self.epoch, [], by_id=not self.by_id)

    def produce(self):
        """Appends records, so that the next fetches are not all empty."""
        yield write(self.random.choice(PARTITIONS), [b"f" * self.random.choice([1, 500])] * self.random.choice([1, 3]))

    def move_start(self):
        topic, partition = self.random.choice(PARTITIONS)
        topics = [{"Name": topic, "Partitions": [{"PartitionIndex": partition, "Offset": self.random.choice([1, 2])}]}]
        yield DELETE_RECORDS, 2, {"Topics": topics, "TimeoutMs": 30_000}

    def fetch(self, epoch, partitions, forgotten=(), session=None, by_id=None):
        """Fetches `partitions` from the current positions, and advances them. Returns the response."""
        by_id = self.by_id if by_id is None else by_id
        body = {
            "ReplicaId": -1, "MaxWaitMs": 0, "MinBytes": 1, "MaxBytes": self.random.choice([2**31 - 1, 2**31 - 1, 1]),
            "IsolationLevel": self.random.choice([0, 1]), "SessionId": Own(lambda told: told["SessionId"]) if session is None else session,
            "SessionEpoch": epoch, "Topics": [], "ForgottenTopicsData": [],
        }  # fmt: skip
        for topic, partition in partitions:
            wanted = {"Partition": partition, "FetchOffset": self.offsets[topic, partition], "PartitionMaxBytes": self.random.choice([100_000, 200])}
            body["Topics"].append({**named(topic, by_id), "Partitions": [wanted]})
        for topic, partition in forgotten:
            body["ForgottenTopicsData"].append({**named(topic, by_id), "Partitions": [partition]})
        answer = yield FETCH, self.random.choice(VERSIONS[by_id]), body
        for topic in answer["Responses"] if isinstance(answer, dict) else ():
            name = topic["Topic"] if "Topic" in topic else self.names.get(topic["TopicId"])
            for partition in topic["Partitions"]:
                place = name, partition["PartitionIndex"]
                if partition["Records"] and place in self.offsets:
                    self.offsets[place] = partition["HighWatermark"]
                    self.read.add(place)
        return answer


def write(place, values):
    topic, partition = place
    topics = [{"Name": topic, "PartitionData": [{"Index": partition, "Records": batch(values, 1_700_000_000_000)}]}]
    return PRODUCE, 9, {"TransactionalId": None, "Acks": -1, "TimeoutMs": 30_000, "TopicData": topics}


def named(topic, by_id):
    return {"TopicId": TopicId(topic)} if by_id else {"Topic": topic}
