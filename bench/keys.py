#!/usr/bin/env python3
"""Compares the cost of writes to a table with a primary key in several binaries.

    keys.py BINARY... [--rows N]

The figures are milliseconds of CPU time of the node and its workers. Needs psycopg.
"""

import argparse
import contextlib
import subprocess
import tempfile
from collections.abc import Callable, Iterator

import broker
import psycopg

INSERTS = 500


@contextlib.contextmanager
def node(binary: str, folder: str) -> Iterator[tuple[str, int]]:
    """Yields the URL and the process id of a new node."""
    kafka, http, postgres = (f"127.0.0.1:{broker.free_port()}" for _ in range(3))
    serve = [binary, "serve", "--data-dir", folder]
    serve += ["--kafka", kafka, "--http", http, "--postgres", postgres]
    url = f"postgresql://app@{postgres}/millstream"

    def accepts() -> bool:
        with contextlib.suppress(psycopg.OperationalError), psycopg.connect(url):
            return True
        return False

    with subprocess.Popen(serve, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            broker.until(accepts, "the node's port")
            yield url, process.pid
        finally:
            process.terminate()


def run(url: str, pid: int, rows: int) -> dict[str, float]:
    connection = psycopg.connect(url, autocommit=True)

    def measure(work: Callable[[], None]) -> float:
        before = broker.family_cpu_s(pid)
        work()
        return 1000 * float(broker.family_cpu_s(pid) - before)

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
    args = parser.parse_args()
    for binary in args.binaries:
        with tempfile.TemporaryDirectory() as folder, node(binary, folder) as (url, pid):
            for name, figure in run(url, pid, args.rows).items():
                print(f"{binary}: {name}: {figure:,.2f}")


if __name__ == "__main__":
    main()
