//! Scrubbing: periodically reads the closed segments of every log and verifies each batch, to find
//! damage while another copy exists. Damaged batches are logged with file and offset and are no
//! longer served from disk. If the object store has the segment, reads use that copy.

use crate::PartitionHandle;
use crate::config::ScrubConfig;
use crate::service::Shared;
use millstream_runtime::{Runtime, Tasks};
use millstream_storage::{Pace, Scrubbed};
use millstream_telemetry::catalogue::LOG_SCRUBBED_BYTES;
use std::sync::Arc;
use std::time::Duration;

/// Delay of the first scrub, to keep startup fast.
const INITIAL_DELAY: Duration = Duration::from_secs(600);

pub(crate) struct Scrubber {
    config: ScrubConfig,
    pace: Pace,
}

impl Scrubber {
    pub(crate) fn new(config: ScrubConfig, runtime: &Runtime, tasks: &Tasks) -> Self {
        Self {
            config,
            pace: Pace::new(runtime, tasks.shutdown(), config.bytes_per_second),
        }
    }
}

/// Starts the periodic scrubs.
pub(crate) fn spawn(shared: &Arc<Shared>) {
    let interval = shared.scrubber.config.interval;
    if interval.is_zero() {
        return;
    }
    let owned = shared.clone();
    let shutdown = shared.tasks.shutdown();
    shared.tasks.spawn("scrubber", async move {
        let mut wait = interval.min(INITIAL_DELAY);
        loop {
            tokio::select! {
                biased;
                () = shutdown.requested() => return,
                () = owned.runtime.clock.sleep(wait) => {}
            }
            scrub_all(&owned).await;
            wait = interval;
        }
    });
}

/// Part of a log that a scrub reads.
#[derive(Clone, Copy)]
enum Part {
    /// Closed segments.
    Closed,
    /// Batches that were not verified when the log was opened.
    Unchecked,
}

/// Scrubs every log once. Returns the number of damaged batches.
pub(crate) async fn scrub_all(shared: &Arc<Shared>) -> usize {
    scrub_logs(shared, Part::Closed).await;
    scrub_logs(shared, Part::Unchecked).await;
    let open = shared.open();
    open.iter().map(|handle| handle.0.log.damage_count()).sum()
}

async fn scrub_logs(shared: &Arc<Shared>, part: Part) {
    for handle in shared
        .open()
        .into_iter()
        .filter(|handle| handle.0.folder.is_online())
    {
        if shared.tasks.shutdown().is_requested() {
            break;
        }
        if let Some(scrubbed) = scrub(shared, &handle, part).await {
            shared
                .metrics
                .counter(&LOG_SCRUBBED_BYTES, &[])
                .add(scrubbed.bytes);
            handle.0.count_damage();
        }
    }
}

async fn scrub(shared: &Arc<Shared>, handle: &PartitionHandle, part: Part) -> Option<Scrubbed> {
    let owned = shared.clone();
    let log = handle.0.log.clone();
    if matches!(part, Part::Unchecked) && !log.has_unchecked() {
        return None;
    }
    let partition = &handle.0.name;
    let look = async move {
        let pace = &owned.scrubber.pace;
        match part {
            Part::Closed => log.scrub(pace).await,
            Part::Unchecked => log.scrub_unchecked(pace).await,
        }
    };
    match shared.runtime.compute.run(look).await {
        Ok(Ok(scrubbed)) => {
            for damage in scrubbed.iter().flat_map(|scrubbed| &scrubbed.damages) {
                let first = damage.offsets.start.0;
                let end = damage.offsets.end.0;
                let error = damage.error();
                tracing::error!(%partition, first, end, %error, "records are damaged; they are not served from this disk");
            }
            scrubbed
        }
        Ok(Err(error)) => {
            if handle.0.check_open().is_ok() {
                tracing::warn!(%partition, %error, "could not check a log for damage; the next scrub tries again");
            }
            None
        }
        Err(lost) => {
            tracing::error!(%partition, %lost, "a scrub ended early");
            None
        }
    }
}
