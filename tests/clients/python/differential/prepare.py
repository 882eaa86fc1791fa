"""Creates the initial state of both brokers."""

import base64
import sys
import uuid

import changes
import consumers
import requests
import shares
import upgrades
from batch import batch
from pair import is_ready, ready, until

CREATE_TOPICS, FIND_COORDINATOR, PRODUCE, OFFSET_COMMIT, INIT_PRODUCER_ID = 19, 10, 0, 8, 22


def prepare(pair):
    """Creates the same state on both brokers: three topics, records in one of them, a group with offsets, and a
    transactional id.
    """
    options = [{"Name": "retention.ms", "Value": "-1"}]
    topics = [
        {"Name": name, "NumPartitions": count, "ReplicationFactor": 1, "Configs": options}
        for name, count in (("alpha", 3), ("beta", 1), ("gamma", 1))
    ]
    answers = pair.ask(CREATE_TOPICS, 7, {"Topics": topics, "timeoutMs": 30_000}, 60)
    if not all(is_ready(answer, "Topics") for answer in answers):
        sys.exit(f"the topics could not be made: {answers}")
    pair.settle()
    for values, timestamp in (([b"a", b"b"], 0), ([b"c"] * 3, 100), ([b"d"], 50)):
        records = batch(values, 1_700_000_000_000 + timestamp)
        body = {"Acks": -1, "TimeoutMs": 30_000, "TopicData": [{"Name": "beta", "PartitionData": [{"Index": 0, "Records": records}]}]}
        ready(pair, "records are produced", PRODUCE, 9, body, "Responses", "PartitionResponses")
    for kind, name in ((0, "g"), (1, "tx")):
        body = {"KeyType": kind, "CoordinatorKeys": [name]}
        ready(pair, "there is a coordinator", FIND_COORDINATOR, 4, body, "Coordinators")
    partitions = [{"PartitionIndex": 0, "CommittedOffset": 2, "CommittedMetadata": "m"}]
    body = {"GroupId": "g", "GenerationIdOrMemberEpoch": -1, "Topics": [{"Name": name, "Partitions": partitions} for name in ("alpha", "beta")]}
    ready(pair, "offsets are committed", OFFSET_COMMIT, 8, body, "Topics", "Partitions")
    body = {"TransactionalId": "tx", "TransactionTimeoutMs": 60_000}
    ready(pair, "a producer has an id", INIT_PRODUCER_ID, 4, body)
    pair.settle()
    prepare_shares(pair)


def prepare_shares(pair):
    """Appends more records, and creates a share coordinator and a share group with a member. The responses are not
    compared.
    """
    more_records(pair)
    for ids, peer in zip(pair.ids, pair.peers):
        topic = base64.urlsafe_b64encode(uuid.UUID(ids[shares.TOPIC]).bytes).decode().rstrip("=")
        body = {"KeyType": shares.SHARE_KEY, "CoordinatorKeys": [f"{shares.GROUP}:{topic}:0"]}
        until("there is a share coordinator", lambda: is_ready(peer.ask(FIND_COORDINATOR, 6, body, 60), "Coordinators"))
    pair.share_state_loaded()
    ready(pair, "a share group has options", *shares.options(shares.GROUP), "Responses")
    for group in (*consumers.GROUPS, *upgrades.GROUPS, *requests.GROUPS, changes.WATCHING):
        ready(pair, "a consumer group has options", *consumers.options(group), "Responses")
    pair.settle()
    pair.share_epoch = join_sharing(pair)


def more_records(pair):
    for body in shares.more_records():
        ready(pair, "records are produced", PRODUCE, 9, body, "Responses", "PartitionResponses")


def join_sharing(pair, group=shares.GROUP, topic=shares.TOPIC):
    """Joins a share group and waits for the assignment. Returns the member epoch of Kafka, which equals Millstream's if
    nothing differs.
    """
    for peer in pair.peers:
        told = {"epoch": 0}

        def has_partition():
            answer = peer.ask(*shares.heartbeat(told["epoch"], group=group, topics=None if told["epoch"] else [topic]), 60)
            told["epoch"] = answer["MemberEpoch"]
            return answer["ErrorCode"] == 0 and answer["Assignment"] and answer["Assignment"]["TopicPartitions"]

        until("a member of a share group has its partition", has_partition)
    return told["epoch"]
