#!/usr/bin/env python3
"""Compares the cost of writes to a table with a primary key in several binaries.

    keys.py BINARY... [--rows N]

The figures are millions of instructions of the node and its workers, which `perf stat` counts.
With `--event task-clock` they are milliseconds of CPU time. Needs perf and psycopg.
"""

import argparse
import contextlib
import os
import signal
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import broker
import psycopg

INSERTS = 500
type Work = Callable[[], object]


@contextlib.contextmanager
def node(binary: str, event: str, folder: Path) -> Iterator[tuple[str, Callable[[Work], float]]]:
    """Yields the URL of a new node, and a function that counts the events during some work."""
    kafka, http, postgres = (f"127.0.0.1:{broker.free_port()}" for _ in range(3))
    serve = [binary, "serve", "--data-dir", str(folder / "data")]
    serve += ["--kafka", kafka, "--http", http, "--postgres", postgres]
    counts = folder / "counts"
    perf = ["perf", "stat", "-x,", "-I", "50", "-e", event, "-o", str(counts), "--", *serve]

    def total() -> float:
        """Waits for two more intervals, and returns the sum of all."""
        before = counts.read_text().count("\n")
        broker.until(lambda: counts.read_text().count("\n") > before + 1, "perf's next line")
        rows = [line.split(",") for line in counts.read_text().split("\n")[:-1] if "," in line]
        return sum(float(row[1]) for row in rows if row[1][0].isdigit())

    def measure(work: Work) -> float:
        before = total()
        work()
        return (total() - before) / (1 if event == "task-clock" else 1e6)

    def accepts() -> bool:
        with contextlib.suppress(psycopg.OperationalError), psycopg.connect(url):
            return True
        return False

    url = f"postgresql://app@{postgres}/millstream"
    quiet = subprocess.DEVNULL
    with subprocess.Popen(perf, stdout=quiet, stderr=quiet, start_new_session=True) as process:
        try:
            broker.until(accepts, "the node's port")
            yield url, measure
        finally:
            os.killpg(process.pid, signal.SIGKILL)


def run(url: str, measure: Callable[[Work], float], rows: int) -> dict[str, float]:
    connection = psycopg.connect(url, autocommit=True)

    def copy(first: int) -> None:
        text = "".join(f"{key}\tuser-{key}\t{key // 2}\n" for key in range(first, first + rows))
        with connection.cursor().copy("COPY t FROM STDIN") as upload:
            upload.write(text)

    def insert(first: int, count: int) -> None:
        for key in range(first, first + count):
            connection.execute("INSERT INTO t VALUES (%s, 'new', 0)", [key], prepare=True)

    connection.execute("CREATE TABLE t (id bigint PRIMARY KEY, who text, parent bigint)")
    return {
        "COPY into an empty table": measure(lambda: copy(0)),
        "COPY into a filled table": measure(lambda: copy(rows)),
        "the first INSERT after both": measure(lambda: insert(2 * rows, 1)),
        "a further INSERT": measure(lambda: insert(2 * rows + 1, INSERTS)) / INSERTS,
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", nargs="+")
    parser.add_argument("--rows", type=int, default=1_000_000)
    parser.add_argument("--event", default="instructions")
    args = parser.parse_args()
    for binary in args.binaries:
        with (
            tempfile.TemporaryDirectory() as folder,
            node(binary, args.event, Path(folder)) as (url, measure),
        ):
            for name, figure in run(url, measure, args.rows).items():
                print(f"{binary}: {name}: {figure:,.2f}")


if __name__ == "__main__":
    main()
