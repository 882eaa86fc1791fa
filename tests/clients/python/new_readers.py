"""Crosses each kind of reader with each kind of topic whose history or positions can be gone.

Standard input has the addresses of PostgreSQL, MySQL and a second node, which a link copies.
The script runs all cells, and then fails with the list of the wrong ones. It reads four of its
twelve tables unless MILLSTREAM_SCALE is above 1.
"""
import contextlib
import functools
import os
import subprocess

from command_line import BINARY, HTTP, KAFKA, eventually, parsed, run, sql
from pipeline_changes.node import Receiver
from type_matrix.servers import FOLDER, SERVERS, mysql, postgres

ROWS = 3
VALUES = "VALUES (1), (2), (3)"
COLUMNS = {"keyed": "(id int PRIMARY KEY)", "keyless": "(id int)"}
# The command of each kind of deployment.
COMMANDS = {"view": "stream", "stream": "stream", "function": "function", "rule": "rule", "sink": "connector"}
RECEIVER = Receiver()
cells = {}
at_source = functools.partial(sql, http=SERVERS["source_http"])


def check(cell, found, expected):
    cells[cell] = None if found == expected else f"{cell}: {found}, expected {expected}"


def count(relation):
    return sql(f'SELECT count(*) AS n FROM "{relation}"')[0]["n"]


def name_of(kind, topic):
    return f"{kind}_of_{topic.replace('.', '_')}"


def create(kind, topic, name=None):
    name = name or name_of(kind, topic)
    if kind == "view":
        table = f'latest("{topic}")' if topic.endswith(".keyed") else f'"{topic}"'
        sql(f"CREATE MATERIALIZED VIEW {name} AS SELECT count(*) AS n FROM {table}")
    elif kind == "stream":
        sql(f'CREATE STREAM {name} AS SELECT id FROM "{topic}"')
    elif kind != "query":
        run({
            "function": f"function deploy {name} {FOLDER}/one.js --input {topic} --to {name} --no-wait",
            "rule": f'rule create {name} --topic {topic} --pattern {{"id":[1,2,3]}} --to-topic {name} --same-schema --no-wait',
            "sink": f"connector create {name} --type http-sink --topic {topic} --set url={RECEIVER.url}/{name} --no-wait",
            "queue": f"queue create {name} --topic {topic} --from earliest",
            "lake": f"topic alter {topic} -c lake.enable=true",
        }[kind])


def seen(kind, topic):
    """Returns the number of rows that a reader has got. A queue forgets them."""
    name = name_of(kind, topic)
    if kind == "view":
        return sql(f"SELECT n FROM {name}")[0]["n"]
    if kind == "sink":
        return sum(map(len, RECEIVER.bodies[name]))
    if kind == "queue":
        return len(run(f"queue receive {name} -n 10 --delete").splitlines())
    if kind == "lake":
        run(f"lake commit {topic}")
        return parsed(run(f"lake status {topic} -o json"))[0]["rows"]
    return count(topic) if kind == "query" else len(run(f"topic consume {name}").splitlines())


def settle():
    run("wait --timeout 300")


def refusal(line):
    done = subprocess.run([BINARY, *line.split()], capture_output=True, text=True)
    return done.stderr if done.returncode else ""


def problems(kind):
    return " ".join(row["message"] for row in sql(f"SELECT message FROM system.problems WHERE kind = '{kind}'"))


def until_retention_has_run():
    # The second check begins after the first one has passed all topics.
    for _ in range(2):
        sql("INSERT INTO probe (id, _timestamp) VALUES (1, '2001-01-01')")
        eventually(lambda: count("probe") == 0)


def until_copied(topic):
    eventually(lambda: not refusal(f"topic describe {topic} --http {HTTP}") and count(topic) == ROWS)


def go_to_day(day):
    (FOLDER / "next").write_text(str(day * 86_400_000))
    (FOLDER / "next").replace(FOLDER / "clock-offset")
    until_retention_has_run()


def create_tables():
    """Returns topics that stand for whole tables."""
    (FOLDER / "one.js").write_text("export function process(record, out) { out.json({id: 1}) }")
    # The link comes first, because it needs the ids of its schemas.
    at_source(f"CREATE TABLE linked (id int); INSERT INTO linked {VALUES}")
    run(f"link create old --url {SERVERS['source_kafka']} --topics linked --registry http://{SERVERS['source_http']}")
    until_copied("linked")
    sql("CREATE TABLE probe (id int)")
    run("topic alter probe -c retention.ms=1000 -c retention.from.arrival=false")
    for table, columns in COLUMNS.items():
        for execute in (postgres, mysql, sql):
            execute(f"CREATE TABLE {table} {columns}; INSERT INTO {table} {VALUES}")
    postgres(f"CREATE TABLE declared (id int); INSERT INTO declared {VALUES}")
    postgres("ALTER TABLE keyless REPLICA IDENTITY FULL; ALTER TABLE declared REPLICA IDENTITY FULL")
    run(f"connector create pg --type postgres-cdc --set url={SERVERS['postgres']} --set tables=keyed,keyless,declared")
    run(f"connector create my --type mysql-cdc --set url={SERVERS['mysql']} --set tables=keyed,keyless")
    (FOLDER / "project").mkdir()
    (FOLDER / "project/project.toml").write_text("name = 'p'\n[topic.'pg.public.declared']")
    os.chdir(FOLDER / "project")
    run("apply --adopt")
    sql("CREATE MATERIALIZED VIEW grouped AS SELECT id FROM keyless GROUP BY id; CREATE MATERIALIZED VIEW plain AS SELECT id FROM keyless")
    create("stream", "pg.public.keyless", "streamed")
    create("rule", "keyed", "routed")
    settle()
    topics = ["pg.public.keyed", "my.shop.keyless", "pg.public.declared", "linked"]
    if int(os.environ.get("MILLSTREAM_SCALE", 1)) > 1:
        topics += ["pg.public.keyless", "my.shop.keyed", *COLUMNS, "grouped", "plain", "streamed", "routed"]
    return topics


