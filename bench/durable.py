"""Compares writes that are on disk when they are acknowledged: Millstream's default, and Kafka with flush.messages=1.

A row is a cluster size (1 or 3 nodes), a number of partitions (1 or 100) and a load of franz-go, with 1 KiB and acks=all:
16 clients with one record in flight each, a steady 2,000 records a second, or bulk. Kafka without syncs is shown beside each row.
The systems take their passes in turn, and the table has medians. The defaults take about 8 minutes on 2 cores.

Environment: as for the other commands of broker.py. Needs Java, Maven, Go and 20 GiB of disk, and root for --image.
The binary needs neither SQL nor functions.
"""
import argparse
import contextlib
import itertools
import json
import os
import pathlib
import re
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from typing import NamedTuple

import broker
import cluster
import results

sys.path.insert(0, str(broker.PEERS))
import wire

CLIENT = broker.DIR.resolve() / "franz"
TOPIC = "durable-{partitions}"
LOADS = {"clients": "16 clients", "steady": "steady 2,000/s", "bulk": "bulk"}
RECORD_BYTES = 1024
MIB = 1 << 20
WARM_UP_PASS_S, WARM_UP_PASS_MIB = 2, 96


class System(NamedTuple):
    """A broker with a setting for its topic. Both systems of Kafka share one cluster and topic, and thus their warm-up."""
    name: str
    is_synced: bool
    flush_messages: str


OURS = System("millstream", is_synced=True, flush_messages="")
KAFKA = System("kafka", is_synced=True, flush_messages="1")
UNSYNCED = System("kafka-unsynced", is_synced=False, flush_messages=str(2**63 - 1))
SYSTEMS = {system.name: system for system in (OURS, KAFKA, UNSYNCED)}


class Row(NamedTuple):
    nodes: int
    partitions: int
    load: str

    @property
    def name(self) -> str:
        nodes = "1 node" if self.nodes == 1 else f"{self.nodes} nodes"
        partitions = "1 partition" if self.partitions == 1 else f"{self.partitions} partitions"
        return f"{nodes}, {partitions}, {LOADS[self.load]}"

    @property
    def is_delay(self) -> bool:
        return self.load == "steady"

    @property
    def unit(self) -> str:
        return "p99 ms" if self.is_delay else "records per second"

    def judge(self, ratio: float) -> str:
        """Returns the goal for our figure as a multiple of Kafka's, and says if `ratio` misses it."""
        if self.is_delay:
            goal, is_met = "at most 0.5", ratio <= 0.5
        else:
            least = 8 if self == Row(1, 1, "clients") else 2
            goal, is_met = f"at least {least}", ratio >= least
        return goal if is_met else f"**{goal}, missed**"


# Small topics come first, because Kafka's followers also pay for idle partitions in each fetch.
ROWS = [Row(*row) for row in itertools.product((1, 3), (1, 100), LOADS)]
Passes = dict[System, list[float]]


