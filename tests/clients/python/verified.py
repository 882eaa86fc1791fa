"""`millstream verify --load 100`, with which the tests of copies end."""

import json
import subprocess


def verify(binary, http, *args):
    """Returns the exit code and the reports."""
    command = [binary, "verify", "--load", "100", "-o", "json", "--http", http, *args]
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True)
    return done.returncode, [json.loads(line) for line in done.stdout.splitlines()]


def verify_equal(binary, http, *names):
    """Requires that every part of these objects is equal."""
    code, reports = verify(binary, http, *names)
    assert code == 0 and reports and all(one["outcome"] == "equal" for one in reports), (names, code, reports)
