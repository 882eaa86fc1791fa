//! Tasks without work sleep, and each of their events wakes them. The simulated clock has no safety
//! tick.

use crate::harness::{Node, state, until};
use crate::panics::Everything;
use crate::stateful::Counters;
use async_trait::async_trait;
use futures::future::BoxFuture;
use millstream_record::Columns;
use millstream_runtime::{Clock, SimClock, SystemClock};
use millstream_task::object::Footprint;
use millstream_task::{
    Deployment, DeploymentKey, DeploymentKind, Error, ErrorPolicy, Failure, FanOutPlan, Guarantee,
    Host, InputPartition, InputTime, Kind, Lane, Operator, OperatorError, Outcome, Plan, Rejection,
    StartAt, State, StateSink, StatefulMode, StatefulOperator, Work,
};
use millstream_task_memory::Operation;
use millstream_types::internal_topics::RULE_OFFSETS_TOPIC;
use millstream_types::{ErrorKind, Offset, TimestampMs};
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::sleep;

const MINUTE: Duration = Duration::from_secs(60);
/// Time of each deadline, after the start of the clock.
const DUE: Duration = Duration::from_secs(300);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Loop {
    Task,
    Sink,
    View,
    /// A view with event time.
    Window,
    Stream,
    Function,
    Rule,
}

const LOOPS: [Loop; 7] = [
    Loop::Task,
    Loop::Sink,
    Loop::View,
    Loop::Window,
    Loop::Stream,
    Loop::Function,
    Loop::Rule,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    None,
    Record,
    /// The operator asks for a call at [`DUE`].
    Deadline,
    /// The wall clock jumps over that deadline.
    Jump,
    IdleTimeout,
    /// The watch of a compacted input must advance.
    Tombstones,
    Operator,
    Options,
    Partitions,
    Election,
    Deployment,
}

/// A kind and its operators, which count the calls that come without records.
#[derive(Clone)]
struct Probe {
    of: Loop,
    cause: Cause,
    clock: Arc<dyn Clock>,
    calls: Arc<AtomicU32>,
    changed: Arc<Notify>,
}

impl Probe {
    fn call(&self) {
        self.calls.fetch_add(1, Ordering::SeqCst);
    }

    /// Returns the time until the operator's deadline.
    fn due_in(&self) -> Option<Duration> {
        let has_deadline = matches!(self.cause, Cause::Deadline | Cause::Jump);
        let left = DUE.checked_sub(self.clock.elapsed())?;
        (has_deadline && !left.is_zero()).then_some(left)
    }

    fn lane(&self) -> Lane {
        let this = self.clone();
        Lane {
            name: "lane".into(),
            target: "endpoint".into(),
            input: "in".into(),
            reads_dead_letters: false,
            skips_initial_rows: false,
            span: None,
            filter: Arc::new(()),
            selector: |_| Box::new(Everything),
            output: None,
            dead_letter_topic: "dead".into(),
            backlog: Vec::new(),
            operator: Box::new(move |_| Box::new(this.clone())),
        }
    }
}

#[async_trait]
impl Kind for Probe {
    fn kind(&self) -> DeploymentKind {
        match self.of {
            Loop::Task | Loop::Function => DeploymentKind::Function,
            Loop::Sink => DeploymentKind::Connector,
            Loop::View | Loop::Window | Loop::Stream => DeploymentKind::Stream,
            Loop::Rule => DeploymentKind::Rule,
        }
    }

    async fn validate(&self, _: &Deployment) -> Result<(), Error> {
        Ok(())
    }

    /// The task writes the input of the other loops.
    fn footprint(&self, deployment: &Deployment) -> Footprint {
        let mut footprint = Footprint::named(&deployment.key.name);
        if deployment.key.name == "writer" {
            footprint.inputs = vec!["more".into()];
            footprint.outputs = vec!["in".into()];
        }
        footprint
    }

    async fn plan(&self, deployment: &Deployment) -> Result<Plan, Error> {
        let this = self.clone();
        let is_writer = deployment.key.name == "writer";
        Ok(Plan {
            inputs: vec![if is_writer { "more" } else { "in" }.into()],
            outputs: Vec::from_iter((self.of == Loop::Task).then(|| "out".to_owned())),
            policy: ErrorPolicy::Skip,
            dead_letter_topic: None,
            guarantee: Guarantee::ExactlyOnce,
            commit_interval: None,
            start_at: StartAt::Earliest,
            batch_bytes_max: 1 << 20,
            operator: Box::new(move |_| Ok(Box::new(this.clone()))),
        })
    }

