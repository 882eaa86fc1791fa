"""Topics with `lake.partition.by`. The first argument names the check; `scattered` also takes the node's process id."""
import datetime
import json
import pathlib
import random
import subprocess
import sys

import requests
from confluent_kafka import Producer
from pyiceberg.catalog import load_catalog

import lake
from command_line import BINARY, HTTP, KAFKA, URL, equal, run, sql

CATALOG = {"uri": f"{URL}/iceberg"}
DAY = 86_400_000
MARCH = 19_783 * DAY
EPOCH = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)
HISTORY = '"events$history"'
producer = Producer({"bootstrap.servers": KAFKA})
rng = random.Random(1)
# The timestamp of each record by its field `n`.
times = {}
failures = []


def create():
    run("topic create events --partitions 2 -c retention.ms=-1 -c lake.partition.by=day(_timestamp)")
    schema = {"type": "object", "properties": {"n": {"type": "integer"}, "_timestamp_day": {"type": "string"}}}
    requests.post(f"{URL}/subjects/events-value/versions", json={"schemaType": "JSON", "schema": json.dumps(schema)}).raise_for_status()


def produce(new, padding=0):
    for n, time in enumerate(new, max(times, default=-1) + 1):
        times[n] = time
        producer.produce("events", json.dumps({"n": n}) + " " * padding, partition=n % 2, timestamp=time)
    producer.flush()
    run("topic alter events -c lake.enable=true")
    run("lake commit events")


def table():
    return load_catalog("lake", **CATALOG).load_table("public.events")


def all_read(start, end):
    """Checks the rows of a period in all three engines."""
    low, high = ((EPOCH + datetime.timedelta(milliseconds=time)).isoformat() for time in (start, end))
    condition = f"_timestamp >= '{low}' AND _timestamp < '{high}'"
    found = {
        "millstream": sql(f"SELECT n FROM {HISTORY} WHERE {condition}"),
        "duckdb": lake.with_duckdb(CATALOG, sql=f"SELECT n FROM lake.public.events WHERE {condition}"),
        "pyiceberg": table().scan(condition).to_arrow().to_pylist(),
    }
    for engine, rows in found.items():
        if sorted(row["n"] for row in rows) != [n for n, time in times.items() if start <= time < end]:
            failures.append(f"{engine}: {len(rows)} rows for {condition} with {table().spec()}")


def a_day_needs_only_its_files():
    files = [task.file for task in table().scan().plan_files()]
    others = [pathlib.Path(file.file_path.removeprefix("file://")) for file in files if file.partition[0] != MARCH // DAY]
    assert 0 < len(others) < len(files)
    for path in others:
        path.rename(path.with_suffix(".away"))
    all_read(MARCH, MARCH + DAY)
    for condition in ("_timestamp::date = '2024-03-01'", "date_trunc('day', _timestamp) = '2024-03-01'"):
        plan = run("sql -c", f"EXPLAIN SELECT sum(n) FROM events WHERE {condition}")
        assert f"files={len(files) - len(others)} of {len(files)}," in plan, plan
    for path in others:
        path.with_suffix(".away").rename(path)


def has_order_of_log(copy):
    found = [row["n"] for row in sql(f"SELECT n FROM {copy} ORDER BY n % 2, _offset")]
    equal(found, sorted(times, key=lambda n: n % 2))


def backfill_equals_log(name):
    run("sql -c", f"CREATE STREAM {name} AS SELECT n FROM {HISTORY}")
    run(f"wait {name}")
    has_order_of_log(name)


def wrong_options_are_refused():
    run("topic create compacted -c cleanup.policy=compact")
    for line in (
        *(f"alter events -c lake.partition.by={value}" for value in ("year(_timestamp)", "day(n)", "day", "day(_timestamp),n")),
        "alter events -c cleanup.policy=compact",
        "alter compacted -c lake.partition.by=day(_timestamp)",
        "create new -c cleanup.policy=compact,delete -c lake.partition.by=day(_timestamp)",
    ):
        done = subprocess.run([BINARY, "topic", *line.split(), "--http", HTTP], capture_output=True, text=True)
        assert done.returncode and all(f"{name}(_timestamp)" in done.stderr for name in ("hour", "day", "month")), f"{line}: {done}"


def readers():
    wrong_options_are_refused()
    edges = [-DAY - 500, -1, 1, MARCH - 1, MARCH, MARCH + DAY - 1, MARCH + DAY]
    for _ in range(3):
        produce(rng.choices(edges, k=60))
    assert "replace" in [snapshot.summary.operation.value for snapshot in table().snapshots()]
    a_day_needs_only_its_files()
    for name, source in (
        ("copy", "events WHERE n >= 0"),
        ("copy_of_history", HISTORY),
        ("united", "events WHERE n % 2 = 0 UNION ALL SELECT n FROM events WHERE n % 2 = 1"),
        ("unnested", "events, unnest(ARRAY[n]) u"),
        ("newer", "events WHERE n >= (SELECT min(n) FROM copy_of_history)"),
    ):
        run("sql -c", f"CREATE TABLE {name} AS SELECT n FROM {source}")
        has_order_of_log(name)
    for erased, transform in enumerate(("hour", "month", "none", "day")):
        run("topic empty events --yes")
        run("sql -c", f"DELETE FROM {HISTORY} WHERE n = {erased * 7}")
        del times[erased * 7]
        backfill_equals_log(f"before_{transform}")
        produce(edges)
        run("topic alter events -c", f"lake.partition.by={transform}" + "(_timestamp)" * (transform != "none"))
        run("lake commit events")
        equal([str(field.transform) for field in table().spec().fields] or ["none"], [transform])
        for field in table().spec().fields:
            period_of = field.transform.transform(table().schema().find_type("_timestamp"))
            equal({task.file.partition[0] for task in table().scan().plan_files()}, {period_of(time * 1000) for time in times.values()})
        # DuckDB rounds a bound before 1970 up to the next month, so these periods start with one.
        for period in ((-31 * DAY, 2 * MARCH), (MARCH, MARCH + DAY), (-31 * DAY, -DAY)):
            all_read(*period)


def peak_mib():
    status = pathlib.Path(f"/proc/{sys.argv[2]}/status").read_text()
    peak, of_files = (int(status.split(name)[1].split()[0]) >> 10 for name in ("VmHWM:", "RssFile:"))
    return peak - of_files


def scattered():
    produce([MARCH - rng.randrange(0, 3650, 10) * DAY + rng.randrange(DAY) for _ in range(5000)], padding=10_000)
    run("topic empty events --yes")
    backfill_equals_log("copy")
    assert peak_mib() < 512, f"{peak_mib()} MiB"
    all_read(MARCH, MARCH + DAY)


create()
{"readers": readers, "scattered": scattered}[sys.argv[1]]()
equal(failures, [])
