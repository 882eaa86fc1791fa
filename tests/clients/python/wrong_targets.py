"""Crosses the modes of one sink with the events that make its target wrong, and with the advised ways on.

Each cell has its own topic, connector and target. The table runs to its end, and lists all cells that fail.
At MILLSTREAM_SCALE=1, each event meets one mode and one way. At 2 it meets all modes, and above that all ways too.
"""
import itertools
import json
import os
import re
import subprocess
import sys
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlparse

import requests

TYPE, SETTINGS, STAGING, BINARY, PRODUCTION, KAFKA = sys.argv[1:]
SETTINGS = json.loads(SETTINGS)
URL = SETTINGS["url"]
if "password" in SETTINGS or urlparse(URL).password:
    SETTINGS |= {"url": re.sub(r":[^:/]*@", "@", URL), "password": "${env:MILLSTREAM_SECRET_TARGET}"}
IS_DATABASE = TYPE in ("postgres", "mysql")
NAMES = map("t{}x".format, itertools.count())
TARGET = {"redis": "prefix", "search": "index"}.get(TYPE, "table")
CELL = threading.local()
OLD, NEW = {1: 1, 2: 1}, {2: 2, 3: 2}

# The cleanup policy and the settings of each mode.
KEYED = {"compacted": ("compact", {}), "envelopes": ("delete", {})}
APPENDING = {"events": ("delete", {})}
if IS_DATABASE:
    KEYED |= {"upsert": ("delete", {"mode": "upsert"}), "key": ("delete", {"key": "id"}), "user's table": ("delete", {})}
    APPENDING["append"] = ("compact", {"mode": "append"})
if TYPE == "redis":
    KEYED["hash"] = ("compact", {"format": "hash"})


def output(*command):
    return subprocess.run(command, capture_output=True, text=True).stdout


def sql(statement):
    if TYPE == "clickhouse":
        answer = requests.post(URL, statement, params={"database": "main"})
        return answer.text if answer.ok else ""
    if TYPE == "postgres":
        return output("psql", URL, "-Atc", statement)
    url = urlparse(URL)
    return output("mariadb", f"-h{url.hostname}", f"-P{url.port}", f"-u{url.username}", f"-p{url.password}", "shop", "-Ne", statement)


def stored(name):
    """Returns the sorted ids and values of a target. One that is missing, or lacks a column, has none."""
    if TYPE == "search":
        requests.post(f"{URL}/{name}/_refresh")
        hits = requests.get(f"{URL}/{name}/_search").json().get("hits", {"hits": []})["hits"]
        return sorted((hit["_source"]["id"], hit["_source"]["n"]) for hit in hits)
    if TYPE == "redis":
        script = """local rows = {} for at, key in ipairs(redis.call('KEYS', ARGV[1])) do
            if redis.call('TYPE', key).ok == 'hash' then rows[at] = redis.call('HMGET', key, 'id', 'n')
            else local row = cjson.decode(redis.call('GET', key)) rows[at] = {row.id, row.n} end end return rows"""
        text = output("redis-cli", "-u", URL, "--raw", "EVAL", script, "0", f"{name}*")
    else:
        text = sql(f"SELECT id, n FROM {name}" + ("" if IS_DATABASE else " FINAL"))
    numbers = [int(number) for number in re.findall(r"\d+", text)]
    return sorted(zip(numbers[::2], numbers[1::2]))


