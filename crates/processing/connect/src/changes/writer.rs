//! The operator of a sink that stores whole rows by their ids.
//!
//! Writes are idempotent, so a batch that is repeated after a crash changes nothing.

use super::document::Documents;
use super::key::{Key, KeyForm};
use super::{MetadataColumn, Reader, Record, Row, Rows, SCHEMA_DELAY_MAX};
use crate::identity::TargetIdentity;
use crate::{ErrorPolicy, Failure, Operator, OperatorError, Outcome, Report, SinkContext};
use async_trait::async_trait;
use millstream_record::Columns;
use millstream_runtime::{Backoff, Clock};
use millstream_types::{ErrorKind, LeaderEpoch, Offset};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// The target of a sink that stores whole rows by id, such as a cache or a search index. Each
/// partition has its own instance. The same rows can come again after an error or a crash, so
/// writes must be idempotent. The methods without a comment have the contracts of those of
/// [`Operator`].
#[async_trait]
pub trait RowTarget: Send + 'static {
    /// Applies the upserts and deletes in `rows`, in any order. `rows` is never empty. Returns the
    /// rows that the store refuses.
    ///
    /// # Errors
    /// After an error of a retriable kind, the task passes the rows again. Any other error stops
    /// it.
    async fn write(&mut self, rows: &Rows<'_>) -> Result<Vec<Failure>, OperatorError>;

    /// Returns the columns that appended rows get; see [`MetadataColumn::chosen`].
    async fn metadata_columns(&mut self) -> Result<Vec<MetadataColumn>, OperatorError> {
        Ok(Vec::new())
    }

    /// Returns whether the target has rows, unless it shows that this sink has written them. See
    /// [`TargetIdentity::check_owner`].
    async fn has_foreign_rows(&mut self) -> Result<bool, OperatorError> {
        Ok(false)
    }

    fn report_to(&mut self, report: Report) {
        drop(report);
    }

    async fn start_at(&mut self, committed: Offset) -> Result<Option<Offset>, OperatorError> {
        let _ = committed;
        Ok(None)
    }

    async fn commit(&mut self, next: Offset) -> Result<(), OperatorError> {
        let _ = next;
        Ok(())
    }

    async fn tick(&mut self) -> Result<Option<Duration>, OperatorError> {
        Ok(None)
    }

    /// Returns the maximum number of records for one call of [`Self::write`].
    fn records_max(&self) -> usize {
        usize::MAX
    }

    fn committable_offset(&self, processed: Offset) -> Offset {
        processed
    }

    async fn deliver_buffered(&mut self) -> Result<(), OperatorError> {
        Ok(())
    }

    async fn changed(&mut self) {
        std::future::pending().await
    }
}

/// Creates the operator that keeps a target equal to the latest rows of a compacted topic, or gives
/// it a row for each record of another topic.
pub fn row_writer(context: &SinkContext, target: impl RowTarget) -> Box<dyn Operator> {
    Box::new(RowWriter {
        target: Box::new(target),
        reader: Reader::new(&context.topic, &context.schemas),
        clock: context.runtime.clock.clone(),
        report: None,
        identity: TargetIdentity::new(context),
        connector: context.connector.clone(),
        topic: context.topic.clone(),
        topic_id: context.topic_id.to_string(),
        partition: context.partition,
        is_compacted: context.is_compacted,
        skips_repeats: context.skips_repeats,
        has_envelopes: false,
        stops: context.policy == ErrorPolicy::Fail,
        form: KeyForm::default(),
        takes_other_forms: false,
        metadata: None,
        learning: context.shared.get_or_init(Learning::default),
    })
}

/// Fills the placeholders of a name. For the topic `shop.public.orders`, `{topic}` is
/// `shop_public_orders`, `{schema}` is `public` and `{table}` is `orders`.
pub fn target_name(template: &str, topic: &str) -> String {
    let mut parts = topic.rsplit('.');
    let table = parts.next().unwrap_or_default();
    let schema = parts.next().unwrap_or_default();
    template
        .replace("{topic}", &topic.replace(['.', '-'], "_"))
        .replace("{schema}", schema)
        .replace("{table}", table)
}

