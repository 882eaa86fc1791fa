"""Groups with members of both protocols, with random steps. They are converted to the consumer protocol by the first
heartbeat of a new member, and back when the last such member has left (KIP-848). Meanwhile a classic member
continues, or is replaced by a new member with its group instance id.

The classic member reads its partitions from its assignment and reports them when it joins again, like consumers with
a cooperative assignor.
"""

import struct

from classic import COMMIT
from consumers import still_there
from crowds import PATIENCE_MS, Crowd, Member, classic, fetch, in_transaction, offset
from requests import TopicId

GROUPS = MIXED, REPLACED, RETURNED = "mixed", "replaced", "returned"
HEARTBEAT, DESCRIBE, SYNC = 68, 69, 14
JOINING, LEAVING, LEAVING_FOR_NOW = 0, -1, -2


def text(reader, content):
    (length,) = struct.unpack_from(">h", content, reader)
    return content[reader + 2 : reader + 2 + length].decode(), reader + 2 + length


def assigned(content):
    """Decodes an assignment into partitions by topic."""
    owned, at = {}, 6
    for _ in range(struct.unpack_from(">i", content, 2)[0] if content else 0):
        topic, at = text(at, content)
        (count,) = struct.unpack_from(">i", content, at)
        owned[topic] = struct.unpack_from(f">{count}i", content, at + 4)
        at += 4 + 4 * count
    return owned


def array(items):
    return struct.pack(">i", len(items)) + b"".join(items)


def string(value):
    return struct.pack(">h", len(value)) + value.encode()


class Classic(Member):
    """A classic member that owns its partitions while it joins again. It is the only one that reads "alpha"."""

    def __init__(self, name, pair, instance=None):
        super().__init__(name, pair, instance)
        self.owned = {}

    def learn(self, key, answer):
        super().learn(key, answer)
        if key == SYNC and not answer["ErrorCode"]:
            self.owned = assigned(bytes.fromhex(answer["Assignment"]))
        if not self.is_in:
            self.owned = {}

    def subscription(self, crowd):
        """Encodes a subscription of version 3: topics, no user data, owned partitions with their generation, no rack.
        """
        topics = array([string(topic) for topic in crowd.random.choice([["alpha"], ["alpha"], ["alpha", "nope"], ["nope"]])])
        owned = array([string(topic) + array([struct.pack(">i", one) for one in partitions]) for topic, partitions in self.owned.items()])
        return struct.pack(">h", 3) + topics + struct.pack(">i", -1) + owned + struct.pack(">i", self.generation) + struct.pack(">h", -1)

    def sync(self, crowd):
        """Sends a SyncGroup request. A member that is alone with its protocol assigns all partitions to itself."""
        key, version, body = super().sync(crowd)
        partitions = string("alpha") + array([struct.pack(">i", at) for at in range(3)])
        everything = struct.pack(">h", 3) + array([partitions]) + struct.pack(">i", -1)
        return key, version, {**body, "Assignments": [{**one, "Assignment": everything} for one in body["Assignments"][:1]]}


class Modern(Member):
    """A member of the consumer protocol, which chooses its own id. It is the only one that reads its topic, which has
    one partition.
    """

    def __init__(self, name, pair, topic, instance=None):
        super().__init__(name, pair, instance)
        self.topic, self.epoch, self.owned = topic, JOINING, []

    def acts(self, crowd):
        if self.epoch <= JOINING:
            return [self.join]
        return [self.beat] * 8 + [self.describe_group, self.describe, self.leave, self.commit, self.fetch, self.commit_in_transaction]

    def learn(self, key, answer):
        if key != HEARTBEAT:
            return
        self.is_in = not answer["ErrorCode"] and answer["MemberEpoch"] > JOINING
        self.was_given |= self.is_in
        self.epoch = answer["MemberEpoch"] if self.is_in else JOINING
        if not self.is_in:
            self.owned = []
        elif answer["Assignment"]:
            self.owned = answer["Assignment"]["TopicPartitions"]

    def body(self, crowd, epoch, **said):
        return HEARTBEAT, 1, {**still_there(crowd.group, self.name, epoch, self.instance), **said}

    def join(self, crowd):
        return self.body(crowd, JOINING, RebalanceTimeoutMs=PATIENCE_MS, SubscribedTopicNames=[self.topic], TopicPartitions=[])

    def beat(self, crowd):
        """Sends a heartbeat, sometimes with the owned partitions."""
        owned = [{**one, "TopicId": TopicId(self.topic)} for one in self.owned]
        return self.body(crowd, self.epoch, **crowd.random.choice([{}, {"TopicPartitions": owned}]))

    def commit(self, crowd):
        epoch = crowd.random.choice([self.epoch] * 4 + [self.epoch - 1, self.epoch + 1, -1])
        who = {"GroupId": crowd.group, "GenerationIdOrMemberEpoch": epoch, "MemberId": self.name, "GroupInstanceId": self.instance}
        return COMMIT, 9, {**who, "Topics": offset(4)}

    def commit_in_transaction(self, crowd):
        epoch = crowd.random.choice([self.epoch] * 4 + [self.epoch - 1, -1])
        return in_transaction(crowd, {"GroupId": crowd.group, "GenerationId": epoch, "MemberId": self.name, "GroupInstanceId": self.instance})

    def fetch(self, crowd):
        return fetch(crowd, self.name, self.epoch)

    def leave(self, crowd):
        return self.body(crowd, crowd.random.choice([LEAVING, LEAVING_FOR_NOW]) if self.instance else LEAVING)

    def go(self, crowd):
        return self.body(crowd, LEAVING)

    def describe_group(self, crowd):
        return DESCRIBE, 1, {"GroupIds": [crowd.group], "IncludeAuthorizedOperations": False}


def mixed(seed, pair):
    """Returns a group with one classic member and two of the consumer protocol."""
    return Crowd(seed, pair, MIXED, [Classic("member-classic", pair), Modern("member-d", pair, "beta"), Modern("member-e", pair, "gamma")])


def replaced(seed, pair):
    """Returns a group of three members, two of which share a group instance id."""
    members = [Classic("member-classic", pair, "held"), Modern("member-d", pair, "beta", "held"), Modern("member-e", pair, "gamma")]
    return Crowd(seed, pair, REPLACED, members)


def returned(seed, pair):
    """Returns a group with one classic member and two members that share a group instance id. These two determine the
    group's protocol."""
    members = [Classic("member-classic", pair), Classic("member-held", pair, "held"), Modern("member-f", pair, "beta", "held")]
    return Crowd(seed, pair, RETURNED, members)


CROWDS = classic, mixed, replaced, returned
