#!/usr/bin/env python3
"""Writes the figures of results/*.json into the marked parts of the documents, and draws chart.svg.

    report.py            write
    report.py --check    fail if a document differs from the files
"""
import argparse
import collections
import html
import json
import math
import re
import statistics
import sys

import results
from results import HERE, cost, cost_text, head, line, number

# A figure of the summary. Without a row it is the geometric mean of the table's rows. Those with an area are also in the project's README.
Figure = collections.namedtuple("Figure", "label peer script table row area", defaults=(None, None))
FIGURES = (
    Figure("produce 1 KiB, acks=all", "Apache Kafka", "broker", "Produce", "produce 1 KiB, acks=all, default batches", "Broker"),
    Figure("consume 1 KiB", "Apache Kafka", "broker", "Broker", "consume 1 KiB, default batches"),
    Figure("start to the first record", "Apache Kafka", "broker", "Start and many partitions", "start to the first acknowledged record"),
    Figure("memory of an idle new node", "Apache Kafka", "broker", "Start and many partitions", "memory, idle and new"),
    Figure("failover after kill -9", "Apache Kafka", "cluster", "Failover", "until all partitions acknowledge again"),
    Figure("keyed count in Rust", "Kafka Streams", "functions", "Count by key and minute, exactly-once", "Rust"),
    Figure("keyed count in JavaScript", "Kafka Streams", "functions", "Count by key and minute, exactly-once", "JavaScript"),
    Figure("JSON filter in Rust", "Kafka Streams", "functions", "JSON filter, exactly-once", "Rust"),
    Figure("JSON filter in JavaScript", "Kafka Streams", "functions", "JSON filter, exactly-once", "JavaScript", "Functions"),
    Figure("PostgreSQL changes", "Debezium, Connect and Kafka", "databases", "PostgreSQL", "changes", "Connectors"),
    Figure("Nexmark as views", "Flink SQL", "nexmark", "Nexmark", None, "SQL"),
    Figure("Nexmark with much state", "Flink SQL", "nexmark", "Nexmark with much state"),
    Figure("TPC-H on Iceberg tables", "DuckDB", "lake", "TPC-H on tables"),
    Figure("search for a text in a topic", "DuckDB", "sql", "Searches in the log", "a text, with a schema"),
    Figure("lookup by key in a view", "PostgreSQL", "sql", "Queries by key", "view, one key"),
    Figure("lookups from 32 clients", "PostgreSQL", "sql", "Queries by key", "view, one key, 32 clients"),
    Figure("replay from a bucket", "a download with 32 GETs at once", "cold", "Replay from the bucket", "one partition", "Tiered storage"),
    Figure("queue, single messages", "ElasticMQ", "queues", "Queues", "CPU, 1 per request"),
    Figure("queue, ten per request", "ElasticMQ", "queues", "Queues", "CPU, 10 per request"),
    Figure("link, p99 of the lag", "MirrorMaker 2", "link", "The link", "1,000 records a second: lag, p99"),
)
# Scripts with a page of their own.
PAGES = ("functions", "databases")
LOSSES_NAMED = 3
# The profile of releases, and its name until 0.2.
OPTIMIZED = ("release", "dist")
# The chart has its own background, for dark pages.
PAPER, INK, WIN, LOSS = "#fafbfc", "#30363d", "#0b7a62", "#c2410c"


def measured(files):
    """Yields the figure, its row and its run, for the figures that have a result."""
    for figure in FIGURES:
        table = files.get(figure.script, {}).get(figure.table, {"rows": []})
        rows = [row for row in table["rows"] if figure.row in (None, row["name"])]
        if not rows:
            continue
        if len(rows) > 1:
            figure = figure._replace(label=f"{figure.label}, geometric mean of {len(rows)}")
        means = {side: statistics.geometric_mean(row[side] for row in rows) for side in ("theirs", "ours")}
        yield figure, {"unit": rows[0]["unit"], "costs": figure.row and rows[0].get("costs"), **means}, table["run"]


def origin(run):
    """Names the binary and the date."""
    binary = run["binary"]
    return f"`{binary['profile']}` binary of commit {binary['commit']}, {run['date']}"


def front_page(found):
    lines, areas = [head(["", "peer", "unit", "peer's", "ours", "cost"])], {}
    for figure, row, run in found:
        if figure.area:
            lines.append(line([f"**{figure.area}**: {figure.label}", figure.peer, row["unit"], number(row["theirs"]), number(row["ours"]), marked_cost(row)]))
            if run["binary"]["profile"] not in OPTIMIZED or run["binary"]["commit"] == "unknown":
                sys.exit(f"report.py: README's figure for {figure.area} is from the {origin(run)}: measure a release build of a known commit")
            areas.setdefault(f"{run['date']}, commit {run['binary']['commit']}", []).append(figure.area)
    *others, most = sorted(areas, key=lambda text: len(areas[text]))
    exceptions = (f"{', '.join(areas[text])}: {text}." for text in others)
    return "\n".join([*lines, "", *exceptions, f"{'Others' if others else 'All'}: {most}."])


def is_loss(row):
    return row["ours"] < row["theirs"] if results.is_rate(row["unit"]) else row["ours"] > row["theirs"]


def marked_cost(row):
    return f"**{cost_text(row)}, a loss**" if is_loss(row) else cost_text(row)


