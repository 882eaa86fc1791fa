"""Lookups by key, with parameters or with values in their text, which the node answers without a worker. root is an administrator, and ann has no rights.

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


def worker_calls():
    login = {"authorization": "Basic " + base64.b64encode(b"root:secret").decode()}
    with urllib.request.urlopen(urllib.request.Request(f"http://{os.environ['MILLSTREAM_HTTP']}/metrics", headers=login)) as answer:
        return re.search(r"^millstream_query_node_calls_total\S* (\S+)", answer.read().decode(), re.M)[1]


def outcome(sql, values, client=db):
    """Returns the rows or the error's state, the columns and the notices."""
    client.notices.clear()
    try:
        cursor = client.run(sql, values or None, prepare=False)
    except psycopg.Error as error:
        return error.sqlstate, None, None
    return cursor.fetchall(), [tuple(column) for column in cursor.description], client.notices[:]


def checked(sql, *values, client=db):
    """Also checks the statement with the values in its text, after a run that can keep it."""
    inline = psycopg.ClientCursor(client.connection).mogrify(sql, values or None)
    outcome(inline, (), client)
    for text, parameters in [(inline, ()), (sql, values)]:
        found = outcome(text, parameters, client)
        same(found, outcome(f"{text} /* {next(comments)} */", parameters, client), f"{text} with {parameters}")
    return found[0]


def kept(sql, *values, client=db):
    """Returns the rows once the statement needs no worker."""
    def runs_in_node():
        before = worker_calls()
        client.run(sql, values or None, prepare=False)
        return worker_calls() == before

    print(sql, values, flush=True)
    eventually(runs_in_node)
    return checked(sql, *values, client=client)


# psycopg sends a text without a type, as node-postgres does, and other values with their types, as JDBC does.
NOON, ID = datetime.datetime(2024, 2, 29, 12, 0, 0, 500), uuid.UUID(int=0xABC)
KEYS = {
    "bigint": [7, "7", 2**40, 2**70, "+7", " 7", "7.0", 7.0, 7.4, decimal.Decimal("7.0"), decimal.Decimal("7.4")],
    "integer": [7, "7", 2**32 + 7, True],
    "text": ["7", "7", "7 ", "", 7],
    "varchar(3)": ["abc", "abc", "abcd"],
    "uuid": [ID, str(ID), str(ID).upper(), ID.hex],
    "numeric(6, 2)": [decimal.Decimal("-1.5"), "-1.50", "-1.501", "-1.500", "-15e-1", 10**9, -1.5, "NaN"],
    "numeric": [decimal.Decimal("7.0"), "7", 7, "7.01", 7.0],
    "date": [NOON.date(), "2024-02-29", "2024-2-29", "2023-02-29", NOON],
    "timestamp": [NOON, str(NOON), f"{NOON}4", f"{NOON}+02", NOON.date(), NOON.replace(tzinfo=datetime.timezone.utc)],
    "timestamptz": [NOON.replace(tzinfo=datetime.timezone.utc), "2024-02-29 13:00:00.0005+01", NOON, str(NOON), "2024-02-29 13:00:00.0005"],
}
db.run("SET TIME ZONE 'Europe/Oslo'")
for number, (kind, values) in enumerate(KEYS.items()):
    db.run(f"CREATE TABLE k{number} (id {kind} PRIMARY KEY, doc jsonb); INSERT INTO k{number} VALUES ('{values[1]}', '[1]')")
    sql = f"SELECT * FROM k{number} WHERE id = %s"
    for value in values[:2]:
        same(len(kept(sql, value)), 1, kind)
    for value in [*values[2:], None, "x"]:
        checked(sql, value)
for table, cast, values in [("k0", "int", [7, 2**32 + 7, decimal.Decimal("7.4")]), ("k0", "float4", [7, 8]), ("k3", "varchar(2)", ["ab", "abc"]),
                            ("k4", "uuid", [ID, "x"]), ("k5", "numeric(3, 0)", ["1", "-1.5"]), ("k8", "date", [NOON, NOON])]:
    for value in values:
        checked(f"SELECT * FROM {table} WHERE id = %s::{cast}", value)

