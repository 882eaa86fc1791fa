"""Content of the rich archives in tests/e2e/tests/upgrade: `create` makes it, and `check` continues it with a later binary.

A *round* has statements for every input, and the answers that PostgreSQL computes from all rows up to then. `create` stores all
rounds in the archive, and writes the first `ARCHIVED` ones. `check` needs only the archive, so the SQL files and `writes` can change.

Nothing depends on the date. Times are long ago or far ahead, except for those that are due `PENDING_SECONDS` after the last round.
"""

import datetime
import json
import os
import pathlib
import random
import re
import subprocess
import sys
import time
import urllib.parse

import psycopg

STEP, BINARY, FOLDER, HTTP, SQL, POSTGRES, MYSQL = sys.argv[1:]
FOLDER = pathlib.Path(FOLDER)
TESTS = pathlib.Path(__file__).resolve().parents[2]
ARCHIVED = 3
PENDING_SECONDS = 60
DAY_MS = 86_400_000
# Without their old records, a right result must come from the stored state. Retention empties `clicks`.
EMPTIED = ["sales", "buys", "rates", "visits", "pings"]
CAPTURED = ["shop.public.customers", "shop.public.orders", "depot.depot.stores"]
# Each sink upserts the first topic, and appends the second.
COPIED = ["revenue", "enriched"]
FUNCTIONS = {
    "upper": ("", {"mode": "upper"}),
    "count": ("--input visits --to counts --key-by who", {"mode": "quiet", "gap_ms": 200 * 365 * DAY_MS}),
    "session": ("--input visits --to ended --key-by who --event-time", {"mode": "sessions", "gap_ms": 17_500 * DAY_MS}),
    "quiet": ("--input pings --to silences --key-by who", {"mode": "quiet", "gap_ms": PENDING_SECONDS * 1000}),
}
# The node's variables have the URLs, because each run has other ports.
CONNECTORS = [
    "shop --type postgres-cdc --set url=${env:MILLSTREAM_SECRET_SHOP} --set tables=customers,orders",
    "depot --type mysql-cdc --set url=${env:MILLSTREAM_SECRET_DEPOT} --set tables=stores",
    "reports --type postgres --set url=${env:MILLSTREAM_SECRET_REPORTS} --topic revenue --topic enriched",
    "copies --type mysql --set url=${env:MILLSTREAM_SECRET_COPIES} --topic revenue --topic enriched",
]
# The node's queries for the answers of answers.sql that are no view.
OTHERS = {
    "late_clicks": """SELECT record->>'id' FROM "tumbling-late" """,
    "late_count": "SELECT late_rows FROM system.materialized_views WHERE name = 'sessions'",
    "dead_letters": 'SELECT count(*) FROM "skipping-dead-letters"',
    "visit_counts": "SELECT _value->>'key', _value->>'count' FROM counts",
    "ended_visits": "SELECT _value->>'key', _value->>'count' FROM ended",
    "ping_counts": "SELECT _value->>'key', _value->>'count' FROM silences WHERE _value->>'count' IS NOT NULL",
    "first_silences": "SELECT _value->>'key' FROM silences WHERE _value->>'quiet' = '1'",
    # The key "error" fires if the node stops during a query.
    "alerts": """SELECT * FROM (SELECT _value->>'type', _value->'data'->'keys'->>0 AS id FROM "bus.system") WHERE id <> 'error'""",
}
# Changes of our dialect to PostgreSQL's.
TRANSLATIONS = [
    (r'latest\("?(?:\w+\.)*(\w+)"?\)', r"\1"),
    (r"(first|last)_value(\(\w+ ORDER BY)", r"\1_of\2"),
    (r"approx_percentile_cont", "percentile_cont"),
    (r"now\(\)", "TIMESTAMPTZ '2100-01-01Z'"),
]
DEPLOYMENTS = " UNION ALL ".join(f"SELECT '{kind}' AS kind, name, state, generation, records_in FROM system.{kind}s" for kind in ["stream", "function"])
# The answer of a query that divides by zero, and the errors of both systems for it.
FAILED = [["failed"]]
FAILURES = "division by zero|fails on 1 of its rows"


def connect(url):
    return psycopg.connect(url, autocommit=True, prepare_threshold=None)


DATABASES = {"node": connect(f"postgres://millstream@{SQL}/millstream"), **{name: connect(POSTGRES + name) for name in ["shop", "reports"]}}