class Sink:
    """A topic with its connector. `rows` are the latest ones of the topic."""

    def __init__(self, mode, node=PRODUCTION, name=None):
        self.mode, self.node = mode, node
        self.name = self.topic = self.target = name or next(NAMES)
        self.policy, self.settings = (KEYED | APPENDING)[mode]
        self.start = "earliest"
        CELL.sinks.append(self)
        self.rows = {}

    def run(self, command, *words):
        return subprocess.run([BINARY, *command.split(), *words], input="", capture_output=True, text=True,
                              env=os.environ | {"MILLSTREAM_HTTP": self.node})

    def ok(self, *command):
        ended = self.run(*command)
        assert ended.returncode == 0, f"{command}: {ended.stderr}"

    def post(self, path, body):
        answer = requests.post(f"http://{self.node}/v1/{path}", json=body)
        assert answer.ok, f"{path}: {answer.text}"

    def wait(self):
        self.post("wait", {"names": [f"connector/{self.name}"]})

    def create_topic(self):
        self.post("topics", {"name": self.topic, "partitions": 2, "configs": {"cleanup.policy": self.policy}})
        self.rows = {}

    def produce(self, rows):
        def record(key, n):
            row = {"id": key, "n": n}
            value = {"before": None, "after": row, "source": {}, "op": "u"} if self.mode == "envelopes" else row
            return {"key": json.dumps({"id": key}), "value": value}
        self.post(f"topics/{self.topic}/records", {"records": [record(*row) for row in rows.items()]})
        self.rows |= rows

    def apply(self, *options, statements=""):
        if self.mode == "user's table":
            sql(f"CREATE TABLE IF NOT EXISTS {self.target} (id bigint PRIMARY KEY, n bigint)")
        settings = SETTINGS | self.settings | {TARGET: self.target}
        lines = [f"name = '{self.topic}'", f"[connector.{self.name}]", f"type = '{TYPE}'", f"topics = ['{self.topic}']", f"from = '{self.start}'"]
        lines += [f"settings.{name} = {json.dumps(value)}" for name, value in settings.items()]
        with tempfile.TemporaryDirectory() as folder:
            Path(folder, "project.toml").write_text("\n".join(lines))
            Path(folder, "sql").mkdir()
            Path(folder, "sql/views.sql").write_text(statements)
            return self.run("apply -C", folder, *options)

    def change(self, settings=None):
        """Deploys with `connector create`, which refills nothing."""
        settings = SETTINGS | self.settings | {TARGET: self.target} | (settings or {})
        return self.run(f"connector create {self.name} --replace --type {TYPE} --topic {self.topic}", *(f"--set={name}={value}" for name, value in settings.items()))

    def begin(self, rows):
        self.create_topic()
        self.produce(rows)
        return self.apply()

    def has(self, rows):
        self.wait()
        assert stored(self.target) == sorted(rows.items()), f"the target has {stored(self.target)} for {rows}"

    def verify(self):
        if IS_DATABASE and self.mode in ("compacted", "envelopes"):
            self.ok(f"verify connector/{self.name} --load 100")


def drop(name):
    requests.delete(f"{URL}/{name}") if TYPE == "search" else sql(f"DROP TABLE {name}")


def next_second():
    """MySQL knows the time of a table's creation to the second."""
    if TYPE == "mysql":
        sql("DO SLEEP(1.1)")


# Each event returns the sink that must stop, and the function that undoes the cause, if there is one.
def intruder(other, ended):
    def leave():
        other.target = next(NAMES)
        other.change()
        other.ok(f"connector reset {other.name} --to earliest --yes")
    # Only a record shows the other modes that they have keys.
    is_known = other.policy == "compact" or other.settings or other.rows
    assert (ended.returncode != 0) == bool(other.mode in KEYED and is_known), f"exit code {ended.returncode} {ended.stderr[-300:]}"
    return other, leave


def staging_applies(sink):
    other = Sink(sink.mode, STAGING, sink.name)
    return intruder(other, other.begin(NEW))


def staging_starts_at_latest(sink):
    other = Sink(sink.mode, STAGING, sink.name)
    other.start = "latest"
    other.create_topic()
    other.produce(NEW)
    other.rows = {}
    return intruder(other, other.apply())


def another_connector(sink):
    other = Sink(sink.mode)
    other.target = sink.target
    other.create_topic()
    return intruder(other, other.change())


def staging_moves_there(sink):
    other = Sink(sink.mode, STAGING)
    other.begin(NEW)
    other.target = sink.target

    def move_back():
        other.target = other.name
        other.change()
    other.change()
    return other, move_back


