"""Every statement resolves names by the search path. `public` has objects of the same names, which must stay as they are."""
from client import Client, same

public, db = Client(), Client(options="-c search_path=staging")
public.run("""CREATE TABLE prices (id int PRIMARY KEY, n int); CREATE TABLE staging.prices (id int PRIMARY KEY, n int);
    INSERT INTO prices VALUES (1, 100); INSERT INTO staging.prices VALUES (9, 9); CREATE TABLE rates AS SELECT 2 AS rate;
    CREATE VIEW cheap AS SELECT n FROM prices""")
db.run("TRUNCATE prices")
public.lists("SELECT n FROM prices UNION ALL SELECT n FROM staging.prices", [100])
for sql in ["SELECT * FROM rates", "TRUNCATE prices, rates", "DROP TABLE rates"]:
    db.fails(sql, "42P01", "staging.rates")

db.run("INSERT INTO prices (id, n) VALUES (1, 1)")
with db.connection.cursor().copy("COPY prices FROM STDIN") as copy:
    copy.write_row((2, 2))
db.run("""UPDATE prices SET n = prices.n + (SELECT max(n) FROM prices); DELETE FROM prices WHERE id = 2;
    INSERT INTO prices SELECT id, n FROM prices ON CONFLICT (id) DO UPDATE SET id = excluded.id, n = prices.n + 4""")
with db.connection.cursor().copy("COPY prices TO STDOUT") as copy:
    same(list(copy.rows()), [("1", "7")])
for sql in [
    'SELECT prices.n FROM"prices"', "SELECT staging.prices.n FROM Prices -- end", "SELECT n FROM latest(prices)",
    "SELECT c.n FROM (prices a JOIN prices b ON a.n IS NOT DISTINCT FROM b.n), prices c GROUP BY c.n, c.id",
    "SELECT n FROM (VALUES (1, 2)) v (a, b), unnest(ARRAY[1]) u, prices WHERE n IS DISTINCT FROM id ORDER BY n, id",
    "SELECT n AS from FROM prices WHERE extract(year FROM _timestamp) > 0 AND substring('ab' FROM id) = 'ab'",
    "WITH a (m) AS (SELECT n FROM prices), prices AS (SELECT m FROM a, prices WHERE n = m) SELECT m FROM prices",
    "SELECT n FROM (WITH prices AS (SELECT 1 AS one) SELECT one FROM prices) a, prices",
    "WITH RECURSIVE up AS (SELECT 1 AS i UNION ALL SELECT i + 1 FROM up, prices WHERE i < n) SELECT max(i) FROM up",
    "SELECT max(n) OVER b FROM prices WINDOW a AS (), b AS ()", 'SELECT 7 + count(*) FROM "prices$quarantine"',
    "SELECT n FROM hop(prices, _timestamp, INTERVAL '1 hour', INTERVAL '1 hour')",
]:
    db.lists(sql, [7])

db.run("SET search_path TO staging, public")
db.run("""ALTER TABLE prices ADD COLUMN note text; CREATE INDEX i ON prices (n); SELECT n INTO copied FROM prices;
    CREATE OR REPLACE VIEW cheap AS SELECT n * rate AS n FROM prices, rates; CREATE MATERIALIZED VIEW total AS SELECT sum(n) AS n FROM prices""")
for name, n in [("copied", 7), ("cheap", 14), ("total", 7)]:
    public.lists(f"SELECT n FROM staging.{name}", [n])
db.lists("SELECT n FROM public.cheap", [100])
for sql in ["DESCRIBE prices", "SHOW COLUMNS FROM prices"]:
    assert "note" in str(db.run(sql).fetchall()), sql
db.gives("SELECT current_schema, current_schemas(true), 'prices'::regclass = 'staging.prices'::regclass, 'public.prices'::regclass::text",
         [("staging", ["pg_catalog", "staging", "public"], True, "public.prices")])
db.lists("SELECT relname FROM pg_class WHERE pg_table_is_visible(oid) ORDER BY 1", ["cheap", "copied", "i", "prices", "prices_pkey", "rates", "total"])

# A prepared statement follows the path at each use.
public.run('CREATE TABLE "ANONYMOUS".prices AS SELECT 1 AS id, 5::int AS n')
for path, n in [("public, staging", 100), ('"$user", public', 5), ("DEFAULT", 7)]:
    db.run(f"SET search_path TO {path}")
    db.gives("SELECT n FROM prices WHERE id = %s", [(n,)], 1, prepare=True)
db.run("DROP MATERIALIZED VIEW total; DROP VIEW cheap; DROP TABLE prices; DROP TABLE IF EXISTS prices")
for path in ["''", "system"]:
    db.run(f"SET search_path = {path}")
    db.fails("TRUNCATE prices", "42P01", "search_path")
db.lists("SELECT name FROM views", ["cheap"])
public.gives("SELECT * FROM prices", [(1, 100)])
