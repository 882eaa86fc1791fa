//! The operator of one partition: converts records, and hands the rows to the topic's buffer.

use crate::buffer::{Buffer, Pending};
use crate::settings::Settings;
use arrow::array::{AsArray, BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use arrow::datatypes::{Int64Type, SchemaRef};
use async_trait::async_trait;
use millstream_connect::changes::{ColumnNotes, SchemaWait};
use millstream_connect::{
    ErrorPolicy, Failure, Operator, OperatorError, Outcome, Report, SinkContext,
};
use millstream_lake::{Cast, Position};
use millstream_record::Columns;
use millstream_schema::layout::{Layout, OFFSET, VALUE};
use millstream_schema::rows::{ConvertedRows, RowBuilder};
use millstream_schema::{BadRow, SchemaLookup};
use millstream_types::{ErrorKind, LeaderEpoch, Offset, PartitionIndex, TopicPartition};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

/// Interval at which a task checks whether another task has committed or dropped its rows.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Writer {
    settings: Arc<Settings>,
    context: SinkContext,
    schemas: Arc<dyn SchemaLookup>,
    buffer: Arc<Mutex<Buffer>>,
    notes: ColumnNotes,
    /// Rows, with their offsets, that wait until the dead letters of their batch are written.
    held: Vec<(Arc<Layout>, RecordBatch, Vec<i64>)>,
    /// Offset and timestamp of the last processed record.
    last: Option<(i64, i64)>,
    /// Set if the task stops after the held rows.
    is_failing: bool,
    /// Records below this offset need not be read again. It is unknown before the first start.
    settled: Option<Offset>,
}

impl Writer {
    pub fn new(
        settings: Arc<Settings>,
        context: SinkContext,
        schemas: Arc<dyn SchemaLookup>,
        buffer: Arc<Mutex<Buffer>>,
    ) -> Self {
        let table = format!(
            "table {}.{}",
            settings.namespace,
            settings.table_of(&context.topic)
        );
        Self {
            notes: ColumnNotes::new(&context, table),
            settings,
            context,
            schemas,
            buffer,
            held: Vec::new(),
            last: None,
            is_failing: false,
            settled: None,
        }
    }

    const fn partition(&self) -> PartitionIndex {
        PartitionIndex(self.context.partition)
    }

    /// Casts rows to the table's columns, and returns their offsets. A row that would change is bad.
    async fn cast(
        &mut self,
        rows: &mut ConvertedRows,
        stored: &SchemaRef,
    ) -> Result<Vec<i64>, OperatorError> {
        let invalid = |problem: String| OperatorError::new(ErrorKind::Invalid, problem);
        let mut cast = Cast::default();
        let batch = cast.rows(&rows.batch, stored).map_err(invalid)?;
        for warning in &cast.warnings {
            self.notes.warn(warning).await?;
        }
        let mut buffer = self.buffer.lock().await;
        if buffer.columns != *stored {
            return Err(outdated(&buffer));
        }
        let groups = buffer.partitioner.split(&batch);
        for (value, rows) in groups.map_err(|error| invalid(error.to_string()))? {
            if let Some(reason) = buffer.partitioner.misfit(&value) {
                cast.unfit.extend(
                    rows.values()
                        .iter()
                        .map(|row| (*row as usize, reason.clone())),
                );
            }
            buffer.values.insert(value);
        }
        drop(buffer);
        let mut fits = vec![true; batch.num_rows()];
        for (row, reason) in cast.unfit {
            fits[row] = false;
            let index = rows.records.as_ref().map_or(row as u32, |all| all[row]);
            rows.bad.push(BadRow { index, reason });
        }
        rows.bad.sort_by_key(|row| row.index);
        let all = rows.batch[OFFSET].as_primitive::<Int64Type>().values();
        let offsets = Vec::from_iter((0..all.len()).filter(|row| fits[*row]).map(|row| all[row]));
        let fitting = filter_record_batch(&batch, &BooleanArray::from(fits));
        rows.batch = fitting.map_err(|error| invalid(error.to_string()))?;
        Ok(offsets)
    }

    /// Commits the buffer if `is_due` says so. Returns the time since which the task's rows wait,
    /// if any still do.
    async fn flush_if(
        &mut self,
        is_due: impl FnOnce(&Buffer) -> bool,
    ) -> Result<Option<Duration>, OperatorError> {
        let mut buffer = self.buffer.lock().await;
        if is_due(&buffer) {
            buffer.flush().await?;
        }
        let pending = buffer.partitions.get(&self.partition());
        let pending = pending.ok_or_else(|| outdated(&buffer))?;
        self.settled = Some(pending.settled);
        Ok(pending.since)
    }
}

#[async_trait]
impl Operator for Writer {
    fn report_to(&mut self, report: Report) {
        self.notes.report = Some(report);
    }

    async fn start_at(&mut self, committed: Offset) -> Result<Option<Offset>, OperatorError> {
        if let Some(report) = &self.notes.report {
            report.show_warnings().await?;
        }
        self.held.clear();
        self.last = None;
        // Later calls get the task's position, which is beyond the rows that are dropped here.
        let committed = self.settled.map_or(committed, |own| own.min(committed));
        self.settled = Some(committed);
        let partition = self.partition();
        let mut buffer = self.buffer.lock().await;
        buffer.partitions.remove(&partition);
        let stored = buffer.stored(partition).await?;
        let input = TopicPartition::new(self.context.topic_id, partition);
        let bounds = self.context.topics.bounds(input).await?;
        let (start, notice) =
            start(&self.context, stored.as_ref(), committed, bounds.log_start).await?;
        if let Some((report, notice)) = self.notes.report.as_ref().zip(notice) {
            report.notice(format!("table {} {notice}", buffer.table_name()));
        }
        let pending = Pending {
            backlog_end: bounds.high_watermark,
            ..Pending::at(start, stored.map(|position| position.next))
        };
        buffer.partitions.insert(partition, pending);
        self.settled = Some(start);
        Ok(Some(start))
    }

