"""Connects confluent-kafka (librdkafka) to listeners with TLS and SASL, see ../README.md."""
import json
import sys

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

COUNT = 10


def config(listener):
    ssl, sasl = "ca" in listener, "mechanism" in listener
    made = {"bootstrap.servers": listener["bootstrap"], "security.protocol": "_".join(["SASL"] * sasl + ["SSL" if ssl else "PLAINTEXT"]),
            "socket.timeout.ms": 120_000}
    if ssl:
        made["ssl.ca.location"] = listener["ca"]
    if "certificate" in listener:
        made |= {"ssl.certificate.location": listener["certificate"], "ssl.key.location": listener["certificate"]}
    if sasl:
        made |= {"sasl.mechanism": listener["mechanism"], "sasl.username": listener["user"], "sasl.password": listener["password"]}
    return made


def round_trip(listener):
    failed = []
    producer = Producer(config(listener) | {"error_cb": lambda error: failed.append(error), "message.timeout.ms": 120_000, "max.in.flight": 1})
    if listener.get("refused"):
        # The client retries forever. The test only needs its error.
        while not any(error.code() in (KafkaError._AUTHENTICATION, KafkaError._SSL, KafkaError._ALL_BROKERS_DOWN, KafkaError._TRANSPORT)
                      for error in failed):
            producer.poll(0.1)
        return [str(failed[0])]
    for number in range(COUNT):
        producer.produce(listener["topic"], f"librdkafka {number}", partition=0)
    if producer.flush(120):
        sys.exit(f"{listener['name']}: not delivered: {failed[:3]}")
    consumer = Consumer(config(listener) | {"group.id": "librdkafka " + listener["name"], "auto.offset.reset": "earliest"})
    consumer.assign([TopicPartition(listener["topic"], 0, 0)])
    values = []
    while len(values) < COUNT:
        message = consumer.poll(120)
        if message is None or message.error():
            sys.exit(f"{listener['name']}: {message and message.error()} after {values}, {failed[:3]}")
        if message.value().startswith(b"librdkafka"):
            values.append(message.value().decode())
    consumer.close()
    return values


for line in sys.stdin:
    one = json.loads(line)
    print(json.dumps({"listener": one["name"], "values": round_trip(one)}), flush=True)
