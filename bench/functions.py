#!/usr/bin/env python3
"""Measures functions against Kafka Streams: the same work over the same events, engine by engine, on one machine.

    functions.py all       load both sides, run every case and engine in turn, and compare the outputs (an hour)
    functions.py quick     the same with one round of 1 M events
    functions.py shards    two shards against one, for a function with state that computes much (under a minute; needs no Java)

The input is that of peers/streams: 6.5 M JSON events of 105 bytes. CPU time covers the application and its broker for Kafka Streams,
and the whole node for Millstream. The first 1.5 M records of a run are not measured, and a whole run of the filter warms Kafka's broker.

Options: --cases a,b of filter, count, avro, lookup, sql (skipped by a binary without SQL), produce, http; --engines a,b of streams, rust,
rust-scanner, js, js-row, go, python; --rounds N (2); --records N and --warm N; --guarantee exactly-once (the default, as for functions)
or at-least-once, for both sides.

Environment: MILLSTREAM_BINARY, BENCH_DIR and PEERS_LIBS as for broker.py. Needs Java 25 or later. Nothing else should run meanwhile.
"""
import argparse
import asyncio
import json
import pathlib
import re
import shutil
import statistics
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.request

import broker
import results

INPUT, PARTITIONS, SEED = "small", 4, 1
FUNCTIONS = pathlib.Path(__file__).resolve().parent.parent / "tests/guests"
USERS = 10_000
# For each comparison: its title, the spec of the conformance guest, and the engines.
COMPARISONS = {
    "filter": ("JSON filter", {"settings": {"mode": "filter"}}, ("rust-scanner", "rust", "js", "js-row", "go", "python")),
    "count": ("Count by key and minute", {"settings": {"mode": "window"}, "state": {}}, ("rust", "js")),
    "avro": ("Avro filter", {"settings": {"mode": "filter"}, "inputs": ["avro"], "values": "decoded"}, ("rust",)),
    "lookup": ("Lookup in 10,000 keys", {"settings": {"mode": "join"}, "tables": ["users"]}, ("rust",)),
}
# Values of processing.guarantee in Kafka Streams.
STREAMS_GUARANTEES = {"at-least-once": "at_least_once", "exactly-once": "exactly_once_v2"}
NAMES = {"streams": "Kafka Streams", "rust-scanner": "Rust, own scanner", "rust": "Rust", "js": "JavaScript", "js-row": "JavaScript, `out.row`",
         "go": "Go", "python": "Python"}
RUN_LIMIT_S = 420
LOOK_S = 0.05


def say(text):
    print(f"# {time.strftime('%H:%M:%S')} {text}", file=sys.stderr, flush=True)


class Java:
    """Runs the Java programs of peers/streams and Digest.java with Kafka's jars."""

    def __init__(self, peer):
        peer.sh("install")
        streams = broker.PEERS / "streams" / "streams.sh"
        libs = pathlib.Path(peer.env["PEERS_DIR"]) / "libs"
        libs.parent.mkdir(parents=True, exist_ok=True)
        libs.unlink(missing_ok=True)
        libs.symlink_to(peer.env["PEERS_LIBS"])
        # Generating one event makes the script compile its programs.
        subprocess.run([streams, "lines", "SMALL", "1", str(SEED)], env=peer.env, check=True, stdout=subprocess.DEVNULL)
        self.path = f"{peer.env['PEERS_DIR']}/streams-classes:{peer.env['PEERS_LIBS']}/*"

    def run(self, *words, heap="-Xmx1g"):
        command = ["java", heap, "-cp", self.path, "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", *map(str, words)]
        done = subprocess.run(command, capture_output=True, text=True)
        if done.returncode != 0:
            sys.exit(f"functions.py: {' '.join(map(str, words))}: {done.stdout}{done.stderr}")
        return done.stdout

    def load(self, side, shape, records, topic):
        say(f"loading {records} records into {topic} of {side.label}")
        self.run("Events", "produce", shape, records, SEED, side.bootstrap, topic, PARTITIONS)

    def digest(self, bootstrap, topic, case):
        mode = ["counts"] if case == "count" else []
        records, _, in_meaning = self.run(pathlib.Path(__file__).with_name("Digest.java"), bootstrap, topic, *mode).split()
        return {"records": int(records), "meaning": in_meaning}


