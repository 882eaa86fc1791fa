"""Transactions through both protocols, on a node with sql.memory.bytes=33554432."""
import os

import psycopg
import sqlalchemy
from client import Client, eventually, same
from confluent_kafka import Consumer, TopicPartition

db, other = Client(), Client()
RATES, FIRST = "SELECT id, rate FROM rates ORDER BY id", [(1, 10), (2, 20)]
db.run("""CREATE TABLE rates (id int PRIMARY KEY, rate int) WITH (partitions = 2); CREATE TABLE notes (n int, note text);
    INSERT INTO rates VALUES (1, 10), (2, 20); CREATE MATERIALIZED VIEW total AS SELECT sum(rate) AS rate FROM rates""")
db.lists("SELECT rate FROM total", [30])

# Nothing stays of a transaction that fails, whether BEGIN, a query string or a pipeline delimits it.
for end in ["ROLLBACK", "COMMIT"]:
    db.fails("BEGIN; DELETE FROM rates; INSERT INTO rates VALUES (1, 'x')", "22P02")
    db.fails("SELECT 1", "25P02")
    same(db.run(end).statusmessage, "ROLLBACK")
for last in ["INSERT INTO rates VALUES (1, 'x')", "SELECT 'x'::int"]:
    db.fails(f"DELETE FROM rates; INSERT INTO notes VALUES (1); {last}", "22P02")
try:
    db.connection.cursor().executemany("INSERT INTO rates VALUES (%s, %s::int)", [(4, "11"), (3, "x")])
    raise AssertionError("x is a number")
except psycopg.DataError:
    pass
try:
    with sqlalchemy.create_engine("postgresql+psycopg://").begin() as connection:
        connection.execute(sqlalchemy.text("DELETE FROM rates WHERE id > :id"), {"id": 0})
        connection.execute(sqlalchemy.text("INSERT INTO rates VALUES (1, 'x')"))
except sqlalchemy.exc.DataError:
    pass
lost = psycopg.connect()
lost.execute("DELETE FROM rates")
lost.close()
db.gives(RATES, FIRST)
db.lists("SELECT n FROM notes", [])
same(db.notices, [])

# A transaction sees its own rows beside the newest ones of others, who see them after COMMIT.
db.run("BEGIN; DELETE FROM rates WHERE id = 2; INSERT INTO notes VALUES (1, 'a'); INSERT INTO rates VALUES (3, 30)")
db.run("UPDATE rates SET rate = rate + %s", [1])
with db.connection.cursor().copy("COPY notes FROM STDIN") as copy:
    copy.write_row((2, "b"))
other.run("INSERT INTO notes VALUES (0, 'other')")
db.gives(RATES, [(1, 11), (3, 31)])
db.lists("SELECT count(*) FROM notes", [3])
db.lists("SELECT n FROM notes WHERE _timestamp > now() - interval '1 hour' ORDER BY _offset DESC LIMIT 2", [2, 1])
other.gives(RATES, FIRST)
other.lists("SELECT n FROM notes", [0])
db.run("SAVEPOINT a; DELETE FROM rates; SAVEPOINT b; INSERT INTO notes VALUES (9, 'undone')")
db.fails("INSERT INTO rates VALUES (NULL, 1)", "23502")
db.run("ROLLBACK TO a")
db.fails("RELEASE b", "3B001")
db.run("ROLLBACK TO SAVEPOINT a; INSERT INTO notes VALUES (3, 'c'); RELEASE a; COMMIT")
other.gives(RATES, [(1, 11), (3, 31)])
other.lists("SELECT n FROM notes ORDER BY _offset", [0, 1, 2, 3])
eventually(lambda: other.run("SELECT rate FROM total").fetchall() == [(42,)])
db.fails("SAVEPOINT a", "25P01")
db.fails("SELECT rate FROM rates FOR UPDATE", "0A000", "no locks")

# The second table refuses its record, so the first one's is aborted.
db.run("CREATE TABLE one (note text) WITH (max.message.bytes = 500); CREATE TABLE two (note text) WITH (max.message.bytes = 500)")
for first, second in [(1, 600), (600, 1)]:
    db.run(f"BEGIN; INSERT INTO one VALUES (repeat('x', {first})); INSERT INTO two VALUES (repeat('x', {second}))")
    db.fails("COMMIT", "22000")
