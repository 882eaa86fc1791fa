"""A query for the columns of one table loads no others. The plan shows how many rows pass its filters.

The calls of a query of the catalog to its node do not grow with the topics.
"""
import os
import re
import subprocess
import urllib.request

from client import Client, same

db = Client()
db.run("CREATE VIEW one_a AS SELECT 1 AS a; CREATE VIEW two AS SELECT 1 AS b")
JOIN = "SELECT attname FROM pg_class c LEFT JOIN pg_attribute a ON c.oid = a.attrelid"
COLUMNS = "SELECT column_name FROM information_schema.columns"
NARROW = [f"{COLUMNS} WHERE table_name = 'one_a'", f"{COLUMNS} WHERE quote_ident(table_name) = (parse_ident('public.one_a'))[2]",
          "SELECT attname FROM pg_attribute WHERE attrelid = 'one_a'::regclass", f"{JOIN} WHERE c.relname IN ('one_a'::varchar)",
          rf"{JOIN} WHERE attnum > 0 AND relname LIKE 'on_\_a'"]
db.run("CREATE VIEW wide AS SELECT " + ", ".join(f"1 AS c{n}" for n in range(100)))
for sql in NARROW:
    db.lists(sql, ["a"])
    plan = db.run(f"EXPLAIN ANALYZE {sql}").fetchone()[1]
    same([rows for rows in re.findall(r"% \(\d+/(\d+)\)", plan) if int(rows) >= 100], [], plan)
plan = db.run(f"EXPLAIN ANALYZE {COLUMNS} WHERE column_name = 'a'").fetchone()[1]
assert re.search(r"% \(1/\d{3}\)", plan), plan

for sql in [f"{COLUMNS} WHERE table_name = 'one_a' OR column_name = 'b'", f"{COLUMNS} WHERE table_schema = 'public' AND NOT table_name = 'wide'",
            f"{COLUMNS} WHERE table_name = 'one_a' UNION {COLUMNS} WHERE table_name = 'two'", f"{JOIN} OR attname = 'b' WHERE relname = 'one_a'",
            f"{JOIN}, pg_class d WHERE d.relname = 'wide' AND attname IN ('a', 'b')",
            "SELECT attname FROM (pg_class c JOIN pg_attribute a ON c.oid = a.attrelid) WHERE relname IN ('one_a', 'two')"]:
    db.lists(f"{sql} ORDER BY 1", ["a", "b"])


def calls(read):
    """Returns the number of calls from workers to the node during `read`."""
    def total():
        with urllib.request.urlopen(f"http://{os.environ['MILLSTREAM_HTTP']}/metrics") as answer:
            return float(re.search(r"^millstream_query_node_calls_total\S* (\S+)", answer.read().decode(), re.M)[1])
    before = total()
    read()
    return total() - before


def calls_after_adding(numbers):
    for n in numbers:
        db.run(f"CREATE TABLE t{n} (id int PRIMARY KEY); ALTER TABLE t{n} ADD COLUMN a text; CREATE VIEW v{n} AS SELECT a FROM t{n}")
    db.run(f"CREATE MATERIALIZED VIEW m{n} AS SELECT count(*) AS n FROM t{n}")
    found = {name: calls(lambda: db.rows(f"SELECT * FROM information_schema.{name}")) for name in ["tables", "columns"]}
    return found | {"psql": calls(lambda: subprocess.run(["psql", "-Xc", r"\dt"], check=True, stdout=subprocess.DEVNULL))}


few = calls_after_adding(range(2))
assert all(few.values()), few
same(calls_after_adding(range(2, 12)), few, "calls to the node with more topics and views")
