"""`AS _timestamp` in each kind of stream."""
from client import Client, eventually

db = Client()
db.run("SET TIME ZONE 'Europe/Oslo'")
db.run("CREATE TABLE known (id bigint PRIMARY KEY); INSERT INTO known VALUES (1), (2), (3)")
db.run("CREATE TABLE events (id bigint, at timestamptz)")
db.run("INSERT INTO events VALUES (1, '2020-01-01 10:00:00.123'), (2, '1969-01-01'), (3, NULL)")
expected = db.rows("SELECT id, coalesce(at, _timestamp) FROM events WHERE id <> 2 ORDER BY id")
for number, (query, fields) in enumerate([
    ("SELECT at AS _timestamp, id FROM events PARTITION BY id", ["id"]),
    ("SELECT *, at::timestamp AS _TIMESTAMP FROM events", ["at", "id"]),
    ("SELECT *, at AS _timestamp FROM tumble(events, _timestamp, INTERVAL '1 hour')", ["at", "id", "window_end", "window_start"]),
    ("WITH e AS (SELECT id, at AS _timestamp FROM events) SELECT * FROM e", ["id"]),
    ("SELECT e.id, at AS _timestamp FROM events e JOIN known k ON e.id = k.id", ["id"]),
    ("SELECT id, at AS _timestamp FROM events WHERE id < 3 UNION ALL SELECT id, at FROM events WHERE id = 3", ["id"]),
]):
    db.run(f"CREATE STREAM s{number} WITH (on_error = 'dead-letter') AS {query}")
    eventually(lambda: len(db.rows(f"SELECT id FROM s{number}")) >= 2)
    db.gives(f"SELECT id, _timestamp FROM s{number} ORDER BY id", expected)
    db.lists(f"SELECT jsonb_object_keys(_value::jsonb) FROM s{number} WHERE id = 1 ORDER BY 1", fields)
    eventually(lambda: db.rows(f"""SELECT _value->>'id' FROM "s{number}-dead-letters" """) == [("2",)])

db.run("CREATE STREAM pairs WITH (lateness = '1 second') AS SELECT a.id, b.at AS _timestamp FROM events a JOIN events b "
       "ON a.id = b.id AND b._timestamp BETWEEN a._timestamp AND a._timestamp + INTERVAL '1 second' WHERE a.id = 1")
eventually(lambda: db.rows("SELECT id FROM pairs"))
db.gives("SELECT id, _timestamp FROM pairs", expected[:1])
db.fails("CREATE STREAM bad AS SELECT id AS _timestamp FROM events", "22000", "to_timestamp_millis")
db.fails("CREATE MATERIALIZED VIEW bad AS SELECT id, at AS _timestamp FROM events", "0A000", "in a stream")
