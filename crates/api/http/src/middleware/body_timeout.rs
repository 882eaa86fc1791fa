//! Time limit for request bodies. Without it an incomplete body would hold its connection and
//! memory forever.

use crate::ports::Node;
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{Request, State};
use axum::http::{HeaderValue, header};
use axum::middleware::Next;
use axum::response::Response;
use futures::{Stream, StreamExt, stream};
use millstream_runtime::Clock;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// Time allowed for a body in addition to its size divided by the minimum rate.
const GRACE_PERIOD: Duration = Duration::from_secs(30);
/// Minimum transfer rate of a body.
const BYTES_PER_SECOND_MIN: u32 = 4 << 10;

/// Wraps the request body so that reading it fails if it arrives too slowly.
///
/// The server may close a connection whose request was not read to its end, as after a refusal. The
/// response then says so, or the client would send its next request into that connection.
pub async fn limit(State(node): State<Arc<Node>>, request: Request, next: Next) -> Response {
    if request.body().is_end_stream() {
        return next.run(request).await;
    }
    let clock = node.runtime.clock.clone();
    let (read, mut was_read) = oneshot::channel();
    let end = stream::once(async move { read.send(()) }).filter_map(|_| async { None });
    let wrap = |body: Body| with_timeout(body.into_data_stream(), clock).chain(end);
    let request = request.map(|body| Body::from_stream(wrap(body)));
    let mut response = next.run(request).await;
    if was_read.try_recv().is_err() {
        let close = HeaderValue::from_static("close");
        response.headers_mut().insert(header::CONNECTION, close);
    }
    response
}

/// Reason for an incomplete body.
#[derive(Debug, thiserror::Error)]
enum BodyError {
    #[error(
        "the request body is too slow: {received} bytes arrived in {waited_s} s; send the body without pauses"
    )]
    Slow {
        received: u64,
        /// Total time spent waiting for data.
        waited_s: u64,
    },
    #[error(transparent)]
    Connection(#[from] axum::Error),
}

/// Yields the chunks of a body. Fails once the total waiting time exceeds [`GRACE_PERIOD`] plus the
/// time that the received bytes need at the minimum rate.
fn with_timeout(
    body: impl Stream<Item = Result<Bytes, axum::Error>> + Send + Unpin + 'static,
    clock: Arc<dyn Clock>,
) -> impl Stream<Item = Result<Bytes, BodyError>> + Send {
    stream::unfold(Some((body, 0_u64, Duration::ZERO)), move |state| {
        let clock = clock.clone();
        async move {
            let (mut body, received, waited) = state?;
            let limit = GRACE_PERIOD + Duration::from_secs(received) / BYTES_PER_SECOND_MIN;
            let start = clock.elapsed();
            let chunk = tokio::select! {
                biased;
                chunk = body.next() => chunk?,
                () = clock.sleep(limit.saturating_sub(waited)) => {
                    return Some((Err(BodyError::Slow { received, waited_s: limit.as_secs() }), None));
                }
            };
            let waited = waited + clock.elapsed().saturating_sub(start);
            let received = received + chunk.as_ref().map_or(0, |bytes| bytes.len() as u64);
            Some((
                chunk.map_err(BodyError::from),
                Some((body, received, waited)),
            ))
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_runtime::SimClock;
    use std::pin::pin;

    /// Reads a body of `count` chunks of `bytes` each, which arrive at intervals of `pause`.
    async fn read(bytes: usize, pause: Duration, count: usize) -> (usize, Option<String>) {
        let clock: Arc<dyn Clock> = Arc::new(SimClock::new());
        let chunks = stream::unfold(count, move |left| async move {
            tokio::time::sleep(pause).await;
            (left > 0).then(|| (Ok(Bytes::from(vec![b'x'; bytes])), left - 1))
        });
        let mut read = 0;
        let mut body = pin!(with_timeout(chunks.boxed(), clock));
        while let Some(chunk) = body.next().await {
            match chunk {
                Ok(chunk) => read += chunk.len(),
                Err(error) => return (read, Some(error.to_string())),
            }
        }
        (read, None)
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_body_times_out() {
        let (read_bytes, error) = read(1, Duration::from_secs(3_600), 2).await;
        assert_eq!(read_bytes, 0);
        assert!(error.unwrap().contains("0 bytes arrived in 30 s"));
    }

    #[tokio::test(start_paused = true)]
    async fn trickled_body_times_out() {
        let (read_bytes, error) = read(1, Duration::from_secs(1), 1_000).await;
        assert!((28..=30).contains(&read_bytes), "{read_bytes}");
        assert!(error.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_connection_gets_enough_time() {
        assert_eq!(
            read(8 << 10, Duration::from_secs(1), 600).await,
            (600 * (8 << 10), None)
        );
    }
}
