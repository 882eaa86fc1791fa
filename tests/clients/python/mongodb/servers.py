"""The processes of `capture.py`: a node, and members of replica sets."""
import atexit
import pathlib
import subprocess
import sys

import pymongo

from command_line import BINARY, HTTP, KAFKA, eventually

PORTS = [int(port) for port in sys.argv[3].split(",")]
FOLDER, MONGOD = map(pathlib.Path, sys.argv[4:6])


class Process:
    def __init__(self, name, *command):
        self.command = command
        self.log = open(FOLDER / f"{name}.log", "a")
        self.start()
        atexit.register(self.kill)

    def start(self, *options):
        self.process = subprocess.Popen([*self.command, *options], stdout=self.log, stderr=self.log)

    def kill(self):
        self.process.kill()
        self.process.wait()


class Node(Process):
    def __init__(self):
        super().__init__("node", BINARY, "serve", "--data-dir", FOLDER / "node", "--http", HTTP, "--kafka", KAFKA,
                         "--postgres", "off", "--set", f"connector.folders={FOLDER / 'tls'}")

    def start(self, *options):
        super().start(*options)
        eventually(lambda: not subprocess.run([BINARY, "topic", "list", "--http", HTTP], capture_output=True).returncode)

    def kill_and_restart(self, *options):
        self.kill()
        self.start(*options)


class Member(Process):
    def __init__(self, name, port, options=""):
        self.host = f"127.0.0.1:{port}"
        self.data = FOLDER / name
        self.data.mkdir(exist_ok=True)
        fixed = f"--port {port} --nounixsocket --wiredTigerCacheSizeGB 0.25 --setParameter diagnosticDataCollectionEnabled=false"
        super().__init__(name, MONGOD, "--dbpath", self.data, *f"{fixed} {options}".split())
        self.client = connect(f"{self.host}/?directConnection=true")

    def is_primary(self):
        try:
            return self.client.admin.command("hello")["isWritablePrimary"]
        except pymongo.errors.PyMongoError:
            return False


def connect(address):
    return pymongo.MongoClient(f"mongodb://{address}", serverSelectionTimeoutMS=120_000, datetime_conversion="DATETIME_MS")


def initiate(*members, **config):
    hosts = [{"_id": at, "host": member.host} for at, member in enumerate(members)]
    for member in members:
        member.client.admin.command("ping")
    members[0].client.admin.command("replSetInitiate", {"_id": "rs", "members": hosts, **config})
    return primary(members)


def primary(members):
    return eventually(lambda: next(filter(Member.is_primary, members), None))