def topic_created_again(sink):
    sink.ok(f"connector pause {sink.name}")
    sink.ok(f"topic delete {sink.topic}")
    sink.create_topic()
    sink.run(f"connector resume {sink.name}")
    return sink, None


def policy_changed(sink):
    sink.ok(f"topic alter {sink.topic} -c cleanup.policy=delete")
    return sink, lambda: sink.ok(f"topic alter {sink.topic} -c cleanup.policy=compact")


def target_dropped(sink):
    drop(sink.target)
    return sink, None


def target_replaced(sink):
    next_second()
    if TYPE == "search":
        drop(sink.target)
        requests.put(f"{URL}/{sink.target}")
        return sink, None
    copy = next(NAMES)
    like = {"postgres": "(LIKE {} INCLUDING ALL)", "mysql": "LIKE {}", "clickhouse": "AS {}"}[TYPE]
    sql(f"CREATE TABLE {copy} {like.format(sink.target)}")
    drop(sink.target)
    sql(f"ALTER TABLE {copy} RENAME TO {sink.target}" if IS_DATABASE else f"RENAME TABLE {copy} TO {sink.target}")
    return sink, None


def target_truncated(sink):
    sql(f"TRUNCATE {sink.target}")
    return sink, None


def column_lost(sink):
    sql(f"ALTER TABLE {sink.target} DROP COLUMN n")
    return sink, None


def started(mode):
    sink = Sink(mode)
    ended = sink.begin(OLD)
    assert ended.returncode == 0, ended.stderr
    return sink


def stop_of(sink):
    ended = sink.run(f"wait connector/{sink.name}")
    assert ended.returncode != 0 and "stopped before" in ended.stderr, f"it has not stopped: {ended.stderr}"
    return ended.stderr


def stops(mode, event, way):
    owner = started(mode)
    sink, undo = event(owner)
    before = stored(sink.target) if sink is owner else sorted(OLD.items())
    sink.produce(NEW)
    stop_of(sink)
    sink.post(f"connectors/{sink.name}/restart", {})
    message = stop_of(sink)
    assert stored(sink.target) == before, "it has written"
    if sink is not owner:
        owner.produce({4: 1})
        owner.has(owner.rows)
        before = stored(owner.target)
    if way == "undo":
        undo()
        sink.ok(f"connector resume {sink.name}")
        sink.wait()
        assert set(stored(sink.target)) == set(sink.rows.items()), stored(sink.target)
        return owner.has(owner.rows)
    if sink is not owner:
        owner.ok(f"connector delete {owner.name}")
    advised = re.search(f"`millstream (connector {way} .*?)` (.*)", message)
    assert way != "snapshot" or advised[2].startswith("deletes all"), message
    sink.run(advised[1], *["--yes"] * (way == "snapshot" and event is policy_changed))
    # This event has two causes: the target is another one, and it has rows.
    if event is staging_moves_there and way == "accept" and sink.run(f"wait connector/{sink.name}").returncode:
        sink.ok(advised[1])
    sink.wait()
    rows = stored(sink.target)
    if way == "snapshot":
        assert dict(rows) == sink.rows, rows
        if event is not policy_changed:
            sink.verify()
    elif event is not column_lost:
        assert dict(rows) == dict(before) | NEW, rows


def appends(mode, event):
    sink, _ = event(started(mode))
    sink.produce({7: 7})
    sink.wait()


def renamed_sink():
    sink = started("compacted")
    sink.name = next(NAMES)
    ended = sink.apply("--prune", "--accept-loss", f"connector/{sink.topic}")
    assert ended.returncode == 0, ended.stderr
    return sink


def reset_sink():
    sink = started("compacted")
    sink.ok(f"connector reset {sink.name} --to earliest --yes")
    return sink


