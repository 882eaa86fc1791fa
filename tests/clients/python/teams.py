"""Checks the rights of teams: ann and amy are the team a, and bob is the team b.

teams.py PART BINARY HTTP KAFKA GUEST FOLDER
"""

import http.server
import json
import os
import pathlib
import shlex
import subprocess
import sys
import threading
import time

import requests
from confluent_kafka import KafkaException, ShareConsumer

PART, BINARY, HTTP, KAFKA, GUEST, FOLDER = sys.argv[1:]
SECRET = "${env:MILLSTREAM_SECRET_B}"
PROJECT = """name = "@.shop"
[topic."@.raw"]
[bus."@.events"]
[queue.@-jobs]
[delay."@.raw"]
[function."@.upper"]
source = "guest.wasm"
inputs = ["@.raw"]
outputs = ["@.loud"]
settings = { mode = "upper" }
[rule."@.work"]
input = { bus = "@.events" }
pattern = { type = ["job"] }
target = { queue = "@-jobs" }
[schedule."@.tick"]
bus = "@.events"
expression = "rate(1 hour)"
[webhook."@.hook"]
bus = "@.events"
signature = "none"
[alert."@.low"]
sql = "SELECT sku FROM @.scarce"
destination = "@.chat"
every_seconds = 1
for_seconds = 0
"""
STATEMENTS = """CREATE TABLE @.stock (sku text PRIMARY KEY, n bigint);
CREATE VIEW @.scarce AS SELECT sku FROM @.stock WHERE n < 5;
CREATE MATERIALIZED VIEW @.total AS SELECT sum(n) AS n FROM @.stock;
CREATE FUNCTION @.shout(word text) RETURNS text AS '@.upper';
"""
received = []


class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers.get("content-length", 0))).decode()
        received.append(f"{self.path} {dict(self.headers)} {body}")
        self.send_response(200)
        self.end_headers()

    do_GET = do_HEAD = do_POST

    def log_message(self, *_):
        pass


def listen():
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"http://127.0.0.1:{server.server_port}"


def api(user, request, body=None, status=None):
    method, path = request.split()
    answer = requests.request(method, f"http://{HTTP}/v1/{path}", json=body, auth=(user, f"{user}-password"), timeout=120)
    assert answer.status_code == status if status else answer.ok, (user, request, body, answer.status_code, answer.text)
    return answer


def sql(user, query, status=None):
    return api(user, "POST sql", {"query": query}, status).text


def cli(user, line, fails=False):
    login = {"MILLSTREAM_HTTP": HTTP, "MILLSTREAM_USER": user, "MILLSTREAM_PASSWORD": f"{user}-password"}
    done = subprocess.run([BINARY, *shlex.split(line)], env=os.environ | login, cwd=FOLDER, capture_output=True, text=True)
    assert (done.returncode != 0) == fails, (user, line, done.stdout, done.stderr)
    return done.stdout + done.stderr


def has(text, *parts):
    assert all(part in text for part in parts), (parts, text)


def until(what, probe):
    deadline = time.monotonic() + 60
    while not probe():
        assert time.monotonic() < deadline, (what, received)
        time.sleep(0.1)


def until_received(*parts):
    until(parts, lambda: any(all(part in one for part in parts) for one in received))


def write(path, text):
    path = pathlib.Path(FOLDER, path)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def acl(path, operation, name, permission="allow", user="ann"):
    entry = {"principal": f"User:{user}", "permission": permission, "operation": operation, "name": name}
    api("root", f"POST {path}", [entry | {"resource_type": "topic", "pattern_type": "literal", "host": "*"}])


def create(user, kinds, name, spec, status=None):
    return api(user, f"POST {kinds}", {"name": name, "spec": spec}, status)


