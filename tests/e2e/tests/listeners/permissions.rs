//! `kafka-acls`, OAUTHBEARER and the audit log, with real clients.

use millstream_e2e::{Node, eventually, kafka_tools, run_script};
use millstream_testing::own_port;
use serde_json::Value;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// Runs `kafka-acls` once per call, and returns the last output.
fn kafka_acls(node: &Node, calls: &[&str]) -> String {
    let call = |args: &&str| {
        let args = ["--bootstrap-server", &node.kafka]
            .into_iter()
            .chain(args.split(' '));
        (
            "org.apache.kafka.tools.AclCommand",
            args.map(str::to_owned).collect(),
            "",
        )
    };
    let mut ended = kafka_tools(&calls.iter().map(call).collect::<Vec<_>>());
    assert!(ended.iter().all(|(status, _)| *status == 0), "{ended:?}");
    ended.pop().unwrap().1
}

#[test]
fn token_user_gets_permissions_from_kafka_acls() {
    // The provider starts later than the node.
    let port = own_port().to_string();
    let node = Node::start(&[
        "listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0",
        "super.users=User:ANONYMOUS",
        "sasl.enabled.mechanisms=OAUTHBEARER",
        &format!("sasl.oauthbearer.jwks.endpoint.url=http://127.0.0.1:{port}/keys"),
        "sasl.oauthbearer.expected.issuer=provider",
        "sasl.oauthbearer.expected.audience=kafka",
        "group.consumer.min.heartbeat.interval.ms=200",
        "group.consumer.heartbeat.interval.ms=200",
    ]);
    let listed = kafka_acls(
        &node,
        &[
            "--add --allow-principal User:billing --operation Read --operation Write --topic billing- --resource-pattern-type prefixed",
            "--add --allow-principal User:billing --consumer --topic secret --group *",
            "--remove --force --topic secret",
            "--list",
        ],
    );
    assert!(
        listed.contains("name=billing-, patternType=PREFIXED") && !listed.contains("secret"),
        "{listed}"
    );
    let events = run_script(
        "permissions.py",
        &[&port, &node.listeners[0], &node.listeners[1]],
        &[],
    );
    let line = |event: &Value| {
        ["outcome", "user", "action", "resource"]
            .map(|name| event[name].as_str().unwrap_or_default())
            .join(" ")
    };
    let log = events.iter().map(line).collect::<Vec<_>>().join("\n");
    for expected in [
        "changed ANONYMOUS CreateAcls allow User:billing from * to write prefixed topic:billing-",
        "changed ANONYMOUS DeleteAcls allow User:billing from * to read literal topic:secret",
        "changed ANONYMOUS CreateTopics topic:secret",
        "denied billing describe topic:secret",
        "login-failed ANONYMOUS SaslAuthenticate listener:SASL_PLAINTEXT the token's signature is wrong",
    ] {
        assert!(log.contains(expected), "{expected}:\n{log}");
    }
    // Every JWT starts with these letters.
    assert!(!log.contains("eyJ") && !node.log().contains("eyJ"));
}

/// Sends a Metadata request of version 1 for the topic "t" to exactly this node.
fn describe_topic(node: &Node) {
    let mut stream = TcpStream::connect(&node.kafka).unwrap();
    stream
        .write_all(&[
            0, 0, 0, 17, 0, 3, 0, 1, 0, 0, 0, 1, 255, 255, 0, 0, 0, 1, 0, 1, b't',
        ])
        .unwrap();
    stream.read_exact(&mut [0; 4]).unwrap();
}

#[test]
fn refusals_of_every_node_are_audited_and_replicated() {
    // No client has any permission, so replication works only if it is exempt.
    let first = Node::start(&["super.users=User:root"]);
    let second = Node::start(&[
        "super.users=User:root",
        &format!("cluster.join={}", first.cluster),
    ]);
    let nodes = [second, first];
    nodes.iter().for_each(describe_topic);
    for node in &nodes {
        eventually(
            "the node's replica has both refusals",
            Duration::from_secs(60),
            || {
                let segment = std::fs::read(
                    node.data()
                        .join("__millstream_audit-0/00000000000000000000.log"),
                )
                .ok()?;
                let text = String::from_utf8_lossy(&segment);
                [r#""node":1"#, r#""node":2"#, "topic:t"]
                    .iter()
                    .all(|part| text.contains(part))
                    .then_some(())
            },
        );
    }
}
