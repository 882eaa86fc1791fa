"""The node of a script whose last arguments are the binary, the node's HTTP address and its Kafka address."""
import json
import subprocess
import sys
import time

BINARY, HTTP, KAFKA = sys.argv[-3:]
URL = f"http://{HTTP}"


def run(line, *more, stdin="", http=HTTP):
    """Runs a command that must succeed. `more` has the arguments with spaces."""
    done = subprocess.run([BINARY, *line.split(), *more, "--http", http], input=stdin, capture_output=True, text=True)
    assert done.returncode == 0, f"{line} {more}: {done.stdout}{done.stderr}"
    return done.stdout


def parsed(text):
    return [json.loads(line) for line in text.splitlines()]


def sql(query, **options):
    return parsed(run("sql -o json -c", query, **options))


def equal(found, expected):
    assert found == expected, f"{found!r:.2000}, expected {expected!r:.2000}"


def eventually(probe):
    deadline = time.monotonic() + 120
    while not (found := probe()):
        assert time.monotonic() < deadline, "the condition was not met in time"
        time.sleep(0.1)
    return found
