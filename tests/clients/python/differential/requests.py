"""Creates random requests. Each field gets a boundary value, or a value that has a meaning in the prepared state of the
brokers.
"""

import random

from batch import batch
from wire import within

TOPICS = ["alpha", "beta", "gamma"]
NAMES = TOPICS * 3 + ["nope", "", "bad name", "a" * 250, ".", "__consumer_offsets"]
UNKNOWN_ID = "11111111-1111-1111-1111-111111111111"
NO_ID = "00000000-0000-0000-0000-000000000000"
PARTITIONS = [0, 0, 0, 1, 2, 3, -1, 2**31 - 1]
OFFSETS = [0, 1, 2, 5, 100, -1, -2, 2**63 - 1, -(2**63)]
EPOCHS = [-1, -1, -1, 0, 1, 7]
TIMES = [-1, -2, -3, -4, -5, -6, -7, -100, 0, 1_700_000_000_000, 1_700_000_000_015, 2**63 - 1, -(2**63)]
EDGES = {
    "bool": [False, True],
    "int8": [0, 1, 2, 3, -1, 127, -128],
    "int16": [0, 1, -1, 32767, -32768],
    "uint16": [0, 1, 65535],
    "int32": [0, 1, -1, 1000, 2**31 - 1, -(2**31)],
    "uint32": [0, 1, 2**32 - 1],
    "int64": [0, 1, -1, 1000, 2**63 - 1, -(2**63)],
    "float64": [0.0, 1.0, -1.0, 0.5, 1000.0, 1e300],
    "string": ["", "x", "name with spaces", "\u00e9\u4e2d", "a" * 300],
    "bytes": [b"", b"x", b"\0" * 100],
    "uuid": [NO_ID, UNKNOWN_ID],
}
CONFIGS = ["retention.ms", "segment.ms", "cleanup.policy", "max.message.bytes", "nope", "", "compression.type", "min.insync.replicas", "consumer.session.timeout.ms", "share.assignment.interval.ms"]
# Broker options that provide the defaults of the topic and group options. Kafka accepts every name for an unknown
# broker option. The document explains why Millstream does not.
OF_BROKERS = {
    "retention.ms": "log.retention.ms", "segment.ms": "log.roll.ms", "cleanup.policy": "log.cleanup.policy", "max.message.bytes": "message.max.bytes",
    "nope": "log.retention.bytes", "": "log.flush.interval.messages", "consumer.session.timeout.ms": "group.consumer.session.timeout.ms",
    "share.assignment.interval.ms": "log.index.interval.bytes",
}  # fmt: skip
# Options of a single broker. One of them cannot be set for all brokers. Kafka accepts every value for all brokers if
# one broker has its own.
OF_ONE_BROKER = OF_BROKERS | {"": "listener.name.auth.max.connections"}
VALUES = ["100000", "2000", "-1", "", "delete", "compact", "1.5", "gzip", "x", "99999999999999999999"]
RESOURCES = [2, 2, 2, 4, 4, 8, 16, 32, 32, 0, 1, 99]
BATCHES = [
    batch([b"a"], 1_700_000_000_000),
    batch([b"a", b"b", b"c"], 1_700_000_000_000),
    batch([b"a"], 1_700_000_000_000, wrong_crc=True),
    batch([b"a"], 1_700_000_000_000, magic=1),
    batch([b"a"], 1_700_000_000_000, magic=3),
    batch([], 1_700_000_000_000),
    batch([b"a"], 2**60),
    batch([b"a"], -5),
    batch([b"a"], 1_700_000_000_000, attributes=16),
    batch([b"a"], 1_700_000_000_000, attributes=32),
    batch([b"a"], 1_700_000_000_000, attributes=5),
    batch([b"a"], 1_700_000_000_000, producer=(-1, 0, 0)),
    batch([b"x" * 2_000_000], 1_700_000_000_000),
    batch([b"a"], 1_700_000_000_000)[:-3],
    batch([b"a"], 1_700_000_000_000) * 2,
    b"",
    b"\0" * 61,
]


class TopicId(str):
    """The name of a topic, which is replaced by the id that each broker has assigned."""


class Own:
    """A value that is computed for each broker from its own ids, such as member and producer ids."""

    def __init__(self, make):
        self.make = make

    def __repr__(self):
        return "(as it was told)"


def resolved(value, ids):
    """Returns the body for one broker. `ids` contains its topic ids by name, and other assigned values by field name.
    """
    if isinstance(value, TopicId):
        return ids.get(str(value), UNKNOWN_ID)
    if isinstance(value, Own):
        return value.make(ids)
    if isinstance(value, dict):
        return {key: resolved(inner, ids) for key, inner in value.items()}
    if isinstance(value, list):
        return [resolved(inner, ids) for inner in value]
    return value


