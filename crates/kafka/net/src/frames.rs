//! Reads length-prefixed frames from a stream: four bytes of length, then the content.
//!
//! Small frames are slices of a shared buffer, so one read can return several frames. A large frame
//! gets its own buffer, which grows with the bytes received: an announced length alone reserves no
//! memory. An idle reader has no buffer. Once a frame has started, its bytes must keep arriving. A
//! busy connection gets a larger shared buffer, which also holds its large frames.

use crate::Error;
use crate::budget::Charge;
use crate::idle::{Arrival, Idle};
use crate::memory::{self, LARGE_BYTES_RECEIVED_MIN, Memory, SHARED_BYTES};
use crate::read_coalescing::{BATCH_BUFFER_BYTES, CoalescingTimer, PAUSE_MAX, ReadCoalescer};
use crate::wire::Source;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt;

const LENGTH_BYTES: usize = 4;
/// Minimum free space of the shared buffer. Below it, the buffer is reclaimed or replaced, because
/// a smaller read is not worth a system call.
const FREE_BYTES_MIN: usize = 4 << 10;

/// Timeouts of a reader.
#[derive(Debug, Clone, Copy)]
pub struct Timeouts {
    /// Maximum wait for any bytes, or `None` for no limit.
    pub idle: Option<Duration>,
    /// Maximum pause within a frame, see [`Arrival`].
    pub frame: Duration,
}

#[derive(Debug)]
pub struct FrameReader {
    /// Received bytes that are not a complete frame yet. Without bytes, the buffer has no capacity.
    shared: BytesMut,
    memory: Arc<Memory>,
    /// Memory charge of the last large frame returned.
    charge: Option<Charge>,
    coalescer: ReadCoalescer,
    coalescing_timer: CoalescingTimer,
    /// Value last passed to [`Source::set_low_water`].
    low_water: usize,
    /// Memory charge of a shared buffer with room for large frames.
    batch_buffer: Option<Charge>,
    frame_bytes_max: usize,
    idle: Idle,
    frame_wait: Duration,
}

impl FrameReader {
    /// Creates a reader for frames of at most `frame_bytes_max` bytes.
    #[must_use]
    pub fn new(frame_bytes_max: usize, waits: Timeouts, memory: Arc<Memory>) -> Self {
        let idle = Idle::new(waits.idle);
        Self {
            shared: BytesMut::new(),
            memory,
            charge: None,
            coalescer: ReadCoalescer::new(),
            coalescing_timer: CoalescingTimer::default(),
            low_water: 1,
            batch_buffer: None,
            frame_bytes_max,
            idle,
            frame_wait: waits.frame,
        }
    }

    /// Changes the maximum size of the next frames.
    pub const fn limit(&mut self, frame_bytes_max: usize) {
        self.frame_bytes_max = frame_bytes_max;
    }

    /// Records that overlapping requests have waited this long for their responses.
    pub fn record_stall(&mut self, time: Duration) {
        self.coalescer.record_stall(time);
    }

    /// Releases the buffer if it is empty. Called before a long pause between frames.
    pub fn release_buffer(&mut self) {
        if self.shared.is_empty() {
            self.recycle_if_empty();
        }
    }

    /// Releases the empty shared buffer unless a frame in it is still in use.
    fn recycle_if_empty(&mut self) {
        if self.batch_buffer.take().is_some() {
            self.memory
                .recycle(std::mem::take(&mut self.shared).freeze());
        } else if self.shared.try_reclaim(SHARED_BYTES) {
            memory::recycle_shared(std::mem::take(&mut self.shared));
        }
    }

    /// Switches between the small and the large shared buffer, depending on the traffic and the
    /// memory budget.
    fn choose_buffer(&mut self) {
        let wants_batch_buffer = self.coalescer.wants_batch_buffer(SHARED_BYTES);
        if wants_batch_buffer && self.batch_buffer.is_none() {
            self.batch_buffer = self.memory.budget.try_charge_spare(BATCH_BUFFER_BYTES);
        } else if !wants_batch_buffer
            && self.batch_buffer.is_some()
            && self.shared.len() <= SHARED_BYTES
        {
            let rest = self.shared.split();
            self.recycle_if_empty();
            if !rest.is_empty() {
                self.shared = memory::take_shared();
                self.shared.extend_from_slice(&rest);
            }
        }
    }

    /// Returns the maximum size of a frame that is read into the shared buffer. Half of the large
    /// buffer stays free for the frames that follow.
    const fn shared_frame_max(&self) -> usize {
        if self.batch_buffer.is_some() {
            BATCH_BUFFER_BYTES / 2
        } else {
            SHARED_BYTES
        }
    }

