"""A node in a memory cgroup of its own, which is below the caller's. No option tells the node its size."""
import contextlib
import json
import os
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request

MIB = 1 << 20
TIMEOUT_SECONDS = 300


class Refused(AssertionError):
    """The node has answered with an error."""


def eventually(what, probe):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not probe():
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(0.1)


class Cgroup:
    def __init__(self, name, mib):
        own = re.search(r"^\d+:memory:(.*)$", pathlib.Path("/proc/self/cgroup").read_text(), re.M)
        if not own:
            sys.exit("The lab needs the memory controller in version 1 of cgroups, and /proc/self/cgroup has none.")
        self.folder = pathlib.Path(f"/sys/fs/cgroup/memory{own[1]}/{name}")
        try:
            self.folder.mkdir()
        except OSError as error:
            sys.exit(f"The lab needs root and writable cgroups: {error}.")
        # The second file exists if the kernel counts swap.
        for file in ("memory.limit_in_bytes", "memory.memsw.limit_in_bytes"):
            if (self.folder / file).exists():
                (self.folder / file).write_text(str(mib * MIB))

    def runner(self):
        """Returns the start of a command line that runs its rest in the cgroup."""
        return ["sh", "-c", 'echo $$ >"$0" && exec "$@"', self.folder / "cgroup.procs"]

    def count(self, file, name):
        return int(re.search(rf"^{name} (\d+)$", (self.folder / file).read_text(), re.M)[1])

    def kill(self):
        def is_empty():
            pids = (self.folder / "cgroup.procs").read_text().split()
            for pid in pids:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(int(pid), signal.SIGKILL)
            return not pids

        eventually("the cgroup is empty", is_empty)

    def remove(self):
        def is_removed():
            # It stays busy until the last thread has ended.
            with contextlib.suppress(OSError):
                self.folder.rmdir()
            return not self.folder.exists()

        self.kill()
        eventually("the cgroup is removed", is_removed)


class Node:
    def __init__(self, binary, folder, cgroup, settings):
        self.binary = binary
        self.cgroup = cgroup
        command = [binary, "serve", "--data-dir", folder, "--http", "127.0.0.1:0", "--kafka", "127.0.0.1:0", "--postgres", "127.0.0.1:0",
                   *(f"--set={one}" for one in ("cluster.listener=127.0.0.1:0", *settings))]
        with open(f"{folder}.log", "w") as log:
            self.process = subprocess.Popen(cgroup.runner() + command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=log, text=True)
        self.addresses = {}
        while "http" not in self.addresses:
            name, _, address = self.process.stdout.readline().strip().partition(" ")
            assert address, f"the node has not started; see {folder}.log"
            self.addresses[name] = address

    def run(self, line):
        done = subprocess.run([self.binary, *line.split(), "--http", self.addresses["http"]], capture_output=True, text=True)
        assert done.returncode == 0, f"`{line}` has failed: {done.stdout}{done.stderr}"
        return done.stdout

    def call(self, path, body=None, method=None):
        is_raw = body is None or isinstance(body, bytes)
        headers = {"content-type": "application/wasm" if is_raw else "application/json"}
        request = urllib.request.Request(f"http://{self.addresses['http']}{path}", body if is_raw else json.dumps(body).encode(), headers, method=method)
        try:
            with urllib.request.urlopen(request, timeout=TIMEOUT_SECONDS) as answer:
                return answer.read().decode()
        except urllib.error.HTTPError as error:
            raise Refused(f"{path} {body!r:.200}: {error.read().decode()}") from None

    def sql(self, query):
        return [json.loads(line) for line in self.call("/v1/sql", {"query": query}).splitlines()]

    def upload(self, component):
        return json.loads(self.call("/v1/components", component, "PUT"))["hash"]

    def wait(self):
        self.run(f"wait --timeout {TIMEOUT_SECONDS}")

    def metric(self, name):
        """Returns the sum of all series."""
        return sum(map(float, re.findall(rf"^{name}\b.* (\S+)$", self.call("/metrics"), re.M)))


@contextlib.contextmanager
def cluster(binary, mib, size=1):
    """Yields the nodes, in the order of their ids. Fails if the kernel has killed a process. A failure keeps the logs."""
    folder = pathlib.Path(tempfile.mkdtemp(prefix="millstream-lab-"))
    nodes = []

    def check_kills():
        kills = [node.cgroup.count("memory.oom_control", "oom_kill") for node in nodes]
        assert not any(kills), f"the kernel has killed processes: {kills}"

    with contextlib.ExitStack() as stack:
        # A signal would otherwise end the program without removing its cgroups.
        signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
        stack.push(lambda failure, *_: print(f"The logs are in {folder}.", file=sys.stderr) if failure else shutil.rmtree(folder))
        stack.callback(shutil.rmtree, folder / "bucket", ignore_errors=True)
        (folder / "bucket").mkdir()
        for number in range(1, size + 1):
            stack.callback(shutil.rmtree, folder / str(number), ignore_errors=True)
            cgroup = Cgroup(f"{folder.name}-{number}", mib)
            stack.callback(cgroup.remove)
            joined = [f"cluster.join={first.addresses['cluster']}" for first in nodes[:1]]
            nodes.append(Node(binary, folder / str(number), cgroup, [f"tier.url=file://{folder}/bucket", *joined]))
        stack.callback(check_kills)
        nodes[0].run(f"cluster status --wait {size}")
        yield nodes