def run(line, *more):
    done = subprocess.run([BINARY, *line.split(), *more], env={**os.environ, "MILLSTREAM_HTTP": HTTP}, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{line}: {done.stdout}{done.stderr}"
    return done.stdout


def mariadb(program, *arguments):
    url = urllib.parse.urlparse(MYSQL)
    login = ["--no-defaults", f"-h{url.hostname}", f"-P{url.port}", f"-u{url.username}", f"-p{url.password}"]
    return subprocess.check_output([program, *login, *arguments], text=True)


def normalized(value):
    """Returns a text that is the same for each type of number, and for each system."""
    if isinstance(value, list):
        return [normalized(one) for one in value]
    if isinstance(value, dict):
        return json.dumps(value, sort_keys=True)
    try:
        return f"{float(value):.6f}".rstrip("0").rstrip(".")
    except (TypeError, ValueError):
        return "NULL" if value is None else str(value)


def rows(database, statement):
    if database in DATABASES:
        try:
            cursor = DATABASES[database].execute(statement)
        except psycopg.Error as error:
            if re.search(FAILURES, str(error)):
                return FAILED
            error.add_note(statement)
            raise
        # The topic of a stream also has columns such as `_offset`, after its own.
        width = sum(not re.fullmatch(r"_[a-z]+", column.name) for column in cursor.description or [])
        found = [row[:width] for row in cursor] if width else []
    else:
        found = [line.split("\t") for line in mariadb("mariadb", "-BN", database, "-e", statement).splitlines()]
    return sorted((normalized(list(row)) for row in found), key=str)


def until(what, probe, expected):
    deadline = time.monotonic() + 120
    while (found := probe()) != expected:
        assert time.monotonic() < deadline, f"{what}:\nexpected {expected}\nfound    {found}"
        time.sleep(0.5)


def until_rows(database, query, expected):
    until(f"{database}: {query}", lambda: rows(database, query), expected)


def statements(name):
    text = re.sub(r"(?m)^--.*\n", "", (TESTS / "e2e/tests/upgrade/rich" / name).read_text())
    return [one.strip() for one in text.split(";\n") if one.strip()]


def writes(n):
    """Returns the statements of round `n`, from 0, each with its database. Updates and deletes hit the rows of earlier rounds."""
    pick = random.Random(n)
    number, choice = pick.randint, pick.choice
    money = lambda: number(100, 9999) / 100
    country = lambda: choice(["no", "se", "dk", "fi", "is"])
    person = lambda: choice(["ada", "bob", "cy", "dan"])
    ids = lambda count: range(n * count + 1, (n + 1) * count + 1)
    literal = lambda value: "NULL" if value is None else f"ARRAY{value}" if isinstance(value, list) else repr(value)
    insert = lambda table, new: f"INSERT INTO {table} VALUES " + ", ".join(f"({', '.join(map(literal, row))})" for row in new)
    at = lambda seconds: str(datetime.datetime(2020, 1, 1, tzinfo=datetime.UTC) + datetime.timedelta(seconds=seconds))
    # A round has 40 minutes, and also reaches into the open windows of the round before. No two clicks have the same time.
    end = 2400 * (n + 1) + 505
    times = lambda count: map(at, [*sorted(pick.sample(range(end - 2899 + n, end, 10), count - 1)), end])
    product = lambda key: (key, f"item {key}", choice(["food", "toys", "tools"]), money(), number(1, 80) / 8, number(1, 9), pick.sample("abcd", 2))
    sale = lambda key: (
        *(key, number(1, 8 * n + 10), choice(["north", "south", "west"]), number(1, 9), money(), number(1, 999) / 8 if key % 7 else None),
        *(key % 3 > 0, f"2020-0{number(1, 9)}-01", f"{number(1, 99)} minutes", str(number(1, 99)) if key % 11 else "none"),
    )
    # A function's event time goes on with the clock, also in the archive. The sessions end 45 years after its last visit, in the last round.
    visits = [(who, [1970, 1971, 1972, 2015, 2026][n]) for who in [f"guest {n}"] * (n + 1) + ["regular"]]
    is_last_archived = n == ARCHIVED - 1
    node = [
        insert("products", map(product, ids(8))),
        f"UPDATE products SET price = price + 1.5, weight = weight * 2, category = 'food', tags = ARRAY['e'] WHERE id % 5 = {n}",
        f"DELETE FROM products WHERE id % 7 = {n} AND id > 4",
        # In the archive, one product has no stock: `failing` has a failed row, and the alert fires.
        f"UPDATE products SET stock = {0 if is_last_archived else n + 1} WHERE id = 1",
        insert("sales", map(sale, ids(24))),
        *[insert("clicks", [(-n, "ada", 1, at(-DAY_MS / 1000))])] * (n > 0),
        insert("clicks", [(key, person(), number(1, 12), t) for key, t in zip(ids(24), times(24), strict=True)]),
        insert("buys", [(key, person(), number(1, 99), t) for key, t in zip(ids(12), times(12), strict=True)]),
        # From the second round on, this version is late. It is older than the first one, so it changes no result.
        insert("rates", [("ada", 100 + n, at(1 - n))]),
        insert("rates", [(person(), number(1, 99), t) for t in times(4)]),
        insert("coupons", [(2 * n + 1, "1990-01-01 00:00:00Z"), (2 * n + 2, "2200-01-01 00:00:00Z")]),
        f"DELETE FROM coupons WHERE id IN ({n - 1}, {2 * n - 2})",
        insert("visits (who, _timestamp)", [(who, f"{year}-06-01 00:00:00Z") for who, year in visits]),
        *[insert("pings", [("ada",)])] * (n >= ARCHIVED - 1),
        *[f"INSERT INTO coupons VALUES (100, now() + INTERVAL '{PENDING_SECONDS} seconds')"] * is_last_archived,
    ]
    shop = [
        insert("customers", [(key, f"customer {key}", country()) for key in ids(5)]),
        insert("orders", [(key, number(1, 5 * n + 7), money()) for key in ids(10)]),
        f"UPDATE customers SET country = 'de' WHERE id % 6 = {n}",
        f"UPDATE orders SET amount = amount + 7, customer = customer + 1 WHERE id % 5 = {n}",
        f"DELETE FROM orders WHERE id % 6 = {n}",
        f"DELETE FROM customers WHERE id = {2 * n}",
    ]
    depot = [
        insert("stores", [(key, choice([country(), "uk"]), number(1, 9)) for key in ids(3)]),
        f"UPDATE stores SET staff = staff + 3 WHERE id % 4 = {n % 4}",
        f"DELETE FROM stores WHERE id = {n}",
    ]
    return [(database, one) for database, some in [("shop", shop), ("depot", depot), ("node", node)] for one in some]


def compute_rounds():
    connect(POSTGRES + "postgres").execute("CREATE DATABASE answers")
    oracle = DATABASES["answers"] = connect(POSTGRES + "answers?options=-ctimezone%3DUTC")
    for statement in [one for name in ["tables.sql", "shop.sql", "depot.sql", "answers.sql"] for one in statements(name)]:
        oracle.execute(statement.removesuffix(" WITH (partitions = 2)"))
    matches = (re.match(r"(?s)CREATE (?:OR REPLACE )?(?:MATERIALIZED VIEW|VIEW|STREAM) (\w+).*? AS\s+(.*)", one) for one in statements("views.sql"))
    views = dict(match.groups() for match in matches if match)
    for name, query in views.items():
        for pattern, replacement in TRANSLATIONS:
            query = re.sub(pattern, replacement, query)
        if rows("answers", f"SELECT to_regclass('{name}')") == [["NULL"]]:
            oracle.execute(f"CREATE VIEW {name} AS {query}")
    # This plain view loses its rows with the records of its input.
    del views["plain"]
    rounds = []
    for n in range(ARCHIVED + 2):
        changes = [(database, oracle.execute(statement).rowcount) for database, statement in writes(n)]
        answers = {name: rows("answers", f"SELECT * FROM {name}") for name in [*views, *OTHERS]}
        rounds.append({"writes": writes(n), "answers": answers, "captured": sum(count for database, count in changes if database != "node")})
    unchanged = [name for name in views if rounds[ARCHIVED - 1]["answers"][name] in ([], rounds[-1]["answers"][name])]
    assert not unchanged, f"the archive or the new rounds have no rows for {unchanged}"
    rounds[ARCHIVED - 1]["answers"]["paused"] = rounds[ARCHIVED - 2]["answers"]["paused"]
    return rounds


def write(one_round):
    for database, statement in one_round["writes"]:
        # A lookup could otherwise miss the last changes of its table.
        if statement.startswith("INSERT INTO sales"):
            run("wait stream/enriched")
        rows(database, statement)


def wait():
    names = [name for _, name, state, *_ in rows("node", DEPLOYMENTS) if state != "paused" and name != "upper"]
    run("wait --timeout 300 connector/reports connector/copies", *names)


def compare(answers):
    wait()
    for name, expected in answers.items():
        until_rows("node", OTHERS.get(name, f"SELECT * FROM {name}"), expected)
    for database in ["reports", "copies"]:
        until_rows(database, "SELECT country, n, amount FROM revenue", answers["revenue"])
        until_rows(database, "SELECT id, price FROM enriched", answers["enriched"])


def count_captured(offsets):
    counts = [rows("node", f'SELECT count(*) FROM "{topic}$changes" WHERE _offset > {offset}') for topic, offset in offsets.items()]
    return sum(int(count) for [[count]] in counts)


def describe():
    """Returns what must be the same after an upgrade, besides the rows."""
    return {
        "deployments": [row[:-1] for row in rows("node", DEPLOYMENTS)],
        "views": rows("node", "SELECT name, key_columns, watermark, late_rows, failed_rows, disk_bytes > 0 FROM system.materialized_views WHERE name <> 'paused'"),
        "connectors": rows("node", "SELECT name, state FROM system.connectors"),
        "timers": [json.loads(run(f"function state {name} regular -o json")) for name in ["count", "session"]],
    }


def create():
    rounds = compute_rounds()
    for statement in statements("tables.sql"):
        rows("node", statement)
    for database, statement in rounds[0]["writes"]:
        rows(database, statement)
    for name, (options, settings) in FUNCTIONS.items():
        run(f"function deploy {name} {TESTS}/guests/conformance/conformance.wasm {options} --timeout 300 --settings", json.dumps(settings))
    run("alert create empty --bus system --every 1s --for 0s --resolve-after 0s --sql", "SELECT id FROM products WHERE stock = 0")
    for line in CONNECTORS[:2]:
        run(f"connector create {line}")
    for statement in statements("views.sql"):
        rows("node", statement)
    for line in CONNECTORS[2:]:
        run(f"connector create {line}")
    for one_round in rounds[1 : ARCHIVED - 1]:
        wait()
        write(one_round)
        compare(one_round["answers"])
    run("stream pause paused")
    started = time.monotonic()
    write(rounds[ARCHIVED - 1])
    pending = ["valid", "validity", "overdue", "first_silences"]
    compare({name: answer for name, answer in rounds[ARCHIVED - 1]["answers"].items() if name not in pending})
    for topic in EMPTIED:
        run(f"topic empty {topic} --yes")
    run("topic alter clicks --config retention.ms=1")
    until_rows("node", "SELECT count(*) FROM clicks", [["0"]])
    run("topic alter clicks --config retention.ms=-1")
    offsets = {topic: rows("node", f'SELECT max(_offset) FROM "{topic}"')[0][0] for topic in CAPTURED}
    (FOLDER / "expected.json").write_text(json.dumps({"described": describe(), "offsets": offsets, "rounds": rounds[ARCHIVED - 1 :]}))
    dump(rounds[:ARCHIVED])
    run("tier backup")
    assert time.monotonic() - started < PENDING_SECONDS - 15, "the pending timers could fire before the node has stopped"


def dump(rounds):
    """Writes the statements that fill the databases of a check."""
    of = lambda name: "".join(f"{statement};\n" for one in rounds for database, statement in one["writes"] if database == name)
    reports = subprocess.check_output(["pg_dump", "--inserts", POSTGRES + "reports"], text=True)
    texts = {"shop": of("shop"), "depot": of("depot"), "reports": reports, "copies": mariadb("mariadb-dump", "--compact", "copies")}
    for name, text in texts.items():
        # Only some versions of the clients know these commands.
        (FOLDER / f"databases/{name}-rows.sql").write_text(re.sub(r"(?m)^(\\|/\*M?!999999).*\n", "", text))


def restore():
    run("tier restore --yes")
    for kind, name, state, _ in json.loads((FOLDER / "expected.json").read_text())["described"]["deployments"]:
        if state != "paused":
            run(f"{kind} resume {name}")
    for line in CONNECTORS:
        run(f"connector resume {line.split()[0]}")
    run("alert resume empty")


def check():
    expected = json.loads((FOLDER / "expected.json").read_text())
    archived, *new = expected["rounds"]
    compare(archived["answers"])
    until("the deployments", describe, expected["described"])
    # The timer of `quiet` counts as a record.
    readers = rows("node", f"SELECT name FROM ({DEPLOYMENTS}) WHERE records_in > 0 AND name <> 'quiet'")
    assert not readers, f"{readers} have read old records again"
    keys = "SELECT table_name, column_name FROM information_schema.key_column_usage"
    tables = [*CAPTURED, "products", "revenue", "paused"]
    until("the keys of the tables", lambda: sorted({row[0] for row in rows("node", keys)} & {*tables}), sorted(tables))
    run("stream resume paused")
    for one_round in new:
        write(one_round)
        compare(one_round["answers"])
    for topic in CAPTURED:
        database, _, table = topic.split(".")
        until_rows("node", f'SELECT id FROM "{topic}"', rows(database, f"SELECT id FROM {table}"))
    # A source that ignores its position repeats a snapshot or old changes, which the databases still have.
    found = count_captured(expected["offsets"])
    assert found == sum(one["captured"] for one in new), f"the sources have written {found} records"


globals()[STEP]()
