//! The MQTT source against Mosquitto.

#![cfg(test)]

use millstream_connect::testing::{DEAD_LETTERS, Process, Queue, TOPIC, check_queue, key, merged};
use millstream_connect::{ConnectorTypes, Finding, Severity};
use millstream_connector_mqtt::MqttSource;
use millstream_connector_mqtt::testing::Mosquitto;
use millstream_task::State;
use millstream_task_memory::Operation;
use millstream_types::{ClusterId, ErrorKind};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

fn types() -> ConnectorTypes {
    ConnectorTypes::default().with_source(MqttSource)
}

fn client_id() -> String {
    format!("millstream-c-{}", ClusterId::ZERO)
}

struct Rig {
    process: Process,
    broker: Mosquitto,
}

impl Rig {
    fn new(broker: Mosquitto) -> Self {
        let process = Process::start(types());
        Self { process, broker }
    }

    fn running(config: &str) -> Self {
        let rig = Self::new(Mosquitto::start(config));
        rig.run(json!({}), "fail");
        rig
    }

    fn spec(&self, settings: Value, policy: &str) -> Value {
        let settings = merged(self.broker.spec()["settings"].take(), settings);
        json!({"type": "mqtt", "topics": [TOPIC], "on_error": policy, "settings": settings})
    }

    fn run(&self, settings: Value, policy: &str) {
        self.process.deploy(self.spec(settings, policy));
        self.until_subscribed();
    }

    fn until_subscribed(&self) {
        self.process.until("the source has subscribed", || {
            let status = self.process.status().unwrap();
            let mut positions = status
                .tasks
                .iter()
                .filter_map(|task| task.position.as_ref());
            status.caught_up
                && positions
                    .next_back()
                    .is_some_and(|at| at["client_id"].is_string())
        });
    }

    fn probe(&self, settings: Value) -> Vec<Finding> {
        let spec = self.spec(settings, "fail");
        let probe = async { self.process.node.connectors().probe("c", &spec).await };
        self.process.block_on(probe).unwrap()
    }

    /// Waits for a record, and returns all of them as `KEY=VALUE`, with `!` if they were retained.
    #[track_caller]
    fn records_up_to(&self, last: &str) -> String {
        let mut shown = Vec::new();
        self.process.until(last, || {
            let records = self.process.node.topics.records(TOPIC, 0);
            let text = |bytes: Option<&[u8]>| {
                String::from_utf8_lossy(bytes.unwrap_or(b"null")).into_owned()
            };
            let show = |at| {
                let mark = "!".repeat(records.headers.get(at).count());
                let key = text(records.keys.get(at));
                format!("{key}={}{mark}", text(records.values.get(at)))
            };
            shown = (0..records.len()).map(show).collect();
            shown.iter().any(|record| record == last)
        });
        shown.join(" ")
    }

    #[track_caller]
    fn until_warning(&self, part: &str) {
        self.process
            .until(part, || self.process.warnings().contains(part));
    }

    fn notices(&self) -> String {
        format!("{:?}", self.process.status().unwrap().tasks[0].notices)
    }

    fn connections(&self) -> usize {
        let log = self.broker.server.log();
        log.matches(&format!(" as {} ", client_id())).count()
    }
}

#[track_caller]
fn assert_has(message: &str, part: &str) {
    assert!(message.contains(part), "{part:?} is not in: {message}");
}

#[track_caller]
fn assert_finding(findings: &[Finding], severity: Severity, part: &str) {
    assert_eq!(findings.len(), 1, "{findings:?}");
    assert_eq!(findings[0].severity, severity, "{findings:?}");
    assert_has(&findings[0].message, part);
}

#[test]
fn the_source_conforms() {
    check_queue(types(), &mut Mosquitto::start(""));
}

