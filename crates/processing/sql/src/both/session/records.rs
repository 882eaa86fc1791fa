//! Converts the rows of `INSERT` and `CREATE TABLE ... AS` to records that match the schema of
//! their topic.

use super::command::{CreateTable, Insert};
use super::lengths::{fitted, limited};
use super::table_columns::{has_bytes, marked};
use crate::Error;
use crate::both::topic::primary_key::{key_partitions, with_primary_key};
use arrow::array::{
    Array, ArrayRef, AsArray, BinaryArray, ListArray, ListBuilder, RecordBatch, StringArray,
    StringBuilder, TimestampMicrosecondArray, new_null_array,
};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{DataType, FieldRef, Schema, TimeUnit, TimestampMillisecondType};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use millstream_record::Columns;
use millstream_schema::layout::{
    KEY, Layout, METADATA, OFFSET, PARTITION, Part, TIMESTAMP, TYPED_KEY, VALUE,
};
use millstream_schema::primary_key::{keyword, primary_key};
use millstream_schema::rows::record_bytes;
use millstream_schema::{
    Comparison, Encoder, FREE_NUMERIC, FieldShape, IdHeader, JSON_NULL, JSON_TEXT, JsonForm,
    SchemaCache, SchemaLookup, SchemaType, UNDECLARED, UTC, closed_json_schema, value_subject,
    wire,
};
use millstream_sql_dialect::{
    SqlState, check_distinct, interval_text, jsonb_text, parse_bytea, parse_instant, plain_digits,
    text_array, time_text, unsupported, uuid_key, wall_clock_text,
};
use millstream_types::TimestampMs;
use millstream_upgrade::metadata::PADDED_KEYS;
use serde_json::Value;
use std::fmt::Display;
use std::sync::Arc;

/// Returns the JSON Schema for a new topic with these columns, or `None` if they have no field but
/// `_value`.
///
/// # Errors
/// A name repeats, or the primary key has an interval.
pub fn table_schema(table: &CreateTable, columns: &Schema) -> Result<Option<String>, Error> {
    check_distinct(columns.fields().iter().map(|field| field.name()))?;
    let fields = columns
        .fields()
        .iter()
        .filter(|field| !METADATA.contains(&field.name().as_str()));
    let column = |field: &FieldRef| match field.data_type() {
        // This is the layout of `NULL::numeric`, in which hardly any later value would fit.
        DataType::Decimal128(1, 0) if !table.has_columns => {
            Arc::new(field.as_ref().clone().with_data_type(FREE_NUMERIC))
        }
        _ => limited(marked(field), &table.lengths),
    };
    let fields: Vec<FieldRef> = fields.map(column).collect();
    let is_interval = |field: &FieldRef| matches!(field.data_type(), DataType::Interval(_));
    if (fields.iter()).any(|field| is_interval(field) && table.primary_key.contains(field.name())) {
        let instead = "'1 day' and '24 hours' would be two keys; store a number of seconds";
        return Err(unsupported("an interval in a primary key", instead));
    }
    Ok(fields.iter().any(|field| field.name() != VALUE).then(|| {
        let closed = closed_json_schema(&table.name, &Schema::new(fields), &table.not_null);
        with_primary_key(&closed, &table.primary_key, table.partitions)
    }))
}

/// Returns the columns to which the values of a row go.
pub fn target_columns(insert: &Insert, schemas: &dyn SchemaLookup) -> Result<Vec<FieldRef>, Error> {
    let layout = Layout::for_writing(&insert.topic, schemas)?;
    let targets = if insert.columns.is_empty() {
        value_columns(&layout)
    } else {
        match_by_name(&layout, &insert.columns)?
    };
    Ok(targets
        .into_iter()
        .map(|index| layout.schema.fields()[index].clone())
        .collect())
}

/// Converter of the rows of one statement.
pub struct RecordWriter {
    layout: Layout,
    /// Index in the layout for each column of the rows, or `None` if it is left out.
    targets: Vec<Option<usize>>,
    form: Option<Arc<JsonForm>>,
    /// Id of the schema, if it is Avro or Protobuf.
    binary_id: Option<i32>,
    /// Columns that form the record key; empty if `_key` has it.
    primary_key: Vec<String>,
    /// Set if the statement names `_key`. Otherwise that is the key in the topic that it copies.
    names_key: bool,
    /// Set if the rows have a `_timestamp` that is not just part of a copied `*`.
    names_timestamp: bool,
    key_partitions: Option<i32>,
    /// Set if the table's schema has [`PADDED_KEYS`].
    has_padded_keys: bool,
    time_zone: Option<String>,
}