struct RowWriter {
    target: Box<dyn RowTarget>,
    reader: Reader,
    clock: Arc<dyn Clock>,
    report: Option<Report>,
    identity: TargetIdentity,
    connector: String,
    topic: String,
    topic_id: String,
    partition: i32,
    is_compacted: bool,
    skips_repeats: bool,
    /// Set once a record with a key had Debezium's envelope.
    has_envelopes: bool,
    /// Set if the task stops at the first failure.
    stops: bool,
    form: KeyForm,
    /// Set once the task knows that a user has accepted keys of other forms.
    takes_other_forms: bool,
    /// Set at the first batch of a topic that is not compacted.
    metadata: Option<Vec<MetadataColumn>>,
    learning: Arc<Learning>,
}

/// Lets one task of a connector at a time change the stored form of a topic's keys.
#[derive(Default)]
struct Learning(tokio::sync::Mutex<()>);

/// The records of a batch as rows. Those with a key lack their ids.
#[derive(Default)]
struct Decoded {
    rows: Vec<Row>,
    /// For each row the key that identifies it, if one does.
    keys: Vec<Option<Key>>,
    failures: Vec<Failure>,
    documents: Documents,
}

#[async_trait]
impl Operator for RowWriter {
    fn report_to(&mut self, report: Report) {
        self.report = Some(report.clone());
        self.identity.report = Some(report.clone());
        self.target.report_to(report);
    }

    async fn start_at(&mut self, committed: Offset) -> Result<Option<Offset>, OperatorError> {
        if let Some(report) = &self.report {
            report.show_warnings().await?;
        }
        self.identity.check_topic(&mut self.reader).await?;
        self.identity
            .check_owner(self.target.has_foreign_rows())
            .await?;
        let start = self.target.start_at(committed).await?;
        if let Some(report) = &self.report {
            report.recovered();
        }
        Ok(start)
    }

    async fn process(&mut self, input: &Columns) -> Result<Outcome, OperatorError> {
        if self.metadata.is_none() && !self.is_compacted {
            self.metadata = Some(self.target.metadata_columns().await?);
        }
        let Decoded {
            mut rows,
            keys,
            mut failures,
            ..
        } = self.decode_with_schema(input).await;
        if !rows.is_empty() {
            self.identity.note_rows(self.has_envelopes);
        }
        self.identity.check_topic(&mut self.reader).await?;
        self.identity
            .check_owner(self.target.has_foreign_rows())
            .await?;
        self.assign_ids(&mut rows, keys).await?;
        let stop = failures.iter().map(|failure| failure.input).min();
        if let Some(stop) = stop.filter(|_| self.stops) {
            rows.retain(|row| row.input < stop);
        }
        failures.extend(write_latest(self.target.as_mut(), &rows).await?);
        failures.sort_by_key(|failure| failure.input);
        let outputs = Vec::new();
        Ok(Outcome { outputs, failures })
    }

    async fn commit(&mut self, next: Offset, _: LeaderEpoch) -> Result<(), OperatorError> {
        self.target.commit(next).await
    }

    async fn tick(&mut self) -> Result<Option<Duration>, OperatorError> {
        self.identity.check_topic(&mut self.reader).await?;
        let of_target = self.target.tick().await?;
        let of_identity = self.identity.next_check(self.clock.elapsed());
        Ok(of_target.into_iter().chain(of_identity).min())
    }

    async fn changed(&mut self) {
        tokio::select! {
            biased;
            () = self.reader.changed() => {}
            () = self.target.changed() => {}
        }
    }

    fn begin_batch(&mut self, _: &Columns) -> usize {
        self.target.records_max()
    }

    fn committable_offset(&self, processed: Offset) -> Offset {
        self.target.committable_offset(processed)
    }

    async fn deliver_buffered(&mut self) -> Result<(), OperatorError> {
        self.target.deliver_buffered().await
    }
}

