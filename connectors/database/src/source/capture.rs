//! One selected table: its topic and schemas, and the decision to copy it again, to warn, or to
//! hold it back.

use super::doubt::{ARCHIVE, Doubt, RESTARTED, REWRITTEN};
use super::layout::Layout;
use super::outline::{Outline, hash};
use super::position::{Coverage, Hold, Stage, TablePosition};
use super::schemas::{Schemas, left_out, renamed};
use super::{Column, Database, Format, Scope, Table, TableName};
use millstream_connect::{ErrorPolicy, OperatorError, SourceContext, SourceHandle, TableProgress};
use millstream_record::Columns;
use millstream_schema::value_subject;
use millstream_task::TopicCopy;
use millstream_task::object::TopicNeed;
use millstream_types::ErrorKind;
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of keys that a first snapshot remembers.
const WRITTEN_KEYS_MAX: usize = 100_000;

pub(super) struct Capture {
    pub name: TableName,
    pub topic: String,
    /// Index of the topic among the outputs.
    pub output: usize,
    pub format: Format,
    pub position: TablePosition,
    /// The table as the catalog describes it, or `None` while it is missing or refused.
    pub catalog: Option<Layout>,
    /// The table as the log has last described it.
    pub logged: Option<Layout>,
    estimated_rows: Option<u64>,
    /// Records of the current batch.
    pub records: Columns,
    /// All keys that the log has written to the topic before the end of the first snapshot, or
    /// `None` if the topic can have others.
    pub written: Option<HashSet<Box<[u8]>>>,
    /// Hashes of the keys whose rows a snapshot has not written again, if it writes only differences.
    pub unchanged: Option<HashSet<u64>>,
    /// The rows of the topic, while a snapshot is compared with them.
    pub copy: Option<TopicCopy>,
    /// Key after which the search for the row of a [`Hold::Row`] continues.
    pub probe_after: Option<serde_json::Value>,
    /// Time of the next step of that search.
    pub probe_at: Duration,
    /// Number of chunks that were read of a table without a key.
    pub attempts: u32,
}

/// A table whose capture starts or continues.
pub(super) struct Opening {
    pub name: TableName,
    pub topic: String,
    pub format: Format,
    pub stored: Option<TablePosition>,
    /// `None` if the catalog does not describe the table.
    pub is_keyless: Option<bool>,
    /// Cleared if a table that has no snapshot gets none.
    pub wants_snapshot: bool,
}

/// Effect of a new description on the rows that the topic has.
pub(super) enum Outcome {
    /// The rows are as before, apart from doubts.
    Kept,
    /// Its columns give the rows other values.
    Stale,
    Replaced,
}

impl Capture {
    /// Declares the table's topic.
    pub async fn open(context: &SourceContext, opening: Opening) -> Result<Self, OperatorError> {
        let handle = &context.handle;
        let existing = handle.topic_id(&opening.topic);
        let was_keyless = opening.stored.as_ref().map(|stored| stored.is_keyless);
        let is_keyless = opening.is_keyless.or(was_keyless).unwrap_or(false);
        let configs = if is_keyless {
            TopicNeed::COMPLETE_OPTIONS
        } else {
            opening.format.topic_options()
        };
        let output = handle.declare(&opening.topic, configs).await?;
        let topic_id = handle.topic_id(&opening.topic).ok_or_else(|| {
            let message = format!("topic {:?} is not created yet", opening.topic);
            OperatorError::new(ErrorKind::Unavailable, message)
        })?;
        let mut written = None;
        let mut position = match opening.stored {
            Some(stored) if stored.topic_id == topic_id => stored,
            // Format 1 has no id, and takes an empty topic for a new one.
            Some(stored) if stored.topic_id.is_empty() && !is_empty(context, output).await? => {
                TablePosition { topic_id, ..stored }
            }
            stored => {
                let has_records = existing.is_some() && !is_empty(context, output).await?;
                written = (!has_records).then(HashSet::new);
                // After a reset, the schema shows that an empty topic was captured before.
                let subject = value_subject(&opening.topic);
                let schema = context.schemas.latest(&subject);
                let is_first =
                    !(has_records || stored.is_none() && existing.is_some() && schema.is_some());
                let mut position = TablePosition {
                    is_first,
                    coverage: if is_first {
                        Coverage::Complete
                    } else {
                        Coverage::Filling
                    },
                    topic_id,
                    is_keyless,
                    ..inherited(stored, schema.as_ref().map_or("", |it| it.text.as_str()))
                };
                if !opening.wants_snapshot || is_keyless && has_records {
                    position.stage = Stage::Done;
                    position.is_partial = !is_keyless;
                    if has_records {
                        position.doubt(RESTARTED);
                    }
                } else if !has_records {
                    position.stage = Stage::First;
                }
                position
            }
        };
        position.has_suffix = opening
            .topic
            .ends_with(&crate::names::suffix(&opening.name.to_string()));
        resume(&mut position, opening.wants_snapshot, context.policy);
        Ok(Self {
            name: opening.name,
            topic: opening.topic,
            output,
            format: opening.format,
            position,
            catalog: None,
            logged: None,
            estimated_rows: None,
            records: Columns::default(),
            written,
            unchanged: None,
            copy: None,
            probe_after: None,
            probe_at: Duration::ZERO,
            attempts: 0,
        })
    }

