"""A node for scripts that start and kill it themselves, with views of its data folder that also work after a kill."""

import contextlib
import json
import os
import pathlib
import re
import subprocess
import time

import requests
from kafka.record.memory_records import MemoryRecords

PATIENCE_SECONDS = 180
RAISED = "all nodes are upgraded"
CHANGELOG = "__millstream_state_stream_"


def until(what, probe, pause=0.2):
    """Returns the first true result of `probe`."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not (found := probe()):
        assert time.monotonic() < deadline, f"timeout: {what() if callable(what) else what}"
        time.sleep(pause)
    return found


def report(**fields):
    print(json.dumps(fields), flush=True)


class Node:
    def __init__(self, folder, addresses, settings, runner=()):
        self.folder = pathlib.Path(folder)
        self.data = self.folder / "data"
        self.kafka, self.http, self.postgres, self.cluster = addresses
        self.settings = settings
        self.runner = runner
        self.process = None
        self.binary = None
        self.log_start = 0

    def start(self, binary):
        """Returns before the node listens."""
        self.binary = binary
        options = ["--data-dir", self.data, "--kafka", self.kafka, "--http", self.http, "--postgres", self.postgres]
        options += [word for setting in self.settings for word in ["--set", setting]]
        variables = {**os.environ, "MILLSTREAM_TEST_CLUSTER_ADDRESS": self.cluster}
        self.folder.mkdir(exist_ok=True)
        with open(self.folder / "node.log", "ab") as log:
            self.log_start = log.tell()
            command = [*self.runner, binary, "serve", *options]
            self.process = subprocess.Popen(command, env=variables, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=log)

    def until(self, what, probe, pause=0.2):
        """Like `until`, for a node that must keep running."""

        def checked():
            assert self.process.poll() is None, f"the node has ended before {what}:\n{self.log()}"
            return probe()

        return until(lambda: f"{what}:\n{self.log()}", checked, pause)

    def is_ready(self):
        try:
            return requests.get(f"http://{self.http}/readyz", timeout=10).ok
        except requests.RequestException:
            return False

    def stop(self):
        self.process.terminate()
        assert self.process.wait(PATIENCE_SECONDS) == 0, self.log()

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()

    def log(self):
        """Returns the log since the last start."""
        with open(self.folder / "node.log", "rb") as log:
            log.seek(self.log_start)
            return log.read().decode(errors="replace")

    def attempt(self, *words):
        """Runs a command of the node's binary, as the first user in its settings if it has one."""
        variables = {**os.environ, "MILLSTREAM_HTTP": self.http}
        for login in filter(None, (re.match("sasl.users=([^:]+):([^,]+)", setting) for setting in self.settings)):
            variables["MILLSTREAM_USER"], variables["MILLSTREAM_PASSWORD"] = login.groups()
        return subprocess.run([self.binary, *words], env=variables, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)

    def run(self, line, *more):
        done = self.attempt(*line.split(), *more)
        assert done.returncode == 0, f"{line} {more}: {done.stdout}{done.stderr}"
        return done.stdout

    def rows(self, query):
        return [json.loads(line) for line in self.run("sql -o json -c", query).splitlines()]

    def metadata(self):
        content = b""
        for path in sorted(self.data.glob("metadata/*.log")):
            # A start removes a new file whose header a kill has torn.
            with contextlib.suppress(FileNotFoundError):
                content += path.read_bytes()
        return content

    def level(self):
        """Returns the last feature level in the metadata log, or 0 if only a snapshot has one."""
        levels = re.findall(rb'"cluster\.1":\{[^}]*"feature_level":(\d+)', self.metadata())
        return int(levels[-1]) if levels else 0

    def changelogs(self):
        """Returns the folders of the changelogs of streams and views, by name."""
        return {path.name.removeprefix(CHANGELOG).removesuffix("-0"): path for path in self.data.glob(f"{CHANGELOG}*-0")}

    def changelog_ids(self):
        """A view that is computed again gets a new changelog, which has another topic id."""
        return {name: (path / "partition.metadata").read_text().split()[-1] for name, path in self.changelogs().items()}


def layouts(changelog):
    """Returns the outcome of each transaction that has written a layout: `committed`, `aborted` or `open`."""
    outcomes = []
    for segment in sorted(changelog.glob("*.log")):
        batches = MemoryRecords(whole_batches(segment.read_bytes()))
        while batch := batches.next_batch():
            for record in batch:
                if batch.is_control_batch and outcomes[-1:] == ["open"]:
                    outcomes[-1] = "committed" if record.commit else "aborted"
                elif record.key == b"l":
                    outcomes.append("open")
    return outcomes


def whole_batches(segment):
    """Cuts off the preallocated end of a segment, and a batch that is not complete."""
    end = 0
    while (length := int.from_bytes(segment[end + 8 : end + 12])) and end + 12 + length <= len(segment):
        end += 12 + length
    return segment[:end]
