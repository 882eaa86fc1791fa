"""Permissions inside SQL. root is an administrator. ann may read `open`, describe `listed`, and do everything with `ann_*`."""
from client import Client, eventually

root, ann = Client(user="root", password="secret"), Client(user="ann", password="other")
for topic in ["open", "listed", "hidden"]:
    root.run(f"CREATE TABLE {topic} AS SELECT 'k' AS _key, 1 AS n")
root.run("CREATE VIEW ann_listed AS SELECT n FROM listed; CREATE VIEW private AS SELECT n FROM open")
root.run("CREATE STREAM ann_copy AS SELECT n FROM hidden")

ann.gives("SELECT current_user, n FROM open", [("ann", 1)])
for source in ["listed", "latest(listed)", '"listed$quarantine"', '"listed$changes"', "ann_listed", "open WHERE n IN (SELECT n FROM public.listed)", "pg_class, listed"]:
    ann.fails(f"SELECT 1 FROM {source}", "42501", "listed")
for source in ["hidden", "latest(hidden)", '"hidden$changes"', "private", "__millstream_audit"]:
    ann.fails(f"SELECT 1 FROM {source}", "42P01")
for start in ["", "CREATE STREAM ann_new AS "]:
    assert "hidden" not in ann.fails(start + "SELECT n FROM hiden", "42P01", "open")
for start in ["EXPLAIN ANALYZE", "INSERT INTO ann_copy"] + [f"CREATE {kind} ann_new AS" for kind in ["TABLE", "VIEW", "STREAM", "MATERIALIZED VIEW"]]:
    ann.fails(start + " SELECT n FROM listed", "42501", "listed")
for start in ["INSERT INTO open", "CREATE OR REPLACE STREAM ann_copy AS"] + [f"CREATE {kind} new AS" for kind in ["TABLE", "VIEW", "STREAM", "MATERIALIZED VIEW"]]:
    ann.fails(start + " SELECT n FROM open", "42501")
for sql in ["DROP VIEW private", "DROP STREAM private", "CREATE TABLE ann_cold (n int) WITH (remote.storage.enable = true)"]:
    ann.fails(sql, "42501")

ann.lists("SHOW TOPICS", ["ann_copy", "listed", "open"])
ann.lists("SELECT topic FROM system.partitions ORDER BY 1", ["ann_copy", "listed", "open"])
ann.lists("SELECT name FROM system.topics WHERE configs IS NOT NULL", ["ann_copy"])
ann.lists("SELECT table_name FROM information_schema.columns WHERE column_name = 'n' ORDER BY 1", ["ann_copy", "ann_listed", "listed", "open"])
ann.lists("SHOW VIEWS", ["ann_listed"])
ann.lists("SELECT name FROM system.streams", ["ann_copy"])
# The name is hers, although she may not read its input.
ann.run("DROP STREAM ann_copy")
for table in ["streams", "groups", "nodes"]:
    ann.lists(f"SELECT * FROM system.{table}", [])
assert ann.run("DESCRIBE listed").fetchone()[0] == "n"
ann.run("CREATE TABLE ann_table AS SELECT n FROM open; CREATE STREAM ann_stream AS SELECT n FROM ann_table; DROP STREAM ann_stream")

root.run("CREATE TABLE open_keyed (id int PRIMARY KEY, n int); CREATE MATERIALIZED VIEW listed_reader AS SELECT count(*) AS n FROM ann_table")
ann.run("CREATE TABLE ann_keyed (id int PRIMARY KEY, n int)")
for sql in ["COPY listed TO STDOUT", "COPY open FROM STDIN", "DECLARE c CURSOR FOR SELECT n FROM listed", "DROP TABLE open", "DROP TABLE ann_table CASCADE",
            "UPDATE open_keyed SET n = 1", "DELETE FROM open_keyed", "UPDATE ann_keyed SET n = (SELECT max(n) FROM listed)", "CREATE INDEX ON open (n)"]:
    ann.fails(sql, "42501")

running = Client(user="root", password="secret").start_endless()
cancel = f"CANCEL QUERY {eventually(root.endless_ids)[0]}"
assert not ann.endless_ids()
ann.fails(cancel, "42501")
root.run(cancel)
running.result()
running = ann.start_endless()
root.run(f"CANCEL QUERY {eventually(root.endless_ids)[0]}")
running.result()

# The check for duplicate keys needs no right to read, in the index or in a scan.
root.run("CREATE TABLE inbox (id int PRIMARY KEY); INSERT INTO inbox VALUES (0)")
for last in [1, 5000]:
    ann.fails(f"INSERT INTO inbox SELECT generate_series(0, {last})", "23505", '{"id":0}')
ann.run("INSERT INTO inbox SELECT generate_series(1, 5000)")
ann.fails("SELECT id FROM inbox", "42501")
