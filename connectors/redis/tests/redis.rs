//! Tests of the sink against a real server. They also cover the host's rows and ids.

#![cfg(test)]

use millstream_connect::testing::{Process, TOPIC, check_sink, merged};
use millstream_connect::{ConnectorTypes, Severity};
use millstream_connector_redis::RedisSink;
use millstream_connector_redis::testing::Redis;
use millstream_schema::SchemaType;
use millstream_task::State;
use millstream_testing::own_port;
use millstream_types::internal_topics::SOURCE_POSITIONS_TOPIC;
use serde_json::{Value, json};

fn types() -> ConnectorTypes {
    ConnectorTypes::default().with_sink(RedisSink)
}

/// A node with a topic, and a server.
struct Rig {
    process: Process,
    redis: Redis,
}

impl Rig {
    fn new(arguments: &[&str]) -> Self {
        Self::with_topic(true, arguments)
    }

    fn with_topic(is_compacted: bool, arguments: &[&str]) -> Self {
        let process = Process::start(types());
        process.block_on(process.node.create_topic(TOPIC, 1, is_compacted));
        let redis = Redis::start(arguments);
        Self { process, redis }
    }

    fn spec(&self, settings: Value) -> Value {
        let settings = merged(json!({"url": self.redis.url()}), settings);
        json!({"type": "redis", "topics": [TOPIC], "on_error": "dead-letter", "settings": settings})
    }

    fn deploy(&self, settings: Value) {
        self.process.deploy(self.spec(settings));
    }

    /// Appends one batch. An empty value is a tombstone.
    fn produce(&self, records: &[(&str, &str)]) {
        let records = Vec::from_iter(records.iter().map(|(key, value)| {
            (
                Some(key.as_bytes()),
                (!value.is_empty()).then_some(value.as_bytes()),
            )
        }));
        self.process
            .block_on(self.process.node.produce_to(TOPIC, 0, &records));
    }

    #[track_caller]
    fn until_prints(&self, command: &str, expected: &str) {
        let words = Vec::from_iter(command.split(' '));
        self.process
            .until(&format!("{command} prints {expected}"), || {
                self.redis.cli(&words) == expected
            });
    }

    #[track_caller]
    fn until_committed(&self, offset: i64) {
        self.process
            .until("a commit", || self.process.node.committed() == Some(offset));
    }

    #[track_caller]
    fn until_retrying(&self, part: &str) {
        self.process.until(part, || {
            self.process.until_error(State::Retrying).contains(part)
        });
    }

    /// Returns the findings of a probe, one on each line.
    fn probe(&self, settings: Value) -> String {
        let spec = self.spec(settings);
        let probe = async { self.process.node.connectors().probe("c", &spec).await };
        let findings = match self.process.block_on(probe) {
            Ok(findings) => findings,
            Err(error) => return format!("invalid: {error}"),
        };
        let lines = findings.iter().map(|finding| match finding.severity {
            Severity::Error => format!("error: {}", finding.message),
            Severity::Warning => format!("warning: {}", finding.message),
            Severity::Note => format!("note: {}", finding.message),
        });
        Vec::from_iter(lines).join("\n")
    }
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    assert!(
        parts.iter().all(|part| text.contains(part)),
        "{parts:?} are not all in: {text}"
    );
}

#[test]
fn sink_conforms() {
    check_sink(types, &mut Redis::start(&[]));
}

