#!/usr/bin/env python3
"""Measures a Millstream node and Apache Kafka in turn, on one machine, under the same clients.

    broker.py warm      start Apache Kafka and run the whole load once without measuring (a warm JVM needs half the CPU time)
    broker.py run       measure both and stop Kafka (more than an hour); it begins with `warm` unless that ran before
    broker.py stop      stop the Kafka broker that `warm` started
    broker.py durable   compare synced writes on one and three nodes (8 minutes); `durable --help` has its options

In `run`, neither broker syncs before it acknowledges. Its options: --parts a,b of produce (README's row: three runs of five passes, each
with a new node and a new Kafka that five more passes have warmed), load (all rows) and lifecycle (start, restart and many partitions);
--only REGEX measures only the rows whose names match; --full doubles record counts and durations; --passes N measures the other rows N
times (default 3); --before BINARY adds an earlier build to `produce`. The brokers take their passes in turn, and the tables have medians.

Environment: MILLSTREAM_BINARY (target/release/millstream), BENCH_DIR (data; default ~/.cache/millstream/bench), PEERS_LIBS (a folder
for Kafka's jars). Nothing else should run meanwhile.
"""
import argparse
import contextlib
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import time
import urllib.request

import results

HERE = pathlib.Path(__file__).resolve().parent
DIR = pathlib.Path(os.environ.get("BENCH_DIR", pathlib.Path.home() / ".cache/millstream/bench"))
PARTITIONS = 2000
LIMIT_S = 300
REST_S = 15
HZ = os.sysconf("SC_CLK_TCK")
KAFKA = f"Apache Kafka {results.version('kafka')}"
README_ROW = "produce 1 KiB, acks=all, default batches"
README_RUNS, README_PASSES = 3, 5
# Kafka's default, for a node whose peer does not sync. The node's internal topics still do.
NO_SYNCS = "log.flush.interval.messages=9223372036854775807"
# A warm Kafka has had load, so `lifecycle` measures the new brokers.
ALL_ROWS = "^(?!idle, before load)"
# For the rows of measure.py: the key of each compared figure, an ending for the row's name, and the unit.
BUSY = ("broker_cpu_percent", "", "% of a core")
LATENCIES = (("p50_ms", ": p50", "ms"), ("p99_ms", ": p99", "ms"), ("p999_ms", ": p99.9", "ms"))
METRICS = {"produce|consume": (("broker_cpu_s_per_gib", "", "CPU s/GiB"), ("mib_per_s", ": throughput", "MiB per second")),
           "one record": (("broker_cpu_us_per_request", "", "CPU us/request"), ("records_per_s", ": throughput", "records per second")),
           "rate|e2e": (BUSY, *LATENCIES),
           "probe": (BUSY, *LATENCIES, *((f"e2e_{key}", f"{ending} to the consumer", unit) for key, ending, unit in LATENCIES)),
           "idle": (BUSY, ("rss_mib", ": memory", "MiB"))}

# The load generator and the scripts that start Apache Kafka.
PEERS = pathlib.Path(__file__).resolve().parent / "peers"


def variable(name, what):
    if not os.environ.get(name):
        sys.exit(f"broker.py: {name} is not set; it must be {what}")
    return pathlib.Path(os.environ[name]).resolve()


def free_port():
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        return listener.getsockname()[1]


def until(done, what):
    end = time.monotonic() + LIMIT_S
    while time.monotonic() < end:
        if result := done():
            return result
        time.sleep(0.01)
    sys.exit(f"broker.py: {what}: not within {LIMIT_S} s")


def cpu_s(pid):
    """Returns the user and system CPU seconds of a process."""
    fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(") ", 1)[1].split()
    return sum(map(int, fields[11:13])) / HZ


def rss_mib(pid):
    status = pathlib.Path(f"/proc/{pid}/status").read_text()
    return int(re.search(r"VmRSS:\s+(\d+)", status)[1]) / 1024


def peak_mib(pid):
    return int(re.search(r"VmHWM:\s+(\d+)", pathlib.Path(f"/proc/{pid}/status").read_text())[1]) / 1024


def family(pid):
    """Returns the fields of /proc/PID/stat after the name, by id, for a process and its children, such as SQL workers."""
    found = {}
    for path in pathlib.Path("/proc").glob("[0-9]*"):
        try:
            fields = (path / "stat").read_text().rsplit(") ", 1)[1].split()
        except OSError:
            continue
        if str(pid) in (path.name, fields[1]):
            found[int(path.name)] = fields
    return found


