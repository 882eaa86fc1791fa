//! Timeouts of a connection between frames and within a frame.
//!
//! Waits are short, and there are tens of thousands per second, so a new timer for each would cost
//! more than the rest of the wait. A connection has a single timer instead. When it fires early, it
//! is set to the remaining time of the current wait.

use crate::Error;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep_until};

/// Minimum transfer rate of a frame in bytes per second. Each received byte extends the deadline
/// accordingly.
///
/// Kafka clients abandon a request after 30 seconds (`request.timeout.ms`), however slow their
/// connection is.
const BYTES_PER_SECOND_MIN: u32 = 4 << 10;

/// Idle limit of a connection and its timer.
#[derive(Debug)]
pub struct Idle {
    limit: Option<Duration>,
    /// Created by the first wait.
    timer: Option<Pin<Box<Sleep>>>,
}

/// Time spent waiting for the current frame.
///
/// A peer may be silent for minutes between two frames. Within a frame, silence occupies memory, so
/// a frame has its own limit, like a request body in HTTP servers. No pause may exceed `wait`, and
/// the total wait may not exceed `wait` plus the time that the received bytes take at the minimum
/// rate. A peer that sends a byte now and then is thus cut off as early as a silent one.
#[derive(Debug)]
pub struct Arrival {
    wait: Duration,
    waited: Duration,
}

impl Arrival {
    /// Starts a frame without received bytes.
    pub const fn new(wait: Duration) -> Self {
        Self {
            wait,
            waited: Duration::ZERO,
        }
    }

    /// Returns the maximum wait for the next bytes after `received` bytes.
    fn limit(&self, received: usize) -> Duration {
        let received = Duration::from_secs(received as u64) / BYTES_PER_SECOND_MIN;
        (self.wait + received)
            .saturating_sub(self.waited)
            .min(self.wait)
    }
}

impl Idle {
    /// Creates a timer for waits of at most `limit`. `None` means no limit.
    pub const fn new(limit: Option<Duration>) -> Self {
        Self { limit, timer: None }
    }

    /// Runs `future` within the idle limit.
    ///
    /// # Errors
    /// Returns [`Error::Idle`] after the limit.
    pub async fn limit<T>(&mut self, future: impl Future<Output = T>) -> Result<T, Error> {
        let Some(limit) = self.limit else {
            return Ok(future.await);
        };
        let (output, _) = self.within(limit, future).await;
        output.ok_or(Error::Idle {
            idle_ms: limit.as_millis(),
        })
    }

    /// Runs `future`, which waits for more bytes of a frame, after `received` bytes.
    ///
    /// # Errors
    /// Returns [`Error::Idle`] after the idle limit and [`Error::SlowFrame`] after the limit of the
    /// frame.
    pub async fn limit_within_frame<T>(
        &mut self,
        arrival: &mut Arrival,
        received: usize,
        future: impl Future<Output = T>,
    ) -> Result<T, Error> {
        let of_frame = arrival.limit(received);
        if let Some(limit) = self.limit.filter(|limit| *limit <= of_frame) {
            let (output, waited) = self.within(limit, future).await;
            arrival.waited += waited;
            return output.ok_or(Error::Idle {
                idle_ms: limit.as_millis(),
            });
        }
        let (output, waited) = self.within(of_frame, future).await;
        arrival.waited += waited;
        output.ok_or(Error::SlowFrame {
            received,
            waited_ms: arrival.waited.as_millis(),
            wait_ms: arrival.wait.as_millis(),
        })
    }

    /// Runs `future` with a timeout of `limit`. Returns its output and duration, or `None` after
    /// the timeout.
    async fn within<T>(
        &mut self,
        limit: Duration,
        future: impl Future<Output = T>,
    ) -> (Option<T>, Duration) {
        let mut future = pin!(future);
        let mut started = None;
        let output = std::future::poll_fn(|context| {
            if let Poll::Ready(output) = future.as_mut().poll(context) {
                return Poll::Ready(Some(output));
            }
            let end = *started.get_or_insert_with(Instant::now) + limit;
            let timer = self.timer.get_or_insert_with(|| Box::pin(sleep_until(end)));
            // The timer was set for an earlier wait, and this one may last longer.
            if timer.deadline() > end {
                timer.as_mut().reset(end);
            }
            while timer.as_mut().poll(context).is_ready() {
                if Instant::now() >= end {
                    return Poll::Ready(None);
                }
                timer.as_mut().reset(end);
            }
            Poll::Pending
        });
        let output = output.await;
        (
            output,
            started.map_or(Duration::ZERO, |started| started.elapsed()),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::pending;

    #[tokio::test(start_paused = true)]
    async fn idle_limit_restarts_with_each_wait() {
        let limit = Duration::from_secs(10);
        let mut idle = Idle::new(Some(limit));
        for waited in [9, 1, 9, 9] {
            let waits = idle.limit(tokio::time::sleep(Duration::from_secs(waited)));
            assert!(waits.await.is_ok());
        }
        for _ in 0..2 {
            let started = Instant::now();
            let error = idle
                .limit(pending::<()>())
                .await
                .expect_err("nothing comes");
            assert!(matches!(error, Error::Idle { idle_ms: 10_000 }), "{error}");
            assert!(
                started.elapsed() >= limit && started.elapsed() < limit + Duration::from_millis(5)
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn frame_and_idle_timeouts_are_separate() {
        let mut idle = Idle::new(Some(Duration::from_secs(600)));
        assert!(
            idle.limit(tokio::time::sleep(Duration::from_secs(500)))
                .await
                .is_ok()
        );
        let mut arrival = Arrival::new(Duration::from_secs(30));
        let started = Instant::now();
        let error = idle
            .limit_within_frame(&mut arrival, 7, pending::<()>())
            .await
            .expect_err("nothing comes");
        assert!(
            matches!(error, Error::SlowFrame { received: 7, .. }),
            "{error}"
        );
        assert_eq!(started.elapsed().as_secs(), 30);
        assert!(
            idle.limit(tokio::time::sleep(Duration::from_secs(500)))
                .await
                .is_ok()
        );
    }

    #[tokio::test(start_paused = true)]
    async fn only_frames_below_the_minimum_rate_time_out() {
        let mut idle = Idle::new(None);
        let mut frame = async |bytes: usize, seconds: u64| {
            let mut arrival = Arrival::new(Duration::from_secs(30));
            let mut received = 0;
            while received < 1 << 20 {
                let piece = tokio::time::sleep(Duration::from_secs(seconds));
                idle.limit_within_frame(&mut arrival, received, piece)
                    .await?;
                received += bytes;
            }
            Ok::<_, Error>(received)
        };
        let started = Instant::now();
        assert!(matches!(
            frame(1, 10).await,
            Err(Error::SlowFrame { received: 3, .. })
        ));
        assert_eq!(
            started.elapsed().as_secs(),
            30,
            "as long as one that sends nothing"
        );
        let started = Instant::now();
        assert_eq!(frame(100_000, 20).await.expect("it goes on"), 1_100_000);
        assert_eq!(started.elapsed().as_secs(), 220);
        assert!(
            matches!(
                frame(100_000, 31).await,
                Err(Error::SlowFrame { received: 0, .. })
            ),
            "too long a silence"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn no_limit_means_no_timeout() {
        let mut idle = Idle::new(None);
        assert!(
            idle.limit(tokio::time::sleep(Duration::from_secs(100_000)))
                .await
                .is_ok()
        );
    }
}
