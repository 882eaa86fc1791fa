//! The reader's tables: follows the catalog, and decides which changes reach the topics.
//!
//! A table that cannot go on is held back alone. Its changes are left out, so that the others and
//! the position advance, and a new snapshot replaces them. A table that cannot be copied again
//! would lose these changes, so its rows and schemas stop the source instead.

use super::Session;
use crate::names::{needs_suffix, suffixed_topic};
use crate::source::capture::{Capture, Opening, Outcome};
use crate::source::doubt::HIDDEN_KEYS;
use crate::source::position::{Coverage, Hold, Stage, TablePosition};
use crate::source::renames::{Former, Identity, RENAMED};
use crate::source::schemas::{Schemas, former_table};
use crate::source::table::topic_name;
use crate::source::{Database, Refused, Table, TableName, check_table_count};
use millstream_connect::{ErrorPolicy, OperatorError, Phase, SourceProgress};
use millstream_schema::value_subject;
use millstream_types::ErrorKind;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// Number of entries in [`Table::renamed`]. The accepted ones give way to new ones.
const RENAMED_FIELDS_MAX: usize = 100;

type Found = Result<Table, Refused>;

impl<D: Database> Session<D> {
    /// Opens the captures of a new session, with their stored positions.
    pub(super) async fn open_tables(
        &mut self,
        mut positions: BTreeMap<String, TablePosition>,
        is_first: bool,
    ) -> Result<(), OperatorError> {
        let tables = self.database.tables().await?;
        let by_name: HashMap<_, _> = tables.iter().map(|found| (name_of(found), found)).collect();
        let find = |name: &TableName| by_name.get(name).copied();
        let excluded = self.scope.excluded_columns.iter().filter(|_| is_first);
        let required = (self.scope.names.iter()).chain(excluded.filter_map(|it| it.0.as_ref()));
        for name in required.filter(|name| !positions.contains_key(&name.to_string())) {
            match find(name) {
                None => return Err(missing_table(name, &self.database.origin())),
                Some(Err(refused)) if is_first && self.scope.names.contains(name) => {
                    let reason = refused.reason.clone();
                    return Err(OperatorError::new(ErrorKind::Invalid, reason));
                }
                Some(_) => {}
            }
        }
        let stored = positions.keys().filter_map(|it| TableName::parse(it, ""));
        let mut names = Vec::from_iter(stored.chain(tables.iter().map(|it| name_of(it).clone())));
        names.sort();
        names.dedup();
        for name in self.scope.among(names) {
            let topic = self.topic_of(&name, &positions);
            let stored = positions.remove(&name.to_string());
            let table = find(&name).and_then(|found| found.as_ref().ok());
            // The log lacks the first changes of a table that a wildcard finds later.
            let is_known = stored.is_some() || is_first || self.scope.names.contains(&name);
            if is_known && (stored.is_some() || table.is_some()) {
                let opening = Opening {
                    stored,
                    topic,
                    wants_snapshot: self.settings.snapshot,
                    ..self.opening(&name, table)
                };
                match self.add(opening).await {
                    // `describe` tries again, and shows the error as a warning.
                    Err(error)
                        if !error.kind.is_retriable() && !self.scope.names.contains(&name) => {}
                    added => _ = added?,
                }
            }
        }
        self.describe(tables).await
    }

    pub(super) async fn check_catalog(&mut self) -> Result<(), OperatorError> {
        let tables = self.database.tables().await?;
        self.describe(tables).await
    }

    /// Returns the index of the capture for a change, which then knows the log's description.
    pub(super) async fn capture_of(
        &mut self,
        table: &Arc<Table>,
    ) -> Result<Option<usize>, OperatorError> {
        // The next check finds a new table, and its snapshot includes this change.
        let Some(index) = self.by_name.get(&table.name).copied() else {
            return Ok(None);
        };
        let logged = self.captures[index].logged.as_ref();
        if !logged.is_some_and(|logged| Arc::ptr_eq(&logged.table, table)) {
            if !self.captures[index].has_columns_of(table) {
                self.check_catalog().await?;
            }
            let capture = &mut self.captures[index];
            let unregistered = capture.position.unregistered.len();
            capture.describe_log(table.clone());
            // A column was added and dropped while the source was behind, and records get it.
            let position = &capture.position;
            if position.unregistered.len() > unregistered
                && position.stage == Stage::Done
                && position.can_copy()
            {
                self.reshape(index, "its columns have changed");
            }
        }
        Ok(Some(index))
    }

