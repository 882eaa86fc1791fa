"""Topics whose partitions are on given nodes: one ID for each partition, or a list of them.

    placed.py BOOTSTRAP     creates a topic for each line {"topic": ..., "nodes": [ID, ...], "config": {...}}
"""
import json
import sys

from confluent_kafka.admin import AdminClient, NewTopic

admin = AdminClient({"bootstrap.servers": sys.argv[1]})
topics = [NewTopic(line["topic"], len(line["nodes"]),
                   replica_assignment=[node if isinstance(node, list) else [node] for node in line["nodes"]],
                   config=line.get("config", {})) for line in map(json.loads, sys.stdin)]
for created in admin.create_topics(topics, operation_timeout=60).values():
    created.result()
