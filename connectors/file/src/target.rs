//! The target of a source of files: its topic, with the columns of all files so far.
//!
//! The readers of files add and widen columns. [`Registering`] registers them before their records
//! are written. Columns that it may not register stay in the position, for the next reader.

use crate::cell;
use crate::habit::Habit;
use crate::settings::RowSettings;
use arrow::datatypes::{DataType, Field, Schema};
use async_trait::async_trait;
use millstream_connect::{
    ErrorPolicy, OperatorError, SchemaRegistry, SetupContext, SourceBatch, SourceContext,
    SourceHandle, SourceReader,
};
use millstream_schema::{
    ColumnType, Decoder, Inference, Registered, SchemaLookup, SchemaType, TableSchema, Validator,
    growing_json_schema, value_subject,
};
use millstream_types::ErrorKind;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Member of a position with the columns that are not registered. Release 0.1.0 did not write it.
const STORED: &str = "columns";
/// Member of a position with the names of the columns that have a [long](cell::is_long) number.
const LONG: &str = "long";
/// Keyword with the same names in the schema, where the other sources of the topic see them.
const LONG_KEYWORD: &str = "millstream.long";
/// Member of the position of a source that is not [literal](Target::is_literal).
const SHEETS: &str = "sheets";
/// Member of a position with the [`Habit`] of each column that has one.
const HABITS: &str = "habits";
/// Member that `connector accept` adds to a position. The next position no longer has it.
const ACCEPTED: &str = "accepted";

/// Gives the reason why a JSON value is invalid.
pub(crate) type JsonCheck<'a> = Box<dyn FnMut(&[u8]) -> Result<(), String> + 'a>;

/// The part of a source that all its files share.
#[derive(Default)]
pub struct Target {
    /// Handling of invalid rows.
    pub policy: ErrorPolicy,
    /// Set for a source that has begun as in 0.4: its first row is the header, and spaces and other
    /// spellings are text. Other rules would give its files other columns.
    pub(crate) is_literal: bool,
    /// Set for a source that 0.1.0 has started. Until a reset, its records keep their form: each
    /// value has a type of its own, and no schema is registered.
    pub is_untyped: bool,
    /// Set in a preview if the topic exists.
    pub(crate) has_topic: bool,
    pub(crate) connector: String,
    /// Set while the user's `accept` lets changed files be read again.
    pub(crate) is_accepted: AtomicBool,
    /// The steps that give a registered column another type.
    pub(crate) remedy: String,
    pub(crate) table: Mutex<Table>,
    /// `None` behind a function, whose results the topic's schema describes.
    pub(crate) subject: Option<(String, Arc<dyn SchemaRegistry>)>,
}

#[derive(Default)]
pub(crate) struct Table {
    pub columns: Vec<Column>,
    places: HashMap<String, usize>,
    /// Id of the topic's schema.
    pub schema: Option<i32>,
    /// Set if the columns must not be registered.
    pub is_private: bool,
    /// Set once a file has columns.
    pub is_used: bool,
    /// Set while a row is tried before any row with the new types is written.
    pub is_sampling: bool,
    is_changed: bool,
    /// Number of names in the schema's [`LONG_KEYWORD`].
    long_count: usize,
}

pub(crate) struct Column {
    pub field: Field,
    /// `None` until the column has a value.
    pub kind: Option<ColumnType>,
    /// Set if the type is from a schema that no source of files has registered.
    pub is_foreign: bool,
    /// Set if a user has chosen the type.
    pub is_declared: bool,
    /// Set if a record may have a [long](cell::is_long) number.
    pub has_long: bool,
    pub habit: Habit,
}

/// A source that registers the columns of its target.
struct Registering {
    inner: Box<dyn SourceReader>,
    target: Arc<Target>,
    handle: SourceHandle,
}

