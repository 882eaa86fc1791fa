//! The reader of both connector types: one run after the other.
//!
//! After a failure of the program, the reader shows the error and pauses by itself. The task's own
//! backoff restarts at every commit, so it would run a program that fails after its first rows ten
//! times per second.

use crate::config::{Config, Rotations};
use crate::dialect::{Dialect, Stream};
use crate::discovery::{Discovery, check_selection};
use crate::position::Stage;
use crate::run::{End, Run, task_error};
use crate::session::Session;
use crate::settings::Settings;
use async_trait::async_trait;
use millstream_connect::changes::OPERATION_HEADER;
use millstream_connect::{
    Barrier, Error, OperatorError, RejectedRecord, Snapshot, SourceBatch, SourceContext,
    SourceOutput, SourceReader,
};
use millstream_connector_database::source::Sweep;
use millstream_record::Columns;
use millstream_runtime::Backoff;
use millstream_types::ErrorKind;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// Pause after the first failed run. It doubles up to the interval.
const FIRST_PAUSE: Duration = Duration::from_secs(1);

pub struct Reader {
    session: Session,
    step: Step,
    backoff: Backoff,
    /// Position of the last batch that was returned.
    returned: Value,
    /// The snapshots that have not ended there.
    snapshots: Vec<Snapshot>,
    /// The result of a step, while the rotation that came with it is committed.
    held: Option<Result<SourceBatch, OperatorError>>,
}

/// The work of the next poll.
#[derive(Default)]
enum Step {
    #[default]
    Load,
    Start(Vec<Stream>),
    Read(Box<Run>),
    Finish(Box<Run>, End),
    /// Deletes absent keys from the topics with these indexes, and then waits for the next run.
    Sweep(Vec<(usize, Sweep)>, Option<Barrier>),
    Retry(OperatorError),
}

impl Reader {
    pub fn new(
        dialect: &'static dyn Dialect,
        settings: &Arc<Settings>,
        rotations: &Rotations,
        context: SourceContext,
    ) -> Result<Self, Error> {
        let config = Config::new(settings, rotations, &context.runtime);
        let session = Session::new(dialect, settings.clone(), context, config)?;
        session.report();
        Ok(Self {
            step: Step::Load,
            backoff: Backoff::new(FIRST_PAUSE, Duration::from_millis(settings.interval_ms)),
            returned: json!(session.position),
            snapshots: session.snapshots(),
            held: None,
            session,
        })
    }

    async fn advance(&mut self) -> Result<SourceBatch, OperatorError> {
        let mut batch = SourceBatch::default();
        self.step = match std::mem::take(&mut self.step) {
            Step::Load => {
                self.session.load().await?;
                // The batch that replaces the digest of former settings must also store their mark.
                self.returned = json!(self.session.position);
                self.discover().await?
            }
            Step::Start(streams) => self.start(streams).await?,
            Step::Read(mut run) => {
                let end;
                (batch, end) = run.next(&mut self.session).await?;
                match end {
                    Some(end) => Step::Finish(run, end),
                    None => Step::Read(run),
                }
            }
            Step::Finish(run, end) => self.finish(run, end).await?,
            Step::Sweep(sweeps, barrier) if sweeps.is_empty() => {
                self.await_interval(barrier).await?
            }
            Step::Sweep(mut sweeps, barrier) => {
                // A batch costs the position of all streams, so one without tombstones goes on.
                while batch.outputs.is_empty()
                    && let Some((topic, sweep)) = sweeps.last_mut()
                {
                    match sweep.next(&self.session.context.handle).await? {
                        Some(keys) if keys.is_empty() => {}
                        Some(keys) => batch.outputs.push(tombstones(*topic, &keys)),
                        None => drop(sweeps.pop()),
                    }
                }
                Step::Sweep(sweeps, barrier)
            }
            Step::Retry(error) => self.retry(error).await?,
        };
        self.session.report();
        batch.position = Some(json!(self.session.position));
        batch.snapshots = self.session.snapshots();
        batch.state = self.session.take_state_changes();
        Ok(batch)
    }

    async fn discover(&mut self) -> Result<Step, OperatorError> {
        let session = &mut self.session;
        let mut discovery = Discovery {
            dialect: session.dialect,
            settings: &session.settings,
            programs: &session.context.programs,
            connector: &session.context.connector,
            config: &mut session.config,
        };
        match discovery.streams().await {
            Ok(streams) => Ok(Step::Start(streams)),
            Err(error) => after_failure(task_error(error)),
        }
    }

