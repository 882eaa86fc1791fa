"""Compares queries by key with those of the PostgreSQL at URL, between random writes to both.

Each type of key has a table in both systems, a view of ours, and a capture of PostgreSQL's.

by_key.py URL create   creates the tables and views; the caller then starts the source `pg`
by_key.py URL SEED     writes and compares
"""
import random
import re
import sys
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from uuid import UUID

import psycopg
from client import Client, eventually, same

NUMBERS = [-2**31, -257, -256, -10, -9, -1, 0, 1, 2, 9, 10, 11, 99, 100, 255, 256, 65535, 2**31 - 1]
TEXTS = ["", " ", "A", "a", "a ", "a\n", 'a"', "a'", "a\\", "ab", "10", "9", "é", "\uffff", "😀", "x" * 8, "x" * 33, "x" * 600, "x" * 600 + "a"]
TIMES = [datetime(1970, 1, 1) + timedelta(microseconds=n * abs(n) % 10**15 if n > 0 else n) for n in NUMBERS]
VALUES = {
    "integer": NUMBERS,
    "text": TEXTS,
    "uuid": [UUID(int=n * 0x9E3779B97F4A7C15F39CC0605CEDC835 % 2**128) for n in NUMBERS],
    "numeric(12,2)": [Decimal(n) / 100 for n in NUMBERS],
    "numeric": [Decimal(n) / 10 for n in NUMBERS],
    "date": [date(1970, 1, 1) + timedelta(days=n) for n in NUMBERS[1:-1]],
    "timestamp": TIMES,
    "timestamptz": [time.replace(tzinfo=timezone.utc) for time in TIMES],
    "float8": [n / 4 for n in NUMBERS],
    "smallint": [-1, 0, 255],
    # The node refuses to compare rows with long literals.
    "varchar": TEXTS[:-2],
}
PAIR = ["smallint", "varchar"]
KEYS = [[kind] for kind in VALUES if kind not in PAIR] + [PAIR]
# @ is the table, K its key, and ?K a value of it. ?a is a value of the first column, and ?[] an array.
# Z is the last column of the key.
INDEXED = [
    "@ WHERE (K) = (?K)",
    "@ WHERE (K) IN ((?K), (?K), (?K), (?K), (?K))",
    "@ WHERE a = ANY(?[])",
    "@ WHERE a BETWEEN ?a AND ?a",
    "@ WHERE (K) > (?K) ORDER BY K LIMIT 3",
    "@ WHERE (K) <= (?K) AND n > 4 ORDER BY DOWN LIMIT 2 OFFSET 1",
    "@ WHERE a = ?a ORDER BY Z DESC LIMIT 2",
    "@ ORDER BY K LIMIT 4",
    "@ JOIN (SELECT K FROM TABLE WHERE n < 5 AND a >= ?a) o ON JOINED",
]
OTHERS = [
    "@ WHERE a < ?a OR a >= ?a OR n = 1",
    "@ WHERE a NOT IN (?a, ?a) ORDER BY Z DESC, a LIMIT 5",
    "@ LEFT JOIN (SELECT K FROM TABLE WHERE n < 5) o ON JOINED WHERE o.a IS NULL",
]
WRITES = [
    "INSERT INTO @ VALUES (?K, ?n) ON CONFLICT DO NOTHING",
    "INSERT INTO @ VALUES (?K, ?n) ON CONFLICT (K) DO UPDATE SET n = 9 - t.n",
    "UPDATE @ SET n = ?n WHERE (K) = (?K)",
    "UPDATE @ SET n = 9 - n WHERE a > ?a",
    "DELETE FROM @ WHERE (K) IN ((?K), (?K))",
]

node, postgres = Client(), Client(conninfo=sys.argv[1])
random.seed(sys.argv[2])


