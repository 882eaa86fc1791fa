"""Replaces three nodes of 0.4 one by one, with one step back, while a producer, a function, views and a sink run.

The producer writes each row to `events` and to `orders`, and the expected results come from its own list of rows. Each check
deletes the records of `events`, so a view or function that lost its state has wrong results from then on. `orders` stays whole
for the views that statements compute again.
"""

import collections
import json
import pathlib
import subprocess
import sys
import threading
import time

import psycopg
from confluent_kafka import Producer
from node_process import PATIENCE_SECONDS, RAISED, Node, layouts, report, until

OPTIONS = json.loads(sys.stdin.readline())
BINARIES = {kind: OPTIONS[kind] for kind in ["old", "new"]}
GUEST = pathlib.Path(__file__).resolve().parents[2] / "guests/conformance/conformance.wasm"
TOKEN = subprocess.check_output([BINARIES["old"], "cluster", "join-token", "--new"], text=True).strip()
JOIN = [f"cluster.join={','.join(own[-1] for own in OPTIONS['addresses'])}", f"cluster.join.token={TOKEN}"]
SETTINGS = [*JOIN, "offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=3", "task.commit.interval.ms=500"]
NODES = [Node(f"{OPTIONS['folder']}/{at}", own, [*SETTINGS, f"cluster.listener={own[-1]}"]) for at, own in enumerate(OPTIONS["addresses"])]
CLIENT = {"bootstrap.servers": ",".join(node.kafka for node in NODES), "log_level": 0}
PARTITIONS = 3
OLD_LEVEL = 2
# Limit of the restarts that move deployments or the controller to a chosen node.
MOVES_MAX = 12
AGGREGATES = {"sum": sum, "max": max}
DEPLOYMENTS = " UNION ALL ".join(f"SELECT name, state, node, last_error FROM system.{kind}s" for kind in ["stream", "function", "connector"])
# The aggregate that each view must have, and the topic id of the changelog that it must keep.
VIEWS = {}
CHANGELOG_IDS = {}


class Load(threading.Thread):
    """An idempotent producer, which writes whenever nobody holds `pause`."""

    def __init__(self):
        super().__init__(daemon=True)
        self.producer = Producer({**CLIENT, "enable.idempotence": True})
        self.pause = threading.Lock()
        self.rows = []
        self.errors = []

    def run(self):
        while True:
            with self.pause:
                key = len(self.rows)
                self.rows.append({"id": key, "who": f"user {key % 7}", "amount": key * 7919 % 100_003})
                for topic in ["events", "orders"]:
                    self.producer.produce(topic, json.dumps(self.rows[-1]), partition=key % PARTITIONS, on_delivery=self.note)
                self.producer.poll(0)
            time.sleep(0.05)

    def note(self, error, _):
        if error:
            self.errors.append(error)


def node_id(node):
    return int(dict(line.split("=") for line in (node.data / "meta.properties").read_text().split())["node.id"])


def node_with_id(wanted):
    return next(node for node in NODES if node_id(node) == wanted)


def status():
    observer = next(node for node in NODES if node.process.poll() is None)
    return [json.loads(line) for line in observer.attempt("cluster", "status", "-o", "json").stdout.splitlines()]


def until_safe():
    for node in NODES:
        node.until("it is ready", node.is_ready)
    is_safe = lambda row: not row["fenced"] and not row["out_of_sync"] and not row["at_risk"]
    until(lambda: f"all nodes are safe to stop: {status()}", lambda: sum(map(is_safe, status())) == len(NODES))


def restart(node, kind=None, end=Node.stop):
    report(restart=node_id(node), to=kind, by=end.__name__)
    end(node)
    node.start(BINARIES[kind] if kind else node.binary)
    until_safe()


def owners():
    """Waits until all deployments run, and returns the node of each."""

    def running():
        found = NODES[0].rows(DEPLOYMENTS)
        assert all(row["state"] != "failed" for row in found), found
        return all(row["state"] == "running" for row in found) and found

    found = until(lambda: f"all deployments run: {NODES[0].rows(DEPLOYMENTS)}", running)
    return {row["name"]: node_with_id(row["node"]) for row in found}


def controller():
    return node_with_id(until("there is a controller", lambda: [row["node"] for row in status() if row["controller"]])[0])


def depose(node):
    """Kills the controller and waits for its successor. The node with the lowest id is the first to start an election."""
    node.kill()
    until("another node is the controller", lambda: controller() is not node)


def expected_rows(aggregate):
    amounts = collections.defaultdict(list)
    for row in LOAD.rows:
        amounts[row["who"]].append(row["amount"])
    return [{"who": who, "n": len(some), "amount": AGGREGATES[aggregate](some)} for who, some in sorted(amounts.items())]


def assert_equal(what, found, expected):
    found, expected = (collections.Counter(json.dumps(row, sort_keys=True) for row in rows) for rows in [found, expected])
    assert found == expected, f"{what} lacks {list(expected - found)[:20]}, and has too many of {list(found - expected)[:20]}"