impl RowWriter {
    /// Decodes a batch. Waits for the schema of new columns, which may still be on its way.
    async fn decode_with_schema(&mut self, input: &Columns) -> Decoded {
        let clock = self.clock.clone();
        let newest_ms = input.timestamps.iter().copied().max().unwrap_or(0);
        let age_ms = u64::try_from(clock.now().0.saturating_sub(newest_ms)).unwrap_or(0);
        let until =
            clock.elapsed() + SCHEMA_DELAY_MAX.saturating_sub(Duration::from_millis(age_ms));
        let mut backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));
        loop {
            let decoded = self.decode(input);
            if !decoded.documents.is_ahead_of_schema || clock.elapsed() >= until {
                return decoded;
            }
            clock.sleep(backoff.next_delay()).await;
        }
    }

    fn decode(&mut self, input: &Columns) -> Decoded {
        let mut decoded = Decoded::default();
        let mut has_left_out = false;
        for record in self.reader.read(input, &mut decoded.failures) {
            self.has_envelopes |= record.is_envelope && record.key.is_some();
            if record.entry.is_repeat && self.skips_repeats && !self.is_keyed(&record) {
                continue;
            }
            if record.entry.is_delete && !self.is_keyed(&record) {
                has_left_out = true;
            } else if let Err(message) = self.add(&record, input, &mut decoded) {
                let input = record.entry.input;
                decoded.failures.push(Failure { input, message });
            }
        }
        if let Some(report) = self.report.as_ref().filter(|_| has_left_out) {
            report.notice(format!(
                "topic {} is not compacted, so each record is a row of its own and its deletes are left out; with cleanup.policy=compact the target has the latest row of each key",
                self.topic
            ));
        }
        decoded
    }

    /// Debezium's envelopes are the changes of a table, also in a topic that is not compacted.
    fn is_keyed(&self, record: &Record<'_>) -> bool {
        let is_change = record.is_envelope || (self.has_envelopes && record.entry.is_delete);
        self.is_compacted || (is_change && record.key.is_some())
    }

    fn add(
        &self,
        record: &Record<'_>,
        input: &Columns,
        decoded: &mut Decoded,
    ) -> Result<(), String> {
        let value = record.value.as_ref().filter(|_| !record.entry.is_delete);
        let document = value.map(|part| decoded.documents.write(part, record.is_envelope));
        let mut row = Row {
            input: record.entry.input,
            offset: Offset(record.offset),
            id: String::new(),
            key: String::new(),
            document: document
                .transpose()
                .map_err(|reason| format!("its value is no row: {reason}"))?,
            key_schema: None,
            value_schema: value.and_then(|part| part.schema.clone()),
        };
        if self.is_keyed(record) {
            let key = record
                .key
                .as_ref()
                .ok_or("it has no key, which a row of a compacted topic needs")?;
            decoded
                .keys
                .push(Some(Key::read(key, &mut decoded.documents)));
            row.key_schema = key.schema.clone();
        } else {
            decoded.keys.push(None);
            let at = row.input as usize;
            let offset = input.offsets[at];
            row.id = format!("{}-{}-{offset}", self.topic_id, self.partition);
            row.key.push_str("{}");
            self.add_metadata(record, &mut row);
            // The results of a transform have the offset of their input.
            let earlier = at - input.offsets[..at].partition_point(|other| *other < offset);
            if earlier > 0 {
                row.id = format!("{}-{earlier}", row.id);
            }
        }
        decoded.rows.push(row);
        Ok(())
    }

    /// Adds the metadata columns, except those whose names a field has.
    fn add_metadata(&self, record: &Record<'_>, row: &mut Row) {
        for column in self.metadata.iter().flatten() {
            let name = column.field().name.as_str();
            let is_declared = row
                .value_schema
                .as_ref()
                .is_some_and(|it| it.position(name, 0).is_some());
            let is_named = row.document.as_ref().is_some_and(|it| it.contains(name));
            if is_declared || (is_named && row.members().iter().any(|it| it.0 == name)) {
                continue;
            }
            if let Some((document, json)) = row
                .document
                .as_mut()
                .zip(column.json(record, self.partition))
            {
                document.pop();
                let comma = if document.trim_end() == "{" { "" } else { "," };
                document.extend([comma, "\"", name, "\":", json.as_str(), "}"]);
            }
        }
    }

    async fn assign_ids(
        &mut self,
        rows: &mut [Row],
        keys: Vec<Option<Key>>,
    ) -> Result<(), OperatorError> {
        if learned(self.form.clone(), rows, &keys) != self.form {
            let _guard = self.learning.0.lock().await;
            let fact = crate::identity::key_form_fact(&self.topic_id);
            let mut stored = self.form.clone();
            if let Some(report) = &self.report {
                stored = report.load_fact(&fact).await?.unwrap_or(stored);
            }
            let form = learned(stored.clone(), rows, &keys);
            if let Some(report) = self.report.as_ref().filter(|_| form != stored) {
                report.store_fact(&fact, form.clone()).await?;
            }
            self.form = form;
        }
        for (row, key) in rows.iter_mut().zip(keys) {
            let Some(key) = key else { continue };
            let short = self.form.id(&key);
            // The delete of a former key can precede the new key, which has another partition.
            let has_changed = match (&short, &row.document) {
                (None, Some(_)) => !is_former(row, &key),
                (Some(_), None) => is_former(row, &key),
                _ => false,
            };
            if has_changed && !self.takes_other_forms {
                self.stop_at_form(row, &key).await?;
            }
            row.id = short.unwrap_or_else(|| format!("%{}", key.json));
            row.key = key.json;
        }
        Ok(())
    }

    /// Stops before rows get ids that their readers do not expect, unless a user has accepted those.
    async fn stop_at_form(&mut self, row: &Row, key: &Key) -> Result<(), OperatorError> {
        let fact = format!("{}keys of {} may differ", Report::LASTING, self.topic_id);
        if let Some(report) = &self.report
            && report.load_fact(&fact).await? != Some(true)
        {
            report.propose(&fact, Some(true.into())).await?;
            let Self {
                connector, topic, ..
            } = &*self;
            let (key, remedy) = match row.key_schema.as_deref().filter(|it| it.is_of_source()) {
                Some(schema) => (
                    format!(
                        "{:?}",
                        Vec::from_iter(schema.fields.iter().map(|it| &it.name))
                    ),
                    format!(
                        "`millstream connector snapshot {connector} topic/{topic} --yes` deletes all rows of the target, and writes them again with short ids of the new key"
                    ),
                ),
                None => (
                    key.json.clone(),
                    "Let a new sink read a materialized view with one key for all rows".to_owned(),
                ),
            };
            let message = format!(
                "the key {key:.200} of topic {topic} has other fields or types than the earlier keys, so its rows cannot have short ids like theirs, and the sink has stopped. {remedy}; or `millstream connector accept {connector}` goes on, with `%` and the whole key as the id of such a row"
            );
            return Err(OperatorError::new(ErrorKind::Invalid, message));
        }
        self.takes_other_forms = true;
        Ok(())
    }
}

