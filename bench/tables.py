"""Builds the tables of README.md from the reports that broker.py saves."""
import json
import re
import statistics

BEGIN, END = "<!-- broker.py: begin -->", "<!-- broker.py: end -->"
# For each row of measure.py: the compared metric, its unit, and its decimal places.
CPU, REQUEST = ("broker_cpu_s_per_gib", "CPU s/GiB", 2), ("broker_cpu_us_per_request", "CPU us/request", 1)
LATENCIES = (("p50_ms", "p50 ms", 3), ("p99_ms", "p99 ms", 3), ("p999_ms", "p99.9 ms", 3), ("broker_cpu_percent", "CPU % of a core", 2))
TO_CONSUMER = (("e2e_p50_ms", "p50 ms to the consumer", 3), ("e2e_p99_ms", "p99 ms to the consumer", 3), ("e2e_p999_ms", "p99.9 ms to the consumer", 3))
IDLE = (("broker_cpu_percent", "CPU % of a core", 3), ("rss_mib", "resident MiB", 0))
METRICS = ((r"produce|consume", (CPU,)), (r"one record", (REQUEST,)), (r"probe", (*LATENCIES, *TO_CONSUMER)), (r"rate|e2e", LATENCIES), (r"idle", IDLE))


def metrics_of(name):
    return next((metrics for pattern, metrics in METRICS if re.search(pattern, name)), ())


def median(samples, key):
    values = [sample[key] for sample in samples if key in sample]
    return statistics.median(values) if values else None


def samples_of(report):
    return {row["name"]: row["samples"] for row in report["rows"]}


def rows(kafka, ours, null):
    """Rows of (name, unit, Kafka's value, Millstream's value, the null server's value or 0, digits)."""
    other, nothing = samples_of(ours), samples_of(null)
    for row in kafka["rows"]:
        for key, unit, digits in metrics_of(row["name"]):
            a, b = median(row["samples"], key), median(other.get(row["name"], []), key)
            n = median(nothing.get(row["name"], []), key) if " ms" in unit else None
            if a is not None and b is not None:
                yield row["name"], unit, a, b, n or 0.0, digits
    peaks = [max(median(row["samples"], "peak_rss_mib") or 0 for row in report["rows"]) for report in (kafka, ours)]
    yield "peak over all rows", "resident MiB", *peaks, 0.0, 0


def flushing_rows(kafka, flushing):
    """Rows of (name, Kafka's p99 without a flush, Millstream's p99 with a flush before each response)."""
    other = samples_of(flushing)
    for row in kafka["rows"]:
        if row["name"] in other:
            yield row["name"], median(row["samples"], "p99_ms"), median(other[row["name"]], "p99_ms")


def least_rows(kafka, ours, writing):
    """Rows of (name, unit, cost of the writing null server, Millstream's cost, its kernel share, digits)."""
    other, least = samples_of(ours), samples_of(writing)
    for row in kafka["rows"]:
        if row["name"] in least and re.match("produce|one record", row["name"]):
            for key, unit, digits in metrics_of(row["name"]):
                n, b = (median(samples[row["name"]], key) for samples in (least, other))
                yield row["name"], unit, n, b, b * ours["kernel"][row["name"]], digits


def throughput(kafka, ours):
    other = samples_of(ours)
    for row in kafka["rows"]:
        for key, unit in (("mib_per_s", "MiB/s"),):
            a, b = median(row["samples"], key), median(other.get(row["name"], []), key)
            if a and b and not row["name"].startswith("rate"):
                yield row["name"], unit, a, b


LIFE = (("start to first acknowledged record, s", lambda found: found["start"]["first_ack_s"], 2),
        (" 2,000 partitions: a record on each after creation, s", lambda found: found["created"]["all_acked_s"], 2),
        (" ... after a restart, s", lambda found: found["restart"]["all_acked_s"], 2),
        (" ... after kill -9, s", lambda found: found["killed"]["all_acked_s"], 2),
        ("stop in order with 2,000 partitions, s", lambda found: found["stop_s"], 2),
        ("idle, fresh: CPU % of a core", lambda found: found["idle"]["cpu_percent"], 2),
        ("idle, fresh: resident MiB", lambda found: found["idle"]["rss_mib"], 0),
        ("idle, 2,000 partitions: CPU % of a core", lambda found: found["idle_many"]["cpu_percent"], 2),
        ("idle, 2,000 partitions: resident MiB", lambda found: found["idle_many"]["rss_mib"], 0))


