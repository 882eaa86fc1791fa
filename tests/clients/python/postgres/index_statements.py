"""CREATE INDEX and DROP INDEX as migrations send them, and the indexes in the catalog. ann has no rights."""

import subprocess

import sqlalchemy
from client import Client, same

db, ann = (Client(user=user, password="secret") for user in ("root", "ann"))


def names():
    return [row[0] for row in db.rows("SELECT indexname FROM pg_indexes WHERE indexname NOT LIKE '%pkey' ORDER BY 1")]


def plan(sql):
    return "".join(row[1] for row in db.rows(f"EXPLAIN {sql}"))


def warns(sql, words):
    db.notices.clear()
    db.run(sql)
    assert words in "".join(db.notices), (sql, db.notices)


db.run("""CREATE TABLE orders (id int PRIMARY KEY, customer int, "At, day" date, doc jsonb); CREATE TABLE clicks (page text);
    INSERT INTO orders VALUES (1, 7, '2024-01-01'), (2, 7, '2024-01-02'), (3, 8, '2024-01-03')""")
NEWEST = 'SELECT id FROM orders WHERE customer = 7 ORDER BY "At, day" DESC LIMIT 1'
assert "FullScan" in plan(NEWEST)
db.notices.clear()
db.run('CREATE INDEX recent ON public.orders USING btree (customer ASC, "At, day" DESC) INCLUDE (doc) WHERE id > 0')
same(db.notices, [])
assert "IndexScan: orders, index=recent, key_ranges=1, limit=1" in plan(NEWEST), plan(NEWEST)
db.gives(NEWEST, [(2,)])

# The catalog
definition = 'CREATE INDEX recent ON public.orders USING btree (customer, "At, day" DESC)'
db.gives("SELECT indexdef FROM pg_indexes WHERE indexname = 'recent'", [(definition,)])
inspector = sqlalchemy.inspect(sqlalchemy.create_engine("postgresql+psycopg://root:secret@/"))
[found] = inspector.get_indexes("orders")
same((found["name"], found["column_names"], found["unique"]), ("recent", ["customer", "At, day"], False))
same((list(found["column_sorting"]), inspector.get_pk_constraint("orders")["constrained_columns"]), (["At, day"], ["id"]))
listed = subprocess.run(["psql", "-XAtc", r"\di", "user=root password=secret"], capture_output=True, text=True, check=True)
same(listed.stdout, "public|orders_pkey|index|root|orders\npublic|recent|index|root|orders\n")
db.gives("SELECT indkey, indkey[0], i.indoption[1] FROM pg_index i WHERE NOT indisprimary", [("2 3", 2, 3)])

# Names
warns("CREATE INDEX IF NOT EXISTS recent ON orders (doc)", "already exists")
warns(definition, "already exists")
db.fails("CREATE INDEX recent ON orders (customer)", "42P07", "already exists")
for name in ["clicks", "orders_pkey"]:
    db.fails(f"CREATE INDEX {name} ON orders (customer)", "42P07", "already exists")
    warns(f"CREATE INDEX IF NOT EXISTS {name} ON orders (customer)", "already exists")
db.run("CREATE INDEX ON orders (customer); CREATE INDEX CONCURRENTLY ON orders (customer DESC)")
same(names(), ["orders_customer_idx", "orders_customer_idx1", "recent"])
db.fails("DROP INDEX recent, missing", "42704", "missing")
db.run("DROP INDEX IF EXISTS missing, orders_customer_idx, public.orders_customer_idx1")
same(names(), ["recent"])

# Indexes that no query uses
for number, (what, words) in enumerate([
    ("orders (lower(doc->>'a'))", "begins with a column"),
    ("orders ((customer + 1), id)", "begins with a column"),
    ("orders USING gin (doc)", "btree"),
    ("orders (_offset)", "cannot sort"),
    ("orders (doc)", "cannot sort"),
    ("orders (customer DESC NULLS LAST)", "place of nulls"),
    ("orders (customer NULLS FIRST)", "place of nulls"),
    ("clicks (page)", "no primary key"),
]):
    warns(f"CREATE INDEX unused{number} ON {what}", words)
    db.run(f"DROP INDEX unused{number}")
db.fails("CREATE UNIQUE INDEX ON orders (customer)", "0A000", "PRIMARY KEY")
db.fails("CREATE INDEX ON orders (nothing)", "42703", "nothing")
db.fails("CREATE INDEX ON missing (id)", "42P01", "missing")
db.run("; ".join(f"CREATE INDEX many{number} ON clicks (page)" for number in range(32)))
db.fails("CREATE INDEX one_more ON clicks (page)", "22000", "32 indexes")
db.run("DROP TABLE clicks")

# Rights
ann.fails("CREATE INDEX ON orders (customer)", "42501")
ann.fails("DROP INDEX recent", "42704")

# Each schema has its own names.
db.run("SET search_path = app; CREATE TABLE orders (id int PRIMARY KEY, n int); CREATE INDEX recent ON orders (n)")
same(names(), ["recent", "recent"])
db.run("DROP INDEX recent; DROP INDEX IF EXISTS recent; RESET search_path")
db.gives("SELECT schemaname FROM pg_indexes WHERE indexname = 'recent'", [("public",)])

# An index stays with new columns and a replaced view, and goes with its table.
db.run("ALTER TABLE orders ADD COLUMN more text; INSERT INTO orders VALUES (4, 7, '2025-01-01', NULL, 'x')")
db.gives(NEWEST, [(4,)])
for total, value in [("count(*)", 3), ("sum(id)", 7)]:
    db.run(f"CREATE OR REPLACE MATERIALIZED VIEW totals AS SELECT customer, {total} AS n FROM orders GROUP BY 1")
    db.run("CREATE INDEX by_n ON totals (n DESC)" if value == 3 else "SELECT 1")
    assert "index=by_n" in plan("SELECT * FROM totals ORDER BY n DESC LIMIT 1")
    db.gives("SELECT * FROM totals ORDER BY n DESC LIMIT 1", [(7, value)])
db.run("""DROP MATERIALIZED VIEW totals; BEGIN; DROP TABLE orders; CREATE TABLE orders (id int PRIMARY KEY, n int);
    INSERT INTO orders VALUES (1, 5); CREATE INDEX recent ON orders (n)""")
db.gives("SELECT id FROM orders WHERE n = 5", [(1,)])
db.run("COMMIT")
assert "index=recent" in plan("SELECT id FROM orders WHERE n = 5")
db.gives("SELECT id FROM orders WHERE n = 5", [(1,)])
db.run("DROP TABLE orders")
same(names(), [])
