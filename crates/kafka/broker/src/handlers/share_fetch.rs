//! ShareFetch (KIP-932): applies the member's acknowledgements, then acquires records, waiting if
//! there are none.
//!
//! Each batch costs as much as in a fetch, plus a copy of its header, which is needed to acquire
//! its records.

use crate::codes::Failure;
use crate::endpoints;
use crate::handlers::share_acknowledge::{PartitionAcknowledgements, session_refused};
use crate::service::{Broker, Call};
use crate::shares::{
    AcquireLimits, AcquireResult, FINAL_EPOCH, Member, OpenPartition, Partition, SessionContext,
    SessionRequest, ShareFetchResponseBuilder, ShareOptions, endpoint, leader,
};
use futures::future::select_all;
use millstream_group::share::ShareKey;
use millstream_metadata::Image;
use millstream_metadata::access::Operation;
use millstream_partition::PartitionHandle;
use millstream_protocol::ResponseError;
use millstream_protocol::messages::ShareFetchRequest;
use millstream_types::{Offset, TopicId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};

/// A partition of a share fetch with its resolved share partition.
struct Target {
    /// Index in the list of requested partitions.
    at: usize,
    partition: Partition,
    opened: Result<Arc<OpenPartition>, Failure>,
}

/// A partition of a share fetch whose share partition is not open yet.
struct UnopenedPartition {
    at: usize,
    partition: Partition,
    key: ShareKey,
    log: PartitionHandle,
}

/// Limits of a request.
struct ShareFetchLimits {
    max_wait: Duration,
    min_bytes: usize,
    max_bytes: usize,
    records_max: i64,
    /// Set if the request only acknowledges records.
    only_acknowledges: bool,
    is_limit_strict: bool,
    batch_records: i64,
}

/// Acquire mode in which a member gets at most the requested number of records (KIP-1206).
const RECORD_LIMIT: i8 = 1;

impl ShareFetchLimits {
    fn new(request: &ShareFetchRequest, max_bytes: usize) -> Self {
        let positive = |number: i32| usize::try_from(number).unwrap_or(0);
        let max_bytes = positive(request.max_bytes).min(max_bytes);
        Self {
            max_wait: Duration::from_millis(positive(request.max_wait_ms) as u64),
            min_bytes: positive(request.min_bytes).min(max_bytes),
            max_bytes,
            records_max: i64::from(request.max_records.max(0)),
            only_acknowledges: request.max_records == 0 || max_bytes == 0,
            is_limit_strict: request.share_acquire_mode == RECORD_LIMIT,
            batch_records: i64::from(request.batch_size.max(1)),
        }
    }
}

impl Broker {
    pub(crate) async fn share_fetch(
        &self,
        call: &Call<'_>,
        request: ShareFetchRequest,
    ) -> ShareFetchResponseBuilder {
        let member = match Member::of(
            call,
            request.group_id.as_ref().map(|group| &*group.0),
            request.member_id.as_deref(),
        ) {
            Ok(member) => member,
            Err(failure) => return ShareFetchResponseBuilder::refused(failure),
        };
        let limits = ShareFetchLimits::new(&request, self.fetch_max_bytes(call));
        let options = self.shares.options(&member.group);
        let acks = PartitionAcknowledgements::of_fetch(&request);
        if let Err(failure) = check_renewal(&request) {
            return ShareFetchResponseBuilder::refused(failure);
        }
        let renews = request.is_renew_ack && options.renews;
        let context = self.share_sessions.lock().fetch(
            &member,
            session_request(&request, &acks),
            call.connection,
        );
        let context = match context {
            Ok(context) => context,
            Err(refused) => {
                return ShareFetchResponseBuilder::refused(session_refused(
                    refused,
                    &member,
                    request.share_session_epoch,
                ));
            }
        };
        let (mut acknowledged, found) = tokio::join!(
            self.acknowledge_all(call, &member, acks, renews),
            self.acquire_until_available(call, &limits, &context, (&member, &options))
        );
        if context.ends {
            self.end_share_session(&member).await;
        }
        let mut builder = ShareFetchResponseBuilder::new(options.limits.lock_ms);
        let mut found: Vec<(Partition, AcquireResult)> = found;
        for partition in acknowledged.keys() {
            if !found.iter().any(|(known, _)| known == partition) {
                found.push((*partition, AcquireResult::Nothing));
            }
        }
        // Partitions of one topic are grouped in the response.
        found.sort_by_key(|(partition, _)| partition.0);
        let mut sessions = self.share_sessions.lock();
        for (partition, got) in found {
            let acks = acknowledged.remove(&partition);
            let has_records = got.bytes() > 0;
            let failed = matches!(got, AcquireResult::Failed(_));
            let is_new = sessions.record_response(&member, partition, has_records, failed);
            if is_new || acks.is_some() || !context.incremental {
                builder.add(partition, got, acks.and_then(Result::err));
            }
        }
        drop(sessions);
        self.add_share_leader_hints(call, &mut builder);
        builder
    }