/// The columns of one batch by their place in a record.
#[derive(Default)]
struct Parts<'a> {
    /// Fields with their values as JSON text.
    fields: Vec<(&'a FieldShape, StringArray)>,
    value: Option<ArrayRef>,
    key: Option<ArrayRef>,
    timestamp: Option<ArrayRef>,
    headers: Option<ArrayRef>,
}

impl RecordWriter {
    /// Creates a converter for rows with the columns `rows`.
    ///
    /// # Errors
    /// The columns are not those of the topic, or its schema is not usable.
    pub fn new(
        insert: &Insert,
        rows: &Schema,
        schemas: &dyn SchemaLookup,
        forms: &SchemaCache,
    ) -> Result<Self, Error> {
        let layout = Layout::for_writing(&insert.topic, schemas)?;
        let targets = if insert.columns.is_empty() {
            match_by_position(&layout, rows)
        } else {
            let named = match_by_name(&layout, &insert.columns)?;
            named.into_iter().map(Some).collect()
        };
        if targets.len() != rows.fields().len() {
            let given = rows.fields().len();
            let wanted = targets.len();
            let reason = format!(
                "a row has {given} values for {wanted} columns of {:?}; give one value per column",
                insert.topic
            );
            return Err(SqlState::Syntax.error(reason));
        }
        check_distinct(
            targets
                .iter()
                .flatten()
                .map(|index| layout.schema.field(*index).name()),
        )?;
        let latest = schemas.latest(&value_subject(&insert.topic));
        let form = latest.clone().map(|latest| forms.compile(latest));
        let form = form.transpose().map_err(|error| Error::Schema {
            topic: insert.topic.clone(),
            reason: error.to_string(),
        })?;
        let binary_id = latest
            .filter(|latest| latest.schema_type != SchemaType::Json)
            .map(|latest| latest.id);
        Ok(Self {
            layout,
            targets,
            form,
            binary_id,
            primary_key: primary_key(&insert.topic, schemas),
            names_key: insert.columns.iter().any(|column| column == KEY),
            names_timestamp: !insert.columns.is_empty() || rows.index_of(OFFSET).is_err(),
            key_partitions: key_partitions(&insert.topic, schemas),
            has_padded_keys: keyword(&insert.topic, PADDED_KEYS, schemas).is_some(),
            time_zone: None,
        })
    }

    /// Sets the zone of dates and times without an offset; `None` is UTC.
    #[must_use]
    pub fn with_time_zone(self, time_zone: Option<String>) -> Self {
        Self { time_zone, ..self }
    }

    /// Takes the record keys from `_key`, for rows that the table already has under them.
    #[must_use]
    pub fn with_record_keys(self) -> Self {
        let primary_key = Vec::new();
        Self {
            primary_key,
            ..self
        }
    }

    /// Returns how many of the topic's partitions get records. A primary key stays in its partition
    /// when others are added, because order and compaction hold only within one.
    #[must_use]
    pub fn partitions(&self, of_topic: i32) -> i32 {
        self.key_partitions.unwrap_or(of_topic).min(of_topic)
    }

    /// Returns whether the rows have a column for `_timestamp`.
    #[must_use]
    pub fn has_timestamps(&self) -> bool {
        let mut targets = self.targets.iter().flatten();
        targets.any(|index| self.layout.parts[*index] == Part::Timestamp)
    }

    /// Converts rows. Those without `_timestamp` get the time `now`, and those without any field
    /// become tombstones. The statement has had `rows_before` rows before these.
    ///
    /// # Errors
    /// A value does not match the type of its column or a rule of the schema.
    pub fn records(
        &self,
        batch: &RecordBatch,
        rows_before: usize,
        now: TimestampMs,
    ) -> Result<Columns, Error> {
        let error_of = |row: usize| {
            let error = self.convert(&batch.slice(row, 1), now).err()?;
            let reason = format!("row {}: {error}", rows_before + row + 1);
            Some(match error {
                Error::Coded { state, .. } => state.error(reason),
                _ => Error::Invalid { reason },
            })
        };
        self.convert(batch, now)
            .map_err(|error| (0..batch.num_rows()).find_map(error_of).unwrap_or(error))
    }

