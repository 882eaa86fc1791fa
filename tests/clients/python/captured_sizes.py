"""Large values and many tables of a database source, on a node of 512 MiB.

The arguments are the JSON of limits.py, a function's name, and an engine.
"""

import itertools
import json
import random
import sys
import threading

from command_line import equal, parsed, run, sql
from limits import blob, database, source, until_described

ENGINE = sys.argv[3]
IS_POSTGRES = ENGINE == "postgres"
SCHEMA = "public" if IS_POSTGRES else "shop"
KIND, LARGE = blob(ENGINE, 20_000_000)
SMALL = blob(ENGINE, 3)[1]


def execute(statements):
    return database(ENGINE, statements)


def wait(*names):
    run(f"wait {' '.join(f'connector/{name}' for name in names)} --timeout 300")


def notes(name, table):
    return [row["note"] for row in sql(f'SELECT note FROM "{name}.{SCHEMA}.{table}" ORDER BY note')]


def values():
    """A row above the limit follows each policy, in a snapshot and in the log, and its neighbours arrive."""
    identity = "ALTER TABLE docs REPLICA IDENTITY FULL; ALTER TABLE events REPLICA IDENTITY FULL;" * IS_POSTGRES
    # The names are those of the columns in the query that leaves large values out.
    execute(f"""CREATE TABLE docs (total int PRIMARY KEY, c0 {KIND}, note text);
        CREATE TABLE events (total int, c0 {KIND}, note text); {identity}""")

    def insert(first):
        rows = ", ".join(f"({first + n}, {body}, 'n{first + n}')" for n, body in enumerate([SMALL, LARGE, "NULL"]))
        execute(f"INSERT INTO docs VALUES {rows}; INSERT INTO events VALUES {rows}")

    insert(1)
    sources = {
        "skips": "--on-error skip",
        "letters": "--on-error dead-letter --dead-letter-topic letters.dlq",
        "excludes": "--set exclude_columns=*.c0",
        "envelopes": "--on-error skip --set format=debezium",
    }
    for name, options in sources.items():
        run(f"{source(ENGINE, name, 'docs,events')} {options} --no-wait")
    run(f"{source(ENGINE, 'holds', 'docs')} --no-wait")
    wait(*sources)
    insert(4)
    wait(*sources)
    for table in ["docs", "events"]:
        equal(notes("skips", table), ["n1", "n3", "n4", "n6"])
        equal(notes("letters", table), ["n1", "n3", "n4", "n6"])
        equal(notes("excludes", table), [f"n{n}" for n in range(1, 7)])
    letters = sorted((it["note"], it["c0"]) for it in parsed(run("topic consume letters.dlq")))
    equal(letters, [("n2", None)] * 2 + [("n5", None)] * 2)
    until_described("holds", 'total=2: column "c0"')

    # The log has the large value of these changes only in the old row, or twice.
    execute(f"""UPDATE docs SET note = 'kept' WHERE total = 2; UPDATE docs SET c0 = {SMALL} WHERE total = 2;
        DELETE FROM docs WHERE total = 5""")
    wait(*sources, "holds")
    for name in ["skips", "letters", "excludes", "holds"]:
        equal(notes(name, "docs"), ["kept", "n1", "n3", "n4", "n6"])
    envelopes = parsed(run(f"topic consume envelopes.{SCHEMA}.docs").replace("\n\n", "\n"))
    equal([it["op"] for it in envelopes], list("rrccud"))
    equal(envelopes[4]["after"], {"total": 2, "c0": "eHh4", "note": "kept"})


def unchanged_values():
    """PostgreSQL's log omits the large values that an update has kept, so a query reads them."""
    noise = "(SELECT string_agg(md5(n::text), '') FROM generate_series(1, 1000) n)"
    execute(f"""CREATE TABLE docs (id int PRIMARY KEY, body bytea, tags text[], doc jsonb, noise text, note text);
        INSERT INTO docs (id, body, noise) VALUES (1, {LARGE}, {noise}), (2, NULL, {noise});
        INSERT INTO docs (id, tags) VALUES (3, array_fill(repeat('x', 1000), '{{40000}}'));
        INSERT INTO docs (id, doc, noise) VALUES (4, to_jsonb(repeat('x', 20000000)), repeat('x', 20000000))""")
    run(f"{source(ENGINE, 'letters', 'docs')} --on-error dead-letter --dead-letter-topic letters.dlq")
    wait("letters")
    execute("UPDATE docs SET note = 'n' || id")
    wait("letters")
    equal(sql('SELECT note, length(noise) AS n FROM "letters.public.docs"'), [{"note": "n2", "n": 32000}])
    equal([it["id"] for it in parsed(run("topic consume letters.dlq"))], list("134134"))


def tables():
    """Chunks of many tables share their batches with changes, in a first snapshot and in a repeated one."""
    names = [f"t{n}" for n in range(16)]
    rows = ", ".join(f"({n}, 0)" for n in range(40))
    execute("".join(f"CREATE TABLE {it} (id int PRIMARY KEY, n int); INSERT INTO {it} VALUES {rows};" for it in names))
    rng = random.Random(161)
    counter = itertools.count(100)

    def change():
        table, key, number = rng.choice(names), rng.randrange(40), next(counter)
        return rng.choice([
            f"UPDATE {table} SET n = {number} WHERE id = {key};",
            f"DELETE FROM {table} WHERE id = {key};",
            f"INSERT INTO {table} VALUES ({number}, {number});",
        ])

    def during_changes(command):
        has_ended = threading.Event()

        def write():
            while not has_ended.wait(0.2):
                execute("".join(change() for _ in range(10)))

        writer = threading.Thread(target=write)
        writer.start()
        try:
            run(command)
            wait("shop")
        finally:
            has_ended.set()
            writer.join()
        wait("shop")
        reports = parsed(run("verify shop --load 100 -o json"))
        equal({it["outcome"] for it in reports}, {"equal"})

    during_changes(f"{source(ENGINE, 'shop', '*')} --no-wait")
    during_changes("connector snapshot shop")
    # Each version of a row is an event once, whether the log or a snapshot has brought it.
    for name in names:
        records = parsed(run(f"topic consume shop.{SCHEMA}.{name} -o json"))
        events = [json.dumps(it["value"]) for it in records if it["value"] and "millstream.repeat" not in str(it)]
        equal(len(set(events)), len(events))


globals()[sys.argv[2]]()
