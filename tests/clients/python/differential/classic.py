"""A member of a classic consumer group from its first join until it leaves, once for each version of JoinGroup, with
random steps: it joins, syncs, commits, uses an outdated generation and joins again.

Each broker assigns its own member id (requests.Own).
"""

import random
import struct

from requests import Own

JOIN, SYNC, HEARTBEAT, LEAVE, DESCRIBE, LIST, COMMIT, DELETE = 11, 14, 12, 13, 15, 16, 8, 42
JOINS = range(10)
MEMBER_ID_REQUIRED = 79
MEMBER = Own(lambda told: told["MemberId"])


def subscription(*topics):
    """Encodes a subscription like a consumer, in version 0."""
    names = b"".join(struct.pack(">h", len(topic)) + topic.encode() for topic in topics)
    return struct.pack(">hi", 0, len(topics)) + names + struct.pack(">i", -1)


class Session:
    """A member that is alone in its group."""

    session_ms = 30_000

    def __init__(self, seed, version):
        self.random = random.Random(f"{seed} classic {version}")
        self.version, self.group = version, f"classic-{version}"
        self.instance = "static" if version >= 5 and self.random.random() < 0.3 else None
        self.generation = -1

    def steps(self, count):
        """Joins, performs `count` actions, and leaves. Receives Kafka's response to each step."""
        yield from self.join("")
        yield from self.sync()
        for _ in range(count):
            yield from self.random.choice([self.beat, self.beat, self.sync, self.commit, self.describe, self.rejoin])()
        yield from self.leave()
        yield from self.describe()
        yield DELETE, self.random.choice([0, 1, 2]), {"GroupsNames": [self.group]}

    def join(self, member):
        protocols = [{"Name": name, "Metadata": subscription("alpha", "beta")} for name in ("range", "roundrobin")]
        body = {
            "GroupId": self.group, "SessionTimeoutMs": self.session_ms, "RebalanceTimeoutMs": 30_000, "MemberId": member, "GroupInstanceId": self.instance,
            "ProtocolType": "consumer", "Protocols": protocols, "Reason": "it is so",
        }  # fmt: skip
        answer = yield JOIN, self.version, body
        if isinstance(answer, dict) and answer["ErrorCode"] == MEMBER_ID_REQUIRED:
            answer = yield JOIN, self.version, {**body, "MemberId": MEMBER}
        if isinstance(answer, dict) and not answer["ErrorCode"]:
            self.generation = answer["GenerationId"]

    def rejoin(self):
        yield from self.join(MEMBER)
        if self.random.random() < 0.8:
            yield from self.sync()

    def who(self):
        """Returns the identity of the member, sometimes with another generation or member id."""
        return {
            "GroupId": self.group, "GenerationId": self.generation + self.random.choice([0] * 6 + [-1, 1]),
            "MemberId": self.random.choice([MEMBER] * 8 + ["unknown-member", ""]), "GroupInstanceId": self.instance,
        }  # fmt: skip

    def sync(self):
        assignments = [{"MemberId": MEMBER, "Assignment": b"assigned"}]
        protocol = self.random.choice(["range", "range", "range", None, "roundrobin"])
        yield SYNC, self.random.choice(range(6)), {**self.who(), "ProtocolType": "consumer", "ProtocolName": protocol, "Assignments": assignments}

    def beat(self):
        yield HEARTBEAT, self.random.choice(range(5)), self.who()

    def commit(self):
        who = self.who()
        who["GenerationIdOrMemberEpoch"] = who.pop("GenerationId")
        partitions = [{"PartitionIndex": index, "CommittedOffset": 1, "CommittedMetadata": ""} for index in (0, 7)]
        yield COMMIT, self.random.choice(range(2, 10)), {**who, "Topics": [{"Name": "alpha", "Partitions": partitions}]}

    def describe(self):
        yield DESCRIBE, self.random.choice(range(7)), {"Groups": [self.group], "IncludeAuthorizedOperations": False}
        yield LIST, 5, {"StatesFilter": [], "TypesFilter": ["classic"]}

    def leave(self):
        members = [{"MemberId": MEMBER, "GroupInstanceId": self.instance, "Reason": None}]
        yield LEAVE, self.random.choice(range(6)), {"GroupId": self.group, "MemberId": MEMBER, "Members": members}
