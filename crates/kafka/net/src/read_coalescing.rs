//! Batches the requests of a busy connection with `SO_RCVLOWAT`.
//!
//! A producer with several requests in flight sends the next one as soon as it gets a response.
//! Waking up for each request costs a task switch, a read, a log write and a send, all with cold
//! CPU caches. On a connection with enough traffic, the socket therefore becomes readable only when
//! several requests have arrived, and these requests share the cost.
//!
//! The wait is short: available bytes are read after a millisecond, or after a few on a connection
//! that sends bulk data. If most waits end with a single frame, the peer sends one request at a
//! time or too slowly. The connection then wakes up for every byte again and retries batching only
//! occasionally. It still counts as busy and keeps its large read buffer.
//!
//! A connection whose batches wait for replicas is busy too. Its next requests queue up in the
//! socket meanwhile, and each of them would need a round trip of its own if they were read one by
//! one.

use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep_until};

/// Maximum time that received requests wait for more.
const WAIT_MAX: Duration = Duration::from_millis(1);
/// Maximum wait on a connection that sends whole batches at [`BUSY_BYTES`] or more. Bandwidth, not
/// this delay, limits its throughput.
const BULK_WAIT_MAX: Duration = Duration::from_millis(4);
/// Pause after which a busy connection counts as stopped.
pub const PAUSE_MAX: Duration = Duration::from_millis(100);
/// Size of the read buffer of a connection whose batched requests do not fit into the small buffer.
pub const BATCH_BUFFER_BYTES: usize = 512 << 10;
/// Maximum low-water mark in bytes. The rest of the buffer holds the partial frame that follows.
const BYTES_MAX: usize = BATCH_BUFFER_BYTES / 4 * 3;
/// Maximum number of frames to wait for. Kafka producers have five requests in flight: while four
/// are answered, the fifth keeps the producer busy.
const FRAMES_MAX: usize = 4;
/// Number of frames per measurement window.
const WINDOW: u32 = 64;
/// Number of frames in a window that may arrive alone after the full wait before batching stops.
const UNBATCHED_MAX: u32 = WINDOW / 2;
/// Minimum number of windows before the batch grows by one frame.
const STABLE_WINDOWS: u32 = 64;
/// Maximum number of windows before the batch grows. The number quadruples each time batching stops
/// and halves each time the batch grows.
const STABLE_WINDOWS_MAX: u32 = 64 * STABLE_WINDOWS;
/// Frames per second from which a connection is busy. At this rate a full batch arrives within
/// [`WAIT_MAX`], and waking up for each frame would cost more than a tenth of a core.
const BUSY_FRAMES: u128 = 4_000;
/// Bytes per second from which a connection is busy.
const BUSY_BYTES: u128 = 64 << 20;
/// Frames per second from which a connection with whole batches is busy. Their records have already
/// waited in the producer, so a short extra delay does not matter.
const BUSY_BATCHES: u128 = 1_000;
/// Size from which a frame counts as a whole batch.
const BATCH_BYTES: usize = 8 << 10;
/// A connection with whole batches is busy if it waits for responses for at least
/// `1 / STALLED_SHARE` of its time.
const STALLED_SHARE: u128 = 4;

/// Reusable timer for the short waits of a connection. Each wait only moves the deadline, which is
/// cheap, and the timer rarely fires.
#[derive(Debug, Default)]
pub struct CoalescingTimer(Option<Pin<Box<Sleep>>>);