class Node(broker.Millstream):
    """A Millstream node, controlled through its HTTP API."""

    def __init__(self, *settings):
        super().__init__("functions-millstream")
        self.settings = settings
        self.http = f"127.0.0.1:{broker.free_port()}"
        self.built = set()

    def command(self):
        return [str(self.binary), "serve", "--data-dir", str(self.data), "--kafka", self.bootstrap, "--http", self.http,
                *(f"--set={setting}" for setting in self.settings)]

    def call(self, method, path, body=None):
        component = isinstance(body, bytes)
        data = body if component or body is None else json.dumps(body).encode()
        kind = "application/wasm" if component else "application/json"
        request = urllib.request.Request(f"http://{self.http}{path}", data, {"content-type": kind}, method=method)
        try:
            with urllib.request.urlopen(request, timeout=300) as answer:
                text = answer.read()
        except urllib.error.HTTPError as error:
            sys.exit(f"functions.py: {method} {path}: {error.code} {error.read().decode()}")
        return json.loads(text) if text else None

    def sql(self, query):
        request = urllib.request.Request(f"http://{self.http}/v1/sql", json.dumps({"query": query}).encode(), {"content-type": "application/json"})
        with urllib.request.urlopen(request, timeout=300) as answer:
            return [json.loads(line) for line in answer]

    def register(self, topic, schema, kind="AVRO"):
        return self.call("POST", f"/subjects/{topic}-value/versions", {"schema": schema, "schemaType": kind})["id"]

    def deploy(self, name, engine, spec):
        if engine == "js-row":
            engine, spec = "js", {**spec, "settings": {"mode": "filter-row"}}
        component = FUNCTIONS / {"rust": "conformance/conformance.wasm", "rust-scanner": "filter/filter.wasm",
                                 "js": "conformance-js/src/index.js"}.get(engine, f"conformance-{engine}/conformance-{engine}.wasm")
        # A component contains the SDK of the binary that has built it, so one from an earlier run is not used.
        if engine in ("go", "python") and engine not in self.built:
            self.built.add(engine)
            subprocess.run([self.binary, "function", "build", component.parent], check=True, stdout=sys.stderr)
        uploaded = self.call("PUT", "/v1/components", component.read_bytes())
        self.call("POST", "/v1/functions", {"name": name, "spec": {"component": uploaded["hash"], **spec}})


def run_streams(java, kafka, case, topic, args):
    state = broker.DIR / f"{topic}-state"
    source, records = "avro" if case == "avro" else INPUT, args.records + (USERS if case == "lookup" else 0)
    out = java.run("Transform", case, STREAMS_GUARANTEES[args.guarantee], kafka.bootstrap, kafka.pid(), source, records, args.warm, topic, 1, state, heap="-Xmx2g")
    shutil.rmtree(state, ignore_errors=True)
    # Each third of the measured records has a line, and the last line covers all of them.
    *thirds, (rate, app_us, broker_us) = ([float(word) for word in found] for found in re.findall(r"rec/s (\S+) app_us/rec (\S+) broker_us/rec (\S+)", out))
    return {"us": app_us + broker_us, "broker_us": broker_us, "records_s": rate, "thirds": [own + other for _, own, other in thirds]}


def run_function(node, name, engine, spec, records, warm):
    """Runs a function until it has committed all of its input. Its output topic has its name."""
    pid = node.pid()
    # Retention is disabled because the events have old timestamps.
    node.call("POST", "/v1/topics", {"name": name, "partitions": PARTITIONS, "configs": {"retention.ms": "-1"}})
    node.deploy(name, engine, {"inputs": [INPUT], "outputs": [name], **spec})
    marks = []
    deadline = time.monotonic() + RUN_LIMIT_S
    while True:
        status = node.call("GET", f"/v1/functions/{name}")
        read = status["records_in"]
        if status["state"] == "failed" or time.monotonic() > deadline:
            sys.exit(f"functions.py: {name} read {read} records and did not end: {json.dumps(status)}")
        if not marks or read > marks[-1][0]:
            marks.append((read, time.monotonic(), broker.cpu_s(pid)))
        if read >= records and status["lag"] == 0:
            break
        time.sleep(LOOK_S)
    if len(marks) < 2:
        sys.exit(f"functions.py: {name} ended too soon to be measured; raise --records")
    from_read, from_s, from_cpu = next((mark for mark in marks[:-1] if mark[0] >= warm), marks[-2])
    to_read, to_s, to_cpu = marks[-1]
    node.call("DELETE", f"/v1/functions/{name}")
    return {"us": (to_cpu - from_cpu) * 1e6 / (to_read - from_read), "records_s": (to_read - from_read) / (to_s - from_s)}


