"""Members of a share group that join, leave and change their subscriptions, with random steps. Their topics may be
deleted.
"""

import random

import resources
from changes import LIST
from consumers import JOIN, LEAVE
from prepare import join_sharing
from shares import DESCRIBE, OFFSETS, heartbeat

GROUP = "mustering"
MEMBERS = ["member-x", "member-y", "member-z"]
# Each topic has one partition, which all members share, because the assignment of several partitions is not defined. It
# is also not defined when all members subscribe to the same topics. A member with several topics therefore also
# subscribes to one with its own name.
TOPICS, MADE = ["beta", "gamma"], [f"mustered-{at}" for at in range(4)]
# Label that docs/reference/kafka-compatibility.md uses for a member that missed the last response.
BEFORE = "(with the epoch before) "


class Session:
    """A share group with all its members."""

    def __init__(self, seed, pair):
        self.random, self.pair = random.Random(f"{seed} sharers"), pair
        self.epochs, self.made = dict.fromkeys(MEMBERS, JOIN), list(MADE)

    def steps(self, count):
        """Yields `count` steps, and receives Kafka's response to each."""
        # The coordinator computes each assignment in the heartbeat that requires it.
        yield resources.alter(resources.GROUP, GROUP, {"share.assignment.interval.ms": "0"})
        yield resources.create(*MADE, *MEMBERS)
        # A Kafka broker assigns a topic some time after the first subscription. The topics are initialized one by one,
        # so that both brokers store the same number of batches.
        for topic in [*TOPICS, *MADE, *MEMBERS]:
            join_sharing(self.pair, GROUP, topic)
            yield heartbeat(LEAVE, group=GROUP)
        for _ in range(count):
            yield from self.random.choice([self.beat] * 12 + [self.delete] * (len(self.made) > 1) + [self.describe] * 2 + [self.list, self.offsets])()
        for member in MEMBERS:
            yield from self.heartbeat(member, LEAVE)
            yield from self.describe()
        yield resources.delete(*self.made, *MEMBERS)

    def beat(self):
        """Sends a heartbeat, usually a valid one."""
        member = self.random.choice(MEMBERS)
        epoch, topics = self.epochs[member], None
        kind = self.random.choice(["silent"] * 5 + ["subscribes", "stale", "leaves", "rejoins"])
        if kind == "stale":
            epoch = max(epoch + self.random.choice([-1, -1, 1]), 1)
        elif kind == "leaves":
            epoch = LEAVE
        elif kind == "rejoins":
            epoch = JOIN
        if epoch == JOIN or kind == "subscribes":
            topics = self.random.sample([*TOPICS, *MADE, "nope"], self.random.choice([1, 2, 3]))
            topics += [member] if len(topics) > 1 else []
        yield from self.heartbeat(member, epoch, topics, BEFORE if epoch == self.epochs[member] - 1 else "")

    def heartbeat(self, member, epoch, topics=None, situation=""):
        answer = yield *heartbeat(epoch, member, GROUP, topics), situation
        if isinstance(answer, dict):
            self.epochs[member] = JOIN if answer["ErrorCode"] else max(answer["MemberEpoch"], JOIN)

    def delete(self):
        yield resources.delete(self.made.pop())

    def describe(self):
        yield DESCRIBE, 1, {"GroupIds": [GROUP], "IncludeAuthorizedOperations": False}

    def list(self):
        yield LIST, 5, {"StatesFilter": [], "TypesFilter": []}

    def offsets(self):
        yield OFFSETS, self.random.choice([0, 1]), {"Groups": [{"GroupId": GROUP, "Topics": None}]}
