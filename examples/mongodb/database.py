"""Runs a throw-away replica set on localhost:27018 until you press Ctrl-C, and then deletes it."""
import os
import shutil
import signal
import tempfile
import time

import pymongo
from bson import Decimal128

folder = tempfile.mkdtemp()
server = os.getpid()
# This process becomes the server. Its child fills the database, and cleans up even after a kill.
if os.fork():
    options = f"--replSet rs0 --port 27018 --nounixsocket --dbpath {folder} --logpath {folder}/log"
    os.execvp("mongod", ["mongod", *options.split()])
signal.signal(signal.SIGINT, signal.SIG_IGN)
with pymongo.MongoClient(port=27018, directConnection=True, serverSelectionTimeoutMS=60_000) as client:
    client.admin.command("replSetInitiate", {"_id": "rs0", "members": [{"_id": 0, "host": "localhost:27018"}]})
    while not client.is_primary:
        time.sleep(0.1)
    client.shop.orders.insert_many([
        {"_id": 1, "customer": {"country": "GB"}, "total": Decimal128("150.00")},
        {"_id": 2, "customer": {"country": "FR"}, "total": Decimal128("19.90")},
    ])
print("MongoDB runs at mongodb://localhost:27018/shop", flush=True)
while os.getppid() == server:
    time.sleep(0.2)
shutil.rmtree(folder)
