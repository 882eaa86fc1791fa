"""Compares the node's answers with those of the PostgreSQL at the URL in the first argument.

comparison.py URL names            the names of stored columns
comparison.py URL nested casts     the cases of these functions of nested.py
comparison.py URL queries 0..500   the generated queries with these seeds
comparison.py URL views 0..20      the same as materialized views
comparison.py URL few 0..100       the same over few rows by key
comparison.py URL rules 0..100     generated joins by key, also without each of our optimizer rules
"""
import collections
import itertools
import json
import re
import sys
from decimal import Decimal

import psycopg
from psycopg.types.json import set_json_loads

import nested
import queries
from client import eventually

QUERIES_PER_TABLES = 100
REFUSED_SHARE_MAX = 0.02
# Queries whose columns get names, each with whether it can be a stream.
NAMED = [
    ("id, id + 1, s::varchar(3), n::text, abs(n), trim(s), substr(s, 2), CASE WHEN n > 0 THEN 1 END FROM unnamed", True),
    ("* FROM (SELECT id::text, upper(s) FROM unnamed) t", True),
    ("(id + 1)::int, (n + 1)::text, date '2020-01-01', CASE WHEN n > 0 THEN 1 ELSE n END FROM unnamed", True),
    ("t.*, lower(s) FROM unnamed t", True),
    ("s, count(*), sum(n), max(id)::text, min(n) + 1 FROM unnamed GROUP BY s", False),
    ("a.*, m FROM unnamed a JOIN (SELECT n AS m FROM unnamed) b ON id = m", False),
    ("id + 1, n + 1 FROM unnamed", True),
    ("id, id::text FROM unnamed", True),
    ("*, id FROM unnamed", True),
    ("max(id), max(n) FROM unnamed", False),
    ("a.id, b.id FROM unnamed a JOIN unnamed b ON a.id = b.n", False),
]

set_json_loads(lambda text: ("json", frozen(json.loads(text, parse_float=Decimal))))
node, postgres = psycopg.connect(autocommit=True), psycopg.connect(sys.argv[1], autocommit=True)
node.prepare_threshold = postgres.prepare_threshold = None
faults, refusals, numbers = [], collections.Counter(), itertools.count()


def frozen(value):
    """Returns a value that can be hashed, and in which true differs from 1."""
    if isinstance(value, dict):
        return frozenset((name, frozen(member)) for name, member in value.items())
    if isinstance(value, (list, tuple)):
        return tuple(map(frozen, value))
    if getattr(value, "tzinfo", None):
        return ("instant", value.timestamp())
    return (value,) if isinstance(value, bool) else value


def both(sql):
    node.execute(sql)
    postgres.execute(sql)


def rows(connection, sql, is_ordered):
    found = frozen(connection.execute(sql).fetchall())
    return found if is_ordered else collections.Counter(found)


def set_zone(zone):
    if node.info.parameter_status("TimeZone") != zone:
        both(f"SET TIME ZONE '{zone}'")


def create_tables(seed):
    """With an odd seed, queries read the tables without a key from small Parquet files."""
    for name, definition, partitions, values in queries.tables(seed):
        both(f"DROP TABLE IF EXISTS {name}")
        has_files = seed % 2 == 1 and "PRIMARY KEY" not in definition
        lake = ", lake.enable = true, lake.commit.interval.ms = 50" * has_files
        node.execute(f"CREATE TABLE {name} ({definition}) WITH (partitions = {partitions}{lake})")
        postgres.execute(f"CREATE TABLE {name} ({definition})")
        # Each statement writes one batch or file. Eight files would be merged.
        parts = [values[n::6] for n in range(6)] if has_files else [values[:3], values[3:]]
        for count, part in enumerate(filter(None, parts), 1):
            both(f"INSERT INTO {name} VALUES {', '.join(part)}")
            if has_files:
                eventually(lambda: f"files={count} of" in str(node.execute(f"EXPLAIN SELECT id FROM {name}").fetchall()))


def report(what, sql, problem):
    faults.append(what)
    print(f"{what}: {sql}\n    {problem}", flush=True)


def compare(what, sql, is_ordered, answer, may_refuse=True):
    expected = rows(postgres, sql, is_ordered)
    try:
        found = answer(sql, is_ordered)
    except psycopg.Error as error:
        is_refusal = isinstance(error, psycopg.errors.FeatureNotSupported) or "the query reads no topic" in str(error)
        if may_refuse and is_refusal:
            refusals[re.sub(r"\d+", "N", str(error))[:100]] += 1
        else:
            report(what, sql, f"{error.sqlstate} {error}")
        return
    if found != expected and is_ordered:
        report(what, sql, f"found {found}\n    expected {expected}")
    elif found != expected:
        report(what, sql, f"extra {dict(found - expected)}\n    missing {dict(expected - found)}")


def by_query(sql, is_ordered):
    return rows(node, sql, is_ordered)


