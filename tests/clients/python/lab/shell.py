"""Commands and clients inside the lab. They work in its HOME, where the guide's files are."""
import contextlib
import json
import os
import pathlib
import re
import signal
import subprocess
import sys
import tempfile
import textwrap
import time

import confluent_kafka

ROOT = pathlib.Path(__file__).resolve().parents[4]
LAB = ROOT / "tests/lab/lab.sh"
TIMEOUT_SECONDS = 900
PODS = [f"millstream-{index}" for index in range(3)]
UPGRADE = f"helm upgrade millstream packaging/helm --reuse-values --wait --timeout {TIMEOUT_SECONDS}s"


def prepare_home():
    assert os.environ.get("LAB_HOST") == "lab", "the steps run only inside `lab.sh run`"
    os.chdir(pathlib.Path.home())
    os.environ["IMAGE"] = "millstream:lab"
    sh(f"ln -sfn '{ROOT}/packaging' packaging")


def attempt(script):
    """Returns the exit code and the output of a script, and ends what it has left in the background."""
    with tempfile.TemporaryFile("w+") as output:
        process = subprocess.Popen(["bash", "-eo", "pipefail", "-c", script], stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True)
        try:
            code = process.wait(2 * TIMEOUT_SECONDS)
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
        output.seek(0)
        return code, output.read().strip()


def sh(script):
    code, output = attempt(script)
    assert code == 0, f"exit code {code} of:\n{script}\n{output}"
    return output


def refused(script, expected):
    code, output = attempt(script)
    assert code and expected in output, f"should fail with {expected!r}:\n{script}\n{output}"


def until(what, probe):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not probe():
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(1)


def succeeds(script):
    """Repeats a script until it succeeds."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        if attempt(script)[0] == 0:
            return
        time.sleep(1)
    sh(script)


def equal(found, expected, what):
    assert found == expected, f"{what}: {found!r:.1000}, expected {expected!r:.1000}"


def printed(page, heading):
    """Returns the shell blocks of a section of a page below docs/."""
    section = (ROOT / "docs" / page).read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return [textwrap.dedent(block) for block in re.findall(r"```sh\n(.*?) *```", section, re.S)]


def guide(heading):
    return printed("operating/kubernetes.md", heading)


def pods(field):
    """Returns a field of each pod of the nodes, by the pod's name. A missing field is None."""
    found = {}
    for pod in json.loads(sh("kubectl get pods -l app.kubernetes.io/name=millstream -o json"))["items"]:
        value = pod
        for key in field.split("."):
            value = (value[int(key)] if key.isdigit() else value.get(key)) if value else None
        found[pod["metadata"]["name"]] = value
    return found


def in_pod(command, pod=PODS[0]):
    return sh(f"kubectl exec {pod} -c millstream -- millstream {command}")


def host(pod):
    return f"{pod}.millstream-nodes.default.svc.cluster.local"


def login(line=0):
    """Returns the settings of a Kafka client for a user of the file `users`."""
    name, password = pathlib.Path("users").read_text().splitlines()[line].split(":")
    return {"security.protocol": "SASL_SSL", "ssl.ca.location": "ca.crt", "sasl.mechanism": "SCRAM-SHA-256",
            "sasl.username": name, "sasl.password": password, "log_level": 0}


def consume(settings, topic):
    """Returns all committed values of a topic."""
    settings = settings | {"group.id": "lab", "enable.auto.commit": False, "enable.partition.eof": True}
    values = []
    with contextlib.closing(confluent_kafka.Consumer(settings)) as consumer:
        remaining = set(consumer.list_topics(topic, TIMEOUT_SECONDS).topics[topic].partitions)
        consumer.assign([confluent_kafka.TopicPartition(topic, one, confluent_kafka.OFFSET_BEGINNING) for one in remaining])
        # Only an empty fetch reports the end, and a steady producer leaves none empty.
        ends = {one: consumer.get_watermark_offsets(confluent_kafka.TopicPartition(topic, one), TIMEOUT_SECONDS)[1] for one in remaining}
        while remaining:
            record = consumer.poll(TIMEOUT_SECONDS)
            assert record is not None, f"the partitions {remaining} of {topic} have not ended"
            if not record.error():
                values.append(record.value())
                if record.offset() >= ends[record.partition()]:
                    remaining.discard(record.partition())
            else:
                assert record.error().code() == confluent_kafka.KafkaError._PARTITION_EOF, record.error()
                remaining.discard(record.partition())
    return values


def round_trip(settings, topic):
    """Writes to each partition of an empty topic, reads that, and returns the advertised addresses."""
    producer = confluent_kafka.Producer(settings | {"enable.idempotence": True})
    metadata = producer.list_topics(topic, TIMEOUT_SECONDS)
    partitions = metadata.topics[topic].partitions
    assert partitions, f"{topic}: {metadata.topics[topic].error}"
    for partition in partitions:
        producer.produce(topic, str(partition), partition=partition)
    producer.flush(TIMEOUT_SECONDS)
    equal(sorted(map(int, consume(settings, topic))), sorted(partitions), f"the records of {topic}")
    return sorted(f"{broker.host}:{broker.port}" for broker in metadata.brokers.values())


def report():
    """Prints the state of the engines, because the lab is taken down after a failure."""
    print(attempt("""set +e
        docker ps -a
        for container in $(docker ps -aq); do docker logs --tail 20 $container; done
        [ -e "$KUBECONFIG" ] || exit
        kubectl get pods -o wide
        kubectl get events --field-selector type=Warning | tail -20
        kubectl logs -l app.kubernetes.io/instance=millstream --all-containers --prefix --ignore-errors --tail 30
        timeout 60 kubectl exec millstream-0 -- millstream cluster status""")[1], file=sys.stderr)
