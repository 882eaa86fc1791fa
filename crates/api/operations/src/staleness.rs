//! Warnings in a response of JSON lines, while the node's records can be old.

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use millstream_runtime::{Clock, Deadline, idle, next_change};
use millstream_task::{Error, Topics};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

/// Time of the first check if no lines come.
const FIRST_CHECK_DELAY: Duration = Duration::from_secs(1);

/// Chunks of whole lines.
pub type JsonLines = BoxStream<'static, Result<Bytes, Error>>;

/// Adds a line `{"warning": TEXT}` each time that
/// [`Topics::staleness_warning`] begins. No line follows an error.
pub fn with_staleness_warnings(
    chunks: JsonLines,
    topics: Arc<dyn Topics>,
    clock: Arc<dyn Clock>,
) -> JsonLines {
    let first_check = Deadline::at_elapsed(clock.elapsed() + FIRST_CHECK_DELAY);
    // `None` stands for a change of the warning, and for the end.
    let state = (chunks.fuse(), topics.watch_staleness(), clock, first_check);
    let steps = stream::unfold(
        state,
        |(mut chunks, mut changes, clock, deadline)| async move {
            if chunks.is_done() {
                return None;
            }
            let chunk = tokio::select! {
                biased;
                chunk = chunks.next() => chunk,
                _ = idle(&*clock, deadline, next_change(&mut changes)) => None,
            };
            Some((chunk, (chunks, changes, clock, Deadline::NONE)))
        },
    );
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
