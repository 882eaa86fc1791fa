"""The long test: a producer, a function, a view and a tiered topic run through faults, in pods of 512 MiB."""
import collections
import contextlib
import json
import os
import pathlib
import re
import shutil
import socket
import ssl
import threading
import time

import confluent_kafka

from shell import LAB, PODS, TIMEOUT_SECONDS, UPGRADE, consume, equal, guide, host, in_pod, login, pods, refused, sh, succeeds, until

MIB = 1 << 20
GROUPS = 4
RECORDS_PER_SECOND = 50
FILES = {
    "project.toml": """name = "lab"
[topic.events]
partitions = 3
configs = { "remote.storage.enable" = "true", "segment.bytes" = "1048576", "retention.ms" = "604800000", "local.retention.ms" = "1000" }
[function.copy]
source = "functions/copy.js"
inputs = ["events"]
outputs = ["copies"]
""",
    "copy.js": "export function process(record, out) { out.json({ id: record.json().id }); }",
    "copies-value.json": json.dumps({"type": "object", "properties": {"id": {"type": "integer"}}}),
    "totals.sql": f"CREATE MATERIALIZED VIEW totals AS SELECT id % {GROUPS} AS part, count(*) AS records, sum(id) AS ids FROM copies GROUP BY 1;",
}


def install_small():
    """Installs under another uid, with a folder that all machines share as the bucket."""
    bucket = pathlib.Path("bucket").resolve()
    sh(f"'{LAB}' dns 5; mkdir -m 777 bucket; mkdir project")
    for name, text in FILES.items():
        pathlib.Path("project", name).write_text(text)
    pathlib.Path("values.json").write_text(json.dumps({
        "image": os.environ["IMAGE"], "resources": {"limits": {"memory": "512Mi"}}, "storage": {"size": "200Mi"},
        "podSecurityContext": {"runAsUser": 1234, "runAsGroup": 1234, "fsGroup": 1234}, "project": {"configMap": "project"},
        "options": {"tier.url": "file:///bucket", "log.retention.check.interval.ms": 2000},
        "volumes": [{"name": "bucket", "hostPath": {"path": str(bucket)}}], "volumeMounts": [{"name": "bucket", "mountPath": "/bucket"}]}))
    sh("".join(guide("Install the chart")[:3]))
    store_users("echo app:$(openssl rand -hex 16) >>users")
    sh(f"""kubectl create configmap project --from-file=project
        helm install millstream packaging/helm -f values.json --wait --timeout {TIMEOUT_SECONDS}s""")


def store_users(edit):
    sh(edit + "\n" + guide("Install the chart")[1].split("\n", 1)[1])


def client():
    return login(1) | {"bootstrap.servers": "millstream:9092"}


def query(sql):
    return [json.loads(line) for line in in_pod(f"sql -o json -c '{sql}' 2>/dev/null").splitlines()]


