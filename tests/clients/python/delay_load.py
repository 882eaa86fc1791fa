"""delay_load.py BOOTSTRAP TOPIC RECORDS: writes delayed records in transactions, and checks those that arrive.

Every fifth transaction is aborted. Each one cancels some records of the one before. The load ends when standard
input is closed and RECORDS records must arrive. Prints a line for each transaction, and then {"verdict": ...}.
"""
import collections
import json
import random
import sys
import threading
import time

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

bootstrap, topic, wanted = sys.argv[1], sys.argv[2], int(sys.argv[3])
PARTITIONS = 3
DELAY_MS_MAX = 1000
# Every fourth record is cancelled, and is due at least this much later.
CANCEL_MS = 2500
TRANSACTION_RECORDS = 400
due = {}
# The records that must arrive, and those that may.
required, allowed = set(), set()
arrivals = collections.Counter()
early = []
counts = collections.Counter()
has_ended = threading.Event()


def now():
    return int(time.time() * 1000)


def consume():
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "delay-load", "isolation.level": "read_committed",
                         "enable.auto.commit": False, "auto.offset.reset": "error", "fetch.wait.max.ms": 50, "log_level": 2})
    consumer.assign([TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)])
    while True:
        for message in consumer.consume(1000, 0.05):
            if message.error() is None:
                number = int(message.value())
                arrivals[number] += 1
                if min(now(), message.timestamp()[1]) < due[number]:
                    early.append(number)


def connect():
    while True:
        try:
            producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": "delay-load", "log_level": 2})
            producer.init_transactions(30)
            return producer
        except KafkaException:
            pass


def transact(records, cancels, commits):
    """Returns whether the transaction is committed, or None if that is unknown."""
    global producer
    try:
        producer.begin_transaction()
        for number in records:
            headers = {"millstream.deliver.at": str(due[number])}
            if number % 2:
                headers["millstream.deliver.id"] = str(number)
            producer.produce(f"{topic}.delayed", str(number), str(number), headers=headers)
        for number in cancels:
            producer.produce(f"{topic}.delayed", None, headers={"millstream.deliver.id": str(number)})
        producer.flush(30)
        (producer.commit_transaction if commits else producer.abort_transaction)(30)
        return commits
    except KafkaException:
        producer = connect()
        return None if commits else False


def write(times, cancels, commits):
    records = range(len(due), len(due) + len(times))
    due.update(zip(records, times))
    outcome = transact(records, cancels, commits)
    if outcome is False:
        counts["aborted"] += len(records)
        return records, outcome
    allowed.update(records)
    required.update(records if outcome else [])
    required.difference_update(cancels)
    in_time = [number for number in cancels if outcome and now() < due[number]]
    allowed.difference_update(in_time)
    counts["cancelled"] += len(in_time)
    return records, outcome


threading.Thread(target=consume, daemon=True).start()
threading.Thread(target=lambda: (sys.stdin.read(), has_ended.set()), daemon=True).start()
producer = connect()
previous = []
last_ms = 0
while not has_ended.is_set() or len(required) < wanted:
    counts["transactions"] += 1
    began = now()
    # On a busy machine a transaction takes seconds.
    cancel_ms = min(max(CANCEL_MS, 3 * last_ms), 15_000)
    times = [began + random.randrange(DELAY_MS_MAX) + cancel_ms * (index % 4 == 1) for index in range(TRANSACTION_RECORDS)]
    previous, _ = write(times, [number for number in previous if number % 4 == 1], counts["transactions"] % 5 > 0)
    last_ms = now() - began
    print(json.dumps({"now": now(), "arrived": len(arrivals)}), flush=True)
    has_ended.wait(0.2)
# These are the last records of each partition.
while not write([max(due.values()) + 1] * 50, [], True)[1]:
    pass
deadline = time.monotonic() + 100
while required - set(dict(arrivals)) and time.monotonic() < deadline:
    time.sleep(0.1)
arrived = dict(arrivals)
faults = {"missing": sorted(required - set(arrived)), "forbidden": sorted(set(arrived) - allowed), "early": early,
          "repeated": [number for number, count in arrived.items() if count > 1]}
print(json.dumps({"verdict": {name: numbers[:20] for name, numbers in faults.items() if numbers}, "arrived": len(arrived), **counts}), flush=True)
