"""Compares two responses field by field, and returns the differences with their paths.

Values that cannot be equal on two brokers are normalized first. Each rule states the reason.
"""

import functools
import json
import re
import struct

from batch import CODECS
from stored import batches

# Fields that identify an element of a list, since the order of lists is not defined. The first entry whose fields all
# exist is used.
IDENTITY = (
    ("ResourceType", "ResourceName", "PatternType", "Principal", "Host", "Operation", "PermissionType"),
    ("ResourceType", "ResourceName", "PatternType"), ("Principal", "Host", "Operation", "PermissionType"),
    ("TransactionalId",), ("ApiKey",), ("ResourceType", "ResourceName"), ("EntityType", "EntityName"), ("Name", "Source"),
    ("Name", "TopicId"), ("TopicName",), ("Topic",), ("Name",), ("TopicId",), ("PartitionIndex",), ("Partition",), ("PartitionId",), ("Index",),
    ("GroupId",), ("Key",), ("NodeId",), ("BrokerId",), ("ReplicaId",), ("Feature",), ("User",), ("ProducerId",), ("MemberId",),
    ("BatchIndex",), ("Mechanism",),
)  # fmt: skip

SIGN = "only its sign is compared: "
# Rules: a pattern for the field name, the part of the value that is compared, and the reason.
RULES = [
    (r"(Acknowledge)?(Error)?Message|BatchIndexErrorMessage", "nothing", "texts are each broker's own words; the code beside them is compared"),
    (r"Documentation", "null", "texts are each broker's own words; whether there is none is compared"),
    (r"Host@(Describe|Delete)Acls", "all", "it is a part of the ACL"),
    (r"Host|Port|Rack", "nothing", "each broker has an address of its own"),
    (r"ClusterId", "nothing", "each cluster has an id of its own"),
    (r"LogDir", "nothing", "each broker has a folder of its own"),
    (r"TotalBytes|UsableBytes", "sign", SIGN + "the disk is used by others too"),
    (r"TopicId@CreateTopics", "sign", "ids are random, and this one is new"),
    (r"(TopicId|LeaderRecoveryState)", "topic", "ids are random; they are compared by the topic's name"),
    (r"ProducerId@WriteTxnMarkers", "all", "it is the one that was asked about"),
    (r"ProducerId|NextProducerId|OngoingTxnProducerId", "sign", SIGN + "each broker gives out ids of its own"),
    (r".*TimestampMs|.*Timestamp|LogAppendTimeMs|TransactionStartTimeMs|ExpiryTimestampMs", "sign", SIGN + "clocks go on between two requests"),
    (r"ThrottleTimeMs", "sign", SIGN + "how long a client has to wait changes with each millisecond"),
    (r"FinalizedFeaturesEpoch|LogEndOffset", "sign", SIGN + "it is a place in the log of metadata, whose records differ"),
    (r"MemberId|LeaderId@JoinGroup|Leader@JoinGroup", "whether", "ids of members are random, but for those of consumers.py; whether there is one is compared"),
    (r"SubscriptionId", "nothing", "each broker has a number of its own for what it asks for"),
    (r"ClientInstanceId|SessionId", "sign", "ids are random"),
    (r"LeaderEpoch@(Metadata|DescribeTopicPartitions)", "sign", SIGN + "a restarted broker begins an epoch"),
]  # fmt: skip
NOTHING = object()
# Batch header up to its timestamps: base offset, length, leader epoch, magic, CRC, attributes, last offset delta, first
# and maximum timestamp.
HEADER, PRODUCER_AND_COUNT = struct.Struct(">qiibIhiqq"), 18
# Bits of the batch attributes.
CODEC, APPEND_TIME, CONTROL, DELETE_HORIZON = 0x07, 0x08, 0x20, 0x40


@functools.cache
def rule(name, api):
    for pattern, what, _ in RULES:
        if re.fullmatch(pattern, name) or re.fullmatch(pattern, f"{name}@{api}"):
            return what
    return None


def normal(value, api, topics, name=""):
    """Returns the normalized value. `topics` maps topic ids to names."""
    if isinstance(value, dict):
        return {key: normal(inner, api, topics, key) for key, inner in value.items() if rule(key, api) != "nothing"}
    if isinstance(value, list):
        # Internal topics of this program are not compared.
        shown = [inner for inner in value if not (isinstance(inner, dict) and str(inner.get("Name")).startswith("__millstream_"))]
        return [normal(inner, api, topics, name) for inner in shown]
    what = rule(name, api)
    if what == "topic" and isinstance(value, str):
        return topics.get(value, value)
    if what == "sign" and isinstance(value, (int, float)):
        return (value > 0) - (value < 0)
    if what == "sign" and isinstance(value, str):
        return value.strip("0-") != ""
    if what == "null":
        return value is None
    if what == "whether":
        return value if str(value).startswith("member-") else bool(value)
    if isinstance(value, float) and value != value:
        return "NaN"
    return value


