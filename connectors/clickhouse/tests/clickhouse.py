"""Starts the HTTP server of ClickHouse that the library chdb contains.

Usage: clickhouse.py FOLDER PORT. The user `default` has all grants and no password. The users in
USERS have the password "open sesame".
"""

import os
import sys

from chdb import _chdb

# The profile and the grants of each user. `sink` has the grants that docs/guides/stores.md asks for.
SINK = "SELECT, INSERT, CREATE TABLE, ALTER COLUMN, TRUNCATE, DROP TABLE"
USERS = {
    "sink": ("default", f"{SINK} ON main.*, {SINK}, CREATE DATABASE ON shop.*, TABLE ENGINE ON ReplacingMergeTree"),
    "reader": ("default", "SELECT ON main.*"),
    "readonly": ("readonly", f"{SINK} ON main.*"),
}

folder, port = os.path.abspath(sys.argv[1]), int(sys.argv[2])
os.chdir(folder)
users = {"default": {"password": "", "profile": "default"}}
for name, (profile, grants) in USERS.items():
    users[name] = {
        "password": "open sesame",
        "profile": profile,
        "grants": {"query": f"GRANT {grants}"},
        # In chdb, the database `default` treats the name of a missing table as that of a file.
        "default_database": "main",
    }


def xml(value):
    if isinstance(value, dict):
        return "".join(f"<{name}>{xml(inner)}</{name}>" for name, inner in value.items())
    return str(value)


for name, content in {
    "config.xml": {"listen_host": "127.0.0.1", "http_port": port, "users_config": f"{folder}/users.xml"},
    "users.xml": {"profiles": {"default": {}, "readonly": {"readonly": 1}}, "users": users},
}.items():
    with open(name, "w") as file:
        file.write(xml({"clickhouse": content}))

# This call is clickhouse-local, which reads ./config.xml and listens as long as its query runs.
FOREVER = "SELECT sleep(3) FROM system.zeros SETTINGS max_block_size = 1 FORMAT Null"
_chdb.query(f"CREATE DATABASE IF NOT EXISTS main; SYSTEM START LISTEN HTTP; {FOREVER}", "TSV", path=f"{folder}/data")
