"""Offsets of one group that are committed directly and in transactions at the same time, and the results for readers,
with random steps.
"""

import random

from requests import Own, TopicId

COMMIT, FETCH, INIT, ADD_OFFSETS, END, TXN_COMMIT, DELETE, DELETE_GROUPS, LIST, DESCRIBE = 8, 9, 22, 25, 26, 28, 47, 42, 16, 15
CONCURRENT_TRANSACTIONS = 51
GROUP = "commits"
PARTITIONS = [("alpha", 0), ("alpha", 1), ("beta", 0)]


def committed(chance, by_id=False):
    """Returns random partitions with offsets, grouped by topic."""
    topics = {}
    for topic, partition in chance.sample(PARTITIONS, chance.choice([1, 1, 2, 3])):
        offset = {"PartitionIndex": partition, "CommittedOffset": chance.randrange(100), "CommittedMetadata": chance.choice(["", "m"])}
        topics.setdefault(topic, []).append(offset)
    return [{**({"TopicId": TopicId(topic)} if by_id else {"Name": topic}), "Partitions": partitions} for topic, partitions in topics.items()]


def consumer(seed, count):
    """Commits without a member, fetches offsets, and sometimes deletes them."""
    chance = random.Random(f"{seed} commits")
    for _ in range(count):
        kind = chance.choice(["commit"] * 3 + ["fetch"] * 6 + ["delete", "delete group", "list", "describe"])
        if kind == "commit":
            version = chance.choice(range(2, 11))
            yield COMMIT, version, {"GroupId": GROUP, "GenerationIdOrMemberEpoch": -1, "MemberId": "", "Topics": committed(chance, version == 10)}
        elif kind == "fetch":
            yield fetch(chance)
        elif kind == "delete":
            topic, partition = chance.choice(PARTITIONS)
            yield DELETE, 0, {"GroupId": GROUP, "Topics": [{"Name": topic, "Partitions": [{"PartitionIndex": partition}]}]}
        elif kind == "delete group":
            yield DELETE_GROUPS, chance.choice(range(3)), {"GroupsNames": [GROUP]}
        elif kind == "list":
            yield LIST, chance.choice(range(6)), {"StatesFilter": chance.choice([[], ["Empty"]]), "TypesFilter": []}
        else:
            yield DESCRIBE, chance.choice(range(7)), {"Groups": [GROUP], "IncludeAuthorizedOperations": False}


def fetch(chance):
    """Returns an OffsetFetch request for all offsets or for some partitions, sometimes with RequireStable."""
    version, stable = chance.choice(range(2, 11)), chance.random() < 0.5
    names = None
    if chance.random() < 0.6:
        names = [{"TopicId": TopicId("alpha")} if version == 10 else {"Name": "alpha"}, {"TopicId": TopicId("beta")} if version == 10 else {"Name": "beta"}]
        names = [{**name, "PartitionIndexes": indexes} for name, indexes in zip(names, ([0, 1, 7], [0]))]
    if version >= 8:
        return FETCH, version, {"Groups": [{"GroupId": GROUP, "MemberId": None, "MemberEpoch": -1, "Topics": names}], "RequireStable": stable}
    return FETCH, version, {"GroupId": GROUP, "Topics": names, "RequireStable": stable}


def producer(seed, name, count):
    """Commits offsets in transactions that are committed, aborted or abandoned."""
    chance = random.Random(f"{seed} commits of {name}")
    id = f"commits-{name}"
    who = {"TransactionalId": id, "ProducerId": Own(lambda told: told["ProducerId"]), "ProducerEpoch": Own(lambda told: told["ProducerEpoch"])}
    yield from begin(id)
    for _ in range(count):
        yield ADD_OFFSETS, 3, {**who, "GroupId": GROUP}
        for _ in range(chance.choice([0, 1, 2])):
            member = {"GenerationId": -1, "MemberId": "", "GroupInstanceId": None}
            yield TXN_COMMIT, chance.choice(range(5)), {**who, "GroupId": GROUP, **member, "Topics": committed(chance)}
        if chance.random() < 0.2:
            yield from begin(id)
        else:
            yield END, 4, {**who, "Committed": chance.random() < 0.6}
    yield from begin(id)


def begin(id):
    """Initializes the producer. Retries while its open transaction is being aborted."""
    answer = None
    while answer is None or (isinstance(answer, dict) and answer["ErrorCode"] == CONCURRENT_TRANSACTIONS):
        answer = yield INIT, 4, {"TransactionalId": id, "TransactionTimeoutMs": 60_000, "ProducerId": -1, "ProducerEpoch": -1}
