//! Memory budget for large frames of all connections (`queued.max.request.bytes`).
//!
//! A frame is charged up to 1 MiB when its first bytes arrive, and the rest as it grows. To keep
//! peers that send a few bytes and then stop from exhausting the budget, frames are charged in
//! small steps once half of it is used, and a stalled frame is dropped (see `idle`). When the
//! budget is exhausted, frames wait in FIFO order, and their connections are not read. Frames that
//! fit into the connection's shared read buffer are not charged and never wait.
//!
//! Most frames are charged once. A frame that grows beyond its first charge (an oversized frame)
//! could deadlock with another one, so the oldest of them always gets its memory, even over budget.
//! Memory use is therefore at most the budget plus one frame.
//!
//! Without waiting frames, a charge and its release cost one atomic operation each.

use parking_lot::Mutex;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering::SeqCst};
use tokio::sync::oneshot;

/// Budget shared by all listeners of a node.
#[derive(Debug)]
pub struct Budget {
    max: i64,
    /// Remaining bytes. Negative if the oldest oversized frame exceeded the budget.
    left: AtomicI64,
    /// Number of frames in the queue or about to enter it. While it is not zero, no frame may
    /// bypass the queue.
    waiting: AtomicUsize,
    queue: Mutex<Queue>,
}

#[derive(Debug, Default)]
struct Queue {
    next_oversized: u64,
    /// Oversized frames that have received memory, oldest first.
    oversized_frames: BTreeSet<u64>,
    waiting: VecDeque<Waiter>,
}

#[derive(Debug)]
struct Waiter {
    oversized: Option<u64>,
    bytes: i64,
    granted: oneshot::Sender<i64>,
}

/// Memory charged for one frame. Dropping it releases the memory.
#[derive(Debug)]
pub struct Charge {
    budget: Arc<Budget>,
    bytes: i64,
    is_oversized: bool,
    /// Sequence number among the oversized frames, assigned when the frame first receives memory.
    oversized: Option<u64>,
    /// Stored here so that a frame dropped while waiting also releases memory that was granted at
    /// that moment.
    wait: Option<oneshot::Receiver<i64>>,
}

impl Budget {
    /// Creates a budget of `bytes`.
    #[must_use]
    pub fn new(bytes: usize) -> Arc<Self> {
        let max = i64::try_from(bytes).unwrap_or(i64::MAX);
        Arc::new(Self {
            max,
            left: AtomicI64::new(max),
            waiting: AtomicUsize::new(0),
            queue: Mutex::default(),
        })
    }

    /// Returns the number of bytes charged to frames.
    #[must_use]
    pub fn used(&self) -> u64 {
        u64::try_from(self.max - self.left.load(SeqCst)).unwrap_or(0)
    }

    /// Returns whether more than half of the budget is left.
    pub(crate) fn is_less_than_half_used(&self) -> bool {
        self.left.load(SeqCst) > self.max / 2
    }

    /// Charges `bytes` if more than half of the budget is left and no frame is waiting.
    pub(crate) fn try_charge_spare(self: &Arc<Self>, bytes: usize) -> Option<Charge> {
        let signed = i64::try_from(bytes).unwrap_or(i64::MAX);
        if !self.is_less_than_half_used() || self.waiting.load(SeqCst) > 0 || !self.take(signed) {
            return None;
        }
        let mut charge = self.begin(false);
        charge.bytes = signed;
        Some(charge)
    }

    /// Starts the charge of a frame. Only an oversized frame may grow its charge more than once.
    pub(crate) fn begin(self: &Arc<Self>, is_oversized: bool) -> Charge {
        Charge {
            budget: self.clone(),
            bytes: 0,
            is_oversized,
            oversized: None,
            wait: None,
        }
    }

    /// Registers an oversized frame once it holds memory. Before that it waits like any other
    /// frame, because no frame depends on it.
    fn register_oversized(&self) -> u64 {
        let mut queue = self.queue.lock();
        queue.next_oversized += 1;
        let number = queue.next_oversized;
        queue.oversized_frames.insert(number);
        number
    }

    /// Takes `bytes` if they are left. If nothing is charged, even a frame larger than the budget
    /// is accepted.
    fn take(&self, bytes: i64) -> bool {
        let taken = |left| (bytes <= left || left == self.max).then(|| left - bytes);
        self.left.try_update(SeqCst, SeqCst, taken).is_ok()
    }

