//! `/v1/traffic`: rates over the last hour, the current rate of each topic, and disk space. Each
//! topic, group and deployment also has a route `traffic` with its last hour of rate and lag.
//!
//! Prometheus keeps longer histories. This short history exists so that the console has something
//! to draw on any node.

mod sampler;
mod series;

pub use sampler::TrafficSources;
pub use series::Subject;

use self::sampler::Sampler;
use self::series::{LastHour, Series};
use crate::api::Api;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::response::{ApiResult, not_found};
use crate::route_doc::RouteDoc;
use axum::extract::{Path, State};
use axum::{Extension, Json};
use millstream_access::{Caller, Right};
use millstream_runtime::Runtime;
use millstream_task::{DeploymentKey, DeploymentKind, RecordCount};
use millstream_types::internal_topics::is_hidden;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::json;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use utoipa::ToSchema;

/// Interval of the samples.
const INTERVAL: Duration = Duration::from_secs(10);
/// Number of samples in the history: one hour.
const SAMPLES: usize = 360;

/// Rates per second of a topic, or of all topics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, ToSchema)]
pub struct Rates {
    /// Records written.
    pub records_in: f64,
    /// Bytes written.
    pub bytes_in: f64,
    /// Bytes read by consumers.
    pub bytes_out: f64,
}

/// Space of a data folder's disk.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct DiskSpace {
    /// Path of the data folder.
    pub folder: String,
    /// Available bytes.
    pub free_bytes: u64,
    /// Used bytes, including those of other programs.
    pub used_bytes: u64,
}

/// A group or deployment that falls behind.
#[derive(Debug, Serialize, ToSchema)]
struct GrowingLag {
    /// `group`, `function`, `stream`, `connector` or `rule`.
    kind: &'static str,
    /// Name of the group or deployment.
    name: String,
    /// Lag at the last sample.
    lag: u64,
    /// True if `lag` is an estimate.
    lag_estimated: bool,
}

/// Response of `/v1/traffic`.
#[derive(Debug, Serialize, ToSchema)]
struct Report {
    /// Seconds between two points of the history.
    interval_seconds: u64,
    /// Last hour, oldest first: seconds since the epoch, then records in, bytes in and bytes out
    /// per second, without internal topics.
    history: Vec<(i64, f64, f64, f64)>,
    /// Current rates of the topics that are written or read.
    topics: BTreeMap<String, Rates>,
    /// Time of the last write to each topic that was written since the node started, in seconds
    /// since the epoch.
    last_writes: BTreeMap<String, i64>,
    /// Lags that have grown during the last minutes, largest first.
    growing_lags: Vec<GrowingLag>,
    /// Disks of the data folders.
    disk: Vec<DiskSpace>,
}

/// Totals of a topic since the start of the node.
type Totals = [u64; 3];

#[derive(Default)]
struct History {
    totals: BTreeMap<String, Totals>,
    topics: BTreeMap<String, Rates>,
    last_writes: BTreeMap<String, i64>,
    points: VecDeque<(i64, Rates)>,
    series: Series,
}

impl History {
    /// Adds a sample that was taken `seconds` after the previous one. Topics without a previous
    /// total, such as new ones, count from zero, except in the first sample.
    fn add(&mut self, at: i64, seconds: f64, totals: BTreeMap<String, Totals>) {
        if !self.totals.is_empty() || !self.points.is_empty() {
            let per_second = |now: u64, before: u64| {
                #[expect(
                    clippy::cast_precision_loss,
                    reason = "a rate needs no more than 52 bits"
                )]
                let change = now.saturating_sub(before) as f64;
                change / seconds.max(0.001)
            };
            let rates = totals.iter().map(|(topic, now)| {
                let before = self.totals.get(topic).copied().unwrap_or_default();
                let [records_in, bytes_in, bytes_out] =
                    std::array::from_fn(|at| per_second(now[at], before[at]));
                (
                    topic.clone(),
                    Rates {
                        records_in,
                        bytes_in,
                        bytes_out,
                    },
                )
            });
            self.topics = rates
                .filter(|(_, rates)| *rates != Rates::default())
                .collect();
        }
        let written = self
            .topics
            .iter()
            .filter(|(_, rates)| rates.records_in > 0.0);
        self.last_writes
            .extend(written.map(|(topic, _)| (topic.clone(), at)));
        self.last_writes
            .retain(|topic, _| totals.contains_key(topic));
        let sum = self
            .topics
            .iter()
            .filter(|(topic, _)| !is_hidden(topic))
            .fold(Rates::default(), |sum, (_, one)| Rates {
                records_in: sum.records_in + one.records_in,
                bytes_in: sum.bytes_in + one.bytes_in,
                bytes_out: sum.bytes_out + one.bytes_out,
            });
        self.points.push_back((at, sum));
        if self.points.len() > SAMPLES {
            self.points.pop_front();
        }
        self.totals = totals;
    }

    /// Returns the current rates of all topics, including the idle ones.
    fn rates(&self) -> BTreeMap<String, Rates> {
        let rates = |topic| self.topics.get(topic).copied().unwrap_or_default();
        let topics = self.totals.keys();
        topics.map(|topic| (topic.clone(), rates(topic))).collect()
    }
}