#[test]
fn filters_follow_the_settings_and_only_recent_ones_repeat_retained_messages() {
    let rig = Rig::new(Mosquitto::start(""));
    rig.broker.publish("-q 1 -r -t sensors/a -m 1", "");
    rig.broker.publish("-q 1 -r -t doors/a -m 2", "");
    rig.run(json!({}), "fail");
    rig.records_up_to("sensors/a=1!");
    rig.run(json!({"filters": "sensors/#, doors/+"}), "fail");
    rig.records_up_to("doors/a=2!");
    rig.run(json!({"filters": ["doors/+"]}), "fail");
    rig.process.until("the old filter is gone", || {
        let tasks = rig.process.status().unwrap().tasks;
        (tasks[0].position.as_ref()).is_some_and(|at| at["filters"] == json!(["doors/+"]))
    });
    rig.broker.publish("-q 1 -t sensors/a -m 3", "");
    rig.broker.publish("-q 2 -r -t doors/a -n", "");
    rig.records_up_to("doors/a=null");
    assert_eq!(rig.notices(), "[]");
    rig.broker.publish("-q 0 -t doors/b -m 4", "");
    assert_eq!(
        rig.records_up_to("doors/b=4"),
        "sensors/a=1! doors/a=2! doors/a=2! doors/a=null doors/b=4"
    );
    rig.process
        .until("a notice", || rig.notices().contains("has QoS 0"));
}

#[test]
fn a_filter_that_a_crash_of_the_broker_has_lost_is_added_again() {
    let mut rig = Rig::running("persistence true");
    // The broker saves the session when it stops.
    rig.broker.server.restart();
    rig.broker.publish("-q 1 -r -t doors/a -m 1", "");
    rig.run(json!({"filters": "sensors/#, doors/+"}), "fail");
    rig.records_up_to("doors/a=1!");
    rig.process.block_on(rig.process.host().stop());
    rig.broker.server.kill();
    rig.broker.server.restart();
    rig.broker.publish("-q 1 -r -t doors/b -m 2", "");
    rig.process.restart();
    rig.records_up_to("doors/b=2!");
    assert!(!rig.process.warnings().contains("no longer had the session"));
}

#[test]
fn a_lost_session_is_a_warning_until_it_is_accepted() {
    let mut rig = Rig::running("");
    rig.broker.server.restart();
    rig.until_warning("no longer had the session");
    rig.until_subscribed();
    rig.process.restart();
    rig.until_warning("no longer had the session");
    rig.broker.send(&["1"]);
    rig.records_up_to("sensors/a=1");
    let spec = rig.spec(json!({}), "fail");
    let accept = |position| Ok(types().accept(&spec, position, &[])?);
    let host = rig.process.host();
    rig.process
        .block_on(host.edit_positions(&key(), accept))
        .unwrap();
    rig.broker.send(&["2"]);
    rig.records_up_to("sensors/a=2");
    assert_eq!(rig.process.warnings(), "");
}

#[test]
fn a_session_that_was_created_without_its_subscription_gets_it() {
    let mut rig = Rig::running("");
    rig.process.block_on(rig.process.host().stop());
    rig.broker.server.restart();
    // The broker gets the CONNECT, and the node dies before the answer.
    let trap = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("mqtt://{}", trap.local_addr().unwrap());
    rig.broker.set_available(false);
    rig.process.restart();
    rig.process.deploy(rig.spec(json!({"url": url}), "fail"));
    let (mut source, _) = trap.accept().unwrap();
    let mut connect = [0; 200];
    let length = source.read(&mut connect).unwrap();
    let mut broker = TcpStream::connect(("127.0.0.1", rig.broker.server.port())).unwrap();
    broker.write_all(&connect[..length]).unwrap();
    broker.read_exact(&mut [0; 4]).unwrap();
    rig.process.kill();
    drop((trap, source, broker));
    rig.broker.publish("-q 1 -r -t sensors/a -m 1", "");
    rig.broker.set_available(true);
    rig.process.restart();
    rig.process.deploy(rig.spec(json!({}), "fail"));
    rig.records_up_to("sensors/a=1!");
}