def compare(java, kafka, node, case, args):
    """Runs the engines of a case in turn, and adds the row of each after its last round."""
    title, spec, engines = COMPARISONS[case]
    title, has_peer = f"{title}, {args.guarantee}", "streams" in args.engines
    table = results.Comparison(title, f"Kafka Streams {results.version('kafka')}") if has_peer else results.Table(f"{title}, alone", "| engine | CPU us/record |")
    for side in (kafka, node) if has_peer else (node,):
        if case == "avro":
            java.load(side, "AVRO", args.records, "avro")
        if case == "lookup":
            java.load(side, "USERS", USERS, "users")
    runs, digests = {engine: [] for engine in ("streams", *engines) if engine in args.engines}, {}
    median = lambda engine, name: statistics.median(run[name] for run in runs[engine])
    for number in range(args.rounds):
        for engine in runs:
            topic = f"{case}-{engine}-{number}"
            if engine == "streams":
                side, figures = kafka, run_streams(java, kafka, case, topic, args)
            else:
                if case == "avro":
                    ids = [node.register(*pair) for pair in zip(("avro", topic), java.run("AvroEvents").splitlines())]
                    assert ids == [1, 2], f"AvroEvents.java expects other schema ids than {ids}"
                side, figures = node, run_function(node, topic, engine, {**spec, "processing_guarantee": args.guarantee}, args.records, args.warm)
            say(f"{topic}: {json.dumps(figures)}")
            runs[engine].append(figures)
            if number == 0 and has_peer:
                digests[engine] = java.digest(side.bootstrap, topic, case)
                if digests[engine]["meaning"] != digests["streams"]["meaning"]:
                    sys.exit(f"functions.py: the results of {topic} differ from those of Kafka Streams: {digests}")
            if engine == "streams" or number < args.rounds - 1:
                continue
            if has_peer:
                remark = (f"{digests[engine]['records']:,} equal results; {median(engine, 'records_s'):,.0f} records a second, the peer "
                          f"{median('streams', 'records_s'):,.0f}; its broker takes {median('streams', 'broker_us'):.2f}")
                table.add(NAMES[engine], "CPU us/record", median("streams", "us"), median(engine, "us"), runs["streams"][-1]["thirds"], remark)
            else:
                table.add(f"| {NAMES[engine]} | {median(engine, 'us'):.2f} |")


def run_sql(java, node, args):
    try:
        node.sql("SELECT 1")
    except urllib.error.HTTPError:
        return "not measured: this binary has no SQL"
    node.register(INPUT, json.dumps({"type": "object", "properties": {"kind": {"type": "string"}}}), "JSON")
    node.deploy("shout", "rust", {"settings": {"mode": "upper"}})
    node.sql("CREATE FUNCTION shout(word text) RETURNS text AS 'shout'")
    seconds, answers, pid = {"upper": [], "shout": []}, [], node.pid()
    for name in list(seconds) * 4:
        before = broker.family_cpu_s(pid)
        answers.append(node.sql(f"SELECT count(*) AS n FROM {INPUT} WHERE {name}(kind) = 'VIEW'"))
        seconds[name].append(broker.family_cpu_s(pid) - before)
    assert all(answer == answers[0] and answer[0]["n"] > 0 for answer in answers), answers
    built_in, guest = (statistics.median(runs[1:]) * 1e6 / args.records for runs in seconds.values())
    return f"{guest - built_in:+.2f} us a row, on {built_in:.2f}"