    async fn start(&mut self, streams: Vec<Stream>) -> Result<Step, OperatorError> {
        let session = &mut self.session;
        // One stream that is gone must not stop the others.
        let was_read = |name: &str| session.position.streams.contains_key(name);
        let warnings =
            check_selection(&streams, &session.settings, was_read).map_err(task_error)?;
        if session.position.streams.is_empty() {
            let selected = streams
                .iter()
                .filter(|it| session.settings.selects(&it.name));
            millstream_connector_database::source::check_table_count(selected.count())?;
        }
        session.name_topics(&streams).map_err(task_error)?;
        session.recreate_topics(&streams).await?;
        session.prepare(&streams);
        if let Some(advice) = session.repeated_rows(&streams, true) {
            return Err(OperatorError::new(ErrorKind::Invalid, advice));
        }
        session.report();
        Ok(Step::Read(Box::new(
            Run::start(session, streams, warnings).await?,
        )))
    }

    async fn finish(&mut self, mut run: Box<Run>, end: End) -> Result<Step, OperatorError> {
        let step = match end {
            Ok(()) => Ok(Step::Sweep(
                run.finish(&mut self.session).await?,
                run.barrier,
            )),
            Err(error) => after_failure(error),
        };
        run.close().await;
        step
    }

    async fn await_interval(&mut self, barrier: Option<Barrier>) -> Result<Step, OperatorError> {
        for stream in self.session.position.streams.values_mut() {
            if stream.stage == Stage::Done {
                stream.replacement = None;
            }
        }
        let handle = &self.session.context.handle;
        handle.show_error(None);
        self.backoff.reset();
        if let Some(barrier) = barrier {
            handle.pass(barrier).await?;
        }
        let interval = Duration::from_millis(self.session.settings.interval_ms);
        handle.sleep_until_barrier(interval).await;
        self.discover().await
    }

    async fn retry(&mut self, error: OperatorError) -> Result<Step, OperatorError> {
        let Session {
            context, config, ..
        } = &self.session;
        let error = millstream_task::Error::new(error.kind, config.mask(&error.message));
        context.handle.show_error(Some(&error));
        context.runtime.clock.sleep(self.backoff.next_delay()).await;
        self.discover().await
    }
}

#[async_trait]
impl SourceReader for Reader {
    async fn poll(&mut self) -> Result<SourceBatch, OperatorError> {
        let result = match self.held.take() {
            Some(held) => self.session.context.handle.commit().await.and(held),
            None => self.advance().await,
        };
        // A batch of its own commits the token even if the step has failed, or its batch is refused.
        if let Some(state) = self.session.take_rotation() {
            self.held = Some(result);
            return Ok(SourceBatch {
                position: Some(self.returned.clone()),
                snapshots: self.snapshots.clone(),
                state,
                ..SourceBatch::default()
            });
        }
        let config = &self.session.config;
        let batch =
            result.map_err(|error| OperatorError::new(error.kind, config.mask(&error.message)))?;
        self.returned = batch.position.clone().unwrap_or_default();
        self.snapshots.clone_from(&batch.snapshots);
        Ok(batch)
    }

    fn has_end(&self) -> bool {
        true
    }

    async fn appended(&mut self, refused: &[RejectedRecord]) {
        if let Step::Read(run) | Step::Finish(run, _) = &mut self.step {
            run.note_refused(refused);
        }
    }

    async fn close(&mut self) {
        if let Step::Read(run) | Step::Finish(run, _) = std::mem::take(&mut self.step) {
            run.close().await;
        }
    }
}

/// Repeats a run that the program has failed, or that has exceeded its time or its memory.
fn after_failure(error: OperatorError) -> Result<Step, OperatorError> {
    match error.kind {
        ErrorKind::Guest | ErrorKind::Timeout | ErrorKind::Exhausted => Ok(Step::Retry(error)),
        _ => Err(error),
    }
}

fn tombstones(topic: usize, keys: &[Box<[u8]>]) -> SourceOutput {
    let mut records = Columns::default();
    for key in keys {
        records.push(
            -1,
            Some(&**key),
            None,
            [(OPERATION_HEADER, Some(&b"d"[..]))],
        );
    }
    SourceOutput { topic, records }
}
