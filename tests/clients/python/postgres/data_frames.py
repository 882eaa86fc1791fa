"""pandas and ADBC's driver write tables, and they and polars read them."""
import os

import adbc_driver_postgresql.dbapi
import pandas
import polars
import pyarrow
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

same(polars.read_database_uri(QUERY, uri, engine="adbc").to_dicts(), rows * 2)
table = pyarrow.Table.from_pandas(frame)
for narrow in ["int16", "int32", "float32"]:
    table = table.append_column(narrow, pyarrow.array([-1, None], narrow))
with adbc_driver_postgresql.dbapi.connect(uri) as connection, connection.cursor() as cursor:
    for mode, end in [("create", connection.commit), ("append", connection.rollback), ("create_append", connection.commit)]:
        same(cursor.adbc_ingest("ingested", table, mode=mode), 2, mode)
        end()
    cursor.execute("SELECT * FROM ingested")
    same(cursor.fetch_arrow_table().to_pylist(), table.to_pylist() * 2)
    cursor.execute("SELECT DISTINCT name, 1.5::numeric(3, 1), at::date::text FROM ingested WHERE n = $1", [2])
    same(cursor.fetchall(), [("bob", "1.5", "2026-07-01")])
    same(connection.adbc_get_table_schema("ingested").names[:8], table.column_names)
    [catalog] = connection.adbc_get_objects(db_schema_filter="public", table_name_filter="ingested").read_all().to_pylist()
    same([one["table_name"] for one in catalog["catalog_db_schemas"][0]["db_schema_tables"]], ["ingested"])