    /// Returns the reason why the records of a table do not fit the others in its topic.
    pub fn key_mismatch(&self, table: &Table) -> Option<String> {
        let Self { name, topic, .. } = self;
        match (self.position.is_keyless, table.key.is_empty()) {
            (true, false) => Some(format!(
                "table {name} has a primary key now, but its topic has events without keys: run `millstream topic delete {topic}`"
            )),
            (false, true) => Some(format!(
                "table {name} has no primary key any more: add one, or run `millstream topic delete {topic}` to capture it as events"
            )),
            (true, true) | (false, false) => None,
        }
    }

    /// Takes over the catalog's description, and registers its schemas. Also returns the doubts
    /// that the outcome does not settle.
    ///
    /// # Errors
    /// `Invalid` if the registry refuses a schema. The capture is then unchanged.
    pub async fn describe<D: Database>(
        &mut self,
        context: &SourceContext,
        scope: &Scope,
        mut table: Table,
    ) -> Result<(Outcome, Vec<String>), OperatorError> {
        self.estimated_rows = table.estimated_rows.take();
        let parts = std::mem::take(&mut table.parts);
        (table.left_out).retain(|name, _| scope.excludes(&self.name, name));
        (table.left_out_ids).retain(|name, _| scope.excludes(&self.name, name));
        // The schema does not show that two columns have traded their names.
        let old = self.catalog.iter().filter(|it| it.table.id == table.id);
        for before in old.flat_map(|it| &it.table.columns).filter(|it| it.id != 0) {
            let now = table
                .columns
                .iter()
                .find(|it| it.id == before.id && it.name != before.name);
            if let Some(now) = now.filter(|_| table.column(&before.name).is_some()) {
                self.position
                    .renamed
                    .insert(format!("{} to {}", before.name, now.name), None);
            }
        }
        let known = self.catalog.as_ref();
        if let Some(moved) = known.and_then(|it| moved_column(&it.table, &table)) {
            self.position.renamed.insert(moved, None);
        }
        table.renamed.clone_from(&self.position.renamed);
        let excluded = table.left_out.clone();
        let excluded_ids = table.left_out_ids.clone();
        let mut gaps = std::mem::take(&mut table.gaps);
        let revision = (table.storage, std::mem::take(&mut table.revision));
        gaps.extend(self.truncation(context).await);
        let is_new = self.position.shape == 0;
        let table_id = table.id;
        let is_of_0_1 = !is_new && self.position.key_shape == 0;
        let is_stale = self.adopt::<D>(context, scope, table).await?;
        let position = &mut self.position;
        // Format 1 has stored nothing that these could be compared with.
        if is_of_0_1 && position.revision == (0, 0) && position.outline == Outline::default() {
            position.revision = revision;
            position.outline.update(&parts);
        }
        position.excluded = excluded;
        position.excluded_ids = excluded_ids;
        let mut doubts = position.outline.update(&parts);
        if is_of_0_1 && !is_stale {
            position.complete_0_1(table_id, context.policy == ErrorPolicy::Fail);
        }
        let is_replaced = std::mem::replace(&mut position.table_id, table_id) != table_id;
        let loses_changes = |it: &String| matches!(Doubt::of(it), Doubt::Partition | Doubt::Rows);
        if !is_new && (is_replaced || doubts.iter().any(loses_changes)) {
            position.coverage = Coverage::Unknown;
        }
        let before = std::mem::replace(&mut position.revision, revision);
        if before.0 != revision.0 && before.1 != revision.1 {
            doubts.push(REWRITTEN.to_owned());
        }
        gaps.extend(position.has_updates.then(|| format!(
            "table {} has no key, so its updates and deletes are further events in its topic, and readers that take each event for a row get wrong results: filter by the operation",
            self.name
        )));
        (position.accepted).retain(|it| it == ARCHIVE || gaps.contains(it));
        position.gaps = gaps;
        position.hold.take_if(|hold| !matches!(hold, Hold::Row(_)));
        doubts.retain(|it| !is_new && (!is_stale || Doubt::of(it) == Doubt::Partition));
        let outcome = match (is_stale && !is_new, is_replaced) {
            (true, true) => Outcome::Replaced,
            (true, false) => Outcome::Stale,
            (false, _) => Outcome::Kept,
        };
        Ok((outcome, doubts))
    }