/// Samples the traffic of the cluster.
pub struct Traffic(Mutex<History>);

impl Traffic {
    /// Starts to sample. It ends when the node stops.
    pub fn start(runtime: &Runtime, sources: TrafficSources) -> Arc<Self> {
        let traffic = Arc::new(Self(Mutex::default()));
        let sampled = traffic.clone();
        let mut sampler = Sampler::new(sources);
        let clock = runtime.clock.clone();
        runtime.tasks.spawn_until_stopped("traffic", async move {
            let mut last = clock.elapsed();
            let totals = sampler.topic_totals().await;
            sampled.0.lock().add(clock.now().0 / 1000, 0.0, totals);
            loop {
                clock.sleep(INTERVAL).await;
                let now = clock.elapsed();
                let passed = now.saturating_sub(std::mem::replace(&mut last, now));
                let at = clock.now().0 / 1000;
                let totals = sampler.topic_totals().await;
                sampled.0.lock().add(at, passed.as_secs_f64(), totals);
                let rates = sampled.0.lock().rates();
                let samples = sampler.sample(rates, passed.as_secs_f32()).await;
                sampled.0.lock().series.add(at, samples);
            }
        });
        traffic
    }

    /// Returns the subjects whose lag has grown during the last minutes, each with its lag.
    fn growing_lags(&self) -> Vec<(Subject, RecordCount)> {
        let history = self.0.lock();
        let growing = history.series.growing();
        growing.map(|(one, lag)| (one.clone(), lag)).collect()
    }

    /// Returns whether a reader has yet to read records that were waiting a minute ago.
    #[must_use]
    pub fn is_behind(&self, subject: &Subject) -> bool {
        self.0.lock().series.is_behind(subject)
    }

    fn last_hour(&self, subject: &Subject) -> LastHour {
        self.0.lock().series.last_hour(subject)
    }
}

pub fn routes() -> Api {
    let example = json!({"interval_seconds": 10, "history": [[1_769_860_800, 1200.5, 48100.0, 96200.0]],
        "topics": {"orders": {"records_in": 1200.5, "bytes_in": 48100.0, "bytes_out": 96200.0}},
        "last_writes": {"orders": 1_769_860_800},
        "growing_lags": [{"kind": "group", "name": "billing", "lag": 3000, "lag_estimated": false}],
        "disk": [{"folder": "/var/lib/millstream", "free_bytes": 50_000_000_000_u64, "used_bytes": 12_000_000_000_u64}]});
    let doc = RouteDoc::new(
        "Get the records and bytes per second of the last hour, the current rates of each topic, the lags that grow, and the disk space.",
    )
    .needs(Permission::Login);
    let topic_doc =
        last_hour_doc("topic").needs(Permission::OnResource(|name| Right::Describe(name)));
    let group_doc =
        last_hour_doc("group").needs(Permission::OnResource(|name| Right::DescribeGroup(name)));
    Api::default()
        .get("/v1/traffic", report, doc.response::<Report>(example))
        .get("/v1/topics/{name}/traffic", of_topic, topic_doc)
        .get("/v1/groups/{name}/traffic", of_group, group_doc)
}

/// Route of the last hour of the deployments at `path`.
pub fn deployment_route(path: &str, kind: DeploymentKind) -> Api {
    let of_deployment = move |State(node): State<Arc<Node>>,
                              Extension(caller): Extension<Caller>,
                              Path(name): Path<String>| async move {
        let missing = not_found(format!("{} {name:?} does not exist", kind.as_str()));
        let key = DeploymentKey { kind, name };
        let stored = node.host.deployment(&key);
        caller.require(Right::Describe(&key.name))?;
        stored.ok_or(missing)?;
        ApiResult::Ok(Json(node.traffic.last_hour(&Subject::Deployment(key))))
    };
    let doc = last_hour_doc(kind.as_str()).needs(Permission::Login);
    Api::default().get(format!("{path}/traffic"), of_deployment, doc)
}

fn last_hour_doc(kind: &str) -> RouteDoc {
    let point = json!({"time": 1_769_860_800, "records_in": 1200.5, "records_out": null, "bytes_in": null, "bytes_out": null,
        "lag": 17, "lag_estimated": false});
    let kind = super::deployments::with_article(kind);
    RouteDoc::new(format!("Get the last hour of rate and lag of {kind}.")).response::<LastHour>(
        json!({"interval_seconds": 10, "lag_growing": false, "points": [point]}),
    )
}

