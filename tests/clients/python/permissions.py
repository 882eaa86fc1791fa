"""Checks OAUTHBEARER, ACLs and the audit log with librdkafka. Tokens come from an identity provider made with Authlib.

permissions.py PROVIDER_PORT ADMIN_LISTENER OAUTH_LISTENER

The user billing may read and write the topics that start with "billing-", and read all groups. Prints the audit log.
"""

import http.server
import json
import sys
import threading
import time

from authlib.jose import JsonWebKey, jwt
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka import admin as kafka

PORT, ADMIN, OAUTH = sys.argv[1:]
AUDIT, PATIENCE = "__millstream_audit", 60
KEY, FORGED = (JsonWebKey.generate_key("RSA", 2048, {"kid": "one"}, is_private=True) for _ in range(2))


def token(key=KEY, algorithm="RS256", **claims):
    claims = {"sub": "billing", "iss": "provider", "aud": ["other", "kafka"], "exp": int(time.time()) + 600} | claims
    return jwt.encode({"alg": algorithm, "kid": "one"}, claims, key).decode()


class Provider(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.answer({"keys": [KEY.as_dict(is_private=False)]})

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.answer({"access_token": token(), "token_type": "Bearer"})

    def answer(self, body):
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())


LOGIN = {"bootstrap.servers": OAUTH, "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "OAUTHBEARER", "reconnect.backoff.max.ms": 500}
BILLING = LOGIN | {
    "sasl.oauthbearer.method": "oidc", "sasl.oauthbearer.token.endpoint.url": f"http://127.0.0.1:{PORT}/token",
    "sasl.oauthbearer.client.id": "billing", "sasl.oauthbearer.client.secret": "secret",
}  # fmt: skip


def until(what, probe):
    end = time.monotonic() + PATIENCE
    while not (found := probe()):
        assert time.monotonic() < end, what
    return found


def produce(producer, topic):
    """Returns the error code of a write, or None."""
    errors = []
    try:
        producer.produce(topic, topic, on_delivery=lambda error, _: errors.append(error))
    except KafkaException as error:
        return error.args[0].code()
    assert producer.flush(PATIENCE) == 0
    return errors[0] and errors[0].code()


def error_of(futures):
    error = next(iter(futures.values())).exception()
    return error and error.args[0].code()


def writes():
    producer = Producer(BILLING | {"enable.idempotence": True})
    assert produce(producer, "billing-in") is None
    # The last topic would be created automatically.
    for topic in ("secret", "missing", "billing-new"):
        assert produce(producer, topic) == KafkaError.TOPIC_AUTHORIZATION_FAILED, topic
    assert list(producer.list_topics(timeout=PATIENCE).topics) == ["billing-in"]


def reads_until_revoked(admin):
    consumer = Consumer(BILLING | {"group.id": "g", "group.protocol": "consumer", "auto.offset.reset": "earliest"})
    consumer.subscribe(["^.*"])
    assert consumer.poll(PATIENCE).value() == b"billing-in"
    (member,) = admin.describe_consumer_groups(["g"])["g"].result().members
    assert [one.topic for one in member.target_assignment.topic_partitions] == ["billing-in"]
    assert error_of(admin.create_acls([kafka.AclBinding("topic", "billing-in", "literal", "User:billing", "*", "read", "deny")])) is None
    assert consumer.poll(PATIENCE).error().code() == KafkaError.TOPIC_AUTHORIZATION_FAILED
    consumer.close()


def cold_storage(admin):
    """Checks that all rights on a topic are not enough to turn its cold storage on or off."""
    assert error_of(admin.create_acls([kafka.AclBinding("topic", "cold-", "prefixed", "User:billing", "*", "all", "allow")])) is None
    owner, option, refused = kafka.AdminClient(BILLING), "remote.storage.enable", KafkaError.CLUSTER_AUTHORIZATION_FAILED

    def create(client, name, value):
        return error_of(client.create_topics([kafka.NewTopic(name, 1, config={option: value})]))

    def alter(name, value, operation=kafka.AlterConfigOpType.SET):
        change = kafka.ConfigEntry(option, value, incremental_operation=operation)
        return error_of(owner.incremental_alter_configs([kafka.ConfigResource("topic", name, incremental_configs=[change])]))

    def replace(name, options):
        return error_of(owner.alter_configs([kafka.ConfigResource("topic", name, set_config=options)]))

    assert [create(owner, "cold-off", " TRUE"), create(owner, "cold-off", "false"), create(admin, "cold-on", "true")] == [refused, None, None]
    assert [alter("cold-off", "true"), alter("cold-on", "false"), alter("cold-on", None, kafka.AlterConfigOpType.DELETE)] == [refused] * 3
    assert [replace("cold-off", {option: "true"}), replace("cold-on", {"remote.log.delete.on.disable": "true"})] == [refused] * 2
    assert [alter("cold-on", "true"), replace("cold-on", {option: "true", "retention.ms": "1000"})] == [None, None]


def is_refused(text):
    errors = []
    producer = Producer(LOGIN | {"oauth_cb": lambda _: (text, time.time() + 600), "error_cb": errors.append})
    until(f"{text} is refused", lambda: producer.poll(0.05) >= 0 and any("invalid_token" in error.str() for error in errors))


def audit_log(admin):
    """Checks that even a super user cannot modify the audit log. Then prints the log up to a final topic deletion."""
    config = kafka.ConfigResource("topic", AUDIT, incremental_configs=[kafka.ConfigEntry("retention.ms", "1", incremental_operation=kafka.AlterConfigOpType.SET)])
    assert error_of(admin.incremental_alter_configs([config])) == KafkaError.TOPIC_AUTHORIZATION_FAILED
    assert error_of(admin.delete_topics([AUDIT])) == KafkaError.TOPIC_EXCEPTION
    assert produce(Producer({"bootstrap.servers": ADMIN}), AUDIT) == KafkaError.TOPIC_AUTHORIZATION_FAILED
    assert error_of(admin.delete_topics(["secret"])) is None
    consumer = Consumer({"bootstrap.servers": ADMIN, "group.id": "audit"})
    consumer.assign([TopicPartition(AUDIT, 0, 0)])
    while (event := json.loads(consumer.poll(PATIENCE).value())).get("action") != "DeleteTopics":
        print(json.dumps(event))
    consumer.close()


def main():
    provider = http.server.ThreadingHTTPServer(("127.0.0.1", int(PORT)), Provider)
    threading.Thread(target=provider.serve_forever, daemon=True).start()
    admin = kafka.AdminClient({"bootstrap.servers": ADMIN})
    for topic in ("billing-in", "secret"):
        assert error_of(admin.create_topics([kafka.NewTopic(topic, 1)])) is None
    writes()
    reads_until_revoked(admin)
    cold_storage(admin)
    wrong = [{"exp": 1}, {"exp": None}, {"nbf": 2**40}, {"iss": "other"}, {"aud": "other"}, {"sub": ""}]
    for text in (token(FORGED), token(b"k" * 32, "HS256"), *(token(**claims) for claims in wrong)):
        is_refused(text)
    audit_log(admin)


main()
