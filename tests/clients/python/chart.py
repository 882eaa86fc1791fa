"""Renders and validates the Helm chart and the Compose file: chart.py TOOLS. The folder TOOLS has bin/helm and bin/docker-compose."""
import json
import pathlib
import re
import subprocess
import sys

import yaml

PACKAGING = pathlib.Path(__file__).resolve().parents[3] / "packaging"
CHART = PACKAGING / "helm"
DEFAULTS = yaml.safe_load((CHART / "values.yaml").read_text())
SECRETS = re.findall(r"- `(\S+)` \([^)]*secret\)", (PACKAGING.parent / "docs/reference/options.md").read_text())
POD = "StatefulSet/one spec template spec"
NODE = f"{POD} containers 0"
JOB = "Job/one-project spec template spec"
PEER = {"namespaceSelector": {"matchLabels": {"team": "a"}}}
AFFINITY = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": []}}}
PROJECT = {"project": {"configMap": "shop"}}
PLAIN_HTTP = {"options": {"listener.name.http.ssl.keystore.location": ""}, "replicas": 1, **PROJECT}

# Values, a path into the rendered objects, and what is there. A word of the path selects an item of a list by its index or name.
RENDERED = [
    ({}, f"{POD} topologySpreadConstraints 0 minDomains", 3),
    ({}, f"{POD} topologySpreadConstraints 1 whenUnsatisfiable", "ScheduleAnyway"),
    ({}, f"{NODE} env MILLSTREAM_BROKER_RACK value", "$(MACHINE)"),
    ({}, "ClusterRole/one.space.zone", None),
    ({"sharedMachines": True}, f"{POD} topologySpreadConstraints 0 whenUnsatisfiable", "ScheduleAnyway"),
    ({"sharedMachines": True}, f"{NODE} env MILLSTREAM_BROKER_RACK", None),
    ({"rack": "zone"}, f"{NODE} env MILLSTREAM_BROKER_RACK", None),
    ({"rack": "zone"}, "ClusterRole/one.space.zone rules", [{"apiGroups": [""], "resources": ["nodes"], "verbs": ["get"]}]),
    ({"rack": "zone"}, "ClusterRoleBinding/one.space.zone subjects 0", {"kind": "ServiceAccount", "name": "one", "namespace": "space"}),
    ({"replicas": 1}, f"{NODE} env MILLSTREAM_CLUSTER_JOIN value", "one-0.one-nodes.space.svc.cluster.local:9093"),
    ({"tlsSecret": "issued"}, f"{POD} volumes tls secret secretName", "issued"),
    ({"secret": "own", **PROJECT}, f"{JOB} volumes login secret secretName", "own"),
    ({"project": {"configMap": "shop", "vars": "prod.toml"}}, f"{JOB} containers 0 args 2", "--vars=/project/prod.toml"),
    ({"options": {"log.retention.bytes": 10737418240}}, f"{NODE} args 2", "--set=log.retention.bytes=10737418240"),
    ({"options": {"log": {"retention.bytes": -1}}}, f"{NODE} args 2", "--set=log.retention.bytes=-1"),
    ({"options": {"log.cleaner.min.cleanable.ratio": 0.25}}, f"{NODE} args 2", "--set=log.cleaner.min.cleanable.ratio=0.25"),
    ({"options": {"audit.log.enable": False}}, f"{NODE} env MILLSTREAM_AUDIT_LOG_ENABLE value", "false"),
    ({"options": {"postgres.listener": "off"}}, f"{NODE} env MILLSTREAM_POSTGRES_LISTENER value", "off"),
    ({"options": {"postgres.listener": False}}, f"{NODE} args 2", "--set=postgres.listener=off"),
    ({}, f"{NODE} env MILLSTREAM_HTTP value", "https://$(POD).one-nodes.space.svc.cluster.local:9080"),
    (PLAIN_HTTP, f"{NODE} env MILLSTREAM_HTTP value", "http://$(POD).one-nodes.space.svc.cluster.local:9080"),
    (PLAIN_HTTP, f"{JOB} containers 0 env MILLSTREAM_HTTP value", "http://one-0.one-nodes.space.svc.cluster.local:9080"),
    ({"logFormat": "json"}, f"{NODE} args 1", "--log-format=json"),
    ({"resources": {"limits": {"memory": "512Mi"}}}, f"{NODE} resources", {"requests": {"cpu": "500m"}, "limits": {"memory": "512Mi"}}),
    ({"podSecurityContext": {"runAsUser": 1000680000}, **PROJECT}, f"{JOB} securityContext runAsUser", 1000680000),
    ({"podSecurityContext": {"runAsUser": None}}, f"{POD} securityContext runAsUser", None),
    ({"securityContext": {"readOnlyRootFilesystem": False}}, f"{NODE} securityContext readOnlyRootFilesystem", False),
    ({"affinity": AFFINITY}, f"{POD} affinity", AFFINITY),
    ({"tolerations": [{"operator": "Exists"}], **PROJECT}, f"{JOB} tolerations", [{"operator": "Exists"}]),
    ({"labels": {"team": "a"}}, "Service/one metadata labels team", "a"),
    ({"labels": {"team": "a"}}, "StatefulSet/one spec selector matchLabels team", None),
    ({"podLabels": {"team": "a"}}, "StatefulSet/one spec template metadata labels team", "a"),
    ({"podAnnotations": {"prometheus.io/scrape": "false"}}, "StatefulSet/one spec template metadata annotations prometheus.io/scrape", "false"),
    ({"serviceAnnotations": {"a": "b"}}, "Service/one metadata annotations", {"a": "b"}),
    ({"serviceAccount": {"annotations": {"role": "a"}}}, "ServiceAccount/one metadata annotations", {"role": "a"}),
    ({"serviceAccount": {"create": False, "name": "own"}}, f"{POD} serviceAccountName", "own"),
    ({"serviceAccount": {"create": False, "name": "own"}}, "ServiceAccount/own", None),
    ({"env": [{"name": "A", "value": "b"}]}, f"{NODE} env A value", "b"),
    ({"volumes": [{"name": "a", "emptyDir": {}}]}, f"{POD} volumes a emptyDir", {}),
    ({"volumeMounts": [{"name": "a", "mountPath": "/a"}]}, f"{NODE} volumeMounts a mountPath", "/a"),
    ({"serviceMonitor": {"enabled": True}}, "ServiceMonitor/one spec endpoints", [{"port": "metrics", "interval": "30s"}]),
    ({"serviceMonitor": {"enabled": True}}, "Service/one-nodes spec ports metrics port", 9081),
    ({"networkPolicy": {"enabled": True, "clients": [PEER]}}, "NetworkPolicy/one spec ingress 2 from", [PEER]),
    ({"external": {"nodePort": "k.test", "firstPort": 31000}}, "Service/one-2-external spec ports 0 nodePort", 31002),
    ({"external": {"nodePort": "k.test", "firstPort": 31000}}, f"{NODE} env MILLSTREAM_ADVERTISED_LISTENERS value",
     "SASL_SSL://$(POD).one-nodes.space.svc.cluster.local:9092,EXTERNAL://k.test:3100$(POD_INDEX)"),
    ({"external": {"loadBalancer": "k.test"}}, "Service/one-2-external spec type", "LoadBalancer"),
    ({"external": {"loadBalancer": "k.test"}}, "Service/one-2-external metadata annotations external-dns.alpha.kubernetes.io/hostname", "one-2.k.test"),
    ({"external": {"loadBalancer": "k.test"}}, f"{NODE} env MILLSTREAM_ADVERTISED_LISTENERS value",
     "SASL_SSL://$(POD).one-nodes.space.svc.cluster.local:9092,EXTERNAL://$(POD).k.test:9092"),
]

