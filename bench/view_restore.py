#!/usr/bin/env python3
"""Measures how long a materialized view takes after a kill until it has restored its state and committed again.

    view_restore.py [--mib 1024] [--key-bytes 100]

Adds groups to a view until its state has that size in memory, kills the node (SIGKILL), starts it again, and checks that the first and the last
group were restored. The files are in the page cache. Environment: MILLSTREAM_BINARY (default target/release/millstream), BENCH_DIR (data).
"""
import argparse
import json
import os
import pathlib
import subprocess
import tempfile
import time
import urllib.request

BINARY = os.environ.get("MILLSTREAM_BINARY", "target/release/millstream")
PATIENCE_S = 600


class Node:
    def __init__(self, folder):
        command = [BINARY, "serve", "--data-dir", folder, "--kafka", "127.0.0.1:0", "--http", "127.0.0.1:0"]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
        self.http = next(line.split()[1] for line in self.process.stdout if line.startswith("http "))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def run(self, *args, lines=""):
        return subprocess.run([BINARY, *args, "--http", self.http], input=lines, stdout=subprocess.PIPE, text=True, check=True).stdout

    def state_bytes_at(self, offset):
        """Waits until the view runs and has committed this offset, and returns the size of its state."""
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        deadline = time.monotonic() + PATIENCE_S
        while True:
            status = json.load(opener.open(f"http://{self.http}/v1/streams/repeated"))["status"]
            if status["state"] == "running" and status["tasks"][0]["committed"] == offset:
                return status["state_bytes"]
            if status["state"] == "failed" or time.monotonic() > deadline:
                raise SystemExit(f"the view did not reach offset {offset}: {status}")
            time.sleep(0.05)


def measure(folder, wanted, key_bytes):
    def keys(numbers):
        return "".join(f"{number:0{key_bytes}}\n" for number in numbers)

    groups, size, step = 0, 0, wanted // (key_bytes + 100) // 40
    with Node(folder) as node:
        node.run("topic", "create", "ids", "--partitions", "1")
        node.run("sql", "-c", f"""CREATE MATERIALIZED VIEW repeated WITH (state_bytes = {4 * wanted}) AS
            SELECT _value AS id, count(*) AS n FROM ids GROUP BY 1 HAVING count(*) > 1""")
        while size < wanted:
            node.run("topic", "produce", "ids", lines=keys(range(groups, groups + step)))
            groups += step
            size = node.state_bytes_at(groups)
    changelog = sum(file.stat().st_size for file in pathlib.Path(folder).glob("__millstream_state_*/*.log"))
    began = time.monotonic()
    with Node(folder) as node:
        started = time.monotonic() - began
        node.state_bytes_at(groups)
        restored = time.monotonic() - began
        node.run("topic", "produce", "ids", lines=keys([0, groups - 1]))
        node.state_bytes_at(groups + 2)
        assert node.run("sql", "-o", "csv", "-c", "SELECT n FROM repeated").split() == ["n", "2", "2"]
    print(f"{groups} groups, {size >> 20} MiB of state, {changelog >> 20} MiB of changelog: "
          f"the node listens after {started:.1f} s, the view runs after {restored:.1f} s")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--mib", type=int, default=1024)
    parser.add_argument("--key-bytes", type=int, default=100)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=os.environ.get("BENCH_DIR")) as data:
        measure(data, options.mib << 20, options.key_bytes)
