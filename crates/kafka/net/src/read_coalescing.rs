//! Batches the requests of a busy connection with `SO_RCVLOWAT`.
//!
//! A producer with several requests in flight sends the next one as soon as it gets a response. Waking up for each
//! request costs a task switch, a read, a log write and a send, all with cold CPU caches. On a connection with enough
//! traffic, the socket therefore becomes readable only when several requests have arrived, and these requests share the
//! cost.
//!
//! The wait is short: available bytes are read after a millisecond, or after a few on a connection that sends bulk
//! data. If most waits end with a single frame, the peer sends one request at a time or too slowly. The connection then
//! wakes up for every byte again and retries batching only occasionally. It still counts as busy and keeps its large
//! read buffer.
//!
//! A connection whose batches wait for replicas is busy too. Its next requests queue up in the socket meanwhile, and
//! each of them would need a round trip of its own if they were read one by one.

use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep_until};

/// Maximum time that received requests wait for more.
const WAIT_MAX: Duration = Duration::from_millis(1);
/// Maximum wait on a connection that sends whole batches at [`BUSY_BYTES`] or more. Bandwidth, not this delay, limits its throughput.
const BULK_WAIT_MAX: Duration = Duration::from_millis(4);
/// Pause after which a busy connection counts as stopped.
pub const STOP_MAX: Duration = Duration::from_millis(100);
/// Size of the read buffer of a connection whose batched requests do not fit into the small buffer.
pub const ROOM_BYTES: usize = 512 << 10;
/// Maximum low-water mark in bytes. The rest of the buffer holds the partial frame that follows.
const BYTES_MAX: usize = ROOM_BYTES / 4 * 3;
/// Maximum number of frames to wait for. Kafka producers have five requests in flight: while four are answered, the
/// fifth keeps the producer busy.
const FRAMES_MAX: usize = 4;
/// Number of frames per measurement window.
const WINDOW: u32 = 64;
/// Number of frames in a window that may arrive alone after the full wait before batching stops.
const ALONE_MAX: u32 = WINDOW / 2;
/// Minimum number of windows before the batch grows by one frame.
const CALM_WINDOWS: u32 = 64;
/// Maximum number of windows before the batch grows. The number quadruples each time batching stops and halves each
/// time the batch grows.
const CALM_WINDOWS_MAX: u32 = 64 * CALM_WINDOWS;
/// Frames per second from which a connection is busy. At this rate a full batch arrives within [`WAIT_MAX`], and waking
/// up for each frame would cost more than a tenth of a core.
const BUSY_FRAMES: u128 = 4_000;
/// Bytes per second from which a connection is busy.
const BUSY_BYTES: u128 = 64 << 20;
/// Frames per second from which a connection with whole batches is busy. Their records have already waited in the
/// producer, so a short extra delay does not matter.
const BUSY_BATCHES: u128 = 1_000;
/// Size from which a frame counts as a whole batch.
const BATCH_BYTES: usize = 8 << 10;
/// A connection with whole batches is busy if it waits for responses for at least `1 / STALLED_SHARE` of its time.
const STALLED_SHARE: u128 = 4;

/// Reusable timer for the short waits of a connection. Each wait only moves the deadline, which is cheap, and the timer
/// rarely fires.
#[derive(Debug, Default)]
pub struct CoalescingTimer(Option<Pin<Box<Sleep>>>);

impl CoalescingTimer {
    /// Runs `future` with a timeout of `wait`. Returns `None` after the timeout.
    pub async fn within<T>(&mut self, wait: Duration, future: impl Future<Output = T>) -> Option<T> {
        let mut future = pin!(future);
        let mut end = None;
        std::future::poll_fn(|context| {
            if let Poll::Ready(output) = future.as_mut().poll(context) {
                return Poll::Ready(Some(output));
            }
            let is_first = end.is_none();
            let end = *end.get_or_insert_with(|| Instant::now() + wait);
            let timer = self.0.get_or_insert_with(|| Box::pin(sleep_until(end)));
            if is_first {
                timer.as_mut().reset(end);
            }
            timer.as_mut().poll(context).map(|()| None)
        })
        .await
    }
}

/// Traffic of a connection and the batch size derived from it.
#[derive(Debug)]
pub struct ReadCoalescer {
    /// Start of the current window.
    since: Instant,
    frames: u32,
    bytes: u64,
    /// Time in the window during which requests waited for replicas or for a disk.
    stalled: Duration,
    /// Moving average of the frame size, with the length prefix.
    frame_bytes: usize,
    is_busy: bool,
    /// Set if the connection sends bulk data in whole batches, where a delay of a few milliseconds does not matter.
    is_bulk: bool,
    /// Number of frames to wait for.
    together: usize,
    /// Number of frames in the window that arrived alone after the full wait.
    alone: u32,
    /// Number of windows since the batch size last changed.
    calm: u32,
    calm_windows: u32,
    /// Low-water mark in bytes, or 1 without batching.
    low_water: usize,
    /// Set if the stream does not support a low-water mark.
    is_refused: bool,
}