#[test]
fn a_message_above_the_limit_follows_the_policy_on_one_connection() {
    let rig = Rig::new(Mosquitto::start(""));
    let limit = json!({"message_bytes_max": 1_024});
    rig.run(limit.clone(), "fail");
    let sizes = [1_500, 3_000_000].map(|size| "x".repeat(size));
    rig.broker.send(&["1", &sizes[0], &sizes[1], "2"]);
    let message = rig.process.until_error(State::Failed);
    assert_has(&message, "a message of \"sensors/a\": it has 1513 bytes");
    rig.run(limit, "dead-letter");
    assert_eq!(rig.records_up_to("sensors/a=2"), "sensors/a=1 sensors/a=2");
    let topics = &rig.process.node.topics;
    rig.process.until("both are dead letters", || {
        topics.records(DEAD_LETTERS, 0).len() == 2
    });
    assert_eq!(rig.connections(), 2);
}

#[test]
fn the_connection_lives_while_the_log_takes_nothing() {
    let rig = Rig::new(Mosquitto::start("log_type all"));
    // The first count of dropped messages changes the position, and a failure to store a position
    // ends the connection.
    rig.run(json!({"keep_alive_s": 1, "warn_of_drops": false}), "fail");
    let topics = &rig.process.node.topics;
    topics.fail_next(Operation::Append, 10_000, ErrorKind::Unavailable);
    rig.broker.send(&["1"]);
    rig.process.until_error(State::Retrying);
    let pings = || rig.broker.server.log().matches("Received PINGREQ").count();
    let before = pings();
    rig.process.until("pings for more than two intervals", || {
        pings() >= before + 6
    });
    topics.clear_faults();
    rig.broker.send(&["2"]);
    assert_eq!(rig.records_up_to("sensors/a=2"), "sensors/a=1 sensors/a=2");
    assert_eq!(rig.connections(), 1);
}

#[test]
fn messages_that_a_full_queue_has_lost_are_a_warning() {
    let mut rig = Rig::running("max_queued_messages 2\nsys_interval 1");
    rig.process.until("the first count is stored", || {
        let tasks = rig.process.status().unwrap().tasks;
        (tasks[0].position.as_ref()).is_some_and(|at| at["dropped"] == 0)
    });
    assert_eq!(rig.process.warnings(), "");
    rig.process.kill();
    rig.broker
        .publish("-q 1 -t sensors/a -l", &"1\n".repeat(50));
    rig.process.restart();
    rig.until_warning("the broker has dropped messages");
    assert!(rig.process.node.values().iter().all(|value| value == "1"));
}

#[test]
fn a_second_client_with_the_same_id_is_a_warning() {
    let rig = Rig::running("");
    let other = Process::start(types());
    other.deploy(rig.spec(json!({}), "fail"));
    rig.until_warning("another client has the id");
}

#[test]
fn a_probe_leaves_the_session_alone_and_a_delete_ends_it() {
    let rig = Rig::running("");
    assert_eq!(rig.probe(json!({})), []);
    rig.broker.send(&["1"]);
    rig.records_up_to("sensors/a=1");
    assert_eq!(rig.connections(), 1);
    let host = rig.process.host();
    rig.process.block_on(host.delete(&key())).unwrap();
    rig.broker.send(&["2"]);
    rig.run(json!({}), "fail");
    rig.broker.send(&["3"]);
    assert_eq!(rig.records_up_to("sensors/a=3"), "sensors/a=1 sensors/a=3");
    assert_eq!(rig.process.warnings(), "");
}

#[test]
fn a_probe_keeps_a_session_that_the_broker_names_after_the_user() {
    let rig = Rig::new(Mosquitto::start("use_username_as_clientid true"));
    let login = json!({"url": rig.broker.url().replace("://", "://app@")});
    rig.run(login.clone(), "fail");
    assert_finding(&rig.probe(login), Severity::Warning, "one session");
    rig.broker.publish("-u device -q 1 -t sensors/a -m 1", "");
    rig.records_up_to("sensors/a=1");
    assert_eq!(rig.process.warnings(), "");
}

#[test]
fn a_subscription_with_qos_0_is_a_warning() {
    let rig = Rig::running("max_qos 0");
    rig.until_warning("grants only QoS 0 for [\"sensors/#\"]");
    assert_finding(&rig.probe(json!({})), Severity::Warning, "only QoS 0");
}