/// Completes a form from these keys. A key that its source has replaced cannot be the first.
fn learned(mut form: KeyForm, rows: &[Row], keys: &[Option<Key>]) -> KeyForm {
    for (row, key) in rows.iter().zip(keys) {
        let Some(key) = key else { continue };
        if form.is_known() || !is_former(row, key) {
            form.learn(key);
        }
    }
    form
}

/// Returns whether the source of the topic has replaced this key, and so deletes its row.
fn is_former(row: &Row, key: &Key) -> bool {
    row.key_schema
        .as_deref()
        .is_some_and(|schema| schema.is_of_source() && !key.has_fields(&schema.fields))
}

/// Writes the last change of each id. If the target refuses it, the change before it is written, as
/// it would have been in a batch of its own.
async fn write_latest(
    target: &mut dyn RowTarget,
    rows: &[Row],
) -> Result<Vec<Failure>, OperatorError> {
    let mut last = HashMap::with_capacity(rows.len());
    let mut earlier = HashMap::new();
    for row in rows {
        if let Some(replaced) = last.insert(row.id.as_str(), row) {
            earlier.insert(row.input, replaced);
        }
    }
    let mut pending = Rows {
        rows: last.into_values().collect(),
    };
    let mut failures = Vec::new();
    while !pending.rows.is_empty() {
        pending.rows.sort_unstable_by_key(|row| row.input);
        let refused = target.write(&pending).await?;
        pending.rows.clear();
        for failure in refused {
            pending.rows.extend(earlier.remove(&failure.input));
            failures.push(failure);
        }
    }
    Ok(failures)
}
