"""Compares windows over deduplication, window functions and joins by time with DuckDB. Arguments: HTTP address, seed.

Each step runs as a query, and in a drawn place: inside the view that counts by the minute, or as a view or stream
before it. Some rows arrive behind the watermark, and this program decides by itself which of them must count.
"""
import json
import random
import re
import sys
import time

import duckdb
import requests

HTTP, SEED = sys.argv[1], int(sys.argv[2])
draw = random.Random(SEED)
MINUTE = "date_bin(INTERVAL '1 minute', ts)"
OPTIONS = "lateness = '5 seconds', idle_timeout = '1 hour'"
BY_KEY = "PARTITION BY k ORDER BY ts, n"
# The first second that counts at a watermark of 85 seconds: the start of the open window, or the watermark itself.
OPEN, STRICT = 60, 85
# A query with the columns k, n and ts, and its rule inside the counting view, as a view, and as a stream.
# `[a|b]` is drawn.
STEPS = [
    ("SELECT k, n, ts FROM {e}", OPEN, None, None),
    ("SELECT k, n, ts FROM (SELECT *, [row_number|rank]() OVER (PARTITION BY id ORDER BY ts, n) AS r FROM {e}) WHERE r [= 1|<= 2]", OPEN, STRICT, STRICT),
    (f"SELECT k, n, ts FROM {{e}} QUALIFY row_number() OVER (PARTITION BY id, {MINUTE} ORDER BY ts, n) = 1", OPEN, OPEN, STRICT),
    (f"SELECT DISTINCT ON (id, {MINUTE}) k, n, ts FROM {{e}} ORDER BY id, {MINUTE}, [ts DESC, n|n]", OPEN, OPEN, OPEN),
    ("SELECT DISTINCT ON (id) k, n, ts FROM {e} ORDER BY id, ts, n", OPEN, STRICT, STRICT),
    ("SELECT DISTINCT k, id % 2 AS n, ts FROM {e}", OPEN, STRICT, STRICT),
    ("SELECT k, id AS n, min(ts) AS ts FROM {e} GROUP BY id, k", OPEN, STRICT, STRICT),
    (f"SELECT min(k) AS k, sum(n) AS n, [min|max](ts) AS ts FROM {{e}} GROUP BY id, {MINUTE}", OPEN, OPEN, OPEN),
    (f"SELECT k, [lag(n)|lag(n, 2)|sum(n)|first_value(n)] OVER ({BY_KEY}) AS n, ts FROM {{e}}", STRICT, STRICT, STRICT),
    ("SELECT k, [sum|max](n) OVER (PARTITION BY k ORDER BY ts[, n ROWS 2| RANGE INTERVAL '9 seconds'] PRECEDING) AS n, ts FROM {e}", STRICT, STRICT, STRICT),
    ("SELECT x.k, y.n, x.ts FROM {e} x ASOF JOIN {r} y MATCH_CONDITION (x.ts [>=|>] y.ts) ON x.k = y.k", STRICT, STRICT, STRICT),
    ("SELECT x.k, y.n + z.n AS n, x.ts FROM {e} x ASOF JOIN {r} y MATCH_CONDITION (y.ts [<=|<] x.ts) ON y.k = x.k "
     "ASOF JOIN {r} z MATCH_CONDITION (x.ts >= z.ts) ON x.id % 3 = z.k WHERE y.n > 9", STRICT, STRICT, STRICT),
    ("SELECT x.k, y.n, x.ts FROM {e} x JOIN {r} y ON x.k = y.k AND y.ts BETWEEN x.ts AND x.ts + INTERVAL '70 seconds'", STRICT, STRICT, STRICT),
]
NEXT_VERSION = "SELECT x.n AS m, y.n FROM {e} x ASOF JOIN {r} y MATCH_CONDITION (x.ts [<=|<] y.ts) ON x.k = y.k"
DISTINCT_IDS = "SELECT k, count(DISTINCT id), sum(n::int) FROM {e} GROUP BY k"
oracle = duckdb.connect()


def sql(query):
    response = requests.post(f"http://{HTTP}/v1/sql", json={"query": query, "format": "csv"}, timeout=120)
    assert response.ok, f"{query}: {response.text}"
    return sorted(response.text.splitlines()[1:])


def expected(query):
    query = re.sub(r"ASOF JOIN (\w+ \w) MATCH_CONDITION (\(.*?\)) ON", r"ASOF LEFT JOIN \1 ON \2 AND", query)
    rows = oracle.execute(query.replace("date_bin", "time_bucket")).fetchall()
    assert rows, query
    return sorted(",".join("" if cell is None else str(cell) for cell in row) for row in rows)


