//! Checks who owns the bucket, and keeps the result in the metadata.

use crate::Backup;
use millstream_metadata::Command;
use millstream_metadata::bucket::{Change, Finding, Standing};
use millstream_quorum::{Error as QuorumError, Handle as Quorum};
use millstream_router::tier_error;
use millstream_runtime::{Backoff, Runtime};
use millstream_task::Error;
use millstream_tier::{Error as TierError, StoreError, Tier};
use millstream_types::BucketOwner;
use millstream_types::internal_topics::is_internal;
use std::time::Duration;
use uuid::Uuid;

/// Longest wait for the store in one check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);
/// The same for the first check, which delays the start.
const FIRST_CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause before a starting node asks the controller again.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Delays between checks while something is wrong.
const RECHECK: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(15));
/// Interval of the checks of a cluster that owns its bucket. Each write has a check of its own.
const CHECK_INTERVAL: Duration = Duration::from_secs(3600);
/// Interval of the log lines about a problem.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// Options of this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Config {
    /// `tier.backup.enable`.
    pub wants_backup: bool,
    /// `tier.backup.interval.ms`.
    pub interval: Duration,
    /// Set if `tier.url` is set. The default store is lost with the data folder.
    pub has_store: bool,
}

/// Tells `tier` the id of its cluster. The first nodes of a cluster check the bucket here, before
/// clients can write.
///
/// # Errors
/// The bucket has a newer format. The quorum has stopped, or can't write.
pub async fn open_bucket(
    runtime: &Runtime,
    quorum: &Quorum,
    tier: &Tier,
    config: Config,
) -> Result<(), Error> {
    let bucket = loop {
        let image = quorum.image();
        if let Some(bucket) = image.bucket() {
            break bucket;
        }
        let mut owner = BucketOwner(Uuid::from_u128(runtime.random.next_u128()));
        // Only the first releases have topics before this check. Their checkpoints name the cluster.
        if image.topics().any(|topic| !is_internal(&topic.name)) {
            owner = BucketOwner(quorum.cluster_id().0);
            tier.set_owner(owner);
        }
        let (found, _) = inspect(runtime, tier, FIRST_CHECK_TIMEOUT).await?;
        if matches!(found, Finding::Nothing) {
            refuse_newer_topics(runtime, tier).await?;
        }
        let open = Change::Open {
            owner,
            found,
            wants_backup: config.wants_backup,
        };
        match quorum.ask(open).await {
            Err(error) if error.is_controller_unavailable() => {
                runtime.clock.sleep(RETRY_DELAY).await
            }
            opened => opened.map_err(|error| Error::new(error.kind(), error.to_string()))?,
        }
    };
    tier.set_owner(bucket.owner);
    if config.wants_backup {
        // `Monitor` repeats a failed attempt.
        let _ = change(quorum, Change::WantBackup).await;
    }
    if config.wants_backup && bucket.has_backup == Some(false) && !quorum.image().is_rehearsal() {
        tracing::warn!(
            "tier.backup.enable has no effect, because an operator has ended the backup; `millstream tier backup --start` starts it again"
        );
    }
    Ok(())
}

/// Repeats the check on the controller, and logs its result on every node.
#[derive(Default)]
pub(crate) struct Monitor {
    /// Standing at the last step.
    seen: Option<Standing>,
    /// Checks in a row that have found a problem.
    failures: u32,
    check_due: Duration,
    report_due: Duration,
}

impl Monitor {
    pub async fn step(&mut self, node: &Backup) {
        let image = node.quorum.image();
        let standing = image.bucket_standing();
        if self.seen != Some(standing) {
            *self = Self {
                seen: Some(standing),
                ..Self::default()
            };
        }
        let now = node.runtime.clock.elapsed();
        if let Some(problem) = standing.problem().filter(|_| now >= self.report_due) {
            tracing::warn!(checkpoints = node.tier.checkpoints_url(), "{problem}");
            self.report_due = now + REPORT_INTERVAL;
        }
        if node.config().wants_backup {
            // The next step repeats a failed attempt.
            let _ = change(&node.quorum, Change::WantBackup).await;
        }
        if now < self.check_due || !node.is_controller() || image.is_rehearsal() {
            return;
        }
        // A restore takes over the bucket only after it has created its topics.
        if image.topics().any(|topic| topic.is_restoring) {
            return;
        }
        let found = node.check_bucket().await;
        let delay = match (standing, found) {
            (Standing::Own, Ok(Finding::Own | Finding::Nothing)) => CHECK_INTERVAL,
            _ => RECHECK.delay(self.failures),
        };
        self.failures = self.failures.saturating_add(1);
        self.check_due = node.runtime.clock.elapsed() + delay;
    }
}

impl Backup {
    /// Reads who owns the bucket, and stores the consequence in the metadata.
    pub(crate) async fn check_bucket(&self) -> Result<Finding, Error> {
        let inspected = inspect(&self.runtime, &self.tier, CHECK_TIMEOUT).await;
        // Only another cluster can have written a format that this node refuses.
        let (found, error) =
            inspected.unwrap_or_else(|other| (Finding::Foreign, Some(other.message)));
        self.set_check_error(error);
        self.change_bucket(Change::Found(found)).await?;
        Ok(found)
    }

    pub(crate) async fn change_bucket(&self, request: Change) -> Result<(), Error> {
        let changed = change(&self.quorum, request).await;
        changed.map_err(|error| Error::new(error.kind(), error.to_string()))
    }
}

/// Asks the controller, unless the request changes nothing in this node's image.
async fn change(quorum: &Quorum, request: Change) -> Result<(), QuorumError> {
    let is_command = matches!(request, Change::SetBackup(_) | Change::NewCluster);
    let decided = request.decide(&quorum.image());
    if !is_command && decided.is_ok_and(|decision| decision.records.is_empty()) {
        return Ok(());
    }
    quorum.ask(request).await
}

/// Fails if offloaded topics have a newer format. No other fault of the store prevents a start.
async fn refuse_newer_topics(runtime: &Runtime, tier: &Tier) -> Result<(), Error> {
    tokio::select! {
        biased;
        checked = tier.check_format() => match checked {
            Err(error @ TierError::NewerFormat { .. }) => Err(tier_error(error)),
            _ => Ok(()),
        },
        () = runtime.clock.sleep(FIRST_CHECK_TIMEOUT) => Ok(()),
    }
}

/// Returns the finding, and the error that has led to it. Fails if the bucket has a newer format.
async fn inspect(
    runtime: &Runtime,
    tier: &Tier,
    limit: Duration,
) -> Result<(Finding, Option<String>), Error> {
    let outcome = tokio::select! {
        biased;
        outcome = tier.is_owner() => outcome,
        () = runtime.clock.sleep(limit) => {
            let error = format!("{} did not answer within {limit:?}", tier.store_name());
            return Ok((Finding::Unreachable, Some(error)));
        }
    };
    Ok(match outcome {
        Ok(None) => (Finding::Nothing, None),
        Ok(Some(true)) => (Finding::Own, None),
        Ok(Some(false)) => (Finding::Foreign, None),
        Err(error @ TierError::Store(StoreError::Request { .. })) => {
            (Finding::Unreachable, Some(error.to_string()))
        }
        Err(error @ TierError::NewerFormat { .. }) => return Err(tier_error(error)),
        Err(error) => (Finding::Damaged, Some(error.to_string())),
    })
}
