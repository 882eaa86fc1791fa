"""A member of a share group from its first to its last heartbeat: fetches and acknowledges records, correctly and
incorrectly, with random steps.

Its requests depend on Kafka's previous responses, which equal Millstream's if nothing differs.
"""

import random

import resources
from batch import batch
from requests import TopicId
from stored import batches

HEARTBEAT, DESCRIBE, FETCH, ACKNOWLEDGE, READ_STATE, READ_SUMMARY, OFFSETS = 76, 77, 78, 79, 84, 87, 90
PRODUCE, FIND_COORDINATOR, METADATA = 0, 10, 3
GROUP, TOPIC, MEMBER = "sharing", "beta", "c2hhcmVtZW1iZXIwMDAwMQ"
SESSION = (FETCH, ACKNOWLEDGE)
SHARE_KEY = 2
# Epoch that closes a share session.
LAST = -1
ACCEPT, RELEASE, REJECT, RENEW, GAP = 1, 2, 3, 4, 0
# Maximum fetch waits in milliseconds: one for when records are available, one for when there may be none.
LONG, SHORT = 5_000, 100


def options(group, isolation="read_uncommitted"):
    """Returns the request that makes a group start at the first record."""
    return resources.alter(resources.GROUP, group, {"share.auto.offset.reset": "earliest", "share.isolation.level": isolation})


def heartbeat(epoch, member=MEMBER, group=GROUP, topics=None):
    return HEARTBEAT, 1, {"GroupId": group, "MemberId": member, "MemberEpoch": epoch, "SubscribedTopicNames": topics}


def describe(group=GROUP):
    return DESCRIBE, 1, {"GroupIds": [group], "IncludeAuthorizedOperations": False}


def state(group, topic, epoch):
    """Returns a request for the stored state of the group's partition, sent as its leader in this epoch."""
    partition = {"Partition": 0, "LeaderEpoch": epoch}
    return READ_STATE, 0, {"GroupId": group, "Topics": [{"TopicId": TopicId(topic), "Partitions": [partition]}]}


def has_stored(answer, acquired):
    """Returns whether the state of the acquired records is stored: each has at least its delivery count, or is below
    the start offset.
    """
    partition = answer["Results"][0]["Partitions"][0]
    counts = {
        offset: batch["DeliveryCount"] for batch in partition["StateBatches"] for offset in range(batch["FirstOffset"], batch["LastOffset"] + 1)
    }
    return all(offset < partition["StartOffset"] or counts.get(offset, 0) >= count for offset, count in acquired.items())


def acquired(answer):
    """Returns the delivery counts of all acquired records by offset."""
    given = [records for topic in answer["Responses"] for partition in topic["Partitions"] for records in partition.get("AcquiredRecords", ())]
    return {offset: records["DeliveryCount"] for records in given for offset in range(records["FirstOffset"], records["LastOffset"] + 1)}