    /// Returns the record key of each row, or the reason why it can have none.
    pub(crate) fn keys(&self, batch: &RecordBatch) -> Vec<Result<Option<Vec<u8>>, Error>> {
        let rows = 0..batch.num_rows();
        match self.parts(batch) {
            Ok(parts) => rows.map(|row| self.key(&parts, row)).collect(),
            Err(error) if rows.len() == 1 => vec![Err(error)],
            Err(_) => rows
                .flat_map(|row| self.keys(&batch.slice(row, 1)))
                .collect(),
        }
    }

    fn convert(&self, batch: &RecordBatch, now: TimestampMs) -> Result<Columns, Error> {
        let parts = self.parts(batch)?;
        let mut records = Columns::default();
        for row in 0..batch.num_rows() {
            let encoded = self
                .value(&parts.fields, row)
                .map_err(|error| self.row_mismatch(&parts.fields, row, &error))?;
            let value = encoded
                .as_deref()
                .or_else(|| bytes(parts.value.as_ref(), row));
            let times = parts.timestamp.as_ref().filter(|times| times.is_valid(row));
            if times.is_some() && self.names_timestamp && !self.primary_key.is_empty() {
                let reason = format!(
                    "the {TIMESTAMP} of a table with a primary key is the time of the commit; leave that column out"
                );
                return Err(self.mismatch("a row", &reason));
            }
            let time = times.map_or(now.0, |times| {
                times.as_primitive::<TimestampMillisecondType>().value(row)
            });
            let pairs = parts
                .headers
                .as_ref()
                .filter(|lists| lists.is_valid(row))
                .map(|lists| lists.as_list::<i32>().value(row));
            let headers = pairs.iter().flat_map(|pairs| {
                let [names, values] =
                    [0, 1].map(|index| pairs.as_struct().column(index).as_string::<i32>());
                names
                    .iter()
                    .zip(values)
                    .map(|(name, value)| (name.unwrap_or_default(), value.map(record_bytes)))
            });
            let headers: Vec<_> = headers.collect();
            let headers = headers
                .iter()
                .map(|(name, value)| (*name, value.as_deref()));
            let key = self.key(&parts, row)?;
            // A copied header names the schema of the bytes that it came with.
            let stale = [
                key.is_some().then_some(IdHeader::Key.name()),
                encoded.is_some().then_some(IdHeader::Value.name()),
            ];
            let headers = headers.filter(|(name, _)| !stale.contains(&Some(*name)));
            let key = key.as_deref().or_else(|| bytes(parts.key.as_ref(), row));
            records.push(time, key, value, headers);
        }
        Ok(records)
    }