    /// Returns the warning for a topic that has lost its first records. It lasts as long as the topic.
    async fn truncation(&self, context: &SourceContext) -> Option<String> {
        let Self { name, topic, .. } = self;
        let warning = format!(
            "retention or a client has deleted the first records of topic {topic}, so queries and new readers can lack rows of table {name}. To copy it to a topic that keeps them, pause the connector, delete the topic and resume"
        );
        let is_known = self.position.gaps.contains(&warning);
        (is_known || context.handle.is_truncated(topic).await).then_some(warning)
    }

    /// Returns whether the catalog describes the table's columns and key as the log does.
    pub fn has_columns_of(&self, logged: &Table) -> bool {
        let key =
            |table: &Table| BTreeSet::from_iter(table.key_columns().map(|it| it.name.clone()));
        let is_in_place = |(name, place): (&String, &usize)| {
            let before = logged.columns.iter().take_while(|it| it.name != *name);
            logged.column(name).is_some() && before.filter(|it| !it.is_left_out).count() == *place
        };
        if !self.position.excluded.iter().all(is_in_place) {
            return false;
        }
        self.catalog.as_ref().is_some_and(|catalog| {
            let has_key = key(&catalog.table) == key(logged);
            let logged = logged.columns.iter().filter(|column| !column.is_left_out);
            let columns = catalog.table.columns.iter();
            let columns = columns.map(|it| (&it.name, &it.kind, &it.native));
            has_key && columns.eq(logged.map(|it| (&it.name, &it.kind, &it.native)))
        })
    }

    /// Takes over the log's description for the changes that follow.
    pub fn describe_log(&mut self, logged: Arc<Table>) {
        let mut layout = Layout::new(logged.clone(), self.format, self.position.is_keyless);
        if let Some(catalog) = &self.catalog {
            let written = logged.columns.iter().filter(|column| !column.is_left_out);
            let names = written.map(|column| &column.name);
            let unknown = names.filter(|name| catalog.table.column(name).is_none());
            self.position.unregistered.extend(unknown.cloned());
            // An unknown column can be an excluded one under the name that it had at that time.
            if (self.position.excluded.keys()).any(|name| logged.column(name).is_none()) {
                layout.keep_only(&catalog.table);
            }
        }
        self.logged = Some(layout);
    }

    /// Remembers the keys of the batch's records from `start` on, during the first snapshot.
    pub fn note_written(&mut self, start: usize) {
        let Some(written) = &mut self.written else {
            return;
        };
        let keys = (start..self.records.len()).filter_map(|at| self.records.keys.get(at));
        written.extend(keys.map(Box::from));
        if written.len() > WRITTEN_KEYS_MAX || self.position.stage == Stage::Done {
            self.written = None;
        }
    }

    /// Returns whether the table's snapshot is incomplete and can go on.
    pub fn is_copying(&self) -> bool {
        self.catalog.is_some() && self.position.is_copying()
    }

    /// Returns the time from which the table needs a chunk, if it needs one.
    pub fn chunk_due(&self) -> Option<Duration> {
        match self.position.hold {
            Some(Hold::Row(_)) if self.catalog.is_some() => Some(self.probe_at),
            _ => self.is_copying().then_some(Duration::ZERO),
        }
    }

    /// Returns the position to store. Without [`Self::unchanged`], a sweep would delete the rows of
    /// these keys, so another session must begin the snapshot again.
    pub fn stored(&self, handle: &SourceHandle) -> TablePosition {
        let mut position = self.position.clone();
        if self.unchanged.is_some() {
            position.stage = Stage::Start;
            position.copied = 0;
        }
        if !handle.has_tables() {
            position.renamed.clear();
        }
        if !handle.has_safe_defaults() {
            position.excluded.clear();
            position.excluded_ids.clear();
        }
        position
    }

    pub fn progress(&self) -> TableProgress {
        TableProgress {
            estimated_rows: self.estimated_rows,
            ..(self.position).progress(self.name.to_string(), self.topic.clone())
        }
    }

