#!/usr/bin/env python3
"""Counts the syncs of nodes with strace.

    syncs.py [--only row,busy,idle] [--set NAME=VALUE]      about 6 minutes

row    The syncs in a row of one view's commit, from the acknowledged input to the committed output, and of one write with acks=all
       to three replicas. strace delays each sync by --delay-ms, and the figure is the added latency divided by that delay.
busy   All syncs of a node with 20 views of one topic, which gets 100 records a second.
idle   All syncs of one node and of three, which have a table and a view and have processed a record.

A sync is a call of fsync, fdatasync, syncfs or sync, by a node or its workers. A dev build makes the same syncs in a commit as a
release build, but fewer commits a second.

Environment: MILLSTREAM_BINARY and BENCH_DIR as for broker.py. Needs strace, and for `row` the right to attach it to a process.
"""
import argparse
import collections
import contextlib
import dataclasses
import functools
import json
import os
import pathlib
import re
import shutil
import statistics
import struct
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence

import broker
import cluster
import results

sys.path.insert(0, str(broker.PEERS))
import wire

FOLDER = broker.DIR / "syncs"
CALLS = "fsync,fdatasync,syncfs,sync"
STRACE = ("strace", "--follow-forks", "--quiet=all", "--signal=none", f"--trace={CALLS}")
SAMPLES = 5
VIEWS = 20
RECORDS_PER_S = 100
WARM_UP_S = 3
# The time after the last record in which a node writes its checkpoint files, which it does once a minute.
SETTLE_S = 65
# A record batch starts with its offset, length, leader epoch, magic, checksum, attributes, last offset delta and first timestamp.
BATCH_HEADER = struct.Struct(">qiibIhiq")
CONTROL_BATCH = 0x20


@dataclasses.dataclass
class Node:
    data: pathlib.Path
    pid: int
    listeners: dict[str, str]

    def run(self, *words: str) -> None:
        subprocess.run([binary(), *words, "--http", self.listeners["http"]], stdout=subprocess.DEVNULL, check=True, timeout=broker.LIMIT_S)

    def synced_files(self, start: float, end: float) -> list[str]:
        """Returns the file of each sync between two times, for a node that was started with a trace."""
        calls = re.findall(r"^\d+ +([\d.]+) (\w+)\((?:\d+<([^>]*)>)?", self.data.with_suffix(".trace").read_text(), re.MULTILINE)
        return [os.path.relpath(path, self.data) if path else call for at, call, path in calls if start <= float(at) < end]


@dataclasses.dataclass
class Batch:
    is_marker: bool
    time: float


class Partition:
    """The only partition of a topic, with a connection to its leader."""

    def __init__(self, node: Node, topic: str) -> None:
        with wire.Connection(node.listeners["kafka"]) as connection:
            addresses, _, _, partitions = wire.metadata(connection, topic)
        self.topic = topic
        self.connection = wire.Connection(addresses[partitions[0][0]], broker.LIMIT_S)
        self.offset = 0

    def produce(self) -> None:
        errors = wire.produce_errors(self.connection.call(wire.PRODUCE, wire.produce_body(self.topic, [0], wire.batch(json.dumps({"n": 1}).encode()))))
        if errors != {0: wire.NONE}:
            sys.exit(f"syncs.py: a write to {self.topic} has failed with the error code {errors[0]}")

    def fetch(self, wait_ms: int) -> list[Batch]:
        """Returns the next committed batches."""
        request = bytearray(wire.fetch_body(self.topic, 0, self.offset, wait_ms))
        # The isolation level follows four integers, and 1 is read_committed.
        request[16] = 1
        error, records = wire.fetch_result(self.connection.call(wire.FETCH, bytes(request)))
        if error:
            sys.exit(f"syncs.py: a fetch from {self.topic} has failed with the error code {error}")
        batches = []
        at = 0
        while at + BATCH_HEADER.size <= len(records):
            offset, length, _, _, _, attributes, last_delta, time_ms = BATCH_HEADER.unpack_from(records, at)
            batches.append(Batch(bool(attributes & CONTROL_BATCH), time_ms / 1000))
            self.offset = offset + last_delta + 1
            at += 12 + length
        return batches

    def wait_for_record(self) -> None:
        broker.until(lambda: any(not batch.is_marker for batch in self.fetch(1000)), f"a record in {self.topic}")

    def commits(self, start: float, end: float) -> int:
        count = 0
        while batches := self.fetch(0):
            count += sum(batch.is_marker and start <= batch.time < end for batch in batches)
        return count


