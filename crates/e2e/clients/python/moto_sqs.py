"""Runs moto's own tests of SQS in server mode against a node.

moto_sqs.py HTTP FOLDER [PYTEST OPTION...]: FOLDER has `tests` of moto's source package. Prints the
number of tests that have passed. moto itself skips those that need its clock or its memory.
"""

import contextlib
import os
import re
import sys

import pytest
import requests

# Tests that do not run, by a pattern for `FILE::NAME`, with the reason.
EXCLUDED = {
    r"test_server.py": "they call moto's Flask application, not a server",
    r"test_sqs_(cloudformation|integration|authentication).py": "they need CloudFormation, Lambda or IAM",
    r"test_sqs_multiaccount.py|multiple_region": "a cluster is one account in one region",
    r"fifo": "FIFO queues are refused",
}

NODE = f"http://{sys.argv[1]}"
os.environ.update(TEST_SERVER_MODE="true", TEST_SERVER_MODE_ENDPOINT=NODE, MOTO_CALL_RESET_API="false", NO_PROXY="*")


def call(operation, **body):
    headers = {"content-type": "application/x-amz-json-1.0", "x-amz-target": f"AmazonSQS.{operation}"}
    answer = requests.post(NODE, json=body, headers=headers)
    assert answer.ok, answer.text
    return answer.json()


class Plugin:
    passed = 0

    def pytest_configure(self):
        import moto.core

        moto.core.DEFAULT_ACCOUNT_ID = "000000000000"

    def pytest_collection_modifyitems(self, items):
        for pattern in EXCLUDED:
            assert any(re.search(pattern, item.nodeid) for item in items), f"no test matches {pattern}"
        items[:] = [item for item in items if not re.search("|".join(EXCLUDED), item.nodeid)]

    def pytest_runtest_teardown(self):
        """Replaces the reset of moto's server."""
        for url in call("ListQueues").get("QueueUrls", []):
            call("DeleteQueue", QueueUrl=url)

    def pytest_runtest_logreport(self, report):
        self.passed += report.when == "call" and report.passed


plugin = Plugin()
os.chdir(sys.argv[2])
with contextlib.redirect_stdout(sys.stderr):
    status = pytest.main(["tests/test_sqs", "-q", "--tb=short", "-p", "no:cacheprovider", *sys.argv[3:]], [plugin])
print(plugin.passed)
sys.exit(status)
