"""Transactional producers whose topics are deleted and created again within a transaction, with random steps."""

import transactions
from commits import DELETE_GROUPS, FETCH
from fetches import reading
from resources import create, delete
from transactions import DESCRIBE, PRODUCERS

LIST_TRANSACTIONS, OFFSET_DELETE, READ = 66, 47, 1
COMMITTED = 1


class Session(transactions.Session):
    """A producer with two topics."""

    def __init__(self, seed, version):
        super().__init__(f"{seed} fading", version)
        self.id, self.group, self.partition = f"fades-{version}", "fading", 0
        # All topic names, and the existing topics.
        self.names, self.topics = [f"fading-{version}-{at}" for at in range(2)], set()

    def steps(self, count):
        yield from self.begin()
        yield from self.come_back(count)

    def go_on(self, count):
        for _ in range(count):
            self.topic = self.random.choice(self.names)
            acts = [self.change] * 2 + [self.produce] * 5 + [self.offsets] * 2 + [self.end] * 3 + [self.begin, self.describe, self.read, self.forget]
            yield from self.random.choice(acts)()

    def come_back(self, count):
        """Continues after a restart, and deletes everything at the end."""
        yield from self.go_on(count)
        yield from self.begin()
        yield from self.describe()
        for self.topic in list(self.topics):
            yield from self.change()
        yield DELETE_GROUPS, 2, {"GroupsNames": [self.group]}

    def change(self):
        """Deletes the topic, or creates it again."""
        if self.topic in self.topics:
            yield delete(self.topic)
        else:
            yield create(self.topic)
        self.topics ^= {self.topic}
        self.sequences.pop(self.topic, None)

    def describe(self):
        yield DESCRIBE, 0, {"TransactionalIds": [self.id]}
        yield LIST_TRANSACTIONS, 2, {"StateFilters": [], "ProducerIdFilters": [], "DurationFilter": -1, "TransactionalIdPattern": "fades-.*"}
        yield PRODUCERS, 0, {"Topics": [{"Name": self.topic, "PartitionIndexes": [0]}]}

    def read(self):
        """Reads the committed records and the offsets of the group."""
        yield READ, 12, reading(self.topic, 0, isolation=COMMITTED)
        yield FETCH, 8, {"Groups": [{"GroupId": self.group, "Topics": None}], "RequireStable": self.random.random() < 0.5}

    def forget(self):
        yield OFFSET_DELETE, 0, {"GroupId": self.group, "Topics": [{"Name": self.topic, "Partitions": [{"PartitionIndex": 0}]}]}