def projects():
    for user, team in [("ann", "a"), ("bob", "b")]:
        write(f"{team}/project.toml", PROJECT.replace("@", team))
        write(f"{team}/sql/all.sql", STATEMENTS.replace("@", team))
        os.symlink(GUEST, f"{FOLDER}/{team}/guest.wasm")
        cli(user, f"apply -C {team}")
    has(cli("amy", "apply -C a"), "no changes")
    has(sql("amy", "SELECT A.Shout('tea') AS word"), "TEA")
    assert api("ann", "GET rules/a.work").json()["spec"]["dead_letter_topic"] == "a.rules.bus.a.events.dead-letters"
    sql("ann", "INSERT INTO a.stock VALUES ('tea', 3)")
    until_received("/a ", "alert a.low is firing", "tea")
    has(api("ann", "GET topics/bus.a.system.low/records").text, "alert.firing")
    cli("ann", "export copy --only a.shop")
    has(cli("ann", "diff -C copy"), "no changes")
    others_are_kept_out()

    # A reviewer sees the plan, and cannot apply it.
    write("copy/specs/more.toml", '[schedule."a.more"]\nbus = "a.events"\nexpression = "rate(2 hours)"')
    has(cli("reader", "diff -C copy"), "+ schedule/a.more")
    has(cli("reader", "apply -C copy", fails=True), "lacks the permission create")

    api("root", "DELETE users/ann")
    until_received("/a ", "alert a.low sends no more messages", "was deleted")
    has(cli("amy", "apply -C a"), "takes it over")
    objects = api("amy", "GET objects?health=false").json()["objects"]
    assert not [one for one in objects if one["author"] == "ann"], objects
    sql("amy", "INSERT INTO a.stock VALUES ('rice', 1)")
    until_received("/a ", "rice")
    cli("amy", "wait view/a.total")
    has(sql("amy", "SELECT n FROM a.total"), "4")
    has(cli("amy", "apply -C a"), "no changes")


def others_are_kept_out():
    listing = api("ann", "GET objects?health=false").json()
    lists = {kind["path"][4:] for kind in listing["kinds"] if kind["path"]} | {"objects", "projects", "export", "topics"}
    for path in lists:
        text = api("bob", f"GET {path}").text
        assert not any(name in text for name in ['"a.', "/a.", "a-jobs", ".a."]), (path, text)
    assert len(listing["objects"]) >= 12, listing
    for one in listing["objects"]:
        kind, name = one["kind"], one["name"]
        api("bob", "POST dry-run", {"kind": kind, "name": name}, 403)
        api("bob", "PUT projects/b.thief", {"generation": 0, "members": [f"{kind}/{name}"], "adopt": True}, 403)
        if one["path"]:
            api("bob", f"DELETE {one['path'][4:]}", status=403)
    api("bob", "PUT projects/a.new", {"generation": 0, "members": []}, 403)
    api("bob", "POST rules/a.work/pause", {}, 403)
    api("bob", "POST dry-run", {"kind": "sql", "spec": "CREATE VIEW a.scarce AS SELECT 1"}, 403)
    for kinds, name in [("functions", "upper"), ("rules", "work"), ("schedules", "tick"), ("alerts", "low")]:
        spec = api("bob", f"GET {kinds}/b.{name}").json()["spec"]
        for taken in [f"a.{name}", "a.free"]:
            create("bob", kinds, taken, spec, 403)
    create("bob", "webhooks", "a.free", {"bus": "b.events", "signature": "none"}, 403)
    sql("bob", "CREATE STREAM a.revenue WITH (topic = 'b.out') AS SELECT _value FROM b.raw", 403)
    create("bob", "alerts", "b.spam", {"destination": "a.chat"}, 403)
    # A dry run does not tell which names of others exist.
    for bus in ["a.events", "a.absent"]:
        proposal = {"kind": "schedule", "name": "b.new", "spec": {"bus": bus, "expression": "rate(1 hour)"}}
        assert api("bob", "POST dry-run", proposal).json()["missing"] == [f"topic/bus.{bus}"]


def authors():
    for topic in ["a.in", "a.out"]:
        api("ann", "POST topics", {"name": topic})
    targets = [{"id": "1", "topic": "a.out"}, {"id": "2", "destination": {"name": "a.chat"}}]
    create("ann", "rules", "a.r", {"input": {"topic": "a.in"}, "pattern": {"n": [1]}, "targets": targets})
    for operation, name in [("read", "a.in"), ("write", "a.out"), ("write", "a.rules.a.in.dead-letters"), ("write", "a.chat")]:
        acl("acls", operation, name, "deny")
        until(name, lambda: f'{operation} on topic "{name}"' in (api("amy", "GET rules/a.r").json()["pause_reason"] or ""))
        api("amy", "POST rules/a.r/resume", {}, 409)
        acl("acls/delete", operation, name, "deny")
        api("amy", "POST rules/a.r/resume", {})
    views_outlive_the_right_to_read()
    redrives_end()
    alerts_read_what_the_authors_of_views_may()


