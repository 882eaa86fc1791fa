"""Writes a sample of the flights to a folder. Prints DuckDB's counts for two changed limits of the example."""
import json
import sys

import duckdb

data, sample = sys.argv[1:]
database = duckdb.connect()
for table, rows in [("flights", 3000), ("airlines", 16), ("airports", 5), ("weather", 5)]:
    source = f"read_csv('{data}/{table}.csv.zst', header=true, all_varchar=true)"
    database.execute(f"COPY (FROM {source} LIMIT {rows}) TO '{sample}/{table}.csv.zst'")
    database.execute(f"CREATE TABLE {table} AS FROM read_csv('{sample}/{table}.csv.zst', header=true, nullstr='NA')")


def difference(query, old, new):
    before, after = (f"({query.format(limit)})" for limit in (old, new))
    queries = dict(before=before, after=after, removed=f"({before} EXCEPT ALL {after})", added=f"({after} EXCEPT ALL {before})")
    return {name: database.sql(f"SELECT count(*) FROM {query}").fetchone()[0] for name, query in queries.items()}


DELAYED = "SELECT * FROM flights WHERE dep_delay > {}"
AIRLINES = f"SELECT name, count(*), max(dep_delay) FROM ({DELAYED}) JOIN airlines USING (carrier) GROUP BY name"
print(json.dumps({
    "topic/long_delays": difference(DELAYED, 120, 150),
    "view/late_airlines": difference(AIRLINES, 120, 150),
    "topic/alerts": difference(DELAYED, 600, 200),
}))