# Values in the text
db.run(r"INSERT INTO k2 VALUES ('it''s', '[2]'), ('7''', '[3]'), ('a\b', '[4]'), ('$1', '[5]')")
for table, first, others in [("k0", "7", ["007", "8", "'7'", "-7", "7.0", "7e0", "0_7", "7+1", "7::text", "99999999999999999999", "$1"]),
                             ("k2", "'7'", ["'7'''", "'it''s'", r"'a\b'", r"E'a\b'", "'$1'", "'7'\n'x'", "'7' 'x'", "7", "'7'||'x'", "'7"]),
                             ("k4", f"'{ID}'::uuid", ["'x'::uuid", "7::uuid", f"'{ID.hex}'::uuid"]), ("k7", "'2024-02-29'", ["19782", "'epoch'"])]:
    same(len(kept(f"SELECT * FROM {table} WHERE id={first} LIMIT 21")), 1, first)
    for value in others * 2:
        checked(f"SELECT * FROM {table} WHERE id={value} LIMIT 21")

# Time zone
sql = "SELECT id FROM k9 WHERE id = %s"
kept(sql, KEYS["timestamptz"][0])
same(checked(sql, str(NOON)), [])
db.run("SET TIME ZONE 'UTC'")
same(len(checked(sql, str(NOON))), 1)

# Forms
db.run("CREATE TABLE t (a int, b text, n int, PRIMARY KEY (a, b)); INSERT INTO t VALUES (1, 'x', 10), (1, 'y', 20), (2, 'x', 30)")
db.run("CREATE MATERIALIZED VIEW v AS SELECT a, max(n) AS n FROM t GROUP BY a")
TABLE, VIEW = "SELECT * FROM t WHERE a = %s AND b = %s", "SELECT * FROM v WHERE a = %s"
LIMITED = "SELECT n FROM t WHERE a = %s AND b = %s LIMIT %s"
same(kept('SELECT x.n AS "N", b, n, _partition FROM public.t x WHERE (%s = b) AND x.a = %s::integer ORDER BY a LIMIT 21', "y", 1), [(20, "y", 20, 0)])
same(kept("SELECT n FROM latest(t) WHERE a = %s AND b = %s", 2, "y"), [])
same(kept(LIMITED, 1, "x", 1), [(10,)])
same(checked(LIMITED, 1, "x", 0), [])
for sql in [f"{TABLE} LIMIT 0", f"{TABLE} OFFSET 1", f"{TABLE} AND n > 15", f"{TABLE} AND a = 2", TABLE.replace("AND", "OR") + " ORDER BY n",
            *(TABLE.replace("*", item) for item in ["n + 1", "count(*)", "_value"]), TABLE.replace(" t ", " (SELECT * FROM t ORDER BY n LIMIT 1) t ")]:
    for values in [(1, "y"), (1, "x"), (1, "y")]:
        checked(sql, *values)

# Other reads of few rows have a single stream.
for sql in ["SELECT n + 1 FROM v WHERE a IN (1, 2)", "SELECT sum(n) FROM t WHERE a = 1", "SELECT * FROM v WHERE a > 1 ORDER BY a LIMIT 9",
            "SELECT v.* FROM t JOIN v ON v.a = t.n WHERE t.a = 1", "SELECT b, count(*) FROM (SELECT * FROM t LIMIT 9) t GROUP BY b"]:
    plan = str(db.rows(f"EXPLAIN {sql}"))
    assert "RepartitionExec" not in plan, plan

# pgx describes a named statement before it binds values.
same(kept(VIEW, 1), [(1, 20)])
raw = db.connection.pgconn
raw.prepare(b"named", VIEW.replace("%s", "$1").encode())
described, before = raw.describe_prepared(b"named"), worker_calls()
same((described.nparams, described.fname(1), raw.exec_prepared(b"named", [b"2"]).get_value(0, 1), worker_calls()), (1, b"n", b"30", before))