    fn parts(&self, batch: &RecordBatch) -> Result<Parts<'_>, Error> {
        let mut parts = Parts::default();
        for ((source, column), index) in batch
            .schema_ref()
            .fields()
            .iter()
            .zip(batch.columns())
            .zip(&self.targets)
        {
            let Some(index) = index else {
                if source.name() == UNDECLARED && column.logical_null_count() < column.len() {
                    let reason = "it has no columns for them; name the columns to copy";
                    return Err(self.mismatch("a row with undeclared members", &reason));
                }
                continue;
            };
            let target = &self.layout.schema.fields()[*index];
            let misfit = |reason: String| {
                self.mismatch(
                    &format!("a value for the column {:?}", target.name()),
                    &reason,
                )
            };
            let column = self.zoned(column, target.data_type()).map_err(misfit)?;
            let column = &spelled(column, target).map_err(misfit)?;
            match self.layout.parts[*index] {
                Part::Field(field) => {
                    let texts = self.json_texts(source, column, target).map_err(misfit)?;
                    let texts = fitted(texts, target).map_err(|reason| {
                        SqlState::TextTooLong.error(misfit(reason).to_string())
                    })?;
                    parts.fields.extend(
                        self.layout
                            .values
                            .as_ref()
                            .map(|table| (&table.fields()[field], texts)),
                    );
                }
                Part::Value => parts.value = Some(binary(source, column).map_err(misfit)?),
                Part::Key => parts.key = Some(binary(source, column).map_err(misfit)?),
                Part::Timestamp => {
                    parts.timestamp = Some(cast(column, target.data_type()).map_err(misfit)?)
                }
                Part::Headers => {
                    parts.headers = Some(cast(column, target.data_type()).map_err(misfit)?)
                }
                // The log assigns positions.
                _ => {}
            }
        }
        Ok(parts)
    }

    /// Reads the texts of `COPY` for a column of dates or times, in the session's time zone.
    fn zoned(&self, column: &ArrayRef, to: &DataType) -> Result<ArrayRef, String> {
        if !column.data_type().is_string() {
            return Ok(column.clone());
        }
        if matches!(to, DataType::Date32 | DataType::Timestamp(_, None)) {
            let texts = cast(column, &DataType::Utf8)?;
            let texts = texts.as_string::<i32>().iter();
            let local: StringArray = texts.map(|text| text.map(wall_clock_text)).collect();
            return Ok(Arc::new(local));
        }
        // The plain cast, which assumes UTC, keeps nanoseconds.
        let has_nanos = matches!(to, DataType::Timestamp(TimeUnit::Nanosecond, _));
        if (has_nanos && self.time_zone.is_none()) || !matches!(to, DataType::Timestamp(..)) {
            return Ok(column.clone());
        }
        let zone = self.time_zone.as_deref().unwrap_or(UTC);
        let times = cast(column, &DataType::Utf8)?
            .as_string::<i32>()
            .iter()
            .map(|text| text.map(|text| parse_instant(text, zone)).transpose())
            .collect::<Result<TimestampMicrosecondArray, _>>()
            .map_err(|error| error.to_string())?;
        Ok(Arc::new(times.with_timezone(UTC)))
    }

    /// Converts a column to the type of a field, and returns its values in the JSON form of the
    /// schema.
    fn json_texts(
        &self,
        source: &FieldRef,
        column: &ArrayRef,
        target: &FieldRef,
    ) -> Result<StringArray, String> {
        // 0.1 declared an array of bytes as one of texts with hexadecimal digits.
        let is_hex = Comparison::of(target) == Some(Comparison::Opaque) && !has_bytes(target);
        if is_hex && has_bytes(source) && source.data_type().is_nested() {
            return json_of_results(source, column);
        }
        if let DataType::List(item) = target.data_type()
            && !item.data_type().is_nested()
            && !item.metadata().contains_key(JSON_TEXT)
            && let Some(lists) = lists_to_convert(column, item)?
        {
            let texts = lists
                .iter()
                .map(|list| list.map(|list| self.array_text(&list, item)).transpose());
            return texts.collect();
        }
        let takes_json =
            target.data_type().is_nested() || target.metadata().contains_key(JSON_TEXT);
        if takes_json && column.data_type().is_string() {
            let texts = cast(column, &DataType::Utf8)?.as_string::<i32>().clone();
            if target.data_type().is_string() {
                let spell = |text| {
                    jsonb_text(text).map(|it| {
                        if it == "null" {
                            JSON_NULL.to_owned()
                        } else {
                            it
                        }
                    })
                };
                let spelled = texts.iter().map(|text| text.map(spell).transpose());
                return spelled
                    .collect::<Result<StringArray, Error>>()
                    .map_err(|error| error.to_string());
            }
            return checked_json(texts);
        }
        if takes_json || column.data_type().is_nested() {
            // Avro would take the text of bytes for other bytes.
            if self.binary_id.is_some() && has_bytes(source) {
                return Err("bytes inside of a list or struct can't be written; give the value as JSON text".to_owned());
            }
            // Inside of a JSON value, null has only one meaning.
            let encoder = Encoder::with_json_nulls(target.data_type().is_nested());
            let texts = encoder.texts(source, column.as_ref());
            return texts.map_err(|error| error.to_string());
        }
        self.scalar_texts(&cast(column, target.data_type())?, target)
    }

    /// Returns the JSON form of one array, whose elements are converted as a column of their type is.
    fn array_text(&self, elements: &ArrayRef, item: &FieldRef) -> Result<String, String> {
        let elements = spelled(self.zoned(elements, item.data_type())?, item)?;
        let texts = self.json_texts(item, &elements, item)?;
        let texts = Vec::from_iter(texts.iter().map(|text| text.unwrap_or("null")));
        Ok(format!("[{}]", texts.join(",")))
    }

    /// Returns the JSON form of values that have the type of `target`.
    fn scalar_texts(&self, column: &ArrayRef, target: &FieldRef) -> Result<StringArray, String> {
        match column.data_type() {
            bytes if bytes.is_binary() => {
                let schema_type = self.form.as_ref().map(|form| form.schema().schema_type());
                let text = |bytes: &[u8]| {
                    let text: String = match schema_type {
                        // Avro's JSON form has one character per byte.
                        Some(SchemaType::Avro) => bytes.iter().copied().map(char::from).collect(),
                        _ => STANDARD.encode(bytes),
                    };
                    Value::from(text).to_string()
                };
                Ok(cast(column, &DataType::Binary)?
                    .as_binary::<i32>()
                    .iter()
                    .map(|bytes| bytes.map(text))
                    .collect())
            }
            // A JSON number would be read as a float.
            DataType::Decimal128(..) if self.binary_id.is_some() => {
                json(target, &cast(column, &DataType::Utf8)?)
            }
            _ if self.has_padded_keys && self.primary_key.contains(target.name()) => {
                json_of_results(target, column)
            }
            _ => json(target, column),
        }
    }

    fn value(
        &self,
        fields: &[(&FieldShape, StringArray)],
        row: usize,
    ) -> Result<Option<Vec<u8>>, millstream_schema::Error> {
        let Some(form) = self.form.as_ref().filter(|_| !fields.is_empty()) else {
            return Ok(None);
        };
        // An optional field of a JSON Schema is null in a row when it is absent in the record.
        let present = fields.iter().filter(|(field, texts)| {
            let is_nullable = field.nullable && field.name != UNDECLARED;
            texts.is_valid(row) || is_nullable || self.binary_id.is_some()
        });
        let members = present.map(|(field, texts)| {
            // A table of `CREATE TABLE ... AS` is closed, and has this member as a property.
            if field.name == UNDECLARED
                && !form.schema().text().contains(UNDECLARED)
                && let Some(rest) = texts.value(row).strip_prefix("{\"")
            {
                return format!("\"{}", &rest[..rest.len() - 1]);
            }
            format!(
                "{}:{}",
                Value::from(field.name.as_str()),
                if texts.is_valid(row) {
                    texts.value(row)
                } else {
                    "null"
                }
            )
        });
        let object = format!("{{{}}}", members.collect::<Vec<_>>().join(","));
        let mut value = self
            .binary_id
            .map_or_else(Vec::new, |id| wire::prefix(id).to_vec());
        value.extend_from_slice(&form.encode(object.as_bytes())?);
        Ok(Some(value))
    }

    /// Returns the primary key of a row as a JSON object. A `_key` must be the same, or NULL as ORMs
    /// send it.
    fn key(&self, parts: &Parts<'_>, row: usize) -> Result<Option<Vec<u8>>, Error> {
        let fields = &parts.fields;
        let mut members = Vec::new();
        for name in &self.primary_key {
            let found = fields
                .iter()
                .find(|(field, texts)| field.name == *name && texts.is_valid(row));
            let (_, texts) = found.ok_or_else(|| {
                self.null_violation(&format!("the column {name:?} of the primary key is null"))
            })?;
            // A float's negative zero equals zero.
            let text = match texts.value(row) {
                zero @ ("-0.0" | "-0") => &zero[1..],
                other => other,
            };
            members.push(format!("{}:{text}", Value::from(name.as_str())));
        }
        if members.is_empty() {
            return Ok(None);
        }
        let key = format!("{{{}}}", members.join(","));
        if self.names_key && bytes(parts.key.as_ref(), row).is_some_and(|it| it != key.as_bytes()) {
            let reason = format!("its {KEY} is not its primary key {key}; leave that column out");
            return Err(self.mismatch("a row", &reason));
        }
        Ok(Some(key.into_bytes()))
    }

    /// Explains why the schema has refused a row.
    fn row_mismatch(
        &self,
        fields: &[(&FieldShape, StringArray)],
        row: usize,
        reason: &dyn Display,
    ) -> Error {
        let has_value = |name: &str| {
            fields
                .iter()
                .any(|(field, texts)| field.name == name && texts.is_valid(row))
        };
        let mut all = self.layout.values.iter().flat_map(|table| table.fields());
        if all.any(|field| field.required && !field.nullable && !has_value(&field.name)) {
            self.null_violation(reason)
        } else {
            self.mismatch("a row", reason)
        }
    }

    fn null_violation(&self, reason: &dyn Display) -> Error {
        SqlState::NotNullViolation.error(self.mismatch("a row", reason).to_string())
    }

    fn mismatch(&self, what: &str, reason: &dyn Display) -> Error {
        Error::Invalid {
            reason: format!(
                "{what} does not fit the topic {:?}, so no row was written: {reason}",
                self.layout.topic
            ),
        }
    }
}

