"""Requests of an operator, with random steps: sets, changes, removes and lists the options of topics, groups, metrics
subscriptions and brokers, quotas, and passwords.
"""

import random

from resources import ALTER_SOME, BROKER, GROUP, METRICS, SET, TAKE_BACK, TOPIC, alter, create, delete

DESCRIBE, ALTER, LIST = 32, 33, 74
QUOTAS, ALTER_QUOTAS, DESCRIBE_USERS, ALTER_USERS = 48, 49, 50, 51
APPEND, SUBTRACT = 2, 3
DAY = 86_400_000
LISTS = "cleanup.policy", "metrics", "match"
TIMES = ["1000", str(DAY), str(100 * DAY), "0", "-1", "-2", " 5000 ", "1e3"]
SWITCHES = ["true", "false", "TRUE", "yes"]
POLICIES = ["delete", "compact", "compact,delete", "delete, compact", "delete,delete", "", "other"]
LEVELS = ["1", "5", "9", "0", "-1", "10", "23"]
# Options with valid and invalid values.
OPTIONS = {
    TOPIC: {
        "cleanup.policy": POLICIES, "retention.ms": TIMES, "retention.bytes": ["1000000", "-1", "-2"], "segment.ms": TIMES,
        "segment.jitter.ms": TIMES, "min.compaction.lag.ms": TIMES, "max.compaction.lag.ms": TIMES, "delete.retention.ms": TIMES,
        "flush.ms": TIMES, "flush.messages": ["1", "0", "100"], "file.delete.delay.ms": TIMES, "index.interval.bytes": ["0", "100", "-1"],
        "segment.index.bytes": ["4", "100000", "3"], "max.message.bytes": ["1000", "0", "-1"], "min.insync.replicas": ["1", "2", "0"],
        "min.cleanable.dirty.ratio": ["0.1", "1", "1.1", "-0.1", "x"], "preallocate": SWITCHES, "unclean.leader.election.enable": SWITCHES,
        "compression.type": ["lz4", "producer", "uncompressed", "none", "LZ4"], "compression.gzip.level": LEVELS,
        "compression.lz4.level": LEVELS, "compression.zstd.level": LEVELS, "message.timestamp.type": ["LogAppendTime", "CreateTime", "x"],
        "message.timestamp.before.max.ms": TIMES, "message.timestamp.after.max.ms": TIMES, "local.retention.ms": TIMES,
        "local.retention.bytes": ["-2", "-1", "1000", "10000000"], "nope": ["1"],
    },
    GROUP: {
        "consumer.session.timeout.ms": ["45000", "50000", "60000", "1000", "70000"], "consumer.heartbeat.interval.ms": ["5000", "10000", "15000", "1", "50000"],
        "share.session.timeout.ms": ["45000", "50000", "1000"], "share.heartbeat.interval.ms": ["5000", "15000", "1"],
        "share.record.lock.duration.ms": ["15000", "30000", "60000", "1", "100000"], "share.auto.offset.reset": ["latest", "earliest", "by_duration:PT1H", "x", "LATEST"],
        "share.isolation.level": ["read_committed", "read_uncommitted", "x"], "share.delivery.count.limit": ["2", "5", "10", "1", "11"],
        "share.partition.max.record.locks": ["100", "2000", "99", "10001"], "nope": ["1"],
    },
    METRICS: {
        "interval.ms": ["100", "60000", "99", "3600001"], "metrics": ["org.apache.kafka.", "one,two", "", "*"],
        "match": ["client_id=a.*", "client_id=a,client_software_name=b", "nope=1", "client_id", "client_id=["], "nope": ["1"],
    },
    BROKER: {
        "log.retention.ms": [str(50 * DAY), str(100 * DAY), "-1"], "log.cleaner.delete.retention.ms": ["1000", str(DAY), "-1"],
        "log.index.interval.bytes": ["1000", "-1"], "message.max.bytes": ["2000000", "-1"], "log.flush.interval.ms": [str(DAY), "x"],
        "log.message.timestamp.type": ["CreateTime", "x"], "log.local.retention.ms": [str(DAY), str(60 * DAY), "-1", "-2"],
    },
}  # fmt: skip
# Internal topics, which the brokers create on demand.
INTERNAL = "__consumer_offsets", "__transaction_state", "__share_group_state"
NAMES = {TOPIC: ["set-0", "set-1"], GROUP: ["set-0", "set-1"], METRICS: ["set-0"], BROKER: [""]}
ENTITIES = [
    {"user": "set-a"}, {"user": "set-b"}, {"user": None}, {"client-id": "set-a"}, {"client-id": None}, {"user": "set-a", "client-id": "set-a"},
    {"user": "set-a", "client-id": None}, {"user": None, "client-id": "set-b"}, {"user": None, "client-id": None}, {"ip": "127.8.8.8"}, {"ip": None},
]  # fmt: skip
USERS, MECHANISMS = ("set-a", "set-b"), (1, 2)
RATES = "producer_byte_rate", "consumer_byte_rate", "controller_mutation_rate", "request_percentage", "connection_creation_rate"


