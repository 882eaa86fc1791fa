"""Transactions with confluent-kafka: consume, transform and produce exactly once from one topic to another.

    transactional.py copy BOOTSTRAP IN OUT GROUP ID COUNT     copies COUNT records of partition 0 of IN in transactions of
                                                              ten. Aborts and repeats every third. Prints
                                                              {"committed": N, "aborted": M}.
    transactional.py leave BOOTSTRAP OUT ID [N]               writes ten records to N partitions (1 by default) in a
                                                              transaction and leaves it open
    transactional.py abort BOOTSTRAP OUT ID [N]               writes ten records in a transaction and aborts it, N times
    transactional.py reuse BOOTSTRAP OUT ID                   aborts a record whose response is lost, and then tries
                                                              until it has committed the record "new"
    transactional.py read BOOTSTRAP TOPIC ISOLATION [N]       prints all values of N partitions (1 by default) that are
                                                              visible with ISOLATION, one per line:
                                                              {"partition": ..., "key": ..., "value": ...}
"""
import os
import sys
import time

from confluent_kafka import OFFSET_BEGINNING, OFFSET_STORED, Consumer, KafkaError, KafkaException, Producer, TopicPartition

from lines import write

RECORDS = 10


def begin(bootstrap, name):
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": name, "linger.ms": 5})
    producer.init_transactions(30)
    return producer


def reader(bootstrap, group, topic, isolation, partitions=1, start=OFFSET_STORED):
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": group, "enable.auto.commit": False,
                         "auto.offset.reset": "earliest", "isolation.level": isolation, "enable.partition.eof": True})
    consumer.assign([TopicPartition(topic, partition, start) for partition in range(partitions)])
    return consumer


def committed_offset(consumer, topic):
    """Returns the committed offset of the group. Retries while the coordinator starts, which librdkafka does not do
    itself.
    """
    for _ in range(300):
        try:
            return max(consumer.committed([TopicPartition(topic, 0)], 30)[0].offset, 0)
        except KafkaException as error:
            if error.args[0].code() not in (KafkaError.NOT_COORDINATOR, KafkaError.COORDINATOR_LOAD_IN_PROGRESS):
                raise
            time.sleep(0.1)
    sys.exit("the group has no coordinator")


def copy(bootstrap, source, target, group, name, count):
    producer, consumer = begin(bootstrap, name), reader(bootstrap, group, source, "read_committed")
    committed = aborted = tries = 0
    while committed * RECORDS < int(count):
        start = committed_offset(consumer, source)
        if tries:
            consumer.seek(TopicPartition(source, 0, start))
        producer.begin_transaction()
        seen = 0
        while seen < RECORDS:
            message = consumer.poll(30)
            if message is None:
                sys.exit(f"nothing from {source} in 30 s")
            if message.error():
                continue
            producer.produce(target, message.value(), message.key(), partition=0)
            seen += 1
        producer.send_offsets_to_transaction(consumer.position([TopicPartition(source, 0)]), consumer.consumer_group_metadata(), 30)
        tries += 1
        if tries % 3 == 0:
            producer.flush(30)
            producer.abort_transaction(30)
            aborted += 1
        else:
            producer.commit_transaction(30)
            committed += 1
    write(committed=committed, aborted=aborted)


def opened(producer, target, partitions=1):
    producer.begin_transaction()
    for number in range(RECORDS):
        producer.produce(target, f"left {number}", partition=number % partitions)
    if producer.flush(30):
        sys.exit("not delivered")
    return producer


def abort(bootstrap, target, name, times="1"):
    producer = begin(bootstrap, name)
    for _ in range(int(times)):
        opened(producer, target).abort_transaction(30)
        # A reader that follows the topic gets each transaction in a fetch of its own.
        time.sleep(0.02)
    write(aborted=RECORDS)


def leave(bootstrap, target, name, partitions="1"):
    opened(begin(bootstrap, name), target, int(partitions))
    write(left=RECORDS)
    sys.stdout.flush()
    # A regular exit of the client would abort the transaction.
    os._exit(0)


def abort_after_disconnect(producer):
    """librdkafka reports the disconnect before it requeues the record, so the abort's purge can miss it. Each call purges again."""
    for retries_left in reversed(range(10)):
        try:
            return producer.abort_transaction(3)
        except KafkaException as error:
            if not (retries_left and error.args[0].retriable()):
                raise


def reuse(bootstrap, target, name):
    """The abort purges the first record while it waits for its retry, so the next one gets its sequence number."""
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": name, "retry.backoff.ms": 1000,
                         "retry.backoff.max.ms": 1000, "error_cb": lambda error: lost.append(error)})
    lost = []
    producer.init_transactions(30)
    producer.begin_transaction()
    producer.produce(target, "lost", partition=0)
    while not lost:
        producer.poll(0.01)
    abort_after_disconnect(producer)
    for attempt in (1, 2):
        producer.begin_transaction()
        producer.produce(target, "new", partition=0)
        try:
            producer.commit_transaction(30)
            return write(attempts=attempt)
        except KafkaException as error:
            if not error.args[0].txn_requires_abort():
                raise
            producer.abort_transaction(30)


def read(bootstrap, topic, isolation, partitions="1"):
    consumer = reader(bootstrap, "unused", topic, isolation, int(partitions), OFFSET_BEGINNING)
    ended = set()
    while len(ended) < int(partitions):
        message = consumer.poll(30)
        if message is None:
            sys.exit(f"{topic} has no end")
        if not message.error():
            key = message.key()
            write(partition=message.partition(), key=key and key.decode(), value=message.value().decode())
        elif message.error().code() == KafkaError._PARTITION_EOF:
            ended.add(message.partition())
        else:
            sys.exit(str(message.error()))


if __name__ == "__main__":
    {"copy": copy, "abort": abort, "leave": leave, "reuse": reuse, "read": read}[sys.argv[1]](*sys.argv[2:])
