"""The first lookups in a table share the build of its index. The node runs two queries at a time.

first_lookups.py create    creates the table, and drops its index twice
first_lookups.py restarted reads the files of the last index
"""
import sys
from concurrent.futures import ThreadPoolExecutor

from client import Client, eventually, same

ROWS, CLIENTS = 300_000, 32
LOOKUP = "SELECT who FROM t WHERE id = %s"
EXPLAINED = "EXPLAIN ANALYZE SELECT who FROM t WHERE id = 7"

db, pool = Client(), ThreadPoolExecutor(CLIENTS)
clients = [Client() for _ in range(CLIENTS)]


def is_scan(client):
    plan = str(client.rows(EXPLAINED))
    assert ("FullScan" in plan) != ("IndexScan" in plan), plan
    return "FullScan" in plan


def running(text):
    return [row[0] for row in db.run("SHOW QUERIES") if text in row[-1]]


def update_in_transaction(client, key):
    same(client.run(f"UPDATE t SET who = who || '!' WHERE id IN ({key}, {-key})").rowcount, 2)
    client.lists(f"SELECT who FROM t WHERE id IN ({key}, {-key}) ORDER BY id", ["new!", f"user-{key}!"])
    client.run("ROLLBACK")


def look_up(client, key):
    client.gives(LOOKUP, [(f"user-{key}",)], key)


def check_others_run_during_a_build(ask):
    """Cancels the query that has started the build, while the others wait for it."""
    first = pool.submit(clients[0].fails, EXPLAINED, "57014", "cancelled")
    [first_id] = eventually(lambda: running("EXPLAIN"))
    waiting = [pool.submit(ask, clients[key], key) for key in range(1, 4)]
    eventually(lambda: len(running("WHERE id")) == 4)
    db.gives("SELECT 1 + 1", [(2,)])
    db.run(f"CANCEL QUERY {first_id}")
    first.result()
    for answer in waiting:
        answer.result()


if sys.argv[1] == "create":
    db.run("CREATE TABLE t (id bigint PRIMARY KEY, who text) WITH (partitions = 2)")
    for start in range(0, ROWS, 100_000):
        db.run(f"INSERT INTO t SELECT i, 'user-' || i FROM generate_series({start}, {start + 99_999}) AS numbers(i)")
same(sum(pool.map(is_scan, clients)), 0, "scans")
if sys.argv[1] == "create":
    for number, ask in enumerate([look_up, update_in_transaction]):
        # An INSERT would wait for the build too.
        for key in range(1, 4) if ask == update_in_transaction else []:
            clients[key].run(f"BEGIN; INSERT INTO t (id, who) VALUES ({-key}, 'new')")
        # A new schema drops the index.
        db.run(f"ALTER TABLE t ADD COLUMN added_{number} text")
        check_others_run_during_a_build(ask)