def check(moment):
    """Compares all results after some new records, and then deletes the records of `events`."""
    goal = len(LOAD.rows) + 10
    until("the producer writes", lambda: len(LOAD.rows) >= goal)
    with LOAD.pause:
        assert LOAD.producer.flush(PATIENCE_SECONDS) == 0 and not LOAD.errors, LOAD.errors
        NODES[0].run(f"wait --timeout {PATIENCE_SECONDS}")
        for name, aggregate in VIEWS.items():
            assert_equal(f"{moment}: {name}", NODES[0].rows(f"SELECT who, n, amount FROM {name}"), expected_rows(aggregate))
        totals = expected_rows("sum")
        counts = [{"key": row["who"], "count": count + 1} for row in totals for count in range(row["n"])]
        assert_equal(f"{moment}: the function", map(json.loads, NODES[0].run("topic consume counts").splitlines()), counts)
        with psycopg.connect(OPTIONS["database"], row_factory=psycopg.rows.dict_row) as database:
            assert_equal(f"{moment}: the sink's events", database.execute("SELECT id, who, amount FROM events"), LOAD.rows)
            assert_equal(f"{moment}: the sink's totals", database.execute("SELECT who, n, amount FROM totals"), totals)
        NODES[0].run("topic empty events --yes")
    ids = NODES[0].changelog_ids()
    for name in VIEWS:
        assert CHANGELOG_IDS.setdefault(name, ids[name]) == ids[name], f"{moment}: {name} was computed again"
    report(checked=moment, rows=len(LOAD.rows))


def check_mixed(moment):
    check(moment)
    for node in NODES:
        assert node.level() == OLD_LEVEL, f"{moment}: the level is {node.level()}"
        assert not any(map(layouts, node.changelogs().values())), f"{moment}: a view has stored its layout"


def define(node, name, aggregate, source="orders", verb="CREATE OR REPLACE"):
    node.run("sql -c", f"{verb} MATERIALIZED VIEW {name} AS SELECT who, count(*) AS n, {aggregate}(amount)::bigint AS amount FROM {source} GROUP BY who")
    VIEWS[name] = aggregate


def create():
    for node in NODES:
        node.start(BINARIES["old"])
    until_safe()
    first = NODES[0]
    for topic in ["events", "orders"]:
        first.run("sql -c", f"CREATE TABLE {topic} (id bigint, who text, amount bigint) WITH (partitions = {PARTITIONS})")
    LOAD.start()
    first.run(f"function deploy count {GUEST} --input events --to counts --key-by who --timeout 300 --settings", '{"mode":"count"}')
    define(first, "totals", "sum", "events", "CREATE")
    first.run(f"connector create reports --type postgres --set url={OPTIONS['database']} --topic events --topic totals")


def run_statements(by_kind):
    """Each kind of node changes views that the other kind has defined."""
    pairs = [(kind, by_kind[kind], by_kind[other]) for kind, other in [("new", "old"), ("old", "new")]]
    for kind, node, other in pairs:
        define(node, f"created_{kind}", "sum", verb="CREATE")
        for name in ["kept", "replaced", "restored"]:
            define(other, f"{name}_{kind}", "sum", verb="CREATE")
    check_mixed("after CREATE")
    for kind, node, other in pairs:
        # This condition changes the text, and not the plan.
        define(node, f"kept_{kind}", "sum", "orders WHERE true")
        define(node, f"replaced_{kind}", "max")
        define(other, f"restored_{kind}", "max")
        del CHANGELOG_IDS[f"replaced_{kind}"], CHANGELOG_IDS[f"restored_{kind}"]
    check_mixed("after OR REPLACE")
    for kind, node, other in pairs:
        node.run(f"stream rollback restored_{kind}")
        VIEWS[f"restored_{kind}"] = "sum"
        del CHANGELOG_IDS[f"restored_{kind}"]
        define(other, "totals", "sum", "events WHERE true")
        check_mixed(f"after a rollback by the {kind} node")
        node.run("stream rollback totals")
    check_mixed("after all statements")


def give_all_work_to(target):
    """Restarts nodes until `target` has run each deployment, and has been the controller."""
    pending = set(owners())
    for _ in range(MOVES_MAX):
        before = owners()
        check_mixed("after a move")
        pending -= {name for name, node in owners().items() if node is target is before[name]}
        if not pending:
            break
        # The deployments of a stopped node go to the node that has the fewest.
        restart(target)
        if others := [node for name, node in owners().items() if name in pending and node is not target]:
            restart(max(others, key=others.count))
    assert not pending, f"{pending} have not moved"
    for _ in range(MOVES_MAX):
        if (node := controller()) is target:
            return check_mixed("with a new controller")
        restart(node, end=depose)
    raise AssertionError("the node has not become the controller")


def assert_refused(node):
    node.stop()
    node.start(BINARIES["old"])
    assert node.process.wait(PATIENCE_SECONDS) == 1 and "start the newer version" in node.log(), node.log()
    report(refusal=node.log().splitlines()[-1])
    node.start(BINARIES["new"])
    until_safe()


def upgrade():
    first, second, last = sorted(NODES, key=node_id)
    check_mixed("before the upgrade")
    restart(first, "new")
    check_mixed("with one new node")
    run_statements({"new": first, "old": last})
    give_all_work_to(first)
    restart(first, "old")
    check_mixed("after the step back")
    restart(first, "new")
    restart(second, "new", Node.kill)
    check_mixed("with two new nodes")
    # A node that is down still counts.
    last.stop()
    time.sleep(3)
    assert [first.level(), second.level()] == [OLD_LEVEL] * 2
    last.start(BINARIES["new"])
    until_safe()
    until("the level rises", lambda: any(RAISED in node.log() for node in NODES) and all(node.level() > OLD_LEVEL for node in NODES))
    check("after the rise")
    changelogs = first.changelogs()
    until("all views store their layouts", lambda: all("committed" in layouts(changelogs[name]) for name in VIEWS))
    assert_refused(owners()["totals"])
    check("after the refusal")


LOAD = Load()
try:
    create()
    upgrade()
finally:
    for one in NODES:
        one.kill()
