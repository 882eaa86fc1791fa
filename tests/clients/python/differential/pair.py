"""Both brokers: sends them the same requests at the same time, and waits for changes that a broker completes after its
response.
"""

import itertools
import sys
import time

import resources
import shares
from requests import resolved
from wire import Closed, Peer, Wrong

METADATA, OFFSET_FETCH, FIND_COORDINATOR, INIT_PRODUCER_ID, DESCRIBE_CONFIGS, DESCRIBE_TRANSACTIONS = 3, 9, 10, 22, 32, 65
# A group without members, with an option and its possible values. `change` uses it to detect that changes have arrived.
HEARD, OPTION = "heard", "consumer.heartbeat.interval.ms"
VALUES = range(5_000, 15_000)
# Timeout in seconds for work that a broker completes after its response.
SETTLE_LIMIT = 10
ANSWER_LIMIT = 10
# Session id in a response without a fetch session, or to an invalid request within a session.
NO_SESSION = ("SessionId", 0)


class Pair:
    """A Millstream node and a Kafka broker."""

    def __init__(self, ours, theirs, schemas):
        self.requests = schemas[0]
        self.peers = [Peer(ours, schemas), Peer(theirs, schemas)]
        self.ids = [{}, {}]
        # Leader epoch of each topic's first partition on the Kafka broker, by topic name. It changes with each restart.
        self.epochs = {}
        self.values = itertools.cycle(map(str, VALUES))
        # Other values assigned by each broker, by field name (requests.Own).
        self.told = [{"MemberId": "", "ProducerId": 0, "ProducerEpoch": 0, "SessionId": 0, "SubscriptionId": 0} for _ in self.peers]

    def beside(self):
        """Returns the same brokers with new connections, for another client."""
        ours, theirs = (":".join(map(str, peer.address)) for peer in self.peers)
        pair = Pair(ours, theirs, (self.peers[0].requests, self.peers[0].answers))
        pair.ids, pair.epochs, pair.values = self.ids, self.epochs, self.values
        return pair

    def ask(self, key, version, body, limit=ANSWER_LIMIT):
        """Sends a request to both brokers and returns their responses: values, or a word that describes the failure."""
        failures = [None, None]
        for place, peer in enumerate(self.peers):
            try:
                peer.send(key, version, resolved(body, {**self.ids[place], **self.told[place]}), limit)
            except (Closed, OSError):
                peer.close()
                failures[place] = "closed"
        answers = []
        for place, peer in enumerate(self.peers):
            try:
                answers.append(failures[place] or peer.receive(key, version))
            except Closed:
                answers.append("closed")
            except TimeoutError:
                answers.append("silent")
            except (Wrong, OSError) as error:
                peer.close()
                answers.append(f"broken: {error}")
        for told, answer in zip(self.told, answers):
            if isinstance(answer, dict):
                told.update({field: answer[field] for field in told if answer.get(field) not in (None, "", -1) and (field, answer[field]) != NO_SESSION})
        return answers

    def know_topics(self):
        """Requests the topic ids and leader epochs of both brokers."""
        answers = self.ask(METADATA, 12, {"Topics": None})
        for ids, answer in zip(self.ids, answers):
            ids.update({topic["Name"]: topic["TopicId"] for topic in answer["Topics"]})
        for topic in answers[1]["Topics"]:
            self.epochs.update({topic["Name"]: one["LeaderEpoch"] for one in topic["Partitions"] if one["PartitionIndex"] == 0})

    def settle(self):
        """Waits until both brokers have applied all changes. A Kafka broker may learn of a change after its response.
        """
        # Kafka applies metadata changes in batches, one component after another. The first marker change may share a batch
        # with earlier changes. Once the second is visible, every component has applied that batch.
        self.change()
        self.change()
        self.know_topics()

    def change(self):
        """Makes a change, and waits until both brokers report it."""
        value = next(self.values)
        asked = {"ResourceType": resources.GROUP, "ResourceName": HEARD, "ConfigurationKeys": [OPTION]}
        body = {"Resources": [asked], "IncludeSynonyms": False, "IncludeDocumentation": False}

        def is_told():
            # The change is repeated each time, because a broker that has just started may refuse it.
            self.ask(*resources.alter(resources.GROUP, HEARD, {OPTION: value}))
            answers = [answer for answer in self.ask(DESCRIBE_CONFIGS, 4, body) if isinstance(answer, dict)]
            return [option["Value"] for answer in answers for option in answer["Results"][0]["Configs"]] == [value] * len(self.peers)

        until(f"{OPTION} of the group {HEARD} is {value}", is_told)

    def recovered(self):
        """Waits until both brokers have loaded their state after a restart."""
        for peer in self.peers:
            until(f"the broker at {peer.address} is there", lambda: has_brokers(peer))
        self.settle()
        for kind, name in ((0, "g"), (1, "tx")):
            ready(self, "there is a coordinator", FIND_COORDINATOR, 4, {"KeyType": kind, "CoordinatorKeys": [name]}, "Coordinators")
        ready(self, "a group's offsets are read", OFFSET_FETCH, 8, {"Groups": [{"GroupId": "g", "Topics": None}], "RequireStable": False}, "Groups")
        ready(self, "a transaction is read", DESCRIBE_TRANSACTIONS, 0, {"TransactionalIds": ["tx"]}, "TransactionStates")
        body = {"TransactionalId": None, "TransactionTimeoutMs": 0, "ProducerId": -1, "ProducerEpoch": -1}
        ready(self, "a producer gets an id", INIT_PRODUCER_ID, 4, body)
        self.share_state_loaded()

    def share_state_loaded(self):
        """Waits until both share coordinators answer. Kafka names its coordinator before that has loaded its log."""
        *_, body = shares.state(shares.GROUP, shares.TOPIC, self.epochs[shares.TOPIC])
        ready(self, "a share group's state is read", shares.READ_SUMMARY, 0, body, "Results", "Partitions")

    def released(self, group, topic, acquired):
        """Waits until both brokers have released the records of a share group member (see shares.acquired). A Kafka
        broker does so after its response.
        """
        end = time.monotonic() + SETTLE_LIMIT
        # The part of the broker that delivers records learns of the stored state a moment later. On a busy machine,
        # this may take more than one response.
        answers = 0
        while answers < 5 and time.monotonic() < end:
            time.sleep(0.02)
            answers += all(shares.has_stored(answer, acquired) for answer in self.ask(*shares.state(group, topic, self.epochs[topic])))

    def ended(self, ids):
        """Waits until none of these transactions is being completed on either broker."""
        asked = {"TransactionalIds": [id for id in ids if id]}
        end = time.monotonic() + SETTLE_LIMIT
        while time.monotonic() < end:
            answers = self.ask(DESCRIBE_TRANSACTIONS, 0, asked)
            if not any(one["TransactionState"].startswith("Prepare") for answer in answers for one in answer["TransactionStates"]):
                return
            time.sleep(0.02)


def until(what, done):
    end = time.monotonic() + 60
    while not done():
        if time.monotonic() > end:
            sys.exit(f"after a minute still not so: {what}")
        time.sleep(0.005)


def is_ready(answer, *path):
    """Returns whether the response has no error. `path` leads through lists to the error code."""
    if isinstance(answer, str):
        return False
    if not path:
        return answer["ErrorCode"] == 0
    return all(is_ready(inner, *path[1:]) for inner in answer[path[0]])


def ready(pair, what, key, version, body, *path):
    """Repeats a request to each broker until its response has no error."""
    for place, peer in enumerate(pair.peers):
        until(f"{what}, at {peer.address}", lambda: is_ready(peer.ask(key, version, resolved(body, pair.ids[place]), 60), *path))


def has_brokers(peer):
    try:
        return peer.ask(METADATA, 12, {"Topics": []}, 60)["Brokers"]
    except (OSError, Closed):
        peer.close()
        return False
