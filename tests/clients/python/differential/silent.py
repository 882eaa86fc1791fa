"""Clients that are silent for longer than their timeout: their transactions are aborted, their groups rebalance, and
their records are delivered to other members. Compares the responses to their next requests.
"""

import random
import time

import classic
import consumers
import resources
import shares
import transactions
from prepare import join_sharing

# Timeout of the clients in milliseconds, and duration of their silence in seconds.
PATIENCE, SILENCE = 2_000, 4


class Transaction(transactions.Session):
    """A producer with an open transaction."""

    open_ms = PATIENCE

    def before(self):
        yield from self.begin()
        yield from self.random.choice([self.produce, self.produce, self.offsets])()

    def after(self):
        yield transactions.DESCRIBE, 0, {"TransactionalIds": [self.id]}
        yield from self.random.choice([self.produce, self.offsets, self.end, self.begin, self.recover, self.recover])()
        yield transactions.DESCRIBE, 0, {"TransactionalIds": [self.id]}
        yield from self.begin()

    def recover(self):
        """Requests the next epoch of its producer id (KIP-360)."""
        body = {"TransactionTimeoutMs": PATIENCE, **self.who()}
        self.learn((yield transactions.INIT, max(self.version, 3), body))


class Classic(classic.Session):
    """The only member of a classic group."""

    session_ms = PATIENCE

    def before(self):
        yield from self.join("")
        if self.random.random() < 0.8:
            yield from self.sync()

    def after(self):
        yield from self.describe()
        yield from self.random.choice([self.beat, self.sync, self.commit, self.rejoin, self.leave])()
        yield from self.describe()
        yield from self.leave()


class Consumers(consumers.Session):
    """Members of a group of the consumer protocol."""

    def before(self):
        limits = {"consumer.session.timeout.ms": str(PATIENCE), "consumer.heartbeat.interval.ms": "1000", "consumer.assignment.interval.ms": "0"}
        yield resources.alter(resources.GROUP, self.group, limits)
        for member in self.members:
            yield from self.join(member)

    def after(self):
        yield from self.describe()
        for member in self.members:
            yield from self.random.choice([self.beat, self.beat, self.commit, self.fetch])(member)
            yield from self.describe()
        for member in self.members:
            yield from self.heartbeat(member, self.body(member, consumers.LEAVE))


class Holding(consumers.Session):
    """A group in which one member must revoke partitions for another one, but does not."""

    rebalance_ms = PATIENCE

    def __init__(self, seed, names, group):
        super().__init__(seed, names, group)
        self.members = [consumers.Member(name, ["alpha"]) for name in ("member-f", "member-g")]

    def before(self):
        yield consumers.options(self.group)
        for member in self.members:
            yield from self.join(member)
        holder = self.members[0]
        yield from self.heartbeat(holder, self.body(holder, owned=True))

    def after(self):
        yield from self.describe()
        for member in reversed(self.members):
            yield from self.heartbeat(member, self.body(member, owned=True))
            yield from self.describe()
        for member in self.members:
            yield from self.heartbeat(member, self.body(member, consumers.LEAVE))


class Sharing(shares.Session):
    """The only member of a share group."""

    def __init__(self, seed, pair, group, limits):
        super().__init__(seed, group=group)
        self.pair, self.limits = pair, limits

    def before(self):
        yield shares.options(self.group)
        yield resources.alter(resources.GROUP, self.group, self.limits)
        self.member_epoch = join_sharing(self.pair, self.group, self.topic)
        yield from self.ask(shares.FETCH, 1, self.fetch_body(wait=shares.LONG, epoch=0))

    def after(self):
        yield shares.describe(self.group)
        yield shares.heartbeat(self.member_epoch, group=self.group)
        for _ in range(2):
            yield from self.ask(shares.ACKNOWLEDGE, 1, self.acknowledge_body(self.epoch))
        yield from self.ask(shares.FETCH, 1, self.fetch_body(wait=shares.LONG, epoch=0))
        yield shares.heartbeat(shares.LAST, group=self.group)


def compare(comparison, seed, count):
    """Tests `count` clients of each kind, all at the same time."""
    names = {id: name for name, id in comparison.pair.ids[1].items()}
    clients = [Transaction(f"{seed} {at}", version) for at in range(count) for version in transactions.INITS]
    for at, client in enumerate(clients):
        client.id = f"silent-{at}"
    classics = [Classic(f"{seed} {at}", version) for at in range(count) for version in classic.JOINS]
    for at, client in enumerate(classics):
        client.group = f"silent-classic-{at}"
    clients += classics
    clients += [Consumers(seed, names, f"silent-consumers-{at}") for at in range(count)]
    clients += [Holding(seed, names, f"silent-holding-{at}") for at in range(count)]
    session = {"share.session.timeout.ms": str(PATIENCE), "share.heartbeat.interval.ms": "1000"}
    for at in range(count):
        clients.append(Sharing(seed, comparison.pair, f"silent-sharing-{at}", session))
        clients.append(Sharing(seed, comparison.pair, f"silent-records-{at}", {"share.record.lock.duration.ms": str(PATIENCE)}))
    talking = [(client, comparison.beside()) for client in clients]
    for client, beside in talking:
        beside.follow(client.before())
    time.sleep(SILENCE)
    for client, beside in talking:
        beside.follow(client.after())
