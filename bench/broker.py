#!/usr/bin/env python3
"""Measures a Millstream node and Apache Kafka in turn, on one machine, under the same clients, and prints the tables of README.md.

    broker.py warm      start Apache Kafka and run the whole load once without measuring (a warm JVM needs half the CPU time)
    broker.py run       measure Kafka (started cold unless `warm` ran first), then Millstream; print the tables (about 11 minutes)
    broker.py all       `warm`, then `run`
    broker.py tables    print the tables of the last run again
    broker.py stop      stop the Kafka broker that `warm` started

Options: --write puts the tables into README.md; --only REGEX measures only the rows whose names match; --skip-lifecycle leaves out start,
restart and many partitions; --full doubles record counts and durations; --passes N measures each broker N times and reports medians.

Environment: MILLSTREAM_BINARY (built with --release --no-default-features), BENCH_DIR (data and results;
default ~/.cache/millstream/bench). Nothing else should run meanwhile.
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
import subprocess
import sys
import tempfile
import time

import floors
import memory
import tables

HERE = pathlib.Path(__file__).resolve().parent
DIR = pathlib.Path(os.environ.get("BENCH_DIR", pathlib.Path.home() / ".cache/millstream/bench"))
PARTITIONS = 2000
LIMIT_S = 300
HZ = os.sysconf("SC_CLK_TCK")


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


def cpu_split_s(pid):
    """Returns the user and system CPU seconds of a process."""
    fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(") ", 1)[1].split()
    return [int(field) / HZ for field in fields[11:13]]


def cpu_s(pid):
    return sum(cpu_split_s(pid))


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


class Millstream:
    """A Millstream node with its own data folder."""
    label = "millstream"
    settings = ("group.initial.rebalance.delay.ms=0",)

    def __init__(self, folder="millstream"):
        self.binary = variable("MILLSTREAM_BINARY", "the path of a release build of millstream")
        self.data = DIR / folder
        self.port_file = DIR / f"{folder}.port"
        shutil.rmtree(self.data, ignore_errors=True)
        self.port = free_port()
        self.bootstrap = f"127.0.0.1:{self.port}"

    def command(self):
        return [str(self.binary), "serve", "--data-dir", str(self.data), "--kafka", self.bootstrap, "--http", f"127.0.0.1:{free_port()}",
                *(word for setting in self.settings for word in ("--set", setting))]

    def start(self):
        DIR.mkdir(parents=True, exist_ok=True)
        with open(DIR / "millstream.out", "ab") as out:
            subprocess.Popen(self.command(), stdout=out, stderr=out, start_new_session=True)
        until(self.accepts, "the node's port")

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


class Flushing(Millstream):
    """A node that syncs each record before acknowledging it."""
    label = "millstream-flushing"
    settings = (*Millstream.settings, "log.flush.interval.messages=1")


def alive(pid):
    """Returns whether the process still has a thread. It holds its files and the folder lock until the last thread exits."""
    process = pathlib.Path(f"/proc/{pid}")
    try:
        return (process / "stat").read_text().rsplit(") ", 1)[1][0] != "Z" or len(os.listdir(process / "task")) > 1
    except OSError:
        return False


class Null:
    """The null server (null_server.rs), which shows the latency caused by the client and the machine alone."""
    label = "null"

    def __init__(self):
        self.port = free_port()
        self.bootstrap = f"127.0.0.1:{self.port}"

    def start(self, *args):
        DIR.mkdir(parents=True, exist_ok=True)
        binary = DIR / "null_server"
        subprocess.run(["rustc", "--edition", "2024", "-O", HERE / "null_server.rs", "-o", binary], check=True)
        self.process = subprocess.Popen([binary, str(self.port), *args])
        until(lambda: socket.socket().connect_ex(("127.0.0.1", self.port)) == 0, "the null server's port")

    def pid(self):
        return self.process.pid

    def wipe(self):
        self.process.terminate()
        self.process.wait()


class Writing(Null):
    """A null server that also writes the batches to files, which is the minimum work of a broker."""
    label = "writing"

    def start(self):
        self.folder = tempfile.TemporaryDirectory(dir=DIR)
        super().start(self.folder.name)

    def wipe(self):
        super().wipe()
        self.folder.cleanup()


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


def measure(side, options, args):
    """Runs measure.py once over the selected rows. Returns its report, with the kernel's share of the CPU time added to each row."""
    path = DIR / f"{side.label}.json"
    settle()
    pid = side.pid()
    command = [sys.executable, PEERS / "measure.py", "--bootstrap", side.bootstrap, "--pid", str(pid), "--label", side.label,
               "--json", path, "--repeat", str(args.passes), *options, *([] if args.full else ["--quick"]), *(["--only", args.only] if args.only else [])]
    kernel, before = {}, cpu_split_s(pid)
    with memory.cached(DIR), subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as process:
        # measure.py prints each row as it finishes.
        for line in process.stderr:
            print(line, end="", file=sys.stderr)
            now = cpu_split_s(pid)
            own, system = (after - earlier for after, earlier in zip(now, before))
            before = now
            kernel[line.removeprefix("# ").partition(": ")[0]] = system / (own + system) if own + system else 0
    if process.returncode != 0:
        sys.exit(f"broker.py: measure.py failed with {side.label}")
    report = json.loads(path.read_text()) | {"kernel": kernel}
    save(path.name, report)
    return report