/// Reads the texts for a column of bytes, and gives UUIDs, times and intervals one spelling, on
/// which keys and comparisons rely.
fn spelled(column: ArrayRef, target: &FieldRef) -> Result<ArrayRef, String> {
    let is_text = column.data_type().is_string();
    if is_text && target.data_type().is_binary() {
        let texts = cast(&column, &DataType::Utf8)?;
        let texts = texts.as_string::<i32>().iter();
        let bytes = texts.map(|text| text.map(parse_bytea).transpose());
        let bytes = bytes.collect::<Result<BinaryArray, _>>();
        return Ok(Arc::new(bytes.map_err(|error| error.to_string())?));
    }
    let comparison = Comparison::of(target).filter(|_| target.data_type().is_string());
    let spell: fn(&str) -> Result<String, String> = match comparison {
        Some(Comparison::Uuid) if is_text => {
            |text| Ok(uuid_key(text).unwrap_or_else(|| text.to_owned()))
        }
        Some(Comparison::Time) => {
            |text| time_text(text).ok_or_else(|| format!("{text:?} is not a time such as '10:30'"))
        }
        Some(Comparison::Interval) => |text| {
            interval_text(text)
                .ok_or_else(|| format!("{text:?} is not an interval such as '1 day 02:30:00'"))
        },
        _ if is_text && target.data_type().is_decimal() => {
            let numbers = plain_digits(&column).map_err(|error| error.to_string())?;
            let texts = numbers.as_string::<i32>();
            if *target.data_type() == FREE_NUMERIC
                && let Some(text) = texts.iter().flatten().find(|text| is_too_small(text))
            {
                return Err(format!(
                    "{text:.50} is too small for a numeric with 18 decimal places"
                ));
            }
            return Ok(numbers);
        }
        _ => return Ok(column),
    };
    let texts = cast(&column, &DataType::Utf8)?;
    let texts = texts.as_string::<i32>().iter();
    let spelled = texts.map(|text| text.map(spell).transpose());
    Ok(Arc::new(spelled.collect::<Result<StringArray, _>>()?))
}

