"""The node of one seed, and the server that receives its webhooks."""
import collections
import http.server
import json
import os
import subprocess
import threading
import time
import urllib.error
import urllib.request

TIMEOUT_SECONDS = 120
SETTINGS = ["cluster.listener=127.0.0.1:0", "postgres.listener=127.0.0.1:0", "offsets.topic.num.partitions=1",
            "transaction.state.log.num.partitions=1", "task.commit.interval.ms=20", "log.retention.hours=-1", "log.cleaner.backoff.ms=200"]


class Node:
    def __init__(self, binary, folder, password, log):
        self.binary = binary
        self.folder = folder
        self.log = log
        self.variables = {"MILLSTREAM_SECRET_DB": password, "MILLSTREAM_CLOCK_OFFSET_FILE": str(folder / "clock")}
        self.seconds_ahead = 0
        self.advance_clock(0)
        self.start()

    def start(self):
        command = [self.binary, "serve", "--data-dir", self.folder / "data", "--http", "127.0.0.1:0", "--kafka", "127.0.0.1:0"]
        with open(self.folder / "node.log", "a") as errors:
            self.process = subprocess.Popen(command + [f"--set={one}" for one in SETTINGS], env=os.environ | self.variables,
                                            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=errors, text=True)
        self.kafka = next((line.split()[1] for line in self.process.stdout if line.startswith("kafka ")), None)
        self.http = next((line.split()[1] for line in self.process.stdout if line.startswith("http ")), None)
        assert self.http, "the node has not started; see node.log"

    def kill(self):
        self.process.kill()
        self.process.wait()

    def advance_clock(self, seconds):
        self.seconds_ahead += seconds
        (self.folder / "next-clock").write_text(str(self.seconds_ahead * 1000))
        (self.folder / "next-clock").replace(self.folder / "clock")

    def spawn(self, line):
        self.log(f"$ millstream {line}")
        return subprocess.Popen([self.binary, *line.split(), "--http", self.http], cwd=self.folder / "project",
                                stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    def attempt(self, line):
        process = self.spawn(line)
        output, errors = process.communicate()
        self.log(output + errors)
        return subprocess.CompletedProcess(line, process.returncode, output, errors)

    def run(self, line):
        done = self.attempt(line)
        assert done.returncode == 0, f"`{line}` has failed: {done.stderr}"
        return done.stdout

    def request(self, path, body=None):
        """Returns the JSON lines of the answer."""
        request = urllib.request.Request(f"http://{self.http}/v1/{path}", body and json.dumps(body).encode(), {"content-type": "application/json"})
        try:
            with urllib.request.urlopen(request, timeout=TIMEOUT_SECONDS) as answer:
                return [json.loads(line) for line in answer]
        except urllib.error.HTTPError as error:
            raise AssertionError(f"{path} {body}: {error.read().decode()}") from None

    def sql(self, query):
        return self.request("sql", {"query": query})

    def records(self, topic):
        return self.request(f"topics/{topic}/records?decode=json")


class Receiver(http.server.ThreadingHTTPServer):
    request_queue_size = 128

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers["content-length"]))
            self.server.bodies[self.path[1:]].append(json.loads(body))
            self.send_response(204)
            self.end_headers()

        def log_message(self, *_):
            pass

    def __init__(self):
        super().__init__(("127.0.0.1", 0), self.Handler)
        self.bodies = collections.defaultdict(list)
        self.url = f"http://127.0.0.1:{self.server_port}"
        threading.Thread(target=self.serve_forever, args=[0.1], daemon=True).start()


def eventually(what, probe):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not probe():
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(0.1)