def family_cpu_s(pid):
    """Returns the CPU seconds of a process with its living and ended children."""
    while True:
        first, second = family(pid), family(pid)
        # A child that ends between two reads would be missed.
        if first.keys() == second.keys() and first[pid][13:15] == second[pid][13:15]:
            return sum(int(ticks) for fields in second.values() for ticks in fields[11:15]) / HZ


def family_mib(pid):
    """Returns the memory of a process and its children. Shared pages count once."""
    kib = 0
    for member in family(pid):
        try:
            kib += sum(map(int, re.findall(r"^Pss:\s+(\d+)", pathlib.Path(f"/proc/{member}/smaps_rollup").read_text(), re.M)))
        except OSError:
            continue
    return kib / 1024


def settle():
    """Waits up to a minute for the disk to finish pending writeback and discards."""
    busy_ms = lambda: sum(int(line.split()[12]) for line in pathlib.Path("/proc/diskstats").read_text().splitlines())
    os.sync()
    for _ in range(60):
        before = busy_ms()
        time.sleep(1)
        if busy_ms() - before < 20:
            return


def cool_down():
    """Lets the work that follows a bulk load end before a probe of delays, in which one stall can set the p99."""
    time.sleep(REST_S)
    settle()


class Millstream:
    """A Millstream node with its own data folder."""
    label = "millstream"
    settings = ("group.initial.rebalance.delay.ms=0",)

    def __init__(self, folder="millstream"):
        self.binary = variable("MILLSTREAM_BINARY", "the path of the binary, such as target/release/millstream")
        self.data = DIR / folder
        self.port_file = DIR / f"{folder}.port"
        shutil.rmtree(self.data, ignore_errors=True)
        self.port = free_port()
        self.bootstrap = f"127.0.0.1:{self.port}"

    def command(self):
        return [str(self.binary), "serve", "--data-dir", str(self.data), "--kafka", self.bootstrap, "--http", f"127.0.0.1:{free_port()}",
                *(word for setting in self.settings for word in ("--set", setting))]

    def start(self):
        """Returns when the node is ready, which is later than its ports open."""
        http = self.spawn()

        def is_ready():
            with contextlib.suppress(OSError), urllib.request.urlopen(f"http://{http}/readyz", timeout=10):
                return True

        until(is_ready, "the node's readiness")

    def spawn(self):
        """Returns the address of the HTTP API as soon as the Kafka port is open."""
        DIR.mkdir(parents=True, exist_ok=True)
        command = self.command()
        with open(DIR / "millstream.out", "ab") as out:
            subprocess.Popen(command, stdout=out, stderr=out, start_new_session=True)
        until(self.accepts, "the node's port")
        return command[command.index("--http") + 1]

    def accepts(self):
        with socket.socket() as connection:
            return connection.connect_ex(("127.0.0.1", self.port)) == 0

    def pid(self):
        """Returns the id of the process whose command line names this node's data folder."""
        for entry in pathlib.Path("/proc").iterdir():
            if entry.name.isdigit():
                try:
                    words = (entry / "cmdline").read_bytes().split(b"\0")
                except OSError:
                    continue
                if str(self.data).encode() in words and b"serve" in words:
                    return int(entry.name)
        return None

    def lifecycle_command(self):
        return ["--foreground", "--bootstrap", self.bootstrap], self.command()

    def stop(self):
        self.end(signal.SIGTERM)

    def kill(self):
        self.end(signal.SIGKILL)

    def end(self, sign):
        if pid := self.pid():
            os.kill(pid, sign)
            until(lambda: not alive(pid), "the node's end")

    def wipe(self):
        self.stop()
        shutil.rmtree(self.data, ignore_errors=True)


class Unsynced(Millstream):
    """A node that acknowledges without a sync, as Kafka does by default."""
    settings = (*Millstream.settings, NO_SYNCS)


def alive(pid):
    """Returns whether the process still has a thread. It holds its files and the folder lock until the last thread exits."""
    process = pathlib.Path(f"/proc/{pid}")
    try:
        return (process / "stat").read_text().rsplit(") ", 1)[1][0] != "Z" or len(os.listdir(process / "task")) > 1
    except OSError:
        return False


