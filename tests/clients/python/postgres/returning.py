"""RETURNING gives the rows as they are stored, and is part of its statement."""
from decimal import Decimal

from client import Client, same

db = Client()
db.run("CREATE TABLE t (id int PRIMARY KEY, price numeric(6, 2), note text); CREATE TABLE ada.log (line text)")
for sql, rows, tag in [
    ("INSERT INTO t (id, price) VALUES (2, 1.005), (1, 3) RETURNING *", [(2, Decimal("1.01"), None), (1, 3, None)], "INSERT 0 2"),
    ("INSERT INTO t (id) VALUES (1), (3) ON CONFLICT DO NOTHING RETURNING id", [(3,)], "INSERT 0 1"),
    ("INSERT INTO t AS o (id) VALUES (4), (1) ON CONFLICT (id) DO UPDATE SET note = 'x' RETURNING o.*", [(4, None, None), (1, 3, "x")], "INSERT 0 2"),
    ("UPDATE t SET price = price * 2 WHERE id = 1 RETURNING price, (SELECT max(price) FROM t)", [(6, 3)], "UPDATE 1"),
    ("UPDATE t SET note = 'y' WHERE false RETURNING id", [], "UPDATE 0"),
    ("DELETE FROM t WHERE id = 1 RETURNING *, id", [(1, 6, "x", 1)], "DELETE 1"),
    ("INSERT INTO ada.log VALUES ('a') RETURNING upper(ada.log.line)", [("A",)], "INSERT 0 1"),
]:
    result = db.run(sql)
    same((result.fetchall(), result.statusmessage), (rows, tag), sql)

db.fails("DELETE FROM t RETURNING 1 / (id - 3)", "22012")
db.fails("DELETE FROM t RETURNING _offset", "0A000", "COMMIT")
db.fails("BEGIN READ ONLY; DELETE FROM t RETURNING id", "25006")
db.run("ROLLBACK; BEGIN; INSERT INTO t (id) VALUES (5)")
db.gives("DELETE FROM t WHERE id > %s RETURNING id + %s", [(14,), (15,)], 3, 10)
db.run("ROLLBACK")

# Prisma describes its statement before it runs it.
raw = db.connection.pgconn
raw.prepare(b"create", b'INSERT INTO "public"."t" ("id","note") VALUES ($1,$2) RETURNING "public"."t"."id", upper("public"."t"."note")')
described = raw.describe_prepared(b"create")
same([(described.param_type(n), described.fname(n), described.ftype(n)) for n in range(2)], [(23, b"id", 23), (25, b"upper", 25)])
same(raw.exec_prepared(b"create", [b"6", b"new"]).get_value(0, 1), b"NEW")
Client().lists("SELECT id FROM t ORDER BY id", [2, 3, 4, 6])

# ORMs match the rows with their objects by position.
db.run("CREATE TABLE spread (id int PRIMARY KEY, note text) WITH (partitions = 3)")
for ids, conflict, returned in [
    ([5, 1, 6, 2, 4, 3], "", [5, 1, 6, 2, 4, 3]),
    ([3, 9, 1, 7, 5, 8], "ON CONFLICT (id) DO UPDATE SET note = 'x'", [3, 9, 1, 7, 5, 8]),
    ([12, 1, 10, 13, 12, 11], "ON CONFLICT DO NOTHING", [12, 10, 13, 11]),
]:
    values = ", ".join(f"({one})" for one in ids)
    db.lists(f"INSERT INTO spread (id) VALUES {values} {conflict} RETURNING id", returned)