def views_outlive_the_right_to_read():
    sql("bob", "CREATE TABLE b.shared (word text)")
    acl("acls", "read", "b.shared")
    sql("ann", "CREATE MATERIALIZED VIEW a.n AS SELECT count(*) AS n FROM b.shared")
    sql("ann", "CREATE STREAM a.s AS SELECT word::int AS n FROM b.shared")
    sql("bob", "INSERT INTO b.shared VALUES ('confidential')")
    until("the error quotes the record", lambda: "confidential" in api("ann", "GET streams/a.s").text)
    lists = [api("amy", f"GET {path}").text for path in ["streams", "streams/a.s", "objects"]]
    for text in lists + [sql("amy", f"SELECT * FROM system.{table}") for table in ["streams", "objects"]]:
        assert "a.s" in text and "confidential" not in text, text
    api("amy", "GET streams/a.s/logs", status=403)
    has(sql("bob", "DROP TABLE b.shared", 400), "of another user")
    acl("acls/delete", "read", "b.shared")
    sql("ann", "DROP MATERIALIZED VIEW a.n")
    sql("bob", "DROP TABLE b.shared")


def redrives_end():
    def dead_after_two_receives():
        cli("amy", "queue send a-jobs job")
        for _ in range(2):
            cli("amy", "queue receive a-jobs --wait 0s")
        return api("bob", "GET queues/b-dead").json()["waiting"]

    cli("bob", "queue create b-dead")
    acl("acls", "write", "queue.b-dead")
    cli("ann", "queue create a-jobs --visibility 0s --dead-letter-queue b-dead --max-receives 1")
    assert dead_after_two_receives() == 1
    acl("acls/delete", "write", "queue.b-dead")
    # Another setting of an administrator lends no rights to the policy.
    cli("root", "queue alter a-jobs --retention 1d")
    assert dead_after_two_receives() == 1
    has(api("amy", "GET queues/a-jobs").json()["problem"], "write on topic", "queue.b-dead")
    has(sql("amy", "SELECT message FROM system.problems"), "queue a-jobs moves no dead letters")
    api("ann", "PATCH groups/a.workers", {"configs": {"errors.deadletterqueue.topic.name": "dlq.b.jobs"}}, 403)


def alerts_read_what_the_authors_of_views_may():
    sql("bob", "CREATE TABLE b.private (word text)")
    sql("ann", "CREATE VIEW a.inner AS SELECT 'first' AS name; CREATE VIEW a.outer AS SELECT * FROM a.inner")
    create("root", "alerts", "watch", {"sql": "SELECT name FROM a.outer", "to": f"{URL}/watch", "every_seconds": 1, "for_seconds": 0})
    until_received("/watch", "first")
    sql("amy", "CREATE OR REPLACE VIEW a.inner AS SELECT name FROM system.topics WHERE name IN ('a.in', 'b.private')")
    until_received("/watch", "a.in")
    assert "b.private" not in str(received), received