class Kafka:
    """A single Apache Kafka node, managed by kafka.sh."""
    label = "kafka"

    def __init__(self, folder="kafka"):
        self.script = PEERS / "kafka" / "kafka.sh"
        libs = pathlib.Path.home() / ".cache/millstream-peers/kafka/libs"
        self.env = os.environ | {"PEERS_DIR": str(DIR / folder), "PEERS_LIBS": os.environ.get("PEERS_LIBS", str(libs))}
        port_file = DIR / folder / "nodes"
        self.port = int(port_file.read_text().split()[1]) if port_file.exists() else free_port()
        self.bootstrap = f"127.0.0.1:{self.port}"

    def sh(self, *args):
        done = subprocess.run([self.script, *map(str, args)], env=self.env, capture_output=True, text=True)
        if done.returncode != 0:
            sys.exit(f"broker.py: kafka.sh {args}: {done.stdout}{done.stderr}")
        return done.stdout.strip()

    def start(self):
        DIR.mkdir(parents=True, exist_ok=True)
        self.sh("start", 1, self.port)

    def pid(self):
        pids = self.sh("pids")
        return int(pids) if pids else None

    def lifecycle_command(self):
        return ["--bootstrap", self.bootstrap], ["env", f"PEERS_DIR={self.env['PEERS_DIR']}", f"PEERS_LIBS={self.env['PEERS_LIBS']}",
                                                 str(self.script), "start-node", "1"]

    def stop(self):
        self.sh("stop")

    def kill(self):
        if pid := self.pid():
            os.kill(pid, signal.SIGKILL)
            until(lambda: not alive(pid), "Kafka's end")

    def wipe(self):
        self.sh("wipe")


def measure(side, only, passes, args, *options):
    """Runs measure.py over the rows that match `only`. Returns the samples of each."""
    path = DIR / f"{side.label}.json"
    command = [sys.executable, PEERS / "measure.py", "--bootstrap", side.bootstrap, "--pid", str(side.pid()), "--label", side.label,
               "--json", path, "--repeat", str(passes), "--only", only, *options, *([] if args.full else ["--quick"])]
    if subprocess.run(command, stdout=subprocess.DEVNULL).returncode != 0:
        sys.exit(f"broker.py: measure.py failed with {side.label}")
    return {row["name"]: row["samples"] for row in json.loads(path.read_text())["rows"]}


def measure_quietly(side, only, args):
    settle()
    return measure(side, only, 1, args, "--no-warmup")


def figures(rows):
    """Returns the values of all passes by name and unit."""
    return {(name + ending, unit): [sample[key] for sample in samples]
            for name, samples in rows.items() for pattern, metrics in METRICS.items() if re.match(pattern, name) for key, ending, unit in metrics}


def in_turn(sides, passes, measure_once):
    """Returns each side's samples by row. The sides alternate, so that a slow period of the machine affects all of them."""
    found = [{} for _ in sides]
    for _ in range(passes):
        for side, rows in zip(sides, found):
            for name, samples in measure_once(side).items():
                rows.setdefault(name, []).extend(samples)
    return found


def beside_kafka(nodes, only, passes, args, warm_passes=1):
    """Returns the samples of a warm Kafka and of each node, and stops them all."""
    with contextlib.ExitStack() as stack:
        stack.callback(lambda: Kafka().wipe())
        kafka = warm(only, warm_passes, args)
        for node in nodes:
            stack.callback(node.wipe)
            node.start()
        return in_turn((kafka, *nodes), passes, lambda side: measure_quietly(side, only, args))


def produce(args):
    nodes = {"Produce": Unsynced()}
    if args.before:
        nodes["Produce, with the build of --before"] = before = Unsynced("millstream-before")
        before.binary = args.before.resolve()
    runs = [list(map(figures, beside_kafka(nodes.values(), README_ROW, README_PASSES, args, warm_passes=README_PASSES))) for _ in range(README_RUNS)]
    for side, title in enumerate(nodes, 1):
        table = results.Comparison(title, KAFKA)
        if side > 1:
            table.content["run"]["binary"] = {"version": results.output(before.binary, "version"), "commit": "unknown", "profile": "unknown"}
        for row in runs[0][side]:
            table.add_runs(*row, [(run[0][row], run[side][row]) for run in runs])


