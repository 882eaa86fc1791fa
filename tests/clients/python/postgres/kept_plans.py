"""A kept plan answers as a fresh one does, and outlives nothing that it depends on. root is an administrator, and ann has no rights.

The reference is the same statement with a new comment, which a worker must plan."""

import base64
import datetime
import decimal
import itertools
import os
import re
import subprocess
import urllib.request
import uuid

import psycopg
from client import Client, eventually, same

db, other, ann = (Client(user=user, password="secret") for user in ("root", "root", "ann"))
comments = itertools.count()


def command(words):
    subprocess.run([os.environ["MILLSTREAM_BINARY"], *words.split()], check=True, stdout=subprocess.DEVNULL)


def kept_runs():
    login = {"authorization": "Basic " + base64.b64encode(b"root:secret").decode()}
    request = urllib.request.Request(f"http://{os.environ['MILLSTREAM_HTTP']}/metrics", headers=login)
    with urllib.request.urlopen(request) as answer:
        return re.search(r"^millstream_query_kept_plans_total\S* (\S+)", answer.read().decode(), re.MULTILINE)[1]


def outcome(sql, values, client):
    """Returns the rows or the error, the columns and the notices."""
    client.notices.clear()
    try:
        cursor = client.run(sql, values or None, prepare=False)
    except psycopg.Error as error:
        return error.sqlstate, str(error), None
    if not cursor.description:
        return cursor.rowcount, None, None
    return cursor.fetchall(), [tuple(column) for column in cursor.description], client.notices[:]


def checked(sql, *values, client=db):
    """Also checks the statement with the values in its text."""
    inline = psycopg.ClientCursor(client.connection).mogrify(sql, values or None)
    for text, parameters in [(inline, ()), (sql, values)]:
        found = outcome(text, parameters, client)
        fresh = outcome(f"{text} /* {next(comments)} */", parameters, client)
        # NaN equals itself only as text.
        same(repr(found), repr(fresh), f"{text} with {parameters}")
    return found[0]


def kept(sql, *values, client=db):
    """Returns the rows once both forms of the statement need no planning."""

    def is_kept(text, parameters):
        before = kept_runs()
        client.run(text, parameters, prepare=False)
        return kept_runs() != before

    print(sql, values, flush=True)
    inline = psycopg.ClientCursor(client.connection).mogrify(sql, values or None)
    eventually(lambda: is_kept(inline, None) & is_kept(sql, values or None))
    return checked(sql, *values, client=client)


def kept_for_new_values(sql):
    def is_kept():
        before = kept_runs()
        db.run(sql, [100 + next(comments) % 30_000], prepare=False)
        return kept_runs() != before

    eventually(is_kept)


# Each kind of value in each place of a slot
NOON, ID = datetime.datetime(2024, 2, 29, 12, 0, 0, 500), uuid.UUID(int=0xABC)
NUMBER = decimal.Decimal
KINDS = {
    "bigint": [7, 8, "7", 2**40, 2**63 - 1, 2**70, " 7", "7.0", 7.4, NUMBER("7.0"), NUMBER("7.4")],
    "integer": [7, -7, "7", 2**31 - 1, 2**32 + 7, True],
    "text": ["7", "7 ", "", "it's", 7],
    "varchar(3)": ["abc", "ab", "abcd", "abc "],
    "char(3)": ["ab", "ab ", "abcd"],
    "uuid": [ID, str(ID).upper(), ID.hex],
    "numeric(6, 2)": [NUMBER("1.50"), NUMBER("2.75"), NUMBER("1.504"), "1.50", "1.505", 10**9, 1.5, "NaN"],
    "numeric": [NUMBER("7.0"), NUMBER("7.5"), "7", 7, NUMBER("1e-25")],
    "float8": [0.0, -0.0, 1.5, "NaN", "1e400", 7],
    "date": [NOON.date(), "2024-2-29", "2023-02-29", NOON],
    "timestamptz": [NOON.replace(tzinfo=datetime.UTC), "2024-02-29 13:00:00.0005+01", NOON, "2024-02-29 13:00:00.0005"],
}
READS = [
    "SELECT v, v IN (%s, NULL) AS listed FROM @ WHERE id = 1",
    "SELECT id FROM @ WHERE v = %s AND id IN (1, 2)",
    "SELECT id FROM @ WHERE id = 1 AND v NOT BETWEEN %s AND v",
    "SELECT v + %s AS sum FROM @ WHERE id = 1",
    "SELECT id FROM @ WHERE id = 1 AND v = LOWER(%s)",
    "SELECT id FROM @ WHERE id = 1 AND (v, id) <= (%s, 1)",
    "SELECT EXISTS (SELECT FROM @ WHERE id = 1 AND v = %s)",
]
db.run("SET TIME ZONE 'Europe/Oslo'")
for number, (kind, values) in enumerate(KINDS.items()):
    db.run(f"CREATE TABLE k{number} (id int PRIMARY KEY, v {kind}); INSERT INTO k{number} VALUES (1, '{values[0]}'), (2, NULL)")
    # A slot cannot hold a padded text.
    same((checked if kind == "char(3)" else kept)(READS[1].replace("@", f"k{number}"), values[0]), [(1,)], kind)
    for sql in READS:
        for value in [values[0], *values, None, "x"]:
            checked(sql.replace("@", f"k{number}"), value)
    for value in [values[0], values[0], *values, None, "x"]:
        stored = []
        for comment in ["", f"/* {next(comments)} */"]:
            found = outcome(f"UPDATE k{number} SET v = %s {comment} WHERE id = 2", [value], db)
            stored.append((found, db.rows(f"SELECT v::text FROM k{number} WHERE id = 2")))
            db.run(f"UPDATE k{number} SET v = NULL WHERE id = 2")
        same(*stored, f"{kind} {value!r}")

