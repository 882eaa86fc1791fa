//! The runner of checks, with a kind whose results the test chooses.

use crate::harness::{Node, TestKind, key, spec, state, until};
use async_trait::async_trait;
use millstream_runtime::Fault;
use millstream_task::CheckOutcome::{Differs, Equal, NotChecked};
use millstream_task::{
    Check, CheckReport, CheckRequest, CheckStart, Deployment, DeploymentKey, DeploymentKind,
    Difference, Error, Host, Kind, Plan, Ports, ReplayStep, RowDifference, State,
};
use millstream_types::ErrorKind;
use parking_lot::Mutex;
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const HOUR: Duration = Duration::from_secs(3600);

/// Each check works for a second, and then acts as `mode` says.
#[derive(Default)]
struct Copying {
    mode: Mutex<&'static str>,
    calls: AtomicU32,
}

#[async_trait]
impl Kind for Copying {
    fn kind(&self) -> DeploymentKind {
        DeploymentKind::Function
    }

    async fn validate(&self, _: &Deployment) -> Result<(), Error> {
        Ok(())
    }

    async fn plan(&self, deployment: &Deployment) -> Result<Plan, Error> {
        TestKind::default().plan(deployment).await
    }

    fn has_copies(&self, _: &Deployment) -> bool {
        true
    }

    fn verify_every(&self, deployment: &Deployment) -> Option<Duration> {
        deployment.spec.get("hourly").map(|_| HOUR)
    }

    async fn verify(&self, _: &Deployment, check: &Check) -> Result<(), Error> {
        self.calls.fetch_add(1, Ordering::SeqCst);
        let part = check.part("t", "out");
        let mode = *self.mode.lock();
        if mode == "on disk" {
            let copy = check
                .empty_copy(check.topics().topic("in").unwrap())
                .await?;
            let scratch = check.scratch("t").await?;
            sleep(HOUR).await;
            scratch.with(|_| Ok(())).await?;
            copy.remove().await;
        }
        check.paced(sleep(Duration::from_secs(1))).await;
        match mode {
            "differs" if !check.has_restarted() => {
                for id in 0..150 {
                    part.differs(RowDifference::new(Difference::Missing, json!({"id": id})));
                }
                if check.repairs() {
                    let host = check.host().clone();
                    let restart = async move { host.restart(&key()).await.map(drop) };
                    return check.repair_by(restart).await;
                }
            }
            "unfinished" => return Ok(()),
            "changing" => part.changing(1),
            "keyless" => part.not_checked("it has no key"),
            "down" => return Err(Error::new(ErrorKind::Unavailable, "it is down")),
            "denied" => return Err(Error::new(ErrorKind::Unauthorized, "it needs SELECT")),
            "panic" => panic!("on purpose"),
            _ => part.equal(200),
        }
        part.finish();
        Ok(())
    }
}

fn start(node: &Node, kind: &Arc<Copying>) -> Host {
    let ports = Ports {
        runtime: node.runtime.clone(),
        topics: node.topics.clone(),
        store: node.store.clone(),
        metrics: node.metrics.clone(),
    };
    let host = Host::new(ports, node.config.clone());
    host.register(kind.clone());
    host.start();
    host
}

async fn deployed(more: serde_json::Value) -> (Node, Arc<Copying>, Host) {
    deployed_on(Node::new(), more).await
}

async fn deployed_on(node: Node, more: serde_json::Value) -> (Node, Arc<Copying>, Host) {
    node.topic("in", 1).await;
    let kind = Arc::new(Copying::default());
    let host = start(&node, &kind);
    host.deploy(key(), spec(more)).await.unwrap();
    state(&host, &key(), State::Running).await;
    (node, kind, host)
}

async fn check(host: &Host, key: &DeploymentKey, repair: bool) -> CheckReport {
    let request = CheckRequest {
        repair,
        ..CheckRequest::default()
    };
    let at = match host.start_check(key, request).await.unwrap() {
        CheckStart::At(at) => at,
        CheckStart::Ended(report) => return report,
    };
    loop {
        let status = host.check_status(key).await.unwrap();
        if let Some(last) = status.last.filter(|last| last.started_at >= at) {
            return last;
        }
        assert!(status.running.is_some());
        sleep(Duration::from_millis(10)).await;
    }
}

fn problem(host: &Host) -> Option<String> {
    host.deployment_status(&key()).unwrap().rows_differ
}