class Load:
    """Writes numbered records, and samples the cgroups of the nodes, which end with their containers."""

    def __init__(self):
        # An earlier run of some steps has left its records.
        self.sent = self.acknowledged = len(consume(client(), "events"))
        self.errors = []
        self.figures = {"oom_kill": 0, "peak_anonymous_mib": 0, "peak_with_cache_mib": 0}
        self.is_over = threading.Event()
        self.producer = confluent_kafka.Producer(client() | {"enable.idempotence": True, "linger.ms": 100, "message.timeout.ms": 0})
        self.threads = [threading.Thread(target=job, daemon=True) for job in (self.produce, self.sample)]

    def produce(self):
        while not self.is_over.wait(1 / RECORDS_PER_SECOND):
            self.producer.produce("events", json.dumps({"id": self.sent, "text": os.urandom(500).hex()}), str(self.sent), on_delivery=self.delivered)
            self.sent += 1
            self.producer.poll(0)

    def delivered(self, error, _):
        if error:
            self.errors.append(error)
        else:
            self.acknowledged += 1

    def sample(self):
        while not self.is_over.wait(0.25):
            for folder in pathlib.Path("/sys/fs/cgroup/memory").glob("millstream-machine*/kubepods/burstable/pod*/*/"):
                with contextlib.suppress(OSError):
                    text = (folder / "memory.oom_control").read_text() + (folder / "memory.stat").read_text()
                    counts = {name: int(count) for name, count in re.findall(r"(\w+) (\d+)", text)}
                    found = (counts["oom_kill"], counts["rss"] // MIB, int((folder / "memory.max_usage_in_bytes").read_text()) // MIB)
                    self.figures = {name: max(old, new) for (name, old), new in zip(self.figures.items(), found)}

    def goes_on(self):
        """Waits until a record that is sent from now on has passed the function and the view."""
        target = self.sent + 1
        until(f"{target} records are acknowledged", lambda: self.errors or self.acknowledged >= target)
        equal(self.errors[:3], [], "the errors of the producer")
        succeeds(f"[ $(timeout 60 millstream sql -o csv -c 'SELECT coalesce(sum(records), 0) FROM totals' | tail -1) -ge {target} ]")

    def check(self):
        equal((self.producer.flush(TIMEOUT_SECONDS), self.errors), (0, []), "unacknowledged records")
        in_pod(f"wait --timeout {TIMEOUT_SECONDS}")
        in_pod("tier offload events --drop-local")
        assert any(file.is_file() for file in pathlib.Path("bucket").rglob("*")), "the bucket is empty"
        for topic in ("events", "copies"):
            found = collections.Counter(json.loads(value)["id"] for value in consume(client(), topic))
            sent = collections.Counter(range(self.sent))
            equal((list(sent - found), list(found - sent)), ([], []), f"the lost and the repeated records of {topic}")
        parts = [range(part, self.sent, GROUPS) for part in range(GROUPS)]
        rows = [{"part": part, "records": len(ids), "ids": sum(ids)} for part, ids in enumerate(parts)]
        equal(query("SELECT * FROM totals ORDER BY part"), rows, "the view")


@contextlib.contextmanager
def load():
    os.environ.update(MILLSTREAM_HTTP="https://millstream:9080", MILLSTREAM_CA_FILE="ca.crt", MILLSTREAM_USER="app", MILLSTREAM_PASSWORD=client()["sasl.password"])
    running = Load()
    for thread in running.threads:
        thread.start()
    try:
        running.goes_on()
        yield running
    finally:
        running.is_over.set()
        for thread in running.threads:
            thread.join()
        # A gap would fail the next run of some steps.
        running.producer.flush(30)
    running.check()
    print(json.dumps(running.figures | {"records": running.sent}))
    assert running.figures["peak_anonymous_mib"], "no cgroup of a pod was found"
    equal(running.figures["oom_kill"], 0, "the processes that the kernel has killed")


def count_ready():
    return sum(any(one["type"] == "Ready" and one["status"] == "True" for one in conditions or []) for conditions in pods("status.conditions").values())


def settle(load):
    """Waits until all is well. No node may have ended by itself, except with its machine."""
    until("all pods are ready", lambda: count_ready() == len(PODS))
    succeeds(f"kubectl exec {PODS[0]} -- millstream cluster status --wait")
    load.goes_on()
    equal(len(set(pods("spec.nodeName").values())), 3, "the machines of the pods")
    reasons = pods("status.containerStatuses.0.lastState.terminated.reason")
    assert set(reasons.values()) <= {None, "Unknown"}, f"containers have ended: {reasons}"


def drain(load):
    sh("kubectl drain machine2 --delete-emptydir-data --force")
    until("the pod waits for a machine", lambda: "Unschedulable" in pods("status.conditions.0.reason").values())
    load.goes_on()
    refused("kubectl drain machine3 --delete-emptydir-data --force --timeout 10s", "disruption budget")
    sh("kubectl uncordon machine2 machine3")
    settle(load)


def lose_machine(load):
    sh(f"'{LAB}' kill 3")
    load.goes_on()
    sh(f"'{LAB}' boot 3")
    settle(load)


def fill_disks(load):
    in_pod("topic create filler --partitions 1 --config segment.bytes=4194304")
    filler = confluent_kafka.Producer(client() | {"queue.buffering.max.kbytes": 32 * 1024})

    def is_full():
        with contextlib.suppress(BufferError):
            while True:
                filler.produce("filler", os.urandom(100_000))
        filler.poll(0)
        volumes = pathlib.Path(os.environ["LAB"], "state/volumes").glob("*/")
        return sum(shutil.disk_usage(one).free < MIB for one in volumes) >= 2

    until("the disks are full", is_full)
    filler.purge()
    filler.close()
    # The kubelet would take a pod out of the service after three probes, which are two seconds apart.
    # The node whose disk is full first may withdraw, because the others can do without it.
    end = time.monotonic() + 10
    while time.monotonic() < end:
        assert count_ready() >= 2, "full disks have made the pods unready"
        time.sleep(0.5)
    assert consume(client(), "events")
    assert "<html" in sh("curl -sSfL --cacert ca.crt https://millstream:9080/")
    sh("millstream topic alter filler --config retention.ms=1000")
    settle(load)
    sh("millstream topic delete filler --yes")


@contextlib.contextmanager
def without_restart():
    before = pods("status.containerStatuses.0.containerID")
    yield
    equal(pods("status.containerStatuses.0.containerID"), before, "the containers")


def renew_certificate(load):
    def certificate(pod, port):
        with ssl.create_default_context(cafile="ca.crt").wrap_socket(socket.create_connection((host(pod), port)), server_hostname=host(pod)) as connection:
            return connection.getpeercert(binary_form=True)

    with without_restart():
        sh(guide("Install the chart")[2])
        new = ssl.PEM_cert_to_DER_cert(pathlib.Path("tls.crt").read_text())
        until("all listeners have the new certificate", lambda: all(certificate(pod, port) == new for pod in PODS for port in (9080, 9092)))
        settle(load)


def change_password(load):
    def accept(password):
        return {sh(f"curl -s --cacert ca.crt -u admin:{password} -o /dev/null -w '%{{http_code}}' https://{host(pod)}:9080/v1/cluster") for pod in PODS}

    with without_restart():
        old = login()["sasl.password"]
        store_users('sed -i "1s/:.*/:$(openssl rand -hex 16)/" users')
        until("the new password logs in", lambda: accept(login()["sasl.password"]) == {"200"})
        equal(accept(old), {"401"}, "the answers to the old password")
        assert consume(login() | {"bootstrap.servers": "millstream:9092"}, "events")
        settle(load)


def upgrade(load):
    def watch():
        while not is_done.wait(0.5):
            ready.append(count_ready())

    ready = []
    is_done = threading.Event()
    threading.Thread(target=watch, daemon=True).start()
    before = pods("metadata.uid")
    try:
        sh(f"{UPGRADE} --set image=millstream:next")
    finally:
        is_done.set()
    equal(min(ready), 2, "the fewest ready pods")
    assert not set(before.values()) & set(pods("metadata.uid").values()), "a pod was not replaced"
    settle(load)


def lose_volume(load):
    """The first pod has formed the cluster, and must not form another one."""
    sh(f"kubectl delete pvc data-{PODS[0]} --wait=false; kubectl delete pod {PODS[0]}")
    settle(load)


FAULTS = [drain, lose_machine, fill_disks, renew_certificate, change_password, upgrade, lose_volume]