impl CoalescingTimer {
    /// Runs `future` with a timeout of `wait`. Returns `None` after the timeout.
    pub async fn within<T>(
        &mut self,
        wait: Duration,
        future: impl Future<Output = T>,
    ) -> Option<T> {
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
    /// Set if the connection sends bulk data in whole batches, where a delay of a few milliseconds
    /// does not matter.
    is_bulk: bool,
    /// Number of frames to wait for.
    batch_frames: usize,
    /// Number of frames in the window that arrived alone after the full wait.
    unbatched: u32,
    /// Number of windows since the batch size last changed.
    stable_windows: u32,
    stable_windows_min: u32,
    /// Low-water mark in bytes, or 1 without batching.
    low_water: usize,
    /// Set if the stream does not support a low-water mark.
    is_disabled: bool,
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
            batch_frames: FRAMES_MAX,
            unbatched: 0,
            stable_windows: 0,
            stable_windows_min: STABLE_WINDOWS,
            low_water: 1,
            is_disabled: false,
        }
    }

    /// Disables batching because the stream does not support a low-water mark.
    pub const fn disable(&mut self) {
        self.is_disabled = true;
        self.is_busy = false;
        self.low_water = 1;
    }

    /// Records a frame of `bytes`, with its length prefix.
    pub fn record_frame(&mut self, bytes: usize) {
        if self.is_disabled {
            return;
        }
        self.frames += 1;
        self.bytes += bytes as u64;
        self.frame_bytes = if self.frame_bytes == 0 {
            bytes
        } else {
            (15 * self.frame_bytes + bytes) / 16
        };
        if self.frames == WINDOW {
            self.evaluate_window();
        }
    }

    /// Records that overlapping requests have waited this long for their responses.
    pub fn record_stall(&mut self, time: Duration) {
        self.stalled += time;
    }

    /// Returns the maximum time that received requests wait for more.
    pub const fn wait_max(&self) -> Duration {
        if self.is_bulk {
            BULK_WAIT_MAX
        } else {
            WAIT_MAX
        }
    }

    /// Handles a wait that ended before the low-water mark was reached: `arrived` bytes arrived,
    /// and `before` were already buffered.
    pub fn on_timeout(&mut self, arrived: usize, before: usize) {
        let frames = (arrived + before) / self.frame_bytes.max(1);
        if frames > 1 && arrived >= self.frame_bytes {
            // Several frames arrived, so the wait was worthwhile. Until the next measurement, the
            // low-water mark matches what arrives within the wait.
            self.low_water = self.bytes_of(frames);
        } else if arrived > 0 {
            self.unbatched += 1;
        }
    }

    /// Handles a pause of [`PAUSE_MAX`].
    pub fn on_pause(&mut self) {
        self.low_water = 1;
        self.is_busy = false;
        self.is_bulk = false;
        self.begin_window();
    }

    /// Returns the low-water mark for `frames` frames: half a frame less than their average size,
    /// since frames vary.
    const fn bytes_of(&self, frames: usize) -> usize {
        frames * self.frame_bytes - self.frame_bytes / 2
    }

    /// Returns the low-water mark in bytes, or 1 without batching.
    pub const fn low_water(&self) -> usize {
        self.low_water
    }

    /// Returns the low-water mark for the `rest` of a large frame.
    pub fn low_water_of(&self, rest: usize) -> usize {
        if self.is_busy {
            rest.clamp(1, BYTES_MAX)
        } else {
            1
        }
    }

    /// Returns whether one read could return several frames that do not fit into the small buffer
    /// of `small` bytes.
    pub const fn wants_batch_buffer(&self, small: usize) -> bool {
        self.is_busy
            && FRAMES_MAX * self.frame_bytes > small
            && 2 * self.frame_bytes <= BATCH_BUFFER_BYTES
    }

    fn begin_window(&mut self) {
        self.since = Instant::now();
        self.frames = 0;
        self.bytes = 0;
        self.stalled = Duration::ZERO;
        self.unbatched = 0;
    }

    fn evaluate_window(&mut self) {
        let took = self.since.elapsed().as_micros().max(1);
        let second = Duration::from_secs(1).as_micros();
        let busy_frames = if self.frame_bytes < BATCH_BYTES {
            BUSY_FRAMES
        } else {
            BUSY_BATCHES
        };
        let is_high_volume = u128::from(self.bytes) * second >= BUSY_BYTES * took;
        let is_stalled =
            self.frame_bytes >= BATCH_BYTES && self.stalled.as_micros() * STALLED_SHARE >= took;
        self.is_busy =
            is_high_volume || is_stalled || u128::from(self.frames) * second >= busy_frames * took;
        self.is_bulk = is_high_volume && self.frame_bytes >= BATCH_BYTES;
        self.stable_windows += 1;
        if self.unbatched > UNBATCHED_MAX {
            self.batch_frames = 1;
            self.stable_windows = 0;
            self.stable_windows_min = (4 * self.stable_windows_min).min(STABLE_WINDOWS_MAX);
        } else if self.stable_windows >= self.stable_windows_min {
            self.stable_windows = 0;
            self.stable_windows_min = (self.stable_windows_min / 2).max(STABLE_WINDOWS);
            self.batch_frames = (self.batch_frames + 1).min(FRAMES_MAX);
        }
        self.begin_window();
        let batch_frames = self.batch_frames.min(BYTES_MAX / self.frame_bytes.max(1));
        let wanted = if self.is_busy && batch_frames > 1 {
            self.bytes_of(batch_frames)
        } else {
            1
        };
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
    async fn send_frames(
        coalescer: &mut ReadCoalescer,
        frames: u32,
        bytes: usize,
        per_second: u32,
    ) {
        for _ in 0..frames {
            tokio::time::advance(Duration::from_secs(1) / per_second).await;
            coalescer.record_frame(bytes);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_busy_connections_are_coalesced() {
        for (bytes, per_second, wanted, wants_batch_buffer, wait_max) in [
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
            let mut coalescer = ReadCoalescer::new();
            send_frames(&mut coalescer, WINDOW - 1, bytes, per_second).await;
            assert_eq!(coalescer.low_water(), 1, "nothing is known yet");
            send_frames(&mut coalescer, 1, bytes, per_second).await;
            assert_eq!(
                coalescer.low_water(),
                wanted,
                "{per_second} of {bytes} bytes a second"
            );
            assert_eq!(
                (coalescer.wants_batch_buffer(16 << 10), coalescer.wait_max()),
                (wants_batch_buffer, wait_max)
            );
            let of_rest = coalescer.low_water_of(600_000);
            assert_eq!(
                of_rest,
                if wanted > 1 || bytes > 200_000 {
                    BYTES_MAX
                } else {
                    1
                }
            );
            assert_eq!(coalescer.low_water_of(50), of_rest.min(50));
            coalescer.on_timeout(0, 0);
            assert_eq!(
                (
                    coalescer.low_water(),
                    coalescer.wants_batch_buffer(16 << 10)
                ),
                (wanted, wants_batch_buffer),
                "one read still brings what is here"
            );
            send_frames(&mut coalescer, 2 * WINDOW, bytes, 200).await;
            assert_eq!(
                (
                    coalescer.low_water(),
                    coalescer.wants_batch_buffer(16 << 10)
                ),
                (1, false),
                "it became slow"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn unpipelined_sender_pauses_coalescing() {
        let mut coalescer = ReadCoalescer::new();
        let wanted = async |coalescer: &mut ReadCoalescer, windows: u32| {
            send_frames(coalescer, windows * WINDOW, 200, 10_000).await;
            coalescer.low_water()
        };
        assert_eq!(wanted(&mut coalescer, 1).await, 700);
        coalescer.on_timeout(0, 0);
        assert_eq!(coalescer.low_water(), 700, "it had only stopped");
        coalescer.on_timeout(400, 200);
        assert_eq!(coalescer.low_water(), 500, "three came in time");
        assert_eq!(wanted(&mut coalescer, 1).await, 700);
        (0..UNBATCHED_MAX).for_each(|_| coalescer.on_timeout(200, 0));
        assert_eq!(
            wanted(&mut coalescer, 1).await,
            700,
            "as many came with others"
        );
        (0..=UNBATCHED_MAX).for_each(|_| coalescer.on_timeout(200, 0));
        assert_eq!(wanted(&mut coalescer, 1).await, 1);
        assert!(
            !coalescer.wants_batch_buffer(16 << 10) && coalescer.is_busy,
            "one read still brings what is here"
        );
        assert_eq!(wanted(&mut coalescer, 4 * STABLE_WINDOWS - 1).await, 1);
        assert_eq!(wanted(&mut coalescer, 1).await, 300);
        assert_eq!(
            wanted(&mut coalescer, 4 * STABLE_WINDOWS).await,
            700,
            "and no more"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn pausing_sender_stops_being_busy() {
        let mut coalescer = ReadCoalescer::new();
        send_frames(&mut coalescer, WINDOW, 200, 10_000).await;
        for _ in 0..WINDOW {
            coalescer.on_timeout(0, 0);
            send_frames(&mut coalescer, 1, 200, 200).await;
        }
        assert_eq!((coalescer.low_water(), coalescer.is_busy), (1, false));
    }

    #[tokio::test(start_paused = true)]
    async fn batches_that_wait_for_replicas_are_read_together() {
        for (bytes, stalled_ms, is_busy) in [(90_000, 4, true), (90_000, 1, false), (200, 4, false)]
        {
            let mut coalescer = ReadCoalescer::new();
            for _ in 0..WINDOW {
                coalescer.record_stall(Duration::from_millis(stalled_ms));
                send_frames(&mut coalescer, 1, bytes, 200).await;
            }
            assert_eq!(
                (
                    coalescer.low_water() > 1,
                    coalescer.wants_batch_buffer(16 << 10)
                ),
                (is_busy, is_busy),
                "{bytes} bytes"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stopped_sender_is_not_busy() {
        let mut coalescer = ReadCoalescer::new();
        send_frames(&mut coalescer, WINDOW, 90_000, 1_000).await;
        coalescer.on_pause();
        assert_eq!(
            (
                coalescer.low_water(),
                coalescer.low_water_of(50_000),
                coalescer.wants_batch_buffer(16 << 10)
            ),
            (1, 1, false)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn low_water_mark_fits_the_buffer() {
        for bytes in [1, 20, 5_000, 100_000, 150_000, 200_000, 380_000] {
            let mut coalescer = ReadCoalescer::new();
            send_frames(&mut coalescer, WINDOW, bytes, 20_000).await;
            assert!(coalescer.low_water() <= BYTES_MAX, "{bytes}");
            assert!(coalescer.low_water() >= 1, "{bytes}");
        }
    }
}
