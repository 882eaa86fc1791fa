"""Generates the cases in which a rule of PostgreSQL must hold below the top level of a query. Each
function yields statements for both systems, and queries. A query with the note "view" also runs as a
materialized view, and one with "invalid" must fail."""
import itertools
import random

# Type, values, and the types to which PostgreSQL casts them.
CASTS = [
    ("numeric(6, 3)", ["0.9", "-2.5", "1.255"], ["int", "smallint", "numeric(5, 2)", "float8", "text"]),
    ("float8", ["0.9", "2.5", "19999999.99", "3"], ["bigint", "numeric(20, 9)", "text"]),
    ("int", ["0", "123"], ["boolean", "varchar(2)"]),
    ("boolean", ["true", "false"], ["int", "text"]),
    ("text", ["1.5e1", "0.125"], ["numeric(5, 2)", "float8", "char(3)", "jsonb"]),
    ("text", ["2024-03-10 23:30:00-05", "9999-12-30 10:00"], ["timestamp", "timestamptz", "date"]),
    ("text", ["5", "1 day 02:30:00"], ["interval"]),
    ("text", ["10:30", "01:02:03.5"], ["time"]),
    ("text", ["\\x6162", "c"], ["bytea"]),
    ("bytea", ["\\x6162"], ["text"]),
    ("jsonb", ["0.9", "2.50"], ["int", "float8", "text"]),
    ("timestamptz", ["2024-03-10 03:30:00+00"], ["date", "timestamp", "time", "text"]),
    ("timestamp", ["2024-03-10 03:30:00"], ["timestamptz", "text"]),
    ("date", ["2024-03-10", "9999-12-30"], ["timestamptz", "timestamp"]),
]
CAST_FORMS = [
    "v::{to} AS c FROM {table}", "l::{to}[] AS c FROM {table} -- view", "ARRAY[v, NULL::{kind}]::{to}[] FROM {table}", "{array}::{to}[]",
    "unnest({array}::{to}[]::text[])", "l::text::{kind}[]::{to}[] FROM {table}", "ARRAY[{array}, {array}]::{to}[]::text",
    "ARRAY[l, l]::{to}[][]::text FROM {table} WHERE id = 0", "array_agg(v ORDER BY id)::{to}[] FROM {table}",
    "CASE WHEN id = 0 THEN l::{to}[] END FROM {table}", "* FROM (VALUES ({array}::{to}[]), (NULL)) t",
    "l::{to}[] FROM {table} UNION ALL SELECT {array}::{to}[]", "(v::{to}, 1) = ((l::{to}[])[1], 1) FROM {table}",
]
JOINED = {"j1": "p k m", "j2": "m q k n", "j3": "n r k", "j4": "s q n m"}
FAR = ["'9999-12-30'", "date '9999-12-30'", "timestamp '1500-01-02 03:04:05.678901'", "'2300-01-01 10:00+02'::timestamptz", "day", "wall"]
FAR_FORMS = [
    "{a} < {b} AS c, {b} = {a} AS d, {a} IS DISTINCT FROM {b} AS e, {a} BETWEEN '0001-01-02' AND {b} AS f, {a} IN ({b}, '3000-01-01') AS g FROM far",
    "coalesce({a}, {b}) > '2500-01-01' AS c, greatest({a}, {b}) > '2500-01-01' AS d, CASE {a} WHEN {b} THEN 1 END AS e, "
    "CASE WHEN id > 9 THEN {a} ELSE {b} END AS f FROM far",
    "{a} FROM far WHERE id > 9 UNION SELECT {b} FROM far",
]


def casts():
    yield "SET TIME ZONE 'America/New_York'"
    for number, (kind, values, targets) in enumerate(CASTS):
        table, cells = f"casts_{number}", [f"'{value}'::{kind}" for value in values]
        array = f"ARRAY[{', '.join(cells)}]"
        yield f"CREATE TABLE {table} (id int, v {kind}, l {kind}[])"
        yield f"INSERT INTO {table} VALUES (-1, NULL, NULL), " + ", ".join(f"({n}, {cell}, {array})" for n, cell in enumerate(cells))
        for to, form in itertools.product(targets, CAST_FORMS):
            form = form if to == targets[0] else form.removesuffix("-- view")
            yield "SELECT " + form.format(kind=kind, to=to, table=table, array=array)
    for number, (to, value) in enumerate([
        ("int", "ARRAY[0.9]::int[]"), ("numeric(5, 2)", "ARRAY[1.255]"), ("text", "ARRAY[2::float8]"), ("text", "ARRAY[true]"),
        ("timestamptz", "ARRAY[timestamp '2024-03-10 03:30']"), ("timestamptz", "'{2024-03-10 03:30}'"), ("bytea", "'{ab}'"),
        ("timestamp", "ARRAY[timestamptz '2024-03-10 03:30Z']"), ("date", "ARRAY[timestamptz '2024-03-10 03:30Z']"),
    ]):
        yield f"CREATE TABLE stored_{number} (id int PRIMARY KEY, l {to}[])"
        for rows in [f"VALUES (1, {value}), (2, NULL)", f"SELECT 3, {value}"]:
            yield f"INSERT INTO stored_{number} {rows}"
        yield f"UPDATE stored_{number} SET l = {value} WHERE id = 2"
        yield f"SELECT * FROM stored_{number}"
    for value in ["'5'::time", "time '5'", "'{5}'::time[]", "id::text::time FROM casts_0 WHERE id = 1", "ARRAY[1e10]::int[]", "ARRAY['a']::jsonb[]"]:
        yield f"SELECT {value} -- invalid"