    /// Returns the log of an existing partition.
    pub(crate) fn share_log(
        &self,
        call: &Call<'_>,
        image: &Image,
        partition: Partition,
    ) -> Result<PartitionHandle, Failure> {
        call.access
            .of_id(Operation::Read, image, partition.0)
            .and_then(|topic| self.partition_of(topic, partition.1))
    }

    /// Returns the partitions that are open or failed, and those that must be opened first.
    fn share_targets(
        &self,
        call: &Call<'_>,
        context: &SessionContext,
        member: &Member,
    ) -> (Vec<Target>, Vec<UnopenedPartition>) {
        let image = self.image();
        let mut targets = Vec::with_capacity(context.partitions.len());
        let mut unopened = Vec::new();
        for (at, partition) in context.partitions.iter().copied().enumerate() {
            let key = member.key_of(partition);
            let log = self.share_log(call, &image, partition);
            match log.map(|log| {
                (
                    self.shares.get(&key).filter(|opened| opened.is_of(&log)),
                    log,
                )
            }) {
                Ok((Some(opened), _)) => targets.push(Target {
                    at,
                    partition,
                    opened: Ok(opened),
                }),
                Ok((None, log)) => unopened.push(UnopenedPartition {
                    at,
                    partition,
                    key,
                    log,
                }),
                Err(failure) => targets.push(Target {
                    at,
                    partition,
                    opened: Err(failure),
                }),
            }
        }
        (targets, unopened)
    }

    /// Opens share partitions in a task that continues if the request ends, so that the next
    /// request finds them open.
    fn share_open(
        &self,
        unopened: Vec<UnopenedPartition>,
        options: &ShareOptions,
    ) -> oneshot::Receiver<Vec<Target>> {
        let (done, opened) = oneshot::channel();
        let shares = self.shares.clone();
        let options = options.clone();
        self.runtime
            .tasks
            .spawn_until_stopped("opening share partitions", async move {
                let mut targets = Vec::with_capacity(unopened.len());
                for UnopenedPartition {
                    at,
                    partition,
                    key,
                    log,
                } in unopened
                {
                    targets.push(Target {
                        at,
                        partition,
                        opened: shares.open(&key, &log, &options).await,
                    });
                }
                // The receiver is gone if the open partitions had enough records.
                let _ = done.send(targets);
            });
        opened
    }

