"""Random transactions give the answers and error codes of PostgreSQL, whose URL is the argument."""

import random
import sys

import psycopg
from client import Client, same

SEED = int(sys.argv[2])
KEYED = "CREATE TABLE a (id int PRIMARY KEY, n int)"
TABLES = [KEYED, "CREATE TABLE b (id int, n int)"]
# Each ? is a small number. The series has more keys than a lookup in the index takes.
STATEMENTS = [
    "INSERT INTO a VALUES (?, ?)",
    "INSERT INTO a VALUES (?, ?), (?, ?) RETURNING id",
    "INSERT INTO a SELECT id, n FROM b WHERE id < ?",
    "INSERT INTO a SELECT i, 0 FROM generate_series(? + 5, 1100) AS i; DELETE FROM a WHERE id > 12",
    "INSERT INTO a VALUES (?, ?), (?, ?) ON CONFLICT (id) DO UPDATE SET n = a.n + 1",
    "INSERT INTO a VALUES (?, ?) ON CONFLICT DO NOTHING",
    "INSERT INTO b VALUES (?, ?)",
    "COPY a FROM STDIN",
    "COPY b FROM STDIN",
    "UPDATE a SET id = ? WHERE id = ? RETURNING id, n",
    "UPDATE a SET id = ?, n = id WHERE n < ?",
    "UPDATE a SET n = ? WHERE id > ?",
    "DELETE FROM a WHERE id = ?",
    "DELETE FROM a WHERE id > ?",
    "TRUNCATE a",
    "TRUNCATE b",
    "SELECT id, n FROM a WHERE id = ?",
    "SELECT id, n FROM a UNION ALL SELECT id, n FROM b",
]
DEFINITIONS = [
    "DROP TABLE b",
    f"DROP TABLE IF EXISTS a; {KEYED}",
    "DROP TABLE IF EXISTS b; CREATE TABLE b AS SELECT id, n FROM a",
]

chance = random.Random(SEED)
node, postgres = Client(), Client(conninfo=sys.argv[1])
history = []
codes = set()


def answer(client, sql, rows):
    if client is node:
        sql = sql.replace(KEYED, f"{KEYED} WITH (partitions = 3)")
    try:
        cursor = client.connection.cursor()
        if sql.startswith("COPY"):
            with cursor.copy(sql) as copy:
                for row in rows:
                    copy.write_row(row)
        else:
            cursor.execute(sql)
    except psycopg.Error as error:
        return error.sqlstate
    return sorted(cursor) if cursor.description else cursor.rowcount


def both(template):
    """Returns whether the statement has succeeded."""
    first, *parts = template.split("?")
    sql = first + "".join(f"{chance.randrange(10)}{part}" for part in parts)
    rows = [(chance.randrange(10), 0) for _ in range(2)]
    history.append(sql)
    expected = answer(postgres, sql, rows)
    same(answer(node, sql, rows), expected, "\n".join([f"seed {SEED}", *history[-25:]]))
    if isinstance(expected, str):
        codes.add(expected)
    return not isinstance(expected, str)


def transaction():
    level = chance.choice(["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"])
    both(f"BEGIN ISOLATION LEVEL {level}; SAVEPOINT s")
    for _ in range(chance.randrange(1, 8)):
        template = chance.choice(DEFINITIONS if chance.random() < 0.15 else STATEMENTS)
        is_undone = not both(template) or chance.random() < 0.1
        both("ROLLBACK TO s" if is_undone else "SAVEPOINT s")
    both(chance.choice(["COMMIT", "COMMIT", "ROLLBACK"]))


both(TABLES[0])
for _ in range(25):
    both(TABLES[1].replace("TABLE", "TABLE IF NOT EXISTS"))
    for _ in range(3):
        both(chance.choice(STATEMENTS))
    transaction()
    both(STATEMENTS[-1])
assert {"23505", "42P01"} <= codes, codes
node.lists("SELECT name FROM system.topics WHERE name LIKE '%staged%'", [])