impl Target {
    /// Creates the reader of a source with its target.
    pub fn reader(
        context: SourceContext,
        new: impl FnOnce(SourceContext, Arc<Self>) -> Box<dyn SourceReader>,
    ) -> Box<dyn SourceReader> {
        let stored = context.position.as_ref().map(|all| &all[STORED]);
        let topic = context.topics.concat();
        let subject = value_subject(&topic);
        let mut target = Self {
            policy: context.policy,
            connector: context.connector.clone(),
            is_accepted: (context.position.iter().any(|it| it[ACCEPTED] == true)).into(),
            remedy: format!(
                "pause the connector, delete the topic {topic} and the schema {subject}, and reset and resume the connector"
            ),
            ..Self::default()
        };
        if stored.is_some_and(Value::is_null) {
            target.is_untyped = true;
            target.is_literal = true;
            return new(context, Arc::new(target));
        }
        let table = target.table.get_mut();
        for (name, kind) in stored.and_then(Value::as_object).into_iter().flatten() {
            if let Some(kind) = kind.as_str().and_then(ColumnType::parse) {
                table.set(kind.field(name));
            }
        }
        table.is_private = context.is_transformed;
        let subject = (!context.is_transformed).then_some(subject);
        if let Some(latest) = subject.as_ref().and_then(|it| context.schemas.latest(it)) {
            table.adopt(&latest, context.schemas.as_ref());
        }
        let long = context.position.as_ref().and_then(|it| it[LONG].as_array());
        table.mark_long(long.map_or(&[], Vec::as_slice));
        if let Some(position) = &context.position {
            for column in &mut table.columns {
                let habit = &position[HABITS][column.field.name()];
                column.habit = Habit::deserialize(habit).unwrap_or_default();
            }
        }
        let has_begun = |it: &Value| it[SHEETS] != true && !table.columns.is_empty();
        target.is_literal =
            !context.handle.has_whole_values() || context.position.iter().any(has_begun);
        target.subject = subject.map(|name| (name, context.schemas.clone()));
        let target = Arc::new(target);
        Box::new(Registering {
            handle: context.handle.clone(),
            inner: new(context, target.clone()),
            target,
        })
    }

    /// Creates a target that registers nothing, for a preview.
    #[must_use]
    pub fn of_probe(context: &SetupContext) -> Arc<Self> {
        let mut target = Self {
            policy: context.policy,
            has_topic: context.has_topics,
            remedy: "delete the topic and its schema".to_owned(),
            ..Self::default()
        };
        let subject = value_subject(&context.topics.concat());
        let latest = context.schemas.latest(&subject);
        let table = target.table.get_mut();
        match latest.filter(|_| !context.is_transformed) {
            Some(latest) => table.adopt(&latest, context.schemas.as_ref()),
            None => table.is_private = true,
        }
        Arc::new(target)
    }

    /// Changes a position so that its next reader reads the files again that have changed.
    pub fn accept(position: &mut Value) {
        position[ACCEPTED] = true.into();
    }

    /// Ends the effect of [`Self::accept`], so that it does not cover later changes.
    pub fn end_acceptance(&self) {
        self.is_accepted.store(false, Ordering::Relaxed);
    }

    /// Checks that the file `name`, whose rows have changed, may be read again from its start.
    ///
    /// # Errors
    /// The rows have no key, and the user has not accepted that they count twice.
    pub fn check_repeat(&self, settings: &RowSettings, name: &str) -> Result<(), OperatorError> {
        if settings.key.is_some() || self.is_accepted.load(Ordering::Relaxed) {
            return Ok(());
        }
        let message = format!(
            "{name} has changed in rows that were read, so these would count twice. To add all its rows to the earlier ones, run `millstream connector accept {}`. For corrections that update their rows, load the files into a new topic with the setting `key`",
            self.connector
        );
        Err(OperatorError::new(ErrorKind::Invalid, message))
    }

    pub(crate) fn column_names(&self) -> Vec<String> {
        let table = self.table.lock();
        Vec::from_iter(table.columns.iter().map(|it| it.field.name().clone()))
    }

    /// Returns the check of JSON lines against the topic's latest JSON Schema.
    pub(crate) fn json_check(&self) -> Option<JsonCheck<'_>> {
        let (subject, schemas) = self.subject.as_ref()?;
        let latest = schemas.latest(subject);
        let latest = latest.filter(|it| it.schema_type == SchemaType::Json)?;
        let table = TableSchema::of(&latest, schemas.as_ref()).ok()?;
        // Readers would ignore a field that the other files lack.
        let closed = table.of_files().and_then(|_| {
            Validator::new(&millstream_schema::Schema::of(&latest, schemas.as_ref()).ok()?).ok()
        });
        let all = Vec::from_iter(0..table.fields().len());
        let mut decoder = Decoder::new(Arc::new(table), &all, schemas.clone());
        Some(Box::new(move |json: &[u8]| {
            let invalid = || Some(closed.as_ref()?.check(json).err()?.to_string());
            let Some(why) = decoder.check(json).err().or_else(invalid) else {
                return Ok(());
            };
            // The advice to infer again does not apply to a record that is not in the topic.
            let why = why.split("; `millstream").next().unwrap_or_default();
            Err(format!(
                "{why} (to accept it, register a wider schema for {subject}, or delete that schema and infer it later)"
            ))
        }))
    }
}

impl Column {
    /// Takes note of a value that is written.
    pub fn note(&mut self, value: &[u8]) {
        self.has_long = self.has_long || self.kind.iter().any(|it| cell::is_long(it, value));
    }
}