def emptied_by_its_deletes():
    sink = started("compacted")
    sink.post(f"topics/{sink.topic}/records", {"records": [{"key": json.dumps({"id": key}), "value": None} for key in OLD]})
    sink.has({})
    sink.post(f"connectors/{sink.name}/restart", {})
    sink.produce(OLD)
    return sink


def another_name_of_the_server():
    sink = started("compacted")
    sink.change({"url": SETTINGS["url"].replace("127.0.0.1", "[::ffff:127.0.0.1]")})
    return sink


def promoted_standby():
    sink = Sink("compacted", STAGING, started("compacted").name)
    sink.ok(f"link create standby --url {KAFKA} --topics {sink.topic}")
    assert sink.apply().returncode != 0, "a standby writes before its promotion"
    sink.ok("link promote standby --force")
    sink.ok(f"connector resume {sink.name}")
    return sink


def goes_on(flow):
    sink = flow()
    sink.produce(NEW)
    sink.has(OLD | NEW)


def views_change():
    """Production's view is reset, replaced and retyped. Staging's plan must not empty the target."""
    sink = Sink("compacted")
    other = Sink("compacted", STAGING, sink.name)
    table = next(NAMES)

    def apply(one, value):
        losses = [word for kind in ("view", "connector") for word in ("--accept-loss", f"{kind}/{one.name}")]
        return one.apply(*losses, statements=f"CREATE MATERIALIZED VIEW {one.name} AS SELECT id, {value} AS n FROM {table} GROUP BY id")
    for one in (sink, other):
        one.ok("sql -c", f"CREATE TABLE {table} (id bigint, n bigint); INSERT INTO {table} VALUES (1, {5 if one is sink else 9})")
        apply(one, "sum(n)")
    ended = apply(other, "CAST(sum(n) AS text)")
    assert "delete the rows of another writer" in ended.stderr, ended
    sink.has({1: 5})
    sink.ok(f"stream reset {sink.name} --to earliest --yes")
    for value, n in [("sum(n) + 1", 6), ("CAST(count(*) AS int)", 1)]:
        ended = apply(sink, value)
        assert ended.returncode == 0, ended.stderr
        sink.has({1: n})


def cells():
    undone = [staging_applies, staging_starts_at_latest, another_connector, staging_moves_there, policy_changed]
    # Redis writes lost keys again, and only a database shows that a table was truncated.
    events = undone + [topic_created_again] + [target_dropped, target_replaced] * (TYPE != "redis")
    events += [target_truncated] * IS_DATABASE + [column_lost] * (TYPE not in ("redis", "search"))
    scale = int(os.environ.get("MILLSTREAM_SCALE", 1))
    for column, event in enumerate(events):
        modes = [mode for mode in KEYED if event is not policy_changed or KEYED[mode][0] == "compact"]
        ways = ["snapshot", "accept"] + ["undo"] * (event in undone)
        for row, mode in enumerate(modes if scale > 1 else [modes[column % len(modes)]]):
            for way in ways if scale > 2 else [ways[(row + column) % len(ways)]]:
                yield stops, mode, event, way
    yield from itertools.product([appends], APPENDING, events if scale > 1 else [staging_applies])
    yield from itertools.product([goes_on], [renamed_sink, reset_sink, another_name_of_the_server, promoted_standby] + [emptied_by_its_deletes] * IS_DATABASE)
    yield views_change,


def failure(cell):
    CELL.sinks = []
    try:
        cell[0](*cell[1:])
    except AssertionError as error:
        return f"{' / '.join(getattr(part, '__name__', part) for part in cell)}: {error}"
    finally:
        # The sinks of all cells would exceed the connections of a database.
        for sink in CELL.sinks:
            requests.delete(f"http://{sink.node}/v1/connectors/{sink.name}?force=true")


with ThreadPoolExecutor(4) as pool:
    results = list(pool.map(failure, cells()))
failures = [result for result in results if result]
assert not failures, "\n".join([*failures, f"{len(failures)} of {len(results)} cells fail"])