def secrets():
    def sink(url, **more):
        return {"type": "search", "topics": ["a.in"], "settings": {"url": url, "user": "b", "password": SECRET}} | more

    def dry_run(user, kind, name, spec):
        return api(user, "POST dry-run", {"kind": kind, "name": name, "spec": spec}).json()

    api("ann", "POST topics", {"name": "a.in"})
    other = listen()
    has(str(dry_run("root", "connector", "a.sink", sink(other))["effects"]), "not probed")
    for user in ["ann", "writer"]:
        api(user, "POST connectors", {"name": "a.sink"} | sink(URL), 403)
        create(user, "destinations", "a.own", {"url": URL, "method": "POST"}, 403)
        create(user, "alerts", "a.own", {"to": URL}, 403)
    api("root", "POST connectors", {"name": "a.sink"} | sink(URL))
    api("writer", "POST connectors/a.sink/pause", {}, 403)
    api("ann", "POST connectors/a.sink/pause", {})
    api("ann", "POST connectors/a.sink/take-over", {}, 403)
    api("ann", "POST connectors", {"name": "a.sink", "type": "generator", "topics": ["a.in"]}, 403)
    has(str(dry_run("root", "connector", "a.sink", sink(other))["effects"]), "not probed")
    assert other[7:] not in str(received), received
    count = len(received)
    probed = dry_run("root", "connector", "a.sink", sink(URL, on_error="skip"))
    assert len(received) > count and "not probed" not in str(probed), probed

    # New code could log a secret that another user has written into the settings.
    write("keeper.js", "export function process() {}")
    cli("root", f"function deploy a.keeper {GUEST} --settings " + shlex.quote('{"token":"hunter2"}'))
    cli("ann", f"function deploy a.keeper {GUEST} --cpu-ms 900")
    has(cli("ann", "function deploy a.keeper keeper.js", fails=True), "write the secret itself")
    cli("root", "function delete a.keeper")

    # New code could put the secret into the error of its start.
    cli("root", f"function deploy a.guest {GUEST}")
    code = api("root", "GET functions/a.guest").json()["spec"]["component"]
    started = dry_run("root", "function", "a.guest", {"component": code, "settings": {"mode": SECRET}})
    assert started["error"] is None and "not probed" in str(started["effects"]), started

    write("a/project.toml", 'name = "a"\n[topic."a.in"]')
    write("a/specs/sink.json", json.dumps({"connector": {"a.sink": sink(URL)}}))
    cli("ann", "apply -C a")
    write("a/specs/sink.json", json.dumps({"connector": {"a.sink": sink(other)}}))
    has(cli("ann", "apply -C a", fails=True), "needs an administrator")

    right, wrong = ({"authorization": {"basic": {"username": "a", "password": word}}} for word in ["hunter2", "hunter3"])
    create("root", "connections", "a.crm", right)
    assert dry_run("ann", "connection", "a.crm", right) == dry_run("ann", "connection", "a.crm", wrong)
    assert [dry_run("root", "connection", "a.crm", spec)["action"] for spec in [right, wrong]] == ["none", "update"]

    # With this user name, a password with = looks like a parameter of the URL.
    stored, crafted, same = ({"type": "postgres-cdc", "settings": {"tables": ["t"], "url": f"postgres://{login}@127.0.0.1:1/shop"}} for login in ["app:hunter2=", "x/?y:***", "app:***"])
    api("root", "POST connectors", {"name": "a.pg"} | stored)
    api("root", "POST connectors", {"name": "a.plain"} | json.loads(json.dumps(stored).replace("hunter2=", "hunter2")))
    for user in ["reader", "root"]:
        change = dry_run(user, "connector", "a.pg", crafted)
        assert "hunter2" not in str(change) and change["error"], change
        # The refusal must not reveal whether the password has a =.
        plain = dry_run(user, "connector", "a.plain", crafted)
        assert plain["action"] == "update" and plain["error"] == change["error"], plain
        assert dry_run(user, "connector", "a.pg", same)["action"] == "none"

    for user, call, status in [("writer", {}, 403), ("ann", {"query": {"k": SECRET}}, 403), ("ann", {"headers": {"Host": "other"}}, 403), ("ann", {}, 201)]:
        target = {"id": "1", "destination": {"name": "a.chat"} | call}
        create(user, "rules", "a.r", {"input": {"topic": "a.in"}, "pattern": {"n": [1]}, "targets": [target]}, status)
    create("ann", "rules", "a.odd", ["no", "object"], 400)
    for kinds, typo in [("functions", "imputs"), ("rules", "patern"), ("schedules", "buss"), ("alerts", "sqll"), ("delays", "fromm")]:
        for user in ["ann", "root"]:
            has(create(user, kinds, "a.in", {typo: 1}, 400).text, "did you mean")
        create("reader", kinds, "a.in", {typo: 1}, 403)
    has(cli("root", "acl create ann --team a.b", fails=True), "overlap")
    assert other[7:] not in str(received), received

    # An administrator does not take a team's word for the component of some sources.
    for user, trusted in [("ann", {}), ("root", {"sources": code})]:
        api(user, f"PUT projects/a.{user}", {"generation": 0, "members": [f"topic/a.{user}", f"bus/a.{user}"], "components": {"sources": code}})
        api("root", f"PUT projects/after-{user}", {"generation": 0, "members": [f"bus/a.{user}"], "adopt": True})
        known = [one["components"] for reader in ["amy", "root"] for one in api(reader, "GET projects").json() if one["name"] == f"a.{user}"]
        assert known == [{"sources": code}, trusted], known
    for user, name, warns in [("root", "a.all", True), ("root", "all", False), ("ann", "a.all", False)]:
        assert ("other teams" in str(dry_run(user, "alert", name, {"destination": "a.chat"}))) == warns, (user, name)


