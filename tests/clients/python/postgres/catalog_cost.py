"""A query for the columns of one table loads no others. The plan shows how many rows pass its filters."""
import re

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