impl Table {
    /// Returns the index of a column, which is added if it is new.
    pub fn place(&mut self, name: &str) -> usize {
        *self.places.entry(name.to_owned()).or_insert_with(|| {
            self.is_changed = true;
            self.columns.push(Column {
                field: Field::new(name, DataType::Null, true),
                kind: None,
                is_foreign: false,
                is_declared: false,
                has_long: false,
                habit: Habit::default(),
            });
            self.columns.len() - 1
        })
    }

    pub fn set(&mut self, field: Field) -> &mut Column {
        let place = self.place(field.name());
        let column = &mut self.columns[place];
        self.is_changed |= column.field != field;
        column.kind = (!field.data_type().is_null()).then(|| ColumnType::of(&field));
        column.field = field;
        column
    }

    fn adopt(&mut self, latest: &Registered, schemas: &dyn SchemaLookup) {
        let root: Value = serde_json::from_str(&latest.text).unwrap_or_default();
        let is_own = root["title"] == TableSchema::FILES_TITLE;
        let is_promised = !is_own && Inference::extending(latest).is_none();
        let table = TableSchema::of(latest, schemas);
        for field in table.iter().flat_map(TableSchema::fields) {
            self.place(&field.name);
            let property = &root["properties"][&field.name];
            if property["type"] != "null" && property.get("millstream.undecided").is_none() {
                let column = self.set(Arc::unwrap_or_clone(field.arrow()));
                column.is_foreign = !is_own;
                column.is_declared = is_promised;
            }
        }
        let long = root[LONG_KEYWORD].as_array().map_or(&[][..], Vec::as_slice);
        self.mark_long(long);
        self.long_count = long.len();
        self.schema = Some(latest.id);
        self.is_private = !is_own;
        self.is_changed = false;
    }

    /// Returns the schema to register, if the columns have changed.
    fn take_change(&mut self) -> Option<String> {
        let long = self.long_names();
        self.is_changed |= std::mem::replace(&mut self.long_count, long.len()) < long.len();
        (std::mem::take(&mut self.is_changed) && !self.is_private).then(|| {
            let fields = Vec::from_iter(self.columns.iter().map(|it| it.field.clone()));
            let mut text = growing_json_schema(TableSchema::FILES_TITLE, &Schema::new(fields));
            if !long.is_empty() {
                text.insert_str(1, &format!("\"{LONG_KEYWORD}\":{},", Value::from(long)));
            }
            text
        })
    }

    fn mark_long(&mut self, names: &[Value]) {
        for column in &mut self.columns {
            column.has_long |= names.iter().any(|it| it == column.field.name());
        }
    }

    fn long_names(&self) -> Vec<String> {
        let long = self.columns.iter().filter(|it| it.has_long);
        long.map(|it| it.field.name().clone()).collect()
    }

    fn stored(&self) -> Map<String, Value> {
        let entry = |column: &Column| {
            let is_own = self.is_private && !column.is_foreign && !column.is_declared;
            let kind = column
                .kind
                .as_ref()
                .filter(|kind| is_own && **kind != ColumnType::Json)?;
            Some((column.field.name().clone(), kind.to_string().into()))
        };
        self.columns.iter().filter_map(entry).collect()
    }
}

#[async_trait]
impl SourceReader for Registering {
    async fn poll(&mut self) -> Result<SourceBatch, OperatorError> {
        let mut batch = self.inner.poll().await?;
        let table = &self.target.table;
        let has_rows =
            table.lock().is_used && batch.outputs.iter().any(|it| !it.records.is_empty());
        if let Some((subject, schemas)) = self.target.subject.as_ref().filter(|_| has_rows) {
            let latest = || schemas.latest(subject).map(|latest| latest.id);
            let known = table.lock().schema;
            let check = || {
                let message = format!(
                    "the schema {subject} has changed: the connector continues with its types"
                );
                let changed = OperatorError::new(ErrorKind::Unavailable, message);
                (latest() == known).then_some(()).ok_or(changed)
            };
            check()?;
            let change = table.lock().take_change();
            if let Some(text) = change {
                if known.is_none() && self.handle.read(0).await?.next().await?.is_some() {
                    table.lock().is_private = true;
                } else {
                    let registered = schemas.register(subject, SchemaType::Json, &text).await;
                    // Another source of the topic may have been faster.
                    let id = registered.or_else(|error| check().and(Err(error)))?;
                    table.lock().schema = Some(id);
                }
            }
        }
        if let Some(position) = &mut batch.position {
            let table = table.lock();
            position[STORED] = table.stored().into();
            position[LONG] = table.long_names().into();
            if !self.target.is_literal {
                position[SHEETS] = true.into();
                let columns = table.columns.iter();
                for column in columns.filter(|it| it.habit != Habit::default()) {
                    position[HABITS][column.field.name()] = json!(column.habit);
                }
            }
        }
        Ok(batch)
    }

    fn has_end(&self) -> bool {
        true
    }
}