def ratio(a, b):
    return f"{b / a:.3f}" if a else ""


def beyond(a, b, n):
    """Returns the ratio of Millstream's latency `b` to Kafka's `a`, after subtracting the null server's `n` from both. Returns None if noise hides
    the difference: the null server was slower than Millstream, or no faster than Kafka."""
    return (b - n) / (a - n) if n <= b and n < a else None


def text(folder):
    load = lambda name: json.loads((folder / name).read_text())
    kafka, ours = load("kafka.json"), load("millstream.json")
    null, flushing, writing = (load(name) if (folder / name).exists() else {"rows": []}
                               for name in ("null.json", "millstream-flushing.json", "writing.json"))
    machine = ours["machine"]
    lines = [f"Taken {ours['date']} on {machine['cores']} cores of {machine['cpu']}, {machine['memory_gib']} GiB, Linux {machine['kernel']}.", "",
             "| row | unit | Apache Kafka | Millstream | ratio |", "|---|---|---:|---:|---:|"]
    worse = []
    for name, unit, a, b, n, digits in rows(kafka, ours, null):
        share = beyond(a, b, n) if n else None
        unit += f" (the null server's: {n:.{digits}f})" if n else ""
        how = f"{share:.3f}" if share is not None else ratio(a, b)
        lines.append(f"| {name} | {unit} | {a:,.{digits}f} | {b:,.{digits}f} | {how} |")
        if b > a:
            worse.append(f"{name} ({unit}: {b:,.{digits}f} against {a:,.{digits}f})")
    synced = [f"| {name} | {a:.2f} | {b:.2f} | {ratio(a, b)} |" for name, a, b in flushing_rows(kafka, flushing)]
    if synced:
        lines += ["", "| p99 ms, Millstream with `flush.messages=1` | Apache Kafka without a flush | Millstream | ratio |",
                  "|---|---:|---:|---:|", *synced]
    least = [f"| {name} | {unit} | {n:.{digits}f} | {b:.{digits}f} | {kernel:.{digits}f} |"
             for name, unit, n, b, kernel, digits in least_rows(kafka, ours, writing)]
    if least:
        lines += ["", "| the least that a broker can cost | unit | a server that only receives, writes and answers | Millstream | of it in the kernel |",
                  "|---|---|---:|---:|---:|", *least]
    lines += ["", "| throughput, client and broker sharing the cores | Apache Kafka MiB/s | Millstream MiB/s | ratio |", "|---|---:|---:|---:|"]
    lines += [f"| {name} | {a:,.1f} | {b:,.1f} | {ratio(a, b)} |" for name, _, a, b in throughput(kafka, ours)]
    lives = [folder / f"{side}-lifecycle.json" for side in ("kafka", "millstream")]
    if all(path.exists() for path in lives):
        theirs, mine = (json.loads(path.read_text()) for path in lives)
        lines += ["", "| start, memory, many partitions | Apache Kafka | Millstream | ratio |", "|---|---:|---:|---:|"]
        for name, value, digits in LIFE:
            a, b = value(theirs), value(mine)
            lines.append(f"| {name.strip()} | {a:,.{digits}f} | {b:,.{digits}f} | {ratio(a, b)} |")
            if b > a:
                worse.append(f"{name.strip()} ({b:,.{digits}f} against {a:,.{digits}f})")
    floors = folder / "floors.json"
    if floors.exists():
        found = json.loads(floors.read_text())
        lines += ["", "The machine itself in this run, CPU s/GiB: " + ", ".join(f"{name} {value:.2f}" for name, value in found.items()) + "."]
    lines += ["", "Worse than Kafka: " + ("; ".join(worse) if worse else "no row") + "."]
    return "\n".join(lines)