    /// Takes over the columns. Returns whether rows may have changed without events.
    async fn adopt<D: Database>(
        &mut self,
        context: &SourceContext,
        scope: &Scope,
        table: Table,
    ) -> Result<bool, OperatorError> {
        let old = self.catalog.as_ref().map(|layout| &*layout.table);
        if old == Some(&table) {
            return Ok(false);
        }
        let registered = context.schemas.latest(&value_subject(&self.topic));
        let registered = registered.as_ref().map(|schema| schema.text.as_str());
        let schemas = Schemas::new(&table, self.format, D::NAME, registered);
        schemas.register(context, &self.topic, scope).await?;
        let excluded = Vec::from_iter(scope.excluded(&self.name));
        let listed = if D::LOGS_DDL { &excluded[..] } else { &[] };
        let mut shape = self.shape(&table, &format!(" {listed:?}"), D::LOGS_DDL);
        let of_format_1 = (excluded.is_empty()).then(|| self.shape(&table, "", D::LOGS_DDL));
        // The statement that drops a column starts no snapshot, so a new session must notice it.
        if D::LOGS_DDL && !table.key.is_empty() {
            shape = schemas
                .dropped()
                .into_iter()
                .fold(shape, |all, name| all ^ hash(name));
        }
        let is_stale = match old {
            Some(old) => {
                schemas.reuses_name() || rows_may_differ(old, &table, &self.position.unregistered)
            }
            None => self.position.shape != shape && Some(self.position.shape) != of_format_1,
        };
        let key = Vec::from_iter(table.key_columns().map(|it| (&it.name, &it.native)));
        let key_shape = hash(&format!("{} {key:?}", self.format.name()));
        let is_known = self.position.key_shape != 0 || is_stale;
        self.position.is_rekeyed |=
            self.position.shape != 0 && is_known && self.position.key_shape != key_shape;
        self.position.key_shape = key_shape;
        self.position.shape = shape;
        self.position.is_limited = table.is_limited;
        self.position
            .unregistered
            .retain(|name| table.column(name).is_none());
        self.probe_after = None;
        let is_keyless = self.position.is_keyless;
        self.catalog = Some(Layout::new(Arc::new(table), self.format, is_keyless));
        Ok(is_stale)
    }

    /// Hashes all that determines the records of a table.
    fn shape(&self, table: &Table, excluded: &str, logs_ddl: bool) -> u64 {
        let mut text = format!(
            "{} {} {} {:?}{excluded}",
            self.topic,
            self.format.name(),
            table.id,
            if logs_ddl { &[][..] } else { &table.key },
        );
        for column in table.columns.iter().filter(|_| !logs_ddl) {
            text += &format!("\n{} {} {}", column.id, column.name, column.native);
        }
        hash(&text)
    }
}

/// Columns without ids, as in MySQL, show a trade of their names only by their order.
fn moved_column(old: &Table, new: &Table) -> Option<String> {
    let [before, now] = [[old, new], [new, old]].map(|[own, other]| {
        let columns = own.columns.iter();
        columns.filter(move |it| it.id == 0 && other.column(&it.name).is_some())
    });
    let (before, now) = before.zip(now).find(|(a, b)| a.name != b.name)?;
    // The number tells a second trade of the same names from the first.
    let number = old.renamed.len() + 1;
    Some(format!("{} to {}, change {number}", before.name, now.name))
}

/// Returns the part of a position that outlasts its topic. After a reset, the schema has it.
fn inherited(stored: Option<TablePosition>, schema: &str) -> TablePosition {
    let mut position = TablePosition::default();
    if let Some(stored) = stored {
        position.is_limited = stored.is_limited;
        position.excluded = stored.excluded;
        position.excluded_ids = stored.excluded_ids;
        position.renamed = stored.renamed;
    } else {
        (position.excluded, position.excluded_ids) = left_out(schema).unwrap_or_default();
        position.renamed = renamed(schema).unwrap_or_default();
    }
    position
}

/// Adapts a position to the settings of a new session.
fn resume(position: &mut TablePosition, wants_snapshot: bool, policy: ErrorPolicy) {
    // In release 0.4, an accepted drop of a partition has left only this trace.
    if position.stage == Stage::Done
        && position.coverage == Coverage::Unknown
        && position.outline.has_partitions()
        && position.doubts.is_empty()
        && !position.is_archive()
    {
        position.accepted.push(ARCHIVE.to_owned());
    }
    if position.is_partial && wants_snapshot {
        position.restart();
    }
    let skips_rows = policy != ErrorPolicy::Fail;
    (position.hold).take_if(|hold| skips_rows && matches!(hold, Hold::Row(_)));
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
    // The copies of a table would keep a dropped column in each row that does not change.
    let has_dropped =
        !new.key.is_empty() && old.columns.iter().any(|it| new.column(&it.name).is_none());
    has_dropped || old.id != new.id || !old_key.eq(new_key) || new.columns.iter().any(differs)
}
