"""Spellings of Flink SQL, ksqlDB, RisingWave, Spark and MySQL: each has its meaning there, or its error names our form."""
import re
from pathlib import Path

import psycopg

from client import Client, eventually, same

GUIDE = (Path(__file__).resolve().parents[4] / "docs/guides/from-flink.md").read_text()
db = Client()
db.run(re.search(r'sql -c "(.*?)"', GUIDE, re.S)[1])


def values(query):
    return ", ".join(map(str, sorted(row[0] for row in db.run(query))))


examples = re.findall(r"^\| .* \| `(.*)` \| (.*) \|$", GUIDE, re.M)
same(len(examples), GUIDE.count("\n| `"), "the examples of the guide")
for statement, expected in examples:
    if created := re.match(r"CREATE [A-Z ]+ (\w+)", statement):
        db.run(statement)
        eventually(lambda: values(f"SELECT * FROM {created[1]}") == expected)
    else:
        same(values(statement), expected, statement)

MINUTE = "INTERVAL '1' MINUTE"
BY_WINDOW = "SELECT window_start AS s, window_end AS e, count(*) AS n FROM {} GROUP BY window_start, window_end"
windows = db.rows(f"SELECT date_trunc('minute', at), date_trunc('minute', at) + {MINUTE}, count(*) FROM bids GROUP BY 1 ORDER BY 1")
for number, query in enumerate([
    BY_WINDOW.format(f"tumble(bids, at, {MINUTE})"),
    BY_WINDOW.format(f"table ( /* note */ Tumble(table public.bids, descriptor (at), {MINUTE}) ) AS w"),
    BY_WINDOW.format(f"TUMBLE((SELECT at AS descriptor FROM bids), DESCRIPTOR(descriptor), {MINUTE})"),
    BY_WINDOW.format(f"tumble(bids, (_value->>'at')::timestamptz, {MINUTE}) WHERE _value ? 'id'"),
    BY_WINDOW.format(f"TABLE(HOP(TABLE bids, DESCRIPTOR(at), {MINUTE}, {MINUTE}))"),
    BY_WINDOW.format(f"tumble(tumble(bids, at, INTERVAL '1' SECOND), window_start, {MINUTE})"),
    f"SELECT TUMBLE_START(at, {MINUTE}) AS s, TUMBLE_END(at, {MINUTE}) AS e, count(*) AS n FROM bids GROUP BY TUMBLE(at, {MINUTE})",
]):
    db.gives(f"{query} ORDER BY s", windows)
    db.run(f"CREATE MATERIALIZED VIEW final{number} WITH (lateness = '1 second') AS {query} emit /* note */ final")
    eventually(lambda: db.rows(f"SELECT * FROM final{number} ORDER BY s") == windows[:-1])
db.run(f"CREATE MATERIALIZED VIEW running AS {query} EMIT CHANGES")
db.gives("SELECT * FROM running ORDER BY s", windows)
db.run("CREATE STREAM keyed AS SELECT item FROM bids PARTITION BY item EMIT CHANGES")
eventually(lambda: values("SELECT _key FROM keyed") == "desk, lamp, lamp, lamp")
# Each INSERT is a batch of its own with the same item, which a subquery must not remember.
db.run("CREATE STREAM parts AS SELECT (SELECT count(*) FROM unnest(string_to_array(item, 'a'))) AS n FROM bids WHERE id > 4")
for expected in ["3", "3, 3"]:
    db.run("INSERT INTO bids VALUES (5, 'salad', 1, '2025-01-01T14:30:08Z')")
    eventually(lambda: values("SELECT n FROM parts") == expected)
# The words of other dialects remain valid names.
db.run("CREATE TABLE words (watermark int, emit int, tumble int, connector text, metadata jsonb, within int)")
db.gives("SELECT emit changes, tumble, metadata FROM words WHERE (connector = '')", [])

# Clocks there went forward on 2024-03-31.
db.run("SET TIME ZONE 'Europe/Oslo'")
for call, expected in [
    ("TIMESTAMPDIFF(DAY, TIMESTAMP '2003-01-02 10:00:00', TIMESTAMP '2003-01-04 09:59:59')", "1"),
    ("timestampdiff(minute, '2003-01-02 10:01:59', '2003-01-02 10:00:00')", "-1"),
    ("timestampdiff(MONTH, DATE '2003-01-31', DATE '2003-02-28')", "1"),
    ("timestampdiff(YEAR, DATE '2003-05-02', DATE '2001-05-03')", "-1"),
    ("timestampdiff(HOUR, DATE '2024-03-31', DATE '2024-04-01')", "24"),
    ("timestampdiff(HOUR, '2024-03-31'::timestamptz, '2024-04-01'::timestamptz)", "23"),
    ("timestampdiff(SECOND, NULL, now())", None),
    ("TUMBLE_END('2024-03-31 12:00:00'::timestamptz, INTERVAL '1' DAY) AT TIME ZONE 'UTC'", "2024-04-01 00:00:00"),
    ("TUMBLE_ROWTIME(TIMESTAMP '2024-03-31 12:00:00', INTERVAL '1 hour')", "2024-03-31 12:59:59.999"),
    ("regexp_extract('foothebar', 'foo(.*?)(bar)', 2)", "bar"),
    ("regexp_extract(E'a1\\nb', 'a(.*)')", "a1"),
    ("regexp_extract('a', 'b')", None),
    ("from_unixtime(44)", "1970-01-01 01:00:44"),
    ("instr('abc', 'c')", "3"),
    ("find_in_set('b', 'a,b')", "2"),
    ("substring_index('a.b.c', '.', -2)", "b.c"),
    ("nvl2(NULL, 1, ifnull(NULL, nvl(NULL, 2)))", "2"),
    ("array_join(ARRAY['a', NULL, 'b'], ',')", "a,b"),
    ("array_slice(ARRAY[1, 2, 3, 4], 2, 3)", "{2,3}"),
    ("array_sort(ARRAY[2, NULL, 1])", "{NULL,1,2}"),
    ("array_except(ARRAY[1, 1, 2], ARRAY[2])", "{1}"),
    ("array_union(ARRAY[3, 1], ARRAY[2, 1])", "{3,1,2}"),
]:
    db.gives(f"SELECT ({call})::text", [(expected,)])

wrong = []
for line in Path(__file__).with_suffix(".txt").read_text().splitlines()[1:]:
    words, statement = line.split(" <= ")
    for prefix in [""] + ["CREATE MATERIALIZED VIEW refused AS "] * statement.startswith("SELECT"):
        try:
            wrong.append(f"{prefix}{statement}: {db.run(prefix + statement)}")
        except psycopg.Error as error:
            if words not in str(error):
                wrong.append(f"{prefix}{statement}: {error}")
assert not wrong, "\n".join(wrong)