# Time zone
sql = "SELECT id FROM k10 WHERE id = 1 AND v = %s"
same(kept(sql, "2024-02-29 13:00:00.0005"), [(1,)])
db.run("SET TIME ZONE 'UTC'")
same(checked(sql, "2024-02-29 13:00:00.0005"), [])

# Forms, and literals that are syntax
db.run("""CREATE TABLE t (a int, b text, n int, PRIMARY KEY (a, b)); INSERT INTO t VALUES (1, 'x', 20), (1, 'y', 10), (2, 'x', 30);
    CREATE MATERIALIZED VIEW v AS SELECT a, max(n) AS n FROM t GROUP BY a""")
TABLE, VIEW = "SELECT b, n FROM t WHERE a = %s ORDER BY b", "SELECT n + 1 FROM v WHERE a = %s"
for sql in [
    "SELECT %s",
    VIEW,
    TABLE,
    "SELECT sum(n), min(b) FROM t WHERE a = %s",
    "SELECT * FROM v WHERE a > %s ORDER BY a LIMIT 1",
    "SELECT * FROM v WHERE a BETWEEN 1 AND %s ORDER BY n DESC",
    "SELECT t.b, v.n FROM t JOIN v ON v.a = t.a WHERE t.a = %s ORDER BY 1",
    "SELECT b, count(*) FROM t WHERE a IN (%s, 2) GROUP BY 1 ORDER BY 2, 1 LIMIT 1",
    "SELECT a, b FROM t WHERE (a, b) > (%s, 'x') ORDER BY a, b LIMIT 2",
    "SELECT NOT EXISTS (SELECT 1 FROM t WHERE a = %s AND b = upper('x'))",
    "SELECT (SELECT max(n) FROM t WHERE a = %s), (SELECT max(n) FROM t WHERE a = 2)",
    "SELECT b FROM t WHERE a = 1 AND n < (SELECT n FROM v WHERE a = %s) ORDER BY b LIMIT 1",
]:
    kept(sql, 1)
    kept_for_new_values(sql)
    for value in [2, 3, 0, 1]:
        checked(sql, value)
for value in [2, 2, 2, 1, 3, 2]:
    same(checked("SELECT (SELECT n FROM t WHERE a = %s)", value) == [(30,)], value == 2)
for sql in ["SELECT b, n FROM t WHERE a = 1 ORDER BY %s", "SELECT b, n FROM t WHERE a = 1 ORDER BY b LIMIT %s", "SELECT 6 / (%s - 2)"]:
    for value in [1, 1, 1, 2, 2, 2, 1, 3]:
        checked(sql, value)

# One plan gives a result for a single message, and one that needs many.
db.run("CREATE TABLE wide (id int PRIMARY KEY, note text); INSERT INTO wide SELECT i, repeat('x', 999) || i FROM generate_series(1, 4000) n(i)")
sql = "SELECT id, note FROM wide WHERE id BETWEEN 1 AND %s ORDER BY id"
kept(sql, 2)
for last in [1, 1500, 2, 4000, 0, 900]:
    same([row[0] for row in checked(sql, last)], list(range(1, last + 1)))

# now(), the session and the past
sql = "SELECT now() - interval '1 day' FROM v WHERE a = %s"
eventually(lambda: (before := kept_runs()) and db.run(sql, [1]) and kept_runs() != before)
first = db.run(sql, [1]).fetchone()
eventually(lambda: db.run(sql, [1]).fetchone() > first)
for client, name in [(db, "root")] * 3 + [(ann, "ann")]:
    client.gives("SELECT current_user", [(name,)])
