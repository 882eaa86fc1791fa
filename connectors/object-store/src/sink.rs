//! The object-store sink connector, and its writer, which collects the records of one partition
//! into objects.

use crate::bucket::SECRET_FIELDS;
use crate::content::Content;
use crate::destination::Destination;
use crate::encoding::Encoding;
use crate::name::Range;
use crate::object::OpenObject;
use crate::settings::{Format, Settings};
use crate::template::Template;
use async_trait::async_trait;
use bytes::Bytes;
use millstream_connect::changes::{ColumnNotes, ColumnType, Reader};
use millstream_connect::{
    About, Connector, Error, ErrorPolicy, Failure, Finding, LocalPath, Operator, OperatorError,
    Outcome, Report, SetupContext, Sink, SinkContext,
};
use millstream_record::Columns;
use millstream_schema::value_subject;
use millstream_types::{ErrorKind, Offset};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of folders whose listing is kept.
const FOLDERS_MAX: usize = 1024;

/// Sink connector that writes topics to a bucket or a folder.
pub struct ObjectStoreSink;

#[async_trait]
impl Connector for ObjectStoreSink {
    type Settings = Settings;

    fn about(&self) -> About {
        About {
            name: "object-store",
            version: env!("CARGO_PKG_VERSION"),
            summary: "Writes records as Parquet or JSON-lines objects under partitioned paths, to S3, Google Cloud Storage, Azure or a folder. The names of objects contain the offsets, and no record is written twice.",
            one_topic: false,
            needs_admin: true,
            secret_fields: SECRET_FIELDS,
        }
    }

    fn local_paths(&self, settings: &Settings) -> Vec<LocalPath> {
        settings.address.local_paths()
    }

    fn check(&self, settings: &Settings) -> Result<(), Error> {
        settings.check()
    }

    async fn probe(&self, settings: &Settings, _: &SetupContext) -> Vec<Finding> {
        let error = Destination::probe(&settings.address).await.err();
        Vec::from_iter(error.map(|error| Finding::error(error.message)))
    }
}

impl Sink for ObjectStoreSink {
    fn writer(
        &self,
        settings: &Arc<Settings>,
        context: SinkContext,
    ) -> Result<Box<dyn Operator>, Error> {
        let template = Template::parse(&settings.path).map_err(|expected| {
            Error::external(
                ErrorKind::Invalid,
                format!("settings.path: expected {expected}"),
            )
        })?;
        Ok(Box::new(ObjectWriter {
            settings: settings.clone(),
            reader: Reader::new(&context.topic, &context.schemas),
            notes: ColumnNotes::new(&context, format!("each object of topic {}", context.topic)),
            context,
            template,
            destination: None,
            open: None,
            next: 0,
            existing: BTreeMap::new(),
            written: ExistingObject {
                to: 0,
                is_from_start: true,
                content: Content::Lines(Bytes::new()),
            },
            rejected: BTreeMap::new(),
        }))
    }
}

/// An existing object of a previous writer.
struct ExistingObject {
    /// Records before this offset are in this object or an earlier one.
    to: i64,
    /// Not set if a reset or retention made this writer start within the object.
    is_from_start: bool,
    /// The part that has not been compared with the topic's records yet.
    content: Content,
}

struct ObjectWriter {
    settings: Arc<Settings>,
    context: SinkContext,
    template: Template,
    reader: Reader,
    notes: ColumnNotes,
    destination: Option<Arc<Destination>>,
    open: Option<OpenObject>,
    /// Records before this offset are in objects or in the open one.
    next: i64,
    /// Objects of previous writers that this one has not reached yet, by folder.
    existing: BTreeMap<String, Vec<Range>>,
    /// The last object found from a previous writer.
    written: ExistingObject,
    /// Encoding errors by record offset. They are kept until their batch is complete.
    rejected: BTreeMap<i64, String>,
}

#[async_trait]
impl Operator for ObjectWriter {
    fn report_to(&mut self, report: Report) {
        self.notes.report = Some(report);
    }

    async fn start_at(&mut self, _: Offset) -> Result<Option<Offset>, OperatorError> {
        if let Some(report) = &self.notes.report {
            report.show_warnings().await?;
        }
        Ok(None)
    }

