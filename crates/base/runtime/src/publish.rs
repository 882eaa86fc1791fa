//! Publication of values in `watch` channels, with a seeded [`Pause`] after it.
//!
//! The pause lets a woken task run before the publisher's next step. That exposes a task that waits
//! for one value and then reads another, which the publisher has not updated yet.

use crate::Pause;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::panic::Location;
use std::time::Duration;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::watch;
use tokio::time::Instant;

/// Minimum ratio of a call site's total time to its paused time. Some sites publish for each
/// append, and under a lock.
const TIME_PER_PAUSE_MIN: u32 = 20;

/// Earliest time of the next pause at each call site.
static NEXT_PAUSES: Mutex<BTreeMap<&Location<'static>, Instant>> = Mutex::new(BTreeMap::new());

/// Replaces the send methods of [`watch::Sender`]. Each method stores the value even if the channel
/// has no receivers.
pub trait Publish {
    type Value;

    /// Replaces the value, wakes the receivers, and returns the previous value.
    fn publish(&self, value: Self::Value) -> Self::Value;

    /// Changes the value in place and wakes the receivers.
    fn publish_with(&self, modify: impl FnOnce(&mut Self::Value));

    /// Changes the value in place, and wakes the receivers if `modify` returns true. Returns the
    /// result of `modify`.
    fn publish_if(&self, modify: impl FnOnce(&mut Self::Value) -> bool) -> bool;
}

#[allow(clippy::disallowed_methods, reason = "these are their replacements")]
impl<T> Publish for watch::Sender<T> {
    type Value = T;

    #[track_caller]
    fn publish(&self, value: T) -> T {
        let previous = self.send_replace(value);
        pause_sometimes(Location::caller());
        previous
    }

    #[track_caller]
    fn publish_with(&self, modify: impl FnOnce(&mut T)) {
        self.send_modify(modify);
        pause_sometimes(Location::caller());
    }

    #[track_caller]
    fn publish_if(&self, modify: impl FnOnce(&mut T) -> bool) -> bool {
        let is_modified = self.send_if_modified(modify);
        if is_modified {
            pause_sometimes(Location::caller());
        }
        is_modified
    }
}

#[inline]
fn pause_sometimes(site: &'static Location<'static>) {
    if cfg!(debug_assertions)
        && let Some(duration) = Pause::Publication.next()
        && reserve_pause(site, duration)
    {
        block_thread(duration);
    }
}

/// Returns whether `site` may pause now, and if so postpones its next pause.
fn reserve_pause(site: &'static Location<'static>, duration: Duration) -> bool {
    let now = Instant::now();
    let mut next_pauses = NEXT_PAUSES.lock();
    let next = next_pauses.entry(site).or_insert(now);
    let is_due = *next <= now;
    if is_due {
        *next = now + duration * TIME_PER_PAUSE_MIN;
    }
    is_due
}

fn block_thread(duration: Duration) {
    let flavor = Handle::try_current().map(|runtime| runtime.runtime_flavor());
    if matches!(flavor, Ok(RuntimeFlavor::MultiThread)) {
        // The woken task is in this worker's LIFO slot. `block_in_place` moves it to another thread.
        tokio::task::block_in_place(|| std::thread::sleep(duration));
    } else {
        std::thread::sleep(duration);
    }
}
