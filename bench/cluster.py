#!/usr/bin/env python3
"""Measures three Millstream nodes and three Apache Kafka nodes in turn, on one machine.

    cluster.py run       CPU seconds per GiB with three replicas, and the time of a failover (about 25 minutes; --quick: about 4)
    cluster.py fencing   counts how often a Millstream node is fenced under light traffic while other programs load the machine

Environment: MILLSTREAM_BINARY and BENCH_DIR as for broker.py; PEERS_LIBS is a folder with Kafka's jars, which are downloaded otherwise.
"""
import argparse
import contextlib
import json
import os
import shutil
import statistics
import subprocess
import sys
import time

import broker
import results
from broker import DIR, PEERS

sys.path.insert(0, str(PEERS))
import wire

ROWS = ("produce 1 KiB, acks=all, default batches", "produce 1 KiB, acks=all, 128 KiB batches")
KAFKA = broker.Kafka("cluster-kafka")
NODES = DIR / "cluster-millstream"


@contextlib.contextmanager
def millstream(settings=(broker.NO_SYNCS,)):
    """Runs three nodes, by default without syncs, like Kafka. Yields their addresses and process ids, in the order of the node ids."""
    with nodes(3, settings) as (listeners, processes):
        yield [one["kafka"] for one in listeners], [str(process.pid) for process in processes]


@contextlib.contextmanager
def nodes(count, settings=(), data=None, folder=NODES):
    """Runs a cluster in `folder`, whose first node starts with a copy of the folder `data`. Yields the listeners and the processes."""
    binary = broker.variable("MILLSTREAM_BINARY", "the path of the binary, such as target/release/millstream")
    shutil.rmtree(folder, ignore_errors=True)
    shutil.rmtree(NODES, ignore_errors=True)
    NODES.mkdir(parents=True)
    if data:
        shutil.copytree(data, folder / "1")
    names = [str(node + 1) for node in range(count)]
    processes, listeners = [], []
    try:
        for node in names:
            command = [binary, "serve", "--data-dir", folder / node, "--kafka", "127.0.0.1:0", "--http", "127.0.0.1:0",
                       "--set", "cluster.listener=127.0.0.1:0", *(["--join", listeners[0]["cluster"]] if listeners else []),
                       *(f"--set={setting}" for setting in settings)]
            with open(NODES / f"{node}.log", "w") as log:
                processes.append(subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True))
            listeners.append(listeners_of(processes[-1]))
        subprocess.run([binary, "cluster", "status", "--wait", str(count)], env=os.environ | {"MILLSTREAM_HTTP": listeners[0]["http"]},
                       stdout=subprocess.DEVNULL, check=True, timeout=broker.LIMIT_S)
        yield listeners, processes
    finally:
        for node, process in zip(names, processes):
            process.kill()
            process.wait()
            shutil.rmtree(folder / node, ignore_errors=True)


def listeners_of(process):
    found = {}
    for name, address in map(str.split, process.stdout):
        found[name] = address
        if name == "http":
            return found
    sys.exit(f"cluster.py: a node did not start; the logs are in {NODES}")


@contextlib.contextmanager
def kafka(count=3, peer=KAFKA):
    """Runs up to three Apache Kafka nodes. Yields their addresses and process ids."""
    peer.wipe()
    addresses = [f"127.0.0.1:{port}" for port in (19092, 19192, 19292)[:count]]
    try:
        peer.sh("start", count, 19092)
        with wire.Connection(addresses[0], broker.LIMIT_S) as connection:
            broker.until(lambda: len(wire.metadata(connection, "none")[0]) == count, "all Kafka brokers")
        yield addresses, peer.sh("pids").split(",")
    finally:
        # A clean shutdown would wait for the controller quorum, which no longer exists.
        subprocess.run(["kill", "-KILL", *peer.sh("pids").split(",")], stderr=subprocess.DEVNULL)
        peer.wipe()


def cpu_s_per_gib(label, addresses, pids, args):
    """Runs one pass, and returns its samples by row."""
    broker.settle()
    path = DIR / f"cluster-{label}.json"
    command = [sys.executable, PEERS / "measure.py", "--bootstrap", ",".join(addresses), "--pid", ",".join(pids), "--label", label,
               "--rf", 3, "--only", "|".join(ROWS), "--records", args.records, "--no-warmup", "--json", path]
    subprocess.run(list(map(str, command)), env=KAFKA.env, stdout=subprocess.DEVNULL, check=True)
    return {row["name"]: [sample["broker_cpu_s_per_gib"] for sample in row["samples"]] for row in json.loads(path.read_text())["rows"]}