    async fn work(&self, deployment: &Deployment) -> Result<Work, Error> {
        if matches!(self.of, Loop::Task | Loop::Sink) || deployment.key.name == "writer" {
            return Ok(Work::Operator(self.plan(deployment).await?));
        }
        let Work::Stateful(mut plan) = Counters::default().work(deployment).await? else {
            panic!("a counter has state");
        };
        let this = self.clone();
        plan.operator = Box::new(move || Ok(Box::new(this.clone())));
        if self.cause == Cause::IdleTimeout {
            plan.idle_timeout = DUE;
        }
        match self.of {
            Loop::Window => plan.inputs[0].time = InputTime::Event,
            Loop::Stream => plan.mode = StatefulMode::Stream(StartAt::Earliest),
            Loop::Function => {
                plan.inputs[0].is_table = true;
                plan.mode = StatefulMode::Function {
                    start_at: StartAt::Earliest,
                    has_timers: false,
                    current_tables: false,
                    loads_tables: false,
                    batch_bytes_max: 1 << 20,
                };
            }
            Loop::Rule => {
                let input = "in".into();
                let lanes = vec![self.lane()];
                return Ok(Work::FanOut(FanOutPlan { input, lanes }));
            }
            Loop::Task | Loop::Sink | Loop::View => {}
        }
        Ok(Work::Stateful(plan))
    }
}

#[async_trait]
impl Operator for Probe {
    async fn process(&mut self, _: &Columns) -> Result<Outcome, OperatorError> {
        Ok(Outcome::default())
    }

    async fn tick(&mut self) -> Result<Option<Duration>, OperatorError> {
        self.call();
        Ok(self.due_in().and(Some(DUE)))
    }

    async fn changed(&mut self) {
        self.changed.notified().await;
    }

    fn abandoned(&self) -> (Columns, Vec<Failure>) {
        self.call();
        Default::default()
    }
}

#[async_trait]
impl StatefulOperator for Probe {
    fn restore(&mut self, _: &[u8], _: Option<&[u8]>) -> Result<(), Error> {
        Ok(())
    }

    async fn process(
        &mut self,
        _: InputPartition,
        _: &Columns,
        _: TimestampMs,
    ) -> Result<Outcome, Rejection> {
        Ok(Outcome::default())
    }

    async fn flush(&mut self, _: TimestampMs, _: &mut StateSink<'_>) -> Result<Columns, Error> {
        self.call();
        Ok(Columns::default())
    }

    fn next_flush(&self) -> Option<TimestampMs> {
        let left_ms = i64::try_from(self.due_in()?.as_millis()).unwrap();
        Some(TimestampMs(self.clock.now().0 + left_ms))
    }

    fn changed(&self) -> BoxFuture<'static, ()> {
        let changed = self.changed.clone();
        Box::pin(async move { changed.notified().await })
    }

    fn commit(&mut self) {}

    fn abort(&mut self) {}

    fn state_bytes(&self) -> usize {
        0
    }
}

struct Idle {
    node: Node,
    host: Host,
    probe: Arc<Probe>,
    key: DeploymentKey,
}

impl Idle {
    /// Returns a deployment that has had its last record two minutes ago.
    async fn start(of: Loop, cause: Cause, clock: Arc<dyn Clock>) -> Self {
        let mut node = Node::new();
        node.runtime.clock = clock.clone();
        node.topic("in", 1).await;
        node.topic("more", 1).await;
        if cause == Cause::Tombstones {
            node.topics.set_tombstone_retention(8 * DUE);
            node.topics.compact("in", 0, 0..0);
        }
        let probe = Arc::new(Probe {
            of,
            cause,
            clock,
            calls: Arc::default(),
            changed: Arc::default(),
        });
        let host = node.start();
        host.register(probe.clone());
        let key = DeploymentKey {
            kind: probe.kind(),
            name: "probe".into(),
        };
        let idle = Self {
            node,
            host,
            probe,
            key,
        };
        idle.deploy("probe").await;
        idle.node.produce("in", 0, &["a"]).await;
        sleep(2 * MINUTE).await;
        let status = idle.host.deployment_status(&idle.key).unwrap();
        assert!(status.caught_up, "{of:?}: {status:?}");
        idle
    }

    async fn deploy(&self, name: &str) -> DeploymentKey {
        let key = DeploymentKey {
            kind: self.key.kind,
            name: name.into(),
        };
        let deployed = self.host.deploy(key.clone(), json!([1, "skip"]));
        deployed.await.unwrap();
        key
    }

    async fn calls_in(&self, time: Duration) -> u32 {
        self.probe.calls.store(0, Ordering::SeqCst);
        sleep(time).await;
        self.probe.calls.load(Ordering::SeqCst)
    }
}

async fn timers_in(clock: &SimClock, time: Duration) -> u64 {
    let before = clock.timers_fired();
    sleep(time).await;
    clock.timers_fired() - before
}