    async fn process(&mut self, input: &Columns) -> Result<Outcome, OperatorError> {
        let is_json = self.settings.format == Format::JsonLines;
        let decoded = is_json.then(|| self.reader.with_json_values(input));
        let input = decoded.as_deref().unwrap_or(input);
        if !is_json {
            self.warn_of_text_numbers().await?;
        }
        let first = input.offsets.first().copied().unwrap_or_default();
        self.rejected = self.rejected.split_off(&first);
        // A retried batch continues after the records that were already added.
        let mut at = input.offsets.partition_point(|offset| *offset < self.next);
        while at < input.len()
            && (self.rejected.is_empty() || self.context.policy != ErrorPolicy::Fail)
        {
            at = self.take(input, at).await?;
        }
        let failure = |(offset, message): (&i64, &String)| {
            let place = input
                .offsets
                .binary_search(offset)
                .ok()
                .and_then(|at| u32::try_from(at).ok())?;
            Some(Failure {
                input: place,
                message: message.clone(),
            })
        };
        Ok(Outcome {
            outputs: Vec::new(),
            failures: self.rejected.iter().filter_map(failure).collect(),
        })
    }

    fn committable_offset(&self, processed: Offset) -> Offset {
        self.open
            .as_ref()
            .map_or(processed, |open| Offset(open.range.first))
    }

    async fn tick(&mut self) -> Result<Option<Duration>, OperatorError> {
        let now = self.context.runtime.clock.elapsed();
        let due = self.open.as_ref().map(|open| open.due_at(&self.settings));
        if due.is_none_or(|due| due > now) {
            return Ok(due);
        }
        self.roll().await?;
        Ok(None)
    }
}

impl ObjectWriter {
    /// Adds a run of records that belong to one object, starting at `at`. Returns the index after
    /// it.
    async fn take(&mut self, input: &Columns, at: usize) -> Result<usize, OperatorError> {
        let folder = self.template.render(
            &self.context.topic,
            self.context.partition,
            input.timestamps[at],
        );
        // The columns of an object are fixed, so the fields that a newer schema adds would be lost
        // in it.
        let schema_id = self.schema_id();
        let branch = self.context.history.branch_at(Offset(input.offsets[at]));
        let ends = |open: &OpenObject| {
            open.folder != folder
                || open.schema_id != schema_id
                || open.range.branch != branch.id
                || open.is_full(&self.settings)
        };
        if self.open.as_ref().is_some_and(ends) {
            self.roll().await?;
        }
        let limit = self.recover(&folder, input.offsets[at]).await?;
        let limit = limit.min(branch.end.0);
        let end = self
            .run_end(input, at)
            .min(input.offsets.partition_point(|offset| *offset < limit));
        let mut run = Columns::default();
        (at..end).for_each(|place| run.push_from(input, place));
        if input.offsets[at] < self.written.to {
            return self.skip_existing(&folder, &run, at);
        }
        let taken = self.buffer_records(folder, &run)?;
        let open = self.open.as_ref();
        if open.is_some_and(|open| open.is_full(&self.settings)) {
            self.roll().await?;
        }
        Ok(at + taken)
    }

    /// Objects are an archive, so they keep all digits of the numbers that no decimal holds.
    async fn warn_of_text_numbers(&mut self) -> Result<(), OperatorError> {
        let Some(declared) = self.reader.declared().filter(|it| !it.has_envelopes) else {
            return Ok(());
        };
        for field in &declared.value.fields {
            if matches!(
                field.kind,
                ColumnType::Numeric
                    | ColumnType::Decimal {
                        precision: 39..,
                        ..
                    }
            ) {
                self.notes.warn(&format!(
                    "has the numbers of column {} as text, which keeps all digits; cast it to a decimal in queries that compare it",
                    field.name
                )).await?;
            }
        }
        Ok(())
    }

    /// Returns the id of the schema that gives a new object its columns.
    fn schema_id(&self) -> Option<i32> {
        let latest = self
            .context
            .schemas
            .latest(&value_subject(&self.context.topic));
        latest
            .filter(|_| self.settings.format == Format::Parquet)
            .map(|registered| registered.id)
    }