    async fn process(&mut self, input: &Columns) -> Result<Outcome, OperatorError> {
        let bytes_max = self.settings.commit_bytes;
        self.flush_if(|buffer| buffer.bytes() >= bytes_max).await?;
        let mut buffer = self.buffer.lock().await;
        let layout = buffer.prepared_layout().await?;
        let stored = buffer.columns.clone();
        if layout.schema.column_with_name(VALUE).is_some()
            && stored.column_with_name(VALUE).is_none()
        {
            let message = needs_schema(&layout.topic);
            return Err(OperatorError::new(ErrorKind::Unavailable, message));
        }
        drop(buffer);
        let all: Vec<usize> = (0..layout.parts.len()).collect();
        let mut builder = RowBuilder::new(&layout, &all, self.schemas.clone());
        builder.refuse_unknown_fields(&layout.topic);
        builder.refuse_rounding();
        let records = input.clone();
        let partition = self.context.partition;
        let compute = &self.context.runtime.compute;
        let building = compute.run(async move {
            let rows = builder.build(&records, partition);
            rows.map(|rows| (rows, builder.unknown_fields().next().cloned()))
        });
        let (mut rows, unknown) = building
            .await
            .map_err(|lost| OperatorError::new(ErrorKind::Unavailable, lost.to_string()))?
            .map_err(|error| OperatorError::new(ErrorKind::Internal, error.to_string()))?;
        SchemaWait::new(&self.context).check(unknown, input)?;
        let offsets = self.cast(&mut rows, &stored).await?;
        self.held.push((layout, rows.batch, offsets));
        self.last = input
            .offsets
            .last()
            .copied()
            .zip(input.timestamps.last().copied());
        self.is_failing = self.context.policy == ErrorPolicy::Fail && !rows.bad.is_empty();
        let failures = rows.bad.into_iter().map(|row| Failure {
            input: row.index,
            message: row.reason,
        });
        Ok(Outcome {
            outputs: Vec::new(),
            failures: failures.collect(),
        })
    }

    async fn commit(&mut self, next: Offset, epoch: LeaderEpoch) -> Result<(), OperatorError> {
        let partition = self.partition();
        let mut buffer = self.buffer.lock().await;
        let layout = buffer.layout()?;
        let error = outdated(&buffer);
        let is_current = self.held.iter().all(|(of, ..)| Arc::ptr_eq(of, &layout));
        let pending = buffer.partitions.get_mut(&partition).filter(|_| is_current);
        let pending = pending.ok_or(error)?;
        for (_, batch, offsets) in self.held.drain(..) {
            pending.bytes += batch.get_array_memory_size();
            let count = offsets.partition_point(|offset| *offset < next.0);
            pending.batches.push(batch.slice(0, count));
        }
        if next > pending.advance.next {
            let last = self.last.filter(|(offset, _)| *offset < next.0);
            pending.advance.next = next;
            pending.advance.leader_epoch = Some(epoch);
            pending.advance.origin = self.context.history.origin(last, epoch);
            pending
                .since
                .get_or_insert(self.context.runtime.clock.elapsed());
        }
        drop(buffer);
        let is_failing = std::mem::take(&mut self.is_failing);
        self.flush_if(|_| is_failing).await.map(drop)
    }

    fn committable_offset(&self, processed: Offset) -> Offset {
        self.settled.unwrap_or(processed)
    }

    async fn tick(&mut self) -> Result<Option<Duration>, OperatorError> {
        let interval = Duration::from_millis(self.settings.commit_ms);
        let since = self.flush_if(|buffer| buffer.is_due(interval)).await?;
        let next_look = self.context.runtime.clock.elapsed() + LOOK_INTERVAL;
        Ok(since.map(|since| since.saturating_add(interval).min(next_look)))
    }

    async fn close(&mut self) -> Result<(), OperatorError> {
        self.flush_if(|_| true).await.map(drop)
    }
}

/// Returns the offset at which a task starts, and a notice if a user may expect another one.
async fn start(
    context: &SinkContext,
    stored: Option<&Position>,
    committed: Offset,
    log_start: Offset,
) -> Result<(Offset, Option<String>), OperatorError> {
    let name = format!("{}/{}", context.topic, context.partition);
    let Some(stored) = stored else {
        let notice = format!("begins at offset {committed} of {name}, without the earlier records");
        return Ok((committed, (committed > log_start).then_some(notice)));
    };
    let next = stored.next;
    // Retention has overtaken the table, and a reset has accepted the gap.
    if next < log_start && next < committed {
        let notice = format!("lacks the offsets {next} to {} of {name}", committed + -1);
        return Ok((committed, Some(notice)));
    }
    let start = context
        .history
        .resume_at(next, &stored.origin, committed)
        .await?;
    let notice = format!(
        "ends before offset {next} of {name}, so the sink continues there and not at {committed}"
    );
    Ok((start, (next < committed).then_some(notice)))
}

pub(crate) fn needs_schema(topic: &str) -> String {
    format!(
        "the sink waits for a schema of topic {topic}, without which the columns of its table would be null; run `millstream schema infer {topic} --register`, or add a string column {VALUE} to the table for the whole records"
    )
}

/// Returns the error that sends a task back to the table's offset.
fn outdated(buffer: &Buffer) -> OperatorError {
    let message = format!(
        "the offsets, columns or partitions of table {} or the topic's schema have changed; the sink reads the uncommitted records again",
        buffer.table_name()
    );
    OperatorError::new(ErrorKind::Fenced, message)
}