    /// Acquires records until there are some or the wait time is over.
    async fn acquire_until_available(
        &self,
        call: &Call<'_>,
        limits: &ShareFetchLimits,
        context: &SessionContext,
        (member, options): (&Member, &ShareOptions),
    ) -> Vec<(Partition, AcquireResult)> {
        if limits.only_acknowledges {
            // A request that fetches nothing gets only the errors of missing partitions.
            let image = self.image();
            let missing = context.partitions.iter().filter_map(|partition| {
                let failure = self.share_log(call, &image, *partition).err()?;
                Some((*partition, AcquireResult::Failed(failure)))
            });
            return missing.collect();
        }
        let deadline = self.runtime.clock.elapsed() + limits.max_wait;
        let (mut targets, unopened) = self.share_targets(call, context, member);
        if !unopened.is_empty() {
            let opening = self.share_open(unopened, options);
            if let Some(found) = self.acquire_open(limits, &targets, options, member).await {
                return partitions(&targets).zip(found).collect();
            }
            targets.extend(opening.await.unwrap_or_default());
            targets.sort_by_key(|target| target.at);
        }
        let mut is_stopping = false;
        loop {
            // Subscribes before it reads, so that no change in between is missed.
            let wakeups = wakeups(&targets);
            let left = deadline.saturating_sub(self.runtime.clock.elapsed());
            let is_last =
                is_stopping || left.is_zero() || wakeups.is_empty() || limits.min_bytes == 0;
            let found = if is_last || self.has_enough(limits, &targets, options, member).await {
                Some(self.acquire_all(limits, &targets, options, member).await)
            } else {
                None
            };
            if let Some(found) = found
                && (is_last
                    || found
                        .iter()
                        .any(|got| !matches!(got, AcquireResult::Nothing)))
            {
                return partitions(&targets).zip(found).collect();
            }
            is_stopping = !self.wait_for_share_records(wakeups, left).await;
        }
    }

    /// Acquires records from the open partitions if these have enough data for the request. The
    /// response then does not wait for the other partitions and does not contain them.
    async fn acquire_open(
        &self,
        limits: &ShareFetchLimits,
        targets: &[Target],
        options: &ShareOptions,
        member: &Member,
    ) -> Option<Vec<AcquireResult>> {
        let is_any_open = targets.iter().any(|target| target.opened.is_ok());
        if !is_any_open || !self.has_enough(limits, targets, options, member).await {
            return None;
        }
        let found = self.acquire_all(limits, targets, options, member).await;
        (limits.min_bytes == 0 || found.iter().any(|got| got.bytes() > 0)).then_some(found)
    }

    /// Returns whether `min_bytes` are available. If `min_bytes` is 1, trying to acquire records is
    /// cheaper than counting bytes.
    async fn has_enough(
        &self,
        limits: &ShareFetchLimits,
        targets: &[Target],
        options: &ShareOptions,
        member: &Member,
    ) -> bool {
        if limits.min_bytes <= 1 {
            return true;
        }
        let mut bytes = 0;
        for target in targets {
            match &target.opened {
                Ok(opened) => {
                    let acquire_limits =
                        acquire_limits(limits, member, limits.max_bytes, limits.records_max);
                    bytes += self.shares.readable(opened, options, &acquire_limits).await;
                }
                Err(_) => return true,
            }
            if bytes >= limits.min_bytes {
                return true;
            }
        }
        false
    }

    /// Makes one pass over the partitions, and divides the remaining bytes evenly among the
    /// remaining partitions.
    async fn acquire_all(
        &self,
        limits: &ShareFetchLimits,
        targets: &[Target],
        options: &ShareOptions,
        member: &Member,
    ) -> Vec<AcquireResult> {
        let mut bytes_left = limits.max_bytes;
        let mut records_left = limits.records_max;
        let mut all = Vec::with_capacity(targets.len());
        for (at, target) in targets.iter().enumerate() {
            let got = match &target.opened {
                Ok(_) if records_left <= 0 || (bytes_left == 0 && at > 0) => AcquireResult::Nothing,
                Ok(opened) => {
                    let mut acquire_limits = acquire_limits(
                        limits,
                        member,
                        bytes_left / (targets.len() - at),
                        records_left,
                    );
                    acquire_limits.at_least_one =
                        all.iter().all(|got: &AcquireResult| got.bytes() == 0);
                    self.shares.take(opened, options, &acquire_limits).await
                }
                Err(failure) => AcquireResult::Failed(failure.clone()),
            };
            bytes_left = bytes_left.saturating_sub(got.bytes());
            records_left = records_left.saturating_sub(got.records());
            if let Ok(opened) = &target.opened {
                opened.log.meter().bytes_out.add(got.bytes() as u64);
            }
            all.push(got);
        }
        all
    }

    /// Waits at most `limit` until new records may be available. Returns false if the node is
    /// stopping.
    async fn wait_for_share_records(&self, wakeups: Vec<Wakeups>, limit: Duration) -> bool {
        let waits = wakeups.into_iter().map(|wakeups| Box::pin(wakeups.any()));
        let shutdown = self.runtime.tasks.shutdown();
        tokio::select! {
            biased;
            _ = select_all(waits) => true,
            () = self.runtime.clock.sleep(limit) => true,
            () = shutdown.requested() => false,
        }
    }

