"""Each way to run a query gives its rows once if it spills, on a node with sql.memory.bytes=4194304."""
import hashlib

from client import Client, same

db = Client()
COUNT = 6000
SORTED = "SELECT min(n) AS m FROM numbers GROUP BY repeat(md5(n::text), 40) ORDER BY md5(min(n)::text)"
db.run(f"CREATE TABLE numbers (n bigint); CREATE TABLE copied (n bigint); INSERT INTO numbers SELECT * FROM generate_series(1, {COUNT})")


def ordered(first):
    return sorted(((n,) for n in range(first, COUNT + 1)), key=lambda row: hashlib.md5(b"%d" % row).hexdigest())


def spilled(found, expected):
    same(found, expected)
    same(["ran again with the disk" in notice for notice in db.notices], [True])
    db.notices.clear()


for first in [1, 2]:
    query = SORTED.replace("GROUP", "WHERE n >= %s GROUP")
    spilled(db.connection.execute(query, [first], prepare=True).fetchall(), ordered(first))
spilled(db.run(f"{SORTED} OFFSET {COUNT}").fetchall(), [])
with db.connection.cursor().copy(f"COPY ({SORTED}) TO STDOUT") as copy:
    rows = [(int(n),) for n, in copy.rows()]
spilled(rows, ordered(1))
db.run(f"INSERT INTO copied {SORTED}")
spilled(db.run("SELECT n FROM copied").fetchall(), ordered(1))
spilled("SerialExec" in str(db.run(f"EXPLAIN ANALYZE {SORTED}").fetchall()), True)

# The outer rows of this subquery are computed once in each attempt.
below = f"SELECT (SELECT count(*) FROM copied c WHERE c.n < o.m) FROM ({SORTED} LIMIT 1) o"
spilled(db.run(below).fetchall(), [(ordered(1)[0][0] - 1,)])

# The second attempt of a cursor sees the uncommitted rows of the first, and no later ones.
db.run(f"BEGIN; INSERT INTO numbers VALUES (0); DECLARE c CURSOR FOR {SORTED}; INSERT INTO numbers VALUES (-1)")
spilled(db.run("FETCH 10 FROM c").fetchall() + db.run("FETCH ALL FROM c").fetchall(), ordered(0))