/// Returns whether the 18 places of a free `numeric` would leave a number fewer than 6 of its digits.
fn is_too_small(text: &str) -> bool {
    let digits = text.trim().trim_start_matches(['+', '-', '0']);
    let rest = digits.strip_prefix(".0000000000000");
    rest.is_some_and(|rest| rest.trim_end_matches('0').len() > 5)
}

/// Returns arrays whose elements are not yet values of `item`, and reads texts such as `{a,b}`.
/// Returns `None` for other values, such as JSON.
fn lists_to_convert(column: &ArrayRef, item: &FieldRef) -> Result<Option<ListArray>, String> {
    if let Some(lists) = column.as_list_opt::<i32>() {
        let own = lists.value_type();
        let differs = own != *item.data_type() || Comparison::of(item).is_some();
        return Ok((differs && !own.is_nested()).then(|| lists.clone()));
    }
    if !column.data_type().is_string() {
        return Ok(None);
    }
    let mut lists = ListBuilder::new(StringBuilder::new());
    let texts = cast(column, &DataType::Utf8)?;
    for text in texts.as_string::<i32>() {
        match text.map(text_array) {
            Some(None) => return Ok(None),
            elements => lists.append_option(elements.flatten()),
        }
    }
    Ok(Some(lists.finish()))
}