def load(args):
    theirs, ours = beside_kafka([Unsynced()], args.only or ALL_ROWS, args.passes, args)
    table = results.Comparison("Broker", KAFKA)
    listed = lambda values: " / ".join(map(results.number, values))
    for (name, unit), own in figures(ours).items():
        other = figures(theirs)[name, unit]
        remarks = [f"ours: {listed(own)}"] if args.passes > 1 else []
        if name.startswith("consume") and name in ours:
            reads = [listed(sample["disk_read_mib"] for sample in rows[name]) for rows in (ours, theirs)]
            remarks.append("MiB read from the disk: ours {}, the peer's {}".format(*reads))
        table.add(name, unit, statistics.median(other), statistics.median(own), other, "; ".join(remarks))
    table.add("peak memory", "MiB", *(max(sample["peak_rss_mib"] for samples in rows.values() for sample in samples) for rows in (theirs, ours)))


def lifecycle(*args):
    done = subprocess.run([sys.executable, PEERS / "lifecycle.py", *args], capture_output=True, text=True)
    if done.returncode != 0:
        sys.exit(f"broker.py: lifecycle.py {args}: {done.stdout}{done.stderr}")
    print(f"# {done.stdout.strip()}", file=sys.stderr)
    return json.loads(done.stdout)


def idle(side, state, seconds=15):
    pid, begin = side.pid(), time.monotonic()
    before = cpu_s(pid)
    time.sleep(seconds)
    return {(f"CPU, {state}", "% of a core"): 100 * (cpu_s(pid) - before) / (time.monotonic() - begin), (f"memory, {state}", "MiB"): rss_mib(pid)}


def lifecycles(kind):
    """Times startup without topics, creation of many partitions, a clean restart, and a restart after kill -9."""
    kind(f"{kind.label}-lifecycle").wipe()
    side, many = kind(f"{kind.label}-lifecycle"), f"{PARTITIONS:,} partitions"
    options, command = side.lifecycle_command()
    started = lambda *more: lifecycle("start", *options, *more, "--", *command)
    try:
        side.start()
        side.stop()
        found = {("start to the first acknowledged record", "s"): started()["first_ack_s"]}
        time.sleep(5)
        found |= idle(side, "idle and new")
        found[f"create {many} and write to each", "s"] = lifecycle("partitions", "--bootstrap", side.bootstrap, "--count", str(PARTITIONS))["all_acked_s"]
        time.sleep(10)
        found |= idle(side, f"idle with {many}")
        begin = time.monotonic()
        side.stop()
        found[f"stop with {many}", "s"] = time.monotonic() - begin
        found["restart and write to each", "s"] = started("--all", str(PARTITIONS))["all_acked_s"]
        side.kill()
        found["the same after kill -9", "s"] = started("--all", str(PARTITIONS))["all_acked_s"]
        return found
    finally:
        side.wipe()


def warm(only, passes, args):
    """Returns a Kafka that has run the rows that match `only`. This needs no quiet machine."""
    done = DIR / "kafka.warm"
    if not (done.exists() and done.read_text() == str(Kafka().pid())):
        Kafka().wipe()
        kafka = Kafka()
        kafka.start()
        measure(kafka, only, passes, args)
        done.write_text(str(kafka.pid()))
    return Kafka()


def run(args):
    if "produce" in args.parts:
        produce(args)
    if "load" in args.parts:
        load(args)
    if "lifecycle" in args.parts:
        theirs, ours = map(lifecycles, (Kafka, Unsynced))
        table = results.Comparison("Start and many partitions", KAFKA)
        for row in ours:
            table.add(*row, theirs[row], ours[row])


def main():
    if sys.argv[1:2] == ["durable"]:
        # That module imports this one.
        import durable
        return durable.main(sys.argv[2:])
    parts = ["produce", "load", "lifecycle"]
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("what", choices=("warm", "run", "stop"))
    parser.add_argument("--parts", type=lambda text: text.split(","), default=parts)
    parser.add_argument("--only", metavar="REGEX")
    parser.add_argument("--before", type=pathlib.Path, metavar="BINARY")
    parser.add_argument("--full", action="store_true")
    parser.add_argument("--passes", type=int, default=3, metavar="N")
    args = parser.parse_args()
    if unknown := {*args.parts} - {*parts}:
        parser.error(f"unknown part: {', '.join(unknown)}")
    if args.what == "stop":
        Kafka().wipe()
    elif args.what == "warm":
        warm(args.only or ALL_ROWS, 1, args)
    else:
        run(args)


if __name__ == "__main__":
    main()
