"""Compares the queries of indexed tables and views with those of the PostgreSQL at URL, between random writes to both.

Each form runs several times with other values, so most runs have a kept plan.

indexes.py URL create   creates the tables, views and indexes
indexes.py URL SEED     writes and compares
"""

import random
import re
import sys
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from uuid import UUID

import psycopg
from client import Client, eventually, same

NUMBERS = [-(2**31), -256, -1, 0, 1, 9, 10, 255, 2**31 - 1]
TIMES = [datetime(2024, 2, 29, tzinfo=UTC) + timedelta(microseconds=n) for n in NUMBERS]
VALUES = {
    "integer": NUMBERS,
    "bigint": [n * 2**31 for n in NUMBERS],
    "text": ["", " ", "A", "a", "a ", "a'", "ab", "10", "é", "😀", "x" * 33, "x" * 600],
    "boolean": [False, True],
    "uuid": [UUID(int=n * 0x9E3779B97F4A7C15F39CC0605CEDC835 % 2**128) for n in NUMBERS],
    "numeric(12,2)": [Decimal(n) / 100 for n in NUMBERS],
    "date": [date(1970, 1, 1) + timedelta(days=n) for n in NUMBERS[1:-1]],
    "timestamptz": TIMES,
    "float8": [-0.0, *(n / 4 for n in NUMBERS)],
}
KINDS = list(VALUES)
# @ is the table, and ?a a value of the column a. The indexes are (a, b DESC) and (b), and id is the key.
INDEXED = {
    "@ WHERE a = ?a": "ab",
    "@ WHERE a IN (?a, ?a, ?a) AND n < ?n": "ab",
    "@ WHERE a = ?a AND b = ?b": "ab",
    "@ WHERE a = ?a AND b < ?b": "ab",
    "@ WHERE a = ?a AND b >= ?b ORDER BY b DESC, id DESC LIMIT 3": "ab",
    "@ WHERE a = ?a AND b > ?b ORDER BY b, id LIMIT 2 OFFSET 1": "ab",
    "@ WHERE a = ?a AND n > ?n ORDER BY b DESC, id DESC LIMIT 2": "ab",
    "@ WHERE a >= ?a ORDER BY a, b DESC, id DESC LIMIT 4": "ab",
    "@ ORDER BY a DESC, b, id LIMIT 5": "ab",
    "@ WHERE b BETWEEN ?b AND ?b": "b",
    "@ WHERE b <= ?b ORDER BY b DESC, id DESC LIMIT 3": "b",
    "@ JOIN (SELECT a FROM TABLE WHERE id = ?id) o ON o.a = t.a": "ab",
}
OTHERS = [
    "@ WHERE a = ?a OR b = ?b",
    "@ WHERE a IS NULL AND b <> ?b",
    "@ WHERE a IN (?a, ?a) AND a NOT IN (?a, ?a) AND a IN (?a, ?a, ?a)",
    "@ WHERE a IN (?a, ?a) ORDER BY b DESC, id LIMIT 3",
    "@ WHERE a = ?a ORDER BY b DESC NULLS LAST, id LIMIT 3",
    "@ ORDER BY a, b, id LIMIT 4",
    "@ LEFT JOIN TABLE o ON o.b = t.b AND o.n > t.n WHERE t.a = ?a AND o.id IS NULL",
]
WRITES = [
    "INSERT INTO @ VALUES (?id, ?A, ?B, ?n) ON CONFLICT (id) DO UPDATE SET b = excluded.b",
    "UPDATE @ SET a = ?A, n = ?n WHERE id = ?id",
    "UPDATE @ SET b = ?B WHERE a = ?a AND n < ?n",
    "UPDATE @ SET n = 9 - n WHERE b > ?b",
    "DELETE FROM @ WHERE a = ?a AND b = ?b",
]
SELECT = "SELECT t.id, t.a, t.b, t.n FROM "

node, postgres = Client(), Client(conninfo=sys.argv[1])
random.seed(sys.argv[2])


class Table:
    def __init__(self, number):
        self.name, self.partitions = f"t{number}", 1 + number % 3
        self.kinds = {"a": KINDS[number], "b": KINDS[number - 2]}

    def create(self):
        definition = f"CREATE TABLE {self.name} (id int PRIMARY KEY, a {self.kinds['a']}, b {self.kinds['b']}, n int)"
        postgres.run(definition)
        node.run(f"{definition} WITH (partitions = {self.partitions})")
        rows = ", ".join(f"({key}, ?A, ?B, ?n)" for key in range(0, 80, 2))
        self.compare(f"INSERT INTO @ VALUES {rows}", self.name)
        node.run(f"CREATE MATERIALIZED VIEW {self.name}_view AS SELECT id, a, b, n FROM {self.name}")
        for source in [self.name, f"{self.name}_view"]:
            node.run(f"CREATE INDEX {source}_ab ON {source} (a, b DESC); CREATE INDEX {source}_b ON {source} (b)")

    def value(self, name):
        if name in ["A", "B"] and random.random() < 0.15:
            return None
        return random.choice({"id": range(80), "n": range(10)}.get(name) or VALUES[self.kinds[name.lower()]])

    def compare(self, form, source, is_inline=True):
        """Returns our statement with its parameters."""
        values = [self.value(name) for name in re.findall(r"\?(\w+)", form)]
        sql = re.sub(r"\?\w+", "%s", form).replace("@", "TABLE AS t")
        if is_inline:
            sql, values = psycopg.ClientCursor(postgres.connection).mogrify(sql, values), None

        def answer(client, table):
            cursor = client.run(sql.replace("TABLE", table), values or None, prepare=bool(values))
            if not cursor.description:
                return cursor.rowcount
            return list(cursor) if "ORDER BY" in sql else sorted(cursor, key=lambda row: row[0])

        same(answer(node, source), answer(postgres, self.name), f"{self.kinds} {source} {sql} {values}")
        return sql.replace("TABLE", source), values or None

    def read(self, source, count):
        for form in random.sample([*INDEXED, *OTHERS], count):
            is_inline = random.random() < 0.5
            for _ in range(4):
                sql, values = self.compare(SELECT + form, source, is_inline)
            # The optimizer turns a comparison with a boolean into the column, and can find that no row matches.
            if form in INDEXED and "boolean" not in self.kinds.values():
                plan = "".join(row[1] for row in node.run(f"EXPLAIN ANALYZE {sql}", values))
                assert f"index={source}_{INDEXED[form]}," in plan or re.search("EmptyExec|keys=0", plan), f"{sql} {values}\n{plan}"

    def write(self):
        for form in random.sample(WRITES, 2):
            is_inline = random.random() < 0.5
            for _ in range(3):
                self.compare(form, self.name, is_inline)

    def check(self):
        for is_undone in [False, True]:
            with (
                node.connection.transaction(force_rollback=is_undone),
                postgres.connection.transaction(force_rollback=is_undone),
            ):
                self.write()
                self.read(self.name, 2)
            self.read(self.name, 2)
        rows = postgres.rows(f"{SELECT}{self.name} t ORDER BY id")
        eventually(lambda: node.rows(f"{SELECT}{self.name}_view t ORDER BY id") == rows)
        self.read(f"{self.name}_view", 3)


for table in map(Table, range(len(KINDS))):
    table.create() if sys.argv[2] == "create" else table.check()
