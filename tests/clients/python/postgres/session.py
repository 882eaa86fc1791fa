"""Settings, transactions, errors, cancelling, and the limits of a node with postgres.max.connections=4."""
import os
import socket
import struct

from client import ENDLESS, Client, eventually, same


def message(tag, body):
    return tag + struct.pack(">I", len(body) + 4) + body


def connect(sent):
    raw = socket.create_connection((os.environ["PGHOST"], os.environ["PGPORT"]), timeout=60)
    raw.sendall(sent)
    return raw


def answer(sent):
    with connect(sent) as raw:
        return raw.makefile("rb").read()


STARTUP = message(b"", struct.pack(">I", 3 << 16) + b"user\0ada\0\0")
db, other = Client(), Client(max_protocol_version="latest")

for sql, state in [("SELEC 1", "42601"), ("SELECT * FROM nope", "42P01"), ("SELECT nope", "42703"), ("SELECT nope()", "42883"),
                   ("SELECT 1 / 0", "22012"), ("LISTEN t", "0A000"), ("SET TIME ZONE 'Asia/Nowhere'", "22023"), ("SHOW nope", "42704")]:
    db.fails(sql, state)

db.run("SET application_name TO 'report'")
db.run("BEGIN READ ONLY; SET LOCAL application_name = part")
same(db.connection.info.parameter_status("application_name"), "part")
db.fails("CREATE VIEW one AS SELECT 1 AS n", "25006")
db.fails("SELECT 1", "25P02")
same(db.run("COMMIT").statusmessage, "ROLLBACK")
db.lists("SHOW application_name", ["report"])
for script, name in [("BEGIN; SET application_name = a; ROLLBACK", "report"), ("BEGIN; SET application_name = b; COMMIT", "b"),
                     ("BEGIN; SET application_name = c; SAVEPOINT s; SET application_name = d; ROLLBACK TO s; COMMIT", "c")]:
    db.run(script)
    db.lists("SHOW application_name", [name])
db.fails("SET TIME ZONE 'Asia/Tokyo'; SELECT 1 / 0", "22012")
db.lists("SHOW TimeZone", ["UTC"])
db.run("BEGIN; CREATE VIEW one AS SELECT 1 AS n; ROLLBACK")
same(db.notices, ["CREATE, ALTER and the DROP of a view, stream, function or index stay, because each commits by itself"])

running = db.start_endless()
eventually(other.endless_ids)
answer(message(b"", struct.pack(">III", 80877102, db.connection.info.backend_pid, 1)))
assert other.endless_ids(), "a cancel request needs the secret"
db.connection.cancel_safe()
running.result()
running = db.start_endless()
other.run(f"CANCEL QUERY {eventually(other.endless_ids)[0]}")
running.result()
db.run("SET statement_timeout = '500ms'")
db.fails(ENDLESS, "57014", "statement_timeout")
db.run("RESET ALL")
with connect(STARTUP + message(b"Q", ENDLESS.encode() + b"\0")):
    eventually(db.endless_ids)
eventually(lambda: not db.endless_ids())

# After an error, the messages up to Sync are skipped.
parse, bind, execute = lambda sql: message(b"P", b"\0" + sql + b"\0\0\0"), message(b"B", bytes(8)), message(b"E", bytes(5))
sync, end = message(b"S", b""), message(b"X", b"")
found = answer(STARTUP + parse(b"SELECT nope") + bind + execute + parse(b"DROP VIEW one") + bind + execute + sync + end)
same((found.count(b"C42703"), found[-6:]), (1, message(b"Z", b"I")))
db.lists("SELECT n FROM one", [1])
changed = message(b"Q", b"CREATE OR REPLACE VIEW one AS SELECT 'a' AS n\0")
assert b"must not change result type" in answer(STARTUP + parse(b"SELECT n FROM one") + message(b"D", b"S\0") + changed + bind + execute + end)

whole_bind = b"\0\0\0\1\0\1\0\1\0\0\0\2ab\0\0"
for malformed in [b"Q\x7f\xff\xff\xff", b"Q\0\0\0\1", message(b"?", b""), *(message(b"B", whole_bind[:cut]) for cut in range(len(whole_bind)))]:
    assert b"C08P01" in answer(STARTUP + malformed), malformed
assert b"C08P01" in answer(b"GET ")
for malformed in [message(b"Q", b"SELECT 1"), message(b"D", b""), message(b"C", b"X\0"), message(b"B", b"\0\0\0\1\0\2\0\0\0\0")]:
    assert b"C08P01" in answer(STARTUP + malformed + end), malformed
for latin1 in [message(b"Q", b"SELECT '\xe9'\0"), parse(b"SELECT '\xe9'")]:
    assert b"C22021" in answer(STARTUP + latin1 + end), latin1
assert b"C54000" in answer(STARTUP + parse(b"") + b"".join(message(b"B", b"p%d" % n + bytes(8)) for n in range(40)) + end)

more = [Client(), Client()]
assert b"postgres.max.connections" in answer(STARTUP)
more.pop().connection.close()
eventually(lambda: b"C53300" not in answer(STARTUP + end))
