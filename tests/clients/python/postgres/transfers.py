"""COPY and cursors with psycopg, and arrays with asyncpg."""
import asyncio
from datetime import date, datetime, timezone
from decimal import Decimal

import asyncpg
import psycopg
from client import Client, same

db = Client()
AT = datetime(2026, 1, 2, 3, 4, 5, 678, tzinfo=timezone.utc)
COLUMNS = "(id bigint, s text, ok boolean, x float8, price numeric(9,2), day date, at timestamptz, tags text[])"
ROWS = [(1, 'a\t"b",\\N\r\né', True, 0.1 + 0.2, Decimal("2.50"), date(2026, 1, 2), AT, ["x y", None]),
        (2, "", False, -1e300, Decimal("-0.01"), None, None, []), (3, *[None] * 7)]


def upload(sql, *parts):
    with db.connection.cursor().copy(sql) as copy:
        for part in parts:
            copy.write(part)


db.run(f"CREATE TABLE source {COLUMNS}; SET TIME ZONE 'Asia/Kolkata'")
with db.connection.cursor().copy("COPY source FROM STDIN") as copy:
    for row in ROWS:
        copy.write_row(row)
for options in ["", "CSV HEADER", "(FORMAT binary)", r"(FORMAT csv, DELIMITER ';', NULL 'nil', ESCAPE '\')"]:
    with db.connection.cursor().copy(f"COPY public.source TO STDOUT {options}") as copy:
        data = b"".join(copy)
    db.run(f"DROP TABLE IF EXISTS target; CREATE TABLE target {COLUMNS}")
    upload(f"COPY target FROM STDIN {options}", data[:7], data[7:])
    db.gives("SELECT id, s, ok, x, price, day, at, tags FROM target ORDER BY id", ROWS)

# Rows span the decoder's chunks, and a failure after them writes nothing.
MANY = "".join(f'{n},"{"x" * 99}""\n"\r\n' for n in range(1500))
INTO = "COPY target (id, s) FROM STDIN CSV"
for last, error in [("1\n", psycopg.errors.BadCopyFileFormat), ('1,"a', psycopg.errors.BadCopyFileFormat), ("one,a\n" + MANY, psycopg.DataError), (1, TypeError)]:
    try:
        upload(INTO, MANY, last)
        raise AssertionError(f"COPY accepted {last!r}")
    except error as found:
        assert error is TypeError or "row 1501" in str(found), found
        db.lists("SELECT count(*) FROM target", [3])
upload(INTO, MANY)
db.lists("SELECT count(DISTINCT id) FROM target WHERE length(s) = 101", [1500])
# The clocks skip this time.
db.run("SET TIME ZONE 'Europe/Oslo'; INSERT INTO target (id, at) VALUES (-1.0, '2026-03-29 02:30')")
upload("COPY target (id, at) FROM STDIN CSV", "-1.0,2026-03-29 02:30")
db.lists("SELECT count(*) FROM target WHERE id = -1 GROUP BY at", [2])
db.fails("COPY target TO '/tmp/rows'", "0A000", "STDOUT")
db.fails("BEGIN READ ONLY; COPY target FROM STDIN", "25006")
db.run("ROLLBACK")

with db.connection.transaction(), db.connection.cursor("numbers") as cursor:
    cursor.execute("SELECT value FROM generate_series(1, 9) WHERE value > %s ORDER BY 1", [2])
    same(cursor.fetchmany(2), [(3,), (4,)])
    cursor.scroll(3)
    same(cursor.fetchall(), [(8,), (9,)])
db.run("BEGIN; DECLARE brief CURSOR FOR SELECT 1; DECLARE held CURSOR WITH HOLD FOR VALUES (1), (2); COMMIT")
db.fails("FETCH brief", "34000")
db.fails("FETCH BACKWARD 1 FROM held", "0A000", "forward")
db.lists("FETCH held", [1])
db.fails("CLOSE held; FETCH held", "34000")


async def with_asyncpg():
    db = await asyncpg.connect()
    same(await db.fetchval("SELECT array_agg(id ORDER BY id) FROM source WHERE id = ANY($1)", [1, 3]), [1, 3])
    same(await db.fetchval("SELECT $1::float8[]", [1.5, None]), [1.5, None])
    await db.execute("CREATE TABLE lists (id bigint PRIMARY KEY, n bigint, ns bigint[])")
    await db.execute("INSERT INTO lists VALUES ($1, 0, $2)", 1, [7, 8])
    await db.copy_records_to_table("lists", records=[(2, None, [9])])
    await db.execute("UPDATE lists SET n = $1, ns = $2 WHERE id = $3", 5, [6], 2)
    same([tuple(row) for row in await db.fetch("SELECT n, ns FROM lists ORDER BY id")], [(0, [7, 8]), (5, [6])])

asyncio.run(with_asyncpg())
