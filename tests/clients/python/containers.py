"""The containers of the Helm chart or the Compose file.

    containers.py helm|compose TOOLS PACKAGING FOLDER

Checks the file with its tool from the folder TOOLS, and prints a line for each container:
{"host": NAME, "args": [...], "env": {...}, "probes": [[PROGRAM, ARGUMENT, ...], ...]}.
FOLDER has the files of the secret, and stands in for the volumes.
"""
import json
import os
import subprocess
import sys
from pathlib import Path

import yaml

kind, tools, packaging, folder = sys.argv[1:]


def run(tool, *args, **env):
    return subprocess.check_output([f"{tools}/bin/{tool}", *args], env=os.environ | env)


def helm():
    chart = [f"{packaging}/helm", "--set=image=millstream", r"--set=options.num\.partitions=3"]
    run("helm", "lint", "--strict", *chart)
    rendered = yaml.safe_load_all(run("helm", "template", "millstream", *chart))
    specs = {(one["kind"], one["metadata"]["name"]): one["spec"] for one in rendered}
    pods = specs["StatefulSet", "millstream"]
    labels = pods["template"]["metadata"]["labels"]
    assert specs["PodDisruptionBudget", "millstream"]["selector"]["matchLabels"] == labels
    assert specs["Service", pods["serviceName"]]["selector"] == labels
    container, = pods["template"]["spec"]["containers"]
    sources = {one["name"]: one["valueFrom"].get("secretKeyRef") for one in container["env"]}
    probes = [container[f"{name}Probe"]["httpGet"] for name in ("startup", "liveness", "readiness")]
    for index in range(pods["replicas"]):
        pod = f"millstream-{index}"
        yield {
            "host": f"{pod}.{pods['serviceName']}.default.svc.cluster.local",
            "args": [arg.replace("$(POD)", pod) for arg in container["args"]],
            "env": {name: Path(folder, secret["key"]).read_text() if secret else pod for name, secret in sources.items()},
            "probes": [["curl", "-sf", "--noproxy", "*", f"127.0.0.1:{one['port']}{one['path']}"] for one in probes],
        }


def compose():
    token = Path(folder, "join-token").read_text()
    config = run("docker-compose", "-f", f"{packaging}/compose.yaml", "config", "--format=json", JOIN_TOKEN=token)
    for name, service in json.loads(config)["services"].items():
        yield {"host": name, "args": service["command"], "env": service["environment"],
               "probes": [service["healthcheck"]["test"][1:]]}


for number, node in enumerate(helm() if kind == "helm" else compose()):
    node["args"] = [arg.replace("=/data/", f"={folder}/{number}/").replace("=/etc/millstream/", f"={folder}/")
                    for arg in node["args"]]
    print(json.dumps(node))
