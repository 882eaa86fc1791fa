"""Sends valid requests of every version to coordinators before any client has looked them up. The first lookup creates
their topics.
"""

GROUP, MEMBER, TRANSACTION, TOPIC, TOPIC_ID = "unsought", "m", "unsought", "t", "00000000-0000-0000-0000-000000000001"
PRODUCER = {"TransactionalId": TRANSACTION, "ProducerId": 1, "ProducerEpoch": 0}
STATE = {"Partition": 0, "StateEpoch": 0, "LeaderEpoch": 0, "StartOffset": 0}
STATES = {"GroupId": GROUP, "Topics": [{"TopicId": TOPIC_ID, "Partitions": [STATE]}]}
JOINS = {"MemberId": MEMBER, "MemberEpoch": 0, "SubscribedTopicNames": [TOPIC]}
# Bodies by API key. Fields that a version does not have are not sent.
BODIES = {
    9: {"GroupId": GROUP, "Topics": [{"Name": TOPIC, "PartitionIndexes": [0]}], "Groups": [{"GroupId": GROUP, "MemberEpoch": -1, "Topics": None}]},
    11: {"GroupId": GROUP, "SessionTimeoutMs": 30_000, "RebalanceTimeoutMs": 30_000, "ProtocolType": "consumer", "Protocols": [{"Name": "range"}]},
    12: {"GroupId": GROUP, "GenerationId": 1, "MemberId": MEMBER},
    13: {"GroupId": GROUP, "MemberId": MEMBER, "Members": [{"MemberId": MEMBER}]},
    14: {"GroupId": GROUP, "GenerationId": 1, "MemberId": MEMBER, "ProtocolType": "consumer", "ProtocolName": "range"},
    15: {"Groups": [GROUP]},
    16: {},
    22: {"TransactionalId": TRANSACTION, "TransactionTimeoutMs": 60_000, "ProducerId": -1, "ProducerEpoch": -1},
    25: {**PRODUCER, "GroupId": GROUP},
    26: {**PRODUCER, "Committed": True},
    42: {"GroupsNames": [GROUP]},
    47: {"GroupId": GROUP, "Topics": [{"Name": TOPIC, "Partitions": [{"PartitionIndex": 0}]}]},
    65: {"TransactionalIds": [TRANSACTION]},
    66: {"DurationFilter": -1},
    68: {"GroupId": GROUP, **JOINS, "RebalanceTimeoutMs": 60_000, "TopicPartitions": []},
    69: {"GroupIds": [GROUP]},
    76: {"GroupId": GROUP, **JOINS},
    77: {"GroupIds": [GROUP]},
    83: STATES,
    84: STATES,
    86: STATES,
    87: STATES,
    90: {"Groups": [{"GroupId": GROUP, "Topics": None}]},
    91: {"GroupId": GROUP, "Topics": [{"TopicName": TOPIC, "Partitions": [STATE | {"PartitionIndex": 0}]}]},
    92: {"GroupId": GROUP, "Topics": [{"TopicName": TOPIC}]},
}


def steps(apis):
    """`apis` contains the versions that a broker serves, by API key."""
    for key, body in BODIES.items():
        low, high = apis[key]
        for version in range(low, high + 1):
            yield key, version, body