def new_and_reset_readers_get_all_rows(topics):
    go_to_day(9)
    readers = [(kind, topic) for topic in topics for kind in ["query", *COMMANDS, "queue", "lake"]]
    for reader in readers:
        create(*reader)
    settle()
    for reader in readers:
        check(f"new {name_of(*reader)}", seen(*reader), ROWS)
    readers = [reader for reader in readers if reader[0] in COMMANDS]
    errors = {one: refusal(f"{COMMANDS[one[0]]} reset {name_of(*one)} --to earliest --yes --http {HTTP}") for one in readers}
    settle()
    for kind, topic in readers:
        check(f"reset {name_of(kind, topic)}", errors[kind, topic] or seen(kind, topic), ROWS if kind == "view" else 2 * ROWS)


def a_source_reports_deleted_rows():
    for topic in ("pg.public.keyless", "my.shop.keyless"):
        run(f"topic empty {topic} --yes")
    run("topic alter pg.public.keyed -c cleanup.policy=delete")
    until_retention_has_run()
    for source in ("pg", "my"):
        run(f"connector restart {source}")
    settle()
    found = problems("topic_differs") + run("connector describe pg") + run("connector describe my")
    for topic in ("pg.public.keyless", "my.shop.keyless", "pg.public.keyed", "my.shop.keyed"):
        check(f"warning of {topic}", f"first records of topic {topic}," in found, topic != "my.shop.keyed")


def a_second_copy_repeats_no_work(topic, source):
    """Deletes a topic, and follows the advice of a refusal."""
    tasks = ["stream", "function", "rule", "sink"]
    before = {kind: seen(kind, topic) for kind in tasks} | {"queue": 0, "view": ROWS, "query": ROWS}

    def each(verb, kinds=tasks):
        for kind in kinds:
            run(f"{COMMANDS[kind]} {verb} {name_of(kind, topic)}")

    each("pause")
    run(f"connector pause {source}")
    is_refused = "--force" in refusal(f"topic delete {topic} --yes --brokers {KAFKA}")
    if is_refused:
        advice = refusal(f"topic delete {topic} --yes --http {HTTP}")
        check(f"readers of {topic}", [kind for kind in before if name_of(kind, topic) in advice], [*tasks, "queue"])
        run(f"topic delete {topic} --yes --force")
    run(f"connector resume {source}")
    until_copied(topic)
    if is_refused:
        skipping = tasks
        if topic.endswith(".keyed"):
            # The stream writes a table, which must not keep rows of the first copy.
            name = name_of("stream", topic)
            assert "reprocess" in refusal(f"stream reset {name} --to latest --yes --http {HTTP}")
            run(f"reprocess stream/{name} --yes --accept-loss topic/{name}")
            before["stream"] = ROWS
            skipping = [kind for kind in tasks if kind != "stream"]
        each("reset --to latest --yes", skipping)
        run(f"queue purge {name_of('queue', topic)} --yes")
    each("resume")
    run(f"stream reset {name_of('view', topic)} --to earliest --yes")
    settle()
    for kind, rows in before.items():
        check(f"second copy, {name_of(kind, topic)}", seen(kind, topic), rows)


def a_paused_reader_reports_its_loss():
    """The readers of `idle` start behind deleted records, and lose none."""
    topics = ["small", "emptied", "idle"]
    readers = [(kind, topic) for topic in topics for kind in COMMANDS]
    for topic in topics:
        sql(f"CREATE TABLE {topic} (id int)")
    sql(f"INSERT INTO idle {VALUES}; TRUNCATE idle")
    for reader in readers:
        create(*reader)
    sql(f"INSERT INTO small {VALUES}")
    settle()
    for kind, topic in readers:
        run(f"{COMMANDS[kind]} pause {name_of(kind, topic)}")
    for topic in topics:
        sql(f"INSERT INTO {topic} {VALUES}")
    run("topic alter small -c retention.bytes=0")
    run("topic empty emptied --yes")
    eventually(lambda: count("small") == 0)

    def compare(step, losers):
        def named():
            found = problems("records_lost")
            return [reader for reader in readers if name_of(*reader) in found]

        with contextlib.suppress(AssertionError):
            eventually(lambda: named() == losers)
        found = named()
        for reader in readers:
            check(f"{step} {name_of(*reader)}", reader in found, reader in losers)

    compare("loss of", [reader for reader in readers if reader[1] != "idle"])
    for kind, topic in readers:
        run(f"{COMMANDS[kind]} accept-loss {name_of(kind, topic)}")
    compare("accepted loss of", [])


try:
    new_and_reset_readers_get_all_rows(create_tables())
    a_source_reports_deleted_rows()
    for copy in [("linked", "old"), ("my.shop.keyless", "my"), ("pg.public.keyed", "pg")]:
        a_second_copy_repeats_no_work(*copy)
    a_paused_reader_reports_its_loss()
finally:
    wrong = list(filter(None, cells.values()))
    assert not wrong, "\n".join([*wrong, f"{len(wrong)} of {len(cells)} cells are wrong"])
print(len(cells))
