"""The source of a link, and readers of both sides, with confluent-kafka.

    link.py fill BOOTSTRAP                       creates and fills the topics mixed, compacted, stamped and emptied
    link.py load BOOTSTRAP                       writes to them through all faults until standard input ends
    link.py hang BOOTSTRAP                       leaves a transaction open in mixed, with a plain record after it
    link.py fence BOOTSTRAP                      aborts the open transactions of load and hang
    link.py intrude BOOTSTRAP TOPIC              tries to write in a transaction, prints the error, and aborts
    link.py compact BOOTSTRAP TOPIC              overwrites keys until compaction has left a gap
    link.py produce BOOTSTRAP TOPIC HEX...       writes these values to partition 0 with a new idempotent producer
    link.py dump BOOTSTRAP TOPIC...              prints the log starts and the committed records; of the topic
                                                 compacted, only the last record of each key
    link.py consume BOOTSTRAP GROUP TOPIC COUNT  reads as a member up to COUNT records or to the end, and commits. It
                                                 prints the metadata of the commits that it found, and the records
"""
import itertools
import os
import sys
import time

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from lines import coded, until_input_ends, write

CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
COMPACTED = {"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0.001"}


def producer(bootstrap, **more):
    settings = {name.replace("_", "."): value for name, value in more.items()}
    return Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "linger.ms": 20, "log_level": 0,
                     "reconnect.backoff.max.ms": 500} | settings)


def transactional(bootstrap):
    writer = producer(bootstrap, transactional_id="link", transaction_timeout_ms=600_000)
    writer.init_transactions(120)
    return writer


def send(writer, topic, partition, numbers):
    for number in numbers:
        writer.produce(topic, f"value {number} " * 20, f"key {number % 7}", partition, headers=[("n", str(number))])
    if writer.flush(120):
        sys.exit(f"{topic} takes no records")


def transact(writer, number):
    writer.begin_transaction()
    for partition in range(2):
        send(writer, "mixed", partition, range(number, number + 5))
    (writer.abort_transaction if number % 2 else writer.commit_transaction)(120)


def trim(admin, topic, offset):
    for deleted in admin.delete_records([TopicPartition(topic, 0, offset)]).values():
        deleted.result()


def fill(bootstrap):
    admin = AdminClient({"bootstrap.servers": bootstrap})
    topics = [NewTopic("mixed", 2, config={"retention.ms": "-1", "min.insync.replicas": "1"}),
              NewTopic("compacted", 1, config=COMPACTED), NewTopic("emptied", 1),
              NewTopic("stamped", 1, config={"message.timestamp.type": "LogAppendTime"})]
    for created in admin.create_topics(topics).values():
        created.result()
    for codec in reversed(CODECS):
        writer = producer(bootstrap, compression_type=codec)
        for topic, partition in [("mixed", 0), ("mixed", 1), ("stamped", 0), ("emptied", 0)]:
            send(writer, topic, partition, range(10))
    in_transactions = transactional(bootstrap)
    for number in range(5):
        transact(in_transactions, number)
    # The log then starts inside a compressed batch.
    trim(admin, "mixed", 3)
    trim(admin, "emptied", 50)
    compact(bootstrap, "compacted")


def load(bootstrap):
    ended = until_input_ends()
    writers = [producer(bootstrap, compression_type=codec) for codec in CODECS]
    in_transactions = None
    for number in itertools.takewhile(lambda _: not ended.wait(0.1), itertools.count()):
        for topic, partition in [("mixed", number % 2), ("stamped", 0), ("compacted", 0)]:
            send(writers[number % len(CODECS)], topic, partition, range(number, number + 5))
        try:
            in_transactions = in_transactions or transactional(bootstrap)
            transact(in_transactions, number)
        except KafkaException:
            in_transactions = None
        write(round=number)


def hang(bootstrap):
    writer = transactional(bootstrap)
    writer.begin_transaction()
    send(writer, "mixed", 1, range(3))
    send(producer(bootstrap), "mixed", 1, range(1))
    os._exit(0)