    /// Returns the end of the run of records that belong to one object, starting at `at`.
    fn run_end(&self, input: &Columns, at: usize) -> usize {
        let (mut bytes, mut records) = self
            .open
            .as_ref()
            .map_or((0, 0), |open| (open.bytes, open.records));
        let window = self.template.window_ms();
        let same_path = |end: usize| {
            window.is_none_or(|window| {
                input.timestamps[end].div_euclid(window) == input.timestamps[at].div_euclid(window)
            })
        };
        let written = input.offsets[at] < self.written.to;
        let mut end = at;
        while end < input.len()
            && same_path(end)
            && written == (input.offsets[end] < self.written.to)
        {
            bytes += payload(input, end);
            records += 1;
            end += 1;
            // The results of a transform share the offset of their input, and so their object.
            if !written
                && input.offsets.get(end) != Some(&input.offsets[end - 1])
                && (bytes >= self.settings.roll_bytes || records >= self.settings.roll_records)
            {
                break;
            }
        }
        end
    }

    /// Looks for an object of a previous writer that contains this offset. Returns the later offset
    /// at which the next such object starts, which a new object must not reach.
    async fn recover(&mut self, folder: &str, offset: i64) -> Result<i64, OperatorError> {
        if offset < self.written.to {
            return Ok(i64::MAX);
        }
        let branch = self.context.history.branch_at(Offset(offset));
        // The objects of other branches have lost records at these offsets.
        let mut ranges = self.existing(folder, offset).await?.to_vec();
        ranges.retain(|range| range.branch == branch.id);
        let Some(range) = ranges
            .iter()
            .filter(|range| range.first <= offset)
            .max_by_key(|range| range.last)
            .copied()
        else {
            return Ok(ranges
                .iter()
                .map(|range| range.first)
                .min()
                .unwrap_or(i64::MAX));
        };
        tracing::info!(connector = %self.context.connector, first = offset, last = range.last, "an object of an earlier run already has these records");
        self.roll().await?;
        let name = range.name(self.settings.format.suffix());
        let object = self.destination().await?.read(folder, &name).await?;
        let content = Content::read(self.settings.format, object)
            .map_err(|error| self.conflict_error(folder, &name, &error))?;
        self.written = ExistingObject {
            to: branch.end.0.min(range.last + 1),
            is_from_start: range.first == offset,
            content,
        };
        Ok(i64::MAX)
    }

    /// Returns the existing objects of a folder that end at an offset or later. Each folder is
    /// listed once.
    async fn existing(&mut self, folder: &str, offset: i64) -> Result<&[Range], OperatorError> {
        if !self.existing.contains_key(folder) {
            // The listing leaves out old objects. One that contains the offset starts at most one
            // object earlier; the factor allows for transaction markers.
            let span = i64::try_from(self.settings.roll_records)
                .unwrap_or(i64::MAX)
                .saturating_mul(2);
            let from = offset.saturating_sub(span).max(0);
            let suffix = self.settings.format.suffix();
            let ranges = self
                .destination()
                .await?
                .ranges_from(folder, self.context.partition, from, suffix)
                .await?;
            if self.existing.len() >= FOLDERS_MAX {
                self.existing.clear();
            }
            self.existing.insert(folder.to_owned(), ranges);
        }
        let ranges = self.existing.entry(folder.to_owned()).or_default();
        ranges.retain(|range| range.last >= offset);
        Ok(ranges.as_slice())
    }

    /// Skips records that are in an existing object, and reports those that could not be encoded.
    /// The previous writer may have stopped before it could report them.
    fn skip_existing(
        &mut self,
        folder: &str,
        run: &Columns,
        at: usize,
    ) -> Result<usize, OperatorError> {
        let mut encoding = Encoding::begin(&self.settings, &self.context, &self.context.schemas)?;
        let rejected = encoding.add(run, false)?;
        if let Some(object) = encoding.finish()? {
            let part = Content::read(self.settings.format, object).map_err(|error| {
                OperatorError::new(
                    ErrorKind::Internal,
                    format!("an object can't be read back: {error}"),
                )
            })?;
            if !self.written.is_from_start {
                self.written.content.skip_to(&part);
            }
            // A restore aborts open transactions, whose records the lost cluster may have written.
            let branch = self.context.history.branch_at(Offset(self.written.to - 1));
            let is_same = match branch.end {
                Offset(i64::MAX) => self.written.content.take(&part),
                _ => self.written.content.take_scattered(&part),
            };
            if !is_same {
                return Err(self.conflict_error(
                    folder,
                    &format!("the object up to offset {}", self.written.to - 1),
                    "its records are different",
                ));
            }
        }
        self.rejected.extend(
            rejected
                .into_iter()
                .map(|(place, message)| (run.offsets[place], message)),
        );
        self.next = run.offsets.last().map_or(self.next, |last| last + 1);
        Ok(at + run.len())
    }

