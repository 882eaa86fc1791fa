"""Topics and groups whose offsets are not their numbers of records, with confluent-kafka.

    counting.py write BOOTSTRAP TOPIC PARTITIONS COUNT    writes COUNT records to each partition
    counting.py transact BOOTSTRAP TOPIC PARTITIONS       commits and aborts transactions, and leaves the last one open
    counting.py trim BOOTSTRAP TOPIC OFFSET               deletes the records of partition 0 below OFFSET
    counting.py commit BOOTSTRAP GROUP TOPIC OFFSET...    commits one offset for each partition
    counting.py hang BOOTSTRAP GROUP TOPIC PROTOCOL       joins a group, and exits without a commit and without leaving
    counting.py read BOOTSTRAP TOPIC...                   prints topic, partition and offset of each committed record

Several commands are separated by "+" and share BOOTSTRAP, which only the first one names.
"""
import itertools
import os
import sys

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from lines import write as print_line

CONFIG = {"bootstrap.servers": sys.argv[2]}
# Clients that must not be closed by the garbage collector.
KEPT = []


def send(producer, topic, partitions, count):
    for partition, number in itertools.product(range(int(partitions)), range(int(count))):
        producer.produce(topic, b'{"n": %d}' % number, partition=partition)
    assert producer.flush(60) == 0


def write(topic, partitions, count):
    send(Producer(CONFIG), topic, partitions, count)


def transact(topic, partitions):
    producer = Producer({**CONFIG, "transactional.id": topic, "transaction.timeout.ms": 600_000})
    KEPT.append(producer)
    producer.init_transactions(60)
    for number in range(13):
        producer.begin_transaction()
        send(producer, topic, partitions, 5)
        if number % 3 == 1:
            producer.abort_transaction(60)
        elif number < 12:
            producer.commit_transaction(60)


def trim(topic, offset):
    admin = AdminClient(CONFIG)
    for future in admin.delete_records([TopicPartition(topic, 0, int(offset))]).values():
        future.result(60)


def consumer(group, **more):
    KEPT.append(Consumer({**CONFIG, "group.id": group, "enable.auto.commit": False, "auto.offset.reset": "earliest",
                          "isolation.level": "read_committed", "fetch.wait.max.ms": 10, **more}))
    return KEPT[-1]


def commit(group, topic, *offsets):
    offsets = [TopicPartition(topic, partition, int(offset)) for partition, offset in enumerate(offsets)]
    consumer(group).commit(offsets=offsets, asynchronous=False)


def hang(group, topic, protocol):
    session = {"session.timeout.ms": 300_000} if protocol == "classic" else {}
    member = consumer(group, **{"group.protocol": protocol}, **session)
    member.subscribe([topic])
    assert member.poll(60) is not None


def read(*topics):
    reader = consumer("reader", **{"enable.partition.eof": True})
    known = reader.list_topics(timeout=60).topics
    left = {(topic, partition) for topic in topics for partition in known[topic].partitions}
    reader.assign([TopicPartition(topic, partition, -2) for topic, partition in left])
    while left:
        record = reader.poll(60)
        if record.error() is None:
            print_line(topic=record.topic(), partition=record.partition(), offset=record.offset())
        elif record.error().code() == KafkaError._PARTITION_EOF:
            left.discard((record.topic(), record.partition()))
        else:
            raise KafkaException(record.error())


for is_separator, words in itertools.groupby(sys.argv[1:2] + sys.argv[3:], lambda word: word == "+"):
    if not is_separator:
        name, *arguments = words
        globals()[name](*arguments)
os._exit(0)
