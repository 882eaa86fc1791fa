"""Compares a node with Kafka's StandardAuthorizer: users with random ACLs send requests of every API version.

acls.py USER,USER.. OURS KAFKAS JARS SEED REQUESTS DOCUMENT

The arguments and the output are those of main.py. Clients of the plaintext listener are super users. Each user's
password is its name, and the first user has no ACL of its own.
"""

import json
import random
import sys

import resources
import sasl
import shares
from comparison import ENDS, SETTLES, Comparison, Explained
from main import CHANGING, served
from pair import Pair
from prepare import prepare
from requests import TOPICS, Maker, TopicId
from wire import Peer, load

METADATA, DESCRIBE_GROUPS, DESCRIBE_ACLS, CREATE_ACLS, DELETE_ACLS = 3, 15, 29, 30, 31
TOPIC, GROUP, CLUSTER, TRANSACTIONAL_ID, USER = 2, 3, 4, 5, 7
ANY, MATCH, LITERAL, PREFIXED = 1, 2, 3, 4
ALL, DENY, ALLOW = 2, 2, 3
# Names and operations by resource type.
RESOURCES = {
    TOPIC: ([*TOPICS, "nope", "made-1"], [3, 3, 4, 4, 5, 6, 7, 8, 10, 11]),
    GROUP: (["g", "fresh", "sharing", "share", "never", "committed"], [3, 3, 6, 8, 10, 11]),
    CLUSTER: (["kafka-cluster"], [5, 6, 7, 8, 9, 10, 11, 12]),
    TRANSACTIONAL_ID: (["tx", "fresh-tx"], [4, 8]),
    USER: (["User:x"], [13, 14]),
}
AUTHORIZATION_FAILED = {29, 30, 31, 53, 65}
# Excluded APIs: SASL requests would start another login, and the ACL APIs are tested separately.
APART = {sasl.HANDSHAKE, sasl.AUTHENTICATE, DESCRIBE_ACLS, CREATE_ACLS, DELETE_ACLS}


class LoggedIn(Peer):
    """A broker whose connections log in as a user."""

    def __init__(self, address, schemas, user):
        super().__init__(address, schemas)
        self.user = user

    def connect(self, limit=30):
        is_new = self.socket is None
        super().connect(limit)
        for step in (sasl.handshake(1, "PLAIN"), sasl.token(2, sasl.plain(self.user, self.user))) if is_new else ():
            assert self.ask(*step, limit)["ErrorCode"] == 0, f"{self.user} can't log in at {self.address}"


def binding(user, kind, name, operation=ALL):
    return {
        "ResourceType": kind, "ResourceName": name, "ResourcePatternType": LITERAL,
        "Principal": f"User:{user}", "Host": "*", "Operation": operation, "PermissionType": ALLOW,
    }  # fmt: skip


def comparable(api, body):
    """Avoids the requests for which docs/reference/security.md lists a difference."""
    if api == "DescribeUserScramCredentials":
        body["Users"] = body["Users"] or []
    for resource in body["Resources"] if api.endswith("AlterConfigs") else ():
        if resource["ResourceType"] == resources.BROKER:
            option = {"Name": "log.retention.bytes", "Value": "100000"}
            resource["Configs"] = [option if api == "AlterConfigs" else option | {"ConfigOperation": 0}]
    return body


def is_denied(answer):
    if isinstance(answer, dict):
        return any(inner in AUTHORIZATION_FAILED if key.endswith("ErrorCode") else is_denied(inner) for key, inner in answer.items())
    return isinstance(answer, list) and any(map(is_denied, answer))


