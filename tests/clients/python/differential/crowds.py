"""Several concurrent members of one group, with random steps. Each has its own connection, because a join waits for the
other members and a sync for the leader.

A response may depend on the actions of other members. After each request both brokers therefore get time to answer
waiting members, and both must answer the same ones.
"""

import random
import select

from classic import COMMIT, DELETE, DESCRIBE, HEARTBEAT, JOIN, LEAVE, MEMBER_ID_REQUIRED, SYNC, subscription
from commits import FETCH, INIT, TXN_COMMIT
from requests import Own, resolved
from wire import Closed, Wrong

# Seconds to wait for pending responses, and seconds until a response that only one broker has sent counts as a difference.
MOMENT, LIMIT = 0.025, 5
# Longer than the whole conversation.
PATIENCE_MS = 300_000
PRODUCER = "ProducerId", "ProducerEpoch"
UNKNOWN_MEMBER = 25


class Crowd:
    """A group with all its members."""

    def __init__(self, seed, pair, group, members):
        self.random = random.Random(f"{seed} {group}")
        self.witness = pair.beside()
        self.group, self.members = group, members
        # Member ids assigned by each broker, by member name.
        self.ids = [{member.name: "" for member in members} for _ in members[0].peers]
        self.is_forgotten = False

    def begin(self):
        """Starts a producer for the transactional offset commits of all members. This aborts its previous transaction.
        """
        body = {"TransactionalId": self.group, "TransactionTimeoutMs": PATIENCE_MS, "ProducerId": -1, "ProducerEpoch": -1}
        while any(answer["ErrorCode"] for answer in self.witness.ask(INIT, 5, body)):
            self.witness.ended([self.group])

    def talk(self, count):
        """Sends `count` requests. Yields each request with both responses, in the order of the responses."""
        self.begin()
        yield from self.go_on(count)
        yield from self.end()

    def go_on(self, count):
        for _ in range(count):
            free = [member for member in self.free() if member.acts(self)]
            if not free:
                # After a restart, a rebalance may wait for a stale member until its session expires.
                return
            member = self.random.choice(free)
            act = self.random.choice(member.acts(self))
            self.send(member, *act(self))
            yield from self.gather()

    def free(self):
        return [member for member in self.members if not member.asked]

    def rest(self):
        """Continues until no member waits and at least one has an assignment. Before that, a classic group is not
        stored (docs/reference/kafka-compatibility.md).
        """
        while any(member.asked for member in self.members) or not any(member.was_given for member in self.members):
            yield from self.go_on(1)

    def known(self):
        """Returns the client-side state, from which another process can resume (see `know`)."""
        told = [{field: told[field] for field in PRODUCER} for told in self.witness.told]
        return self.random.getstate(), self.ids, told, [member.known() for member in self.members]

    def know(self, known):
        state, self.ids, told, members = known
        self.random.setstate(state)
        for mine, before in zip(self.witness.told, told):
            mine.update(before)
        for member, before in zip(self.members, members):
            vars(member).update(before)

    def end(self):
        """Makes all members leave, the leader last, and deletes the group. A group without a completed generation is
        stored by one broker and not by the other.
        """
        yield from self.leave([member for member in self.members if not member.is_leader])
        for leader in [member for member in self.free() if member.is_leader]:
            # The leader must not leave while other members wait for it: the choice of the next leader is not defined.
            if any(other.asked for other in self.members):
                self.send(leader, *leader.join(self))
                yield from self.gather()
        # Waiting members leave after they have got a response, which may require that others have left.
        for _ in self.members:
            yield from self.leave(sorted(self.members, key=lambda member: member.is_leader))
        self.begin()
        for free in self.free()[:1]:
            self.send(free, DELETE, 2, {"GroupsNames": [self.group]})
            yield from self.gather()
        for peers in [self.witness.peers, *(member.peers for member in self.members)]:
            for peer in peers:
                peer.close()

    def leave(self, members):
        for member in members:
            if member.is_in and not member.asked:
                self.send(member, *member.go(self))
                yield from self.gather()

    def send(self, member, key, version, body):
        member.asked = key, version, body
        for peer, ids, told in zip(member.peers, self.ids, self.witness.told):
            peer.send(key, version, resolved(body, {**told, **ids}), LIMIT)

    def gather(self):
        """Yields all responses that arrive now. If an unknown member joins an empty group of the consumer protocol,
        Kafka forgets the group but not its offsets. A commit restores it.
        """
        yield from self.answers()
        if self.is_forgotten:
            self.is_forgotten = False
            who = {"GroupId": self.group, "GenerationIdOrMemberEpoch": -1, "MemberId": "", "GroupInstanceId": None}
            self.send(self.free()[0], COMMIT, 9, {**who, "Topics": offset(5)})
            yield from self.answers()

    def answers(self):
        """Yields responses as they arrive. A busy broker may be late, so another request follows: its response shows
        that the broker has processed the previous ones.
        """
        was_heard = False
        while waiting := [member for member in self.members if member.asked]:
            sockets = {peer.socket: member for member in waiting for peer in member.peers}
            ready, _, _ = select.select(list(sockets), [], [], MOMENT)
            if ready:
                yield self.receive(sockets[ready[0]])
            elif was_heard:
                return
            else:
                self.witness.ask(DESCRIBE, 5, {"Groups": [self.group], "IncludeAuthorizedOperations": False})
            was_heard = not ready

    def receive(self, member):
        key, version, body = member.asked
        member.asked = None
        answers = []
        for peer, ids in zip(member.peers, self.ids):
            try:
                answer = peer.receive(key, version)
            except Closed:
                answer = "closed"
            except TimeoutError:
                answer = "silent"
            except Wrong as error:
                answer = f"broken: {error}"
            if key == JOIN and isinstance(answer, dict) and answer["MemberId"]:
                ids[member.name] = answer["MemberId"]
            answers.append(answer)
        if isinstance(answers[1], dict):
            member.learn(key, answers[1])
            self.is_forgotten |= key == JOIN and answers[1]["ErrorCode"] == UNKNOWN_MEMBER
        named = [with_names(answer, {id: name for name, id in ids.items() if id}) for answer, ids in zip(answers, self.ids)]
        return key, version, body, named