def by_view(sql, _):
    try:
        node.execute(f"CREATE MATERIALIZED VIEW answer AS {sql}")
        return rows(node, "SELECT * FROM answer", False)
    finally:
        node.execute("DROP MATERIALIZED VIEW IF EXISTS answer")


def by_stream(sql, _):
    name = f"stream_{next(numbers)}"
    node.execute(f"CREATE STREAM {name} AS {sql}")
    expected = postgres.execute(sql)
    select = f"SELECT {', '.join(column.name for column in expected.description)} FROM {name}"
    eventually(lambda: node.execute(select).rowcount >= expected.rowcount)
    node.execute(f"DROP STREAM {name}")
    return rows(node, select, False)


def fails(connection, sql):
    try:
        connection.execute(sql)
    except psycopg.Error as error:
        return error


def compare_lines(lines):
    for line in lines:
        sql, _, note = line.partition("-- ")
        if sql.startswith(("CREATE", "INSERT", "UPDATE", "SET")):
            postgres.execute(sql)
            if error := fails(node, sql):
                report("statement", sql, error)
        elif sql and "invalid" in note:
            assert fails(postgres, sql), sql
            if not fails(node, sql):
                report("query", sql, "expected an error")
        elif sql:
            compare("query", sql, bool(re.search(r"ORDER BY [^()]*$", sql)), by_query, False)
            for kind, answer in [("view", by_view), ("stream", by_stream)]:
                if kind in note:
                    compare(kind, sql, False, answer, False)


def stored_names(connection, noun, name, query):
    """Returns the columns of a new object without those of every topic, or the SQLSTATE of its refusal."""
    try:
        connection.execute(f"CREATE {noun} {name} AS SELECT {query}")
    except psycopg.Error as error:
        return error.sqlstate
    columns = connection.execute(f"SELECT * FROM {name}").description
    connection.execute(f"DROP {noun} {name}")
    return [column.name for column in columns if not column.name.startswith("_")]


def names():
    both("CREATE TABLE unnamed (id bigint, n bigint, s text)")
    for query, is_stream in NAMED:
        expected = stored_names(postgres, "VIEW", "named", query)
        for noun in ["VIEW", "MATERIALIZED VIEW", "TABLE"] + ["STREAM"] * is_stream:
            found = stored_names(node, noun, f"named_{next(numbers)}", query)
            if found != expected:
                report(noun, query, f"found {found}\n    expected {expected}")


def each_query(seeds, generator_class):
    """Creates the tables and sets the time zone of each seed, and yields its query."""
    for seed in seeds:
        if seed == seeds.start or seed % QUERIES_PER_TABLES == 0:
            set_zone("UTC")
            create_tables(seed // QUERIES_PER_TABLES)
        sql, zone, is_ordered = queries.query(seed, generator_class)
        set_zone(zone)
        yield f"seed {seed} in {zone}", sql, is_ordered


def without(rule, sql):
    return sql.replace("SELECT ", f"SELECT /* without {rule} */ ", 1)


def without_rules(seeds):
    rules = str(fails(node, without("any", "SELECT 1"))).split("one of ours: ")[1].split(", ")
    for what, sql, is_ordered in each_query(seeds, queries.ByKey):
        compare(what, sql, is_ordered, by_query, may_refuse=False)
        for rule in rules:
            compare(what, without(rule, sql), is_ordered, by_query)
    print(f"{len(seeds)} queries, also without each of {rules}: {len(faults)} wrong, {refusals.total()} refused")
    assert refusals.total() <= len(seeds) * len(rules) * REFUSED_SHARE_MAX, refusals


def generated(seeds, answer, generator_class=queries.Generator):
    invalid = 0
    for what, sql, is_ordered in each_query(seeds, generator_class):
        try:
            compare(what, sql, is_ordered and answer is by_query, answer)
        except psycopg.Error:
            invalid += 1
    for reason, count in refusals.most_common():
        print(f"refused {count}: {reason}")
    print(f"{len(seeds)} queries: {len(faults)} wrong, {refusals.total()} refused, {invalid} that PostgreSQL rejects")
    assert invalid <= len(seeds) * REFUSED_SHARE_MAX
    assert answer is by_view or refusals.total() <= len(seeds) * REFUSED_SHARE_MAX


if sys.argv[2] == "names":
    names()
elif sys.argv[2] == "nested":
    for name in sys.argv[3:]:
        compare_lines(getattr(nested, name)())
elif sys.argv[2] == "few":
    generated(range(*map(int, sys.argv[3].split(".."))), by_query, queries.with_few_rows)
elif sys.argv[2] == "rules":
    without_rules(range(*map(int, sys.argv[3].split(".."))))
else:
    generated(range(*map(int, sys.argv[3].split(".."))), by_view if sys.argv[2] == "views" else by_query)
assert not faults, f"{len(faults)} answers differ"
