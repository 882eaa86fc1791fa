"""A PostgreSQL server, whose URL is the argument, imports a schema of the node with postgres_fdw."""
import os
import sys
from decimal import Decimal

import psycopg

db = psycopg.connect(sys.argv[1], autocommit=True)
db.execute(f"""CREATE EXTENSION postgres_fdw;
    CREATE SERVER node FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '{os.environ["PGHOST"]}', port '{os.environ["PGPORT"]}', fetch_size '2');
    CREATE USER MAPPING FOR CURRENT_USER SERVER node;
    IMPORT FOREIGN SCHEMA shop FROM SERVER node INTO public""")
assert len(db.execute("SELECT * FROM orders").fetchall()) == 3
for sql, rows in [
    ("SELECT qty, price, details FROM orders WHERE at < '2026-01-02T00:00Z' AND city LIKE 'O%'", [(1, Decimal("2.50"), {"gift": True})]),
    ("SELECT id FROM orders WHERE details->>'gift' = 'false' AND id IN (1, 2)", [(2,)]),
    ("SELECT city, qty FROM totals ORDER BY qty DESC LIMIT 5", [("Oslo", 5), ("Rome", 2)]),
    ("SELECT count(*), sum(qty) FROM orders JOIN large USING (id)", [(2, 6)]),
    ("SELECT (SELECT city FROM orders WHERE id = n) FROM generate_series(2, 3) n", [("Oslo",), ("Rome",)]),
]:
    found = db.execute(sql).fetchall()
    assert found == rows, (sql, found)
