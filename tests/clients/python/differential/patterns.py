"""Subscriptions by pattern, randomly composed of valid and invalid parts of RE2's syntax. Each pattern has its own
group, because a broker only evaluates new patterns of the same group after some seconds.
"""

import random
import time

from consumers import DESCRIBE, HEARTBEAT, JOIN, LEAVE, options, still_there

LIST_TRANSACTIONS = 66
# Seconds until a Kafka broker has evaluated a pattern.
MATCHED = 0.1
PIECES = [
    *["al", "pha", "alpha", "beta", "a", "l", "ta", "_", "-", ",", ":"], *[".", ".*", ".*", "*", "+", "?", "{2}", "{1,}", "{0,1}", "{", "}", "|", "^", "$"],
    *["[a-z]", "[^b]", "[", "]", "&&", "~~", "[:alpha:]", "[[:lower:]]", "[[:^digit:]]"], *["(", "(?:", "(?i)", "(?i:", "(?-i)", "(?U)", "(?P<n>", ")", ")"],
    *["\\", "\\w", "\\W", "\\d", "\\s", "\\S", "\\b", "\\B", "\\A", "\\z", "\\Q", "\\E", "\\pL", "\\p{Lu}", "\\P{Greek}", "\\x61", "\\x{6c}", "\\141", "\\1"],
]  # fmt: skip


def steps(seed, count):
    """Yields the steps for `count` patterns, and receives Kafka's response to each."""
    chance = random.Random(f"{seed} patterns")
    for at in range(count):
        pattern, group = "".join(chance.choice(PIECES) for _ in range(chance.choice([2, 3, 4, 5]))), f"pattern-{at}"
        yield LIST_TRANSACTIONS, 2, {"StateFilters": [], "ProducerIdFilters": [], "DurationFilter": -1, "TransactionalIdPattern": pattern}
        yield options(group)
        joining = {"RebalanceTimeoutMs": 60_000, "SubscribedTopicRegex": pattern, "TopicPartitions": []}
        answer = yield HEARTBEAT, 1, {**still_there(group, "member-p", JOIN), **joining}
        if not isinstance(answer, dict) or answer["ErrorCode"]:
            continue
        # The pattern is evaluated after the response. The next heartbeat returns the result.
        time.sleep(MATCHED)
        for _ in range(2):
            answer = yield HEARTBEAT, 1, still_there(group, "member-p", answer["MemberEpoch"])
        yield DESCRIBE, 1, {"GroupIds": [group], "IncludeAuthorizedOperations": False}
        yield HEARTBEAT, 1, still_there(group, "member-p", LEAVE)