# Consumer groups that only exist after a request has created them.
GROUPS = "fresh", "other"
# Possible values by "Field" or "Field@Api". The more specific entry applies.
POOLS = {
    "TopicId": [TopicId(name) for name in TOPICS] * 2 + [NO_ID, UNKNOWN_ID],
    "GroupId": ["g", "g", *GROUPS, "", "g-txn"],
    "TransactionalId": ["tx", "fresh-tx", "", None],
    "TransactionalId@Produce": [None],
    # Except for the first, these ids are not assigned by any broker.
    "ProducerId": [-1, 0, 2**40, 2**62],
    "BrokerId": [1, 0, -1, 7],
    # The only broker of a Kafka cluster must not be unregistered, because it would then stop serving requests.
    "BrokerId@UnregisterBroker": [0, -1, 7],
    "BrokerIds": [1, 1, 1, 2, -1],
    "Replicas": [1, 1, 1, 2, -1],
    "ReplicaId": [-1],
    "Acks": [-1, 1, -1, 1, 2, -2],
    # These are long, because a busy broker would otherwise report a timeout.
    "TimeoutMs": [30_000, 60_000],
    "timeoutMs": [30_000, 60_000],
    "MaxWaitMs": [0, 1, 50],
    "MinBytes": [0, 1, -1],
    # Kafka fills the remaining space with an incomplete batch, so later partitions get less than in Millstream.
    "MaxBytes": [2**31 - 1, 1, 0],
    "PartitionMaxBytes": [1_000_000, 1, 0, -1],
    "SessionId": [0],
    "SessionEpoch": [0, -1, -1],
    "SessionEpoch@Fetch": [-1],
    "CurrentLeaderEpoch": EPOCHS,
    "LeaderEpoch": [-1, 0, 1, 7, -2],
    "CommittedLeaderEpoch": EPOCHS,
    "LastFetchedEpoch": [-1],
    "IsolationLevel": [0, 1, 0, 1, 2],
    "Timestamp": TIMES,
    "FetchOffset": OFFSETS,
    "CommittedOffset": [0, 1, 5, 100],
    "Offset@DeleteRecords": [0, 0, 1, -1, 100, -2],
    "LogStartOffset": [-1, 0],
    "RetentionTimeMs": [-1],
    "CommittedMetadata": [None, "", "m", "x" * 5000],
    "Records": BATCHES,
    "NumPartitions": [1, 2, -1, 0, -2, 3],
    "ReplicationFactor": [1, 1, -1, 0, 2, -2],
    "Count@CreatePartitions": [1, 2, 3, 4, 5, 0, -1],
    "KeyType": [0, 1, 0, 1, 2, 3, -1],
    # No member joins here: Millstream assigns partitions in the first response, Kafka only after another heartbeat.
    "MemberEpoch@ShareGroupHeartbeat": [-1, 0, 1, -2],
    "RackId": [None, "", "r"],
    "GroupId@AlterShareGroupOffsets": ["g", "share", "share", ""],
    "GroupId@DeleteShareGroupOffsets": ["g", "share", "never", ""],
    # Kafka returns an internal error or no response for an empty group name, for several partitions, and for an unknown
    # partition.
    "GroupId@DescribeShareGroupOffsets": ["g", "share", "share", "sharing", "never"],
    "Partitions@DescribeShareGroupOffsets": [0],
    "GroupIds@ShareGroupDescribe": ["g", "share", "sharing", "never", ""],
    # Without a wait, Kafka responds before it has loaded the state of a share partition (docs/reference/kafka-compatibility.md).
    "MaxWaitMs@ShareFetch": [100],
    "GroupId@ShareFetch": ["g", "sharing", "sharing", "never", ""],
    "GroupId@ShareAcknowledge": ["g", "sharing", "sharing", "never", ""],
    **{f"GroupId@{name}ShareGroupState": ["sharing", "share", "g", ""] for name in ("Initialize", "Read", "Write")},
    # The group with a member is excluded: Kafka continues with state that it can no longer store
    # (docs/reference/kafka-compatibility.md).
    "GroupId@DeleteShareGroupState": ["share", "g", ""],
    "GroupId@ReadShareGroupStateSummary": ["sharing", "share", "g", ""],
    "MemberId@ShareFetch": ["c2hhcmVtZW1iZXIwMDAwMQ", "c2hhcmVtZW1iZXIwMDAwMQ", "unknown-member", ""],
    "MemberId@ShareAcknowledge": ["c2hhcmVtZW1iZXIwMDAwMQ", "c2hhcmVtZW1iZXIwMDAwMQ", "unknown-member", ""],
    "ShareSessionEpoch": [0, 0, -1, 1, 2, 7, -2],
    # Kafka returns an internal error for other values.
    "ShareAcquireMode": [0, 1],
    "AcknowledgeTypes": [0, 1, 2, 3, 4, 9, -1],
    "FirstOffset": [0, 1, 3, 5, -1],
    "LastOffset": [0, 1, 3, 5, 6, -1],
    "StateEpoch": [-1, 0, 1, 2],
    "StartOffset": [-1, 0, 1, 5],
    "DeliveryState": [0, 2, 4],
    "DeliveryCount": [0, 1, 5, -1],
    "StartOffset@AlterShareGroupOffsets": [0, 1, 5],
    # After a commit without any accepted offset, Kafka has an empty group and Millstream has none. These requests
    # therefore use their own groups.
    "GroupId@OffsetCommit": ["g", "g", "committed", ""],
    "GroupsNames": ["g", "g", "never", "never-either"],
    "Key@FindCoordinator": ["g", "", "x"],
    "CoordinatorKeys": ["g", "", "x", "g:AAAAAAAAAAAAAAAAAAAAAQ:0", ":AAAAAAAAAAAAAAAAAAAAAQ:0", "g:x:0", "g:AAAAAAAAAAAAAAAAAAAAAQ:x"],
    "ResourceName": TOPICS * 2 + ["nope", "", "bad name", "1", "1", "2"],
    "ResourceName@IncrementalAlterConfigs": ["gamma", "gamma", "nope", "", "bad name", "1", "2", "metrics-1"],
    "ResourceName@AlterConfigs": ["gamma", "gamma", "nope", "", "bad name", "2", "metrics-1"],
    "ResourceType": RESOURCES,
    "ResourceTypes": [2, 4, 8, 16, 32, 1, 99, 0],
    "ConfigurationKeys": CONFIGS,
    "ConfigOperation": [0, 0, 0, 1, 2, 3, 4, -1],
    "Value@IncrementalAlterConfigs": VALUES,
    "Value@AlterConfigs": VALUES,
    "Value@CreateTopics": VALUES,
    "Value@AlterClientQuotas": [1000.0, 5e8, 0.0, -1.0, 1.5, 1e30],
    "Key@AlterClientQuotas": ["producer_byte_rate", "consumer_byte_rate", "request_percentage", "controller_mutation_rate", "connection_creation_rate", "nope", ""],
    "EntityType": ["user", "client-id", "ip", "nope", ""],
    "EntityName": ["quiet", None, "127.9.9.9", ""],
    "Name@DescribeUserScramCredentials": ["sam", "sam", "nope", ""],
    "Name@AlterUserScramCredentials": ["sam", "tim", "tim", "nope", ""],
    "Mechanism": [1, 1, 2, 2, 0, 3, -1],
    "Mechanism@SaslHandshake": ["PLAIN", "SCRAM-SHA-256", "GSSAPI", ""],
    "Iterations": [4096, 8192, 16384, 4095, 16385, 0, -1],
    "Salt": [b"salt", b"s", b""],
    # Kafka returns an internal error for an empty password.
    "SaltedPassword": [b"p" * 32, b"p"],
    "MatchType": [0, 1, 2, 3, -1],
    # Kafka closes the connection for 0 and for all undefined values (docs/reference/kafka-compatibility.md).
    "ResourceType@CreateAcls": [*range(2, 8), *range(2, 8), 0],
    "ResourceTypeFilter": [*range(1, 8), *range(1, 8), 0],
    "ResourcePatternType": [3, 4],
    "PatternTypeFilter": [1, 2, 3, 4],
    "Operation": range(1, 16),
    "PermissionType": [1, 2, 3],
    # Kafka returns an internal error for a name without a type.
    "OwnerPrincipalType": ["User", "User", "Group", ""],
    "Match": ["quiet", None, ""],
    "MemberId": ["", "unknown-member"],
    "GroupInstanceId": [None, "instance"],
    "GenerationId": [-1, 0, 1],
    "GenerationIdOrMemberEpoch": [-1, -1, 0, 1],
    "MemberEpoch": [-1, 0],
    # The largest value is excluded, because it overflows in Kafka.
    "PartitionIndex@DescribeTopicPartitions": PARTITIONS[:-1],
    # Kafka returns an internal error for an empty topic name.
    "Name@DescribeTopicPartitions": [name for name in NAMES if name],
    "ProtocolType": ["consumer", "", "x"],
    "ProtocolName": [None, "range"],
    "SessionTimeoutMs": [10_000, 0, -1, 2**31 - 1],
    "RebalanceTimeoutMs": [1000],
    "ClientSoftwareName": ["a", "", "a b", "x-y.z", "-a"],
    "ClientSoftwareVersion": ["1.0", "", "1 0"],
    "TransactionTimeoutMs": [60_000, 0, -1, 2**31 - 1],
    "ElectionType": [0, 1, 2, -1],
    "EndpointType": [1, 1, 2, 0, 3],
    "Feature": ["metadata.version", "transaction.version", "nope", ""],
    "MaxVersionLevel": [30, 2, 99, -1, 1],
    "UpgradeType": [1, 2, 3, 0, 9],
    "AllowAutoTopicCreation": [False],
    "Path": ["/nowhere", "relative", ""],
    "ResponsePartitionLimit": [2000, 1, 2, 0, -1],
    "StatesFilter": ["Empty", "Stable", "nope", "Ongoing"],
    "TypesFilter": ["classic", "consumer", "share", "nope"],
    "DurationFilter": [-1, 0, 1000],
    "CoordinatorEpoch": [0, -1],
    # Kafka returns an internal error or no response for markers with impossible producers.
    "TransactionVersion": [0, 1, 2],
    "ProducerId@WriteTxnMarkers": [2**40, 2**62],
    "ProducerEpoch@WriteTxnMarkers": [0, 1, 7],
    "PartitionIndexes@WriteTxnMarkers": [0, 3, -1],
    # Kafka returns an internal error for the zero id, and in share sessions for every unknown id.
    "TopicId@Fetch": [TopicId(name) for name in TOPICS] * 2 + [UNKNOWN_ID],
    "TopicId@ShareFetch": [TopicId(name) for name in (*TOPICS, *TOPICS, *TOPICS[:2])],
}  # fmt: skip
# Possible lengths of lists. The default is 0 to 3. A Kafka broker rejects the whole Produce request if one batch is
# invalid.
COUNTS = {
    "TopicData@Produce": [1, 1, 1, 0],
    "PartitionData@Produce": [1, 1, 1, 0],
    "Partitions@AddPartitionsToTxn": [1, 2],
    "Transactions@AddPartitionsToTxn": [1, 2],
    "Topics@WriteTxnMarkers": [1, 2],
    "Topics@DescribeShareGroupOffsets": [1],
    "Partitions@DescribeShareGroupOffsets": [1],
    "SubscribedTopicNames@ShareGroupHeartbeat": [0],
}
# Fields that identify elements of a list. Duplicates are only sent to APIs whose behaviour is defined for them.
DISTINCT = ("Name", "Topic", "TopicName", "TopicId", "PartitionIndex", "Partition", "Index", "GroupId", "TransactionalId", "Feature")
TWICE = {
    "CreateTopics", "ListOffsets", "IncrementalAlterConfigs", "AlterClientQuotas", "AlterUserScramCredentials", "DescribeUserScramCredentials",
}  # fmt: skip
NAME_FIELDS = {"Topic", "TopicName"}
PARTITION_FIELDS = {"PartitionIndex", "Partition", "Partitions", "PartitionIndexes", "PartitionId", "Index", "PartitionIds"}


