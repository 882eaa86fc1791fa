"""Two nodes change one row at the same time. OTHER_PORT names the second."""
import os
from concurrent.futures import ThreadPoolExecutor

import psycopg
from client import Client

ROUNDS = 10
clients = {"a": Client(), "b": Client(port=os.environ["OTHER_PORT"])}
db = clients["a"]
db.run("CREATE TABLE t (id int PRIMARY KEY, a int, b int) WITH (partitions = 3); INSERT INTO t SELECT value, 0, 0 FROM generate_series(1, 4)")


def alone(client, column):
    """A single statement does not fail, because the node repeats it."""
    client.run(f"UPDATE t SET {column} = {column} + %s WHERE id = 1", [1])


def upsert(client, column):
    client.run(f"INSERT INTO t (id, {column}) VALUES (5, 1) ON CONFLICT (id) DO UPDATE SET {column} = coalesce(t.{column}, 0) + 1")


def together(client, column):
    while True:
        try:
            return client.run(f"BEGIN; UPDATE t SET {column} = {column} + 1 WHERE id IN (2, 3, 4); COMMIT")
        except psycopg.errors.SerializationFailure:
            pass


for change in [alone, upsert, together]:
    list(ThreadPoolExecutor(2).map(lambda column: [change(clients[column], column) for _ in range(ROUNDS)], clients))
db.gives("SELECT id, a, b FROM t ORDER BY id", [(id, ROUNDS, ROUNDS) for id in range(1, 6)])

# A query sees the partitions and tables of a commit together.
db.run("CREATE TABLE counted (id int PRIMARY KEY, a int); INSERT INTO counted SELECT id, a FROM t WHERE id = 1")
STEP = "UPDATE t SET a = a + 1; UPDATE counted SET a = a + 1"
steps = ThreadPoolExecutor().submit(lambda: [db.run(STEP) for _ in range(ROUNDS)])
while not steps.done():
    clients["b"].lists("SELECT count(DISTINCT a) FROM (SELECT a FROM t UNION ALL SELECT a FROM counted) AS every", [1])
steps.result()
