"""Sends the same requests to Apache Kafka and to a Millstream node, and compares the responses.

main.py PART OURS KAFKAS JARS SEED REQUESTS DOCUMENT

PART               "talk": conversations of clients. "ask": requests of every version of every API, after "talk".
OURS, KAFKAS       addresses of a plaintext listener and, after a comma, of a SASL listener
JARS               folder of Kafka's jars
SEED, REQUESTS     random seed, and number of requests per API version
DOCUMENT           docs/reference/kafka-compatibility.md, whose tables explain the allowed differences

Prints one JSON object per line: {"difference": ...} for each unexplained difference, and finally {"asked": ...,
"answered": ..., "explained": ...}.
"""

import json
import pathlib
import sys
import tempfile

import changes
import classic
import commits
import compacted
import consumers
import fading
import fetches
import kept
import patterns
import producers
import retained
import sasl
import settings
import sharers
import shares
import silent
import survivors
import telemetry
import transactions
import unsought
import upgrades
from comparison import Comparison, Explained
from pair import Pair, has_brokers, until
from prepare import prepare
from wire import API_VERSIONS, load

# APIs that change the state. They are tested last, in this order, so that they do not affect the others.
CHANGING = [0, 21, 8, 47, 42, 11, 22, 24, 25, 28, 26, 27, 33, 44, 49, 37, 19, 20, 51, 57]
ALTER_SCRAM = 51


def served(pair):
    body = {"ClientSoftwareName": "differential", "ClientSoftwareVersion": "1"}
    answers = pair.ask(API_VERSIONS, 4, body)
    return [{api["ApiKey"]: (api["MinVersion"], api["MaxVersion"]) for api in answer["ApiKeys"]} for answer in answers]


def main():
    part, ours, theirs, jars, seed, count, document = sys.argv[1:]
    schemas = load(jars)
    (ours, our_sasl), (theirs, their_sasl) = ours.split(","), theirs.split(",")
    comparison = Comparison(Pair(ours, theirs, schemas), Explained(document))
    file = pathlib.Path(tempfile.gettempdir(), f"differential {theirs}")
    if part == "talk":
        # A Kafka broker listens before its controller has registered it.
        for peer in comparison.pair.peers:
            until(f"the broker at {peer.address} is there", lambda: has_brokers(peer))
        comparison.follow(unsought.steps(served(comparison.pair)[1]))
        prepare(comparison.pair)
        converse(comparison, seed, int(count))
        survivors.leave(comparison, seed, int(count), file)
        log_in(comparison, ([our_sasl, their_sasl], schemas))
    else:
        comparison.pair.recovered()
        survivors.come_back(comparison, seed, int(count), file)
        ask(comparison, seed, int(count))
    print(json.dumps({**comparison.totals, **comparison.explained.report()}))


def ask(comparison, seed, count):
    """Tests every version of every API that both brokers serve."""
    apis = served(comparison.pair)
    for place, whose in enumerate(("ours", "Kafka's")):
        told = {key: f"{low}-{high}" if low < high else str(low) for key, (low, high) in apis[place].items()}
        documented = comparison.explained.apis[place]
        if told != documented:
            wrong = {key: (documented.get(key), told.get(key)) for key in told.keys() | documented.keys()}
            wrong = {key: pair for key, pair in wrong.items() if pair[0] != pair[1]}
            print(json.dumps({"difference": f"the document's versions of {whose} APIs are not those told", "versions": wrong}))
    common = sorted(apis[0].keys() & apis[1].keys(), key=lambda key: (key in CHANGING, CHANGING.index(key) if key in CHANGING else key))
    for key in common:
        comparison.api(key, apis, seed, count)


def converse(comparison, seed, count):
    """Runs the conversations of consumers, group members, producers and operators."""
    share(comparison, seed, count)
    names = {id: name for name, id in comparison.pair.ids[1].items()}
    for by_id in (False, True):
        comparison.follow(fetches.Session(seed, names, by_id).steps(30 * count))
    comparison.follow(kept.Session(seed).steps(count))
    comparison.follow(changes.Session(seed, comparison.pair).steps(10 * count))
    comparison.follow(settings.Session(seed).steps(5 * count))
    comparison.follow(patterns.steps(seed, 5 * count))
    comparison.follow(sharers.Session(seed, comparison.pair).steps(15 * count))
    comparison.follow(telemetry.Session(seed).steps(10 * count))
    compacted.compare(comparison, seed, count)
    for session in retained.sessions(comparison, seed, [f"retained-{at}" for at in range(2 * count)]):
        session.go_on(comparison)
    for group in consumers.GROUPS:
        comparison.follow(consumers.Session(seed, names, group).steps(20 * count))
    for crowd in upgrades.CROWDS:
        comparison.hear(crowd(seed, comparison.pair).talk(15 * count))
    for version in classic.JOINS:
        comparison.follow(classic.Session(seed, version).steps(3 * count))
    comparison.follow_together(seed, [transactions.Session(seed, version).steps(2 * count) for version in transactions.INITS])
    silent.compare(comparison, seed, count)
    for version in transactions.INITS:
        comparison.follow(fading.Session(seed, version).steps(5 * count))
    together = [producers.Producer(seed, name, name in "cd").steps(6 * count) for name in "abcd"]
    comparison.follow_together(seed, [*together, producers.reader(seed, 6 * count)])
    together = [commits.producer(seed, name, 3 * count) for name in "ab"]
    comparison.follow_together(seed, [*together, commits.consumer(seed, 20 * count)])


def share(comparison, seed, count):
    """Runs the conversations of a share group. The first member sends heartbeats in between, so that its session does
    not expire.
    """
    comparison.ask(*shares.describe())
    comparison.follow(shares.Session(seed).steps(12 * count))
    comparison.ask(*shares.heartbeat(comparison.pair.share_epoch))
    comparison.follow_together(seed, [shares.Session(seed, member).steps(6 * count) for member in ("one", "other")])
    comparison.ask(*shares.heartbeat(comparison.pair.share_epoch))
    for body in shares.offsets():
        for version in (0, 1):
            comparison.ask(shares.OFFSETS, version, body)
    comparison.ask(*shares.heartbeat(-1))
    comparison.ask(*shares.heartbeat(-1))
    comparison.ask(*shares.describe())


def log_in(comparison, listeners):
    """Runs the conversations on the SASL listener."""
    for body in sasl.credentials():
        comparison.ask(ALTER_SCRAM, 0, body)
    for what, conversation in sasl.conversations():
        for step, answers in sasl.talk(*listeners, conversation):
            key, version = (sasl.AUTHENTICATE, 0) if isinstance(step, sasl.Bare) else step[:2]
            comparison.told(key, version, f"{what}: {step}", answers, f"({what}) ")


if __name__ == "__main__":
    main()
