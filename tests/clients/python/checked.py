"""checked.py BOOTSTRAP TOPIC COUNT: writes COUNT numbered records with an email address through each kind of producer.

The key names the producer. Small batches make the producers pipeline their requests. The transactional one aborts a transaction first.
"""
import json
import sys

from confluent_kafka import Producer

bootstrap, topic, count = sys.argv[1], sys.argv[2], int(sys.argv[3])


def send(producer, name):
    errors = []
    for number in range(count):
        value = json.dumps({"email": "ada@secret", "n": number})
        producer.produce(topic, value, name, headers={"h": "1"}, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(120) == 0 and errors == [None] * count, set(errors)


def connect(settings):
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "batch.num.messages": 10} | settings)
    producer.list_topics(topic, 60)
    return producer


producers = {codec: connect({"compression.type": codec}) for codec in ["none", "gzip", "snappy", "lz4", "zstd"]}
transactional = connect({"transactional.id": "checked"})
transactional.init_transactions(120)
for codec, producer in producers.items():
    send(producer, codec)
for end in [transactional.abort_transaction, transactional.commit_transaction]:
    transactional.begin_transaction()
    send(transactional, "transactional")
    end(120)