async fn of_topic(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> ApiResult<Json<LastHour>> {
    if node.topics.topic(&name).is_none() {
        return Err(not_found(format!("topic {name:?} does not exist")));
    }
    let last_hour = node.traffic.last_hour(&Subject::Topic(name));
    // The lag covers all groups.
    Ok(Json(hide_lag(
        last_hour,
        caller.may(Right::DescribeCluster),
    )))
}

async fn of_group(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> ApiResult<Json<LastHour>> {
    let is_visible = sees_topics_of(&node, &caller, &name).await?;
    let mut last_hour = hide_lag(node.traffic.last_hour(&Subject::Group(name)), is_visible);
    last_hour.points.retain(|_| is_visible);
    Ok(Json(last_hour))
}

fn hide_lag(mut last_hour: LastHour, is_visible: bool) -> LastHour {
    if !is_visible {
        last_hour.lag_growing = false;
        last_hour.points.iter_mut().for_each(|one| one.lag = None);
    }
    last_hour
}

/// Returns whether the caller may see all topics of a group, whose samples are sums over them.
async fn sees_topics_of(node: &Node, caller: &Caller, group: &str) -> ApiResult<bool> {
    let topics = node.groups.describe(group).await?.row.topics;
    Ok(topics.keys().all(|one| caller.may(Right::Describe(one))))
}

async fn growing_lags(node: &Node, caller: &Caller) -> Vec<GrowingLag> {
    let growing = node.traffic.growing_lags();
    let groups: Vec<_> = node
        .host
        .watch()
        .borrow()
        .iter()
        .map(|one| one.key.group())
        .collect();
    let mut lags = Vec::new();
    for (subject, lag) in growing {
        let (kind, name, is_shown) = match subject {
            Subject::Topic(_) => continue,
            Subject::Group(name) => {
                let is_shown = caller.may(Right::DescribeGroup(&name))
                    && !groups.contains(&name)
                    && matches!(sees_topics_of(node, caller, &name).await, Ok(true));
                ("group", name, is_shown)
            }
            Subject::Deployment(key) => {
                let stored = node.host.deployment(&key);
                let is_shown = stored.is_some_and(|one| caller.may(Right::Describe(&one.key.name)));
                (key.kind.as_str(), key.name, is_shown)
            }
        };
        lags.extend(is_shown.then_some(GrowingLag {
            kind,
            name,
            lag: lag.records,
            lag_estimated: lag.is_estimate,
        }));
    }
    lags.sort_by_key(|one| std::cmp::Reverse(one.lag));
    lags
}

async fn report(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
) -> Json<Report> {
    // The history and the disks cover all topics.
    let sees_cluster = caller.may(Right::DescribeCluster);
    let mut disk = Vec::new();
    for folder in node
        .cluster
        .data_folders()
        .into_iter()
        .filter(|_| sees_cluster)
    {
        // A folder whose disk is gone has no space to report.
        if let Ok((free, total)) = node.runtime.disk.space(&folder).await {
            let folder = folder.display().to_string();
            disk.push(DiskSpace {
                folder,
                free_bytes: free,
                used_bytes: total.saturating_sub(free),
            });
        }
    }
    let growing_lags = growing_lags(&node, &caller).await;
    let history = node.traffic.0.lock();
    Json(Report {
        interval_seconds: INTERVAL.as_secs(),
        history: history
            .points
            .iter()
            .filter(|_| sees_cluster)
            .map(|(at, sum)| (*at, sum.records_in, sum.bytes_in, sum.bytes_out))
            .collect(),
        topics: visible(&caller, &history.topics),
        last_writes: visible(&caller, &history.last_writes),
        growing_lags,
        disk,
    })
}

fn visible<T: Copy>(caller: &Caller, topics: &BTreeMap<String, T>) -> BTreeMap<String, T> {
    let visible = topics
        .iter()
        .filter(|(topic, _)| caller.may(Right::Describe(topic)));
    visible
        .map(|(topic, value)| (topic.clone(), *value))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn totals(pairs: &[(&str, Totals)]) -> BTreeMap<String, Totals> {
        pairs
            .iter()
            .map(|(topic, totals)| ((*topic).to_owned(), *totals))
            .collect()
    }

    #[test]
    fn rates_are_differences_between_samples() {
        let mut history = History::default();
        history.add(0, 0.0, totals(&[("a", [100, 1000, 0])]));
        assert_eq!(
            history.points[0].1,
            Rates::default(),
            "records from before the first sample are no traffic"
        );
        history.add(
            10,
            10.0,
            totals(&[
                ("a", [150, 2000, 0]),
                ("new", [10, 100, 100]),
                ("__transaction_state", [70, 700, 0]),
            ]),
        );
        assert_eq!(
            history.topics["a"],
            Rates {
                records_in: 5.0,
                bytes_in: 100.0,
                bytes_out: 0.0
            }
        );
        assert_eq!(
            history.points[1].1,
            Rates {
                records_in: 6.0,
                bytes_in: 110.0,
                bytes_out: 10.0
            }
        );
        history.add(20, 10.0, totals(&[("a", [150, 2000, 0])]));
        assert!(history.topics.is_empty());
        assert_eq!(history.last_writes, BTreeMap::from([("a".to_owned(), 10)]));
    }

    #[test]
    fn the_history_is_one_hour_long() {
        let mut history = History::default();
        (0..1000).for_each(|at| history.add(at, 10.0, BTreeMap::new()));
        assert_eq!(
            (history.points.len(), history.points[0].0),
            (SAMPLES, 1000 - 360)
        );
    }
}