#[tokio::test(start_paused = true)]
async fn only_a_finished_comparison_is_equal() {
    let (_node, kind, host) = deployed(json!({})).await;
    for (mode, outcome, reason, calls) in [
        ("equal", Equal, "", 1),
        ("unfinished", NotChecked, "did not finish", 1),
        ("changing", NotChecked, "kept changing", 1),
        ("keyless", NotChecked, "no key", 1),
        ("denied", NotChecked, "needs SELECT", 1),
        ("panic", NotChecked, "panicked", 1),
        ("down", NotChecked, "is down", 3),
    ] {
        *kind.mode.lock() = mode;
        let report = check(&host, &key(), false).await;
        let given = report.parts[0].reason.clone().unwrap_or_default();
        assert!(
            report.outcome == outcome && given.contains(reason),
            "{mode}: {report:?}"
        );
        assert_eq!(kind.calls.swap(0, Ordering::SeqCst), calls, "{mode}");
        assert_eq!(problem(&host), None, "{mode}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_difference_is_a_problem_until_an_equal_check_or_its_acceptance() {
    let (node, kind, mut host) = deployed(json!({})).await;
    for remedy in ["equal", "repair", "accept", "delete"] {
        *kind.mode.lock() = "differs";
        let report = check(&host, &key(), false).await;
        assert_eq!((report.outcome, report.parts[0].keys.len()), (Differs, 100));
        *kind.mode.lock() = "denied";
        check(&host, &key(), false).await;
        host.pause(&key()).await.unwrap();
        host.stop().await;
        host = start(&node, &kind);
        until("the problem is back", || problem(&host).is_some()).await;
        assert_eq!(problem(&host).unwrap(), "rows of t differ: 150 missing");
        let paused = check(&host, &key(), false).await;
        assert_eq!(paused.reason.unwrap(), "it is paused");
        host.resume(&key()).await.unwrap();
        match remedy {
            "accept" => drop(host.accept_loss(&key()).await.unwrap()),
            "delete" => {
                host.delete(&key()).await.unwrap();
                host.deploy(key(), spec(json!({}))).await.unwrap();
                assert_eq!(host.check_status(&key()).await.unwrap().last, None);
            }
            _ => {
                let repair = remedy == "repair";
                *kind.mode.lock() = if repair { "differs" } else { "equal" };
                let report = check(&host, &key(), repair).await;
                let repaired = if repair { 150 } else { 0 };
                assert_eq!(
                    (report.outcome, report.parts[0].repaired),
                    (Equal, repaired)
                );
            }
        }
        assert_eq!(problem(&host), None, "{remedy}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_schedule_outlasts_restarts_and_two_failures_are_a_problem() {
    let (node, kind, mut host) = deployed(json!({"hourly": true})).await;
    let mut seen = Vec::new();
    for mode in ["keyless", "keyless", "denied", "denied", "equal"] {
        *kind.mode.lock() = mode;
        for _ in 0..2 {
            host.stop().await;
            host = start(&node, &kind);
            sleep(HOUR / 2 + Duration::from_secs(30)).await;
        }
        assert_eq!(kind.calls.swap(0, Ordering::SeqCst), 1, "{seen:?}");
        seen.push(problem(&host).is_some_and(|text| text.contains("needs SELECT")));
    }
    assert_eq!(seen, [false, false, false, true, false]);
}

#[tokio::test(start_paused = true)]
async fn a_check_begins_three_times() {
    let (_node, kind, host) = deployed(json!({})).await;
    let restarts = async {
        for calls in 1..=3 {
            until("it begins", || kind.calls.load(Ordering::SeqCst) == calls).await;
            host.restart(&key()).await.unwrap();
        }
    };
    let key = key();
    let (report, ()) = tokio::join!(check(&host, &key, false), restarts);
    assert!(report.reason.unwrap().contains("each of 3 attempts"));
}

#[tokio::test(start_paused = true)]
async fn a_node_runs_two_checks_at_a_tenth_of_the_time() {
    let (_node, _, host) = deployed(json!({})).await;
    let keys = ["a", "b", "c"].map(|name| DeploymentKey {
        name: name.to_owned(),
        ..key()
    });
    for key in &keys {
        host.deploy(key.clone(), spec(json!({}))).await.unwrap();
    }
    let began = Instant::now();
    let timed = keys.iter().map(|key| async {
        check(&host, key, false).await;
        began.elapsed().as_secs()
    });
    let mut seconds = futures::future::join_all(timed).await;
    seconds.sort_unstable();
    assert_eq!(seconds, [10, 10, 20]);
}

#[tokio::test(start_paused = true)]
async fn a_check_takes_at_most_an_eighth_of_a_full_disk() {
    for (free_mib, later_mib, reason) in [
        (5_120, 4_500, ""),
        (40, 36, ""),
        (
            5_120,
            4_400,
            "has 4400 MiB free, and state on disk leaves 4480 MiB",
        ),
        (10, 10, "has 10 MiB free, and state on disk leaves 16 MiB"),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let mut node = Node::new();
        node.config.copies = Some(folder.path().to_owned());
        let (node, kind, host) = deployed_on(node, json!({})).await;
        *kind.mode.lock() = "on disk";
        node.disk.set_fault(Some(Fault::NearlyFull(free_mib << 20)));
        host.start_check(&key(), CheckRequest::default())
            .await
            .unwrap();
        sleep(HOUR / 2).await;
        node.disk
            .set_fault(Some(Fault::NearlyFull(later_mib << 20)));
        sleep(HOUR).await;
        let report = host.check_status(&key()).await.unwrap().last.unwrap();
        assert_eq!(report.outcome == Equal, reason.is_empty(), "{report:?}");
        assert!(format!("{report:?}").contains(reason), "{report:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_check_runs_or_waits_during_a_replay() {
    let (_node, kind, host) = deployed(json!({"hourly": true})).await;
    host.start_check(&key(), CheckRequest::default())
        .await
        .unwrap();
    until("it begins", || kind.calls.swap(0, Ordering::SeqCst) == 1).await;
    let run = "run".to_owned();
    host.replay(&key(), ReplayStep::Join { run }).await.unwrap();
    for step in [ReplayStep::Hold, ReplayStep::Start] {
        host.replay(&key(), step).await.unwrap();
        sleep(HOUR * 2).await;
        assert_eq!(host.check_status(&key()).await.unwrap().running, None);
        let report = check(&host, &key(), true).await;
        assert_eq!(report.reason.unwrap(), "it is being reprocessed");
    }
    assert_eq!(kind.calls.load(Ordering::SeqCst), 0);
    host.replay(&key(), ReplayStep::Leave).await.unwrap();
    until("the schedule goes on", || {
        kind.calls.load(Ordering::SeqCst) == 1
    })
    .await;
}
