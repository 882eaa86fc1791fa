//! Warnings in a response of JSON lines, while the node's records can be old.

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use millstream_runtime::Clock;
use millstream_task::{Error, Topics};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

/// Interval of the checks while no lines come.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Chunks of whole lines.
pub type JsonLines = BoxStream<'static, Result<Bytes, Error>>;

/// Adds a line `{"warning": TEXT}` each time that
/// [`Topics::staleness_warning`] begins. No line follows an error.
pub fn with_staleness_warnings(
    chunks: JsonLines,
    topics: Arc<dyn Topics>,
    clock: Arc<dyn Clock>,
) -> JsonLines {
    // `None` stands for an idle interval, and for the end.
    let steps = stream::unfold((chunks.fuse(), clock), |(mut chunks, clock)| async move {
        if chunks.is_done() {
            return None;
        }
        let chunk = tokio::select! {
            biased;
            chunk = chunks.next() => chunk,
            () = clock.sleep(CHECK_INTERVAL) => None,
        };
        Some((chunk, (chunks, clock)))
    });
    let mut is_stale = false;
    let mut has_failed = false;
    let warned = steps.flat_map(move |chunk| {
        has_failed |= matches!(chunk, Some(Err(_)));
        let warning = topics.staleness_warning().filter(|_| !has_failed);
        let was_stale = std::mem::replace(&mut is_stale, warning.is_some());
        let line = |text| Ok(Bytes::from(format!("{}\n", json!({"warning": text}))));
        stream::iter(
            chunk
                .into_iter()
                .chain(warning.filter(|_| !was_stale).map(line)),
        )
    });
    warned.boxed()
}
