"""A query uses the time zone of its connection, and a materialized view that of its CREATE."""
from datetime import date, datetime, timezone

from client import Client, eventually

utc, oslo = Client(), Client(options="-c TimeZone=Europe/Oslo")
utc.run("CREATE TABLE sales (at timestamptz)")
# The clocks go forward on this day.
oslo.run("INSERT INTO sales VALUES ('2026-03-29 00:30')")
AT = datetime(2026, 3, 28, 23, 30, tzinfo=timezone.utc)
utc.lists("SELECT at FROM sales", [AT])
oslo.lists("SELECT extract(hour FROM day) FROM (SELECT generate_series(at, at + INTERVAL '2 days', INTERVAL '1 day') AS day FROM sales)", [0] * 3)
oslo.gives("SELECT count(*) FROM sales WHERE at = %b AND at = %t", [(1,)], AT, AT)

# A timestamp ignores offsets, and can have a time that the zone skips. A column has the name of a likely alias.
oslo.run("CREATE TABLE clocks (e int PRIMARY KEY, wall timestamp); INSERT INTO clocks VALUES (1, NULL)")
for statement in ["UPDATE clocks", "INSERT INTO clocks VALUES (1, NULL) ON CONFLICT (e) DO UPDATE"]:
    for value, parameters, wall in [("'2026-06-01T12:00:00Z'", None, datetime(2026, 6, 1, 12)), ("%s", [AT], datetime(2026, 3, 29, 0, 30)),
                                    ("'2026-03-29 02:30'", None, datetime(2026, 3, 29, 2, 30))]:
        oslo.run(f"{statement} SET wall = {value}", parameters)
        oslo.lists("SELECT wall FROM clocks", [wall])

DAYS = "CREATE OR REPLACE MATERIALIZED VIEW days AS SELECT at::date AS day, count(*) AS n FROM sales GROUP BY 1"
oslo.run(DAYS)
utc.run("INSERT INTO sales VALUES ('2026-03-28 23:45')")
eventually(lambda: utc.run("SELECT day, n FROM days").fetchall() == [(date(2026, 3, 29), 2)])
utc.lists("SHOW CREATE MATERIALIZED VIEW days", ["SET TIME ZONE 'Europe/Oslo'; " + DAYS])
oslo.run("SET TIME ZONE 'UTC'; " + DAYS)
assert "from Europe/Oslo to UTC" in oslo.notices[-1], oslo.notices
eventually(lambda: utc.run("SELECT day, n FROM days").fetchall() == [(date(2026, 3, 28), 2)])
