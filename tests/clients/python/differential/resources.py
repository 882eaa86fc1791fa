"""Requests of operators: creates and deletes topics, and changes options of topics, groups, brokers and metrics
subscriptions.
"""

CREATE, DELETE, ALTER_SOME = 19, 20, 44
TOPIC, BROKER, METRICS, GROUP = 2, 4, 16, 32
SET, TAKE_BACK = 0, 1


def create(*topics, partitions=1, options=None):
    """Returns a request that creates topics with the same options."""
    configs = [{"Name": name, "Value": value} for name, value in (options or {}).items()]
    made = [{"Name": topic, "NumPartitions": partitions, "ReplicationFactor": 1, "Configs": configs} for topic in topics]
    return CREATE, 7, {"Topics": made, "timeoutMs": 30_000}


def delete(*topics):
    return DELETE, 5, {"TopicNames": list(topics), "TimeoutMs": 30_000}


def alter(kind, name, options):
    """Returns a request that sets options, or removes those with the value None."""
    changes = [{"Name": option, "ConfigOperation": TAKE_BACK if value is None else SET, "Value": value} for option, value in options.items()]
    return ALTER_SOME, 1, {"Resources": [{"ResourceType": kind, "ResourceName": name, "Configs": changes}], "ValidateOnly": False}