    /// Returns the next frame without its length. The previous frame must no longer be in use.
    /// After an error, or when this future was dropped early, the stream is out of sync.
    ///
    /// # Errors
    /// Returns [`Error::PeerClosed`] at the end of the stream, [`Error::FrameLength`],
    /// [`Error::TlsToPlaintext`], [`Error::Idle`], [`Error::SlowFrame`] or the I/O error of the
    /// stream.
    pub async fn next<R: Source>(&mut self, stream: &mut R) -> Result<Bytes, Error> {
        self.charge = None;
        self.choose_buffer();
        let mut arrival = Arrival::new(self.frame_wait);
        while self.shared.len() < LENGTH_BYTES {
            let has_started = !self.shared.is_empty();
            self.fill(stream, LENGTH_BYTES, has_started.then_some(&mut arrival))
                .await?;
        }
        let announced = self.shared.get_i32();
        let len = usize::try_from(announced)
            .ok()
            .filter(|len| *len <= self.frame_bytes_max);
        let len = len.ok_or_else(|| too_long(announced, self.frame_bytes_max))?;
        self.coalescer.record_frame(LENGTH_BYTES + len);
        if len > self.shared_frame_max() {
            return self.read_large_frame(stream, len, arrival).await;
        }
        while self.shared.len() < len {
            self.fill(stream, len, Some(&mut arrival)).await?;
        }
        Ok(self.shared.split_to(len).freeze())
    }

    /// Returns the next frame if it is already buffered completely and `wanted` accepts it. Does
    /// not read from the stream.
    pub fn next_buffered(&mut self, wanted: impl FnOnce(&[u8]) -> bool) -> Option<Bytes> {
        let (len, rest) = self.shared.split_first_chunk::<LENGTH_BYTES>()?;
        let len = usize::try_from(i32::from_be_bytes(*len))
            .ok()
            .filter(|len| *len <= self.frame_bytes_max)?;
        if !wanted(rest.get(..len)?) {
            return None;
        }
        self.coalescer.record_frame(LENGTH_BYTES + len);
        self.shared.advance(LENGTH_BYTES);
        Some(self.shared.split_to(len).freeze())
    }

    /// Reads available bytes into the shared buffer, which has room for `needed` bytes in total.
    /// `arrival` is set within a frame.
    async fn fill<R: Source>(
        &mut self,
        stream: &mut R,
        needed: usize,
        arrival: Option<&mut Arrival>,
    ) -> Result<(), Error> {
        let fits = self.batch_buffer.is_some() || !self.coalescer.wants_batch_buffer(SHARED_BYTES);
        self.update_low_water(stream, if fits { self.coalescer.low_water() } else { 1 });
        let mut read = None;
        if self.low_water > 1 {
            read = self
                .fill_within(self.coalescer.wait_max(), stream, needed)
                .await;
            if read.is_none() {
                let before = self.shared.len();
                let here = self.buffer(needed).0.read_available(stream);
                self.coalescer.on_timeout(here, before);
                if here > 0 {
                    read = Some(Ok(here));
                } else {
                    self.update_low_water(stream, 1);
                }
            }
        }
        if read.is_none() && self.batch_buffer.is_some() && needed == LENGTH_BYTES {
            read = self.fill_within(PAUSE_MAX, stream, needed).await;
            if read.is_none() {
                self.coalescer.on_pause();
                self.choose_buffer();
            }
        }
        let read = match read {
            Some(read) => read,
            None => {
                let received = self.shared.len();
                let (buffer, idle, _) = self.buffer(needed);
                match arrival {
                    Some(arrival) => {
                        idle.limit_within_frame(arrival, received, buffer.read(stream))
                            .await?
                    }
                    None => idle.limit(buffer.read(stream)).await?,
                }
            }
        };
        if read? == 0 {
            Err(Error::PeerClosed)
        } else {
            Ok(())
        }
    }

    /// Reads with a timeout of `wait`. Returns `None` after the timeout.
    async fn fill_within<R: Source>(
        &mut self,
        wait: Duration,
        stream: &mut R,
        needed: usize,
    ) -> Option<io::Result<usize>> {
        let (buffer, _, coalescing_timer) = self.buffer(needed);
        coalescing_timer.within(wait, buffer.read(stream)).await
    }

    /// Returns the shared buffer to read into and the timers that limit the read.
    fn buffer(&mut self, needed: usize) -> (Buffer<'_>, &mut Idle, &mut CoalescingTimer) {
        let batch_buffer = self.batch_buffer.as_ref().map(|_| &*self.memory);
        (
            Buffer {
                bytes: &mut self.shared,
                batch_buffer,
                needed,
            },
            &mut self.idle,
            &mut self.coalescing_timer,
        )
    }

