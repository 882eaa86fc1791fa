"""Clients that push metrics (KIP-714), with random steps: on time and too early, for current and old subscriptions, and
after their last push.
"""

import random
import time
import uuid

from batch import CODECS
from requests import NO_ID, Own
from resources import METRICS, alter

GET, PUSH = 71, 72
SUBSCRIPTION = "telemetry"
# Initial push interval in milliseconds, and a pause in seconds that is always longer.
INTERVAL_MS, LATER = 150, 0.4
# An encoded OTLP gauge without a value: resource metrics, scope metrics, metric name.
PAYLOAD = bytes.fromhex("0a0712050a030a0161")


class Session:
    """A sequence of clients."""

    def __init__(self, seed):
        self.random = random.Random(f"{seed} telemetry")
        self.instance, self.interval = NO_ID, INTERVAL_MS

    def steps(self, count):
        """Yields `count` requests, and receives Kafka's response to each."""
        yield from self.change("interval.ms", str(self.interval))
        yield from self.change("metrics", "one,two")
        self.begin()
        for _ in range(count):
            if self.random.random() < 0.5:
                time.sleep(LATER)
            act = self.random.choice([self.get] * 3 + [self.push] * 8 + [self.wish, self.begin])
            yield from act() or ()
        yield from self.change("interval.ms", None)

    def begin(self):
        """Starts another client. Kafka assigns instance ids, but also accepts ids chosen by clients."""
        self.instance = str(uuid.UUID(int=self.random.getrandbits(128), version=4))

    def change(self, name, value):
        yield alter(METRICS, SUBSCRIPTION, {name: value})

    def wish(self):
        """Changes the subscription, sometimes so that it no longer applies to this client. It always differs from the
        previous one.
        """
        self.interval += 1
        yield from self.change("interval.ms", str(self.interval))
        name, values = self.random.choice([("metrics", ["one,two", "three", "*", ""]), ("match", ["client_source_address=127.*", "client_id=nobody"])])
        yield from self.change(name, self.random.choice([*values, None]))

    def get(self):
        yield GET, 0, {"ClientInstanceId": self.random.choice([self.instance] * 9 + [NO_ID])}

    def push(self):
        kind = self.random.choice([0] * 4 + [*CODECS, 9])
        # Kafka does not validate the metrics after decompressing them.
        payloads = [CODECS[kind][0](PAYLOAD), CODECS[kind][0](PAYLOAD)[:12]] if kind in CODECS else [PAYLOAD]
        subscription = self.random.choice([Own(lambda told: told["SubscriptionId"])] * 9 + [7])
        yield PUSH, 0, {
            "ClientInstanceId": self.random.choice([self.instance] * 15 + [NO_ID]), "SubscriptionId": subscription,
            "Terminating": self.random.random() < 0.1, "CompressionType": kind, "Metrics": self.random.choice([*payloads, *payloads, b""]),
        }  # fmt: skip
