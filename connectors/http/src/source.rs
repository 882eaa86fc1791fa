//! The http source connector, and its reader, which collects posted events into batches.

use crate::endpoint::{AppendResult, Endpoint, PostedEvents};
use crate::settings::SourceSettings;
use async_trait::async_trait;
use millstream_connect::{
    About, Connector, Error, LocalPath, OperatorError, RejectedRecord, Source, SourceBatch,
    SourceContext, SourceOutput, SourceReader,
};
use millstream_types::ErrorKind;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::oneshot;

/// Size at which a batch is written.
const BATCH_BYTES: usize = 1 << 20;

/// Source connector that accepts posted events.
pub struct HttpSource;

impl Connector for HttpSource {
    type Settings = SourceSettings;

    fn about(&self) -> About {
        About {
            name: "http-source",
            version: env!("CARGO_PKG_VERSION"),
            summary: "Listens for `POST /{topic}` with a JSON event, an array of them, JSON lines or raw bytes, and responds when they are in the log.",
            one_topic: false,
            needs_admin: true,
            secret_fields: &["bearer_token"],
        }
    }

    fn local_paths(&self, _: &SourceSettings) -> Vec<LocalPath> {
        Vec::new()
    }

    fn check(&self, settings: &SourceSettings) -> Result<(), Error> {
        settings.check()
    }
}

impl Source for HttpSource {
    fn claim(&self, settings: &SourceSettings) -> Option<String> {
        let port = settings.listen.port();
        (port != 0).then(|| format!("port {port}"))
    }

    fn reader(
        &self,
        settings: &Arc<SourceSettings>,
        context: SourceContext,
    ) -> Result<Box<dyn SourceReader>, Error> {
        Ok(Box::new(HttpReader {
            settings: settings.clone(),
            context,
            endpoint: None,
            waiting: Vec::new(),
        }))
    }
}

struct HttpReader {
    settings: Arc<SourceSettings>,
    context: SourceContext,
    endpoint: Option<Endpoint>,
    /// Requests of the last batch.
    waiting: Vec<PendingRequest>,
}

/// A request whose events are in a batch, with the output and the range of its records.
struct PendingRequest {
    output: usize,
    records: Range<usize>,
    done: oneshot::Sender<AppendResult>,
}

#[async_trait]
impl SourceReader for HttpReader {
    async fn poll(&mut self) -> Result<SourceBatch, OperatorError> {
        let endpoint = match &mut self.endpoint {
            Some(endpoint) => endpoint,
            None => {
                let started = Endpoint::start(
                    self.settings.clone(),
                    self.context.topics.clone(),
                    &self.context.runtime,
                )
                .await;
                let listen = self.settings.listen;
                let explain = |error| {
                    let message = format!(
                        "could not listen on {listen}: {error}; choose another address in `listen`, or stop the process that uses it"
                    );
                    OperatorError::new(ErrorKind::Unavailable, message)
                };
                tracing::info!(connector = %self.context.connector, %listen, "an http source listens");
                self.endpoint.insert(started.map_err(explain)?)
            }
        };
        let ended = || OperatorError::new(ErrorKind::Unavailable, "the endpoint ended");
        let first = endpoint.next().await.ok_or_else(ended)?;
        let mut gathered = vec![first];
        let mut bytes = gathered[0].records.payload_bytes();
        while bytes < BATCH_BYTES
            && let Some(more) = endpoint.try_next()
        {
            bytes += more.records.payload_bytes();
            gathered.push(more);
        }
        let (outputs, waiting) = merge(gathered);
        self.waiting = waiting;
        Ok(SourceBatch {
            outputs,
            ..SourceBatch::default()
        })
    }

    async fn appended(&mut self, refused: &[RejectedRecord]) {
        for waiting in self.waiting.drain(..) {
            let theirs = refused.iter().filter(|refused| {
                refused.output == waiting.output && waiting.records.contains(&refused.record)
            });
            let refused: Vec<String> = theirs
                .map(|refused| {
                    format!(
                        "event {}: {}",
                        refused.record - waiting.records.start,
                        refused.message
                    )
                })
                .collect();
            let appended = waiting.records.len() - refused.len();
            // A client that no longer waits has already received a timeout.
            let _ = waiting.done.send(AppendResult { appended, refused });
        }
    }

    async fn close(&mut self) {
        self.waiting.clear();
        if let Some(endpoint) = self.endpoint.take() {
            endpoint.stop().await;
        }
    }
}

/// Merges requests into one output per topic, and returns the location of each request's events.
fn merge(gathered: Vec<PostedEvents>) -> (Vec<SourceOutput>, Vec<PendingRequest>) {
    let mut outputs: Vec<SourceOutput> = Vec::new();
    let mut by_topic: BTreeMap<usize, usize> = BTreeMap::new();
    let mut waiting = Vec::new();
    for PostedEvents {
        topic,
        records,
        done,
    } in gathered
    {
        let output = *by_topic.entry(topic).or_insert_with(|| {
            outputs.push(SourceOutput {
                topic,
                ..SourceOutput::default()
            });
            outputs.len() - 1
        });
        let all = &mut outputs[output].records;
        let start = all.len();
        (0..records.len()).for_each(|at| all.push_from(&records, at));
        waiting.push(PendingRequest {
            output,
            records: start..all.len(),
            done,
        });
    }
    (outputs, waiting)
}