class Clusters(NamedTuple):
    """The running brokers of one cluster size, with their data below `folder`."""
    folder: pathlib.Path
    addresses: dict[System, list[str]]

    def create_topics(self, row: Row) -> None:
        configs = [("min.insync.replicas", str(min(row.nodes, 2)))]
        for address in {addresses[0] for addresses in self.addresses.values()}:
            with wire.Connection(address, broker.LIMIT_S) as connection:
                topic = TOPIC.format(partitions=row.partitions)
                error, message = wire.create_topic(connection, topic, row.partitions, row.nodes, configs)
            if error:
                sys.exit(f"broker.py: creating {topic} at {address}: error {error} {message}")

    def warm_kafka(self, rows: list[Row], seconds: float) -> None:
        end = time.monotonic() + seconds
        # The JVM compiles a method after a number of calls, and this load makes the most requests.
        self.run_client(UNSYNCED, rows[0]._replace(load="clients"), seconds / 2, WARM_UP_PASS_MIB)
        for row, system in itertools.cycle(itertools.product(rows, (KAFKA, UNSYNCED))):
            if time.monotonic() >= end:
                return
            self.run_client(system, row, min(seconds, WARM_UP_PASS_S), WARM_UP_PASS_MIB)

    def measure(self, system: System, row: Row, args: argparse.Namespace) -> float:
        # No system pays for the unwritten pages of the one before it.
        os.sync()
        if row.load == "bulk":
            self.touch_pages(args.mib)
        before = self.bytes_on_disk()
        figures = self.run_client(system, row, args.seconds, args.mib)
        written, acknowledged = self.bytes_on_disk() - before, figures["records"] * RECORD_BYTES * row.nodes
        if system.is_synced and written < acknowledged:
            sys.exit(f"broker.py: {system.name} does not sync: {acknowledged:,.0f} bytes were acknowledged, but the disk got {written:,}")
        return figures["p99_ms" if row.is_delay else "records_per_s"]

    def run_client(self, system: System, row: Row, seconds: float, mib: int) -> dict[str, float]:
        """Runs one pass. `mib` limits a bulk load, and counts all replicas."""
        options = {"bootstrap": ",".join(self.addresses[system]), "topic": TOPIC.format(partitions=row.partitions),
                   "flush-messages": system.flush_messages, "load": row.load, "seconds": seconds, "mib": mib // row.nodes}
        command = [str(CLIENT), *(f"-{name}={value}" for name, value in options.items())]
        done = subprocess.run(command, stdout=subprocess.PIPE, check=False, timeout=broker.LIMIT_S + 2 * seconds)
        if done.returncode != 0:
            sys.exit(f"broker.py: the client failed with {system.name} in the row \"{row.name}\"")
        figures: dict[str, float] = json.loads(done.stdout)
        return figures

    def touch_pages(self, mib: int) -> None:
        """Writes and deletes a file. In a virtual machine, the first use of a page of memory can cost more than a write into it."""
        path, block = self.folder / "pages", bytes(MIB)
        with path.open("wb") as file:
            file.writelines(itertools.repeat(block, mib))
        path.unlink()

    def bytes_on_disk(self) -> int:
        """Returns the bytes that the folder's device has written so far."""
        device = self.folder.stat().st_dev
        counters = pathlib.Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
        if not counters.exists():
            sys.exit(f"broker.py: {self.folder} is not on a block device: set BENCH_DIR to a folder on ext4 or XFS, or use --image")
        return int(counters.read_text().split()[6]) * 512


def main(words: list[str]) -> None:
    args = arguments(words)
    # The brokers and the mount must not outlive a `timeout` or `kill`.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    broker.DIR.mkdir(parents=True, exist_ok=True)
    subprocess.run(["go", "build", "-buildvcs=false", "-o", CLIENT], cwd=broker.PEERS / "franz", check=True)
    found: dict[Row, Passes] = {}
    for nodes, rows in itertools.groupby(args.rows, lambda row: row.nodes):
        with started(nodes, args) as clusters:
            found |= measure_rows(clusters, list(rows), args)
    if OURS in args.systems and KAFKA in args.systems:
        report(found, "Synced writes, on a new ext4 image" if args.image else "Synced writes")


def arguments(words: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser("broker.py durable", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--image", action="store_true", help="put all data folders on a new ext4 image, mounted as a loop device")
    parser.add_argument("--seconds", type=float, default=2, help="duration of a pass (2)")
    parser.add_argument("--mib", type=int, default=768, help="a bulk pass ends earlier when all replicas together have this much (768)")
    parser.add_argument("--passes", type=int, default=3, help="passes of each system in each row (3)")
    parser.add_argument("--warm", type=float, default=20, metavar="SECONDS",
                        help="Kafka's warm-up for each of its nodes (20); its second topic gets a quarter of that")
    parser.add_argument("--only", default="", metavar="REGEX", help="only the rows whose names match, such as '3 nodes, 1 partition, bulk'")
    parser.add_argument("--systems", default=",".join(SYSTEMS), help="some of %(default)s; the table needs the first two")
    args = parser.parse_args(words)
    names = args.systems.split(",")
    if unknown := {*names} - {*SYSTEMS}:
        parser.error(f"unknown system: {', '.join(unknown)}")
    if args.seconds <= 0 or args.passes < 1 or args.mib < 3:
        parser.error("--seconds and --passes must be positive, and --mib at least 3")
    args.systems = [system for name, system in SYSTEMS.items() if name in names]
    args.rows = [row for row in ROWS if re.search(args.only, row.name)]
    if not args.rows:
        parser.error(f"--only matches none of: {'; '.join(row.name for row in ROWS)}")
    return args


@contextlib.contextmanager
def started(nodes: int, args: argparse.Namespace) -> Iterator[Clusters]:
    folder = broker.DIR / "durable"
    folder.mkdir(exist_ok=True)
    if folder.is_mount():
        sys.exit(f"broker.py: another run has mounted {folder}: if it has ended, stop its brokers and unmount the folder")
    with contextlib.ExitStack() as stack:
        if args.image:
            stack.enter_context(new_image(folder))
        addresses = {}
        if OURS in args.systems:
            listeners, _ = stack.enter_context(cluster.nodes(nodes, folder=folder / "millstream"))
            addresses[OURS] = [listener["kafka"] for listener in listeners]
        if args.systems != [OURS]:
            theirs, _ = stack.enter_context(cluster.kafka(nodes, broker.Kafka("durable/kafka")))
            addresses |= {KAFKA: theirs, UNSYNCED: theirs}
        yield Clusters(folder, addresses)


@contextlib.contextmanager
def new_image(folder: pathlib.Path) -> Iterator[None]:
    """Mounts a new ext4 file system with a journal on `folder`. Its sparse image has the size of the free space."""
    image, space = folder.with_suffix(".ext4"), os.statvfs(folder)
    with contextlib.ExitStack() as stack:
        with image.open("wb") as file:
            stack.callback(image.unlink)
            file.truncate(space.f_bavail * space.f_frsize // MIB * MIB)
        # Lazy initialization would write in the background during the passes.
        results.output("mkfs.ext4", "-q", "-T", "largefile", "-E", "lazy_itable_init=0,lazy_journal_init=0", image.resolve())
        # Without direct I/O, the page cache would hold each byte twice.
        device = results.output("losetup", "--find", "--show", "--direct-io=on", image.resolve())
        stack.callback(results.output, "losetup", "--detach", device)
        results.output("mount", device, folder.resolve())
        stack.callback(results.output, "umount", "--lazy", folder.resolve())
        yield


def measure_rows(clusters: Clusters, rows: list[Row], args: argparse.Namespace) -> dict[Row, Passes]:
    found: dict[Row, Passes] = {}
    for _, group in itertools.groupby(rows, lambda row: row.partitions):
        of_topic = list(group)
        clusters.create_topics(of_topic[0])
        if KAFKA in clusters.addresses:
            clusters.warm_kafka(of_topic, args.warm * of_topic[0].nodes / (4 if found else 1))
        for row in of_topic:
            passes = found[row] = {system: [] for system in args.systems}
            for _, system in itertools.product(range(args.passes), args.systems):
                passes[system].append(clusters.measure(system, row, args))
            figures = "; ".join(f"{system.name} {listed(values)}" for system, values in passes.items())
            print(f"# {row.name}, {row.unit}: {figures}", file=sys.stderr, flush=True)
    return found


def report(found: dict[Row, Passes], title: str) -> None:
    table = results.Comparison(title, f"{broker.KAFKA} with `flush.messages=1`", ("ours / Kafka's", "goal", "Kafka without syncs"))
    for row, passes in found.items():
        ours, theirs = statistics.median(passes[OURS]), statistics.median(passes[KAFKA])
        unsynced = results.number(statistics.median(passes[UNSYNCED])) if UNSYNCED in passes else ""
        beside = [results.number(ours / theirs), row.judge(ours / theirs), unsynced]
        table.add(row.name, row.unit, theirs, ours, passes[KAFKA], f"ours: {listed(passes[OURS])}", beside=beside)


def listed(values: list[float]) -> str:
    return " / ".join(map(results.number, values))