    /// Returns whether the last change of the log gets a record.
    pub(super) fn takes_change(&mut self, index: usize) -> bool {
        let capture = &self.captures[index];
        let position = &capture.position;
        // A missing table gets its last changes, unless only its catalog entry tells what to hide.
        // Without a key, the snapshot that ends the hold of a row needs the changes after it.
        let is_held = |hold: &Hold| match hold {
            Hold::Missing => position.is_limited,
            Hold::Definition(_) => true,
            Hold::Row(_) => !position.is_keyless,
        };
        if position.hold.as_ref().is_some_and(is_held) {
            return false;
        }
        if !capture.logged.as_ref().is_some_and(|it| it.has_key()) {
            self.invalidate(index, "rows were changed while it had no usable key");
            return false;
        }
        !position.is_keyless || position.stage == Stage::Done || self.follows_chunk(index)
    }

    /// Copies a table again whose rows have changed without events, or warns if it must not.
    pub(super) fn invalidate(&mut self, index: usize, reason: &str) {
        let capture = &mut self.captures[index];
        if !capture.position.can_copy() {
            return capture.position.doubt(reason);
        }
        if capture.position.stage == Stage::Done && capture.position.hold.is_none() {
            self.batch.notice = Some(format!(
                "table {} is copied again, because {reason}. Readers of events skip the rows that it only repeats, unless they have repeats = \"process\"",
                capture.name
            ));
        }
        self.restart_snapshot(index);
    }

    /// Like [`Self::invalidate`], after a change of columns or types, which loses no change of a row.
    pub(super) fn reshape(&mut self, index: usize, reason: &str) {
        let was_complete = self.captures[index].position.coverage == Coverage::Complete;
        self.invalidate(index, reason);
        let position = &mut self.captures[index].position;
        position.is_reshaped = true;
        if was_complete {
            position.coverage = Coverage::Complete;
        }
    }

    /// Returns whether a row without a record holds its table back, instead of going to the error
    /// policy.
    pub(super) fn holds_rows(&self, index: usize) -> bool {
        self.context.policy == ErrorPolicy::Fail && self.captures[index].position.can_copy()
    }

    pub(super) fn hold_row(&mut self, index: usize, reason: String) {
        let reason = format!(
            "{reason}; correct the row, or set the connector's error policy to skip or dead-letter"
        );
        self.hold(index, Hold::Row(reason));
    }

    pub(super) fn progress(&self) -> SourceProgress {
        let connector = &self.context.connector;
        let captures = self.captures.iter();
        let lasting = captures.flat_map(|it| it.position.warnings(connector, &it.name));
        let refusals = self.refusals.iter().map(|Refused { name, reason }| format!(
            "table {name} is not captured: {reason}. It is copied once that is corrected; `exclude_tables` takes it out of a *"
        ));
        let mut warnings = Vec::from_iter(lasting.chain(refusals));
        let differences = warnings.len();
        let difference = (self.captures.iter())
            .filter(|it| it.position.hold != Some(Hold::Missing))
            .find_map(|it| it.position.difference(connector, &it.name));
        let blocking_warning = warnings
            .iter()
            .position(|it| Some(it) == difference.as_ref() || it.starts_with(HIDDEN_KEYS));
        warnings.extend_from_slice(&self.status.warnings);
        SourceProgress {
            origin: Some(self.database.origin()),
            phase: if self.captures.iter().any(Capture::is_copying) {
                Phase::Snapshot
            } else {
                Phase::Streaming
            },
            tables: self.captures.iter().map(Capture::progress).collect(),
            behind_ms: self.behind_ms,
            retained_bytes: self.status.retained_bytes,
            retains_too_much: self.status.retains_too_much,
            warnings,
            differences,
            blocking_warning,
        }
    }

    async fn describe(&mut self, tables: Vec<Found>) -> Result<(), OperatorError> {
        self.refusals.clear();
        let mut present = HashMap::new();
        for found in tables {
            let name = name_of(&found).clone();
            let index = match (self.by_name.get(&name).copied(), &found) {
                (Some(index), _) => Ok(index),
                (None, Err(refused)) => Err(refused.reason.clone()),
                (None, Ok(table)) => match self.add(self.opening(&name, Some(table))).await {
                    Err(error) if error.kind.is_retriable() => return Err(error),
                    added => added.map_err(|error| error.message),
                },
            };
            match index {
                Ok(index) => drop(present.insert(index, found)),
                Err(reason) => self.refusals.push(Refused { name, reason }),
            }
        }
        let missing = self.former_tables(&present);
        for index in 0..self.captures.len() {
            match present.remove(&index) {
                Some(Ok(table)) => self.describe_table(index, table, &missing).await?,
                Some(Err(refused)) => self.hold(index, Hold::Definition(refused.reason)),
                None => self.hold(index, Hold::Missing),
            }
        }
        Ok(())
    }

