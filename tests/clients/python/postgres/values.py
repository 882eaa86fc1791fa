"""Tests values as parameters and as results, in text and binary format. PostgreSQL 15 passes this script too."""
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal

from client import Client, same

VALUES = [
    True, -7, 70000, -2**63, 0.1, 1e300, float("-inf"), "it's \\ ü; --$1", "", b"\x00\xff\\", None,
    Decimal("0.00"), Decimal("-0.00012"), Decimal("1.5E-9"), Decimal("10000"), Decimal("12345678901234567890123456789012.345"),
    date(1969, 12, 31), time(23, 59, 59, 500), datetime(1999, 12, 31, 23, 59, 59, 250000), datetime(9999, 1, 1),
    datetime(2026, 1, 2, 3, 4, 5, 6, timezone(timedelta(hours=-5))), timedelta(days=-3, seconds=5, microseconds=7),
    [1, None, 3], [Decimal("1.50")], [date(2026, 1, 2)],
]
TEXTS = {
    "1e15::float8": "1e+15", "0.00001::float8": "1e-05", "80::float8": "80", "'NaN'::float8": "NaN", "1.5::numeric(5,2)": "1.50",
    "'2026-01-02T03:04:05.120+01:00'::timestamptz": "2026-01-02 02:04:05.12+00", "'10:00:00'::time": "10:00:00",
    "INTERVAL '14 months -1 day 2 hours'": "1 year 2 mons -1 days +02:00:00", "INTERVAL '0 seconds'": "00:00:00",
    "ARRAY['a b', '', 'null', NULL, 'q\"']": '{"a b","","null",NULL,"q\\""}', "NULL::interval": None, "'\\x00ff'::bytea": "\\x00ff",
    "'{\"a\":[1]}'::json->'a'": "[1]", "'{}'::json->'a'": None, "'a_b' LIKE 'a/_%' ESCAPE '/'": "t", "'axb' LIKE 'a/_%' ESCAPE '/'": "f",
}

db = Client(options="-c TimeZone=UTC")
for placeholder in ["%t", "%b"]:
    for binary in [False, True]:
        db.gives("SELECT " + ", ".join([placeholder] * len(VALUES)), [tuple(VALUES)], *VALUES, binary=binary)
        words = ["a,b", 'c"\\', None, "NULL"]
        db.gives(f"SELECT {placeholder}::text[], {placeholder}::int[]", [(words, [])], words, [], binary=binary)

result = db.run("SELECT " + ", ".join(TEXTS)).pgresult
for index, (sql, text) in enumerate(TEXTS.items()):
    same(result.get_value(0, index), text and text.encode(), sql)

named = db.run("SELECT count(*), 1 + 1, max(n), max(n) AS most FROM generate_series(1, %s::int) AS g(n) LIMIT %s", [3, "1"])
same([column.name for column in named.description], ["count", "?column?", "max", "most"])
same(named.fetchall(), [(3, 2, 3, 3)])
db.gives("SELECT n FROM generate_series(1, 3) AS g(n) WHERE n::text = ANY(%s) OR n = ANY(%s)", [(2,)], ["2", "x"], [])

raw = db.connection.pgconn
raw.prepare(b"typed", b"SELECT n + $1, $2::date, upper($3) FROM (SELECT 1::bigint AS n) AS t LIMIT $4")
described = raw.describe_prepared(b"typed")
same([described.param_type(index) for index in range(described.nparams)], [20, 1082, 25, 20])
same([described.ftype(index) for index in range(described.nfields)], [20, 1082, 25])
same(raw.exec_prepared(b"typed", [b"41", b"2026-01-02", b"a", b"1"]).get_value(0, 0), b"42")
