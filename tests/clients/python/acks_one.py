"""Produces ascending numbers with librdkafka and acks=1 until standard input ends.

    acks_one.py BOOTSTRAP TOPIC PARTITIONS [ACKS]

Prints its progress, and at the end the counts, the errors and the longest wait for an acknowledgement.
"""
import sys

import confluent_kafka

import lines

bootstrap, topic, partitions, *acks = sys.argv[1:]
producer = confluent_kafka.Producer({"bootstrap.servers": bootstrap, "acks": acks[0] if acks else 1, "log_level": 0})
producer.list_topics(topic)
waits, errors = [], set()


def delivered(error, message):
    if error:
        errors.add(str(error))
        return
    waits.append(message.latency())
    if len(waits) % 20 == 0:
        lines.write(acked=len(waits), waits_us=[round(wait * 1e6) for wait in waits[-20:]])


sent, ended = 0, lines.until_input_ends()
while not ended.wait(0.01):
    producer.poll(0)
    # The limit slows the load down on a busy machine.
    if len(producer) < 6:
        producer.produce(topic, str(sent), partition=sent % int(partitions), on_delivery=delivered)
        sent += 1
producer.flush()
lines.write(sent=sent, acked=len(waits), errors=sorted(errors), longest_pause_ms=round(max(waits) * 1000))