def merged(topics):
    """Merges repeated entries of a fetched topic. Kafka repeats a topic for partitions that it handles separately."""
    found = {}
    for topic in topics:
        key = identity(topic)
        if key in found:
            found[key]["Partitions"] += topic["Partitions"]
        else:
            found[key] = topic
    return list(found.values())


def fetched(partition):
    """Normalizes a fetched partition. Brokers have different clocks for markers and appended records, compress
    differently, and may list aborted transactions after the returned records. Kafka fills the remaining space with
    an incomplete batch, which its clients discard.
    """
    content, records, end = bytes.fromhex(partition["Records"] or ""), bytearray(), 0
    at = 0
    while at + HEADER.size <= len(content):
        base, length, epoch, magic, crc, attributes, last, *times = HEADER.unpack_from(content, at)
        whole, at = content[at : at + 12 + length], at + 12 + length
        if at > len(content):
            break
        inner = whole[HEADER.size :]
        if magic == 2 and attributes & (CONTROL | APPEND_TIME):
            crc, times = 0, [0, 0]
        if magic == 2 and attributes & DELETE_HORIZON:
            # The first timestamp is the delete horizon, and all other timestamps are relative to it.
            length, crc, times[0] = 0, 0, 0
            inner = inner[:PRODUCER_AND_COUNT] + repr([records for _, records in batches(whole)]).encode()
        elif magic == 2 and attributes & CODEC in CODECS:
            length, crc = 0, 0
            inner = inner[:PRODUCER_AND_COUNT] + CODECS[attributes & CODEC][1](inner[PRODUCER_AND_COUNT:])
        records += HEADER.pack(base, length, epoch, magic, crc, attributes, last, *times) + inner
        end = base + last + 1
    told, aborted = partition["Records"] and records.hex(), partition.get("AbortedTransactions")
    within = [one for one in aborted or () if one["FirstOffset"] < end]
    behind = [one for one in aborted or () if one["FirstOffset"] >= end]
    # Without records, an empty list of aborted transactions equals a missing one.
    compared = {"Records": told, "AbortedTransactions": within if told and aborted is not None else None}
    return {**compared, "AbortedTransactions(behind the records)": behind} if behind else compared


def identity(element):
    if isinstance(element, dict):
        for keys in IDENTITY:
            if all(key in element for key in keys):
                return json.dumps([element[key] for key in keys])
        nested = [identity(inner) for inner in element.get("Entity", [])]
        return json.dumps(sorted(nested)) if nested else ""
    return json.dumps(element)


def order(element):
    """Returns a sort key for producers and members. Without their ids they have no identity, so they are paired by
    their other fields.
    """
    return json.dumps(element) if isinstance(element, dict) and ("ProducerId" in element or "MemberId" in element) else ""


def place(path, element):
    """Returns the path of a list element. Internal topics, options, features, APIs and resource types are named,
    because the document explains them individually.
    """
    if isinstance(element, dict):
        if "ResourceType" in element:
            return f"{path}[{element['ResourceType']}]"
        for key in ("Name", "Topic"):
            if str(element.get(key)).startswith("__"):
                return f"{path}[{element[key]}]"
        for key in ("ApiKey", "Name") if re.search(r"(ApiKeys|Features|Configs)$", path) else ():
            if key in element:
                return f"{path}[{element[key]}]"
    return f"{path}[]"


def differences(ours, theirs, path=""):
    """Yields (path, ours, theirs) for every field that differs. Elements of lists are paired by their identity."""
    if isinstance(ours, dict) and isinstance(theirs, dict):
        for key in theirs.keys() | ours.keys():
            inner = f"{path}.{key}" if path else key
            yield from differences(ours.get(key, NOTHING), theirs.get(key, NOTHING), inner)
    elif isinstance(ours, list) and isinstance(theirs, list):
        left = {}
        for element in sorted(ours, key=order):
            left.setdefault(identity(element), []).append(element)
        for element in sorted(theirs, key=order):
            same = left.get(identity(element))
            if same:
                yield from differences(same.pop(0), element, place(path, element))
            else:
                yield place(path, element), "missing", element
        for more in left.values():
            for element in more:
                yield place(path, element), element, "missing"
    elif ours != theirs or type(ours) is not type(theirs):
        yield path, "nothing" if ours is NOTHING else ours, "nothing" if theirs is NOTHING else theirs
