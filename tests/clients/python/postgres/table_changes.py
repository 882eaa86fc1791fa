"""What SQL keeps and what it may remove: retention, DROP, TRUNCATE, ALTER, ON CONFLICT and schemas."""
import os
from datetime import time
from uuid import UUID

from client import Client, eventually, same
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic

KAFKA = {"bootstrap.servers": os.environ["MILLSTREAM_KAFKA"]}
db, other, admin = Client(), Client(), AdminClient(KAFKA)


def retention(topic):
    [answer] = admin.describe_configs([ConfigResource("topic", topic)]).values()
    return [answer.result()[f"retention.{unit}"].value for unit in ["ms", "bytes"]]


db.run("""CREATE TABLE kept (n bigint); CREATE TABLE copied AS SELECT 1 AS n; WITH one AS (SELECT 2 AS n) SELECT n INTO selected FROM one;
    CREATE TABLE short (n bigint) WITH (retention.ms = 5000); CREATE MATERIALIZED VIEW viewed AS SELECT n FROM copied""")
for table in ["kept", "copied", "selected", "viewed"]:
    same(retention(table), ["-1", "-1"], table)
same(retention("short"), ["5000", "-1"])
db.lists("SELECT n FROM selected", [2])

# The producers' topic has the name and the schema of an earlier table.
db.run("CREATE TABLE orders (id int PRIMARY KEY)")
admin.delete_topics(["orders"])["orders"].result()
admin.create_topics([NewTopic("orders", 1)])["orders"].result()
producer = Producer(KAFKA)
producer.produce("orders", key='{"id":1}', value='{"id":1}')
producer.flush()
db.fails("DROP TABLE IF EXISTS orders CASCADE", "22000", "DROP TOPIC")
for statement in ["TRUNCATE kept, orders", "ALTER TABLE orders ADD n int"]:
    db.fails(statement, "22000", "not created by CREATE TABLE")
for statement in ["ALTER TABLE orders RENAME TO backup", "DROP SCHEMA public CASCADE"]:
    db.fails(statement, "0A000")
db.lists("SELECT id FROM orders", [1])
db.run("DROP TOPIC orders; DROP TOPIC IF EXISTS orders")
db.fails("SELECT id FROM orders", "42P01")

db.run("INSERT INTO kept VALUES (1), (2)")
for end, rows in [("ROLLBACK", [1, 2]), ("COMMIT", [4])]:
    db.run("BEGIN; INSERT INTO kept VALUES (3); TRUNCATE TABLE kept RESTART IDENTITY; INSERT INTO kept VALUES (4)")
    db.lists("SELECT n FROM kept", [4])
    other.lists("SELECT n FROM kept", [1, 2])
    db.run(end)
    other.lists("SELECT n FROM kept", rows)
db.run("BEGIN; TRUNCATE kept; INSERT INTO kept VALUES (5)")
other.run("TRUNCATE kept; INSERT INTO kept VALUES (6)")
db.fails("COMMIT", "40001")
db.lists("SELECT n FROM kept", [6])
db.fails("TRUNCATE copied", "0A000", "viewed")

db.run("""CREATE TABLE stock (id int PRIMARY KEY, n int) WITH (partitions = 2); INSERT INTO stock VALUES (1, 10), (2, 20);
    CREATE MATERIALIZED VIEW total AS SELECT count(*) AS items, sum(n) AS n FROM stock;
    ALTER TABLE stock ADD COLUMN tags jsonb, ADD at timestamptz, ADD COLUMN IF NOT EXISTS n int""")
db.fails("ALTER TABLE stock ADD COLUMN n text", "42P07", "already exists")
for column in ["x int NOT NULL", "x int DEFAULT 1"]:
    db.fails(f"ALTER TABLE stock ADD {column}", "0A000")
for sql, parameters, count in [
    ("VALUES (1, 0), (3, 30), (3, 31) ON CONFLICT DO NOTHING", None, 1),
    ("""AS s (id, n, tags) VALUES (%s, 1, '["a"]'), (2, 2, '[]'), (4, 40, '{"b":1}') ON CONFLICT (id)
        DO UPDATE SET id = excluded.id, n = s.n + EXCLUDED.n * %s, tags = excluded.tags WHERE s.n < %s""", ["1", "5", "20"], 2),
    ("SELECT id, n FROM stock WHERE id = 3 ON CONFLICT ON CONSTRAINT stock_pkey DO UPDATE SET n = excluded.n + 3", None, 1),
]:
    same(db.run(f"INSERT INTO stock {sql}", parameters).statusmessage, f"INSERT 0 {count}", sql)