    /// Takes `bytes`, or enters the queue for them.
    fn take_or_wait(&self, bytes: i64, oversized: Option<u64>) -> Option<oneshot::Receiver<i64>> {
        if self.waiting.load(SeqCst) == 0 && self.take(bytes) {
            return None;
        }
        let mut queue = self.queue.lock();
        // The counter must be incremented before the second check: a release after that check then
        // sees the waiting frame and grants its memory.
        self.waiting.fetch_add(1, SeqCst);
        let is_oldest = oversized.is_some() && oversized == queue.oversized_frames.first().copied();
        if is_oldest {
            self.left.fetch_sub(bytes, SeqCst);
        }
        if is_oldest || (queue.waiting.is_empty() && self.take(bytes)) {
            self.waiting.fetch_sub(1, SeqCst);
            return None;
        }
        let (granted, wait) = oneshot::channel();
        queue.waiting.push_back(Waiter {
            oversized,
            bytes,
            granted,
        });
        Some(wait)
    }

    /// Grants memory to waiting frames: first to the oldest oversized frame, even over budget, then
    /// to the others in FIFO order while memory is left.
    fn grant(&self, queue: &mut Queue) {
        let oldest = queue.oversized_frames.first().copied();
        let at = oldest.and_then(|_| queue.waiting.iter().position(|one| one.oversized == oldest));
        if let Some(oversized) = at.and_then(|at| queue.waiting.remove(at)) {
            self.left.fetch_sub(oversized.bytes, SeqCst);
            self.grant_to(oversized);
        }
        while let Some(first) = queue.waiting.front()
            && self.take(first.bytes)
            && let Some(first) = queue.waiting.pop_front()
        {
            self.grant_to(first);
        }
    }

    fn grant_to(&self, to: Waiter) {
        self.waiting.fetch_sub(1, SeqCst);
        if let Err(bytes) = to.granted.send(to.bytes) {
            // The frame was dropped at this moment and did not receive the memory.
            self.left.fetch_add(bytes, SeqCst);
        }
    }
}

impl Charge {
    /// Charges `bytes` more, waiting until they are available. Returns whether it had to wait. If
    /// this future is dropped early, the frame must be dropped too.
    pub async fn grow(&mut self, bytes: usize) -> bool {
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        self.wait = self.budget.take_or_wait(bytes, self.oversized);
        let waited = match &mut self.wait {
            None => false,
            Some(wait) => {
                // The sender stays in the queue until it grants the memory or this charge is
                // dropped, so it cannot fail.
                let _ = wait.await;
                true
            }
        };
        self.wait = None;
        self.bytes += bytes;
        if self.is_oversized && self.oversized.is_none() {
            self.oversized = Some(self.budget.register_oversized());
        }
        waited
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        if let Some(mut wait) = self.wait.take() {
            wait.close();
            self.bytes += wait.try_recv().unwrap_or(0);
        }
        self.budget.left.fetch_add(self.bytes, SeqCst);
        if self.oversized.is_none() && self.budget.waiting.load(SeqCst) == 0 {
            return;
        }
        let mut queue = self.budget.queue.lock();
        if let Some(oversized) = self.oversized {
            queue.oversized_frames.remove(&oversized);
        }
        let before = queue.waiting.len();
        queue.waiting.retain(|one| !one.granted.is_closed());
        self.budget
            .waiting
            .fetch_sub(before - queue.waiting.len(), SeqCst);
        self.budget.grant(&mut queue);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::future::Future;
    use std::pin::Pin;

    type Growth<'a> = Pin<Box<dyn Future<Output = bool> + Send + 'a>>;

    fn grow(charge: &mut Charge, bytes: usize) -> Growth<'_> {
        Box::pin(charge.grow(bytes))
    }

    fn is_granted(growth: &mut Growth<'_>) -> bool {
        growth.as_mut().now_or_never().is_some()
    }

    /// Returns the charge of a frame that holds `bytes`.
    fn charged(budget: &Arc<Budget>, is_oversized: bool, bytes: usize) -> Charge {
        let mut charge = budget.begin(is_oversized);
        assert_eq!(
            charge.grow(bytes).now_or_never(),
            Some(false),
            "{bytes} of {budget:?}"
        );
        charge
    }

    fn assert_idle(budget: &Budget) {
        let queue = budget.queue.lock();
        assert!(
            queue.waiting.is_empty() && queue.oversized_frames.is_empty(),
            "{queue:?}"
        );
        assert_eq!((budget.used(), budget.waiting.load(SeqCst)), (0, 0));
    }

    #[test]
    fn frames_wait_in_fifo_order() {
        let budget = Budget::new(100);
        let first = charged(&budget, false, 60);
        let second = charged(&budget, false, 30);
        let [mut third, mut fourth] = [budget.begin(false), budget.begin(false)];
        let mut waits = grow(&mut third, 20);
        assert!(!is_granted(&mut waits), "10 are left");
        let mut behind = grow(&mut fourth, 5);
        assert!(
            !is_granted(&mut behind),
            "though 10 are left: another was there first"
        );
        drop(second);
        assert!(is_granted(&mut waits) && is_granted(&mut behind));
        drop((waits, behind));
        assert_eq!(budget.used(), 85);
        drop((first, third, fourth));
        assert_idle(&budget);
    }