impl ReadCoalescer {
    pub fn new() -> Self {
        Self {
            since: Instant::now(),
            frames: 0,
            bytes: 0,
            stalled: Duration::ZERO,
            frame_bytes: 0,
            is_busy: false,
            is_bulk: false,
            together: FRAMES_MAX,
            alone: 0,
            calm: 0,
            calm_windows: CALM_WINDOWS,
            low_water: 1,
            is_refused: false,
        }
    }

    /// Disables batching because the stream does not support a low-water mark.
    pub const fn refuse(&mut self) {
        self.is_refused = true;
        self.is_busy = false;
        self.low_water = 1;
    }

    /// Records a frame of `bytes`, with its length prefix.
    pub fn came(&mut self, bytes: usize) {
        if self.is_refused {
            return;
        }
        self.frames += 1;
        self.bytes += bytes as u64;
        self.frame_bytes = if self.frame_bytes == 0 { bytes } else { (15 * self.frame_bytes + bytes) / 16 };
        if self.frames == WINDOW {
            self.look();
        }
    }

    /// Records that overlapping requests have waited this long for their responses.
    pub fn stalled(&mut self, time: Duration) {
        self.stalled += time;
    }

    /// Returns the maximum time that received requests wait for more.
    pub const fn wait_max(&self) -> Duration {
        if self.is_bulk { BULK_WAIT_MAX } else { WAIT_MAX }
    }

    /// Handles a wait that ended before the low-water mark was reached: `here` bytes arrived, and `before` were already
    /// buffered.
    pub fn late(&mut self, here: usize, before: usize) {
        let frames = (here + before) / self.frame_bytes.max(1);
        if frames > 1 && here >= self.frame_bytes {
            // Several frames arrived, so the wait was worthwhile. Until the next measurement, the low-water mark
            // matches what arrives within the wait.
            self.low_water = self.bytes_of(frames);
        } else if here > 0 {
            self.alone += 1;
        }
    }

    /// Handles a pause of [`STOP_MAX`].
    pub fn stopped(&mut self) {
        self.low_water = 1;
        self.is_busy = false;
        self.is_bulk = false;
        self.begin_window();
    }

    /// Returns the low-water mark for `frames` frames: half a frame less than their average size, since frames vary.
    const fn bytes_of(&self, frames: usize) -> usize {
        frames * self.frame_bytes - self.frame_bytes / 2
    }

    /// Returns the low-water mark in bytes, or 1 without batching.
    pub const fn low_water(&self) -> usize {
        self.low_water
    }

    /// Returns the low-water mark for the `rest` of a large frame.
    pub fn low_water_of(&self, rest: usize) -> usize {
        if self.is_busy { rest.clamp(1, BYTES_MAX) } else { 1 }
    }

    /// Returns whether one read could return several frames that do not fit into the small buffer of `small` bytes.
    pub const fn wants_room(&self, small: usize) -> bool {
        self.is_busy && FRAMES_MAX * self.frame_bytes > small && 2 * self.frame_bytes <= ROOM_BYTES
    }

    fn begin_window(&mut self) {
        self.since = Instant::now();
        self.frames = 0;
        self.bytes = 0;
        self.stalled = Duration::ZERO;
        self.alone = 0;
    }