db.fails("INSERT INTO stok VALUES (%s, 1) ON CONFLICT DO NOTHING RETURNING id", "42P01", '"stok" does not exist', [5])
db.fails("INSERT INTO stock VALUES (5, 1), (5, 2) ON CONFLICT (id) DO UPDATE SET n = 0", "21000", "a second time")
db.fails("INSERT INTO stock VALUES (1, 1) ON CONFLICT (id) DO UPDATE SET id = 7", "22000", "use UPDATE")
db.fails("INSERT INTO stock VALUES (5, 1) ON CONFLICT (n) DO NOTHING", "22000", "ON CONFLICT (id)")
db.fails("INSERT INTO kept VALUES (5) ON CONFLICT (n) DO NOTHING", "22000", "primary key")
db.gives("SELECT * FROM stock ORDER BY id", [(1, 15, ["a"], None), (2, 20, None, None), (3, 33, None, None), (4, 40, {"b": 1}, None)])
eventually(lambda: db.run("SELECT items, n FROM total").fetchall() == [(4, 108)])
same(db.run("TRUNCATE stock").statusmessage, "TRUNCATE TABLE")
eventually(lambda: db.run("SELECT items FROM total").fetchall() == [(0,)])
for partitions in [1, 4]:
    db.run(f"CREATE TABLE loaded (id int PRIMARY KEY) WITH (partitions = {partitions})")
    db.run("BEGIN; TRUNCATE loaded; INSERT INTO loaded VALUES (1)")
    other.run("TRUNCATE loaded; INSERT INTO loaded VALUES (2)")
    db.fails("COMMIT", "40001")
    db.lists("SELECT id FROM loaded", [2])
    db.run("BEGIN; INSERT INTO loaded VALUES (3); TRUNCATE loaded; INSERT INTO loaded VALUES (4); COMMIT")
    db.lists("SELECT id FROM loaded", [4])
    db.run("DROP TABLE loaded")

db.fails("CREATE TABLE spans (i interval PRIMARY KEY)", "0A000", "interval")
db.run("CREATE TABLE blobs (k bytea PRIMARY KEY, t time); ALTER TABLE blobs ADD b bytea")
db.fails("INSERT INTO blobs VALUES ('a', 'noon')", "22007", "not a time")
db.run("INSERT INTO blobs VALUES (%s, '9:00', NULL)", [b"\0\xff"])
db.run(r"INSERT INTO blobs VALUES ('\x00FF', NULL, '\x01') ON CONFLICT (k) DO UPDATE SET b = excluded.b || '\xfe'")
db.gives("SELECT * FROM blobs WHERE k = %s", [(b"\0\xff", time(9), b"\1\xfe")], b"\0\xff")
db.run(r"UPDATE blobs SET b = '\x80'; CREATE TABLE blob_copies AS SELECT b FROM blobs; CREATE STREAM blob_stream AS SELECT b FROM blob_copies")
db.lists("SELECT b FROM blob_copies", [b"\x80"])
eventually(lambda: db.run("SELECT b FROM blob_stream").fetchall())
db.lists(r"SELECT b FROM blob_stream WHERE b = '\x80'", [b"\x80"])

LOWER = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"
db.run(f"""CREATE TABLE devices (id uuid PRIMARY KEY, n int); ALTER TABLE devices ADD owner UUID; INSERT INTO devices VALUES ('{LOWER}', 1, NULL);
    INSERT INTO devices VALUES ('{LOWER.upper()}', 2, '{LOWER.upper()}') ON CONFLICT (id) DO UPDATE SET n = excluded.n, owner = excluded.owner""")
db.gives("SELECT * FROM devices WHERE id = %s", [(UUID(LOWER), 2, UUID(LOWER))], LOWER.upper())
db.gives("SELECT n FROM devices JOIN (SELECT %s::text AS id) AS seen USING (id)", [(2,)], LOWER.upper())

admin.create_topics([NewTopic("shop.events", 1)])["shop.events"].result()
db.run("""CREATE SCHEMA IF NOT EXISTS ada; CREATE TABLE ada.stock (id int PRIMARY KEY, n int); INSERT INTO ada.stock VALUES (1, 1), (2, 2);
    UPDATE ada.stock SET n = stock.n + 1 WHERE ada.stock.id = 2; CREATE VIEW ada.large AS SELECT ada.stock.* FROM ada.stock WHERE n > 1;
    CREATE MATERIALIZED VIEW millstream.ada.copy AS SELECT * FROM ada.stock""")
for table in ["ada.large", "millstream.ada.copy", '"ada.stock"', "latest(ada.stock)"]:
    db.lists(f"SELECT n FROM {table} WHERE id = 2", [3])
db.gives("SELECT table_schema, table_name FROM information_schema.tables WHERE table_schema IN ('ada', 'shop') OR table_name LIKE '%.%' ORDER BY 1, 2",
         [("ada", "copy"), ("ada", "large"), ("ada", "stock"), ("public", "shop.events")])
db.lists("SELECT attname FROM pg_attribute WHERE attrelid = 'ada.large'::regclass ORDER BY attnum", ["id", "n"])
db.fails("CREATE TABLE system.stock (n int)", "22000", "built-in")
db.run("DROP VIEW ada.large; DROP TABLE ada.stock CASCADE")
db.lists("SELECT nspname FROM pg_namespace WHERE nspname = 'ada'", [])
