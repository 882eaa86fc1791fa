"""defaults.py BOOTSTRAP TOPIC OPTION: prints a topic option as returned by DescribeConfigs."""

import json
import sys

from confluent_kafka.admin import AdminClient, ConfigResource, ConfigSource, ResourceType

bootstrap, topic, option = sys.argv[1:]
admin = AdminClient({"bootstrap.servers": bootstrap})
resource = ConfigResource(ResourceType.TOPIC, topic)
entry = admin.describe_configs([resource])[resource].result(30)[option]
print(json.dumps({"value": entry.value, "source": ConfigSource(entry.source).name}))