    fn look(&mut self) {
        let took = self.since.elapsed().as_micros().max(1);
        let second = Duration::from_secs(1).as_micros();
        let busy_frames = if self.frame_bytes < BATCH_BYTES { BUSY_FRAMES } else { BUSY_BATCHES };
        let brings_much = u128::from(self.bytes) * second >= BUSY_BYTES * took;
        let is_stalled = self.frame_bytes >= BATCH_BYTES && self.stalled.as_micros() * STALLED_SHARE >= took;
        self.is_busy = brings_much || is_stalled || u128::from(self.frames) * second >= busy_frames * took;
        self.is_bulk = brings_much && self.frame_bytes >= BATCH_BYTES;
        self.calm += 1;
        if self.alone > ALONE_MAX {
            self.together = 1;
            self.calm = 0;
            self.calm_windows = (4 * self.calm_windows).min(CALM_WINDOWS_MAX);
        } else if self.calm >= self.calm_windows {
            self.calm = 0;
            self.calm_windows = (self.calm_windows / 2).max(CALM_WINDOWS);
            self.together = (self.together + 1).min(FRAMES_MAX);
        }
        self.begin_window();
        let together = self.together.min(BYTES_MAX / self.frame_bytes.max(1));
        let wanted = if self.is_busy && together > 1 { self.bytes_of(together) } else { 1 };
        // Changing the low-water mark costs a system call, so small changes are skipped.
        if wanted == 1 || wanted.abs_diff(self.low_water) > self.low_water / 4 {
            self.low_water = wanted;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends frames at a constant rate.
    async fn bring(gather: &mut ReadCoalescer, frames: u32, bytes: usize, a_second: u32) {
        for _ in 0..frames {
            tokio::time::advance(Duration::from_secs(1) / a_second).await;
            gather.came(bytes);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_busy_connection_is_waited_for() {
        for (bytes, a_second, wanted, wants_room, wait_max) in [
            (200, 3_500, 1, false, WAIT_MAX),
            (200, 4_000, 700, false, WAIT_MAX),
            (200, 10_000, 700, false, WAIT_MAX),
            (5_000, 3_500, 1, false, WAIT_MAX),
            (5_000, 20_000, 17_500, true, WAIT_MAX),
            (10_000, 400, 1, false, WAIT_MAX),
            (10_000, 1_000, 35_000, true, WAIT_MAX),
            (10_000, 10_000, 35_000, true, BULK_WAIT_MAX),
            (90_000, 1_000, 315_000, true, BULK_WAIT_MAX),
            (220_000, 1_000, 1, true, BULK_WAIT_MAX),
            (700_000, 1_000, 1, false, BULK_WAIT_MAX),
        ] {
            let mut gather = ReadCoalescer::new();
            bring(&mut gather, WINDOW - 1, bytes, a_second).await;
            assert_eq!(gather.low_water(), 1, "nothing is known yet");
            bring(&mut gather, 1, bytes, a_second).await;
            assert_eq!(gather.low_water(), wanted, "{a_second} of {bytes} bytes a second");
            assert_eq!((gather.wants_room(16 << 10), gather.wait_max()), (wants_room, wait_max));
            let of_rest = gather.low_water_of(600_000);
            assert_eq!(of_rest, if wanted > 1 || bytes > 200_000 { BYTES_MAX } else { 1 });
            assert_eq!(gather.low_water_of(50), of_rest.min(50));
            gather.late(0, 0);
            assert_eq!(
                (gather.low_water(), gather.wants_room(16 << 10)),
                (wanted, wants_room),
                "one read still brings what is here"
            );
            bring(&mut gather, 2 * WINDOW, bytes, 200).await;
            assert_eq!((gather.low_water(), gather.wants_room(16 << 10)), (1, false), "it became slow");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn who_sends_one_at_a_time_is_not_waited_for_and_tried_again_later() {
        let mut gather = ReadCoalescer::new();
        let wanted = async |gather: &mut ReadCoalescer, windows: u32| {
            bring(gather, windows * WINDOW, 200, 10_000).await;
            gather.low_water()
        };
        assert_eq!(wanted(&mut gather, 1).await, 700);
        gather.late(0, 0);
        assert_eq!(gather.low_water(), 700, "it had only stopped");
        gather.late(400, 200);
        assert_eq!(gather.low_water(), 500, "three came in time");
        assert_eq!(wanted(&mut gather, 1).await, 700);
        (0..ALONE_MAX).for_each(|_| gather.late(200, 0));
        assert_eq!(wanted(&mut gather, 1).await, 700, "as many came with others");
        (0..=ALONE_MAX).for_each(|_| gather.late(200, 0));
        assert_eq!(wanted(&mut gather, 1).await, 1);
        assert!(!gather.wants_room(16 << 10) && gather.is_busy, "one read still brings what is here");
        assert_eq!(wanted(&mut gather, 4 * CALM_WINDOWS - 1).await, 1);
        assert_eq!(wanted(&mut gather, 1).await, 300);
        assert_eq!(wanted(&mut gather, 4 * CALM_WINDOWS).await, 700, "and no more");
    }

    #[tokio::test(start_paused = true)]
    async fn who_pauses_before_each_frame_is_not_busy_for_long() {
        let mut gather = ReadCoalescer::new();
        bring(&mut gather, WINDOW, 200, 10_000).await;
        for _ in 0..WINDOW {
            gather.late(0, 0);
            bring(&mut gather, 1, 200, 200).await;
        }
        assert_eq!((gather.low_water(), gather.is_busy), (1, false));
    }

    #[tokio::test(start_paused = true)]
    async fn batches_that_wait_for_replicas_are_read_together() {
        for (bytes, stalled_ms, is_busy) in [(90_000, 4, true), (90_000, 1, false), (200, 4, false)] {
            let mut gather = ReadCoalescer::new();
            for _ in 0..WINDOW {
                gather.stalled(Duration::from_millis(stalled_ms));
                bring(&mut gather, 1, bytes, 200).await;
            }
            assert_eq!((gather.low_water() > 1, gather.wants_room(16 << 10)), (is_busy, is_busy), "{bytes} bytes");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stopped_sender_is_not_busy() {
        let mut gather = ReadCoalescer::new();
        bring(&mut gather, WINDOW, 90_000, 1_000).await;
        gather.stopped();
        assert_eq!((gather.low_water(), gather.low_water_of(50_000), gather.wants_room(16 << 10)), (1, 1, false));
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_waited_for_fits_the_room() {
        for bytes in [1, 20, 5_000, 100_000, 150_000, 200_000, 380_000] {
            let mut gather = ReadCoalescer::new();
            bring(&mut gather, WINDOW, bytes, 20_000).await;
            assert!(gather.low_water() <= BYTES_MAX, "{bytes}");
            assert!(gather.low_water() >= 1, "{bytes}");
        }
    }
}