#[test]
fn a_refused_subscription_stops_the_source() {
    let folders = std::fs::read_dir("/usr/lib").unwrap().flatten();
    let mut plugins = folders.map(|folder| folder.path().join("mosquitto_dynamic_security.so"));
    let plugin = plugins.find(|path| path.exists()).unwrap();
    let config = format!("plugin {}\nplugin_opt_config_file rules", plugin.display());
    let rules = r#"{"defaultACLAccess": {"subscribe": false}}"#;
    let rig = Rig::new(Mosquitto::start_with_files(&config, &[("rules", rules)]));
    let refusal = "refuses the subscription to \"sensors/#\"";
    assert_finding(&rig.probe(json!({})), Severity::Error, refusal);
    rig.process.deploy(rig.spec(json!({}), "skip"));
    assert_has(&rig.process.until_error(State::Failed), refusal);
}

#[test]
fn tls_and_the_password_are_checked() {
    let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let files = [
        ("certificate", identity.cert.pem()),
        ("key", identity.signing_key.serialize_pem()),
        // The password is "secret-pw".
        ("users", "app:$7$101$BSa+Q0/heMKCjrvl$l5xHul//A1CZibgDYqFtozupE14vfyCrFItBQmwS71hfLTG72Da4JzTO0WMRDEEbwRU5BEX99SOy0KNWSEubkA==".to_owned()),
    ];
    let files = files.each_ref().map(|(name, text)| (*name, text.as_str()));
    let config = "certfile certificate\nkeyfile key\npassword_file users";
    let rig = Rig::new(Mosquitto::start_with_files(config, &files));
    let url = rig.broker.url().replace("mqtt://", "mqtts://app@");
    let ca_file = rig.broker.server.folder().join("certificate");
    let good = json!({"url": url, "password": "secret-pw", "tls": {"ca_file": ca_file}});
    for (change, part) in [
        (json!({"password": "wrong-pw"}), "check the user"),
        (json!({"tls": {}}), "tls.ca_file"),
        (
            json!({"url": url.replace("mqtts", "mqtt"), "tls": {}}),
            "mqtts://",
        ),
        (json!({"url": "mqtts://app@127.0.0.1:1"}), "cannot reach"),
    ] {
        let findings = rig.probe(merged(good.clone(), change));
        assert_finding(&findings, Severity::Error, part);
    }
    rig.run(good, "fail");
    let login = format!("--cafile {} -u app -P secret-pw", ca_file.display());
    rig.broker
        .publish(&format!("{login} -q 1 -t sensors/a -m 1"), "");
    rig.records_up_to("sensors/a=1");
}

#[test]
fn certificates_of_version_1_work_with_a_pin() {
    let pem = include_str!("../../../crates/base/tls/testdata/version-1.pem");
    let config = "certfile pem\nkeyfile pem\nallow_anonymous true";
    let rig = Rig::new(Mosquitto::start_with_files(config, &[("pem", pem)]));
    let url = rig.broker.url().replace("mqtt://", "mqtts://");
    let file = rig.broker.server.folder().join("pem");
    let findings = rig.probe(json!({"url": url, "tls": {"ca_file": file}}));
    assert_finding(&findings, Severity::Error, "`tls.pinned_file` in place of");
    assert_finding(&findings, Severity::Error, "it is not of X.509 version 3");
    rig.run(json!({"url": url, "tls": {"pinned_file": file}}), "fail");
}

#[test]
fn invalid_settings_are_refused_by_name() {
    for (change, expected) in [
        (json!({"url": "ws://broker"}), "WebSockets are not"),
        (json!({"url": "mqtt://broker/a"}), "belong into `filters`"),
        (json!({"password": "secret-pw"}), "a user for the password"),
        (json!({"filters": "a/#/b"}), "settings.filters is \"a/#/b\""),
        (json!({"filters": "a,"}), "settings.filters is \"\""),
        (json!({"filters": []}), "at least one"),
    ] {
        let settings = merged(json!({"url": "mqtt://broker", "filters": "#"}), change);
        let spec = json!({"type": "mqtt", "topics": [TOPIC], "settings": settings});
        assert_has(&types().check(&spec).unwrap_err().to_string(), expected);
    }
}