def join_tree(rng, tables):
    """Returns the text of a join, the names of its columns, and the tables that a query can name."""
    if len(tables) == 1:
        return tables[0], JOINED[tables[0]].split(), tables
    cut = rng.choice([len(tables) - 1] * 2 + [rng.randrange(1, len(tables))])
    (left, first, visible), (right, second, others) = join_tree(rng, tables[:cut]), join_tree(rng, tables[cut:])
    right = f"({right})" if len(others) > 1 else right
    shared = [name for name in first if name in second]
    single = [name for name in shared if (first + second).count(name) == 2]
    kind = rng.choice(["JOIN", "JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"])
    if single == shared and rng.random() < 0.4:
        merged, text = shared, f"{left} NATURAL {kind} {right}"
    elif single and rng.random() < 0.8:
        merged = rng.sample(single, rng.randint(1, len(single)))
        text = f"{left} {kind} {right} USING ({', '.join(merged)})"
    else:
        merged, text = [], f"{left} {kind} {right} ON " + " = ".join(f"{side[0]}.{JOINED[side[0]][0]}" for side in (visible, others))
    columns = merged + [name for name in first + second if name not in merged]
    if len(set(columns)) == len(columns) and rng.random() < 0.2:
        return f"({rng.choice(['', 'SELECT * FROM '])}{text}) {tables[0]}", columns, tables[:1]
    return text, columns, visible + others


def joins():
    rng = random.Random(0)
    for table, columns in JOINED.items():
        yield f"CREATE TABLE {table} ({', '.join(name + ' int' for name in columns.split())})"
        rows = [", ".join(rng.choice(["1", "1", "2", "2", "3", "NULL"]) for _ in columns.split()) for _ in range(5)]
        yield f"INSERT INTO {table} VALUES ({'), ('.join(rows)})"
    for number in range(120):
        text, columns, visible = join_tree(rng, rng.sample(list(JOINED), rng.choice([3, 3, 4])))
        single = [name for name in columns if columns.count(name) == 1]
        items = rng.choice(["*", "*", "*", f"{rng.choice(visible)}.*", ", ".join(single)])
        # The merged column of a full join cannot be in a result with another column of its name.
        items = ", ".join(single) if "FULL" in text and single != columns else items
        text = rng.choice(["{}"] * 4 + ["(SELECT 7 AS z) one, {}", f"{{}} WHERE {single[0]} > 1"]).format(text)
        yield f"SELECT {items} FROM {text}" + " -- view" * (single == columns and number % 3 == 0 and "one" not in text)


def times():
    yield "SET TIME ZONE 'UTC'"
    yield "CREATE TABLE far (id int, at timestamptz, wall timestamp, day date)"
    for number, time in enumerate(["0001-01-03", "2024-05-06 07:08:09", "9999-12-30"]):
        yield f"INSERT INTO far VALUES ({number}, '{time}', '{time}', '{time}')"
    for zone, sides in [("UTC", ["now()", "at", "wall", "day", "at::timestamptz(3)", "to_timestamp(id)"]), ("Etc/GMT-9", ["now()", "wall"])]:
        yield f"SET TIME ZONE '{zone}'"
        for a, b, form in itertools.product(sides, FAR, FAR_FORMS):
            yield "SELECT " + form.format(a=a, b=b)
        for condition in ["now() < '9999-12-31'", "now() < day", "at > now() - interval '1 day'", "wall < date '9999-12-31'", "current_date < at"]:
            yield f"SELECT id FROM far WHERE {condition} -- view"
        yield "SELECT day::timestamp AS a, at::text::timestamptz AS b, coalesce(wall, '9999-12-31') AS c FROM far -- view, stream"
        for value in [
            "day IN (SELECT at FROM far)", "wall = ANY (ARRAY[date '9999-12-30'])", "ARRAY[wall, day]", "wall - day", "at - now() > interval '1 day'",
            "wall + interval '1 hour'", "day + time '10:00'", "date_trunc('month', at)", "date_trunc('week', day)", "date_trunc('day', wall)",
            "extract(year FROM at)", "extract(epoch FROM wall)", "to_char(at, 'YYYY-MM-DD')", "to_timestamp(253402000000 + id)", "to_jsonb(wall)",
            "to_date('9999-12-31', 'YYYY-MM-DD')", "make_timestamp(9999, 1, 2, 3, 4, 5)", "age(wall, '2000-01-01')", "nullif(at, '9999-12-30')",
            "lead(at, 1, '9999-12-30') OVER (ORDER BY id)", "date_bin('1 hour', now(), '2000-01-01') < '9999-12-31'",
        ]:
            yield f"SELECT id, {value} FROM far"
        yield "SELECT id, d FROM far JOIN generate_series(date '2024-05-06', date '2024-05-07', '1 day') d ON d < at"
        yield "SELECT id FROM far JOIN (SELECT day AS at FROM far) t USING (at)"
        yield "SELECT * FROM (VALUES (timestamp '2024-01-01'), (date '9999-12-30'), ('0001-01-03')) t"