#[tokio::test(start_paused = true)]
async fn an_idle_task_has_no_timers() {
    let clock = Arc::new(SimClock::new());
    let mut empty = Node::new();
    empty.runtime.clock = clock.clone();
    let host = empty.start();
    let of_host = timers_in(&clock, 10 * MINUTE).await;
    host.stop().await;
    for of in LOOPS {
        let idle = Idle::start(of, Cause::None, clock.clone()).await;
        let timers = timers_in(&clock, 10 * MINUTE).await;
        assert!(timers <= of_host + 2, "{of:?}: {timers} against {of_host}");
        idle.host.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_safety_tick_calls_an_operator_once_a_minute() {
    for of in LOOPS {
        let idle = Idle::start(of, Cause::None, Arc::new(SystemClock::new())).await;
        let calls = idle.calls_in(10 * MINUTE).await;
        assert!((9..=10).contains(&calls), "{of:?}: {calls}");
        idle.host.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn each_event_and_deadline_wakes_a_task_that_then_sleeps_again() {
    let readers = &LOOPS[..6];
    let stateful = &LOOPS[2..6];
    for (cause, loops) in [
        (Cause::Record, &LOOPS[..]),
        (Cause::Operator, &LOOPS[..]),
        (Cause::Deadline, readers),
        (Cause::Tombstones, readers),
        (Cause::Options, readers),
        (Cause::Election, readers),
        (Cause::Jump, stateful),
        (Cause::IdleTimeout, stateful),
        (Cause::Partitions, stateful),
        (Cause::Deployment, &[Loop::Window]),
    ] {
        for of in loops {
            let clock = Arc::new(SimClock::new());
            let idle = Idle::start(*of, cause, clock.clone()).await;
            let topics = &idle.node.topics;
            let what = format!("{cause:?} in {of:?}");
            assert_eq!(idle.calls_in(MINUTE).await, 0, "{what}");
            match cause {
                Cause::Record => idle.node.produce("in", 0, &["b"]).await,
                Cause::Operator => idle.probe.changed.notify_one(),
                Cause::Options => topics.set_policy("in", "delete"),
                Cause::Election => topics.elect("in", 0, Offset(1)),
                Cause::Jump => clock.jump(3_600_000),
                Cause::Partitions => topics.grow("in", 2),
                Cause::Deployment => drop(idle.deploy("writer").await),
                _ => sleep(DUE - clock.elapsed() - Duration::from_secs(1)).await,
            }
            assert!(idle.calls_in(Duration::from_secs(9)).await > 0, "{what}");
            let status = idle.host.deployment_status(&idle.key).unwrap();
            assert!(status.caught_up, "{what}: {status:?}");
            // A task with writers has a round every ten seconds.
            let calls = idle.calls_in(MINUTE).await;
            assert!(calls <= 1 || cause == Cause::Deployment, "{what}: {calls}");
            idle.host.stop().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_commit_of_offsets_is_repeated_without_input() {
    for of in [Loop::Sink, Loop::View] {
        let idle = Idle::start(of, Cause::None, Arc::new(SimClock::new())).await;
        let topics = &idle.node.topics;
        topics.fail_next(Operation::Commit, 3, ErrorKind::Timeout);
        idle.node.produce("in", 0, &["b"]).await;
        let committed = || topics.committed_offset(&idle.key.group(), "in", 0);
        until("the group has the offset", || {
            committed() == Some(Offset(2))
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_record_or_an_election_starts_the_timer_of_a_feed() {
    let idle = Idle::start(Loop::Rule, Cause::None, Arc::new(SimClock::new())).await;
    let topics = &idle.node.topics;
    let checkpoints = || {
        let records = topics.records(RULE_OFFSETS_TOPIC, 0);
        let keys = records.keys.iter().flatten();
        keys.filter(|key| key.starts_with(b":")).count()
    };
    let before = checkpoints();
    idle.node.produce("in", 0, &["b"]).await;
    until("the checkpoint", || checkpoints() == before + 1).await;
    sleep(MINUTE).await;
    topics.elect("in", 0, Offset(0));
    let status = || idle.host.deployment_status(&idle.key).unwrap();
    until("the loss is noticed", || status().last_error.is_some()).await;
}

#[tokio::test(start_paused = true)]
async fn a_held_task_sleeps_while_its_seconds_grow() {
    let idle = Idle::start(Loop::Window, Cause::None, Arc::new(SimClock::new())).await;
    let writer = idle.deploy("writer").await;
    state(&idle.host, &writer, State::Running).await;
    idle.host.pause(&writer).await.unwrap();
    sleep(MINUTE).await;
    let held = || idle.host.deployment_status(&idle.key).unwrap().held;
    let before = held().unwrap().seconds;
    assert_eq!(idle.calls_in(MINUTE).await, 0);
    assert_eq!(held().unwrap().seconds, before + 60);
    idle.host.resume(&writer).await.unwrap();
    sleep(Duration::from_secs(2)).await;
    assert_eq!(held(), None);
}
