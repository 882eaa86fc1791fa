#!/usr/bin/env python3
"""Measures a link beside MirrorMaker 2. Each copies from the same Apache Kafka into a new Millstream node.

The CPU time is that of everything between the source and the copy: for the link the node, which fetches and stores, and for
MirrorMaker its JVM and the node. The source and the producer do not count. A GiB is one of values before compression. Each side
copies each load three times; MirrorMaker's best pass counts, and the link's last. MirrorMaker has its defaults, so it copies at
least once, which is its cheapest mode. The lag is the time from a record's scheduled send to the source until a consumer of the
copy has it. Its probe begins when the machine has settled, and warms up for half of --seconds.

Environment: MILLSTREAM_BINARY and BENCH_DIR, as for broker.py. The defaults take about 4 CPU minutes.
"""
import argparse
import contextlib
import json
import pathlib
import subprocess
import sys
import time

import broker
import results

sys.path.insert(0, str(broker.PEERS))
import measure
import wire

PARTITIONS = 6
PASSES = 3
RECORD_BYTES = 1024
LOADS = {"plain": ("1 KiB", "none"), "packed": ("1 KiB JSON, lz4", "lz4")}
MIRROR = """clusters = a, b
a.bootstrap.servers = {source}
b.bootstrap.servers = {target}
a->b.enabled = true
a->b.topics = mirror-.*
sync.group.offsets.enabled = true
emit.heartbeats.enabled = false
replication.policy.class = org.apache.kafka.connect.mirror.IdentityReplicationPolicy
""" + "".join(f"{kind}replication.factor = 1\n" for kind in (
    "", "offset-syncs.topic.", "checkpoints.topic.", "heartbeats.topic.", "config.storage.", "offset.storage.", "status.storage."))


class Target(broker.Millstream):
    def __init__(self):
        super().__init__("link-target")
        self.line = super().command()

    def command(self):
        return self.line

    def cli(self, *args, check=True):
        http = self.line[self.line.index("--http") + 1]
        return subprocess.run([self.binary, *args, "--http", http, "-o", "json"], stdout=subprocess.PIPE, text=True, check=check,
                              stderr=None if check else subprocess.DEVNULL).stdout

    def wait_for(self, topic, records):
        def has_all():
            found = json.loads(self.cli("topic", "describe", topic, check=False) or "{}").get("records")
            return found == records or time.sleep(0.3)
        broker.until(has_all, f"{records} records in {topic}")


@contextlib.contextmanager
def link(source, target):
    """Runs the copier, and yields the ids of its processes beside the node."""
    target.cli("link", "create", "bench", "--url", source.bootstrap, "--topics", "link-*")
    yield []


@contextlib.contextmanager
def mirror(source, target):
    settings = broker.DIR / "mirror.properties"
    settings.write_text(MIRROR.format(source=source.bootstrap, target=target.bootstrap))
    command = [source.script, "tool", "org.apache.kafka.connect.mirror.MirrorMaker", settings]
    with open(broker.DIR / "mirror.out", "w") as out:
        process = subprocess.Popen(command, env=source.env | {"TOOL_HEAP": "-Xmx1g"}, stdout=out, stderr=out)
    try:
        yield [process.pid]
    finally:
        process.kill()
        process.wait()


def produce(source, topic, records, codec):
    payload = measure.payload_file(RECORD_BYTES, codec != "none")
    source.sh("tool", "producer-perf-test", "--topic", topic, "--num-records", records, "--throughput", -1, "--payload-file", payload,
              "--bootstrap-server", source.bootstrap, "--command-property", f"compression.type={codec}", "batch.size=131072", "linger.ms=10")


def run(copier, source, args):
    """Returns the figures of each pass of one copier, by name and unit."""
    topic = lambda name: f"{copier.__name__}-{name}"
    with wire.Connection(source.bootstrap) as connection:
        for name, partitions in [*((name, PARTITIONS) for name in LOADS), ("lag", 1)]:
            broker.until(lambda: wire.create_topic(connection, topic(name), partitions, 1)[0] == wire.NONE, "the source's topic")
    records = args.mib * 2**20 // RECORD_BYTES
    target, rows = Target(), {}
    target.start()
    try:
        with copier(source, target) as others:
            pids = [target.pid(), *others]
            cpu = lambda: sum(map(broker.cpu_s, pids))
            target.wait_for(topic("lag"), 0)
            for name, (label, codec) in LOADS.items():
                for number in range(1, PASSES + 1):
                    before = cpu()
                    produce(source, topic(name), records, codec)
                    target.wait_for(topic(name), number * records)
                    rows.setdefault((label, "CPU s/GiB"), []).append((cpu() - before) * 1024 / args.mib)
            broker.cool_down()
            # The probe discards its first third.
            before, seconds = cpu(), 1.5 * args.seconds
            lag = measure.probe(source.bootstrap, topic("lag"), 1000, seconds, RECORD_BYTES, copy=target.bootstrap)
            rows["1,000 records a second", "% of a core"] = [100 * (cpu() - before) / seconds]
            rows |= {(f"1,000 records a second: lag, {name}", "ms"): [lag[f"e2e_{name}_ms"]] for name in ("p50", "p99")}
            rows["memory", "MiB"] = [sum(map(broker.rss_mib, pids))]
    finally:
        target.wipe()
    return rows


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--mib", type=int, default=512, help="size of each pass")
    parser.add_argument("--seconds", type=int, default=60, help="duration of the probe of the lag")
    args = parser.parse_args()
    broker.Kafka("link-source").wipe()
    source = broker.Kafka("link-source")
    libs = pathlib.Path(source.env["PEERS_LIBS"])
    if not any(libs.glob("connect-mirror-[0-9]*")):
        # An older installation lacks MirrorMaker.
        (libs / ".done").unlink(missing_ok=True)
    source.start()
    try:
        theirs, ours = (run(copier, source, args) for copier in (mirror, link))
    finally:
        source.wipe()
    table = results.Comparison("The link", f"MirrorMaker 2 of {broker.KAFKA}")
    for row, passes in ours.items():
        table.add_best(*row, theirs[row], passes[-1])


if __name__ == "__main__":
    main()
