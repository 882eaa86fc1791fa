"""Groups whose topics are created, extended and deleted, with random steps: assignments in the consumer protocol, and
committed offsets.
"""

import random

from commits import DELETE_GROUPS
from consumers import COMMIT, DESCRIBE, FETCH, HEARTBEAT, JOIN, LEAVE, still_there
from requests import TopicId
from resources import create, delete

GROW, LIST = 37, 16
WATCHING = "watching"
TOPICS = "watched-0", "watched-1"


class Session:
    """The only member of the group, which also changes its topics."""

    def __init__(self, seed, pair):
        self.random, self.pair = random.Random(f"{seed} changes"), pair
        self.epoch, self.owned = JOIN, []
        # Number of partitions by topic.
        self.topics = {}

    def steps(self, count):
        """Yields `count` steps, and receives Kafka's response to each."""
        for _ in range(count):
            acts = [self.change] * 2 + [self.beat] * 6 + [self.commit] * 2 + [self.fetch] * 2 + [self.describe, self.list]
            yield from self.random.choice(acts)()
        yield from self.beat(LEAVE)
        yield DELETE_GROUPS, 2, {"GroupsNames": [WATCHING]}
        for topic in list(self.topics):
            yield from self.delete(topic)

    def change(self):
        topic = self.random.choice(TOPICS)
        if topic not in self.topics:
            self.topics[topic] = self.random.choice([1, 2])
            yield create(topic, partitions=self.topics[topic])
        elif self.random.random() < 0.5:
            self.topics[topic] += 1
            yield GROW, 3, {"Topics": [{"Name": topic, "Count": self.topics[topic], "Assignments": None}], "TimeoutMs": 30_000, "ValidateOnly": False}
        else:
            yield from self.delete(topic)

    def delete(self, topic):
        del self.topics[topic]
        yield delete(topic)

    def beat(self, epoch=None):
        """Sends a heartbeat, sometimes with the owned partitions."""
        body = still_there(WATCHING, "member-w", self.epoch if epoch is None else epoch)
        if epoch is None and self.epoch == JOIN:
            body |= {"RebalanceTimeoutMs": 60_000, "SubscribedTopicNames": list(TOPICS), "TopicPartitions": []}
        elif self.random.random() < 0.7:
            body["TopicPartitions"] = self.owned
        answer = yield HEARTBEAT, 1, body
        if not isinstance(answer, dict) or answer["ErrorCode"] or answer["MemberEpoch"] <= JOIN:
            self.epoch, self.owned = JOIN, []
            return
        self.epoch = answer["MemberEpoch"]
        if answer["Assignment"]:
            names = {id: name for name, id in self.pair.ids[1].items()}
            self.owned = [{**one, "TopicId": TopicId(names[one["TopicId"]])} for one in answer["Assignment"]["TopicPartitions"]]

    def commit(self):
        """Commits offsets as the member, or without a member."""
        epoch, member = self.random.choice([(self.epoch, "member-w"), (-1, "")])
        partitions = [{"PartitionIndex": index, "CommittedOffset": 1, "CommittedMetadata": ""} for index in (0, 1)]
        topics = [{"Name": topic, "Partitions": partitions} for topic in TOPICS]
        yield COMMIT, 9, {"GroupId": WATCHING, "GenerationIdOrMemberEpoch": epoch, "MemberId": member, "GroupInstanceId": None, "Topics": topics}

    def fetch(self):
        yield FETCH, 8, {"Groups": [{"GroupId": WATCHING, "Topics": None}], "RequireStable": False}

    def describe(self):
        yield DESCRIBE, 1, {"GroupIds": [WATCHING], "IncludeAuthorizedOperations": False}

    def list(self):
        yield LIST, 5, {"StatesFilter": [], "TypesFilter": []}
