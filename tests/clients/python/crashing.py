"""An idempotent producer (librdkafka, acks=all) for tests that repeatedly kill the node, see ../README.md."""
import json
import sys

from confluent_kafka import Producer

from lines import until_input_ends, write

# Maximum number of records in flight. It is large enough to always have some, and small enough for fast retries after a
# restart.
OUTSTANDING_MAX = 200
BURST = 10
PAUSE_SECONDS = 0.004


def crashing(bootstrap, topic, partitions):
    ended = until_input_ends()
    acked, errors = [], []
    # The producer reconnects quickly while the node restarts, and its records never time out.
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "acks": "all", "linger.ms": 0,
                         "message.timeout.ms": 0, "reconnect.backoff.ms": 20, "reconnect.backoff.max.ms": 100,
                         "retry.backoff.ms": 20, "log_level": 0})

    def delivered(error, message):
        if error:
            errors.append(str(error))
        else:
            acked.append([json.loads(message.value())["id"], message.partition(), message.offset()])

    number, told = 0, 0
    while not ended.is_set():
        for _ in range(BURST):
            if number - len(acked) - len(errors) < OUTSTANDING_MAX:
                value = {"id": number, "user": f"u{number % 17}", "kind": "crash", "amount": 480 + number % 100}
                producer.produce(topic, json.dumps(value), partition=number % partitions, on_delivery=delivered)
                number += 1
        producer.poll(PAUSE_SECONDS)
        if len(acked) > told:
            told = len(acked)
            write(acked=told)
    producer.flush(120)
    write(done=acked, sent=number, errors=errors)


if __name__ == "__main__":
    crashing(sys.argv[1], sys.argv[2], int(sys.argv[3]))