def binary() -> str:
    return str(broker.variable("MILLSTREAM_BINARY", "the path of the binary, such as target/release/millstream"))


@contextlib.contextmanager
def running(count: int, settings: Sequence[str], *, is_traced: bool) -> Iterator[list[Node]]:
    """Runs a new cluster. The filter of a trace stops a node only at its syncs, but strace can install it only at the start."""
    shutil.rmtree(FOLDER, ignore_errors=True)
    FOLDER.mkdir(parents=True)
    nodes: list[Node] = []
    with contextlib.ExitStack() as stack:
        for number in range(1, count + 1):
            data = FOLDER.resolve() / str(number)
            tracer = [*STRACE, "--daemonize", "--seccomp-bpf", "-ttt", "--decode-fds=path", f"--output={data}.trace"] if is_traced else []
            command = [*tracer, binary(), "serve", "--data-dir", str(data), "--kafka", "127.0.0.1:0", "--http", "127.0.0.1:0", "--postgres", "127.0.0.1:0"]
            command += [f"--set={setting}" for setting in ["cluster.listener=127.0.0.1:0", *settings]]
            command += ["--join", nodes[0].listeners["cluster"]] if nodes else []
            with data.with_suffix(".log").open("w") as log:
                process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True)
            stack.callback(shutil.rmtree, data, ignore_errors=True)
            stack.callback(process.wait)
            stack.callback(process.kill)
            nodes.append(Node(data, process.pid, cluster.listeners_of(process)))
        nodes[0].run("cluster", "status", "--wait", str(count))
        yield nodes


@contextlib.contextmanager
def delayed(nodes: Sequence[Node], delay_ms: int) -> Iterator[None]:
    """Delays the return of each sync. strace attaches only now, because a start with slow syncs takes minutes."""
    injection = [f"--inject={CALLS}:delay_exit={delay_ms}ms"] if delay_ms else []
    tracer = subprocess.Popen([*STRACE, "--output=/dev/null", *injection, *(f"--attach={node.pid}" for node in nodes)])

    def is_attached() -> bool:
        if tracer.poll() is not None:
            sys.exit("syncs.py: strace cannot attach to the nodes: run as root")
        return all(f"TracerPid:\t{tracer.pid}\n" in pathlib.Path(f"/proc/{node.pid}/status").read_text() for node in nodes)

    try:
        broker.until(is_attached, "the attachment of strace")
        yield
    finally:
        tracer.terminate()
        tracer.wait()


def create_views(node: Node, count: int) -> tuple[Partition, list[Partition]]:
    """Returns the input and the outputs of new views, each of which has committed one record."""
    names = [f"counts{number}" for number in range(count)]
    views = [f"CREATE MATERIALIZED VIEW {name} AS SELECT n, count(*) AS records FROM events GROUP BY n" for name in names]
    node.run("sql", "-c", ";".join(["CREATE TABLE events (n bigint)", *views]))
    events = Partition(node, "events")
    events.produce()
    outputs = [Partition(node, name) for name in names]
    for output in outputs:
        output.wait_for_record()
    return events, outputs


def commit_s(events: Partition, output: Partition) -> float:
    events.produce()
    start = time.monotonic()
    output.wait_for_record()
    return time.monotonic() - start


def write_s(events: Partition) -> float:
    start = time.monotonic()
    events.produce()
    return time.monotonic() - start