#[test]
fn a_hash_is_replaced_whole_and_expires() {
    let rig = Rig::new(&[]);
    rig.redis.cli(&["RPUSH", "t:1", "of another type"]);
    let settings = json!({"format": "hash", "ttl_ms": 600_000});
    assert_has(
        &rig.probe(settings.clone()),
        &["warning", "\"t:1\" is a list"],
    );
    rig.produce(&[("1", r#"{"a":"x\"y","b":[1],"c":0.10,"d":null}"#)]);
    rig.deploy(settings);
    rig.process.until_stopped("another writer");
    rig.process.accept();
    rig.until_prints("HGETALL t:1", "a\nx\"y\nb\n[1]\nc\n0.10");
    // The second change is refused, so the first one counts.
    rig.produce(&[("1", r#"{"d":4}"#), ("1", r#"{"d":null}"#)]);
    rig.until_committed(3);
    assert_eq!(rig.redis.cli(&["HGETALL", "t:1"]), "d\n4");
    let left: i64 = rig.redis.cli(&["PTTL", "t:1"]).parse().unwrap();
    assert!((1..=600_000).contains(&left), "{left}");
    let letters = rig.process.node.dead_letters();
    assert!(
        matches!(&letters[..], [(2, reason)] if reason.contains("format=json")),
        "{letters:?}"
    );
    rig.produce(&[("1", "")]);
    rig.until_prints("EXISTS t:1", "0");
}

#[test]
fn lost_keys_are_written_again() {
    let mut rig = Rig::new(&[]);
    rig.produce(&[("a", r#"{"n":1}"#), ("b", r#"{"n":1}"#)]);
    rig.deploy(json!({}));
    rig.until_committed(2);
    rig.redis.cli(&["SAVE"]);
    rig.produce(&[("a", r#"{"n":2}"#), ("b", "")]);
    rig.until_committed(4);
    // The server comes back with its old file, and a new record must not hide that.
    rig.redis.server.kill();
    rig.produce(&[("c", r#"{"n":3}"#)]);
    rig.redis.server.restart();
    let rows = "{\"n\":2}\n\n{\"n\":3}";
    rig.until_prints("MGET t:a t:b t:c", rows);
    rig.redis.cli(&["FLUSHALL"]);
    rig.until_prints("MGET t:a t:b t:c", rows);
    rig.deploy(json!({"format": "hash"}));
    rig.until_prints("HGET t:a n", "2");
    rig.deploy(json!({"prefix": "other/"}));
    rig.until_prints("GET other/a", r#"{"n":2}"#);
}

#[test]
fn a_full_or_read_only_server_is_an_outage() {
    let rig = Rig::new(&[]);
    rig.produce(&[("a", "{}")]);
    rig.deploy(json!({}));
    rig.until_committed(1);
    rig.redis.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    rig.produce(&[("b", "{}")]);
    rig.until_retrying("raise its maxmemory");
    rig.redis.cli(&["REPLICAOF", "127.0.0.1", "1"]);
    rig.redis.cli(&["CONFIG", "SET", "maxmemory", "0"]);
    rig.until_retrying("must lead to the primary");
    assert_has(&rig.probe(json!({})), &["error", "READONLY"]);
    rig.redis.cli(&["REPLICAOF", "NO", "ONE"]);
    rig.until_committed(2);
    assert_eq!(rig.redis.cli(&["GET", "t:b"]), "{}");
    assert_eq!(rig.process.node.dead_letters(), []);
}

#[test]
fn the_tombstone_of_a_former_key_spares_the_new_row() {
    let rig = Rig::new(&[]);
    rig.produce(&[(r#"{"id":7}"#, r#"{"id":7}"#)]);
    rig.deploy(json!({}));
    rig.until_committed(1);
    // The form of the keys outlasts the task.
    rig.deploy(json!({"ttl_ms": 600_000}));
    rig.produce(&[(r#"{"no":7}"#, r#"{"no":7}"#), (r#"{"id":7}"#, "")]);
    rig.process.until_stopped(r#"the key {"no":7}"#);
    assert_eq!(rig.redis.cli(&["KEYS", "t:*"]), "t:7");
    rig.process.accept();
    rig.until_committed(3);
    assert_eq!(rig.redis.cli(&["KEYS", "t:*"]), r#"t:%{"no":7}"#);
}

#[test]
fn envelopes_become_plain_rows_by_key_even_without_compaction() {
    let rig = Rig::with_topic(false, &[]);
    let row = json!({"type": ["object", "null"], "properties": {
        "price": {"type": "string", "millstream.type": "decimal", "millstream.scale": 2,
            "millstream.encoding": "org.apache.kafka.connect.data.Decimal"},
        "tags": {"type": "string", "millstream.type": "json"},
    }});
    let schema = json!({"type": "object", "properties": {
        "before": row, "after": row, "source": {"type": "object"}, "op": {"type": "string"},
    }});
    let schemas = &rig.process.node.schemas;
    schemas
        .register("t-value", SchemaType::Json, &schema.to_string(), &[])
        .unwrap();
    let envelope = |op: &str, after: &str| {
        format!(r#"{{"before":null,"after":{after},"source":{{}},"op":"{op}"}}"#)
    };
    rig.produce(&[
        ("a", &envelope("c", r#"{"price":"BNI=","tags":"[1,\n2]"}"#)),
        ("b", &envelope("c", "{}")),
        ("b", &envelope("d", "null")),
        (
            "a",
            &envelope("u", r#"{"tags":"__debezium_unavailable_value"}"#),
        ),
        ("a", &envelope("u", r#"{"tags":"1","tags":"2"}"#)),
    ]);
    rig.deploy(json!({}));
    rig.until_committed(5);
    assert_eq!(
        rig.redis.cli(&["MGET", "t:a", "t:b"]),
        r#"{"price":12.34,"tags":[1, 2]}"#
    );
    let letters = format!("{:?}", rig.process.node.dead_letters());
    assert_has(
        &letters,
        &["(3, ", "REPLICA IDENTITY FULL", "(4, ", "a field twice"],
    );
}

#[test]
fn probe_names_the_remedy_and_changes_nothing() {
    let rig = Rig::new(&["--maxmemory", "64mb"]);
    assert_eq!(rig.probe(json!({})), "");
    rig.redis
        .cli(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    assert_has(
        &rig.probe(json!({})),
        &["warning", "allkeys-lru", "noeviction"],
    );
    let user = ["ACL", "SETUSER", "app", "on", ">hunter2", "~t:*"];
    rig.redis.cli(&user);
    let url = |login: &str| rig.redis.url().replace("//", &format!("//{login}@")) + "/2";
    let denied = rig.probe(json!({"url": url("app:hunter2")}));
    let remedy = denied.split_once("~PREFIX* ").expect(&denied).1;
    rig.redis
        .cli(&Vec::from_iter(user.into_iter().chain(remedy.split(' '))));
    let allowed = rig.probe(json!({"url": url("app"), "password": "hunter2"}));
    assert!(allowed.starts_with("warning"), "{allowed}");
    assert_eq!(rig.redis.cli(&["INFO", "keyspace"]), "# Keyspace");
    rig.produce(&[("a", "{}")]);
    rig.deploy(json!({"url": url("app:hunter2")}));
    rig.until_prints("-n 2 GET t:a", "{}");
    rig.deploy(json!({"url": url("app:hunter3")}));
    let refused = rig.process.until_error(State::Failed);
    assert_has(&refused, &["WRONGPASS", "`password`"]);
    for (settings, part) in [
        (json!({"url": "http://hunter3@cache"}), "redis://USER"),
        (json!({"url": "redis://hunter3@cache"}), ":PASSWORD@HOST"),
        (json!({"prefix": "t:{id}"}), "settings.prefix"),
        (json!({"tls": {"ca_file": "/ca"}}), "rediss://"),
        (json!({"ttl_ms": 0}), "ttl_ms"),
    ] {
        let message = rig.probe(settings);
        assert_has(&message, &["invalid", part]);
        assert!(!message.contains("hunter3"), "{message}");
    }
}

#[test]
fn probe_warns_of_topics_with_one_prefix() {
    let Rig { process, redis } = Rig::new(&[]);
    process.block_on(process.node.create_topic("t2", 1, true));
    let settings = json!({"url": redis.url(), "prefix": "row:"});
    let spec = json!({"type": "redis", "topics": ["t*"], "settings": settings});
    let probe = async { process.node.connectors().probe("c", &spec).await };
    let findings = process.block_on(probe).unwrap();
    assert_has(
        &findings[0].message,
        &["t2", "both write to the keys row:ID"],
    );
}

#[test]
fn a_cluster_is_refused() {
    let bus_port = own_port().to_string();
    let rig = Rig::new(&["--cluster-enabled", "yes", "--cluster-port", &bus_port]);
    assert_has(&rig.probe(json!({})), &["error", "Redis Cluster"]);
    rig.deploy(json!({}));
    assert_has(&rig.process.until_error(State::Failed), &["Redis Cluster"]);
}

#[test]
fn tls_checks_both_certificates() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: String| {
        let path = folder.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let certified = || rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let own = certified();
    let certificate = write("own.crt", own.cert.pem());
    let key = write("own.key", own.signing_key.serialize_pem());
    let stranger = write("other.crt", certified().cert.pem());
    let port = own_port().to_string();
    let arguments = format!(
        "--tls-port {port} --tls-cert-file {certificate} --tls-key-file {key} --tls-ca-cert-file {certificate}"
    );
    let rig = Rig::new(&Vec::from_iter(arguments.split(' ')));
    rig.produce(&[("a", "{}")]);
    let url = format!("rediss://localhost:{port}");
    let tls = json!({"ca_file": certificate, "certificate_file": certificate, "key_file": key});
    rig.deploy(json!({"url": url, "tls": tls}));
    rig.until_prints("GET t:a", "{}");
    for (url, tls, part) in [
        (url.clone(), json!({"ca_file": stranger}), "tls.ca_file"),
        (
            url.replace("localhost", "127.0.0.1"),
            tls,
            "one of its names",
        ),
        (
            url.clone(),
            json!({"ca_file": certificate}),
            "tls.certificate_file",
        ),
        (
            url.clone(),
            json!({"ca_file": key}),
            "expected certificates",
        ),
        (url.replace("rediss", "redis"), json!({}), "rediss://"),
    ] {
        assert_has(
            &rig.probe(json!({"url": url, "tls": tls})),
            &["error", part],
        );
    }
}

#[test]
fn a_snapshot_deletes_only_the_keys_of_its_prefix() {
    let rig = Rig::new(&[]);
    let fill = "for n = 1, 3000 do redis.call('SET', 'a*' .. n, n) end redis.call('SET', 'ab', 1)";
    rig.redis.cli(&["EVAL", fill, "0"]);
    rig.produce(&[("x", "{}")]);
    rig.deploy(json!({"prefix": "a*"}));
    rig.process.until_stopped("another writer");
    rig.process.accept();
    rig.until_committed(1);
    let process = &rig.process;
    // A snapshot that fails halfway leaves a warning.
    rig.redis.cli(&["ACL", "SETUSER", "default", "-del"]);
    assert_has(&process.snapshot(false).unwrap_err(), &["NOPERM"]);
    process.until("a warning", || {
        process.warnings().contains("did not finish")
    });
    rig.redis.cli(&["ACL", "SETUSER", "default", "+del"]);
    process.snapshot(false).unwrap();
    rig.until_committed(1);
    assert_eq!(rig.redis.cli(&["KEYS", r"a\**"]), "a*x");
    assert_eq!(rig.redis.cli(&["GET", "ab"]), "1");
    assert_eq!(process.warnings(), "");

    let mut other = millstream_connect::testing::key();
    other.name = "other".to_owned();
    for (prefix, database, overlaps) in [("a", 0, true), ("a*b", 0, true), ("a*", 1, false)] {
        let url = format!("{}/{database}", rig.redis.url());
        let spec = rig.spec(json!({"prefix": prefix, "url": url}));
        process
            .block_on(process.host().deploy(other.clone(), spec))
            .unwrap();
        assert_eq!(process.snapshot(false).is_err(), overlaps, "{prefix}");
    }
    rig.deploy(json!({"prefix": ""}));
    assert_has(&process.snapshot(false).unwrap_err(), &["empty `prefix`"]);
}

#[test]
fn an_appended_row_has_its_origin() {
    let rig = Rig::with_topic(false, &[]);
    rig.produce(&[("sensors/hall", r#"{"celsius":21}"#)]);
    rig.deploy(json!({}));
    rig.until_committed(1);
    let key = rig.redis.cli(&["KEYS", "t:*"]);
    let row = rig.redis.cli(&["GET", &key]);
    assert_has(
        &row,
        &[
            r#"{"celsius":21,"_timestamp":""#,
            r#"Z","_key":"sensors/hall"}"#,
        ],
    );
}

#[test]
fn one_old_row_among_many_other_keys_is_found() {
    let rig = Rig::new(&[]);
    let fill = "for n = 1, 200000 do redis.call('SET', n, n) end redis.call('SET', '[t]old', 1)";
    rig.redis.cli(&["EVAL", fill, "0"]);
    assert_eq!(rig.probe(json!({})), "");
    assert_has(&rig.probe(json!({"prefix": "[t]"})), &["[t]old"]);
    rig.produce(&[("x", "{}")]);
    rig.deploy(json!({"prefix": "[t]"}));
    rig.process.until_stopped("another writer");
}

#[test]
fn a_sink_of_0_2_has_not_noted_its_target_and_goes_on() {
    let mut rig = Rig::new(&[]);
    rig.produce(&[("1", "{}")]);
    rig.deploy(json!({}));
    rig.until_committed(1);
    rig.process.kill();
    let Process { node, .. } = &rig.process;
    let notes = node.topics.records(SOURCE_POSITIONS_TOPIC, 0);
    let is_new = |key: &&[u8]| key.ends_with(b"own target") || key.starts_with(b"notes:shared");
    let deletions = Vec::from_iter(
        notes
            .keys
            .iter()
            .flatten()
            .filter(is_new)
            .map(|it| (Some(it), None)),
    );
    assert!(deletions.len() >= 2);
    rig.process
        .block_on(node.produce_to(SOURCE_POSITIONS_TOPIC, 0, &deletions));
    rig.process.restart();
    rig.produce(&[("2", "{}")]);
    rig.until_committed(2);
    assert_eq!(rig.process.warnings(), "");
}
