"""once.py BOOTSTRAP TOPIC BYTES: sends one record of this size once, and prints the result reported by the client
(librdkafka).

If the partition has no leader, the client reports _MSG_TIMED_OUT after 5 s.
"""
import json
import sys

from confluent_kafka import Producer

bootstrap, topic, size = sys.argv[1:]
told = []
producer = Producer({"bootstrap.servers": bootstrap, "acks": "all", "retries": 0, "linger.ms": 0, "message.timeout.ms": 5000})
producer.produce(topic, b"x" * int(size), partition=0, on_delivery=lambda error, message: told.append(error and error.name()))
if producer.flush(30):
    sys.exit("not told of the record in 30 s")
print(json.dumps({"told": told[0]}))