[(past,)] = db.rows("SELECT now()::text")
eventually(lambda: db.rows(f"SELECT now() > '{past}'") == [(True,)])
same(kept(TABLE, 3), [])
other.run("INSERT INTO t VALUES (3, 'x', 1)")
same(checked(TABLE, 3), [("x", 1)])
db.run(f"SET as_of = '{past}'")
same(checked(TABLE, 3), [])
db.run("RESET as_of")

# Transactions
for change, rows in [("UPDATE t SET n = 2", [("x", 2)]), ("DELETE FROM t WHERE a = 3", []), ("TRUNCATE t", [])]:
    db.run(f"BEGIN; {change}")
    same((checked(TABLE, 3), checked(TABLE, 3, client=other)), (rows, [("x", 1)]))
    db.run("ROLLBACK")
db.run("BEGIN ISOLATION LEVEL REPEATABLE READ")
same(kept(TABLE, 3), [("x", 1)])
other.run("DELETE FROM t WHERE a = 3")
same(checked(TABLE, 3), [("x", 1)])
db.run("ROLLBACK")

# Rights. Each user meets the plan of the other.
db.run("CREATE VIEW plain AS SELECT * FROM v")
for sql, steps in [
    (VIEW, [("42P01", "describe --topic v"), ("42501", "read --topic v")]),
    (VIEW.replace(" v ", " plain "), [("42P01", "describe --topic plain")]),
]:
    for state, right in steps:
        kept(sql, 1)
        same(checked(sql, 1, client=ann), state)
        command(f"acl create ann --operation {right}")
    same(kept(sql, 1, client=ann), [(21,)])
command("acl delete ann --operation read --topic v")
same(checked(VIEW, 1, client=ann), "42501")

# Definitions
sql = VIEW.replace(" v ", " plain ")
kept(sql, 1)
other.run("CREATE OR REPLACE VIEW plain AS SELECT a, a AS n FROM v")
same(checked(sql, 1), [(2,)])
kept(VIEW, 1)
db.run("CREATE TABLE app.v (a int PRIMARY KEY, n int); INSERT INTO app.v VALUES (1, 0); SET search_path = app, public")
same(kept(VIEW, 1), [(1,)])
db.run("DROP TABLE app.v; RESET search_path")
same(kept(VIEW, 1), [(21,)])
other.run("DROP VIEW plain; CREATE OR REPLACE MATERIALIZED VIEW v AS SELECT 60 / max(n) AS n, a FROM t GROUP BY a")
same(kept(VIEW, 1), [(4,)])
command("stream pause v")
assert "is paused" in outcome(VIEW, [1], db)[2][0]
sql = "SELECT * FROM t WHERE n = %s"
other.run("DROP MATERIALIZED VIEW v; CREATE INDEX by_n ON t (n)")
same((checked(VIEW, 1), kept(sql, 10)), ("42P01", [(1, "y", 10)]))
other.run("ALTER TABLE t ADD COLUMN more text")
same(kept(sql, 10), [(1, "y", 10, None)])
other.run("DROP INDEX by_n; UPDATE t SET more = 'm'")
same(checked(sql, 10), [(1, "y", 10, "m")])
kept(TABLE, 1)
other.run("DROP TABLE t; CREATE TABLE t (n text, b int, a int, PRIMARY KEY (a, b)); INSERT INTO t VALUES ('x', 5, 1)")
same(checked(TABLE, 1), [(5, "x")])


def described(sql, client=db):
    """Returns the types of the parameters, and the names and types of the columns, or the error's state."""
    for result in (client.connection.pgconn.prepare(b"", sql.encode()), client.connection.pgconn.describe_prepared(b"")):
        if state := result.error_field(psycopg.pq.DiagnosticField.SQLSTATE):
            return state.decode()
    columns = [(result.fname(at).decode(), result.ftype(at)) for at in range(result.nfields)]
    return [result.param_type(at) for at in range(result.nparams)], columns


# Descriptions
sql = "SELECT n, b + 1 FROM t WHERE a = $1"
for _ in range(3):
    same((described(sql), described(sql, ann)), (([23], [("n", 25), ("?column?", 23)]), "42P01"))
    same(described(sql.replace("+ 1", "+ 1.5::float8"))[1][1], ("?column?", 701))
other.run("DROP TABLE t; CREATE TABLE t (n int, b bigint, a text PRIMARY KEY)")
same(described(sql), ([25], [("n", 23), ("?column?", 20)]))