class Member:
    """State of a member of a classic group, with a connection to each broker."""

    def __init__(self, name, pair, instance=None):
        self.name, self.peers, self.instance = name, pair.beside().peers, instance
        self.generation, self.is_leader, self.is_in = -1, False, False
        # Set after the first assignment.
        self.was_given = False
        # Pending request: key, version, body.
        self.asked = None

    def known(self):
        """Returns the state without the connections."""
        return {field: value for field, value in vars(self).items() if field not in ("peers", "asked")}

    def acts(self, crowd):
        """Returns the actions that are possible now."""
        if not self.is_in:
            return [self.join]
        # A leader that leaves several members behind is excluded, because the choice of the next leader is not defined.
        others = sum(other.is_in for other in crowd.members) - 1
        may_leave = not self.is_leader or others < 2
        return [self.beat] * 4 + [self.join] * 3 + [self.sync] * 4 + [self.commit, self.describe, self.fetch, self.commit_in_transaction] + [self.leave] * may_leave

    def learn(self, key, answer):
        """Updates the state from Kafka's response, which equals Millstream's if nothing differs."""
        self.was_given |= key == SYNC and not answer["ErrorCode"]
        if key == LEAVE or (key == JOIN and answer["ErrorCode"] == UNKNOWN_MEMBER):
            self.is_in = self.is_leader = False
        if key == JOIN and answer["ErrorCode"] == MEMBER_ID_REQUIRED:
            self.is_in = True
        elif key == JOIN and not answer["ErrorCode"]:
            self.is_in, self.generation, self.is_leader = True, answer["GenerationId"], answer["Leader"] == answer["MemberId"]

    def who(self, crowd):
        return {"GroupId": crowd.group, "GenerationId": self.generation, "MemberId": own(self), "GroupInstanceId": self.instance}

    def subscription(self, crowd):
        return subscription(*crowd.random.choice([["alpha"], ["alpha", "beta"]]))

    def join(self, crowd):
        body = {
            "GroupId": crowd.group, "SessionTimeoutMs": PATIENCE_MS, "RebalanceTimeoutMs": PATIENCE_MS, "MemberId": own(self) if self.is_in else "",
            "GroupInstanceId": self.instance, "ProtocolType": "consumer", "Protocols": [{"Name": "range", "Metadata": self.subscription(crowd)}],
        }  # fmt: skip
        return JOIN, crowd.random.choice(range(5, 10)), body

    def sync(self, crowd):
        """Sends a SyncGroup request. The leader includes the assignments."""
        assignments = [{"MemberId": own(other), "Assignment": other.name.encode()} for other in crowd.members] if self.is_leader else []
        return SYNC, crowd.random.choice(range(3, 6)), {**self.who(crowd), "ProtocolType": "consumer", "ProtocolName": "range", "Assignments": assignments}

    def beat(self, crowd):
        return HEARTBEAT, crowd.random.choice([3, 4]), self.who(crowd)

    def commit(self, crowd):
        who = self.who(crowd)
        who["GenerationIdOrMemberEpoch"] = who.pop("GenerationId")
        return COMMIT, crowd.random.choice(range(7, 10)), {**who, "Topics": offset(1)}

    def commit_in_transaction(self, crowd):
        return in_transaction(crowd, {**self.who(crowd), "GenerationId": crowd.random.choice([self.generation] * 4 + [self.generation - 1, -1])})

    def fetch(self, crowd):
        return fetch(crowd, own(self), self.generation)

    def describe(self, crowd):
        return DESCRIBE, 5, {"Groups": [crowd.group], "IncludeAuthorizedOperations": False}

    def leave(self, crowd):
        return self.go(crowd)

    def go(self, crowd):
        """Leaves the group permanently."""
        return LEAVE, 5, {"GroupId": crowd.group, "Members": [{"MemberId": own(self), "GroupInstanceId": self.instance, "Reason": None}]}


