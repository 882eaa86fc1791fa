"""Errors with their SQLSTATEs, and answers for which PostgreSQL cannot be the oracle."""
import subprocess

from client import Client, eventually, same

db = Client()
# A stream joins a record only with older rows.
db.run("CREATE TABLE cities (id bigint PRIMARY KEY, city text); INSERT INTO cities VALUES (2, 'Oslo')")
db.run("CREATE TABLE large AS SELECT value AS id, '9000000000000000000000000000'::numeric AS d FROM generate_series(1, 4)")
for query in ["sum(d) FROM large", "sum(d) FROM large GROUP BY id > 0", "sum(DISTINCT d + id), count(*) FROM large",
              "sum(d) OVER (ORDER BY id ROWS 3 PRECEDING) FROM large", "d + 5000000000000000000000000000 FROM large"]:
    db.fails(f"SELECT {query}", "22003", "38 digits")
db.fails("SELECT -(-9223372036854775807 - id) FROM large WHERE id = 1", "22000", "out of range")

for sql in ["CREATE SEQUENCE s", "ALTER SEQUENCE s RESTART", "SELECT nextval('s')", "CREATE TABLE t (id bigserial)",
            "CREATE TABLE t (id int REFERENCES large)", "ALTER TABLE large ADD CONSTRAINT c UNIQUE (id)", "CREATE UNIQUE INDEX ON large (id)"]:
    db.fails(sql, "0A000", "not an OLTP database")
dump = subprocess.run(["pg_dump"], capture_output=True, text=True)
assert "pg_dump is not supported: Millstream is not an OLTP database" in dump.stderr, dump.stderr

# Only the words of DataFusion's errors tell these cases.
for sql, state, words in [
    ("SELECT 1 / 0", "22012", "nullif"),
    ("SELECT 1 / (id - 1) FROM large", "22012", "nullif"),
    ("SELECT nope()", "42883", "SHOW FUNCTIONS"),
    ("SELECT * FROM larg", "42P01", '"large"'),
    ("SELECT * FROM large NATURAL JOIN larg", "42P01", '"large"'),
    ("SELECT 1::money", "0A000", "the type money"),
    ("WITH w AS (SELECT 1) INSERT INTO large SELECT * FROM w", "0A000", "WITH around"),
    ("SELECT grouping(to_jsonb(id)) FROM large GROUP BY ROLLUP (to_jsonb(id))", "0A000", "grouping of a JSON value"),
    ("SELECT string_agg('a', ',' ORDER BY id), string_agg('b', ',' ORDER BY d) FROM large", "0A000", "a different ORDER BY"),
]:
    db.fails(sql, state, words)


def everywhere(name, query, rows):
    """Checks a query with the column `v`, and its view and its stream."""
    same(sorted(db.run(query)), rows, query)
    db.run(f"CREATE MATERIALIZED VIEW {name}_view AS {query}")
    db.gives(f"SELECT v FROM {name}_view ORDER BY v", rows)
    db.run(f"CREATE STREAM {name}_stream AS {query}")
    eventually(lambda: sorted(db.run(f"SELECT v FROM {name}_stream")) == rows)


db.run("CREATE TABLE nested AS SELECT [named_struct('lines', [1, 2]), named_struct('lines', [3])] AS groups")
everywhere("lines", "SELECT v FROM nested, unnest(groups) g, unnest(g.lines) v", [(1,), (2,), (3,)])

everywhere("joined", "SELECT city AS v FROM large NATURAL JOIN cities", [("Oslo",)])

db.run("CREATE TABLE logs (_value text); CREATE TABLE copies (_value text)")
for line in [b"ERROR caf\xe9", b'{"level": "ERROR", "in": "caf\xe8"}', b"ERROR \\xe9", b"\x00ERROR\xff"]:
    db.run(f"INSERT INTO logs (_value) SELECT '\\x{line.hex()}'::bytea")
everywhere("errors", "SELECT _offset AS v FROM logs WHERE _value LIKE '%ERROR%'", [(0,), (1,), (2,)])
db.lists("SELECT _offset FROM logs WHERE _value->>'level' = 'ERROR'", [1])
# A key shows the bytes that a copy writes.
db.run("INSERT INTO copies (_key) SELECT _value FROM logs WHERE _offset IN (0, 2)")
db.lists("SELECT _key FROM copies ORDER BY _offset", ["\\x" + b"ERROR caf\xe9".hex(), "ERROR \\xe9"])

db.gives("SELECT id, (SELECT id FROM large l WHERE l.id = c.id + 1) FROM cities c", [(2, 3)])
db.lists("SELECT city FROM large NATURAL JOIN latest(cities)", ["Oslo"])

db.run("CREATE TABLE prices (price numeric, cents numeric(5, 2)); INSERT INTO prices VALUES (1.5, 1.5), (100, 100), (0, 0)")
everywhere("prices", "SELECT price::numeric(5, 1) || ' ' || cents AS v FROM prices", [("0.0 0.00",), ("1.5 1.50",), ("100.0 100.00",)])
for query in ["1.50::numeric::text", "1.5::numeric(38, 10)::text", "(price * 1.1)::text FROM prices", "concat(price) FROM prices",
              "'a' || p FROM (SELECT avg(price) AS p FROM prices) t", "ARRAY[price]::text FROM prices"]:
    db.fails(f"SELECT {query}", "0A000", "state its decimal places")
db.fails("CREATE STREAM texts AS SELECT price::text AS p FROM prices", "0A000", "state its decimal places")
for call in ["left(now(), 13)", "lpad(2::float8, 5)", "length(now())", "string_agg(now(), ',')"]:
    db.fails(f"SELECT {call}", "0A000", "cast the value to text")

db.run("CREATE TABLE notes (id int PRIMARY KEY, inserted text, updated text); SET TIME ZONE 'Asia/Tokyo'")
for number, (value, text) in enumerate([
    ("timestamptz '2026-01-01 10:00Z'", "2026-01-01 19:00:00+09"), ("interval '1 day 2 hours'", "1 day 02:00:00"),
    ("2::float8", "2"), ("1.50", "1.50"), ("ARRAY[1, 2]", "{1,2}"),
    ("ARRAY[timestamptz '2026-01-01 10:00Z']", '{"2026-01-01 19:00:00+09"}'),
]):
    db.run(f"INSERT INTO notes (id, inserted) SELECT {number}, {value}")
    db.gives(f"UPDATE notes SET updated = {value} WHERE id = {number} RETURNING inserted, updated", [(text, text)])
