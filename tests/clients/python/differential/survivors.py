"""Clients that are active when the brokers are killed, and continue after the restart."""

import pickle

import compacted
import fading
import producers
import retained
import settings
import shares
import upgrades
from prepare import join_sharing, more_records
from resources import delete

# Topics that share group members are reading during the kill.
LEFT = ["left-a", "left-b", "left-c"]


def leave(comparison, seed, count, file):
    """Starts group members, producers and share group members, and saves their state to a file. The brokers are killed
    next.
    """
    crowd = [crowd(f"{seed} again", comparison.pair) for crowd in upgrades.CROWDS]
    for one in crowd:
        one.begin()
        comparison.hear(one.go_on(5 * count))
        comparison.hear(one.rest())
    known = []
    writers = [producers.Producer(f"{seed} again", name, name in "cd") for name in "abcd"]
    for producer in [*writers, fading.Session(f"{seed} again", 3), fading.Session(f"{seed} again", 5)]:
        beside = comparison.beside()
        beside.follow(producer.begin())
        beside.follow(producer.go_on(5 * count))
        known.append((producer, beside.pair.told))
    more_records(comparison.pair)
    topics = [topic for topic, _ in compacted.compact(comparison, seed, LEFT)]
    sharing = [compacted.join(comparison, seed, topic, "read_committed") for topic in topics]
    sharing.append((shares.Session(f"{seed} again"), join_sharing(comparison.pair)))
    # Each has its own connection, since its session ends with it. All requests must be sent before the acquisition
    # locks expire.
    members = [(comparison.beside(), session) for session, _ in sharing]
    for beside, session in members:
        beside.follow(session.go_on(3 * count))
    lost = retained.sessions(comparison, seed, [f"lost-{at}" for at in range(2 * count)])
    file.write_bytes(pickle.dumps(([one.known() for one in crowd], known, sharing, lost)))


def come_back(comparison, seed, count, file):
    """Continues all conversations after the restart."""
    crowd, known, sharing, lost = pickle.loads(file.read_bytes())
    for session in lost:
        session.come_back(comparison)
    for session, epoch in sharing:
        comparison.ask(*shares.heartbeat(epoch, group=session.group))
        # Kafka delivers the gaps of a compacted topic again and again (docs/reference/kafka-compatibility.md).
        comparison.follow(session.go_on(0 if session.topic in LEFT else 5 * count))
        comparison.follow(session.end())
        comparison.ask(*shares.heartbeat(-1, group=session.group))
        if session.topic in LEFT:
            comparison.ask(*delete(session.topic))
    for begin, before in zip(upgrades.CROWDS, crowd):
        one = begin(seed, comparison.pair)
        one.know(before)
        comparison.hear(one.go_on(5 * count))
        comparison.hear(one.end())
    for producer, told in known:
        beside = comparison.beside()
        beside.pair.told = told
        beside.follow(producer.come_back(5 * count))
    comparison.follow(settings.Session(f"{seed} again").come_back(5 * count))
    file.unlink()
