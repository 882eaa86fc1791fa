"""Workload of the fault tests for librdkafka and kafka-python, see ../README.md.

    history.py librdkafka|kafka-python BOOTSTRAP TOPIC PAUSE_MS
    history.py log BOOTSTRAP TOPIC...       prints the committed records of the topics, like a consumer of the workload
"""
import itertools
import sys
import threading
import time

import lines

PARTITIONS = range(3)
printing = threading.Lock()


def write(**fields):
    with printing:
        lines.write(**fields)


class Librdkafka:
    MODES = {"plain": {}, "idempotent": {"enable.idempotence": True}}

    def __init__(self, bootstrap, topic):
        import confluent_kafka
        self.library, self.topic = confluent_kafka, topic
        self.settings = {"bootstrap.servers": bootstrap, "log_level": 0}

    def producer(self, mode):
        return self.library.Producer(self.settings | self.MODES.get(mode, {"transactional.id": self.topic}))

    def send(self, producer, value, partition):
        def delivered(error, message):
            if error:
                write(error=f"{value}: {error}")
            else:
                write(acked=value, partition=partition, offset=message.offset())
        producer.produce(self.topic, value, partition=partition, on_delivery=delivered)
        producer.poll(0)

    def consume(self):
        consumer = self.library.Consumer(self.settings | {"group.id": self.topic, "auto.offset.reset": "earliest"})
        consumer.subscribe([self.topic], on_assign=lambda *_: write(assigned=True))
        while True:
            message = consumer.poll()
            if message.error():
                write(error=f"consumer: {message.error()}")
            else:
                write(read=message.value().decode(), partition=message.partition(), offset=message.offset())


class KafkaPython:
    MODES = {"plain": {"enable_idempotence": False}, "idempotent": {"enable_idempotence": True}}

    def __init__(self, bootstrap, topic):
        import kafka
        self.library, self.bootstrap, self.topic = kafka, bootstrap.split(","), topic
        self.keep_transactional_requests()

    def keep_transactional_requests(self):
        """Works around a bug of kafka-python 3.0.12: its sender drops a transactional request for good if the coordinator
        refuses the connection, because it expects `await_ready` to return False and not to raise.
        """
        from kafka.net.compat import KafkaNetClient
        raising = KafkaNetClient.await_ready

        def await_ready(client, *args, **options):
            try:
                return raising(client, *args, **options)
            except self.library.errors.KafkaConnectionError:
                client.poll(timeout_ms=100)
                return False
        KafkaNetClient.await_ready = await_ready

    def producer(self, mode):
        settings = self.MODES.get(mode, {"transactional_id": self.topic})
        return self.library.KafkaProducer(bootstrap_servers=self.bootstrap, acks="all", **settings)

    def send(self, producer, value, partition):
        sent = producer.send(self.topic, value.encode(), partition=partition)
        sent.add_callback(lambda place: write(acked=value, partition=partition, offset=place.offset))
        sent.add_errback(lambda error: write(error=f"{value}: {error!r}"))

    def consume(self):
        class Listener(self.library.ConsumerRebalanceListener):
            def on_partitions_revoked(self, revoked):
                pass

            def on_partitions_assigned(self, assigned):
                write(assigned=True)

        consumer = self.library.KafkaConsumer(bootstrap_servers=self.bootstrap, group_id=self.topic,
                                              auto_offset_reset="earliest", isolation_level="read_committed")
        consumer.subscribe([self.topic], listener=Listener())
        while True:
            try:
                for record in itertools.chain(*consumer.poll(1000).values()):
                    write(read=record.value.decode(), partition=record.partition, offset=record.offset)
            except self.library.errors.KafkaConnectionError as error:
                write(error=f"consumer: unable to dial: {error!r}")
                time.sleep(0.1)


def produce(client, mode, ended, pause_s):
    producer, is_transactional = client.producer(mode), mode == "transactional"
    if is_transactional:
        producer.init_transactions()
    for number in itertools.count():
        if ended.wait(pause_s):
            break
        value = f"{mode} {number}"
        if is_transactional:
            producer.begin_transaction()
        for partition in PARTITIONS:
            client.send(producer, value, partition)
        if is_transactional and number % 3 == 2:
            producer.flush()
            producer.abort_transaction()
        elif is_transactional:
            producer.commit_transaction()
            write(committed=value)
    producer.flush()
    write(done=mode, rounds=number)


def workload(client, pause_ms):
    threading.excepthook = lambda failure: write(error=f"{failure.thread.name}: {failure.exc_value!r}")
    ended = lines.until_input_ends()
    threading.Thread(target=client.consume, name="consumer", daemon=True).start()
    for mode in ("plain", "idempotent", "transactional"):
        threading.Thread(target=produce, name=mode, args=(client, mode, ended, int(pause_ms) / 1000), daemon=True).start()
    ended.wait()
    time.sleep(300)


def log(bootstrap, *topics):
    from confluent_kafka import Consumer, KafkaError, TopicPartition
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "unused", "enable.auto.commit": False,
                         "enable.partition.eof": True, "check.crcs": True, "fetch.wait.max.ms": 20})
    left = set(itertools.product(topics, PARTITIONS))
    consumer.assign([TopicPartition(topic, partition, 0) for topic, partition in left])
    while left:
        message = consumer.poll(60)
        if message is None:
            sys.exit(f"{left} have no end")
        if not message.error():
            write(topic=message.topic(), read=message.value().decode(), partition=message.partition(), offset=message.offset())
        elif message.error().code() == KafkaError._PARTITION_EOF:
            left.discard((message.topic(), message.partition()))
        else:
            sys.exit(str(message.error()))


if __name__ == "__main__":
    if sys.argv[1] == "log":
        log(*sys.argv[2:])
    else:
        workload({"librdkafka": Librdkafka, "kafka-python": KafkaPython}[sys.argv[1]](*sys.argv[2:4]), sys.argv[4])