    #[test]
    fn the_oldest_large_frame_has_priority() {
        let budget = Budget::new(100);
        let mut first = charged(&budget, true, 50);
        let mut second = charged(&budget, true, 50);
        assert!(
            is_granted(&mut grow(&mut first, 1_000)),
            "somebody has to go on"
        );
        let mut next = grow(&mut second, 60);
        assert!(!is_granted(&mut next));
        let mut small = budget.begin(false);
        let mut last = grow(&mut small, 1);
        assert!(!is_granted(&mut last));
        drop(first);
        assert!(is_granted(&mut next), "it is the oldest now");
        assert!(!is_granted(&mut last), "110 of 100 are used");
        drop(next);
        drop(second);
        assert!(is_granted(&mut last));
        drop(last);
        assert_eq!(budget.used(), 1);
        drop(small);
        assert_idle(&budget);
    }

    #[test]
    fn oversized_frame_waits_for_its_first_bytes() {
        let budget = Budget::new(100);
        let first = charged(&budget, false, 100);
        let [mut oversized, mut second] = [budget.begin(true), budget.begin(true)];
        let mut waits = grow(&mut oversized, 60);
        let mut behind = grow(&mut second, 60);
        assert!(!is_granted(&mut waits) && !is_granted(&mut behind));
        drop(first);
        assert!(is_granted(&mut waits));
        drop(waits);
        assert!(!is_granted(&mut behind), "40 are left");
        assert!(
            is_granted(&mut grow(&mut oversized, 60)),
            "it goes on, so that it ends"
        );
        drop(oversized);
        assert!(is_granted(&mut behind));
        drop(behind);
        drop(second);
        assert_idle(&budget);
    }

    #[test]
    fn a_frame_larger_than_the_budget_waits_until_it_is_alone() {
        let budget = Budget::new(10);
        let small = charged(&budget, false, 1);
        let mut large = budget.begin(false);
        let mut waits = grow(&mut large, 50);
        assert!(!is_granted(&mut waits));
        drop(small);
        assert!(is_granted(&mut waits));
        drop(waits);
        drop(large);
        assert_idle(&budget);
    }

    #[test]
    fn a_cancelled_waiter_leaks_no_budget() {
        let budget = Budget::new(10);
        let first = charged(&budget, false, 10);
        let [mut second, mut third, mut fourth] = [(); 3].map(|()| budget.begin(false));
        assert!(!is_granted(&mut grow(&mut second, 5)));
        let mut waits = grow(&mut third, 10);
        assert!(!is_granted(&mut waits));
        drop(second);
        drop(first);
        assert!(is_granted(&mut waits));
        let mut granted_and_gone = grow(&mut fourth, 10);
        assert!(!is_granted(&mut granted_and_gone));
        drop(waits);
        drop(third);
        // This charge was granted memory and is dropped before it was polled.
        drop(granted_and_gone);
        drop(fourth);
        assert_idle(&budget);
    }

    #[test]
    fn cancelling_the_first_waiter_unblocks_the_rest() {
        let budget = Budget::new(10);
        let _has = charged(&budget, false, 5);
        let [mut first, mut second] = [(); 2].map(|()| budget.begin(false));
        assert!(!is_granted(&mut grow(&mut first, 10)));
        let mut behind = grow(&mut second, 5);
        assert!(!is_granted(&mut behind));
        drop(first);
        assert!(is_granted(&mut behind));
    }

    /// Simulates the frames of one thread. Some of them are dropped while they wait.
    #[tokio::main(flavor = "current_thread")]
    async fn frames(budget: &Arc<Budget>, seeds: std::ops::Range<usize>) {
        let frames = seeds.map(|seed| async move {
            let is_oversized = seed % 3 == 0;
            let mut charge = budget.begin(is_oversized);
            for step in 0..if is_oversized { 5 } else { 1 } {
                let growth = charge.grow(seed * 37 % (400 + step * 300));
                if seed % 7 != 0 {
                    growth.await;
                } else if growth.now_or_never().is_none() {
                    return;
                }
                tokio::task::yield_now().await;
            }
        });
        let all = futures::future::join_all(frames);
        tokio::time::timeout(std::time::Duration::from_secs(20), all)
            .await
            .unwrap();
    }

    #[test]
    fn the_budget_never_deadlocks() {
        let budget = Budget::new(1_000);
        std::thread::scope(|scope| {
            for thread in 0..4 {
                let budget = &budget;
                scope.spawn(move || frames(budget, thread * 200..(thread + 1) * 200));
            }
        });
        assert_idle(&budget);
    }
}