class Session:
    """A share session from the view of its member."""

    # Number of additional records in acknowledgements of records that the member has not acquired. -1 reverses the
    # range.
    unheld = (0, 1, -1)

    def __init__(self, seed, member=MEMBER, group=GROUP, topic=TOPIC):
        self.random = random.Random(f"{seed} shares of {member}")
        self.member, self.group, self.topic, self.epoch = member, group, topic, 0
        # Acquired offset ranges as (first, last), and the offsets of received records.
        self.held, self.sent = [], set()

    def steps(self, count):
        """Runs a session with `count` requests, and receives Kafka's response to each."""
        yield from self.go_on(count)
        yield from self.end()

    def go_on(self, count):
        """Starts a new session."""
        self.held = []
        yield from self.ask(FETCH, 1, self.fetch_body(wait=LONG, epoch=0))
        for _ in range(count):
            version = self.random.choice([1, 2])
            epoch = self.random.choice([self.epoch] * 8 + [0, LAST, self.epoch + 1, 2**31 - 1])
            if self.random.random() < 0.5:
                yield from self.ask(FETCH, version, self.fetch_body(epoch, version))
            else:
                yield from self.ask(ACKNOWLEDGE, version, self.acknowledge_body(epoch, version))

    def end(self):
        # Closing the session releases all remaining records, which are then delivered again.
        yield from self.ask(FETCH, 1, self.fetch_body(LAST, wait=0))
        yield from self.ask(FETCH, 2, self.fetch_body(0, 2))
        yield from self.ask(ACKNOWLEDGE, 2, self.acknowledge_body(LAST, 2, everything=True))

    def ask(self, key, version, body):
        answer = yield key, version, body
        if not isinstance(answer, dict) or answer["ErrorCode"]:
            return
        self.epoch = 0 if body["ShareSessionEpoch"] == LAST else body["ShareSessionEpoch"] + 1
        if body["ShareSessionEpoch"] == LAST:
            self.held = []
        for partition in (one for topic in answer["Responses"] for one in topic["Partitions"]):
            records = [one for _, inner in batches(bytes.fromhex(partition.get("Records") or "")) for one in inner]
            self.sent |= {offset for offset, kind, *_ in records if kind != "marker"}
            for records in partition.get("AcquiredRecords", ()):
                self.held.append((records["FirstOffset"], records["LastOffset"]))

    def fetch_body(self, epoch=None, version=1, wait=SHORT):
        body = {
            "GroupId": self.group, "MemberId": self.member, "ShareSessionEpoch": self.epoch if epoch is None else epoch,
            "MaxWaitMs": wait, "MinBytes": 1, "MaxRecords": self.random.choice([1, 2, 500]), "BatchSize": self.random.choice([1, 2, 500]),
        }  # fmt: skip
        acknowledged = self.batches((ACCEPT, REJECT, GAP)) if body["ShareSessionEpoch"] != 0 and self.random.random() < 0.4 else []
        body["Topics"] = self.topics(acknowledged)
        if version == 2:
            body["ShareAcquireMode"] = self.random.choice([0, 0, 1])
            body["IsRenewAck"] = False
        return body

    def acknowledge_body(self, epoch, version=1, everything=False):
        kinds = (ACCEPT, RELEASE, RELEASE, REJECT) + ((RENEW,) if version == 2 else ())
        batches = [] if everything else self.batches(kinds)
        body = {"GroupId": self.group, "MemberId": self.member, "ShareSessionEpoch": epoch, "Topics": self.topics(batches)}
        if version == 2:
            body["IsRenewAck"] = any(RENEW in batch["AcknowledgeTypes"] for batch in batches)
        return body

    def topics(self, batches):
        return [{"TopicId": TopicId(self.topic), "Partitions": [{"PartitionIndex": 0, "AcknowledgementBatches": batches}]}]

    def batches(self, kinds):
        """Returns acknowledgements for an acquired range with its gaps, sometimes for another range or in an invalid
        form.
        """
        if not self.held or self.random.random() < 0.15:
            first = self.random.choice([0, 3, 100])
            return [{"FirstOffset": first, "LastOffset": first + self.random.choice(self.unheld), "AcknowledgeTypes": [self.random.choice(kinds)]}]
        first, last = self.held.pop(self.random.randrange(len(self.held)))
        if last > first and self.random.random() < 0.3:
            self.held.append((first + 1, last))
            last = first
        one = self.random.choice(kinds) if self.random.random() < 0.5 else None
        types = [one or self.random.choice(kinds) if offset in self.sent else GAP for offset in range(first, last + 1)]
        if len(set(types)) == 1 and self.random.random() < 0.9:
            types = types[:1]
        if self.random.random() < 0.1:
            types += [self.random.choice([ACCEPT, 9, -1])]
        return [{"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": types}]


def offsets():
    """Yields requests for the offsets of the group."""
    for topics in (None, [], [{"TopicName": TOPIC, "Partitions": [0]}], [{"TopicName": "nope", "Partitions": [0]}]):
        yield {"Groups": [{"GroupId": GROUP, "Topics": topics}]}


def more_records():
    """Yields Produce requests with batches of several sizes, so that acquisitions may split them."""
    for count in (1, 2, 5, 3):
        records = batch([b"s%d" % at for at in range(count)], 1_700_000_000_000)
        yield {"Acks": -1, "TimeoutMs": 30_000, "TopicData": [{"Name": TOPIC, "PartitionData": [{"Index": 0, "Records": records}]}]}