    /// Adds the current leader for a member that asked the wrong broker or used an old leader
    /// epoch.
    fn add_share_leader_hints(&self, call: &Call<'_>, builder: &mut ShareFetchResponseBuilder) {
        let image = self.image();
        let mut leaders = BTreeMap::new();
        for (topic, partition) in builder.partitions() {
            let codes = [partition.error_code, partition.acknowledge_error_code];
            let found =
                endpoints::new_leader(&image, TopicId(topic), partition.partition_index, &codes);
            let Some((broker, epoch)) = found else {
                continue;
            };
            partition.current_leader = leader(broker, epoch);
            if let Some(found) = endpoints::of(&image, call.listener, broker) {
                leaders.insert(
                    broker,
                    endpoint(found.broker, found.host, found.port, found.rack),
                );
            }
        }
        builder.set_endpoints(leaders.into_values().collect());
    }
}

/// A request that renews locks must not fetch records.
fn check_renewal(request: &ShareFetchRequest) -> Result<(), Failure> {
    let fetch_fields = [
        request.max_wait_ms,
        request.min_bytes,
        request.max_bytes,
        request.max_records,
    ];
    if request.is_renew_ack && fetch_fields.iter().any(|limit| *limit != 0) {
        let message =
            "a share fetch that renews locks fetches nothing: set its wait, bytes and records to 0";
        return Err(Failure::new(ResponseError::InvalidRequest, message));
    }
    Ok(())
}

fn session_request(
    request: &ShareFetchRequest,
    acks: &PartitionAcknowledgements,
) -> SessionRequest {
    let wanted = request.topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|partition| (TopicId(topic.topic_id), partition.partition_index))
    });
    let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|partition| (TopicId(topic.topic_id), *partition))
    });
    let ends = request.share_session_epoch == FINAL_EPOCH;
    SessionRequest {
        epoch: request.share_session_epoch,
        acknowledges: !acks.is_empty(),
        // The final request of a session lists the partitions that it acknowledges.
        wanted: wanted
            .filter(|partition| !ends || !acks.contains(*partition))
            .collect(),
        forgotten: forgotten.collect(),
    }
}

fn acquire_limits(
    limits: &ShareFetchLimits,
    member: &Member,
    bytes_max: usize,
    records_max: i64,
) -> AcquireLimits {
    let ShareFetchLimits {
        is_limit_strict,
        batch_records,
        ..
    } = *limits;
    AcquireLimits {
        member: member.id.clone(),
        bytes_max,
        at_least_one: true,
        records_max,
        is_limit_strict,
        batch_records,
    }
}

/// Notifications that a partition may have new records.
struct Wakeups {
    log: watch::Receiver<Offset>,
    share: watch::Receiver<u64>,
}

impl Wakeups {
    async fn any(mut self) {
        // An error means that the partition is closed. The next read reports that with a better
        // message.
        tokio::select! {
            _ = self.log.changed() => {}
            _ = self.share.changed() => {}
        }
    }
}

fn partitions(targets: &[Target]) -> impl Iterator<Item = Partition> {
    targets.iter().map(|target| target.partition)
}

fn wakeups(targets: &[Target]) -> Vec<Wakeups> {
    let opened = targets
        .iter()
        .filter_map(|target| target.opened.as_ref().ok());
    opened
        .map(|opened| Wakeups {
            log: opened.log.high_watermark(),
            share: opened.wakeups(),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_renewal_must_fetch_no_records() {
        for (records, is_refused) in [(0, false), (1, true), (-1, true)] {
            let request = ShareFetchRequest::default()
                .with_is_renew_ack(true)
                .with_max_wait_ms(0)
                .with_min_bytes(0)
                .with_max_bytes(0)
                .with_max_records(records);
            let refused = check_renewal(&request).err().map(|failure| failure.code);
            assert_eq!(
                refused,
                is_refused.then_some(ResponseError::InvalidRequest),
                "{records}"
            );
        }
    }
}
