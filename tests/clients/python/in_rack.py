"""A consumer with a rack.

    in_rack.py BOOTSTRAP RACK TOPIC COUNT     prints the first COUNT values of partition 0
"""
import sys

from confluent_kafka import Consumer, TopicPartition

bootstrap, rack, topic, count = sys.argv[1:]
consumer = Consumer({"bootstrap.servers": bootstrap, "client.rack": rack, "group.id": "unused",
                     "enable.auto.commit": False})
consumer.assign([TopicPartition(topic, 0, 0)])
for record in consumer.consume(int(count), 60):
    print(record.value().decode())
