"""Clients of the servers whose addresses `tests/types.rs` writes to standard input."""
import functools
import json
import pathlib
import re
import subprocess
import sys
import urllib.parse

import psycopg
from psycopg.types.string import TextLoader

from command_line import run

SERVERS = json.loads(sys.stdin.readline())
FOLDER = pathlib.Path(SERVERS["folder"])


def create(kind, name, spec):
    file = FOLDER / f"{name}.json"
    file.write_text(json.dumps(spec))
    run(f"{kind} create {name} --no-wait --file", file)


@functools.cache
def connection(url):
    opened = psycopg.connect(url, autocommit=True, prepare_threshold=None)
    opened.execute("SET TimeZone = 'UTC'")
    for name in ("json", "jsonb"):
        opened.adapters.register_loader(name, TextLoader)
    return opened


def postgres(statement):
    return connection(SERVERS["postgres"]).execute(statement)


def millstream(statement):
    return connection(f"postgres://matrix@{SERVERS['sql']}/millstream").execute(statement)


@functools.cache
def mysql_client():
    url = urllib.parse.urlparse(SERVERS["mysql"])
    options = "--no-defaults --batch --force --unbuffered --skip-column-names --default-character-set=utf8mb4"
    login = [f"-h{url.hostname}", f"-P{url.port}", f"-u{url.username}", f"-p{url.password}", url.path[1:]]
    return subprocess.Popen(["mariadb", *options.split(), "--init-command=SET time_zone = '+00:00'", *login],
                            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, encoding="utf-8")


def mysql(statement):
    def field(text):
        return None if text == "NULL" else re.sub(r"\\(.)", lambda found: {"n": "\n"}.get(found[1], found[1]), text)

    client = mysql_client()
    print(f"{statement}; \nSELECT 'end of rows';", file=client.stdin, flush=True)
    rows = []
    while (line := client.stdout.readline()) != "end of rows\n":
        assert line, f"the client of MySQL has ended: {rows}"
        rows.append([field(text) for text in line[:-1].split("\t")])
    errors = [row[0] for row in rows if str(row[0]).startswith("ERROR ")]
    assert not errors, errors[0]
    return rows