def classic(seed, pair):
    """Returns a classic group of four members, one of them static."""
    names = [f"member-{at}" for at in range(4)]
    return Crowd(seed, pair, "crowd", [Member(name, pair, "static-crowd" if name == names[-1] else None) for name in names])


def offset(at):
    """Returns the offsets of a commit."""
    return [{"Name": "alpha", "Partitions": [{"PartitionIndex": 0, "CommittedOffset": at, "CommittedMetadata": ""}]}]


def in_transaction(crowd, who):
    """Returns a transactional offset commit by a member."""
    producer = {field: Own(lambda told, field=field: told[field]) for field in PRODUCER}
    return TXN_COMMIT, 5, {**who, **producer, "TransactionalId": crowd.group, "Topics": offset(crowd.random.choice([2, 3]))}


def fetch(crowd, member, epoch):
    """Returns an OffsetFetch request by a member, sometimes with a wrong epoch or with RequireStable."""
    epoch = crowd.random.choice([epoch] * 4 + [epoch - 1, epoch + 1, -1])
    group = {"GroupId": crowd.group, "MemberId": member, "MemberEpoch": epoch, "Topics": [{"Name": "alpha", "PartitionIndexes": [0]}]}
    return FETCH, 9, {"Groups": [group], "RequireStable": crowd.random.choice([False, True])}


def own(member):
    return Own(lambda ids: ids[member.name])


def with_names(value, names):
    """Replaces member ids in a response by member names."""
    if isinstance(value, dict):
        return {key: with_names(inner, names) for key, inner in value.items()}
    if isinstance(value, list):
        return [with_names(inner, names) for inner in value]
    return names.get(value, value) if isinstance(value, str) else value
