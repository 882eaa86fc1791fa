"""Steps that run the guides as printed, and check what they promise."""
import json

import confluent_kafka.admin

from shell import PODS, TIMEOUT_SECONDS, UPGRADE, attempt, consume, equal, guide, host, in_pod, login, pods, printed, refused, round_trip, sh, succeeds, until

ON_HOST = {"bootstrap.servers": "127.0.0.1:9092"}


def image():
    sh("cd $LAB/state/context\n" + "".join(printed("operating/install.md", "In a Docker container")))
    assert "<html" in sh("curl -sSfL http://127.0.0.1:9080/")
    sh("millstream topic create kept")
    round_trip(ON_HOST, "kept")
    stop("millstream")
    # The volume has the data, where the flag --data-dir finds it too.
    sh("docker run -d --name millstream -v millstream:/data -p 127.0.0.1:9092:9092 millstream serve --insecure --data-dir /data")
    sh("docker exec millstream millstream cluster status --wait 1")
    equal(consume(ON_HOST, "kept"), [b"0"], "the records in a new container")
    stop("millstream")


def stop(container):
    sh(f"docker stop --time 120 {container}")
    equal(sh(f"docker inspect --format '{{{{.State.ExitCode}}}}' {container}"), "0", f"the exit code of {container} after SIGTERM")
    sh(f"docker rm --volumes {container}")


def process():
    sh("docker run -d --name plain --user 1234:1234 --read-only --tmpfs /tmp millstream")
    sh("docker exec plain millstream cluster status --wait 1")
    until("the log has a hint", lambda: "--insecure" in sh("docker logs plain"))
    stop("plain")
    sh("docker run -d --name waiting millstream serve --join 127.0.0.1:1")
    until("the node waits", lambda: "127.0.0.1:1" in sh("docker logs waiting"))
    stop("waiting")


def dev_node():
    command = printed("guides/dev-node.md", "In a container")[0]
    sh(command.replace("docker run", "docker run -d --name dev", 1))
    until("the node is ready", lambda: "bootstrap_servers" in sh("docker logs dev"))
    address = sh("docker inspect --format '{{.NetworkSettings.IPAddress}}' dev")
    other = f"docker run --rm -i -e MILLSTREAM_HTTP={address}:9080 millstream"
    sh(f"{other} topic create both")
    round_trip({"bootstrap.servers": sh("docker port dev 9092")}, "both")
    sh(f"echo 1 | {other} topic produce both --brokers {address}:9094")
    equal(consume({"bootstrap.servers": sh("docker port dev 9092")}, "both"), [b"0", b"1"], "the records of both clients")
    sh("docker stop dev")


def compose():
    [up] = guide("Docker Compose")
    down = "docker compose -f packaging/compose.yaml down"
    sh(up)
    sh("millstream cluster status --wait && millstream topic create numbers --partitions 3")
    equal(round_trip(ON_HOST, "numbers"), [f"127.0.0.1:{port}" for port in (9092, 9192, 9292)], "the addresses")
    sh(f"{up}{down}\n{up}millstream cluster status --wait")
    other = "docker run --rm --network millstream_default -e MILLSTREAM_HTTP=node1:9080 millstream"
    equal(sh(f"{other} topic consume numbers --brokers node1:9092 2>/dev/null | wc -l"), "3", "the records after `down`")
    sh(f"{down} --volumes\n{up}millstream cluster status --wait\n{down} --volumes")


def install():
    sh("".join(guide("Install the chart")))
    equal(len(set(pods("spec.nodeName").values())), 3, "the machines of the pods")
    equal(racks(), {host(pod): machine for pod, machine in pods("spec.nodeName").items()}, "the racks")
    # Other namespaces use the longer names.
    for name in ("millstream", "millstream.default", "millstream.default.svc", "millstream.default.svc.cluster.local"):
        in_pod(f"topic create {name} --partitions 3")
        round_trip(login() | {"bootstrap.servers": f"{name}:9092"}, name)
    equal(sh("curl -s --cacert ca.crt -o /dev/null -w '%{http_code}' https://millstream:9080/v1/cluster"), "401", "a request without a login")


def racks():
    admin = confluent_kafka.admin.AdminClient(login() | {"bootstrap.servers": "millstream:9092"})
    return {node.host: node.rack for node in admin.describe_cluster(request_timeout=TIMEOUT_SECONDS).result().nodes}


def project():
    [block] = guide("Apply a project")
    sh(block)
    assert "revenue" in in_pod("topic list")
    again = block.split("\n", 1)[1]
    sh("sed -i 's/604800000/86400000/' shop/project.toml")
    refused(again, "loss: records older than 1 day")
    assert "604800000" in in_pod("topic describe orders -o json")
    sh(f"sed -i 's/86400000/904800000/' shop/project.toml\n{again}")
    assert "904800000" in in_pod("topic describe orders -o json")


def outside():
    sh("echo 10.200.0.12 kafka.example.com >>/etc/hosts")
    sh("".join(guide("Clients outside Kubernetes")))
    in_pod("topic create outside --partitions 3")
    addresses = round_trip(login() | {"bootstrap.servers": "kafka.example.com:30110"}, "outside")
    equal(addresses, [f"kafka.example.com:{30100 + index}" for index in range(3)], "the addresses")
    succeeds("curl -sSf --cacert ca.crt https://kafka.example.com:30111/healthz")
    succeeds("openssl s_client -starttls postgres -verify_return_error -CAfile ca.crt kafka.example.com:30112")


def grow():
    """The claims change, but no volume of the lab grows."""
    before = pods("metadata.uid")
    sh("".join(guide("Grow the disks")))
    equal(sh("kubectl get pvc -o jsonpath='{.items[*].spec.resources.requests.storage}'"), "40Gi 40Gi 40Gi", "the claims")
    equal(pods("metadata.uid"), before, "the pods")


def values():
    """Kubernetes validates the objects that have no effect here, and the pods run with the other values."""
    sh("""helm get values millstream -o yaml >values.yaml
        helm template millstream packaging/helm -f values.yaml --set external.nodePort=,external.loadBalancer=kafka.example.com,sharedMachines=true |
            kubectl apply --dry-run=server --server-side --force-conflicts --validate=strict -f -""")
    sh("""echo 'options: {log.retention.bytes: 10737418240}' >values.yaml
        kubectl label node machine3 topology.kubernetes.io/zone=zone2 --overwrite""")
    sh(f"{UPGRADE} -f values.yaml --set rack=zone,logFormat=json,networkPolicy.enabled=true,project.configMap=")
    equal(sorted(racks().values()), ["zone1", "zone2", "zone2"], "the racks")
    until("two nodes in one rack are a problem", lambda: "rack zone2" in attempt(f"kubectl exec {PODS[0]} -- millstream cluster status")[1])
    assert "10737418240" in in_pod("config topic")
    for line in sh(f"kubectl logs {PODS[0]} -c millstream").splitlines():
        json.loads(line)
