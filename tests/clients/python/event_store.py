"""Writers race for the versions of one stream until the standard input ends.

    event_store.py BOOTSTRAP POSTGRES_ADDRESS...

Prints each new highest version. The last line compares the answers of all attempts with the log.
"""
import json
import random
import sys
import threading
import time
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count

import psycopg
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition

WRITERS = 16
# Number of writers that send the same version, one right after the other.
RIVALS = 4
# A command with two events is then one append or a Kafka transaction, depending on its keys.
PARTITIONS = 2
INSERT = "INSERT INTO events VALUES {} ON CONFLICT DO NOTHING RETURNING version"
RETRY_SECONDS = 0.1
# Answers with an unknown outcome. Any other error must have written nothing.
UNKNOWN = {"08007", "lost"}

bootstrap, *addresses = sys.argv[1:]
ended = threading.Event()
lock = threading.Lock()
numbers = count()
tickets = count(RIVALS)
highest = 0
# The versions and the answer of each attempt.
attempts = {}
# The versions of each command, and whether its writer has concluded that it owns them.
commands = {}
wrong = []


def connect(address):
    host, port = address.split(":")
    return psycopg.connect(host=host, port=port, user="writer", autocommit=True, connect_timeout=10)


def note(version):
    global highest
    with lock:
        if version > highest:
            highest = version
            print(json.dumps({"version": version}), flush=True)


class Writer:
    def __init__(self, index):
        self.address = addresses[index % len(addresses)]
        self.connection = connect(self.address)

    def execute(self, sql, parameters=None):
        return self.connection.execute(sql, parameters)

    def reconnect(self):
        """Waits for the writer's node. A failed connection must not count as an unknown outcome."""
        self.connection.close()
        while self.connection.closed:
            time.sleep(RETRY_SECONDS)
            with suppress(psycopg.OperationalError):
                self.connection = connect(self.address)

    def race(self):
        while not ended.is_set():
            version, rival = divmod(next(tickets), RIVALS)
            # Transactions skip the queue of single statements, so more of them would win every race.
            # The other rivals fill the version if this command finds its second one taken.
            has_two_events = rival == 0 and version % 10 == 0
            self.command([version, version + 1] if has_two_events else [version])

    def command(self, versions):
        """Follows the guide: repeats after an error, and reads the owner if the outcome was unknown."""
        command = next(numbers)
        answers = [self.attempt(command, versions)]
        while answers[-1] not in ("inserted", "conflict", "half"):
            answers.append(self.attempt(command, versions))
        is_own = answers[-1] == "inserted"
        if is_own or UNKNOWN.intersection(answers):
            is_found = self.owner(versions[0]) == command
            if is_own and not is_found:
                wrong.append(f"command {command} was inserted, but its writer does not find version {versions[0]}")
            is_own |= is_found
        commands[command] = (versions, is_own)
        note(versions[0])

    def attempt(self, command, versions):
        attempt = next(numbers)
        try:
            answer = self.insert([value for version in versions for value in (version, command, attempt)], len(versions))
        except psycopg.errors.SerializationFailure:
            answer = "40001"
        except psycopg.Error as error:
            answer = error.sqlstate or "lost"
            self.reconnect()
        attempts[attempt] = (versions, answer)
        return answer

    def insert(self, values, rows):
        sql = INSERT.format(", ".join(["('s', %s, %s, %s)"] * rows))
        if rows == 1:
            return "inserted" if self.execute(sql, values).fetchall() else "conflict"
        self.execute("BEGIN")
        inserted = len(self.execute(sql, values).fetchall())
        if random.random() < 0.5:
            # This ends the commit before or during its write, more often than a fault does.
            self.execute(f"SET LOCAL statement_timeout = {random.randint(1, 40)}")
        self.execute("COMMIT" if inserted == rows else "ROLLBACK")
        return ["conflict", "half", "inserted"][inserted]

    def owner(self, version):
        while True:
            try:
                row = self.execute("SELECT command FROM events WHERE stream = 's' AND version = %s", [version]).fetchone()
                return row and row[0]
            except psycopg.Error:
                self.reconnect()


def read_log():
    """Returns all events of each version, as a consumer gets them."""
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "checker", "isolation.level": "read_committed",
                         "enable.partition.eof": True, "enable.auto.commit": False})
    consumer.assign([TopicPartition("events", index, OFFSET_BEGINNING) for index in range(PARTITIONS)])
    events = defaultdict(list)
    unread = set(range(PARTITIONS))
    while unread:
        message = consumer.poll()
        if not message.error():
            event = json.loads(message.value())
            events[event["version"]].append(event)
        elif message.error().code() == KafkaError._PARTITION_EOF:
            unread.discard(message.partition())
    return events


def compare(events):
    for version in range(1, max(highest, *events) + 1):
        if len(events[version]) != 1:
            yield f"version {version} has the events {events[version]}"

    def written(field, number, versions):
        return [version for version in versions if any(event[field] == number for event in events[version])]

    for attempt, (versions, answer) in attempts.items():
        found = written("attempt", attempt, versions)
        expected = [versions] if answer == "inserted" else [versions, []] if answer in UNKNOWN else [[]]
        if found not in expected:
            yield f"attempt {attempt} for {versions} got {answer}, and the log has {found} of it"
    for command, (versions, is_own) in commands.items():
        found = written("command", command, versions)
        if found != (versions if is_own else []):
            yield f"command {command} for {versions} has concluded {is_own}, and the log has {found} of it"


# Compaction must not remove the first of two events.
connect(addresses[0]).execute(f"""CREATE TABLE events (stream text, version int, command int, attempt int, PRIMARY KEY (stream, version))
    WITH (partitions = {PARTITIONS}, min.compaction.lag.ms = 86400000)""")
began = time.monotonic()
with ThreadPoolExecutor(WRITERS) as pool:
    races = [pool.submit(Writer(index).race) for index in range(WRITERS)]
    sys.stdin.read()
    ended.set()
wrong += [repr(race.exception()) for race in races if race.exception()]
seconds = round(time.monotonic() - began)
events = read_log()
wrong += compare(events)
written = {event["attempt"] for all_events in events.values() for event in all_events}
answers = Counter(f"{answer}, but written" if answer in UNKNOWN and attempt in written else answer
                  for attempt, (_, answer) in attempts.items())
print(json.dumps({"versions": len(events), "seconds": seconds, "answers": answers, "wrong": wrong[:10]}), flush=True)