    /// Error for an existing object with the same name and other records.
    fn conflict_error(&self, folder: &str, name: &str, why: &str) -> OperatorError {
        let topic = &self.context.topic;
        let message = format!(
            "{name} in {}/{folder} already exists with other records than those of topic {topic:?} ({why}). Was the topic deleted and created again, has it lost records, or does another topic or cluster write there? Set another `url` or `path`, or move the old objects away, and resume",
            self.settings.address.url.trim_end_matches('/')
        );
        OperatorError::new(ErrorKind::Conflict, message)
    }

    /// Adds records to the open object and returns their number. With policy `fail`, it stops
    /// before the first one that cannot be encoded.
    fn buffer_records(&mut self, folder: String, run: &Columns) -> Result<usize, OperatorError> {
        let (Some(first), Some(mut last)) =
            (run.offsets.first().copied(), run.offsets.last().copied())
        else {
            return Ok(0);
        };
        let stops = self.context.policy == ErrorPolicy::Fail;
        let schema_id = self.schema_id();
        let open = match &mut self.open {
            Some(open) => open,
            None => {
                let encoding =
                    Encoding::begin(&self.settings, &self.context, &self.context.schemas)?;
                self.open.insert(OpenObject {
                    folder,
                    schema_id,
                    range: Range {
                        partition: self.context.partition,
                        first,
                        last,
                        branch: self.context.history.branch_at(Offset(first)).id,
                    },
                    encoding: Arc::new(parking_lot::Mutex::new(encoding)),
                    bytes: 0,
                    records: 0,
                    since: self.context.runtime.clock.elapsed(),
                })
            }
        };
        let rejected = open.encoding.lock().add(run, stops)?;
        let mut taken = run.len();
        if stops && let Some((place, _)) = rejected.first() {
            taken = *place;
            last = run.offsets[*place] - 1;
        }
        open.range.last = last;
        open.bytes += (0..taken).map(|at| payload(run, at)).sum::<usize>();
        open.records += taken;
        self.rejected.extend(
            rejected
                .into_iter()
                .map(|(place, message)| (run.offsets[place], message)),
        );
        self.next = last + 1;
        Ok(taken)
    }

    /// Writes the open object. After an error the object stays open, and the next attempt writes it
    /// unchanged.
    async fn roll(&mut self) -> Result<(), OperatorError> {
        let Some(open) = &self.open else {
            return Ok(());
        };
        let folder = open.folder.clone();
        let range = open.range;
        let encoding = open.encoding.clone();
        let encoded = self
            .context
            .runtime
            .compute
            .run(async move { encoding.lock().finish() })
            .await;
        let content = encoded
            .map_err(|lost| OperatorError::new(ErrorKind::Unavailable, lost.to_string()))??;
        if let Some(content) = content {
            let name = range.name(self.settings.format.suffix());
            let there = self
                .destination()
                .await?
                .create(&folder, &name, content.clone())
                .await?;
            if let Some(there) = there.filter(|there| *there != content) {
                // An earlier attempt may have created the object and lost the response. That object
                // has the same records, possibly in different batches.
                let read = |object| Content::read(self.settings.format, object);
                let is_same = read(there).and_then(|mut there| Ok(there.take(&read(content)?)));
                if !is_same.as_ref().is_ok_and(|same| *same) {
                    let why = is_same
                        .err()
                        .unwrap_or_else(|| "its records are different".to_owned());
                    return Err(self.conflict_error(&folder, &name, &why));
                }
            }
        }
        self.open = None;
        Ok(())
    }

    async fn destination(&mut self) -> Result<Arc<Destination>, OperatorError> {
        if let Some(destination) = &self.destination {
            return Ok(destination.clone());
        }
        let opened = Arc::new(
            Destination::open(&self.settings.address, self.context.runtime.disk.clone()).await?,
        );
        self.destination = Some(opened.clone());
        Ok(opened)
    }
}

fn payload(records: &Columns, at: usize) -> usize {
    records.keys.get(at).map_or(0, <[u8]>::len) + records.values.get(at).map_or(0, <[u8]>::len)
}
