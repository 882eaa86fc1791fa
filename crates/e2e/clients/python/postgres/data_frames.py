"""pandas writes a table, and pandas and polars read it."""
import os

import pandas
import polars
import sqlalchemy
from client import same

frame = pandas.DataFrame({"name": ["ada", "bob"], "n": [1, 2], "x": [0.1 + 0.2, 1e-30], "ok": [True, False],
                          "at": pandas.to_datetime(["2026-01-02 03:04:05", "2026-07-01 00:00:00"], utc=True)})
rows = frame.to_dict("records")
QUERY = "SELECT name, n, x, ok, at FROM people ORDER BY _offset"
for driver in ["psycopg", "psycopg2"]:
    engine = sqlalchemy.create_engine(f"postgresql+{driver}://")
    frame.to_sql("people", engine, if_exists="replace")
    frame.to_sql("people", engine, schema="public", if_exists="append", index=False, method="multi")
    same(pandas.read_sql(QUERY, engine).to_dict("records"), rows * 2, driver)

uri = "postgresql://ada@{PGHOST}:{PGPORT}/millstream".format(**os.environ)
for protocol in [None, "csv", "cursor"]:
    same(polars.read_database_uri(QUERY, uri, protocol=protocol).to_dicts(), rows * 2, protocol)
same(polars.read_database_uri("SELECT * FROM people", uri).height, 4)
same(polars.read_database_uri("SELECT n FROM people WHERE n > 2", uri).shape, (0, 1))