def lifecycle(*args):
    done = subprocess.run([sys.executable, PEERS / "lifecycle.py", *args], capture_output=True, text=True)
    if done.returncode != 0:
        sys.exit(f"broker.py: lifecycle.py {args}: {done.stdout}{done.stderr}")
    print(f"# {done.stdout.strip()}", file=sys.stderr)
    return json.loads(done.stdout)


def idle(side, seconds):
    pid, begin = side.pid(), time.monotonic()
    before = cpu_s(pid)
    time.sleep(seconds)
    return {"cpu_percent": 100 * (cpu_s(pid) - before) / (time.monotonic() - begin), "rss_mib": rss_mib(pid)}


def lifecycles(side):
    """Times startup on an empty folder, creation of many partitions, a clean restart, and a restart after kill -9."""
    options, command = side.lifecycle_command()
    started = lambda *more: lifecycle("start", *options, *more, "--", *command)
    found = {}
    side.start()
    side.stop()
    found["start"] = started()
    time.sleep(5)
    found["idle"] = idle(side, 15)
    found["created"] = lifecycle("partitions", "--bootstrap", side.bootstrap, "--count", str(PARTITIONS))
    time.sleep(10)
    found["idle_many"] = idle(side, 15)
    begin = time.monotonic()
    side.stop()
    found["stop_s"] = round(time.monotonic() - begin, 3)
    found["restart"] = started("--all", str(PARTITIONS))
    side.kill()
    found["killed"] = started("--all", str(PARTITIONS))
    return found


def save(name, content):
    DIR.mkdir(parents=True, exist_ok=True)
    (DIR / name).write_text(json.dumps(content, indent=1))


def warm(args):
    kafka = Kafka()
    if not kafka.pid():
        kafka.wipe()
        kafka = Kafka()
        kafka.start()
    measure(kafka, [], argparse.Namespace(**{**vars(args), "passes": 1}))
    return kafka


def run(args):
    kafka = Kafka()
    if not kafka.pid():
        print("# Apache Kafka is not warm: its figures are those of its first minutes", file=sys.stderr)
        kafka.wipe()
        kafka = Kafka()
        kafka.start()
    save("floors.json", floors.measure())
    report = measure(kafka, ["--no-warmup"], args)
    kafka.wipe()
    sides = [(Millstream(), [], args)]
    for pattern, others in (("rate|probe", [(Flushing(), []), (Null(), ["--keep"])]), ("produce|one record", [(Writing(), ["--keep"])])):
        names = [re.escape(row["name"]) for row in report["rows"] if re.match(pattern, row["name"])]
        if names:
            rows = argparse.Namespace(**{**vars(args), "only": f"^({'|'.join(names)})$"})
            sides += [(side, options, rows) for side, options in others]
    for side, options, rows in sides:
        side.start()
        try:
            measure(side, ["--no-warmup", *options], rows)
        finally:
            side.wipe()
    if not args.skip_lifecycle:
        for side in (Kafka("kafka-lifecycle"), Millstream("millstream-lifecycle")):
            side.wipe()
            side = type(side)(f"{side.label}-lifecycle")
            try:
                save(f"{side.label}-lifecycle.json", lifecycles(side))
            finally:
                side.wipe()


def show(args):
    text = tables.text(DIR)
    print(text)
    if args.write:
        readme = HERE / "README.md"
        before, rest = readme.read_text().split(tables.BEGIN)
        after = rest.split(tables.END)[1]
        readme.write_text(f"{before}{tables.BEGIN}\n{text}\n{tables.END}{after}")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("what", choices=("warm", "run", "all", "tables", "stop"))
    parser.add_argument("--write", action="store_true")
    parser.add_argument("--only", metavar="REGEX")
    parser.add_argument("--skip-lifecycle", action="store_true")
    parser.add_argument("--full", action="store_true")
    parser.add_argument("--passes", type=int, default=1, metavar="N")
    args = parser.parse_args()
    with memory.kept() if args.what in ("warm", "run", "all") else contextlib.nullcontext():
        if args.what in ("warm", "all"):
            warm(args)
        if args.what in ("run", "all"):
            run(args)
    if args.what == "stop":
        return Kafka().wipe()
    if args.what != "warm":
        show(args)


if __name__ == "__main__":
    main()