def sharing():
    """The team a reads a table and calls a function of the team b, until b ends that."""
    sql("bob", "CREATE TABLE b.shared (word text)")
    cli("bob", f"function deploy b.guest {GUEST}")
    acl("acls", "read", "b.shared")
    for user, function in [("ann", "b.guest"), ("ann", "b.absent"), ("writer", "b.guest")]:
        api(user, f"GET topics/b.shared/records?function={function}", None, 403)
    api("bob", "GET topics/a.in/records?function=b.guest", None, 403)
    acl("acls", "write", "b.guest")
    cli("ann", "topic consume b.shared --function b.guest")
    sql("ann", "CREATE MATERIALIZED VIEW a.hidden AS SELECT count(*) AS n FROM b.shared")
    create("ann", "queues", "a-hidden", {"topic": "b.shared"})
    rule = {"input": {"topic": "b.shared"}, "pattern": {"n": [1]}, "targets": [{"id": "1", "topic": "a.out", "function": "b.guest"}]}
    create("ann", "rules", "a.hidden", rule)
    refusals = [sql("bob", "DROP TABLE b.shared CASCADE", 400), api("bob", "DELETE functions/b.guest", status=409).text]
    for text in refusals + [api("bob", f"GET {path}").text for path in ["queues", "objects", "export"]]:
        assert "hidden" not in text, text
    for name, refusal in [
        ("a-hidden", lambda name: api("bob", f"GET queues/{name}", status=403).text),
        ("a-hidden", lambda name: cli("bob", f"queue receive {name}", fails=True)),
        ("a.hidden", lambda name: api("bob", f"DELETE rules/{name}", status=403).text),
        ("a.hidden", lambda name: create("bob", "rules", name, rule, 403).text),
        ("a.chat", lambda name: create("bob", "destinations", name, {"url": URL, "method": "POST"}, 403).text),
    ]:
        assert refusal(name) == refusal("a-absent").replace("a-absent", name), refusal(name)

    acl("acls/delete", "read", "b.shared")
    until("the team sees the pause", lambda: "rule a.hidden has a problem" in api("ann", "GET cluster/problems").text)
    has(sql("ann", "SELECT message FROM system.problems"), "rule a.hidden has a problem")
    assert "hidden" not in api("bob", "GET cluster/problems").text + sql("bob", "SELECT * FROM system.problems")
    has(api("ann", "GET queues").text, "a-hidden")
    sql("bob", "DROP TABLE b.shared CASCADE")
    api("bob", "DELETE functions/b.guest")


def held_time():
    """A view of the team a waits for a paused stream of the team b."""
    sql("bob", "CREATE TABLE b.raw (word text)")
    sql("bob", "CREATE STREAM b.hidden WITH (topic = 'b.shared') AS SELECT word FROM b.raw")
    cli("bob", "wait b.hidden")
    cli("bob", "stream pause b.hidden")
    acl("acls", "read", "b.shared")
    sql("ann", "CREATE MATERIALIZED VIEW a.hours WITH (lateness = '1 second') AS "
               "SELECT date_bin(INTERVAL '1 hour', _timestamp) AS hour, count(*) AS n FROM b.shared GROUP BY 1")
    for path in ["streams/a.hours", "streams", "cluster/problems", "objects?health=true"]:
        until(path, lambda: "stream/b.hidden, which is paused" in api("root", f"GET {path}").text)
        text = api("ann", f"GET {path}").text
        assert "of another user, which is paused" in text and "b.hidden" not in text, text
        write("next-clock", "61000")
        pathlib.Path(FOLDER, "next-clock").replace(pathlib.Path(FOLDER, "clock"))


def share_groups():
    def first_answer():
        errors = []
        login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-256", "sasl.username": "reader", "sasl.password": "reader-password"}
        member = ShareConsumer(login | {"bootstrap.servers": KAFKA, "group.id": "a.workers", "error_cb": errors.append})
        member.subscribe(["a.jobs"])
        try:
            until("an answer", lambda: errors.extend(one.error() or one.value() for one in member.poll(0.2)) or errors)
        except KafkaException as error:
            errors.append(error)
        return str(errors[0])

    api("ann", "POST topics", {"name": "a.jobs"})
    api("ann", "PATCH groups/a.workers", {"configs": {"share.auto.offset.reset": "earliest"}})
    api("ann", "POST topics/a.jobs/records", {"records": [{"value": "the job"}]})
    has(first_answer(), "authorization failed")
    cli("root", "acl create reader --operation read --group a.workers")
    has(first_answer(), "the job")


URL = listen()
for prefix in "ab":
    create("root", "destinations", f"{prefix}.chat", {"url": f"{URL}/{prefix}", "method": "POST"})
globals()[PART]()