# now()
first = db.run(VIEW.replace("*", "now()"), [1]).fetchone()
eventually(lambda: db.run(VIEW.replace("*", "now()"), [1]).fetchone() > first)
soon = db.rows("SELECT now() + interval '1 second'")[0][0]
eventually(lambda: not db.run(f"{VIEW} AND now() < '{soon}'", [1]).fetchall())

# End offsets and the open transaction
same(kept(TABLE, 3, "x"), [])
other.run("INSERT INTO t VALUES (3, 'x', 1)")
same(checked(TABLE, 3, "x"), [(3, "x", 1)])
for change, rows in [("UPDATE t SET n = 2", [(3, "x", 2)]), ("DELETE FROM t WHERE a = 3", []), ("TRUNCATE t", [])]:
    db.run(f"BEGIN; {change}")
    same((checked(TABLE, 3, "x"), checked(TABLE, 3, "x", client=other)), (rows, [(3, "x", 1)]))
    db.run("ROLLBACK")

# Rights
same(checked(VIEW, 1, client=ann), "42P01")
command("acl create ann --operation describe --topic v")
same(checked(VIEW, 1, client=ann), "42501")
command("acl create ann --operation read --topic v")
same(kept(VIEW, 1, client=ann), [(1, 20)])
command("acl delete ann --operation read --topic v")
same(checked(VIEW, 1, client=ann), "42501")

# Inlined functions, and the rights on those that a body calls
db.run("CREATE FUNCTION copy_of(int) RETURNS int RETURN $1; CREATE FUNCTION calls(int) RETURNS int RETURN copy_of($1)")
for body, value in [("$1", 20), ("$1 + 1", 21)]:
    other.run(f"CREATE OR REPLACE FUNCTION copy_of(int) RETURNS int RETURN {body}")
    for _ in range(3):
        same(checked("SELECT calls(n::int) FROM v WHERE a = %s", 1), [(value,)])
for name in ["calls", "copy_of"]:
    same(checked("SELECT calls(%s)", 1, client=ann), "42883")
    command(f"acl create ann --operation read --topic {name}")
same(checked("SELECT calls(%s)", 1, client=ann), [(2,)])

# Search path and plain views
db.run("CREATE TABLE app.v (a int PRIMARY KEY); INSERT INTO app.v VALUES (1); SET search_path = app, public")
same(kept(VIEW, 1), [(1,)])
db.run("DROP TABLE app.v")
same(checked(VIEW, 1), [(1, 20)])
for column, value in [("n", 20), ("a", 1)]:
    other.run(f"CREATE OR REPLACE VIEW plain AS SELECT a, {column} AS x FROM v")
    same(checked("SELECT x FROM plain WHERE a = %s", 1), [(value,)])

# Definition and health of a materialized view
other.run("DROP VIEW plain; CREATE OR REPLACE MATERIALIZED VIEW v AS SELECT 60 / max(n) AS share, a FROM t GROUP BY a")
same(outcome(VIEW, [1])[0], [(3, 1)])
kept(VIEW, 1)
other.run("UPDATE t SET n = 0 WHERE a = 3")
eventually(lambda: isinstance(outcome(VIEW, [1])[0], str))
command("stream pause v")
assert "is paused" in outcome(VIEW, [1])[2][0]

# Schema
other.run("DROP MATERIALIZED VIEW v; ALTER TABLE t ADD COLUMN more text")
same((checked(VIEW, 1), checked(TABLE, 1, "x")), ("42P01", [(1, "x", 10, None)]))
other.run("DROP TABLE t; CREATE TABLE t (b text, a int, PRIMARY KEY (b, a)); INSERT INTO t VALUES ('x', 1)")
same(checked(TABLE, 1, "x"), [("x", 1)])
