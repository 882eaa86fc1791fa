//! Runs the lanes of a deployment, each with one cursor per partition.

use super::cursor::Cursor;
use super::feed::Filters;
use super::members::LaneId;
use super::outlet::Outlet;
use super::{FanOutPlan, Lane, Lanes};
use crate::context::Halt;
use crate::output::handle::Job;
use crate::repeats::RepeatFilter;
use crate::runner::Runner;
use crate::status::StatusBoard;
use crate::status::instruments::TaskMetrics;
use crate::{Error, ErrorPolicy, State, TopicView};
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use millstream_runtime::Shutdown;
use millstream_types::{PartitionIndex, TopicPartition};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::Notify;

/// A lane during one run of its deployment.
pub(super) struct RunningLane {
    pub plan: Lane,
    pub id: LaneId,
    pub topic: TopicView,
    pub lanes: Arc<Lanes>,
    pub filters: Arc<Filters>,
    pub outlet: Option<Arc<Outlet>>,
    pub board: Arc<StatusBoard>,
    pub shutdown: Shutdown,
    /// Set for the one lane that counts the records which the deployment reads.
    pub counts_input: bool,
    pub restart_failed: Notify,
    generation: u32,
    pub repeats: Arc<RepeatFilter>,
    job: OnceLock<Arc<Job>>,
    /// Records that were read and are not in the metrics yet.
    uncounted: AtomicU64,
}

impl RunningLane {
    /// Returns the job. Its metrics exist from the first call on, so that thousands of idle
    /// deployments have none.
    pub fn job(&self) -> &Arc<Job> {
        self.job.get_or_init(|| {
            let Lanes { context, key, .. } = &*self.lanes;
            self.board.set_active();
            Arc::new(Job {
                repeats: self.repeats.clone(),
                table: None,
                context: context.clone(),
                key: key.clone(),
                generation: self.generation,
                outputs: Vec::new(),
                policy: ErrorPolicy::DeadLetter,
                dead_letter_topic: Some(self.plan.dead_letter_topic.clone()),
                partitions: self.topic.partitions,
                instruments: TaskMetrics::new(&context.metrics, key, ErrorPolicy::DeadLetter),
                commit_interval: context.config.commit_interval,
            })
        })
    }

    pub fn count_input(&self, records: u64) {
        self.uncounted.fetch_add(records, Ordering::Relaxed);
        if let Some(job) = self.job.get() {
            job.instruments
                .records_in
                .add(self.uncounted.swap(0, Ordering::Relaxed));
        }
    }

    /// Runs a cursor in each partition, also in later ones, until the deployment stops.
    async fn run(self: &Arc<Self>, prefix: String) {
        let mut announced = self.filters.partitions.subscribe();
        let mut cursors = FuturesUnordered::new();
        let mut started = 0;
        loop {
            let partitions = self.topic.partitions.max(*announced.borrow_and_update());
            for index in started..partitions {
                let partition = TopicPartition::new(self.topic.id, PartitionIndex(index));
                let progress = self
                    .board
                    .task(&format!("{prefix}{}-{index}", self.topic.name));
                progress.update(|task| task.output.clone_from(&self.plan.output));
                cursors.push(Box::pin(Cursor::supervise(self, partition, progress)));
            }
            started = partitions;
            tokio::select! {
                biased;
                _ = cursors.next() => break,
                _ = announced.changed() => {}
            }
        }
        while cursors.next().await.is_some() {}
    }
}

impl Drop for RunningLane {
    fn drop(&mut self) {
        self.filters.remove(self.id);
    }
}

impl Runner {
    /// Runs until the deployment stops. A cursor that fails stops alone.
    pub async fn run_fan_out(&self, plan: FanOutPlan) -> Result<(), Halt> {
        let lanes = Box::pin(self.prepare_lanes(plan)).await?;
        let mut runs = Vec::with_capacity(lanes.len());
        for lane in &lanes {
            let prefix = if lanes.len() == 1 {
                String::new()
            } else {
                format!("{}/", lane.plan.name)
            };
            runs.push(lane.run(prefix));
        }
        let supervise = async {
            // Each lane has registered its tasks by now.
            self.board.state(State::Running);
            self.board.update(|head| head.caught_up = lanes.is_empty());
            loop {
                tokio::select! {
                    biased;
                    () = self.shutdown.requested() => return,
                    () = self.board.restart_failed.notified() => {}
                }
                for lane in &lanes {
                    lane.restart_failed.notify_waiters();
                }
            }
        };
        let redeliveries = lanes.iter().filter(|lane| lane.plan.reads_dead_letters);
        let deletions = Vec::from_iter(redeliveries.map(|lane| lane.delete_redelivered()));
        futures::future::join3(join_all(runs), supervise, join_all(deletions)).await;
        Err(Halt::Stopped)
    }

    async fn prepare_lanes(&self, plan: FanOutPlan) -> Result<Vec<Arc<RunningLane>>, Halt> {
        let outputs: BTreeSet<_> = plan
            .lanes
            .iter()
            .filter_map(|lane| lane.output.clone())
            .collect();
        self.board.update(|head| {
            head.inputs = vec![plan.input];
            head.outputs = outputs.into_iter().collect();
            head.dead_letter_topic = plan
                .lanes
                .first()
                .map(|lane| lane.dead_letter_topic.clone());
        });
        let names: Vec<String> = plan.lanes.iter().map(|lane| lane.name.clone()).collect();
        let mut lanes = Vec::with_capacity(names.len());
        for lane in plan.lanes {
            let topic = self.retry(|| async { self.lanes.input(&lane) }).await?;
            lanes.push(Arc::new(self.register(lane, topic, lanes.is_empty())));
        }
        self.retry(|| self.recover_lanes(&lanes, &names)).await?;
        Ok(lanes)
    }

    async fn recover_lanes(
        &self,
        lanes: &[Arc<RunningLane>],
        names: &[String],
    ) -> Result<(), Error> {
        for lane in lanes {
            if let Some(outlet) = &lane.outlet {
                outlet.recover(&self.context).await?;
            }
        }
        let _turn = self.lanes.shared.starts.acquire().await;
        Box::pin(self.lanes.forget_except(names)).await
    }

    fn register(&self, plan: Lane, topic: TopicView, counts_input: bool) -> RunningLane {
        let Lanes {
            shared, owner, key, ..
        } = &*self.lanes;
        let filters = shared.filters.get(topic.id, || Filters::new(&plan));
        let outlet = plan.output.as_ref().map(|output| {
            // A transaction fails with any of its topics, so only lanes with the same ones share it.
            let kind = key.kind.as_str();
            let id = format!(
                "millstream-{kind}-{}/{output}/{}",
                owner.node, plan.dead_letter_topic
            );
            let size = self.context.runtime.memory.size();
            shared
                .outlets
                .get(id.clone(), || Outlet::new(id, output.clone(), size))
        });
        RunningLane {
            id: filters.add(plan.filter.clone(), self.context.clone()),
            plan,
            topic,
            lanes: self.lanes.clone(),
            filters,
            outlet,
            board: self.board.clone(),
            shutdown: self.shutdown.clone(),
            counts_input,
            restart_failed: Notify::new(),
            generation: self.deployment.generation,
            repeats: self.repeats.clone(),
            job: OnceLock::new(),
            uncounted: AtomicU64::new(0),
        }
    }
}
