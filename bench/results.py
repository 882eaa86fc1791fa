"""Prints the figures of a benchmark and keeps them in results/SCRIPT.json, from which report.py writes the documents.

A file has a table for each title. A run replaces a whole table, so its rows always come from one binary, which the table names.
The file is written after each row.

Environment: BENCH_COMMIT and BENCH_PROFILE describe a binary outside of this clone's `target`. The commit is otherwise HEAD,
so also set BENCH_COMMIT if commits have followed the build. BENCH_RESULTS is another folder for the files, for trials.
"""
import datetime
import json
import os
import pathlib
import platform
import re
import shlex
import shutil
import statistics
import subprocess
import sys

HERE = pathlib.Path(__file__).resolve().parent
FOLDER = pathlib.Path(os.environ.get("BENCH_RESULTS", HERE / "results"))
# The last two passes of a warm JVM differ by at most this factor.
STEADY = 1.15


class Table:
    """Figures without a peer. The header and the rows are lines of a Markdown table."""

    def __init__(self, title, header, peer=None):
        self.title = title
        self.content = {"run": describe_run(peer), "columns": cells(header), "rows": []}
        print(f"\n{title}\n\n{head(self.content['columns'])}", flush=True)

    def add(self, text):
        print(text, flush=True)
        self.save(cells(text))

    def save(self, row):
        self.content["rows"].append(row)
        self.content["run"]["load_average"] = round(os.getloadavg()[0], 1)
        path = FOLDER / f"{pathlib.Path(sys.argv[0]).stem}.json"
        tables = json.loads(path.read_text()) if path.exists() else {}
        FOLDER.mkdir(parents=True, exist_ok=True)
        scratch = path.with_suffix(".new")
        scratch.write_text(json.dumps(tables | {self.title: self.content}, indent=1) + "\n")
        scratch.replace(path)


class Comparison(Table):
    """Figures of Millstream and a peer. report.py looks for losses in all of them. `beside` names more columns, which `add` takes by that keyword."""

    def __init__(self, title, peer, beside=()):
        super().__init__(title, line(["row", "unit", peer, "Millstream", "cost", *beside, "remarks"]), peer)
        self.content["is_comparison"] = True

    def add(self, name, unit, theirs, ours, passes=(), remark="", **more):
        """Adds a row. `passes` are the peer's figures over time, which show whether its JVM was warm."""
        short = lambda value: float(f"{value:.5g}")
        row = {"name": name, "unit": unit, "theirs": short(theirs), "ours": short(ours), "passes": list(map(short, passes)), "remark": remark, **more}
        print(line(compared(row)), flush=True)
        self.save(row)

    def add_best(self, name, unit, passes, ours, remark=""):
        """Adds a row with the peer's best pass."""
        self.add(name, unit, (max if is_rate(unit) else min)(passes), ours, passes, remark)

    def add_runs(self, name, unit, runs):
        """Adds the run with the median cost, and the costs of all. A run is a pair of the peer's passes and ours."""
        rows = [{"unit": unit, "theirs": statistics.median(theirs), "ours": statistics.median(ours), "passes": theirs} for theirs, ours in runs]
        remark = "runs: " + ", ".join(f"{number(row['ours'])} against {number(row['theirs'])}" for row in rows)
        self.add(name, **sorted(rows, key=cost)[len(rows) // 2], remark=remark, costs=[round(cost(row), 5) for row in rows])


def is_rate(unit):
    """Returns whether more is better."""
    return unit.endswith(("per second", "per CPU second"))


def cost(row):
    """Returns Millstream's cost as a multiple of the peer's, or None if a figure is below the resolution of its clock."""
    if not row["theirs"] or not row["ours"]:
        return None
    return row["theirs"] / row["ours"] if is_rate(row["unit"]) else row["ours"] / row["theirs"]


def number(value):
    if value >= 100 or value == 0:
        return f"{value:,.0f}"
    return f"{value:.1f}" if value >= 10 else f"{value:.2f}" if value >= 0.1 else f"{value:.3f}"


def cost_text(row):
    """Returns the cost, with its range if the row has several runs."""
    spread = f" ({number(min(costs))} to {number(max(costs))})" if (costs := row.get("costs")) else ""
    return number(cost(row)) + spread if cost(row) else ""


def is_steady(row):
    last = row["passes"][-2:]
    return not last or max(last) <= STEADY * min(last)


def compared(row):
    """Returns the cells of a comparison's row."""
    passes = f"peer's passes: {' / '.join(map(number, row['passes']))}" if len(row["passes"]) > 1 else ""
    remarks = [row["remark"], passes, "" if is_steady(row) else "not steady"]
    return [row["name"], row["unit"], number(row["theirs"]), number(row["ours"]), cost_text(row), *row.get("beside", ()), "; ".join(filter(None, remarks))]


def cells(text):
    return [cell.strip() for cell in text.strip()[1:-1].split("|")]


def line(row):
    return f"| {' | '.join(row)} |"


def head(columns):
    return f"{line(columns)}\n{'|---' * len(columns)}|"


def version(peer):
    """Returns the version that the pom.xml of a folder in peers/ installs."""
    return re.search(r"version>(\d+\.\d+\.\d+)<", (HERE / "peers" / peer / "pom.xml").read_text().partition("</modelVersion>")[2])[1]


def output(*command):
    return subprocess.run(command, cwd=HERE, stdout=subprocess.PIPE, text=True, check=True).stdout.strip()


def describe_binary():
    if not os.environ.get("MILLSTREAM_BINARY"):
        return {"version": "no binary", "commit": "unknown", "profile": "unknown"}
    path = pathlib.Path(os.environ["MILLSTREAM_BINARY"]).resolve()
    is_here = path.is_relative_to((HERE.parent / "target").resolve())
    return {"version": output(path, "version"),
            "commit": os.environ.get("BENCH_COMMIT") or (output("git", "rev-parse", "--short=8", "HEAD") if is_here else "unknown"),
            "profile": os.environ.get("BENCH_PROFILE") or (path.parent.name if is_here else "unknown")}


def describe_run(peer):
    cpu = re.search(r"model name\s*: (.*)", pathlib.Path("/proc/cpuinfo").read_text())
    gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    machine = f"{os.cpu_count()} cores of {cpu[1] if cpu else platform.machine()}, {gib:.0f} GiB, Linux {platform.release()}"
    if shutil.which("java"):
        machine += f", Java {output('java', '--version').split()[1]}"
    return {"date": datetime.date.today().isoformat(), "machine": machine, "binary": describe_binary(), "peer": peer,
            "command": shlex.join([f"bench/{pathlib.Path(sys.argv[0]).name}", *sys.argv[1:]])}