def in_a_row(nodes: Sequence[Node], delay_ms: int, latency_s: Callable[[], float]) -> list[str]:
    """Returns the median latencies without and with the delay, and the syncs in a row."""
    medians_ms = []
    for delay in (0, delay_ms):
        samples = []
        with delayed(nodes, delay):
            for _ in range(SAMPLES):
                # Syncs that follow the last answer must not delay the next sample.
                time.sleep(0.5 + 5 * delay / 1000)
                samples.append(1000 * latency_s())
        medians_ms.append(statistics.median(samples))
    return [*map(results.number, medians_ms), f"{max(0, medians_ms[1] - medians_ms[0]) / delay_ms:.1f}"]


def row(args: argparse.Namespace) -> None:
    table = results.Table("Syncs in a row", f"| wait for | ms | ms with {args.delay_ms} ms more for each sync | syncs in a row |")
    with running(1, args.set, is_traced=False) as nodes:
        events, (output,) = create_views(nodes[0], 1)
        table.add(results.line(["a view's commit on one node", *in_a_row(nodes, args.delay_ms, functools.partial(commit_s, events, output))]))
    with running(3, args.set, is_traced=False) as nodes:
        nodes[0].run("topic", "create", "events", "--partitions", "1", "--replicas", "3")
        events = Partition(nodes[0], "events")
        table.add(results.line(["a write to three replicas", *in_a_row(nodes, args.delay_ms, functools.partial(write_s, events))]))


def produce_for(events: Partition, seconds: float) -> None:
    due = time.monotonic()
    end = due + seconds
    while time.monotonic() < end:
        events.produce()
        due += 1 / RECORDS_PER_S
        time.sleep(max(0, due - time.monotonic()))


def busy(args: argparse.Namespace) -> None:
    with running(1, args.set, is_traced=True) as (node,):
        events, outputs = create_views(node, VIEWS)
        produce_for(events, WARM_UP_S)
        start = time.time()
        produce_for(events, args.busy_seconds)
        end = time.time()
        node.run("wait")
        commits = sum(output.commits(start, end) for output in outputs)
        files = node.synced_files(start, end)
    of_input = sum(file.startswith("events-0") for file in files)
    rates = [count / (end - start) for count in (len(files), of_input, commits)]
    table = results.Table("Syncs of busy views", "| views | syncs a second | of these, for the input | commits a second | syncs a commit, without the input |")
    table.add(results.line([str(VIEWS), *map(results.number, [*rates, (len(files) - of_input) / commits])]))


def idle(args: argparse.Namespace) -> None:
    table = results.Table("Syncs of idle nodes", f"| nodes | syncs of each node in {args.idle_seconds} s | most synced files |")
    for count in (1, 3):
        with running(count, args.set, is_traced=True) as nodes:
            create_views(nodes[0], 1)
            time.sleep(SETTLE_S)
            start = time.time()
            time.sleep(args.idle_seconds)
            files = [node.synced_files(start, start + args.idle_seconds) for node in nodes]
        most = collections.Counter(file for own in files for file in own).most_common(4)
        table.add(results.line([str(count), " / ".join(str(len(own)) for own in files), ", ".join(f"`{file}`: {syncs}" for file, syncs in most)]))


def main() -> None:
    parts = {"row": row, "busy": busy, "idle": idle}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", default=",".join(parts))
    parser.add_argument("--set", action="append", default=[], metavar="NAME=VALUE", help="option of all nodes; can be repeated")
    parser.add_argument("--delay-ms", type=int, default=200)
    parser.add_argument("--busy-seconds", type=int, default=10)
    parser.add_argument("--idle-seconds", type=int, default=70, help="some timers fire once a minute")
    args = parser.parse_args()
    if unknown := set(args.only.split(",")) - parts.keys():
        parser.error(f"--only has {', '.join(sorted(unknown))}: expected some of {', '.join(parts)}")
    if args.delay_ms < 1 or args.busy_seconds < 1 or args.idle_seconds < 1:
        parser.error("the delay and the durations must be at least 1")
    if not shutil.which("strace"):
        sys.exit("syncs.py: strace is missing: install the package strace")
    for name in args.only.split(","):
        parts[name](args)


if __name__ == "__main__":
    main()