# Values, and a part of their error.
REFUSED = [
    ({"image": ""}, "--set image=NAME"),
    ({"rack": "region"}, "rack"),
    ({"options": {"log.retention.ms": 2**63 - 1}}, "put it in quotes"),
    ({"options": {"log.retention.hours": 1, "log": {"retention": {"hours": 2}}}}, r"--set 'options.log\.retention\.hours=VALUE'"),
    *(({"options": {name: "hush"}}, f"{name} is secret") for name in SECRETS),
    ({"external": {"nodePort": "a", "loadBalancer": "b"}}, "either"),
    ({"external": {"nodePort": "a"}, "replicas": 11}, "10 replicas"),
    ({"external": {"firstPort": 30101}}, "firstPort"),
]


def helm(values, *command):
    line = [f"{sys.argv[1]}/bin/helm", *command, CHART, "--namespace=space", "--values=-"]
    return subprocess.run(line, input=json.dumps({"image": "millstream"} | values), capture_output=True, text=True)


def render(values):
    for done in (helm(values, "lint", "--strict"), helm(values, "template", "one")):
        assert done.returncode == 0, f"{values}: {done.stdout}{done.stderr}"
    return {f"{one['kind']}/{one['metadata']['name']}": one for one in yaml.safe_load_all(done.stdout) if one}


def find(tree, path):
    for word in path.split():
        if isinstance(tree, list):
            tree = tree[int(word)] if word.isdigit() else next((one for one in tree if one["name"] == word), None)
        else:
            tree = tree.get(word)
    return tree


def misspellings(values):
    """Yields each default with a wrong name, except those within the structures of Kubernetes' security contexts."""
    for key, value in values.items():
        yield {f"{key}x": value}, f"{key}x"
        if isinstance(value, dict) and key not in ("seccompProfile", "capabilities"):
            yield from (({key: inner}, name) for inner, name in misspellings(value))


for values, path, expected in RENDERED:
    found = find(render(values), path)
    assert found == expected and type(found) is type(expected), f"{values}: {path} is {found!r}, expected {expected!r}"

for values, expected in [*REFUSED, *misspellings(DEFAULTS)]:
    done = helm(values, "template", "one")
    assert done.returncode and expected in done.stderr, f"{values} should be refused with {expected!r}: {done.stderr}"

assert "sasl.users" in SECRETS, SECRETS
assert [helm({}, "template", "a" * length).returncode for length in (52, 53)] == [0, 1]

# No value can make a selector miss the nodes, or match the project's job.
labels = {"app.kubernetes.io/name": "other"}
objects = render({"labels": labels, "podLabels": labels, "networkPolicy": {"enabled": True}, "serviceMonitor": {"enabled": True}, **PROJECT})
for path in ("Service/one spec selector", "Service/one-nodes spec selector", "PodDisruptionBudget/one spec selector matchLabels",
             "NetworkPolicy/one spec podSelector matchLabels", "ServiceMonitor/one spec selector matchLabels"):
    selector = find(objects, path).items()
    assert selector <= find(objects, "StatefulSet/one spec template metadata labels").items(), path
    assert selector <= find(objects, "Service/one-nodes metadata labels").items(), path
    assert not selector <= find(objects, "Job/one-project spec template metadata labels").items(), path

subprocess.run([f"{sys.argv[1]}/bin/docker-compose", "-f", PACKAGING / "compose.yaml", "config", "--quiet"], check=True)