class Session:
    """An operator."""

    def __init__(self, seed):
        self.random = random.Random(f"{seed} settings")

    def steps(self, count):
        """Yields `count` actions. The options stay set until `end`."""
        yield create(*NAMES[TOPIC])
        yield from self.go_on(count)
        # Each user gets a password again, because Kafka may lose passwords at startup if others were deleted
        # (docs/reference/kafka-compatibility.md).
        for name in USERS:
            for mechanism in MECHANISMS:
                yield ALTER_USERS, 0, {"Deletions": [], "Upsertions": [self.password(name, mechanism)]}

    def go_on(self, count):
        for _ in range(count):
            acts = [self.alter_some] * 6 + [self.alter, self.alter_quotas, self.alter_quotas, self.alter_users]
            yield from self.random.choice(acts)()

    def come_back(self, count):
        """Continues after a restart."""
        yield from self.look()
        for name in INTERNAL:
            yield from self.describe({"ResourceType": TOPIC, "ResourceName": name})
        yield from self.go_on(count)
        yield from self.end()

    def resource(self):
        """Returns a resource with its possible options."""
        kind = self.random.choice([TOPIC, TOPIC, TOPIC, GROUP, GROUP, METRICS, BROKER])
        return {"ResourceType": kind, "ResourceName": self.random.choice(NAMES[kind])}, OPTIONS[kind]

    def alter_some(self):
        who, options = self.resource()
        names = self.random.sample(list(options), self.random.choice([1, 1, 2, 3]))
        changes = [{"Name": name, "ConfigOperation": self.operation(name), "Value": self.random.choice(options[name])} for name in names]
        for change in changes:
            if change["ConfigOperation"] == TAKE_BACK:
                change["Value"] = None
        yield ALTER_SOME, self.random.choice([0, 1]), {"Resources": [{**who, "Configs": changes}], "ValidateOnly": self.random.random() < 0.1}
        yield from self.describe(who)

    def operation(self, name):
        return self.random.choice([SET, SET, APPEND, APPEND, SUBTRACT, TAKE_BACK] if name in LISTS else [SET] * 8 + [TAKE_BACK] * 3 + [APPEND])

    def alter(self):
        """Replaces all options of a resource. Options that are not listed are removed."""
        who, options = self.resource()
        if who["ResourceType"] != BROKER:
            names = self.random.sample(list(options), self.random.choice([0, 1, 2, 3]))
            configs = [{"Name": name, "Value": self.random.choice(options[name])} for name in names]
            yield ALTER, self.random.choice([0, 1, 2]), {"Resources": [{**who, "Configs": configs}], "ValidateOnly": self.random.random() < 0.1}
            yield from self.describe(who)

    def describe(self, who):
        yield DESCRIBE, 4, {"Resources": [{**who, "ConfigurationKeys": None}], "IncludeSynonyms": True, "IncludeDocumentation": False}

    def alter_quotas(self):
        entity = [{"EntityType": kind, "EntityName": name} for kind, name in self.random.choice(ENTITIES).items()]
        changes = [
            {"Key": key, "Value": self.random.choice([5e8, 6e8, 7.5e8]), "Remove": self.random.random() < 0.3}
            for key in self.random.sample(RATES, self.random.choice([1, 1, 2]))
        ]
        yield ALTER_QUOTAS, self.random.choice([0, 1]), {"Entries": [{"Entity": entity, "Ops": changes}], "ValidateOnly": self.random.random() < 0.1}
        kinds = self.random.choice([["user"], ["client-id"], ["user", "client-id"], ["ip"], []])
        components = []
        for kind in kinds:
            match = self.random.choice([0, 1, 2, 2])
            components.append({"EntityType": kind, "MatchType": match, "Match": self.random.choice(["set-a", "set-b"]) if match == 0 else None})
        yield QUOTAS, self.random.choice([0, 1]), {"Components": components, "Strict": self.random.random() < 0.5}

    def alter_users(self):
        name, mechanism = self.random.choice(USERS), self.random.choice(MECHANISMS)
        if self.random.random() < 0.4:
            body = {"Deletions": [{"Name": name, "Mechanism": mechanism}], "Upsertions": []}
        else:
            body = {"Deletions": [], "Upsertions": [self.password(name, mechanism)]}
        yield ALTER_USERS, 0, body
        yield DESCRIBE_USERS, 0, {"Users": self.random.choice([None, [{"Name": name}]])}

    def password(self, name, mechanism):
        iterations = self.random.choice([4096, 8192, 16384])
        return {"Name": name, "Mechanism": mechanism, "Iterations": iterations, "Salt": b"salt", "SaltedPassword": b"p" * 32}

    def look(self):
        """Lists everything that is set."""
        for kind, names in NAMES.items():
            for name in names:
                yield from self.describe({"ResourceType": kind, "ResourceName": name})
        yield LIST, 1, {"ResourceTypes": []}
        yield QUOTAS, 1, {"Components": [], "Strict": False}
        yield DESCRIBE_USERS, 0, {"Users": None}

    def end(self):
        """Removes the settings that affect all brokers and clients."""
        for kind in (BROKER, GROUP, METRICS):
            for name in NAMES[kind]:
                yield alter(kind, name, {option: None for option in OPTIONS[kind] if option != "nope"})
        for entity in ENTITIES:
            who = [{"EntityType": kind, "EntityName": name} for kind, name in entity.items()]
            keys = [rate for rate in RATES if (rate == "connection_creation_rate") == ("ip" in entity)]
            yield ALTER_QUOTAS, 1, {"Entries": [{"Entity": who, "Ops": [{"Key": key, "Value": 0.0, "Remove": True} for key in keys]}], "ValidateOnly": False}
        yield delete(*NAMES[TOPIC])
        yield from self.look()