db.lists("SELECT note FROM one UNION ALL SELECT note FROM two", [])

# The second of two transactions that change a row fails, and leaves no record.
consumer = Consumer({"bootstrap.servers": os.environ["MILLSTREAM_KAFKA"], "group.id": "g", "isolation.level": "read_uncommitted"})
ends = lambda: [consumer.get_watermark_offsets(TopicPartition(*one)) for one in [("rates", 0), ("rates", 1), ("notes", 0)]]
UPSERT = "INSERT INTO rates VALUES (1, 0) ON CONFLICT (id) DO UPDATE SET rate = rates.rate + 1"
for change in ["UPDATE rates SET rate = rate + 1", "DELETE FROM rates WHERE id = 1", UPSERT, "TRUNCATE rates"]:
    db.run(f"BEGIN; INSERT INTO notes VALUES (9, 'lost'); {change}")
    other.run("UPDATE rates SET rate = rate + 100 WHERE id = 1")
    before = ends()
    db.fails("COMMIT", "40001", "rates")
    same(ends(), before, change)
db.run("BEGIN; INSERT INTO rates VALUES (4, 1) ON CONFLICT DO NOTHING")
other.run("INSERT INTO rates VALUES (4, 40)")
db.fails("COMMIT", "40001")
db.run("BEGIN; INSERT INTO rates VALUES (5, 1)")
other.run("INSERT INTO rates VALUES (5, 50)")
db.fails("COMMIT", "40001")
other.run("DELETE FROM rates WHERE id = 5")
db.run("BEGIN; UPDATE rates SET rate = 32 WHERE id = 3")
other.run("UPDATE rates SET rate = rate + 100 WHERE id = 1")
db.run("UPDATE rates SET rate = rate + 1 WHERE id = 1; COMMIT")
other.gives(RATES, [(1, 512), (3, 32), (4, 40)])

# The rows of a dropped table go nowhere, and fail the transaction if it did not drop the table itself.
db.run("BEGIN; INSERT INTO one VALUES ('old'); DROP TABLE one; CREATE TABLE one AS SELECT 'new' AS note; COMMIT")
db.run("BEGIN; INSERT INTO one VALUES ('lost'); INSERT INTO two VALUES ('lost')")
other.run("DROP TABLE two; CREATE TABLE two (note text)")
db.fails("COMMIT", "42P01", "two")
db.lists("SELECT note FROM one UNION ALL SELECT note FROM two", ["new"])

# Others use a dropped table until COMMIT, which fails if it has got a reader or another table has its name.
for change, state in [("INSERT INTO one VALUES ('new')", "40001"), ("CREATE MATERIALIZED VIEW reader AS SELECT count(*) FROM one", "22000"), ("DROP TABLE one CASCADE; CREATE TABLE one AS SELECT 'new' AS note", "40001")]:
    db.run("BEGIN; DROP TABLE one CASCADE; CREATE TABLE one AS SELECT 1 AS n")
    other.lists("SELECT DISTINCT note FROM one", ["new"])
    other.run(change)
    db.fails("COMMIT", state)
# A row that the new table refuses leaves the old one.
db.fails("DROP TABLE one; CREATE TABLE one WITH (max.message.bytes = 500) AS SELECT repeat('x', 600) AS n", "22000")
db.lists("SELECT note FROM one", ["new"])

# Large transactions wait outside the node, and share the limit of INSERT.
LARGE = "INSERT INTO two SELECT repeat('x', 100000) || value FROM generate_series(1, 40)"
db.run("BEGIN;" + f"{LARGE};" * 4)
db.gives("SELECT count(*), sum(substr(note, 100001)::int) FROM two", [(160, 4 * 820)])
db.run("SAVEPOINT a")
db.fails(f"{LARGE};" * 6, "53200", "transaction")
db.run("ROLLBACK TO a; COMMIT")
other.lists("SELECT count(*) FROM two", [160])
