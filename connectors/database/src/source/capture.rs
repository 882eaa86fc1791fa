//! One selected table: its topic and schemas, and the decision to copy it again.

use super::layout::Layout;
use super::position::{Stage, TablePosition};
use super::schemas::Schemas;
use super::{Column, Database, Format, Table, TableName};
use millstream_connect::{OperatorError, Phase, SourceContext, TableProgress};
use millstream_record::Columns;
use millstream_schema::{SchemaType, key_subject, value_subject};
use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) struct Capture {
    pub name: TableName,
    topic: String,
    /// Index of the topic among the outputs.
    pub output: usize,
    format: Format,
    pub position: TablePosition,
    /// The table as the catalog describes it, or `None` while it is missing.
    pub catalog: Option<Layout>,
    /// The table as the log has last described it.
    pub logged: Option<Layout>,
    estimated_rows: Option<u64>,
    /// Records of the current batch.
    pub records: Columns,
}

impl Capture {
    /// Declares the table's topic.
    pub async fn open(
        context: &SourceContext,
        (name, topic): (TableName, String),
        format: Format,
        stored: Option<TablePosition>,
    ) -> Result<Self, OperatorError> {
        let configs: &[_] = match format {
            // A reader that stops at a cut needs the rows that later transactions have replaced.
            Format::Row => &[
                ("cleanup.policy", "compact"),
                ("min.compaction.lag.ms", "300000"),
            ],
            Format::Debezium => &[],
        };
        let output = context.handle.declare(&topic, configs).await?;
        let is_new = stored.is_none();
        let mut position = stored.unwrap_or_default();
        let has_written = position.stage == Stage::Done || position.copied > 0;
        if is_new && is_empty(context, output).await? {
            position.stage = Stage::First;
        } else if has_written && format == Format::Row && is_empty(context, output).await? {
            // The topic may have been deleted. In the other format, retention empties it too.
            position.restart();
        }
        Ok(Self {
            name,
            topic,
            output,
            format,
            position,
            catalog: None,
            logged: None,
            estimated_rows: None,
            records: Columns::default(),
        })
    }

    /// Takes over the catalog's description, and registers its schemas. Returns whether rows may
    /// have changed without events, so that the table must be copied again.
    pub async fn describe<D: Database>(
        &mut self,
        context: &SourceContext,
        mut table: Table,
    ) -> Result<bool, OperatorError> {
        self.estimated_rows = table.estimated_rows.take();
        let old = self.catalog.as_ref().map(|layout| &*layout.table);
        if old == Some(&table) {
            return Ok(false);
        }
        let registered = context.schemas.latest(&value_subject(&self.topic));
        let registered = registered.as_ref().map(|schema| schema.text.as_str());
        let schemas = Schemas::new(&table, self.format, D::NAME, registered);
        self.register(context, &key_subject(&self.topic), &schemas.key())
            .await?;
        self.register(context, &value_subject(&self.topic), &schemas.value())
            .await?;
        let shape = self.shape(&table, D::LOGS_DDL);
        let is_stale = match old {
            Some(old) => {
                schemas.reuses_name() || rows_may_differ(old, &table, &self.position.unregistered)
            }
            // A new table has no shape yet.
            None if self.position.stage == Stage::First && self.position.shape == 0 => false,
            None => self.position.shape != shape,
        };
        self.position.shape = shape;
        self.position
            .unregistered
            .retain(|name| table.column(name).is_none());
        self.catalog = Some(Layout::new(Arc::new(table), self.format));
        Ok(is_stale)
    }

    /// Returns whether the catalog describes the table's columns as the log does.
    pub fn has_columns_of(&self, logged: &Table) -> bool {
        self.catalog.as_ref().is_some_and(|catalog| {
            let same = |(a, b): (&Column, &Column)| a.name == b.name && a.kind == b.kind;
            let columns = &catalog.table.columns;
            columns.len() == logged.columns.len() && columns.iter().zip(&logged.columns).all(same)
        })
    }

    /// Takes over the log's description for the changes that follow.
    pub fn describe_log(&mut self, logged: Arc<Table>) {
        if let Some(catalog) = &self.catalog {
            let names = logged.columns.iter().map(|column| &column.name);
            let unknown = names.filter(|name| catalog.table.column(name).is_none());
            self.position.unregistered.extend(unknown.cloned());
        }
        self.logged = Some(Layout::new(logged, self.format));
    }

    /// Returns whether the table exists and its snapshot is incomplete.
    pub fn is_copying(&self) -> bool {
        self.catalog.is_some() && self.position.stage != Stage::Done
    }

    pub fn progress(&self) -> TableProgress {
        TableProgress {
            table: self.name.to_string(),
            topic: self.topic.clone(),
            phase: match self.position.stage {
                Stage::First | Stage::Start => Phase::Waiting,
                Stage::Rows { .. } | Stage::Sweep { .. } => Phase::Snapshot,
                Stage::Done => Phase::Streaming,
            },
            copied_rows: self.position.copied,
            estimated_rows: self.estimated_rows,
        }
    }

    async fn register(
        &self,
        context: &SourceContext,
        subject: &str,
        text: &str,
    ) -> Result<(), OperatorError> {
        let registered = context
            .schemas
            .register(subject, SchemaType::Json, text)
            .await;
        registered.map(drop).map_err(|error| {
            let message = format!(
                "the columns of table {} cannot be registered: {error}",
                self.name
            );
            OperatorError::new(error.kind, message)
        })
    }

    /// Hashes all that determines the records of a table, with FNV-1a, which every release computes
    /// alike. JavaScript can read the 52 bits.
    fn shape(&self, table: &Table, logs_ddl: bool) -> u64 {
        let mut text = format!(
            "{} {} {} {:?}",
            self.topic,
            self.format.name(),
            table.id,
            if logs_ddl { &[][..] } else { &table.key }
        );
        for column in table.columns.iter().filter(|_| !logs_ddl) {
            text += &format!("\n{} {} {}", column.id, column.name, column.native);
        }
        let hash = text.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        });
        hash >> 12
    }
}

async fn is_empty(context: &SourceContext, output: usize) -> Result<bool, OperatorError> {
    let mut reader = context.handle.read(output).await?;
    while let Some(records) = reader.next().await? {
        if !records.is_empty() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns whether the statements that turned `old` into `new` may have changed the values of rows.
fn rows_may_differ(old: &Table, new: &Table, unregistered: &BTreeSet<String>) -> bool {
    let is_rewritten = old.storage != new.storage;
    let differs = |column: &Column| match old.column(&column.name) {
        Some(before) => {
            let is_converted = is_rewritten && before.native != column.native;
            before.id != column.id || before.kind != column.kind || is_converted
        }
        None => {
            let is_renamed = match column.id {
                0 => old
                    .columns
                    .iter()
                    .any(|before| new.column(&before.name).is_none()),
                id => old.columns.iter().any(|before| before.id == id),
            };
            column.is_filled || is_renamed || is_rewritten || unregistered.contains(&column.name)
        }
    };
    let old_key = old.key_columns().map(|column| &column.name);
    let new_key = new.key_columns().map(|column| &column.name);
    old.id != new.id || !old_key.eq(new_key) || new.columns.iter().any(differs)
}
