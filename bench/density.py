#!/usr/bin/env python3
"""Measures the CPU time and memory of idle nodes: an empty one, others with many views, functions or rules, and one with many topics.

    density.py [--counts 10,40,160] [--topics 5000] [--seconds 180]      about 8 minutes

Each row has its own node, and all run at the same time, so a busy machine affects them alike. Each deployment has its own output topic,
and has processed one record. The aim is that 160 idle views cost at most twice the CPU time of the empty node. Some timers fire once a
minute, so --seconds should be a multiple of 60.

Environment: MILLSTREAM_BINARY and BENCH_DIR as for broker.py. Needs 4 GiB of memory, and a limit of four open files for each topic.
"""
import argparse
import contextlib
import time

import broker
import functions
import results
from functions import say

# The time after which idle workers and instances have ended.
SETTLE_S = 70


class Node(functions.Node):
    def __init__(self, kind, count):
        super().__init__()
        self.kind, self.count = kind, count
        self.data = broker.DIR / f"density-{kind}-{count}"

    def command(self):
        return [*super().command(), "--postgres", "127.0.0.1:0", "--set", "cluster.listener=127.0.0.1:0"]

    def fill(self):
        if self.kind == "topics":
            for number in range(self.count):
                self.call("POST", "/v1/topics", {"name": f"t{number}", "partitions": 1})
            return
        self.sql("CREATE TABLE events (n bigint)")
        for number in range(self.count):
            self.add(f"d{number}")
        self.sql("INSERT INTO events (_key, n) VALUES ('one', 1)")
        for number in range(self.count):
            broker.until(lambda: self.sql(f"SELECT count(*) AS n FROM d{number}") == [{"n": 1}], f"the result of d{number}")

    def add(self, name):
        if self.kind == "views":
            self.sql(f"CREATE MATERIALIZED VIEW {name} AS SELECT n, count(*) AS records FROM events GROUP BY n")
        elif self.kind == "functions":
            self.deploy(name, "rust", {"inputs": ["events"], "outputs": [name], "settings": {"mode": "count"}, "state": {}})
        else:
            self.call("POST", "/v1/topics", {"name": name, "partitions": 1})
            self.call("POST", "/v1/rules", {"name": name, "spec": {"input": {"topic": "events"}, "pattern": {"n": [1]}, "target": {"topic": name}}})


def cpu_s(pid):
    """Returns the CPU seconds of each process of a node. The ticks of /proc are too coarse, so it reads the clocks of clock_getcpuclockid(3)."""
    return {member: time.clock_gettime(~member << 3 | 2) for member in broker.family(pid)}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--counts", default="10,40,160")
    parser.add_argument("--topics", type=int, default=5000)
    parser.add_argument("--seconds", type=int, default=180)
    args = parser.parse_args()
    deployed = [Node(kind, int(count)) for kind in ("views", "functions", "rules") for count in args.counts.split(",")]
    nodes = [Node("topics", 0), *deployed, Node("topics", args.topics)]
    with contextlib.ExitStack() as stack:
        for node in nodes:
            say(f"creating {node.count:,} {node.kind}")
            node.wipe()
            stack.callback(node.wipe)
            node.start()
            node.fill()
        time.sleep(SETTLE_S)
        pids = [node.pid() for node in nodes]
        before = list(map(cpu_s, pids))
        time.sleep(args.seconds)
        used = [sum(seconds - first.get(member, 0) for member, seconds in cpu_s(pid).items()) for pid, first in zip(pids, before)]
        table = results.Table("Idle nodes", "| node with | % of a core | multiple of the empty node | MiB |")
        for node, pid, seconds in zip(nodes, pids, used):
            figures = 100 * seconds / args.seconds, seconds / used[0], broker.family_mib(pid)
            table.add(results.line([f"{node.count:,} {node.kind}" if node.count else "nothing", *map(results.number, figures)]))


if __name__ == "__main__":
    main()
