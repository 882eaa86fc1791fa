"""Checks the two archives that have only a data folder with views. Each has its statements in `views.sql`."""

from upgrade import FOLDER, STEP, STOPPING, rows, until_rows, until_stopped


def until_view(name, query, old, new):
    until_rows(query, old if name in STOPPING else new)


def changed_views():
    rows("INSERT INTO sales SELECT * FROM sales")
    # In 0.1.0, NATURAL JOIN also compared the metadata columns, and these were the spellings.
    until_view("joined", "SELECT * FROM joined", [], ["Oslo,2"])
    for name, value in [("times", "2026-01-01T10:00:00Z"), ("prices", "1.5000000000"), ("unchanged", "Oslo")]:
        until_view(name, f"SELECT * FROM {name}", [f"{value},1"], [f"{value},2"])


def original_forms():
    insert = (FOLDER / "views.sql").read_text().splitlines()[1].replace(", 1,", ", 2,").rstrip(";")
    rows(f"{insert} ON CONFLICT (at) DO UPDATE SET ratio = excluded.ratio, raws = excluded.raws")
    until_rows("SELECT ratio::int, raws[1] FROM t", ["2,ff00"])
    until_view("v", "SELECT ratio::int FROM v WHERE at = '2026-01-01 10:00:00.5'", [1], [2])
    # A key in another spelling would be deleted, and its row written again.
    until_rows('SELECT ratio::int FROM "v$changes" ORDER BY _offset', [1, 2])
    until_view("s", "SELECT ratio::int, raw FROM s ORDER BY 1", ["1,ff00"], ["1,ff00", "2,ff00"])
    rows("INSERT INTO p (price) VALUES ('20')")
    until_view("counted", "SELECT n FROM counted", [2], [3])
    # The state of `highest` has compared the decimals 9.5 and 100 as text.
    until_view("highest", "SELECT price FROM highest", ["9.5"], [100])


def verify():
    (original_forms if (FOLDER / "p.proto").exists() else changed_views)()
    until_stopped(STOPPING)


globals()[STEP]()