class Session:
    def __init__(self, comparison, seed, users):
        self.comparison, self.seed, self.users = comparison, seed, users
        self.random = random.Random(f"{seed} acls")
        self.denied = set()

    def acl(self, user):
        choice = self.random.choice
        kind = choice([TOPIC] * 5 + [GROUP] * 3 + [CLUSTER, TRANSACTIONAL_ID] * 2 + [USER])
        name, operation = choice(RESOURCES[kind][0]), choice([ALL, ALL, *RESOURCES[kind][1]])
        patterns = [(LITERAL, name), (LITERAL, "*"), (PREFIXED, name[: self.random.randint(1, len(name))])]
        pattern, name = (LITERAL, name) if kind == CLUSTER else choice(patterns)
        host, permission = choice(["*"] * 6 + ["127.0.0.1", "10.1.2.3"]), choice([ALLOW] * 5 + [DENY])
        return binding(user, kind, name, operation) | {"ResourcePatternType": pattern, "Host": host, "PermissionType": permission}

    def filter(self):
        acl = self.acl(self.random.choice(list(self.users)))
        codes = {"ResourceTypeFilter": "ResourceType", "Operation": "Operation", "PermissionType": "PermissionType"}
        texts = {"ResourceNameFilter": "ResourceName", "PrincipalFilter": "Principal", "HostFilter": "Host"}
        fields = {name: self.random.choice([acl[own], ANY if name in codes else None]) for name, own in (codes | texts).items()}
        return fields | {"PatternTypeFilter": self.random.choice([ANY, MATCH, LITERAL, PREFIXED])}

    def grant(self):
        """Creates the ACLs. The second user may use all groups and transactional ids, so its requests reach the topic
        checks."""
        _, second, *others = self.users
        acls = [binding(second, GROUP, "*"), binding(second, TRANSACTIONAL_ID, "*"), binding("*", TOPIC, "gamma", 8)]
        acls += [self.acl(user) for user in others for _ in range(self.random.randint(4, 30))]
        self.comparison.ask(CREATE_ACLS, 3, {"Creations": list({str(acl): acl for acl in acls}.values())})
        self.comparison.pair.settle()

    def ask(self, user, key, version, body):
        answers = self.users[user].ask(key, version, body)
        self.comparison.told(key, version, (user, body), answers, "(with ACLs) ")
        if is_denied(answers[1]):
            self.denied.add(key)
        if key in SETTLES | {CREATE_ACLS, DELETE_ACLS} and user != next(iter(self.users)):
            self.comparison.pair.settle()
        if key in ENDS:
            self.comparison.pair.ended([body["TransactionalId"]])

    def operations(self, groups):
        """Compares every operation of every user on the topics, the groups and the cluster."""
        include = {"AllowAutoTopicCreation": False, "IncludeTopicAuthorizedOperations": True}
        for user in self.users:
            topics = [{"Name": name} for name in RESOURCES[TOPIC][0]]
            self.ask(user, METADATA, 9, {"Topics": topics, "IncludeClusterAuthorizedOperations": True, **include})
            self.ask(user, METADATA, 12, {"Topics": [{"TopicId": TopicId(name), "Name": None} for name in TOPICS], **include})
            self.ask(user, METADATA, 12, {"Topics": None, **include})
            self.ask(user, DESCRIBE_GROUPS, 5, {"Groups": groups, "IncludeAuthorizedOperations": True})

    def api(self, key, apis, count):
        message = self.comparison.pair.requests[key]
        maker, users = Maker(self.seed, message.name.removesuffix("Request"), message), list(self.users)
        low, high = max(apis[0][key][0], apis[1][key][0], message.versions[0]), min(apis[0][key][1], apis[1][key][1])
        for version in range(low, high + 1):
            self.comparison.totals["versions"] += 1
            for user in users[:2] * (3 if version == high else 0) + self.random.choices(users, k=count):
                self.ask(user, key, version, comparable(maker.api, maker.body(version)))

    def administer(self, count):
        """Lists, creates and deletes ACLs as the super user and as the others."""
        users = list(self.users)
        invalid = [binding("x", CLUSTER, "other"), binding("x", TOPIC, ""), binding("x", TOPIC, "t") | {"Principal": "x"}]
        for user in [users[0], *self.random.choices(users, k=count)]:
            version = self.random.randint(1, 3)
            for _ in range(10):
                self.comparison.ask(DESCRIBE_ACLS, version, self.filter())
            self.ask(user, DESCRIBE_ACLS, version, self.filter())
            for key, body in ((CREATE_ACLS, {"Creations": [self.acl(users[-1]), *invalid]}), (DELETE_ACLS, {"Filters": [self.filter()]})):
                self.ask(user, key, version, body)
                self.comparison.ask(key, version, body)
                self.comparison.pair.settle()


def main():
    names, ours, theirs, jars, seed, count, document = sys.argv[1:]
    schemas = load(jars)
    plain, secured = zip(ours.split(","), theirs.split(","))
    comparison = Comparison(Pair(*plain, schemas), Explained(document))
    users = {name: comparison.pair.beside() for name in names.split(",")}
    for name, pair in users.items():
        pair.peers = [LoggedIn(address, schemas, name) for address in secured]
    session = Session(comparison, seed, users)
    prepare(comparison.pair)
    session.grant()
    for user in users:
        session.ask(user, *shares.describe())
    comparison.ask(*shares.heartbeat(-1))
    session.operations(RESOURCES[GROUP][0])
    apis = served(comparison.pair)
    for key in [*sorted((apis[0].keys() & apis[1].keys()) - APART - set(CHANGING)), *CHANGING]:
        session.api(key, apis, int(count))
    session.administer(int(count))
    # After a refused join, Kafka has an empty group and Millstream has none.
    session.operations(["never"])
    print(json.dumps({**comparison.totals, "denied": sorted(session.denied)}))


if __name__ == "__main__":
    main()
