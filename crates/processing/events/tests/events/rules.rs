//! Tests that rules deliver exactly the matching events, with retries until the endpoint accepts
//! them.

use crate::endpoint::Endpoint;
use crate::harness::{Harness, event, put, until};
use millstream_events::{DEAD_LETTER_TOPIC, test};
use millstream_secret as secret;
use millstream_task::{DeploymentKey, DeploymentKind, Error, ResetTo, State, Topics};
use millstream_types::internal_topics::RULE_RETRIES_TOPIC;
use millstream_types::{ErrorKind, Offset};
use serde_json::{Value, json};
use std::collections::BTreeMap;

#[tokio::test]
async fn matching_records_are_forwarded_unchanged() {
    let harness = Harness::new().await;
    harness
        .produce(
            "flights",
            &[
                r#"{"dep_delay":  121}"#,
                r#"{"dep_delay": 120}"#,
                r#"{"dep_delay": null}"#,
                "{}",
            ],
        )
        .await;
    harness.rule(json!({"input": {"topic": "flights"}, "pattern": {"dep_delay": [{"numeric": [">", 120]}]}, "target": {"topic": "alerts"}})).await.unwrap();
    until("the alert", || !harness.values("alerts").is_empty()).await;
    harness.produce("flights", &[r#"{"dep_delay": 1e3}"#]).await;
    until("the second alert", || harness.values("alerts").len() == 2).await;
    let alerts = harness.topics.records("alerts", 0);
    assert_eq!(
        (alerts.values.get(0), alerts.keys.get(0)),
        (Some(&br#"{"dep_delay":  121}"#[..]), Some(&b"k"[..]))
    );
    assert_eq!(
        alerts.headers.get(0).collect::<Vec<_>>(),
        [("h", Some(&b"v"[..]))]
    );
}

#[tokio::test]
async fn bus_rules_match_the_envelope_and_can_transform_it() {
    let harness = Harness::new().await;
    harness.rule(json!({
        "input": {"bus": "shop"},
        "pattern": {"type": [{"prefix": "order."}], "data": {"total": [{"numeric": [">=", 100]}]}},
        "target": {"topic": "large"},
        "transform": {"paths": {"order": "$.subject", "total": "$.data.total"}, "template": {"text": "<order>: <total>", "total": "<total>"}},
    }))
    .await
    .unwrap();
    put(
        &harness.buses,
        &[
            event("1", json!({"total": 99})),
            event("2", json!({"total": 100.5})),
        ],
    )
    .await
    .unwrap();
    until("the large order", || !harness.values("large").is_empty()).await;
    assert_eq!(
        harness.values("large"),
        [json!({"text": "order-2: 100.5", "total": 100.5})]
    );
}

#[tokio::test]
async fn a_failing_endpoint_is_retried_until_it_accepts() {
    let harness = Harness::new().await;
    let endpoint = Endpoint::start(&harness.runtime.tasks, &[503, 0, 429]).await;
    let target =
        json!({"http": {"url": endpoint.url, "headers": {"authorization": "Bearer hush"}}});
    harness
        .rule(json!({"input": {"bus": "shop"}, "pattern": {"id": ["1"]}, "target": target}))
        .await
        .unwrap();
    put(
        &harness.buses,
        &[event("1", json!({"a": 1})), event("2", json!({"a": 2}))],
    )
    .await
    .unwrap();
    until("four requests", || endpoint.requests().len() == 4).await;
    assert_eq!(endpoint.script_left(), 0);
    let last = endpoint.requests().pop().unwrap();
    assert_eq!(
        serde_json::from_str::<Value>(&last.body).unwrap(),
        event("1", json!({"a": 1}))
    );
    assert!(
        last.head
            .contains("content-type: application/cloudevents+json")
            && last.head.contains("authorization: bearer hush"),
        "{}",
        last.head
    );
    // The progress is committed, and nothing failed.
    until("the progress", || committed(&harness) == 2).await;
    assert_eq!(endpoint.requests().len(), 4);
}

#[tokio::test]
async fn undeliverable_and_unreadable_events_become_dead_letters() {
    let harness = Harness::new().await;
    // The first event is rejected permanently, the second one is tried twice.
    let endpoint = Endpoint::start(&harness.runtime.tasks, &[400, 500, 500]).await;
    harness
        .produce(
            "orders",
            &[r#"{"n": 1}"#, r#"{"n": 2}"#, "not json", r#"{"n": 3}"#],
        )
        .await;
    harness
        .rule(json!({
            "input": {"topic": "orders"},
            "pattern": {"n": [{"exists": true}]},
            "target": {"http": {"url": endpoint.url, "parallel": 1}},
            "retry": {"attempts": 2},
            "from": "earliest",
            "dead_letter_topic": "dead",
        }))
        .await
        .unwrap();
    until("the dead letters", || causes(&harness).len() == 3).await;
    let causes = causes(&harness);
    let url = endpoint.shown();
    assert_eq!(
        causes[r#"{"n": 1}"#],
        format!("{url} responded with 400 Bad Request: what it is")
    );
    assert_eq!(
        causes[r#"{"n": 2}"#],
        format!(
            "it was given up after 2 attempts: {url} responded with 500 Internal Server Error: what it is"
        )
    );
    assert!(
        causes["not json"].starts_with("the event is not JSON"),
        "{causes:?}"
    );
    until("the last event", || endpoint.requests().len() >= 4).await;
    assert_eq!(endpoint.requests().len(), 4);
}

/// Values of the dead letters, with their causes.
fn causes(harness: &Harness) -> BTreeMap<String, String> {
    let text = |bytes: Option<&[u8]>| String::from_utf8(bytes.unwrap().to_vec()).unwrap();
    let mut causes = BTreeMap::new();
    for partition in 0..harness
        .topics
        .topic("dead")
        .map_or(0, |topic| topic.partitions)
    {
        let dead = harness.topics.records("dead", partition);
        for at in 0..dead.len() {
            let cause = dead
                .headers
                .get(at)
                .find(|(name, _)| *name == "millstream.error")
                .unwrap()
                .1;
            causes.insert(text(dead.values.get(at)), text(cause));
        }
    }
    causes
}

fn about(subject: &str, id: usize) -> Value {
    let mut event = event(&format!("{subject}-{id}"), json!({"n": id}));
    event["subject"] = json!(subject);
    event
}

/// Ids of the events of one subject that the endpoint accepted.
fn taken(endpoint: &Endpoint, subject: &str) -> Vec<String> {
    let requests = endpoint
        .requests()
        .into_iter()
        .filter(|request| request.status == 200);
    let events = requests.map(|request| serde_json::from_str::<Value>(&request.body).unwrap());
    events
        .filter(|event| event["subject"] == subject)
        .map(|event| event["id"].as_str().unwrap().to_owned())
        .collect()
}

fn committed(harness: &Harness) -> i64 {
    let all = harness
        .host
        .status()
        .into_iter()
        .flat_map(|rule| rule.tasks);
    all.filter_map(|task| task.committed)
        .map(|offset| offset.0)
        .sum()
}

#[tokio::test]
async fn an_event_that_fails_delays_its_own_subject_only() {
    let harness = Harness::new().await;
    let endpoint = Endpoint::start(&harness.runtime.tasks, &[]).await;
    endpoint.is_busy_for(Some("slow-0"));
    let target = json!({"http": {"url": endpoint.url}});
    let key = harness
        .rule(json!({"input": {"bus": "shop"}, "pattern": {"source": ["/shop"]}, "target": target}))
        .await
        .unwrap();
    let subjects = ["slow", "a", "b", "c"];
    let events: Vec<Value> = (0..40).map(|at| about(subjects[at % 4], at / 4)).collect();
    put(&harness.buses, &events).await.unwrap();
    let ids = |subject: &str| {
        (0..10)
            .map(|id| format!("{subject}-{id}"))
            .collect::<Vec<_>>()
    };
    until("all other subjects", || {
        subjects[1..]
            .iter()
            .all(|subject| taken(&endpoint, subject).len() == 10)
    })
    .await;
    assert_eq!(
        subjects.map(|subject| taken(&endpoint, subject))[1..],
        [ids("a"), ids("b"), ids("c")]
    );
    assert_eq!(taken(&endpoint, "slow"), [] as [String; 0]);
    // The status shows the failed attempts before the event is given up.
    let status = harness.host.deployment_status(&key).unwrap();
    let error = status.last_error.unwrap().message;
    assert_eq!(
        error,
        format!(
            "{} responded with 503 Service Unavailable: what it is (event \"slow-0\")",
            endpoint.shown()
        )
    );
    // Undelivered events are not committed, so the rule continues with them after a stop.
    harness.host.pause(&key).await.unwrap();
    assert!(committed(&harness) < 40);
    endpoint.is_busy_for(None);
    harness.host.resume(&key).await.unwrap();
    until("the slow subject", || taken(&endpoint, "slow").len() == 10).await;
    assert_eq!(taken(&endpoint, "slow"), ids("slow"));
    until("the progress", || committed(&harness) == 40).await;
}

#[tokio::test]
async fn a_rule_is_retrying_while_events_wait_for_a_dead_endpoint() {
    let harness = Harness::new().await;
    let endpoint = Endpoint::start(&harness.runtime.tasks, &[503; 200]).await;
    let target = json!({"http": {"url": endpoint.url, "parallel": 1}});
    let spec = json!({"input": {"bus": "shop"}, "pattern": {"source": ["/shop"]},
        "target": target, "retry": {"attempts": 3}});
    let key = harness.rule(spec).await.unwrap();
    let events = Vec::from_iter((0..48).map(|at| about(&format!("s{at}"), 0)));
    put(&harness.buses, &events).await.unwrap();
    until("the first events are given up", || committed(&harness) >= 8).await;
    let status = harness.host.deployment_status(&key).unwrap();
    assert_eq!(status.state, State::Retrying);
    assert!(status.error.unwrap().message.contains("503"));
}

#[tokio::test]
async fn a_trace_tells_whether_the_rule_was_disabled_at_the_event() {
    let harness = Harness::new().await;
    let endpoint = Endpoint::start(&harness.runtime.tasks, &[]).await;
    let cases = [
        ("1", "delivered"),
        ("2", "skipped"),
        ("3", "delivered"),
        ("4", "skipped"),
    ];
    for ((id, state), count) in cases.into_iter().zip(1..) {
        let spec = json!({"input": {"bus": "shop"}, "pattern": {"source": ["/shop"]},
            "target": {"http": {"url": endpoint.url}}, "disabled": state == "skipped"});
        harness.rule(spec).await.unwrap();
        put(&harness.buses, &[event(id, json!({}))]).await.unwrap();
        until("the progress", || committed(&harness) == count).await;
    }
    for (id, state) in cases {
        let trace = harness.rules.trace(&harness.host, "shop", id, None).await;
        assert_eq!(trace.unwrap()["deliveries"][0]["state"], state, "{id}");
    }
}

#[tokio::test]
async fn events_that_always_get_500_hold_back_no_good_one() {
    let harness = Harness::new().await;
    let endpoint = Endpoint::start(&harness.runtime.tasks, &[]).await;
    let target = json!({"http": {"url": endpoint.url}});
    let spec =
        json!({"input": {"bus": "shop"}, "pattern": {"source": ["/shop"]}, "target": target});
    harness.rule(spec).await.unwrap();
    let mut events: Vec<_> = (0..120)
        .map(|at| about(&format!("poison{at}"), 0))
        .collect();
    events.insert(40, about("middle", 0));
    events.push(about("last", 0));
    put(&harness.buses, &events).await.unwrap();
    until("the good events", || {
        taken(&endpoint, "middle").len() + taken(&endpoint, "last").len() == 2
    })
    .await;
}

#[tokio::test]
async fn retries_last_long_survive_a_restart_and_delay_no_other_subject() {
    let harness = Harness::new().await;
    let endpoint = Endpoint::start(&harness.runtime.tasks, &[]).await;
    endpoint.is_busy_for(Some("slow-"));
    let target = json!({"http": {"url": endpoint.url}});
    let spec =
        json!({"input": {"bus": "shop"}, "pattern": {"source": ["/shop"]}, "target": target});
    let key = harness.rule(spec).await.unwrap();
    put(
        &harness.buses,
        &(0..3).map(|id| about("slow", id)).collect::<Vec<_>>(),
    )
    .await
    .unwrap();
    // An event that fails several times is stored, with all events of its subject, and the rule
    // commits its progress.
    until("the progress", || committed(&harness) == 3).await;
    assert_eq!(
        harness.topics.records(RULE_RETRIES_TOPIC, 0).len(),
        6,
        "three events with their attempts"
    );
    put(&harness.buses, &[about("slow", 3), about("other", 0)])
        .await
        .unwrap();
    until("the other subject", || taken(&endpoint, "other").len() == 1).await;
    until("the progress", || committed(&harness) == 5).await;
    assert_eq!(taken(&endpoint, "slow"), [] as [String; 0]);
    let shows = |lag: u64, delivered: u64, has_error: bool| {
        let status = harness.host.deployment_status(&key).unwrap();
        status.lag.is_some_and(|shown| shown.amount == lag)
            && status.counts.records_out == delivered
            && status.error.is_some() == has_error
    };
    until("the status of the waiting events", || shows(4, 1, true)).await;
    endpoint.is_busy_for(None);
    harness.host.restart(&key).await.unwrap();
    until("the slow subject", || taken(&endpoint, "slow").len() == 4).await;
    assert_eq!(
        taken(&endpoint, "slow"),
        ["slow-0", "slow-1", "slow-2", "slow-3"]
    );
    until("the status without waiting events", || shows(0, 4, false)).await;
    // Delivered events are not sent again.
    until("the end of the retries", || live(&harness) == 0).await;
    harness.host.restart(&key).await.unwrap();
    put(&harness.buses, &[about("other", 1)]).await.unwrap();
    until("the next event", || taken(&endpoint, "other").len() == 2).await;
    assert_eq!(taken(&endpoint, "slow").len(), 4);
}

/// Number of records that compaction would keep in the retry topic.
fn live(harness: &Harness) -> usize {
    let records = harness.topics.records(RULE_RETRIES_TOPIC, 0);
    let last: BTreeMap<_, _> = records.keys.iter().zip(records.values.iter()).collect();
    last.values().filter(|value| value.is_some()).count()
}

#[tokio::test]
async fn only_a_reset_makes_a_rule_forget_its_retries() {
    let harness = Harness::new().await;
    let endpoint = Endpoint::start(&harness.runtime.tasks, &[]).await;
    endpoint.is_busy_for(Some("slow-"));
    let target = json!({"http": {"url": endpoint.url}});
    let key = harness
        .rule(json!({"input": {"bus": "shop"}, "pattern": {"source": ["/shop"]}, "target": target}))
        .await
        .unwrap();
    put(&harness.buses, &[about("slow", 0)]).await.unwrap();
    until("the stored event", || live(&harness) == 2).await;
    harness.produce("t", &["{}"]).await;
    let spec = |input: Value, target: Value| json!({"input": input, "pattern": {"a": [1]}, "target": target});
    let to_topic = spec(json!({"bus": "shop"}), json!({"topic": "out"}));
    for abandons in [
        to_topic.clone(),
        spec(json!({"topic": "t"}), target.clone()),
    ] {
        let error = harness.rule(abandons).await.unwrap_err();
        assert!(
            error
                .message
                .contains("has 1 events that wait for its HTTP target"),
            "{error}"
        );
    }
    harness
        .rule(spec(json!({"bus": "shop"}), target))
        .await
        .unwrap();
    harness.host.reset(&key, ResetTo::Latest).await.unwrap();
    assert_eq!(live(&harness), 0);
    harness.rule(to_topic).await.unwrap();
}

#[tokio::test]
async fn an_abandoned_event_is_a_dead_letter_by_default() {
    let harness = Harness::new().await;
    let endpoint = Endpoint::start(&harness.runtime.tasks, &[]).await;
    endpoint.is_busy_for(Some("slow-"));
    // The fifth delay is long enough for the event to be stored, and the sixth attempt is the last
    // one.
    harness
        .rule(
            json!({"input": {"bus": "shop"}, "pattern": {"source": ["/shop"]},
        "target": {"http": {"url": endpoint.url}}, "retry": {"attempts": 6}}),
        )
        .await
        .unwrap();
    put(&harness.buses, &[about("slow", 0), about("slow", 1)])
        .await
        .unwrap();
    until("both dead letters", || {
        harness.values(DEAD_LETTER_TOPIC).len() == 2
    })
    .await;
    assert_eq!(
        harness.values(DEAD_LETTER_TOPIC),
        [about("slow", 0), about("slow", 1)]
    );
    assert_eq!(endpoint.requests().len(), 12);
    until("the end of the retries", || live(&harness) == 0).await;
}

#[tokio::test]
async fn messages_and_dead_letters_have_no_secret() {
    let harness = Harness::new().await;
    let endpoint = Endpoint::start(&harness.runtime.tasks, &[400, 400]).await;
    let target = |token: &str, word: &str| {
        let url = format!(
            "{}/${{env:MILLSTREAM_SECRET_TOKEN}}?token={token}",
            endpoint.url
        );
        json!({"http": {"url": url, "headers": {"authorization": word}}})
    };
    let spec = |target: Value| json!({"input": {"bus": "shop"}, "pattern": {"source": ["/shop"]}, "target": target, "dead_letter_topic": "dead"});
    let key = harness
        .rule(spec(target("hush-token", "Bearer hush-word")))
        .await
        .unwrap();
    let shown = secret::mask_spec(&harness.host.deployment(&key).unwrap().spec, &[]);
    assert_eq!(shown, spec(target("***", "***")));
    put(&harness.buses, &[event("1", json!(1))]).await.unwrap();
    until("the dead letter", || causes(&harness).len() == 1).await;
    // The displayed spec can be deployed again without losing the secrets.
    harness.rule(shown).await.unwrap();
    put(&harness.buses, &[event("2", json!(2))]).await.unwrap();
    until("the second dead letter", || causes(&harness).len() == 2).await;
    for request in endpoint.requests() {
        assert!(
            request
                .head
                .starts_with("post /hook/from-outside?token=hush-token "),
            "{}",
            request.head
        );
        assert!(
            request.head.contains("authorization: bearer hush-word"),
            "{}",
            request.head
        );
    }
    for cause in causes(&harness).into_values() {
        assert_eq!(
            cause,
            format!(
                "{}?token=*** responded with 400 Bad Request: what it is",
                endpoint.shown()
            )
        );
    }
}

#[tokio::test]
async fn an_unreachable_endpoint_does_not_delay_other_rules() {
    let harness = Harness::new().await;
    let nowhere = json!({"http": {"url": "http://127.0.0.1:1/"}});
    harness
        .rule(json!({"input": {"bus": "shop"}, "pattern": {"type": ["order.made"]}, "target": nowhere}))
        .await
        .unwrap();
    let other = DeploymentKey {
        kind: DeploymentKind::Rule,
        name: "other".into(),
    };
    harness
        .host
        .deploy(
            other,
            json!({"input": {"bus": "shop"}, "pattern": {"type": ["order.made"]}, "target": {"topic": "all"}}),
        )
        .await
        .unwrap();
    put(&harness.buses, &[event("1", json!(1))]).await.unwrap();
    until("the other rule's event", || {
        harness.values("all").len() == 1
    })
    .await;
}

#[tokio::test]
async fn a_rule_from_latest_sees_only_new_events() {
    let harness = Harness::new().await;
    harness.produce("t", &[r#"{"n": 1}"#]).await;
    let spec = json!({"input": {"topic": "t"}, "pattern": {"n": [{"exists": true}]}, "target": {"topic": "out"}, "from": "latest"});
    harness.rule(spec).await.unwrap();
    harness.produce("t", &[r#"{"n": 2}"#]).await;
    until("the new one", || harness.values("out") == [json!({"n": 2})]).await;
}

#[tokio::test]
async fn a_rule_on_a_missing_bus_is_refused() {
    let harness = Harness::new().await;
    let error: Error = harness
        .rule(json!({"input": {"bus": "none"}, "pattern": {"a": [1]}, "target": {"topic": "x"}}))
        .await
        .unwrap_err();
    assert_eq!(error.kind, ErrorKind::NotFound);
    let error = harness
        .rule(json!({"input": {"topic": "a"}, "pattern": {"a": 1}, "target": {"topic": "x"}}))
        .await
        .unwrap_err();
    assert_eq!(
        error.message,
        "rule \"r\": pattern field a: expected a list of tests, or an object, found 1"
    );
    assert!(harness.topics.topic("x").is_none());
}

#[test]
fn a_dry_run_lists_the_matching_rules() {
    let event = event("1", json!({"n": 1.0})).to_string();
    let matches = |pattern: Value| {
        let spec = json!({"input": {"bus": "b"}, "pattern": pattern});
        test("r", &spec, event.as_bytes()).unwrap().is_empty()
    };
    assert!(matches(json!({"type": ["order.made"], "data": {"n": [1]}})));
    assert!(!matches(json!({"type": ["other"]})));
    assert!(
        test("x", &json!({}), b"{}")
            .unwrap_err()
            .to_string()
            .starts_with("rule \"x\": missing field")
    );
}

#[tokio::test]
async fn an_event_over_the_match_budget_becomes_a_dead_letter() {
    let harness = Harness::new().await;
    let large = "a".repeat(200_000);
    let events = [
        json!({ "a": large }),
        json!({"a": "a1", "b": large}),
        json!({"a": "a1", "b": "x"}),
    ];
    harness
        .produce(
            "t",
            &events
                .map(|event| event.to_string())
                .each_ref()
                .map(String::as_str),
        )
        .await;
    let wildcards: Vec<Value> = (0..2_000)
        .map(|number| json!({"wildcard": format!("*a{number}*")}))
        .collect();
    let spec = json!({
        "input": {"topic": "t"}, "pattern": {"a": wildcards}, "target": {"topic": "out"}, "from": "earliest",
        "transform": {"paths": {"b": "$.b"}, "template": "<b>".repeat(100)},
    });
    harness.rule(spec).await.unwrap();
    until("the cheap event is through", || {
        harness.values("out") == [json!("x".repeat(100))]
    })
    .await;
    assert_eq!(harness.values(DEAD_LETTER_TOPIC).len(), 2);
}

#[tokio::test]
async fn a_rule_skips_no_record_that_has_the_offset_of_a_lost_one() {
    let rows = [r#"{"n":0}"#, r#"{"n":1}"#, r#"{"n":2}"#];
    for is_paused in [false, true] {
        let harness = Harness::new().await;
        let Harness { host, topics, .. } = &harness;
        let endpoint = Endpoint::start(&harness.runtime.tasks, &[]).await;
        harness.produce("rows", &rows[..2]).await;
        let pattern = json!({"n": [{"exists": true}]});
        let spec = |target: Value| json!({"input": {"topic": "rows"}, "pattern": pattern, "target": target, "from": "earliest"});
        let to_topic = harness.rule(spec(json!({"topic": "out"}))).await.unwrap();
        let http = spec(json!({"http": {"url": endpoint.url}}));
        let to_http = harness.named_rule("h", http).await.unwrap();
        let counts = || [harness.values("out").len(), endpoint.requests().len()];
        let status = |key: &DeploymentKey| host.deployment_status(key).unwrap();
        until("two rows", || counts() == [2, 2]).await;
        // An election that loses nothing repeats nothing.
        topics.elect("rows", 0, Offset(2));
        harness.produce("rows", &rows[2..]).await;
        until("three rows", || counts() == [3, 3]).await;
        let paused = [&to_topic, &to_http].map(|key| is_paused.then_some(key));
        for key in paused.into_iter().flatten() {
            host.pause(key).await.unwrap();
            until("the pause", || status(key).state == State::Paused).await;
        }
        topics.elect("rows", 0, Offset(1));
        harness.produce("rows", &rows).await;
        for key in paused.into_iter().flatten() {
            host.resume(key).await.unwrap();
        }
        until("the new rows", || counts()[0] == 6).await;
        until("the failure", || status(&to_http).state == State::Failed).await;
        let error = status(&to_http).error.unwrap();
        let remedy = "rule reset h --partition rows:0 --to 1";
        assert!(error.message.contains(remedy), "{error:?}");
        let before = counts()[1];
        host.reset(&to_http, ResetTo::Offset(Offset(1)))
            .await
            .unwrap();
        until("the new requests", || counts() == [6, before + 3]).await;
    }
}

#[tokio::test]
async fn a_rule_that_can_have_missed_a_tombstone_stops_until_a_reset() {
    let harness = Harness::new().await;
    let Harness { host, topics, .. } = &harness;
    harness.produce("rows", &[r#"{"n":0}"#]).await;
    topics.compact("rows", 0, 0..0);
    let pattern = json!({"n": [{"exists": true}]});
    let spec = json!({"input": {"topic": "rows"}, "pattern": pattern, "target": {"topic": "out"}});
    let key = harness.rule(spec).await.unwrap();
    until("the first row", || harness.values("out").len() == 1).await;
    let state = || host.deployment_status(&key).unwrap().state;
    for (round, retention_s) in [(0, 60), (1, 0)] {
        until("the row", || harness.values("out").len() == round + 1).await;
        host.pause(&key).await.unwrap();
        until("the pause", || state() == State::Paused).await;
        harness.produce("rows", &["removed"]).await;
        harness.produce("rows", &[r#"{"n":1}"#]).await;
        let removed = 2 * i64::try_from(round).unwrap() + 1;
        topics.compact("rows", 0, removed..removed + 1);
        topics.set_tombstone_retention(std::time::Duration::from_secs(retention_s));
        host.resume(&key).await.unwrap();
    }
    until("the failure", || state() == State::Failed).await;
    let error = host.deployment_status(&key).unwrap().error.unwrap();
    assert!(error.message.contains("can have been missed"), "{error:?}");
    host.reset(&key, ResetTo::Earliest).await.unwrap();
    until("all rows", || harness.values("out").len() == 5).await;

    harness.produce("late", &[r#"{"n":0}"#]).await;
    host.delete(&key).await.unwrap();
    let spec = json!({"input": {"topic": "late"}, "pattern": pattern, "target": {"topic": "out"}});
    harness.rule(spec).await.unwrap();
    until("the row", || harness.values("out").len() == 6).await;
    host.pause(&key).await.unwrap();
    until("the pause", || state() == State::Paused).await;
    harness.produce("late", &["removed"]).await;
    harness.produce("late", &[r#"{"n":1}"#]).await;
    // This topic becomes compacted only now.
    topics.compact("late", 0, 1..2);
    host.resume(&key).await.unwrap();
    until("the failure", || state() == State::Failed).await;
}