class Table:
    def __init__(self, number, types):
        self.name, self.types = f"t{number}", dict(zip("ab", types))
        self.key = ", ".join(self.types)
        self.select = f"SELECT {', '.join('t.' + name for name in self.types)}, t.n FROM "
        self.partitions = 1 + number % 3

    def create(self):
        columns = "".join(f"{name} {kind}, " for name, kind in self.types.items())
        definition = f"CREATE TABLE {self.name} ({columns} n integer, PRIMARY KEY ({self.key}))"
        postgres.run(definition)
        node.run(f"{definition} WITH (partitions = {self.partitions})")
        self.compare(f"INSERT INTO @ VALUES {', '.join(['(?K, ?n)'] * 25)} ON CONFLICT DO NOTHING", self.name)
        options = "WITH (format = 'avro')" * (self.partitions == 2)
        node.run(f"CREATE MATERIALIZED VIEW {self.name}_view {options} AS SELECT {self.key}, n FROM {self.name}")

    def statement(self, form):
        """Returns the text of a form with random values, and its parameters unless they are literals."""
        values = []

        def placeholder(match):
            choices = range(10) if match[1] == "n" else VALUES[self.types.get(match[1], self.types["a"])]
            values.append(random.choices(choices, k=random.choice([3, 6])) if match[1] == "[]" else random.choice(choices))
            return "%s"

        words = {"K": self.key, "Z": self.key[-1], "DOWN": ", ".join(f"{name} DESC" for name in self.types),
                 "JOINED": " AND ".join(f"o.{name} = t.{name}" for name in self.types)}
        form = form.replace("?K", ", ".join("?" + name for name in self.types)).replace("@", "TABLE AS t")
        sql = re.sub(r"\?(\w|\[])", placeholder, re.sub(r"\w+", lambda word: words.get(word[0], word[0]), form))
        return random.choice([(sql, values), (psycopg.ClientCursor(postgres.connection).mogrify(sql, values), None)])

    def rows(self, cursor):
        """A captured numeric without a precision arrives as text."""
        return [(Decimal(row[0]), *row[1:]) if self.types["a"] == "numeric" else row for row in cursor]

    def compare(self, form, source, is_explained=False):
        sql, values = self.statement(form)
        ours = sql.replace("TABLE", source)

        def answer(client, text):
            cursor = client.run(text, values, prepare=bool(values))
            return (list if "ORDER BY" in sql else sorted)(self.rows(cursor)) if cursor.description else cursor.rowcount

        same(answer(node, ours), answer(postgres, sql.replace("TABLE", self.name)), f"{self.types} {ours} {values}")
        if is_explained:
            plan = "".join(row[1] for row in node.run("EXPLAIN ANALYZE " + ours, values))
            if "EmptyExec" not in plan:
                same("FullScan" in plan or "IndexScan" not in plan, self.types["a"] == "float8", f"{ours} {values}\n{plan}")

    def write(self):
        for form in random.sample(WRITES, 2):
            self.compare(form, self.name)

    def read(self, source, count):
        for form in random.sample(INDEXED + OTHERS, count):
            self.compare(self.select + form, source, form in INDEXED and random.random() < 0.3)

    def has_caught_up(self, source):
        return sorted(self.rows(node.run(f"{self.select}{source} t"))) == sorted(postgres.run(f"{self.select}{self.name} t"))

    def check(self):
        for source in [self.name, f"{self.name}_view", f'latest("pg.public.{self.name}")']:
            self.read(self.name, 1)
            with node.connection.transaction(force_rollback=source == self.name), \
                    postgres.connection.transaction(force_rollback=source == self.name):
                self.write()
                self.read(self.name, 1)
            eventually(lambda: self.has_caught_up(source))
            self.read(source, 4)
            self.compare("SELECT count(*) FROM (SELECT n FROM @ LIMIT 7) first", source)


for table in map(Table, range(len(KEYS)), KEYS):
    table.create() if sys.argv[2] == "create" else table.check()

# A date with an interval is a timestamp, which can lie between two keys.
dates = Table(KEYS.index(["date"]), ["date"])
for operator in ["<", "<=", "=", ">=", ">"] * (sys.argv[2] == "create"):
    for hours in [-36, -24, 0, 12]:
        bound = f"date '1970-01-01' + interval '{hours} hours'"
        dates.compare(f"{dates.select}@ WHERE a {operator} {bound}", dates.name, is_explained=True)