def failover_s(addresses, pids, args):
    broker.settle()
    command = ["java", "-XX:TieredStopAtLevel=1", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", f"{KAFKA.env['PEERS_LIBS']}/*",
               PEERS / "Failover.java", ",".join(addresses), str(args.partitions), *pids]
    seconds = float(subprocess.check_output(command, timeout=broker.LIMIT_S))
    print(f"# failover: {seconds:.2f} s", file=sys.stderr)
    return seconds


def replication(args):
    """Returns, for Millstream and for Kafka, the samples by row and each node's share of the CPU time as text."""
    with millstream() as ours, kafka() as theirs:
        # This pass only warms Kafka's JIT compiler.
        cpu_s_per_gib("kafka", *theirs, args)
        before = [{pid: broker.cpu_s(pid) for pid in pids} for _, pids in (ours, theirs)]
        rows = broker.in_turn((("millstream", *ours), ("kafka", *theirs)), args.passes, lambda side: cpu_s_per_gib(*side, args))
        return list(zip(rows, map(cpu_shares, before)))


def cpu_shares(before):
    used = [broker.cpu_s(pid) - seconds for pid, seconds in before.items()]
    return " / ".join(f"{100 * seconds / sum(used):.0f}" for seconds in used)


def failovers(side, args):
    for _ in range(args.passes):
        with side() as (addresses, pids):
            yield failover_s(addresses, pids, args)


def cell(values):
    return f"{statistics.median(values):.2f}" + (f" ({min(values):.2f}-{max(values):.2f})" if len(values) > 1 else "")


def run(args):
    KAFKA.sh("install")
    if args.only != "failover":
        (ours, our_shares), (theirs, their_shares) = replication(args)
        table = results.Comparison("Three replicas", broker.KAFKA)
        for name in ROWS:
            own, other = ours[name], theirs[name]
            remark = f"ours: {cell(own)}; % of the CPU time by node: {our_shares}, the peer's {their_shares}"
            table.add(name, "CPU s/GiB", statistics.median(other), statistics.median(own), other, remark)
    if args.only != "replication":
        ours, theirs = (list(failovers(side, args)) for side in (millstream, kafka))
        remark = f"{args.partitions:,} partitions; ours: {cell(ours)}, the peer's: {cell(theirs)}"
        results.Comparison("Failover", broker.KAFKA).add("until all partitions acknowledge again", "s", *map(statistics.median, (theirs, ours)), remark=remark)


def fencing(args):
    with millstream(settings=()) as (addresses, _), wire.Connection(addresses[0], broker.LIMIT_S) as connection:
        wire.create_topic(connection, "trickle", 6, 3, [("min.insync.replicas", "2")])
        is_refused = lambda: any(wire.produce_errors(connection.call(wire.PRODUCE, wire.produce_body("trickle", range(6), wire.batch(b"x")))).values())
        broker.until(lambda: not is_refused(), "the first acknowledgement")
        loads, refused, end = [], 0, time.monotonic() + 60 * args.minutes
        while time.monotonic() < end:
            refused += is_refused()
            loads.append(os.getloadavg()[0])
            time.sleep(1)
        fenced = sum(log.read_text().count("fenced a broker") for log in NODES.glob("*.log"))
    table = results.Table("Fencing by mistake", "| minutes | load average | fencings | refused writes |")
    table.add(f"| {args.minutes} | {cell(loads)} | {fenced} | {refused} of {len(loads)} |")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("verb", choices=("run", "fencing"))
    parser.add_argument("--quick", action="store_true", help="one pass with 500,000 records per row instead of five with 1,000,000")
    parser.add_argument("--records", type=int, help="records of 1 KiB per row")
    parser.add_argument("--partitions", type=int, default=1000, help="partitions of the node that is killed")
    parser.add_argument("--minutes", type=float, default=30, help="duration of `fencing`")
    parser.add_argument("--only", choices=("replication", "failover"))
    args = parser.parse_args()
    args.passes, args.records = (1, args.records or 500_000) if args.quick else (5, args.records or 1_000_000)
    {"run": run, "fencing": fencing}[args.verb](args)


if __name__ == "__main__":
    main()
