//! Tests of a member of a run: its hold, its bound, and steps that are repeated.

use crate::harness::{Node, header, key, spec, state, until};
use millstream_task::{Host, REPROCESSED_HEADER, ReplayStep, State, Step, Topics};
use serde_json::json;
use std::time::Duration;

fn names(all: &[&str]) -> Vec<String> {
    all.iter().map(|name| (*name).to_owned()).collect()
}

async fn twice(host: &Host, step: ReplayStep) {
    host.replay(&key(), step.clone()).await.unwrap();
    host.replay(&key(), step).await.unwrap();
}

/// Cuts `out`, and replays to the bound.
async fn cut_and_replay(host: &Host, cut: u64) {
    twice(host, ReplayStep::Hold).await;
    let replaced = names(&["out"]);
    let rewind = ReplayStep::Rewind {
        cut,
        written: names(&["out", "dead"]),
        kept: names(&["dead"]),
    };
    host.replace_topics(&replaced, "run", cut).await.unwrap();
    twice(host, rewind.clone()).await;
    twice(host, ReplayStep::Start).await;
    let step = Step {
        key: key(),
        name: None,
        reads: names(&["in"]),
        writes: replaced.clone(),
    };
    while host.replay_left(&step, &[]).await.unwrap().is_some() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    // A replaced controller can send these late.
    host.replace_topics(&replaced, "run", cut).await.unwrap();
    host.replay(&key(), rewind).await.unwrap();
    tokio::time::sleep(Duration::from_secs(60)).await;
}

#[tokio::test(start_paused = true)]
async fn a_replay_replaces_its_outputs_once_and_stops_at_its_bound() {
    for exactly in [json!(null), json!(100)] {
        let node = Node::new();
        node.topic("in", 1).await;
        let host = node.start();
        let code =
            |suffix| spec(json!({"suffix": suffix, "policy": "dead-letter", "exactly": exactly}));
        host.deploy(key(), code("!")).await.unwrap();
        node.produce("in", 0, &["a", "bad", "b"]).await;
        node.until_committed(3).await;
        let run = "run".to_owned();
        twice(&host, ReplayStep::Join { run }).await;
        twice(&host, ReplayStep::Hold).await;
        node.produce("in", 0, &["later"]).await;
        for (cut, suffix) in [(1, "?"), (2, ".")] {
            host.deploy(key(), code(suffix)).await.unwrap();
            cut_and_replay(&host, cut).await;
            assert_eq!(
                node.values("out", 0),
                [format!("a{suffix}"), format!("b{suffix}")]
            );
            assert_eq!(node.values("dead", 0), ["bad"]);
        }
        host.release_topics(&names(&["out"])).await.unwrap();
        twice(&host, ReplayStep::Leave).await;
        state(&host, &key(), State::Running).await;
        until("the later record", || {
            node.values("out", 0) == ["a.", "b.", "later."]
        })
        .await;
        let records = node.topics.records("out", 0);
        let marks = [0, 1, 2].map(|at| header(&records, at, REPROCESSED_HEADER));
        assert_eq!(marks, [Some("2".to_owned()), Some("2".to_owned()), None]);
        let topic = node.topics.topic("out").unwrap();
        assert!(!node.topics.has_lost_start(&topic).await.unwrap());
        assert_eq!((topic.beginning.cut, topic.beginning.run), (2, None));
    }
}