def listed(files, is_wanted, describe):
    """Yields a line for each comparison with such rows, and names the most costly ones."""
    for script, tables in files.items():
        for title, table in tables.items():
            rows = sorted(filter(is_wanted, table["rows"] if table.get("is_comparison") else []), key=lambda row: -(cost(row) or math.inf))
            if rows:
                link = f"{script + '.md' if script in PAGES else ''}#{re.sub(r'[^a-z0-9 -]', '', title.lower()).replace(' ', '-')}"
                named = "; ".join(map(describe, rows[:LOSSES_NAMED])) + ("; and more" if rows[LOSSES_NAMED:] else "")
                yield f"- [{title}]({link}), {len(rows)} of {len(table['rows'])} rows: {named}."


def summary(files, found):
    lines = [head(["", "peer", "unit", "peer's", "ours", "cost", "measured with"])]
    for figure, row, run in found:
        lines.append(line([figure.label, figure.peer, row["unit"], number(row["theirs"]), number(row["ours"]), marked_cost(row), origin(run)]))
    losses = listed(files, is_loss, lambda row: f"{row['name']} ({number(row['ours'])} against {number(row['theirs'])} {row['unit']})")
    lines += ["", "**Losses** in all tables, each with its worst rows:", "", *(list(losses) or ["- None."])]
    if unsteady := list(listed(files, lambda row: not results.is_steady(row), lambda row: row["name"])):
        lines += ["", f"**The peer's last two passes differ** by more than {100 * (results.STEADY - 1):.0f} %, so a longer run may favor it:", "", *unsteady]
    return "\n".join(lines)


def tables_of(files, scripts):
    parts = []
    for script in scripts:
        for title, table in files.get(script, {}).items():
            run = table["run"]
            rows = map(results.compared, table["rows"]) if table.get("is_comparison") else table["rows"]
            caption = f"`{run['command']}`\n\n{run['binary']['version']}, {origin(run)}.\n{run['machine']}; load average {run['load_average']} at the end."
            parts += [f"### {title}", caption, "\n".join([head(table["columns"]), *map(line, rows)])]
    return "\n\n".join(parts)


def chart(found):
    """Draws a bar for each figure, from 1 to its cost on a logarithmic axis."""
    left, right, top, step = 430, 830, 56, 24
    costs = [cost(row) for _, row, _ in found]
    # The margins leave room for the numbers.
    low, high = math.log10(min(*costs, 0.1) / 3), math.log10(max(*costs, 2) * 3)
    x = lambda ratio: round(left + (right - left) * (math.log10(ratio) - low) / (high - low), 1)
    text = lambda at, y, anchor, words, fill=INK: f'<text x="{at:.1f}" y="{y}" text-anchor="{anchor}" fill="{fill}">{html.escape(words)}</text>'
    bottom = top + step * len(found)
    parts = [f'<rect width="100%" height="100%" rx="6" fill="{PAPER}"/>',
             text(10, 20, "start", "Millstream's cost as a multiple of the peer's, logarithmic"),
             text(x(1) - 8, top - 10, "end", "Millstream needs less", WIN), text(x(1) + 8, top - 10, "start", "more", LOSS)]
    for power in range(math.ceil(low), math.floor(high) + 1):
        at = x(10**power)
        parts += [f'<path d="M{at} {top}V{bottom}" stroke="{INK}" opacity="{0.25 if power else 1}"/>', text(at, bottom + 18, "middle", f"{10**power:g}")]
    for index, ((figure, _, _), ratio) in enumerate(zip(found, costs)):
        y, colour = top + step * index, LOSS if ratio > 1 else WIN
        parts += [text(10, y + 17, "start", f"{figure.label} / {figure.peer}"),
                  f'<path d="M{x(1)} {y + 12}H{x(ratio)}" stroke="{colour}" stroke-width="14"/>',
                  text(x(ratio) + (6 if ratio > 1 else -6), y + 17, "start" if ratio > 1 else "end", number(ratio), colour)]
    size = f'width="{right + 10}" height="{bottom + 30}" viewBox="0 0 {right + 10} {bottom + 30}"'
    return "\n".join([f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="14">', *parts, "</svg>", ""])


def filled(path, **parts):
    text = path.read_text()
    for name, content in parts.items():
        text, count = re.subn(f"(?s)(?<=<!-- {name} -->\n).*(?=<!-- end of {name} -->)", lambda _: f"\n{content}\n\n", text)
        if count != 1:
            sys.exit(f"report.py: {path} lacks the lines <!-- {name} --> and <!-- end of {name} -->")
    return path, text


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--check", action="store_true")
    is_check = parser.parse_args().check
    files = {path.stem: json.loads(path.read_text()) for path in sorted(results.FOLDER.glob("*.json"))}
    found = list(measured(files))
    if missing := {figure.area for figure in FIGURES} - {None, *(figure.area for figure, _, _ in found)}:
        sys.exit(f"report.py: README's figure for {', '.join(sorted(missing))} has no result: run its script, or restore its file in {results.FOLDER}")
    documents = [filled(HERE.parent / "README.md", figures=front_page(found)),
                 filled(HERE / "README.md", summary=summary(files, found), tables=tables_of(files, [name for name in files if name not in PAGES])),
                 *(filled(HERE / f"{name}.md", tables=tables_of(files, [name])) for name in PAGES),
                 (HERE / "chart.svg", chart(found))]
    for path, text in documents:
        if not is_check:
            path.write_text(text)
        elif path.read_text() != text:
            sys.exit(f"report.py: {path} differs from the files in {results.FOLDER}: run bench/report.py")


if __name__ == "__main__":
    main()