fn value_columns(layout: &Layout) -> Vec<usize> {
    (0..layout.parts.len())
        .filter(|index| matches!(layout.parts[*index], Part::Field(_) | Part::Value))
        .filter(|index| layout.schema.field(*index).name() != UNDECLARED)
        .collect()
}

/// Assigns metadata columns by name, and the others to the fields in order. `_typed_key` only
/// repeats `_key`, unless `CREATE TABLE ... AS` has made a field for it.
pub(crate) fn match_by_position(layout: &Layout, rows: &Schema) -> Vec<Option<usize>> {
    let mut declared = layout.values.iter().flat_map(|table| table.fields());
    let skips_typed_key =
        rows.index_of(KEY).is_ok() && declared.all(|field| field.name != TYPED_KEY);
    let mut fields = value_columns(layout).into_iter();
    let target = |column: &FieldRef| match column.name().as_str() {
        TYPED_KEY if skips_typed_key => Some(None),
        UNDECLARED => Some(layout.schema.index_of(UNDECLARED).ok()),
        name if METADATA.contains(&name) => layout.schema.index_of(name).ok().map(Some),
        _ => fields.next().map(Some),
    };
    rows.fields().iter().filter_map(target).collect()
}

pub(crate) fn match_by_name(layout: &Layout, columns: &[String]) -> Result<Vec<usize>, Error> {
    let target = |column: &String| {
        if [PARTITION, OFFSET].contains(&column.as_str()) {
            return Err(Error::Invalid {
                reason: format!("{column} can't be set: leave it out; _key chooses the partition"),
            });
        }
        layout
            .schema
            .index_of(column)
            .map_err(|_| Error::UnknownColumn {
                column: column.clone(),
                place: format!(" in {:?}", layout.topic),
                hint: format!("DESCRIBE {:?} lists the columns", layout.topic),
            })
    };
    columns.iter().map(target).collect()
}

/// Casts a column, and fails where a cast would give null.
fn cast(column: &ArrayRef, to: &DataType) -> Result<ArrayRef, String> {
    // An untyped NULL arrives as text, which has no cast to headers.
    if column.logical_null_count() == column.len() {
        return Ok(new_null_array(to, column.len()));
    }
    let options = CastOptions {
        safe: false,
        ..CastOptions::default()
    };
    cast_with_options(column, to, &options).map_err(|error| error.to_string())
}

/// Converts keys or whole values: bytes stay as they are, nested values become JSON, and all others
/// text.
fn binary(source: &FieldRef, column: &ArrayRef) -> Result<ArrayRef, String> {
    let texts = match column.data_type() {
        bytes if bytes.is_binary() => return cast(column, &DataType::Binary),
        nested if nested.is_nested() => json(source, column)?,
        _ => cast(column, &DataType::Utf8)?.as_string().clone(),
    };
    Ok(Arc::new(
        texts
            .iter()
            .map(|text| text.map(record_bytes))
            .collect::<BinaryArray>(),
    ))
}

fn checked_json(texts: StringArray) -> Result<StringArray, String> {
    for text in texts.iter().flatten() {
        serde_json::from_str::<serde::de::IgnoredAny>(text)
            .map_err(|error| format!("it is not JSON: {error}"))?;
    }
    Ok(texts)
}

fn json(field: &FieldRef, column: &ArrayRef) -> Result<StringArray, String> {
    let texts = Encoder::for_records().texts(field, column.as_ref());
    texts.map_err(|error| error.to_string())
}

fn json_of_results(field: &FieldRef, column: &ArrayRef) -> Result<StringArray, String> {
    let texts = Encoder::for_results().texts(field, column.as_ref());
    texts.map_err(|error| error.to_string())
}

fn bytes(column: Option<&ArrayRef>, row: usize) -> Option<&[u8]> {
    column
        .filter(|column| column.is_valid(row))
        .map(|column| column.as_binary::<i32>().value(row))
}