def intrude(bootstrap, topic):
    writer = transactional(bootstrap)
    writer.begin_transaction()
    writer.produce(topic, "intruder", partition=0, on_delivery=lambda error, _: write(error=error and error.name()))
    writer.flush(30)
    writer.abort_transaction(30)
    # This waits for the markers of the abort.
    transactional(bootstrap)


def compact(bootstrap, topic):
    writer = producer(bootstrap)
    first = reader(bootstrap).get_watermark_offsets(TopicPartition(topic, 0), 30)[1]
    send(writer, topic, 0, range(20))
    writer.produce(topic, None, "key 3", 0)
    for number in range(300):
        time.sleep(0.2)
        writer.produce(topic, "later", f"filler {first} {number}", 0)
        writer.flush(30)
        if all(message.offset() != first for message in read(bootstrap, [topic])):
            return
    sys.exit(f"{topic} is not compacted")


def produce(bootstrap, topic, *values):
    writer = producer(bootstrap)
    for value in values:
        writer.produce(topic, bytes.fromhex(value), partition=0,
                       on_delivery=lambda error, sent: write(offset=sent.offset(), error=error and error.name()))
    writer.flush(30)


def reader(bootstrap, group="reader"):
    return Consumer({"bootstrap.servers": bootstrap, "group.id": group, "enable.auto.commit": False,
                     "auto.offset.reset": "earliest", "enable.partition.eof": True, "check.crcs": True,
                     "fetch.wait.max.ms": 10})


def partitions_of(consumer, topics):
    known = consumer.list_topics(timeout=30).topics
    return [TopicPartition(topic, index) for topic in topics for index in sorted(known[topic].partitions)]


def until_ends(consumer, count):
    ended = set()
    while len(ended) < count:
        message = consumer.poll(60)
        if message is None:
            sys.exit("the end of a partition does not arrive")
        if not message.error():
            yield message
        elif message.error().name() == "_PARTITION_EOF":
            ended.add((message.topic(), message.partition()))
        else:
            sys.exit(str(message.error()))


def read(bootstrap, topics):
    consumer = reader(bootstrap)
    partitions = partitions_of(consumer, topics)
    consumer.assign([TopicPartition(one.topic, one.partition, -2) for one in partitions])
    return sorted(until_ends(consumer, len(partitions)), key=lambda one: (one.topic(), one.partition(), one.offset()))


def dump(bootstrap, *topics):
    consumer = reader(bootstrap)
    for one in partitions_of(consumer, sorted(set(topics) - {"compacted"})):
        write(topic=one.topic, partition=one.partition, start=consumer.get_watermark_offsets(one, 30)[0])
    messages = read(bootstrap, topics)
    last = {one.key(): one.offset() for one in messages if one.topic() == "compacted"}
    for one in messages:
        if one.topic() != "compacted" or last[one.key()] == one.offset():
            write(topic=one.topic(), partition=one.partition(), offset=one.offset(), timestamp=one.timestamp(),
                  key=coded(one.key()), value=coded(one.value()),
                  headers=[[name, coded(value)] for name, value in one.headers() or []])


def consume(bootstrap, group, topic, count):
    consumer = reader(bootstrap, group)
    partitions = partitions_of(consumer, [topic])
    consumer.subscribe([topic])
    messages = list(itertools.islice(until_ends(consumer, len(partitions)), int(count)))
    write(metadata=[one.metadata for one in consumer.committed(partitions, 30) if one.metadata])
    ends = {one.partition(): one.offset() + 1 for one in messages}
    consumer.commit(offsets=[TopicPartition(topic, index, end, "noted") for index, end in ends.items()],
                    asynchronous=False)
    consumer.close()
    for one in messages:
        write(partition=one.partition(), offset=one.offset())


COMMANDS = {"fill": fill, "load": load, "hang": hang, "fence": transactional, "compact": compact,
            "intrude": intrude, "produce": produce, "dump": dump, "consume": consume}
COMMANDS[sys.argv[1]](*sys.argv[2:])
