"""Cuts the power under nodes while clients write, and fails if an acknowledged write is lost or doubled. It needs root.

Each data folder is on an ext4 image. A cut kills all nodes and copies the images below their mounted file systems, so the copies
lack what was only in the page cache. The nodes then start on the copies, with a new boot id.

A *way* is one way to write. Its thread writes the numbers 1, 2, 3 and so on, and tries each only once. An acknowledged number must
be stored once, and any other at most once. Each round prints a line of JSON with the faults of each way.

All processes, mounts, loop devices and ports belong to new namespaces, so the kernel frees them however the program ends.
"""

import argparse
import collections
import concurrent.futures
import contextlib
import hmac
import json
import os
import pathlib
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
import uuid

import psycopg
import requests
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from node_process import Node, report, until

TIMEOUT_SECONDS = 60
# Time for transactions, views and sinks to catch up. Only a failing run uses all of it.
CATCH_UP_SECONDS = 30
WRITES_BEFORE_CUT = 5
REPEATS_MAX = 5
PAUSE_SECONDS = 0.03
PARTITIONS = 3
DATABASE = "postgres://app@127.0.0.1:5433"
CLIENT_ERRORS = (KafkaException, psycopg.Error, requests.RequestException, TimeoutError)


def run(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


class Disk:
    """An ext4 image on a loop device. The kernel detaches the device when the image is unmounted."""

    def __init__(self, folder):
        self.image = folder / "image"
        self.mount_point = folder / "disk"
        self.mount_point.mkdir(parents=True)
        run("mkfs.ext4", "-q", "-E", "lazy_itable_init=0,lazy_journal_init=0", self.image, "8G")
        self.mount()

    def mount(self):
        run("mount", "-o", "loop", self.image, self.mount_point)

    def writes(self):
        """Returns the numbers of the device's finished writes and of its requests in flight."""
        device = self.mount_point.stat().st_dev
        fields = pathlib.Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()
        return int(fields[4]), int(fields[8])

    def copy(self):
        """Returns whether the copy shows one moment. A copy beside a write could have a state that the device never had."""
        finished, _ = self.writes()
        run("cp", "--sparse=always", self.image, self.image.with_suffix(".copy"))
        return self.writes() == (finished, 0)

    def write_canary(self):
        self.canary = self.mount_point / str(uuid.uuid4())
        self.canary.write_text("never synced")

    def has_canary(self):
        return self.canary.exists() and self.canary.stat().st_size > 0

    def lose_power(self):
        until("the image is copied", self.copy, pause=0)
        until("the image is unmounted", lambda: subprocess.run(["umount", self.mount_point], capture_output=True, check=False).returncode == 0)
        self.image.with_suffix(".copy").replace(self.image)
        self.mount()


class Cluster:
    def __init__(self, options):
        self.binary = options.binary
        addresses = [[f"127.0.0.1:{10_000 + 10 * at + port}" for port in range(4)] for at in range(options.nodes)]
        self.nodes = [Node(options.folder / f"node-{at + 1}", own, list(options.set)) for at, own in enumerate(addresses)]
        self.disks = [Disk(node.folder) for node in self.nodes]
        token = run(self.binary, "cluster", "join-token", "--new").strip()
        join = [f"cluster.join={','.join(node.cluster for node in self.nodes)}", f"cluster.join.token={token}"]
        for node, disk in zip(self.nodes, self.disks):
            node.data = disk.mount_point / "data"
            if options.nodes > 1:
                node.settings += [*join, f"cluster.listener={node.cluster}"]
        self.client = {"bootstrap.servers": ",".join(node.kafka for node in self.nodes), "reconnect.backoff.max.ms": 500, "log_level": 0}
        self.boot_id = options.folder / "boot_id"
        self.boot_id.touch()
        run("mount", "--bind", self.boot_id, "/proc/sys/kernel/random/boot_id")

    def boot(self):
        self.boot_id.write_text(str(uuid.uuid4()))
        for node in self.nodes:
            node.start(self.binary)
        for node in self.nodes:
            node.until("it is ready", node.is_ready)
            assert (node.data / "boot-id").read_text().strip() == self.boot_id.read_text(), "the node has not seen the reboot"

    def lose_power(self):
        """Cuts the power within a second. Returns whether all disks have lost a file that was written in that time and not synced."""
        for disk in self.disks:
            disk.write_canary()
        time.sleep(random.uniform(0.2, 1))
        pids = [node.process.pid for node in self.nodes]
        for path in pathlib.Path("/proc").glob("[0-9]*/stat"):
            with contextlib.suppress(OSError):
                if int(path.read_text().rsplit(") ", 1)[1].split()[1]) in pids:
                    pids.append(int(path.parent.name))
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        for node in self.nodes:
            node.process.wait()
        for disk in self.disks:
            disk.lose_power()
        return not any(disk.has_canary() for disk in self.disks)

    def run(self, line, *more):
        return self.nodes[0].run(line, *more)

    def request(self, method, path, **options):
        """Sends a request to any node, and returns the JSON lines of its answer."""
        answer = requests.request(method, f"http://{random.choice(self.nodes).http}{path}", timeout=TIMEOUT_SECONDS, **options)
        if not answer.ok:
            raise requests.HTTPError(f"{path}: {answer.status_code} {answer.text}")
        return [json.loads(line) for line in answer.text.splitlines()]

    def sql(self, query):
        return self.request("POST", "/v1/sql", json={"query": query})

    def values(self, topic):
        return [line["value"] for line in self.request("GET", f"/v1/topics/{topic}/records?decode=json") if "value" in line]


class Way:
    """A subclass has `create()`, `write(number)`, which returns after the acknowledgement, and the `topics` that get each number."""

    topics = ()

    def __init__(self, cluster):
        self.cluster = cluster
        self.last = 0
        self.acknowledged = set()
        self.error = None

    def create(self):
        for topic in self.topics:
            self.cluster.request("POST", "/v1/topics", json={"name": topic, "partitions": PARTITIONS})

    def connect(self):
        """Prepares the writes, at the start of a round and after an error."""

    def is_under_way(self):
        """Returns whether a cut would now hit all parts of this way."""
        return True

    def read(self):
        """Returns the stored numbers of each place that a write goes to."""
        return [[value["n"] for value in self.cluster.values(topic)] for topic in self.topics]

    def write_until(self, stop):
        while not stop.is_set():
            try:
                self.connect()
                while not stop.wait(PAUSE_SECONDS):
                    self.last += 1
                    self.write(self.last)
                    self.acknowledged.add(self.last)
            except CLIENT_ERRORS as error:
                self.error = repr(error)
                stop.wait(0.2)

    def faults(self):
        places = self.read()
        anywhere = set().union(*places)
        everywhere = anywhere.intersection(*places)
        return {
            "lost": sorted(self.acknowledged - everywhere),
            "doubled": sorted({number for place in places for number, count in collections.Counter(place).items() if count > 1}),
            "torn": sorted(anywhere - everywhere),
        }

    def lasting_faults(self):
        deadline = time.monotonic() + CATCH_UP_SECONDS
        while True:
            try:
                faults = {kind: found for kind, found in self.faults().items() if found}
            except CLIENT_ERRORS as error:
                faults = {"unreadable": repr(error)}
            if not faults or time.monotonic() > deadline:
                return faults
            time.sleep(1)


class AcksAll(Way):
    """The producer outlives the cuts, so it sends its last record again, and the node must recognize a duplicate."""

    topics = ("produced",)

    def __init__(self, cluster):
        super().__init__(cluster)
        self.producer = None

    def new_producer(self, settings):
        return Producer({**self.cluster.client, "linger.ms": 0, "message.timeout.ms": TIMEOUT_SECONDS * 1000, **settings})

    def connect(self):
        if self.producer is None:
            self.producer = self.new_producer({"acks": "all", "enable.idempotence": True})

    def write(self, number):
        errors = []
        self.producer.produce(self.topics[0], json.dumps({"n": number}), partition=number % PARTITIONS, on_delivery=lambda error, _: errors.append(error))
        self.producer.flush()
        (error,) = errors
        if error is not None:
            raise KafkaException(error)


class Consumed(AcksAll):
    """The producer has `acks=1`, which promises nothing. A record counts as acknowledged once a consumer has read it."""

    topics = ("consumed",)

    def create(self):
        super().create()
        self.consumer = Consumer({**self.cluster.client, "group.id": "unused", "enable.auto.commit": False, "auto.offset.reset": "earliest"})
        self.consumer.assign([TopicPartition(self.topics[0], partition, 0) for partition in range(PARTITIONS)])

    def connect(self):
        self.producer = self.new_producer({"acks": 1, "retries": 0})

    def write(self, number):
        super().write(number)
        while (record := self.consumer.poll(2)) is not None:
            if record.error():
                raise KafkaException(record.error())
            if json.loads(record.value())["n"] == number:
                return
        raise TimeoutError(f"the consumer has not read {number}")


class Transactions(AcksAll):
    topics = ("debits", "credits")

    def connect(self):
        self.producer = self.new_producer({"transactional.id": "transfers"})
        self.producer.init_transactions(TIMEOUT_SECONDS)

    def write(self, number):
        self.producer.begin_transaction()
        for topic in self.topics:
            self.producer.produce(topic, json.dumps({"n": number}), partition=number % PARTITIONS)
        self.producer.commit_transaction(TIMEOUT_SECONDS)


class Offsets(Way):
    """The client repeats its last commit after a cut, which would hide a loss. So the commits take turns among the partitions."""

    topics = ("positions",)

    def create(self):
        super().create()
        self.consumer = Consumer({**self.cluster.client, "group.id": "readers", "enable.auto.commit": False})

    def write(self, number):
        (result,) = self.consumer.commit(offsets=[TopicPartition(self.topics[0], number % PARTITIONS, number)], asynchronous=False)
        if result.error:
            raise KafkaException(result.error)

    def read(self):
        found = self.consumer.committed([TopicPartition(self.topics[0], partition) for partition in range(PARTITIONS)], TIMEOUT_SECONDS)
        return [[number for one in found for number in range(one.offset, 0, -PARTITIONS)]]


class Insert(Way):
    topics = ("inserted",)

    def create(self):
        for table in self.topics:
            self.cluster.sql(f"CREATE TABLE {table} (n bigint)")

    def connect(self):
        address = random.choice(self.cluster.nodes).postgres
        self.connection = psycopg.connect(f"postgres://app@{address}/millstream", autocommit=True, connect_timeout=TIMEOUT_SECONDS)

    def write(self, number):
        for table in self.topics:
            self.connection.execute(f"INSERT INTO {table} VALUES ({number})")

    def read(self):
        return [[row["n"] for row in self.cluster.sql(f"SELECT n FROM {table}")] for table in self.topics]


class Commit(Insert):
    topics = ("orders", "payments")

    def write(self, number):
        self.connection.execute("BEGIN")
        super().write(number)
        self.connection.execute("COMMIT")


class QueueSend(Way):
    """A check receives the messages and hides them for hours, so one that comes again after the next cut is doubled."""

    queue = "sent"

    def create(self):
        self.cluster.run(f"queue create {self.queue}")
        self.received = []

    def call(self, action, **fields):
        headers = {"content-type": "application/x-amz-json-1.0", "x-amz-target": f"AmazonSQS.{action}"}
        return self.cluster.request("POST", "/", headers=headers, json={"QueueUrl": self.queue, **fields})

    def receive(self, hidden_seconds, wait_seconds=1):
        (answer,) = self.call("ReceiveMessage", MaxNumberOfMessages=10, VisibilityTimeout=hidden_seconds, WaitTimeSeconds=wait_seconds)
        return answer.get("Messages", [])

    def write(self, number):
        self.call("SendMessage", MessageBody=json.dumps({"n": number}))

    def drain(self):
        """A queue that is still loading also looks empty, so the number 0 goes through it first."""
        QueueSend.write(self, 0)
        messages = self.receive(hidden_seconds=36_000, wait_seconds=20)
        if not messages:
            raise TimeoutError("the queue delivers nothing")
        while messages:
            self.received += filter(None, (json.loads(message["Body"])["n"] for message in messages))
            messages = self.receive(hidden_seconds=36_000)

    def read(self):
        self.drain()
        return [self.received]


class QueueDelete(QueueSend):
    """A write sends, receives and deletes a message. No message is hidden, so one whose deletion is lost comes again at once."""

    queue = "deleted"

    def write(self, number):
        super().write(number)
        for message in self.receive(hidden_seconds=0):
            self.call("DeleteMessage", ReceiptHandle=message["ReceiptHandle"])
            if json.loads(message["Body"])["n"] == number:
                return
        raise TimeoutError(f"the queue has not delivered {number}")

    def read(self):
        self.drain()
        sent = [value["n"] for value in self.cluster.values(f"queue.{self.queue}") if value["n"]]
        return [sent + [number for number in self.received if number in self.acknowledged]]


class Bus(Way):
    """After a cut, the last acknowledged event is sent again, and the bus must drop it."""

    bus = "shop"

    def create(self):
        self.cluster.run(f"bus create {self.bus}")

    def connect(self):
        if self.acknowledged:
            self.write(max(self.acknowledged))

    def write(self, number):
        event = {"specversion": "1.0", "id": str(number), "source": "/shop", "type": "order", "data": {"n": number}}
        self.cluster.request("POST", f"/v1/buses/{self.bus}/events", headers={"content-type": "application/cloudevents+json"}, json=event)

    def read(self):
        return [[event["data"]["n"] for event in self.cluster.values(f"bus.{self.bus}")]]


class Webhook(Bus):
    bus = "code"
    secret = b"a-long-enough-secret"

    def create(self):
        super().create()
        command = f"webhook create github --bus {self.bus} --signature github --http {self.cluster.nodes[0].http}"
        run(self.cluster.binary, *command.split(), input=self.secret.decode())

    def write(self, number):
        body = json.dumps({"n": number}).encode()
        signature = hmac.new(self.secret, body, "sha256").hexdigest()
        headers = {"content-type": "application/json", "x-github-event": "push", "x-github-delivery": str(number), "x-hub-signature-256": f"sha256={signature}"}
        self.cluster.request("POST", "/v1/webhooks/github/events", headers=headers, data=body)


class HttpSource(Way):
    topics = ("posted",)
    address = "127.0.0.1:8090"

    def create(self):
        super().create()
        self.cluster.run(f"connector create posts --type http-source --topic {self.topics[0]} --set listen={self.address}")

    def write(self, number):
        requests.post(f"http://{self.address}/{self.topics[0]}", json={"n": number}, timeout=TIMEOUT_SECONDS).raise_for_status()


class Pipeline(Way):
    """Capture, view and sink. `entries` has no key, so a repeated change adds a row to its copy and to the counts of the view."""

    view = "SELECT a.id, a.balance, count(*) AS entries, sum(e.n)::bigint AS total FROM {} a JOIN {} e ON e.account = a.id GROUP BY a.id, a.balance"

    def create(self):
        self.shop, self.reports = (psycopg.connect(f"{DATABASE}/{name}", autocommit=True) for name in ["shop", "reports"])
        self.shop.execute("""CREATE TABLE accounts (id bigint PRIMARY KEY, balance bigint);
            CREATE TABLE entries (n bigint, account bigint);
            ALTER TABLE entries REPLICA IDENTITY FULL""")
        self.last = 1
        self.write(1)
        self.acknowledged.add(1)
        self.cluster.run(f"connector create shop --type postgres-cdc --set url={DATABASE}/shop --set tables=accounts,entries")
        self.cluster.sql("CREATE MATERIALIZED VIEW totals AS " + self.view.format('latest("shop.public.accounts")', '"shop.public.entries"'))
        self.cluster.run(f"connector create reports --type postgres --set url={DATABASE}/reports --topic totals --topic shop.public.entries")

    def connect(self):
        self.first = self.last + 1
        self.position = self.shop.execute("SELECT pg_current_wal_lsn()::text").fetchone()

    def write(self, number):
        self.shop.execute(f"""INSERT INTO entries VALUES ({number}, {number % 7});
            INSERT INTO accounts VALUES ({number % 7}, {number}) ON CONFLICT (id) DO UPDATE SET balance = accounts.balance + {number}""")

    def is_under_way(self):
        """Returns whether the sink has written changes of this round, and the source has confirmed some to its slot."""
        written = self.reports.execute(f"SELECT 1 FROM totals HAVING sum(entries) >= {self.first}").fetchall()
        return written and self.shop.execute("SELECT 1 FROM pg_replication_slots WHERE confirmed_flush_lsn > %s::pg_lsn", self.position).fetchall()

    def read(self):
        return [[number for (number,) in self.reports.execute("SELECT n FROM shop_public_entries")]]

    def faults(self):
        expected = sorted(self.shop.execute(self.view.format("accounts", "entries")))
        found = sorted(self.reports.execute("SELECT id, balance, entries, total FROM totals"))
        captured = {value["n"] for value in self.cluster.values("shop.public.entries")}
        return {
            **super().faults(),
            "not captured": sorted(self.acknowledged - captured),
            "wrong totals": found != expected and f"{len(found)} rows for {len(expected)}; these differ: {sorted(set(found) ^ set(expected))}",
        }


WAYS = {
    "acks=all": AcksAll,
    "consumed records": Consumed,
    "transactions": Transactions,
    "group offsets": Offsets,
    "INSERT": Insert,
    "COMMIT to two tables": Commit,
    "queue: send": QueueSend,
    "queue: delete": QueueDelete,
    "bus": Bus,
    "webhook": Webhook,
    "http-source": HttpSource,
    "capture, view and sink": Pipeline,
}


def start_postgres(folder):
    programs = max(pathlib.Path("/usr/lib/postgresql").glob("*/bin"))
    folder.mkdir()
    shutil.chown(folder, "nobody")
    owner = {"user": "nobody", "cwd": folder}
    run(programs / "initdb", "-D", "data", "--username=app", "--auth=trust", "--encoding=UTF8", "--locale=C", "--no-sync", **owner)
    settings = "-c port=5433 -c listen_addresses=127.0.0.1 -c unix_socket_directories= -c wal_level=logical -c fsync=off"
    run(programs / "pg_ctl", "-D", "data", "-l", "log", "-o", settings, "--wait", "start", **owner)
    with psycopg.connect(f"{DATABASE}/postgres", autocommit=True) as connection:
        for name in ["shop", "reports"]:
            connection.execute(f"CREATE DATABASE {name}")


@contextlib.contextmanager
def writing(ways):
    """Starts the writers, and yields the event that stops them when each has had some acknowledgements."""
    stop = threading.Event()
    goals = {name: len(way.acknowledged) + WRITES_BEFORE_CUT for name, way in ways.items()}
    threads = {name: threading.Thread(target=way.write_until, args=[stop], daemon=True) for name, way in ways.items()}
    for thread in threads.values():
        thread.start()

    def behind():
        return {name: way.error for name, way in ways.items() if len(way.acknowledged) < goals[name] or not way.is_under_way()}

    until(lambda: f"these ways make no progress: {behind()}", lambda: not behind())
    yield stop
    for name, thread in threads.items():
        thread.join(2 * TIMEOUT_SECONDS)
        assert not thread.is_alive(), f"{name}: a write hangs"


def describe(found):
    return f"{len(found)}, from {found[0]} to {found[-1]}" if isinstance(found, list) else found


def check(ways, after):
    with concurrent.futures.ThreadPoolExecutor(len(ways)) as pool:
        found = dict(zip(ways, pool.map(Way.lasting_faults, ways.values())))
    faults = {name: {kind: describe(one) for kind, one in kinds.items()} for name, kinds in found.items() if kinds}
    acknowledged = {name: len(way.acknowledged) for name, way in ways.items()}
    report(after=after, acknowledged=acknowledged, faults=faults)
    if faults:
        sys.exit("\n".join(f"{name}, with {acknowledged[name]} acknowledged: {kinds}" for name, kinds in faults.items()))


def test(options):
    run("ip", "link", "set", "lo", "up")
    start_postgres(options.folder / "postgres")
    cluster = Cluster(options)
    cluster.boot()
    cluster.run(f"cluster status --wait {options.nodes}")
    ways = {name: kind(cluster) for name, kind in WAYS.items()}
    for way in ways.values():
        way.create()
    # A cut shows little if the kernel has just written the page cache back, as it does on a busy machine. Such a cut is repeated.
    cuts = 0
    for _ in range(options.cuts + REPEATS_MAX):
        with writing(ways) as stop:
            has_lost_cache = cluster.lose_power()
            stop.set()
            cluster.boot()
        cuts += has_lost_cache
        check(ways, f"cut {cuts}" if has_lost_cache else "a cut that does not count")
        if cuts == options.cuts:
            break
    assert cuts == options.cuts, "the cuts keep writes that were never synced: run the test on an idle machine"
    # Some results are repeated only with the next write.
    with writing(ways) as stop:
        stop.set()
    check(ways, "further writes")


def test_in_namespaces():
    # The default handler would leave the namespaces running.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    folder = pathlib.Path(tempfile.mkdtemp(prefix="power-failure-"))
    folder.chmod(0o755)
    unshare = ["unshare", "--mount", "--net", "--pid", "--mount-proc", "--kill-child"]
    try:
        code = subprocess.run([*unshare, sys.executable, *sys.argv, "--folder", folder], check=False).returncode
    finally:
        shutil.rmtree(folder / "postgres", ignore_errors=True)
        for image in folder.glob("*/image*"):
            image.unlink()
    if code:
        sys.exit(f"the logs of the nodes are in {folder}")
    shutil.rmtree(folder)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("nodes", type=int)
    parser.add_argument("--cuts", type=int, default=3)
    parser.add_argument("--set", action="append", default=[], metavar="NAME=VALUE", help="option of all nodes; can be repeated")
    parser.add_argument("--folder", type=pathlib.Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.folder:
        assert os.getpid() == 1, "--folder is only for the first process of the namespaces"
        test(options)
    else:
        test_in_namespaces()


if __name__ == "__main__":
    main()
