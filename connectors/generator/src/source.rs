//! The generator as a source connector, and its reader, which maintains the rate.

use crate::event;
use crate::settings::Settings;
use async_trait::async_trait;
use millstream_connect::{
    About, Connector, Error, Lag, LocalPath, OperatorError, Source, SourceBatch, SourceContext,
    SourceOutput, SourceReader,
};
use millstream_types::ErrorKind;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// Minimum interval between two batches. A high rate produces larger batches.
const TICK: Duration = Duration::from_millis(10);
/// Size at which a batch ends before it has `batch_max` events.
const BATCH_BYTES: usize = 1 << 20;

/// Source connector that generates events.
pub struct GeneratorSource;

impl Connector for GeneratorSource {
    type Settings = Settings;

    fn about(&self) -> About {
        About {
            name: "generator",
            version: env!("CARGO_PKG_VERSION"),
            summary: "Generates JSON events at a fixed rate: sequences, numbers, choices, UUIDs, times. The seed determines every value, and a restart continues with the next event.",
            one_topic: true,
            needs_admin: false,
            secret_fields: &[],
        }
    }

    fn local_paths(&self, _: &Settings) -> Vec<LocalPath> {
        Vec::new()
    }

    fn check(&self, settings: &Settings) -> Result<(), Error> {
        settings.check()
    }
}

impl Source for GeneratorSource {
    fn reader(
        &self,
        settings: &Arc<Settings>,
        context: SourceContext,
    ) -> Result<Box<dyn SourceReader>, Error> {
        let next = match &context.position {
            None => 0,
            Some(position) => position.get("next").and_then(Value::as_u64).ok_or_else(|| {
                let message = format!(
                    "the stored position {position} of connector {:?} is not a generator's: reset the connector to start again",
                    context.connector
                );
                Error::external(ErrorKind::Invalid, message)
            })?,
        };
        let since = context.runtime.clock.elapsed();
        Ok(Box::new(GeneratorReader {
            settings: settings.clone(),
            context,
            next,
            generated: 0,
            since,
        }))
    }
}

struct GeneratorReader {
    settings: Arc<Settings>,
    context: SourceContext,
    /// Number of the next event.
    next: u64,
    /// Number of events created by this reader since `since`.
    generated: u64,
    since: Duration,
}

#[async_trait]
impl SourceReader for GeneratorReader {
    async fn poll(&mut self) -> Result<SourceBatch, OperatorError> {
        let left = self
            .settings
            .count
            .map(|count| count.saturating_sub(self.next));
        if left == Some(0) {
            return Ok(SourceBatch {
                finished: true,
                position: Some(self.position()),
                lag: lag(left),
                ..SourceBatch::default()
            });
        }
        let due = self
            .wait_until_due()
            .await
            .min(self.settings.batch_max)
            .min(left.unwrap_or(u64::MAX));
        let now = self.context.runtime.clock.now().0;
        let mut output = SourceOutput::default();
        for n in self.next..self.next + due {
            let event = event::generate(&self.settings, n, now);
            let value = event.value.to_string();
            output.records.push(
                event.time,
                event.key.as_deref().map(str::as_bytes),
                Some(value.as_bytes()),
                [],
            );
            if output.records.payload_bytes() >= BATCH_BYTES {
                break;
            }
        }
        let generated = output.records.len() as u64;
        self.next += generated;
        self.generated += generated;
        let left = left.map(|left| left - generated);
        Ok(SourceBatch {
            outputs: vec![output],
            position: Some(self.position()),
            lag: lag(left),
            finished: left == Some(0),
            ..SourceBatch::default()
        })
    }
}

impl GeneratorReader {
    fn position(&self) -> Value {
        json!({ "next": self.next })
    }

    /// Waits until an event is due, and returns the number of due events.
    async fn wait_until_due(&self) -> u64 {
        let Some(rate) = self.settings.rate else {
            return u64::MAX;
        };
        let clock = &self.context.runtime.clock;
        loop {
            let elapsed = clock.elapsed().saturating_sub(self.since).as_secs_f64();
            // The first event is due immediately, the next one a period later. The cast saturates.
            let due = ((elapsed * rate).floor() as u64 + 1).saturating_sub(self.generated);
            if due > 0 {
                return due;
            }
            let wait = (self.generated as f64 / rate - elapsed).max(0.0);
            clock
                .sleep(Duration::try_from_secs_f64(wait).unwrap_or(TICK).max(TICK))
                .await;
        }
    }
}

fn lag(left: Option<u64>) -> Option<Lag> {
    left.map(|amount| Lag {
        amount,
        unit: "events".to_owned(),
    })
}