    /// Returns the tables that a new one can be under another name. After a reset, or a change of
    /// `tables`, only the schemas of their topics know them.
    fn former_tables(&self, present: &HashMap<usize, Found>) -> Vec<Former> {
        let is_new = |index: &usize| self.captures[*index].position.shape == 0;
        if self.scope.excluded_columns.is_empty() || !present.keys().any(is_new) {
            return Vec::new();
        }
        let captures = self.captures.iter().enumerate();
        let missing = captures.filter(|(index, _)| !present.contains_key(index));
        let prefix = self.settings.prefix.as_ref();
        let prefix = topic_name(prefix.unwrap_or(&self.context.connector)) + ".";
        let topics = self.context.handle.topic_names().into_iter();
        let schemas = (topics.filter(|topic| topic.starts_with(&prefix)))
            .filter_map(|topic| self.context.schemas.latest(&value_subject(&topic)));
        let forgotten = (schemas.filter_map(|schema| former_table(&schema.text)))
            .filter(|former| !self.by_name.contains_key(&former.name));
        missing
            .map(|(_, it)| it.former())
            .chain(forgotten)
            .collect()
    }

    /// Holds a table back whose field `new` may be the excluded field `old`. Without `old`, `new`
    /// describes a rename of other fields, and only enters the schema, at which functions stop.
    pub(super) async fn hold_renamed(
        &mut self,
        name: &TableName,
        old: Option<String>,
        new: String,
    ) -> Result<(), OperatorError> {
        let Some(index) = self.by_name.get(name).copied() else {
            return Ok(());
        };
        let capture = &mut self.captures[index];
        let renamed = &mut capture.position.renamed;
        let is_noted = old.is_none();
        if renamed.contains_key(&new) || is_noted && renamed.len() >= RENAMED_FIELDS_MAX {
            return Ok(());
        }
        if renamed.len() >= RENAMED_FIELDS_MAX {
            renamed.retain(|_, old| old.is_some());
        }
        if renamed.len() < RENAMED_FIELDS_MAX {
            renamed.insert(new, old);
        }
        let reason = capture.renamed_field(&self.context.connector, &self.scope);
        if reason.is_none() && !is_noted {
            return Ok(());
        }
        // The schema outlasts a reset.
        if let Some(catalog) = &capture.catalog {
            let table = Table {
                renamed: capture.position.renamed.clone(),
                ..Table::clone(&catalog.table)
            };
            let registered = self.context.schemas.latest(&value_subject(&capture.topic));
            let registered = registered.as_ref().map(|schema| schema.text.as_str());
            let schemas = Schemas::new(&table, capture.format, D::NAME, registered);
            (schemas.register(&self.context, &capture.topic, &self.scope)).await?;
        }
        if let Some(reason) = reason {
            self.hold(index, Hold::Definition(reason));
        }
        Ok(())
    }