def distinct(elements):
    found = {}
    for element in elements:
        keys = [element[key] for key in DISTINCT if key in element] if isinstance(element, dict) else [element]
        found.setdefault(str(keys) if keys else str(len(found)), element)
    return list(found.values())


class Maker:
    """Creates random request bodies for one API."""

    def __init__(self, seed, api, message):
        self.random = random.Random(f"{seed} {api}")
        self.api, self.message = api, message
        self.made = 0

    def body(self, version):
        self.made += 1
        body = self.fields(self.message.fields, version)
        # After a refused join, Kafka has an empty group and Millstream has none, which changes the response to a
        # supposed member.
        if self.api == "JoinGroup" and body["MemberId"]:
            body["ProtocolType"] = body["ProtocolType"] or "x"
            body["Protocols"] = body["Protocols"] or [{"Name": "x", "Metadata": b""}]
        # In a group of the consumer protocol, Kafka returns an internal error for an invalid subscription.
        if self.api == "JoinGroup" and body["ProtocolType"] == "consumer":
            for protocol in body["Protocols"][:1]:
                protocol["Metadata"] = b"\0" * 100
        # A commit without any accepted offset also creates a group in Kafka. Metadata that is too long is therefore
        # only sent to an existing group.
        if self.api == "OffsetCommit" and body["GroupId"] in ("committed", ""):
            for partition in (one for topic in body["Topics"] for one in topic["Partitions"]):
                partition["CommittedMetadata"] = "m"
        # Kafka stores share partition batches with a reversed range or an undefined state, but cannot read them
        # afterwards.
        if self.api == "WriteShareGroupState":
            for partition in (one for topic in body["Topics"] for one in topic["Partitions"]):
                for records in partition["StateBatches"]:
                    records["FirstOffset"] = max(records["FirstOffset"], 0)
                    records["LastOffset"] = max(records["LastOffset"], records["FirstOffset"])
        # Kafka returns an internal error if a partition index is negative, or if none of the listed partitions exists.
        if self.api == "AlterShareGroupOffsets":
            for topic in body["Topics"] or []:
                topic["Partitions"] = [partition for partition in topic["Partitions"] if partition["PartitionIndex"] >= 0]
                if topic["Partitions"] and all(partition["PartitionIndex"] != 0 for partition in topic["Partitions"]):
                    topic["Partitions"][0]["PartitionIndex"] = 0
        # Kafka does not allow removing options that are set when a cluster is created. Millstream does not set them.
        if self.api == "AlterConfigs":
            for resource in body["Resources"]:
                if resource["ResourceType"] == 4:
                    resource["ResourceName"] = resource["ResourceName"] or "2"
        # Kafka allows a downgrade to this transaction version. In Millstream there is no other version.
        if self.api == "UpdateFeatures":
            for update in body["FeatureUpdates"]:
                if (update["Feature"], update["MaxVersionLevel"]) == ("transaction.version", 1):
                    update.update({"UpgradeType": 1} if version else {"AllowDowngrade": False})
        # Quotas for request time depend on the measured load of each broker, so they must not apply to this client.
        if self.api == "AlterClientQuotas":
            for entry in body["Entries"]:
                if any(entity["EntityName"] is None for entity in entry["Entity"]):
                    for change in entry["Ops"]:
                        change["Value"] = 5e8 if (change["Key"], change["Value"]) == ("request_percentage", 1.5) else change["Value"]
        if self.api == "IncrementalAlterConfigs":
            for resource in body["Resources"]:
                # Kafka reports the first error of a resource in hash table order, so an invalid operation is sent
                # alone.
                resource["Configs"] = [one for one in resource["Configs"] if one["ConfigOperation"] not in range(4)][:1] or resource["Configs"]
                for config in resource["Configs"] if resource["ResourceType"] == 4 else ():
                    names = OF_ONE_BROKER if resource["ResourceName"] else OF_BROKERS
                    config["Name"] = names.get(config["Name"], config["Name"])
                    if (resource["ResourceName"], config["Name"], config["ConfigOperation"]) == ("", "min.insync.replicas", 1):
                        config["ConfigOperation"] = 0
        return body

    def fields(self, fields, version):
        return {field.name: self.value(field, version) for field in fields if within(version, field.versions)}

    def value(self, field, version):
        nullable = within(version, field.nullable)
        if nullable and (field.is_array or field.fields) and self.random.random() < 0.15:
            return None
        if field.is_array:
            counts = COUNTS.get(f"{field.name}@{self.api}", (0, 1, 1, 1, 2, 3))
            elements = [self.single(field, version, False) for _ in range(self.random.choice(counts))]
            keeps_all = self.api in TWICE and self.random.random() < 0.1
            return elements if keeps_all else distinct(elements)
        return self.single(field, version, nullable)

    def single(self, field, version, nullable):
        if field.fields is not None:
            return self.fields(field.fields, version)
        pool = [value for value in self.pool(field) if nullable or value is not None]
        return self.random.choice(pool)

    def pool(self, field):
        for name in (f"{field.name}@{self.api}", field.name):
            if name in POOLS:
                return POOLS[name]
        is_topic = field.entity == "topicName" or field.name in NAME_FIELDS
        if is_topic and self.api == "CreateTopics":
            return [*NAMES, "__cluster_metadata"] + [f"made-{self.random.randrange(4)}"] * 6
        if is_topic and self.api == "DeleteTopics":
            return ["nope", "", "bad name"] + [f"made-{self.random.randrange(4)}"] * 3
        if is_topic or field.name in ("ResourceName", "Topics"):
            return NAMES + ["1", "2"] if field.name == "ResourceName" else NAMES
        if field.name == "Name" and self.api in ("IncrementalAlterConfigs", "AlterConfigs", "CreateTopics"):
            return CONFIGS
        if field.name in PARTITION_FIELDS and field.element == "int32":
            return PARTITIONS
        if field.element == "records":
            return BATCHES
        return EDGES[field.element] + ([None] if field.element in ("string", "bytes") else [])
