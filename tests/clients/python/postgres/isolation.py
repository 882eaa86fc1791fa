"""Two sessions at each isolation level end as in PostgreSQL, whose URL is the argument."""

import sys
from concurrent.futures import ThreadPoolExecutor

import psycopg
from client import Client, eventually, same

SETUP = """DROP TABLE IF EXISTS a; DROP TABLE IF EXISTS b; DROP TABLE IF EXISTS log;
    CREATE TABLE a (id int PRIMARY KEY, n int); INSERT INTO a VALUES (1, 100), (2, 100);
    CREATE TABLE b (id int PRIMARY KEY, n int); INSERT INTO b VALUES (1, 100);
    CREATE TABLE log (n int)"""
ONE, BOTH = "SELECT n FROM a WHERE id = 1", "SELECT sum(a.n + b.n) FROM a, b"
COUNT = "SELECT count(*) FROM log"
# Steps of the sessions 0 and 1, in an order in which PostgreSQL waits for no lock.
CASES = {
    "lost update": [
        (0, ONE),
        (1, ONE),
        (0, "UPDATE a SET n = 90 WHERE id = 1; COMMIT"),
        (1, "UPDATE a SET n = 91 WHERE id = 1; COMMIT"),
    ],
    "repeated reads": [
        (0, f"SELECT ({BOTH}), ({COUNT})"),
        (1, "DELETE FROM a WHERE id = 1; INSERT INTO a VALUES (3, 5); INSERT INTO log VALUES (1)"),
        (1, "COMMIT"),
        *[(0, query) for query in [ONE, ONE, BOTH, COUNT, "COMMIT", ONE]],
    ],
    "own rows on a snapshot": [
        (0, COUNT),
        (0, "INSERT INTO log VALUES (1); UPDATE a SET n = n + 1"),
        (1, "INSERT INTO b VALUES (2, 2); COMMIT"),
        *[(0, query) for query in [COUNT, ONE, "COMMIT"]],
    ],
    "skew in one table": [
        (0, BOTH),
        (1, BOTH),
        (0, "UPDATE a SET n = 0 WHERE id = 1; COMMIT"),
        (1, "UPDATE a SET n = 0 WHERE id = 2; COMMIT"),
    ],
    "skew across tables": [
        (0, "UPDATE a SET n = (SELECT sum(n) + 1 FROM b)"),
        (1, "UPDATE b SET n = (SELECT sum(n) + 1 FROM a)"),
        (0, "COMMIT"),
        (1, "COMMIT"),
    ],
    "phantom": [
        (0, f"INSERT INTO log {COUNT}"),
        (1, f"INSERT INTO log {COUNT}"),
        (0, "COMMIT"),
        (1, "COMMIT"),
    ],
}


def answers(sessions, level, steps):
    def answer(session, sql):
        try:
            cursor = sessions[session].run(sql)
        except psycopg.Error as error:
            sessions[session].run("ROLLBACK")
            return error.sqlstate
        return sorted(cursor) if cursor.description else None

    sessions[0].run(SETUP)
    for session in sessions:
        session.run(f"BEGIN ISOLATION LEVEL {level}")
        session.lists("SHOW transaction_isolation", [level])
    rows = [(0, f"SELECT n FROM {table}") for table in ["a", "b", "log"]]
    return [answer(*step) for step in steps + rows]


ours, theirs = [Client(), Client()], [Client(conninfo=sys.argv[1]) for _ in range(2)]
for level in ["read committed", "repeatable read", "serializable"]:
    for name, steps in CASES.items():
        same(answers(ours, level, steps), answers(theirs, level, steps), f"{name}, {level}")

db, other = ours
db.run("SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL REPEATABLE READ")
other.run("CREATE MATERIALIZED VIEW copy AS SELECT id, n FROM a")
queries = ["SELECT sum(n) FROM copy", "SELECT n FROM copy WHERE id IN (1, 7)"]
for change in ["UPDATE a SET n = 1", "INSERT INTO a SELECT generate_series(3, 9000), 1"]:
    db.run("BEGIN")
    before = [db.rows(query) for query in queries]
    other.run(change)
    eventually(lambda: other.rows(queries[0]) == other.rows("SELECT sum(n) FROM a"))
    same([db.rows(query) for query in queries], before, change)
    db.run("COMMIT")

# A snapshot whose records are gone is an error, and so is one of two moments in SERIALIZABLE.
db.run(f"BEGIN; {COUNT}")
other.run("TRUNCATE log")
db.fails(COUNT, "40001", "log")
db.run(f"ROLLBACK; BEGIN ISOLATION LEVEL SERIALIZABLE; {ONE}")
other.run("UPDATE a SET n = n - 10 WHERE id = 1; UPDATE b SET n = n + 10")
db.fails("SELECT n FROM b; COMMIT", "40001")
db.run(f"BEGIN; {COUNT}")
other.run("DROP TABLE log; CREATE TABLE log AS SELECT 0 AS n")
db.fails(COUNT, "40001", "dropped")
db.run("ROLLBACK")

# A query beside a replacement reads the old table or the whole new one.
REPLACE = "DROP TABLE log; CREATE TABLE log (n int); INSERT INTO log VALUES (1), (-1)"
replaced = ThreadPoolExecutor().submit(lambda: [other.run(REPLACE) for _ in range(5)])
reader = Client()
while not replaced.done():
    reader.lists("SELECT sum(n) FROM log", [0])
replaced.result()