    async fn describe_table(
        &mut self,
        index: usize,
        table: Table,
        missing: &[Former],
    ) -> Result<(), OperatorError> {
        let capture = &self.captures[index];
        let connector = &self.context.connector;
        let mut reason = (capture.renamed_field(connector, &self.scope))
            .or_else(|| capture.renamed_column(&self.context, &self.scope, &table));
        let TablePosition {
            shape, accepted, ..
        } = &capture.position;
        if reason.is_none() && *shape == 0 && !accepted.iter().any(|it| it == RENAMED) {
            // A reset makes all tables new. Without an id, one that has a schema counts as known.
            let subject = value_subject(&capture.topic);
            let is_known = self.context.schemas.latest(&subject).is_some();
            let is_guess = |it: &Former| matches!(it.identity, Identity::Columns(_));
            let mut missing = missing.iter().filter(|it| !(is_known && is_guess(it)));
            reason = missing.find_map(|it| it.renamed_table(connector, &self.scope, &table));
        }
        if let Some(reason) = reason {
            self.hold(index, Hold::Definition(reason));
            return Ok(());
        }
        let topic_id = self.context.handle.topic_id(&capture.topic);
        // A deleted topic stays deleted while nothing needs it.
        let is_needed = topic_id.is_some() || capture.position.hold.is_some();
        if is_needed && topic_id.as_ref() != Some(&capture.position.topic_id) {
            let opening = Opening {
                wants_snapshot: !capture.position.is_partial,
                ..self.opening(&table.name, Some(&table))
            };
            self.snapshots.discard_chunk(index);
            self.snapshots.batch.must_end = true;
            self.captures[index] = Capture::open(&self.context, opening).await?;
        }
        let capture = &mut self.captures[index];
        if let Some(reason) = capture.key_mismatch(&table) {
            self.hold(index, Hold::Definition(reason));
            return Ok(());
        }
        let described = capture
            .describe::<D>(&self.context, &self.scope, table)
            .await;
        let can_copy = capture.position.can_copy();
        match described {
            Ok((outcome, doubts)) => {
                doubts.iter().for_each(|it| self.doubt(index, it));
                match outcome {
                    Outcome::Kept => {}
                    Outcome::Stale => self.reshape(index, "its columns have changed"),
                    Outcome::Replaced => self.invalidate(index, "its identity has changed"),
                }
            }
            Err(error) if error.kind == ErrorKind::Invalid && can_copy => {
                self.hold(index, Hold::Definition(error.message));
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn hold(&mut self, index: usize, hold: Hold) {
        let capture = &mut self.captures[index];
        if !matches!(hold, Hold::Row(_)) {
            capture.catalog = None;
        }
        let reason = match hold {
            Hold::Missing => "it was dropped or renamed",
            Hold::Definition(_) | Hold::Row(_) => "changes were left out while it was held back",
        };
        capture.position.hold = Some(hold);
        self.invalidate(index, reason);
    }

    pub(super) fn opening(&self, name: &TableName, table: Option<&Table>) -> Opening {
        Opening {
            name: name.clone(),
            topic: self.topic_of(name, &BTreeMap::new()),
            format: self.settings.format,
            stored: None,
            is_keyless: table.map(|table| table.key.is_empty()),
            wants_snapshot: true,
        }
    }

    /// Returns a table's topic. `unopened` has the positions of the tables without a capture.
    fn topic_of(&self, name: &TableName, unopened: &BTreeMap<String, TablePosition>) -> String {
        let prefix = self.settings.prefix.as_ref();
        let prefix = prefix.unwrap_or(&self.context.connector);
        if let Some(capture) = self.by_name.get(name).and_then(|at| self.captures.get(*at)) {
            return capture.topic.clone();
        }
        if let Some(position) = unopened.get(&name.to_string()) {
            return position.topic(name, prefix);
        }
        let stored = (unopened.iter())
            .filter_map(|(text, it)| Some(it.topic(&TableName::parse(text, "")?, prefix)));
        let taken = stored.chain(self.captures.iter().map(|it| it.topic.clone()));
        let plain = name.topic(prefix);
        if needs_suffix(&self.context, name, &plain, taken) {
            suffixed_topic(&plain, name)
        } else {
            plain
        }
    }

    /// Adds a capture, and returns its index.
    async fn add(&mut self, opening: Opening) -> Result<usize, OperatorError> {
        if opening.stored.is_none() {
            check_table_count(self.captures.len() + 1)?;
        }
        if let Some(other) = self.captures.iter().find(|it| it.topic == opening.topic) {
            let message = format!(
                "the tables {} and {} would both write topic {}: finish the upgrade of all nodes, or exclude one",
                other.name, opening.name, other.topic
            );
            return Err(OperatorError::new(ErrorKind::Invalid, message));
        }
        let capture = Capture::open(&self.context, opening).await?;
        let index = self.captures.len();
        self.by_name.insert(capture.name.clone(), index);
        self.captures.push(capture);
        self.snapshots.batch.must_end = true;
        Ok(index)
    }
}

const fn name_of(found: &Found) -> &TableName {
    match found {
        Ok(table) => &table.name,
        Err(refused) => &refused.name,
    }
}

fn missing_table(name: &TableName, origin: &str) -> OperatorError {
    let message = format!(
        "{origin} has no table {name} that this user can see: create it, or correct `tables` and `exclude_columns` (names are case-sensitive)"
    );
    OperatorError::new(ErrorKind::NotFound, message)
}