def until(what, probe, wanted):
    deadline = time.monotonic() + 120
    while (found := probe()) != wanted:
        assert time.monotonic() < deadline, f"{what}\nfound {found}\nexpected {wanted}"
        time.sleep(0.1)


def insert(table, seconds, first_counted=0):
    """Adds a row for each second. DuckDB gets only those that must count."""
    def row(second):
        key = draw.choice([0, 1, 2, 0, 1, 2, "NULL"])
        return f"({second // 4 + draw.randrange(12)}, {key}, {numbers.pop()}, TIMESTAMP '2020-01-01 00:{second // 60:02}:{second % 60:02}')"

    rows = [(second, row(second)) for second in seconds]
    sql(f"INSERT INTO {table} VALUES {', '.join(text for _, text in rows)}")
    oracle.execute(f"INSERT INTO {table} VALUES {', '.join(text for second, text in rows if second >= first_counted)}")


def fill(tables, start, end):
    """Adds events and versions that are out of order by less than the lateness."""
    for table, seconds in zip(tables, (draw.choices(range(start, end), k=120), draw.sample(range(start, end), 25))):
        insert(table, sorted(seconds, key=lambda second: second + 4 * draw.random()) + [end])


def watermark(name):
    found = re.search(r'"watermark": ?"(.*?)"', requests.get(f"http://{HTTP}/v1/streams/{name}", timeout=120).text)
    return found and found[1]


def verify(view):
    """Returns the outcome of a check of the view against its query."""
    url = f"http://{HTTP}/v1/verify/view/{view}"
    requests.post(url, json={"load": 100}, timeout=120).raise_for_status()
    deadline = time.monotonic() + 120
    while (checks := requests.get(url, timeout=120).json())["running"] or not checks["last"]:
        assert time.monotonic() < deadline, checks
        time.sleep(0.05)
    return checks["last"]["outcome"]


def check(name, step, place, first_counted):
    tables = [f"events_{name}", f"rates_{name}"]

    def choose(text):
        return re.sub(r"\[(.*?)\]", lambda all: draw.choice(all[1].split("|")), text).format(e=tables[0], r=tables[1])

    def counts(source):
        return f"SELECT {MINUTE} AS w, k, count(*) AS c, count(DISTINCT n % 7) AS d, sum(n) AS s FROM {source} GROUP BY 1, 2"

    def closed(source):
        return f"SELECT extract(minute FROM w)::int, k, c, d, s FROM {source} WHERE w < TIMESTAMP '2020-01-01 00:30:00'"

    for table in tables:
        columns = f"CREATE TABLE {table} (id bigint, k bigint, n bigint, ts timestamp)"
        sql(f"{columns} WITH (partitions = 1)")
        oracle.execute(columns)
    step, emit = choose(step), ", emit = '[changes|final]'"
    queries = [(place, f"step_{name}", step)] if place else []
    queries.append(("MATERIALIZED VIEW", f"counts_{name}", counts(f"step_{name}" if place else f"({step})")))
    statements = [choose(f"CREATE {kind} {one} WITH ({OPTIONS}{emit * (kind != 'STREAM')}) AS {query}") for kind, one, query in queries]
    sql("; ".join(statements))
    fill(tables, 0, 90)
    whole = closed(f"({counts(f'({step})')})")
    for query in (whole, choose(NEXT_VERSION), choose(DISTINCT_IDS)):
        assert sql(query) == expected(query), query
    until(statements, lambda: watermark(f"counts_{name}"), "2020-01-01T00:01:25.000Z")
    behind = draw.choices(range(40, 90), k=20) + [OPEN - 1, OPEN, STRICT - 1, STRICT]
    insert(tables[0], behind, first_counted)
    fill(tables, 91, 200)
    for table in tables:
        insert(table, [3000])
    until(statements, lambda: sql(closed(f"counts_{name}")), expected(whole))
    late = [sum(second < first_counted for second in behind), 0]
    for (kind, one, _), count in reversed(list(zip(queries, late))):
        until(statements, lambda: sql(f'SELECT count(*) FROM "{one}-late"'), [str(count)])
        if kind != "STREAM":
            assert verify(one) != "differs", statements
        sql(f"DROP {kind} {one}")


for number, (step, *rules) in enumerate(STEPS):
    numbers = draw.sample(range(1000), 1000)
    places = [one for one in zip((None, "MATERIALIZED VIEW", "STREAM"), rules) if one[1]]
    check(f"{SEED}_{number}", step, *places[(SEED + number) % len(places)])
print(json.dumps({"steps": len(STEPS)}))
