//! Tests rules with several targets, connections, traces and repeated deliveries.

use crate::endpoint::Endpoint;
use crate::harness::{Harness, event, put, until};
use millstream_events::{DEAD_LETTER_TOPIC, LetterCounts, Repeat};
use millstream_record::Columns;
use millstream_secret as secret;
use millstream_task::{DeploymentKey, ResetTo, State, Topics};
use millstream_types::{ErrorKind, Offset, TimestampMs, TopicPartition};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

const REDELIVER: Repeat = Repeat::DeadLetters {
    is_unchecked: false,
};

fn rule(targets: Value) -> Value {
    json!({"input": {"bus": "shop"}, "pattern": {"source": ["/shop"]}, "targets": targets})
}

async fn send(harness: &Harness, id: u32) {
    let event = event(&id.to_string(), json!({"n": id}));
    put(&harness.buses, &[event]).await.unwrap();
}

/// Waits until the counted lag of each rule is zero.
async fn drained(harness: &Harness) {
    for _ in 0..4_000 {
        let all = harness.host.counted_status().await;
        if all
            .into_iter()
            .all(|one| one.caught_up && one.lag.is_some_and(|lag| lag.amount == 0))
        {
            return;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("lag remains: {:?}", harness.host.status());
}

async fn repeat(harness: &Harness, key: &DeploymentKey, what: Repeat) {
    let stored = harness.host.deployment(key).unwrap();
    harness
        .rules
        .repeat(&harness.host, &stored, None, &what)
        .await
        .unwrap();
    drained(harness).await;
}

fn first_partition(harness: &Harness, topic: &str) -> TopicPartition {
    harness
        .topics
        .topic(topic)
        .unwrap()
        .topic_partitions()
        .next()
        .unwrap()
}

#[tokio::test]
async fn each_target_has_its_own_content_start_and_failures() {
    let harness = Harness::new().await;
    let endpoint = Endpoint::start(&harness.runtime.tasks, &[]).await;
    send(&harness, 1).await;
    let transform = json!({"paths": {"n": "$.data.n"}, "template": "{\"m\": <n>}"});
    let key = harness
        .rule(rule(json!([
            {"id": "a", "topic": "deleted", "input": "true"},
            {"id": "b", "topic": "parts", "input_path": "$.data"},
            {"id": "c", "http": {"url": endpoint.url}, "transform": transform},
        ])))
        .await
        .unwrap();
    drained(&harness).await;
    assert_eq!(harness.values("deleted"), [json!(true)]);
    assert_eq!(harness.values("parts"), [json!({"n": 1})]);
    let deleted = harness.topics.topic("deleted").unwrap();
    Topics::delete(harness.topics.as_ref(), &deleted)
        .await
        .unwrap();
    send(&harness, 2).await;
    until("the failure", || {
        harness.host.status()[0].state == State::Failed
    })
    .await;
    send(&harness, 3).await;
    until("the others", || {
        harness.values("parts").len() == 3 && endpoint.requests().len() == 2
    })
    .await;
    assert!(
        endpoint
            .requests()
            .iter()
            .any(|one| one.body == "{\"m\": 2}")
    );
    harness.host.resume(&key).await.unwrap();
    drained(&harness).await;
    assert_eq!(
        [
            harness.values("deleted").len(),
            harness.values("parts").len()
        ],
        [2, 3]
    );
}

#[tokio::test]
async fn idle_rules_commit_nothing_and_a_paused_one_catches_up() {
    let harness = Harness::new().await;
    let mut keys = Vec::new();
    for n in 0..100 {
        let spec = json!({"input": {"bus": "shop"}, "pattern": {"data": {"n": [n]}}, "target": {"topic": "out"}});
        keys.push(harness.named_rule(&format!("r{n}"), spec).await.unwrap());
    }
    drained(&harness).await;
    harness.host.pause(&keys[0]).await.unwrap();
    until("the pause", || {
        harness.host.status()[0].state == State::Paused
    })
    .await;
    send(&harness, 0).await;
    send(&harness, 1).await;
    until("the running rule", || harness.values("out").len() == 1).await;
    assert_eq!(
        harness.host.counted_status().await[0]
            .lag
            .as_ref()
            .unwrap()
            .amount,
        2
    );
    harness.host.resume(&keys[0]).await.unwrap();
    drained(&harness).await;
    assert_eq!(harness.values("out").len(), 2);
    let offsets = harness.topics.records("__millstream_rule_offsets", 0);
    assert_eq!(
        offsets
            .keys
            .iter()
            .flatten()
            .filter(|key| key.ends_with(b"/done"))
            .count(),
        2
    );
}

#[tokio::test]
async fn buses_that_forward_to_each_other_do_not_loop() {
    let harness = Harness::new().await;
    harness
        .topics
        .create("bus.other", 1, &BTreeMap::new())
        .await
        .unwrap();
    for (from, to) in [("shop", "other"), ("other", "shop")] {
        let spec = json!({"input": {"bus": from}, "pattern": {"id": ["1"]}, "target": {"bus": to}});
        harness.named_rule(from, spec).await.unwrap();
    }
    send(&harness, 1).await;
    until("the copy", || !harness.values("bus.other").is_empty()).await;
    drained(&harness).await;
    assert_eq!(
        ["bus.shop", "bus.other"].map(|bus| harness.values(bus).len()),
        [1, 1]
    );
}

#[tokio::test]
async fn a_destination_survives_a_token_outage_and_a_token_change() {
    let harness = Harness::new().await;
    let tokens = Endpoint::start(&harness.runtime.tasks, &[503]).await;
    let api = Endpoint::start(&harness.runtime.tasks, &[401]).await;
    let oauth = json!({"token_url": format!("{}/token", tokens.url), "client_id": "id", "client_secret": "hush"});
    *harness.named.0.lock() = json!({
        "login": {"authorization": {"oauth": oauth}, "parameters": {"body": {"team": "a"}}},
        "api": {"url": format!("{}/*", api.url), "method": "PUT", "connection": "login"},
    });
    let call = json!({"name": "api", "path_values": ["$.source"], "query": {"n": "$.data.n"}});
    harness
        .rule(rule(
            json!([{"id": "a", "destination": call, "input_path": "$.data"}]),
        ))
        .await
        .unwrap();
    send(&harness, 1).await;
    until("the delivery", || api.requests().len() == 2).await;
    let last = api.requests().pop().unwrap();
    assert!(
        last.head.starts_with("put /hook/%2fshop?n=1 ") && last.head.contains("bearer token-2"),
        "{last:?}"
    );
    assert_eq!(last.body, r#"{"n":1,"team":"a"}"#);
    assert_eq!(tokens.requests()[0].body, "grant_type=client_credentials");
    let traced = harness
        .rules
        .trace(&harness.host, "shop", "1", None)
        .await
        .unwrap();
    assert_eq!(
        traced["deliveries"][0]["attempts"][0]["error"],
        "the token endpoint of connection \"login\" responded with 503 Service Unavailable: no access_token"
    );
    // A changed connection applies to the next request.
    for (id, authorization, header) in [
        (
            2,
            json!({"basic": {"username": "a", "password": "b"}}),
            "authorization: basic ytpi",
        ),
        (
            3,
            json!({"api_key": {"header": "x-key", "value": "${env:MILLSTREAM_SECRET_TOKEN}"}}),
            "x-key: from-outside",
        ),
    ] {
        harness.named.0.lock()["login"]["authorization"] = authorization;
        send(&harness, id).await;
        until(header, || {
            api.requests().pop().unwrap().head.contains(header)
        })
        .await;
    }
}

#[tokio::test]
async fn the_rules_of_a_destination_share_its_rate_limit() {
    let harness = Harness::new().await;
    let api = Endpoint::start(&harness.runtime.tasks, &[]).await;
    *harness.named.0.lock() =
        json!({"api": {"url": api.url, "method": "POST", "rate_per_second": 10}});
    for name in ["a", "b"] {
        harness
            .named_rule(
                name,
                rule(json!([{"id": "a", "destination": {"name": "api"}}])),
            )
            .await
            .unwrap();
    }
    let began = harness.runtime.clock.elapsed();
    for id in 0..6 {
        send(&harness, id).await;
    }
    until("all requests", || api.requests().len() == 12).await;
    assert!(harness.runtime.clock.elapsed() - began > Duration::from_secs(1));
}

#[tokio::test]
async fn a_dead_letter_is_traced_and_goes_again_to_its_own_target() {
    let harness = Harness::new().await;
    // The shared topic of an earlier release has a retention, and keeps what was sent again.
    let options = BTreeMap::new();
    let shared = harness.topics.create(DEAD_LETTER_TOPIC, 2, &options);
    shared.await.unwrap();
    let api = Endpoint::start(&harness.runtime.tasks, &[400, 404]).await;
    let targets = json!([{"id": "api", "http": {"url": api.url}}, {"id": "copy", "topic": "out"}]);
    let key = harness.rule(rule(targets)).await.unwrap();
    send(&harness, 1).await;
    drained(&harness).await;
    for (state, statuses) in [
        ("failed", json!([400])),
        ("failed", json!([400, 404])),
        ("delivered", json!([400, 404])),
    ] {
        let traced = harness
            .rules
            .trace(&harness.host, "shop", "1", None)
            .await
            .unwrap();
        let deliveries = &traced["deliveries"];
        assert_eq!(
            [&deliveries[0]["state"], &deliveries[1]["state"]],
            [state, "delivered"]
        );
        let attempts = deliveries[0]["attempts"].as_array().unwrap().iter();
        assert_eq!(
            attempts.map(|one| one["status"].clone()).collect::<Value>(),
            statuses
        );
        repeat(&harness, &key, REDELIVER).await;
    }
    // The dead letter of a redelivery still names the time of the event.
    let all = |topic: &str| [0, 1].map(|index| harness.topics.records(topic, index));
    let put_at = all("bus.shop").map(|events| events.timestamps).concat()[0].to_string();
    let time = ("millstream.timestamp", Some(put_at.as_bytes()));
    for letters in all(DEAD_LETTER_TOPIC) {
        assert!((0..letters.len()).all(|at| letters.headers.get(at).any(|one| one == time)));
    }
    // A dead letter with other content than its origin is not sent.
    let mut forged = Columns::default();
    for letters in [0, 1].map(|index| harness.topics.records(DEAD_LETTER_TOPIC, index)) {
        let value = event("1", json!("forged")).to_string();
        (0..letters.len())
            .for_each(|at| forged.push(1, None, Some(value.as_bytes()), letters.headers.get(at)));
    }
    harness
        .topics
        .append(first_partition(&harness, DEAD_LETTER_TOPIC), &forged)
        .await
        .unwrap();
    repeat(&harness, &key, REDELIVER).await;
    assert_eq!([api.requests().len(), harness.values("out").len()], [3, 1]);
    let unknown = harness.rules.trace(&harness.host, "shop", "2", None).await;
    assert_eq!(unknown.unwrap_err().kind, ErrorKind::NotFound);
}

#[tokio::test]
async fn a_dead_letter_outlives_its_event_and_goes_when_it_is_sent() {
    let harness = Harness::new().await;
    let api = Endpoint::start(&harness.runtime.tasks, &[400, 400]).await;
    let mut keys = Vec::new();
    for name in ["a", "b"] {
        let targets = json!([{"id": "api", "http": {"url": api.url}}]);
        keys.push(harness.named_rule(name, rule(targets)).await.unwrap());
    }
    send(&harness, 1).await;
    let letters = || harness.values(DEAD_LETTER_TOPIC).len();
    until("both rules give up", || letters() == 2).await;
    drained(&harness).await;
    for partition in [0, 1] {
        let end = Offset(i64::MAX);
        harness.topics.delete_before("bus.shop", partition, end);
    }
    let redeliver = async |key: &DeploymentKey, is_unchecked: bool| {
        let stored = harness.host.deployment(key).unwrap();
        let what = Repeat::DeadLetters { is_unchecked };
        let answer = harness.rules.repeat(&harness.host, &stored, None, &what);
        answer.await.map(|(_, counts)| counts)
    };
    for (key, requests) in keys.iter().zip([3, 4]) {
        let refusal = redeliver(key, false).await.unwrap_err();
        assert!(refusal.message.contains("--unchecked"), "{refusal}");
        assert_eq!(redeliver(key, true).await.unwrap().sendable, 1);
        until("the event arrives", || api.requests().len() == requests).await;
        let again = redeliver(key, false).await.unwrap();
        assert_eq!(again, LetterCounts::default());
    }
    until("the dead letters are deleted", || letters() == 0).await;
}

#[tokio::test]
async fn an_interrupted_redelivery_keeps_its_unsent_dead_letters() {
    for interruption in ["reset", "reset of a retry", "delete", "new target"] {
        let harness = Harness::new().await;
        let host = &harness.host;
        let api = Endpoint::start(&harness.runtime.tasks, &[400]).await;
        let other = Endpoint::start(&harness.runtime.tasks, &[400]).await;
        let spec = |id: &str, url: &str| rule(json!([{"id": id, "http": {"url": url}}]));
        let deploy = async |id: &str| harness.named_rule("a", spec(id, &api.url)).await.unwrap();
        let a = deploy("api").await;
        let b = harness.named_rule("b", spec("api", &other.url)).await;
        let b = b.unwrap();
        send(&harness, 1).await;
        let letters = || harness.values(DEAD_LETTER_TOPIC).len();
        until("both rules give up", || letters() == 2).await;
        let redeliver = async |key: &DeploymentKey| {
            let stored = host.deployment(key).unwrap();
            let answer = harness.rules.repeat(host, &stored, None, &REDELIVER).await;
            answer.unwrap().1.sendable
        };
        api.is_busy_for(Some("shop"));
        assert_eq!(redeliver(&a).await, 1);
        until("the target is busy", || api.requests().len() > 1).await;
        if interruption != "reset" {
            until("the lane has passed the retry", || {
                let mut tasks = host.deployment_status(&a).unwrap().tasks;
                tasks.retain(|task| task.limit.is_some());
                tasks.len() == 2 && tasks.iter().all(|task| task.committed >= task.limit)
            })
            .await;
        }
        // The other rule of the topic finishes its redelivery, and deletes what was sent.
        assert_eq!(redeliver(&b).await, 1);
        until("the other event arrives", || other.requests().len() == 2).await;
        match interruption {
            "delete" => {
                host.delete(&a).await.unwrap();
                deploy("api").await;
            }
            "new target" => {
                deploy("new").await;
                drained(&harness).await;
                deploy("api").await;
            }
            _ => drop(host.reset(&a, ResetTo::Latest).await.unwrap()),
        }
        api.is_busy_for(None);
        assert_eq!(redeliver(&a).await, 1, "{interruption}");
        let has_arrived = || api.requests().iter().any(|one| one.status == 200);
        until("the event arrives", has_arrived).await;
        until("the dead letters are deleted", || letters() == 0).await;
    }
}

#[tokio::test]
async fn a_rule_does_not_move_away_from_its_dead_letters() {
    for (field, value) in [
        ("input", json!({"topic": "other"})),
        ("dead_letter_topic", json!("other")),
    ] {
        let harness = Harness::new().await;
        harness.produce("other", &["0"]).await;
        let api = Endpoint::start(&harness.runtime.tasks, &[400]).await;
        let mut spec = rule(json!([{"id": "api", "http": {"url": api.url}}]));
        let key = harness.rule(spec.clone()).await.unwrap();
        send(&harness, 1).await;
        let letters = || harness.values(DEAD_LETTER_TOPIC).len();
        until("the rule gives up", || letters() == 1).await;
        spec[field] = value;
        let refusal = harness.rule(spec.clone()).await.unwrap_err();
        assert!(refusal.message.contains("1 of its dead"), "{refusal}");
        repeat(&harness, &key, REDELIVER).await;
        until("the dead letter is deleted", || letters() == 0).await;
        harness.rule(spec).await.unwrap();
    }
}

#[tokio::test]
async fn a_replay_sends_its_span_to_one_rule() {
    let harness = Harness::new().await;
    for time in [10, 20, 30] {
        let mut record = Columns::default();
        record.push(
            time,
            None,
            Some(event("1", json!(time)).to_string().as_bytes()),
            [],
        );
        harness
            .topics
            .append(first_partition(&harness, "bus.shop"), &record)
            .await
            .unwrap();
    }
    let to = |topic: &str| rule(json!([{"id": "a", "topic": topic, "input_path": "$.data"}]));
    harness.named_rule("other", to("other")).await.unwrap();
    let key = harness.rule(to("out")).await.unwrap();
    drained(&harness).await;
    repeat(
        &harness,
        &key,
        Repeat::Times(TimestampMs(20), Some(TimestampMs(30))),
    )
    .await;
    repeat(&harness, &key, Repeat::Event("1".into())).await;
    assert_eq!(harness.values("out"), [10, 20, 30, 20, 30]);
    assert_eq!(harness.values("other"), [10, 20, 30]);
}

#[test]
fn the_secrets_of_a_target_are_masked_and_follow_its_id() {
    let target = |id: &str| json!({"id": id, "http": {"url": "http://a", "signing_secret": format!("hush-{id}")}});
    let stored = rule(json!([target("a"), target("b")]));
    let mut shown = secret::mask_spec(&stored, &[]);
    assert!(!shown.to_string().contains("hush"));
    shown["targets"].as_array_mut().unwrap().remove(0);
    assert_eq!(
        secret::restore(shown, Some(&stored), &[]).unwrap(),
        rule(json!([target("b")]))
    );
}

#[tokio::test]
async fn outputs_behind_an_open_transaction_count_as_lag() {
    let harness = Harness::new().await;
    harness.produce("out", &["0"]).await;
    let dead = harness.topics.producer("dead", Duration::from_secs(600));
    let dead = dead.await.unwrap();
    let mut open = Columns::default();
    open.push(1, None, Some(b"1"), []);
    let partition = first_partition(&harness, "out");
    dead.append(partition, &open).await.unwrap();
    let targets = json!([{"id": "a", "topic": "out"}]);
    let key = harness.rule(rule(targets)).await.unwrap();
    for id in 0..3 {
        send(&harness, id).await;
    }
    until("the rule has committed", || {
        let status = harness.host.deployment_status(&key).unwrap();
        status.counts.records_out == 3 && status.lag.is_some_and(|lag| lag.amount == 0)
    })
    .await;
    let status = harness.host.counted_status().await.remove(0);
    assert_eq!(
        (status.lag.unwrap().amount, status.lag_estimated),
        (3, true)
    );
    harness.topics.abort("dead").await.unwrap();
    drained(&harness).await;
}
