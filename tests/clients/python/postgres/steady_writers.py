"""Queries see whole commits beside four steady writers. PORTS lists the nodes."""

import os
import threading
from concurrent.futures import ThreadPoolExecutor

import psycopg
from client import Client, eventually, same
from confluent_kafka import Producer

PORTS = os.environ["PORTS"].split(",")
SUM = "SELECT (SELECT sum(n) FROM accounts) + (SELECT coalesce(sum(n), 0) FROM entries)"
db = Client()
db.run("""CREATE TABLE accounts (id int PRIMARY KEY, n int) WITH (partitions = 3);
    CREATE TABLE entries (n int) WITH (partitions = 2);
    INSERT INTO accounts SELECT generate_series(0, 11), 0""")
stop = threading.Event()
commits = [0] * 4


def write(writer):
    client = Client(port=PORTS[writer % len(PORTS)])
    while not stop.is_set():
        client.run(f"""UPDATE accounts SET n = n + 1 WHERE id % 4 = {writer};
            INSERT INTO entries (_key, n) VALUES ('a', -1), ('b', -1), ('d', -1)""")
        commits[writer] += 1


with ThreadPoolExecutor(4) as pool:
    writers = [pool.submit(write, writer) for writer in range(4)]
    try:
        eventually(lambda: min(commits) > 0 or any(one.done() for one in writers))
        for _ in range(25):
            db.lists(SUM, [0])
    finally:
        stop.set()
    for one in writers:
        one.result()
same(db.notices, [])


def add_rows(client, first):
    """Returns whether this is the one session that has added the keys."""
    try:
        with client.connection.cursor().copy("COPY accounts FROM STDIN") as copy:
            for key in range(first, first + 5):
                copy.write_row((key, 0))
    except psycopg.errors.UniqueViolation:
        return False
    return True


clients = [Client(port=PORTS[index % len(PORTS)]) for index in range(3)]
with ThreadPoolExecutor(3) as pool:
    for first in range(100, 125, 5):
        same(sum(pool.map(add_rows, clients, [first] * 3)), 1, "winners")

# A query waits for an open transaction until its time is over.
producer = Producer({"bootstrap.servers": os.environ["MILLSTREAM_KAFKA"], "transactional.id": "t"})
producer.init_transactions()
producer.begin_transaction()
producer.produce("entries", value='{"n":1}', partition=0)
producer.flush()
db.fails(SUM, "57014", "sql.time.ms")
producer.produce("entries", value='{"n":-1}', partition=1)
producer.commit_transaction()
db.gives(f"{SUM}, (SELECT max(n) FROM entries)", [(0, 1)])
