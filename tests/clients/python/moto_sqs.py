"""Runs moto's own tests of SQS in server mode against a node.

moto_sqs.py HTTP FOLDER [PYTEST OPTION...]: FOLDER has `tests` of moto's source package. Prints the
number of tests that have passed. moto itself skips those that need its clock or its memory. Many
tests have timeouts of a second, which a busy machine may miss, so a failed test is repeated once.
"""

import contextlib
import os
import re
import sys

import pytest
import requests

EXCLUDED_FILES = {
    "test_server.py": "it calls moto's Flask application, not a server",
    "test_sqs_authentication.py": "it needs IAM",
    "test_sqs_cloudformation.py": "it needs CloudFormation",
    "test_sqs_integration.py": "it needs Lambda",
    "test_sqs_multiaccount.py": "a cluster is one account",
}
# Tests that do not run, by a pattern for their names, with the reason.
EXCLUDED = {
    "fifo": "FIFO queues are refused",
    "message_group_id|purge_queue_before_delete|system_attributes_contains": "they create a FIFO queue",
    "template_response_validation|delay_seconds_validation": "they create a FIFO queue",
    "different_attributes_fail": 'its second half sets FifoQueue to "tru", and only "false" is accepted',
    "delay_is_more_than_15_minutes": "it sends a MessageDeduplicationId, which SQS refuses in a standard queue too",
    "test_tags$": "it creates a FIFO queue; `given_attributes` of sqs_api.py changes the tags of a standard one",
    "permission|with_policy|empty_policy": "policies are refused",
    "create_queue_kms": "encryption is refused",
    "message_retention_period": "it sets 1 s, and SQS's minimum is 60 s",
    "purge_queue_twice_raises": "a purge ends before it returns, so a second one is allowed",
    "multiple_region": "a cluster is one region",
    "get_queue_with_prefix": "it expects the port of moto's server in the URLs",
    "is_empty_redrive_policy": "they call a function of moto, not a server",
}

ACCOUNT = "000000000000"
NODE = f"http://{sys.argv[1]}"
os.environ.update(TEST_SERVER_MODE="true", TEST_SERVER_MODE_ENDPOINT=NODE, MOTO_CALL_RESET_API="false", NO_PROXY="*")


def call(operation, **body):
    headers = {"content-type": "application/x-amz-json-1.0", "x-amz-target": f"AmazonSQS.{operation}"}
    answer = requests.post(NODE, json=body, headers=headers)
    assert answer.ok, answer.text
    return answer.json()


class Plugin:
    def __init__(self):
        self.passed = set()

    @pytest.fixture
    def account_id(self):
        """Replaces moto's fixture, which asks STS."""
        return ACCOUNT

    def pytest_configure(self):
        import moto.core

        moto.core.DEFAULT_ACCOUNT_ID = ACCOUNT

    def pytest_collection_modifyitems(self, items):
        for pattern in EXCLUDED:
            assert any(re.search(pattern, item.name) for item in items), f"no test matches {pattern}"
        items[:] = [item for item in items if not re.search("|".join(EXCLUDED), item.name) and item.nodeid not in self.passed]

    def pytest_runtest_teardown(self):
        """Replaces the reset of moto's server."""
        for url in call("ListQueues").get("QueueUrls", []):
            call("DeleteQueue", QueueUrl=url)

    def pytest_runtest_logreport(self, report):
        if report.when == "call" and report.passed:
            self.passed.add(report.nodeid)


plugin = Plugin()
os.chdir(sys.argv[2])
ignored = [f"--ignore=tests/test_sqs/{name}" for name in EXCLUDED_FILES]
arguments = ["tests/test_sqs", "-q", "--tb=short", "-p", "no:cacheprovider", *ignored, *sys.argv[3:]]
with contextlib.redirect_stdout(sys.stderr):
    status = pytest.main(arguments, [plugin]) and pytest.main(arguments, [plugin])
print(len(plugin.passed))
sys.exit(status)