def run_produce(java, node, args):
    node.deploy("check", "rust", {"settings": {"mode": "upper"}})
    node.deploy("mask", "rust", {"settings": {"mode": "mask", "field": "user"}})
    topics = {"unchecked": {}, "checked": {"produce.function": "check"}, "masked": {"produce.function": "mask"}}
    for topic, configs in topics.items():
        node.call("POST", "/v1/topics", {"name": topic, "partitions": 1, "configs": configs})
    out = java.run("Batches", node.bootstrap, node.pid(), min(args.records // 300, 10_000), *topics)
    (base_us, base_ms), *checked = ([float(word) for word in line.split()] for line in out.splitlines())
    parts = [f"{title} {us - base_us:+.2f} us, {ms - base_ms:+.2f} ms" for title, (us, ms) in zip(("rewriting text", "masking JSON"), checked)]
    return f"{'; '.join(parts)}; on {base_us:.2f} us, {base_ms:.2f} ms"


async def answer_after_20_ms(reader, writer):
    try:
        while head := await reader.readuntil(b"\r\n\r\n"):
            body = await reader.readexactly(int(re.search(rb"content-length: (\d+)", head)[1]))
            await asyncio.sleep(0.02)
            writer.write(b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n%s" % (len(body), body))
    except (asyncio.IncompleteReadError, ConnectionError):
        writer.close()


def run_http(java, node, args):
    loop, port, records = asyncio.new_event_loop(), broker.free_port(), min(args.records // 10, 20_000)
    loop.run_until_complete(asyncio.start_server(answer_after_20_ms, "127.0.0.1", port))
    threading.Thread(target=loop.run_forever, daemon=True).start()
    java.load(node, "SMALL", records, "requests")
    origin = f"http://127.0.0.1:{port}"
    spec = {"inputs": ["requests"], "http": [origin], "settings": {"mode": "http", "url": origin}}
    # Without a warm-up, because the requests of an unfinished call would count for the time after it.
    figures = run_function(node, "responses", "rust", spec, records, 0)
    return f"{figures['records_s']:,.0f} records a second, {figures['us']:.0f} us each"


# The cases without a peer: title, goal and measurement.
USES = {
    "sql": ("SQL function over the built-in `upper`", "+0.2 us a row", run_sql),
    "produce": ("check on produce, batches of 100", "+1 us a record, +1 ms at p99", run_produce),
    "http": ("HTTP with 20 ms latency", "2,500 records a second", run_http),
}


# Replaces the state of each key by a pseudo-random number, in 20,000 steps.
HEAVY = """export function process(record, out) {
  let x = record.state.get() ?? 1;
  for (let step = 0; step < 20000; step++) x = (x * 75 + 74) % 65537;
  record.state.set(x);
  out.json(x);
}"""


def run_shards(args):
    node, rates, answers = Node(), {1: [], 2: []}, []
    try:
        node.start()
        component = node.call("PUT", "/v1/components", HEAVY.encode())["hash"]
        for number, shards in enumerate(list(rates) * args.rounds):
            name, source = f"heavy{number}", f"keys{number}"
            wait = lambda: node.call("POST", "/v1/wait", {"timeout_ms": 240_000})
            node.call("POST", "/v1/topics", {"name": source, "partitions": PARTITIONS})
            spec = {"component": component, "inputs": [source], "outputs": [name], "state": {}, "shards": shards, "limits": {"cpu_ms": 60_000}}
            node.call("POST", "/v1/functions", {"name": name, "spec": spec})
            wait()
            node.sql(f"INSERT INTO {source} (_key, _value) SELECT (value % 1000)::text, 'x' FROM generate_series(1, {args.records})")
            began = time.monotonic()
            wait()
            rates[shards].append(args.records / (time.monotonic() - began))
            say(f"shards = {shards}: {rates[shards][-1]:,.0f} records a second")
            answers.append(node.sql(f"SELECT _key, _value FROM {name} ORDER BY 1, 2"))
            node.call("DELETE", f"/v1/functions/{name}")
    finally:
        node.wipe()
    if any(answer != answers[0] or len(answer) != args.records for answer in answers):
        sys.exit("functions.py: the results of two shards differ from those of one")
    one, two = map(statistics.median, rates.values())
    table = results.Table("Shards of a function with state", "| records a second, one shard | two shards | factor |")
    table.add(f"| {one:,.0f} | {two:,.0f} | {two / one:.2f} |")


def run(args):
    kafka, node = broker.Kafka("functions-kafka"), Node(broker.NO_SYNCS)
    kafka.wipe()
    kafka = broker.Kafka("functions-kafka")
    compared = [case for case in COMPARISONS if case in args.cases]
    try:
        java = Java(kafka)
        for side in (kafka, node) if compared and "streams" in args.engines else (node,):
            side.start()
            java.load(side, "SMALL", args.records, INPUT)
        if compared and "streams" in args.engines:
            say(f"warm-up of Kafka's broker: {json.dumps(run_streams(java, kafka, 'filter', 'warm-up', args))}")
        for case in compared:
            compare(java, kafka, node, case, args)
        if uses := [USES[case] for case in USES if case in args.cases]:
            table = results.Table("Other uses of a function", "| case, in Rust | measured | goal |")
            for title, goal, measure in uses:
                table.add(f"| {title} | {measure(java, node, args)} | {goal} |")
    finally:
        node.wipe()
        kafka.wipe()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("what", choices=("all", "quick", "shards"))
    parser.add_argument("--rounds", type=int, default=2)
    parser.add_argument("--records", type=int, default=6_500_000)
    parser.add_argument("--warm", type=int, default=1_500_000)
    parser.add_argument("--cases", type=lambda text: text.split(","), default=[*COMPARISONS, *USES])
    parser.add_argument("--engines", type=lambda text: text.split(","), default=list(NAMES))
    parser.add_argument("--guarantee", choices=list(STREAMS_GUARANTEES), default="exactly-once")
    if parser.parse_args().what == "quick":
        parser.set_defaults(rounds=1, records=1_000_000, warm=500_000)
    if parser.parse_args().what == "shards":
        parser.set_defaults(records=3000)
    args = parser.parse_args()
    if unknown := {*args.cases} - {*COMPARISONS, *USES} or {*args.engines} - {*NAMES}:
        parser.error(f"unknown case or engine: {', '.join(unknown)}")
    (run_shards if args.what == "shards" else run)(args)


if __name__ == "__main__":
    main()
