//! Appends with `acks=all` that wait for the in-sync replicas, ordered by offset: a move of the
//! high watermark wakes only the appends that it completes.

use millstream_types::Offset;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::oneshot;

/// End offset of an append, and a number that makes the key unique.
type Key = (Offset, u64);

#[derive(Default)]
pub(crate) struct WaitingAppends {
    /// Number of waiting appends. Without other replicas there are none, and the lock is never
    /// taken.
    count: AtomicUsize,
    appends: Mutex<Appends>,
}

#[derive(Default)]
struct Appends {
    by_end: BTreeMap<Key, oneshot::Sender<()>>,
    next: u64,
}

/// Queue entry of one append. Dropping it removes the append from the queue.
pub(crate) struct WaitingAppend<'a> {
    waiting: &'a WaitingAppends,
    key: Key,
    woken: oneshot::Receiver<()>,
}

impl WaitingAppends {
    /// Adds an append that ends before `next`. The caller has to check the high watermark again
    /// afterwards.
    pub(crate) fn add(&self, next: Offset) -> WaitingAppend<'_> {
        let (wake, woken) = oneshot::channel();
        let mut appends = self.appends.lock();
        let key = (next, appends.next);
        appends.next += 1;
        appends.by_end.insert(key, wake);
        self.count.store(appends.by_end.len(), Ordering::Release);
        WaitingAppend {
            waiting: self,
            key,
            woken,
        }
    }

    /// Wakes the appends that end at or before the high watermark. The caller holds the lock of the
    /// replica.
    pub(crate) fn confirm(&self, high_watermark: Offset) {
        if self.count.load(Ordering::Acquire) == 0 {
            return;
        }
        let mut appends = self.appends.lock();
        let rest = appends
            .by_end
            .split_off(&(high_watermark.max(Offset::ZERO) + 1, 0));
        let confirmed = std::mem::replace(&mut appends.by_end, rest);
        self.count.store(appends.by_end.len(), Ordering::Release);
        drop(appends);
        // The receiver is gone if its append no longer waits.
        for wake in confirmed.into_values() {
            let _ = wake.send(());
        }
    }

    /// Wakes all appends, because the role of the replica has changed.
    pub(crate) fn wake_all(&self) {
        self.confirm(Offset(i64::MAX - 1));
    }
}

impl WaitingAppend<'_> {
    /// Waits until the append is confirmed or the role of the replica changes.
    pub(crate) async fn woken(&mut self) {
        let _ = (&mut self.woken).await;
    }
}

impl Drop for WaitingAppend<'_> {
    fn drop(&mut self) {
        let mut appends = self.waiting.appends.lock();
        appends.by_end.remove(&self.key);
        self.waiting
            .count
            .store(appends.by_end.len(), Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_confirmed_appends_wake() {
        let waiting = WaitingAppends::default();
        let mut appends: Vec<_> = [5, 3, 9, 5]
            .into_iter()
            .map(|next| waiting.add(Offset(next)))
            .collect();
        waiting.confirm(Offset(5));
        let woken: Vec<bool> = appends
            .iter_mut()
            .map(|append| append.woken.try_recv().is_ok())
            .collect();
        assert_eq!(woken, [true, true, false, true]);
        assert_eq!(waiting.count.load(Ordering::Relaxed), 1);
        drop(appends);
        assert_eq!(waiting.count.load(Ordering::Relaxed), 0);
    }
}
