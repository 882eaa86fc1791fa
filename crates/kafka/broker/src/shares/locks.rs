//! Background task that releases records whose acquisition locks have expired, and closes share
//! partitions that are idle or no longer led by this broker.

use crate::shares::registry::Registry;
use crate::shares::session::Sessions;
use millstream_telemetry::catalogue::SHARE_PARTITIONS;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Granularity in milliseconds. Locks that expire within this time are released together.
const GRANULARITY_MS: u64 = 20;
/// Maximum time in milliseconds between two passes.
const SLEEP_MAX_MS: u64 = 60_000;

/// Runs until the future is dropped.
pub(crate) async fn watch_locks(registry: Arc<Registry>, sessions: Arc<Mutex<Sessions>>) {
    let open = registry.metrics.gauge(&SHARE_PARTITIONS, &[]);
    loop {
        // From here on, every new lock sends a notification.
        registry.next_expiry.store(u64::MAX, Ordering::Release);
        let now_ms = registry.now_ms();
        let mut next = u64::MAX;
        let left = registry.close_idle(now_ms, |group| sessions.lock().has_member_of(group));
        open.set(i64::try_from(left).unwrap_or(i64::MAX));
        let all = registry.all();
        let is_empty = all.is_empty();
        for opened in all {
            if opened.is_obsolete() {
                registry.close(&opened);
                continue;
            }
            let (deadline, writes) = opened.expire(now_ms);
            if writes {
                registry.write(&opened);
            }
            next = next.min(deadline);
        }
        registry.next_expiry.store(next, Ordering::Release);
        if is_empty {
            registry.expiry_changed.notified().await;
            continue;
        }
        let pause = next
            .saturating_sub(now_ms)
            .clamp(GRANULARITY_MS, SLEEP_MAX_MS);
        tokio::select! {
            biased;
            () = registry.expiry_changed.notified() => {}
            () = registry.runtime.clock.sleep(Duration::from_millis(pause)) => {}
        }
    }
}