    /// Sets the low-water mark of the stream if it has changed.
    fn update_low_water<R: Source>(&mut self, stream: &R, bytes: usize) {
        if bytes == self.low_water {
            return;
        }
        if stream.set_low_water(bytes) {
            self.low_water = bytes;
        } else {
            self.coalescer.disable();
        }
    }

    async fn read_large_frame<R: Source>(
        &mut self,
        stream: &mut R,
        len: usize,
        mut arrival: Arrival,
    ) -> Result<Bytes, Error> {
        while self.shared.len() < LARGE_BYTES_RECEIVED_MIN {
            self.fill(stream, LARGE_BYTES_RECEIVED_MIN, Some(&mut arrival))
                .await?;
        }
        // The memory is charged before it is allocated, and released when the next frame is
        // requested.
        let mut paid = self.memory.first_charge(len);
        let mut charge = self.memory.budget.begin(paid < len);
        let mut waited = charge.grow(paid).await;
        let mut frame = self.memory.take_large(paid);
        let here = self.shared.len().min(len);
        frame.extend_from_slice(&self.shared.split_to(here));
        while frame.len() < len {
            if frame.len() >= paid {
                let grown = len.min(2 * paid);
                waited |= charge.grow(grown - paid).await;
                paid = grown;
            }
            let free_bytes = paid - frame.len();
            frame.reserve(free_bytes);
            self.update_low_water(stream, self.coalescer.low_water_of(free_bytes));
            let received = frame.len();
            let mut buffer = (&mut frame).limit(free_bytes);
            let mut read = None;
            if self.low_water > 1 {
                read = self
                    .coalescing_timer
                    .within(self.coalescer.wait_max(), stream.read_buf(&mut buffer))
                    .await;
                if read.is_none() {
                    self.update_low_water(stream, 1);
                }
            }
            let read = match read {
                Some(read) => read?,
                None => {
                    self.idle
                        .limit_within_frame(&mut arrival, received, stream.read_buf(&mut buffer))
                        .await??
                }
            };
            if read == 0 {
                return Err(Error::PeerClosed);
            }
        }
        if waited {
            self.memory.waits.inc();
        }
        self.charge = Some(charge);
        Ok(frame.freeze())
    }
}

/// Shared buffer during a read.
struct Buffer<'a> {
    bytes: &'a mut BytesMut,
    /// Source of a large buffer, if the connection uses one.
    batch_buffer: Option<&'a Memory>,
    /// Required capacity in bytes.
    needed: usize,
}

impl Buffer<'_> {
    /// Reads the available bytes once.
    async fn read<R: Source>(mut self, stream: &mut R) -> io::Result<usize> {
        poll_fn(move |context| {
            self.make_room();
            let free_bytes = self.bytes.capacity() - self.bytes.len();
            let polled =
                pin!(stream.read_buf(&mut (&mut *self.bytes).limit(free_bytes))).poll(context);
            // Other connections can use the buffer until bytes arrive, unless a frame in it is
            // still in use.
            if polled.is_pending()
                && self.batch_buffer.is_none()
                && self.bytes.is_empty()
                && self.bytes.try_reclaim(SHARED_BYTES)
            {
                memory::recycle_shared(std::mem::take(self.bytes));
            }
            polled
        })
        .await
    }

    /// Reads available bytes below the low-water mark.
    fn read_available<R: Source>(mut self, stream: &R) -> usize {
        self.make_room();
        stream.read_available(self.bytes)
    }

    /// Makes room for the required bytes, and for enough bytes to be worth a read.
    fn make_room(&mut self) {
        let bytes = &mut *self.bytes;
        if bytes.capacity() == 0 {
            *bytes = self
                .batch_buffer
                .map_or_else(memory::take_shared, |memory| {
                    memory.take_large(BATCH_BUFFER_BYTES)
                });
        }
        let (all, free_min) = match self.batch_buffer {
            // The bytes that the low-water mark waited for must fit into one read.
            Some(_) => (BATCH_BUFFER_BYTES, BATCH_BUFFER_BYTES - bytes.len()),
            None => (SHARED_BYTES, FREE_BYTES_MIN),
        };
        if bytes.capacity() < self.needed || bytes.capacity() - bytes.len() < free_min {
            // `reserve` reclaims the whole buffer if no frame in it is in use, and allocates a new
            // one otherwise.
            bytes.reserve(all - bytes.len());
        }
    }
}

/// Returns the error for a frame of invalid length.
fn too_long(announced: i32, max: usize) -> Error {
    // These are the first bytes of a TLS 1.x handshake record.
    if announced >> 16 == 0x1603 {
        Error::TlsToPlaintext
    } else {
        Error::FrameLength {
            len: announced,
            max,
        }
    }
}

#[cfg(test)]
mod tests;
