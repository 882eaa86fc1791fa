//! Alerts over scripted rows, with a receiver that fails.

use crate::endpoint::Endpoint;
use crate::harness::{Harness, until};
use futures::StreamExt;
use millstream_events::{AlertQueries, AlertRows, Alerts};
use millstream_runtime::Clock;
use millstream_sender::Sender;
use millstream_task::{DeploymentKey, DeploymentKind, Error};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;

/// The lines of every result, or `None` for a query that never ends.
struct Script(Mutex<Option<&'static str>>);

#[async_trait::async_trait]
impl AlertQueries for Script {
    fn check(&self, _: &str) -> Result<(), Error> {
        Ok(())
    }

    async fn run(
        &self,
        _: &DeploymentKey,
        _: &millstream_events::AlertSpec,
    ) -> Result<AlertRows, Error> {
        let lines = match *self.0.lock() {
            // A chunk can end anywhere.
            Some(lines) => {
                let chunks = lines.as_bytes().chunks(5).map(bytes::Bytes::from_static);
                futures::stream::iter(chunks.map(Ok).collect::<Vec<_>>()).boxed()
            }
            None => futures::stream::pending().boxed(),
        };
        let warnings = Vec::new();
        Ok(AlertRows { lines, warnings })
    }
}

async fn deploy(harness: &Harness, script: &Arc<Script>, spec: Value) -> DeploymentKey {
    let clock: Arc<dyn Clock> = harness.runtime.clock.clone();
    harness.host.register(Arc::new(Alerts {
        sender: Arc::new(Sender::new(clock.clone())),
        clock,
        queries: script.clone(),
        connections: harness.named.clone(),
        environment: Arc::new(|_: &str| None),
    }));
    let key = DeploymentKey {
        kind: DeploymentKind::Alert,
        name: "low".into(),
    };
    harness.host.deploy(key.clone(), spec).await.unwrap();
    key
}

#[tokio::test]
async fn messages_wait_for_their_receiver_and_stop_the_heartbeat() {
    let harness = Harness::new().await;
    let to = Endpoint::start(&harness.runtime.tasks, &[]).await;
    let heartbeat = Endpoint::start(&harness.runtime.tasks, &[]).await;
    to.is_busy_for(Some("text"));
    let script = Arc::new(Script(Mutex::new(Some("{\"sku\":\"tea\",\"n\":3}\n"))));
    let spec = json!({"to": to.url, "heartbeat": heartbeat.url,
        "every_seconds": 1, "for_seconds": 0, "resolve_after_seconds": 0});
    let key = deploy(&harness, &script, spec).await;
    let error = || harness.host.deployment_status(&key)?.error;
    until("the failure shows", || error().is_some()).await;
    let message = error().unwrap().message;
    assert!(
        message.contains("503") && !message.contains("/hook"),
        "{message}"
    );
    *script.0.lock() = Some("");
    until("both events", || harness.values("bus.system").len() == 2).await;
    harness.host.restart(&key).await.unwrap();
    assert!(heartbeat.requests().is_empty());

    to.is_busy_for(None);
    until("a heartbeat", || !heartbeat.requests().is_empty()).await;
    let mut taken = to.requests();
    taken.retain(|request| request.status == 200);
    taken.dedup_by(|a, b| a.body == b.body);
    let bodies: Vec<&str> = taken.iter().map(|one| one.body.as_str()).collect();
    assert_eq!(
        bodies,
        [
            r#"{"text":"alert low is firing:\n- sku = tea, n = 3"}"#,
            r#"{"text":"alert low is resolved:\n- tea"}"#
        ]
    );
    assert_eq!((error(), harness.values("bus.system").len()), (None, 2));
}

#[tokio::test]
async fn a_refused_message_gives_way_to_the_next() {
    let harness = Harness::new().await;
    let to = Endpoint::start(&harness.runtime.tasks, &[]).await;
    to.is_busy_for(Some("text"));
    let script = Arc::new(Script(Mutex::new(Some("{\"sku\":\"<!tea>\"}\n"))));
    let spec =
        json!({"to": to.url, "every_seconds": 1, "for_seconds": 0, "resolve_after_seconds": 0});
    deploy(&harness, &script, spec).await;
    until("an attempt", || !to.requests().is_empty()).await;
    *script.0.lock() = Some("");
    until("both events", || harness.values("bus.system").len() == 2).await;
    let other = Endpoint::start(&harness.runtime.tasks, &[413]).await;
    deploy(&harness, &script, json!({"to": other.url})).await;
    until("both attempts", || other.requests().len() == 2).await;
    assert_eq!(
        other.requests()[1].body,
        r#"{"text":"alert low is resolved:\n- &lt;!tea>\n(not sent: 1 earlier; bus.system has all events)"}"#
    );
}

#[tokio::test(start_paused = true)]
async fn a_slow_query_fires_the_key_error() {
    let harness = Harness::new().await;
    let script = Arc::new(Script(Mutex::new(None)));
    deploy(&harness, &script, json!({"for_seconds": 0})).await;
    tokio::time::sleep(std::time::Duration::from_secs(29)).await;
    assert!(harness.values("bus.system").is_empty());
    until("an event", || !harness.values("bus.system").is_empty()).await;
    let rows = &harness.values("bus.system")[0]["data"]["rows"];
    assert_eq!(*rows, json!([{"error": "it takes longer than 30 s"}]));
}
