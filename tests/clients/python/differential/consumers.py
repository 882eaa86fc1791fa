"""Members of a consumer group (KIP-848) from their first to their last heartbeat, with random steps: they join, revoke
partitions, commit, and use wrong epochs.

Their requests depend on Kafka's previous responses, which equal Millstream's if nothing differs.
"""

import random

import resources
from requests import TopicId

HEARTBEAT, DESCRIBE, COMMIT, FETCH = 68, 69, 8, 9
GROUPS = GROUP, RANGED = "joining", "ranged"
# Member ids are chosen by the client and compared (compare.py). The last member is also static. Two members share each
# topic, which has one partition, because the assignment of several partitions to more members is not defined. Only the
# range assignor is deterministic, since it sorts by names and ids.
MEMBERS = {"member-a": ["beta"], "member-b": ["beta"], "member-c": ["gamma"], "member-i": ["gamma"]}
RANGED_MEMBERS = {"member-f": ["alpha"], "member-g": ["alpha", "beta"], "member-i": ["alpha"]}
JOIN, LEAVE, STATIC_LEAVE = 0, -1, -2
# UNRELEASED_INSTANCE_ID: the same member id still holds this group instance id.
UNRELEASED = 111


def options(group):
    """Makes the coordinator compute each assignment in the heartbeat that requires it."""
    return resources.alter(resources.GROUP, group, {"consumer.assignment.interval.ms": "0"})


def still_there(group, member, epoch, instance=None):
    """Returns a heartbeat without changes."""
    return {
        "GroupId": group, "MemberId": member, "MemberEpoch": epoch, "InstanceId": instance, "RackId": None, "RebalanceTimeoutMs": -1,
        "SubscribedTopicNames": None, "SubscribedTopicRegex": None, "ServerAssignor": None, "TopicPartitions": None,
    }  # fmt: skip


class Member:
    """State of a member."""

    def __init__(self, name, reads):
        self.name, self.reads, self.epoch, self.topics = name, reads, JOIN, []
        self.instance = "static" if name == "member-i" else None
        # Assigned partitions by topic id.
        self.owned = []


class Session:
    """A consumer group with all its members."""

    rebalance_ms = 60_000

    def __init__(self, seed, names, group=GROUP):
        """`names` maps Kafka's topic ids to names."""
        self.random = random.Random(f"{seed} consumers {group}")
        self.group, self.names = group, names
        self.members = [Member(name, reads) for name, reads in (RANGED_MEMBERS if group == RANGED else MEMBERS).items()]

    def steps(self, count):
        """Yields `count` requests and then ends the group. Receives Kafka's response to each."""
        for _ in range(count):
            member = self.random.choice(self.members)
            act = self.join if member.epoch <= JOIN else self.random.choice([self.beat] * 6 + [self.commit, self.fetch, self.describe])
            yield from act(member)
        # All members complete their rebalances and then leave.
        for member in self.members * 4:
            yield from self.heartbeat(member, self.body(member, owned=True) if member.epoch > JOIN else self.joining(member))
        yield from self.describe()
        for member in self.members:
            yield from self.heartbeat(member, self.body(member, LEAVE))
            yield from self.describe()

    def body(self, member, epoch=None, owned=False):
        body = still_there(self.group, member.name, member.epoch if epoch is None else epoch, member.instance)
        if owned:
            body["TopicPartitions"] = member.owned
        return body

    def joining(self, member):
        member.topics = self.subscription(member)
        assignor = "range" if self.group == RANGED else None
        return {**self.body(member, JOIN), "ServerAssignor": assignor, "RebalanceTimeoutMs": self.rebalance_ms, "SubscribedTopicNames": member.topics, "TopicPartitions": []}

    def subscription(self, member):
        return self.random.choice([member.reads, member.reads, [*member.reads, "nope"], ["nope"]])

    def join(self, member):
        yield from self.heartbeat(member, self.joining(member))

    def beat(self, member):
        """Sends a heartbeat, usually a valid one."""
        kind = self.random.choice(["silent", "silent", "owns", "owns", "owns", "subscribes", "stale", "leaves", "rejoins"])
        if kind == "subscribes":
            member.topics = self.subscription(member)
            body = {**self.body(member, owned=True), "SubscribedTopicNames": member.topics}
        elif kind == "stale":
            owned = self.random.random() < 0.5
            body = self.body(member, max(member.epoch + self.random.choice([-1, -1, 1]), 1), owned)
        elif kind == "leaves":
            body = self.body(member, STATIC_LEAVE if member.instance and self.random.random() < 0.7 else LEAVE)
        elif kind == "rejoins":
            body = self.joining(member)
        else:
            body = self.body(member, owned=kind == "owns")
        yield from self.heartbeat(member, body)

    def heartbeat(self, member, body):
        answer = yield HEARTBEAT, self.random.choice([0, 1]), self.by_name(body)
        if not isinstance(answer, dict) or answer["ErrorCode"] == UNRELEASED:
            return
        if answer["ErrorCode"] or answer["MemberEpoch"] <= JOIN:
            member.epoch, member.owned = JOIN, []
            return
        member.epoch = answer["MemberEpoch"]
        if answer["Assignment"]:
            member.owned = answer["Assignment"]["TopicPartitions"]

    def by_name(self, body):
        """Replaces topic ids by names, since each broker has its own ids."""
        owned = body["TopicPartitions"]
        if not owned:
            return body
        return {**body, "TopicPartitions": [{**one, "TopicId": TopicId(self.names[one["TopicId"]])} for one in owned]}

    def epoch_of(self, member):
        return member.epoch + self.random.choice([0, 0, 0, -1, 1])

    def commit(self, member):
        partitions = [{"PartitionIndex": index, "CommittedOffset": 1, "CommittedMetadata": ""} for index in (0, 1)]
        yield COMMIT, 9, {
            "GroupId": self.group, "GenerationIdOrMemberEpoch": self.epoch_of(member), "MemberId": member.name, "GroupInstanceId": member.instance,
            "Topics": [{"Name": member.reads[0], "Partitions": partitions}],
        }  # fmt: skip

    def fetch(self, member):
        group = {"GroupId": self.group, "MemberId": member.name, "MemberEpoch": self.epoch_of(member), "Topics": None}
        yield FETCH, 9, {"Groups": [group], "RequireStable": False}

    def describe(self, _=None):
        yield DESCRIBE, self.random.choice([0, 1]), {"GroupIds": [self.group], "IncludeAuthorizedOperations": False}
