//! Streams and views that a release before 0.4 has stored: whether their records keep their form,
//! and whether a view whose state does not fit can be computed again.

use super::ownership::{columns, output_schema};
use crate::both::view::encoding::{COPY, schema_text};
use crate::both::view::options::RecordFormat;
use crate::worker::stream::compile::typed_columns;
use crate::worker::stream::record_time;
use crate::{Error, Meaning, StreamSpec};
use arrow::array::RecordBatch;
use arrow::datatypes::Schema;
use millstream_dataflow::{Key, Program};
use millstream_schema::{FieldShape, SchemaLookup, SchemaType, Shape};
use millstream_sql_dialect::may_differ;
use millstream_task::{Backfill, StoredState};

impl StreamSpec {
    pub(crate) fn is_earlier(&self) -> bool {
        self.semantics.meaning < Meaning::FIRST
    }

    /// Refuses a result with other columns than the schema that the earlier release has derived.
    /// `key` is set for a view.
    pub(crate) fn check_earlier_result(
        &self,
        result: &Schema,
        key: Option<&Key>,
        schemas: &dyn SchemaLookup,
    ) -> Result<(), Error> {
        if !self.is_earlier() {
            return Ok(());
        }
        let meaning = self.semantics.meaning;
        let format = self
            .view
            .as_ref()
            .map_or(RecordFormat::Json, |it| it.format);
        let mut schema = output_schema(self);
        if format == RecordFormat::Avro {
            schema.schema_type = SchemaType::Avro;
        }
        let mut stored = columns(&schema, &self.output, schemas)?;
        stored.retain(|it| self.partial_columns.get(&it.name) != Some(&false));
        let (rows, _) = record_time::split(&RecordBatch::new_empty(typed_columns(result)));
        schema.text = schema_text(format, "Row", &rows)?;
        let now = columns(&schema, &self.output, schemas)?;
        let names = |all: &[FieldShape]| Vec::from_iter(all.iter().map(|it| it.name.clone()));
        if let Some(column) = changed(&stored, &now, meaning) {
            return Err(may_differ(
                &format!("the column {:?}", column.name),
                meaning,
            ));
        }
        // The keys of several columns had the spelling of the values.
        let is_respelled = |column: &FieldShape| {
            use Shape::{Boolean, Date, Decimal, Float64, Int32, Int64, Text};
            let field = result.field_with_name(&column.name);
            self.partition_by.contains(&column.name)
                && !(matches!(
                    column.shape,
                    Boolean | Date | Decimal(..) | Float64 | Int32 | Int64
                ) || field.is_ok_and(|it| column.shape == Text && it.data_type().is_string()))
        };
        if meaning < Meaning::OF_0_2 && self.partition_by.len() > 1 && now.iter().any(is_respelled)
        {
            return Err(may_differ("the key of this PARTITION BY", meaning));
        }
        let Some((view, key)) = self.view.as_ref().zip(key) else {
            return Ok(());
        };
        let mut key_columns = Vec::from_iter(result.fields().iter().map(|it| it.name().clone()));
        match key {
            Key::Append => key_columns.clear(),
            Key::Columns(at) => {
                key_columns = at.iter().map(|at| key_columns[*at].clone()).collect()
            }
            Key::Row => key_columns.push(COPY.to_owned()),
        }
        if names(&stored) != names(&now)
            || view.key_columns != key_columns
            || view.key_schema.is_none() != (*key == Key::Append)
        {
            return Err(may_differ("the list of columns, or the key,", meaning));
        }
        Ok(())
    }

    /// Refuses a repeated statement whose new schema does not describe the spelling of 0.1.
    pub(crate) fn check_repeated(&self, meaning: Meaning) -> Result<(), Error> {
        let mut words = ["contentEncoding", "date-time-local"].iter();
        if meaning <= Meaning::OF_0_1 && words.any(|word| self.schema.contains(word)) {
            return Err(may_differ("a column of bytes or local timestamps", meaning));
        }
        Ok(())
    }

    /// Returns the hash that the earlier release has given a state which `program` can continue.
    pub(crate) fn earlier_fingerprint(&self, program: &Program) -> Option<u64> {
        let has_key_schema = |topic: &str| {
            let subject = millstream_schema::key_subject(topic);
            (self.state.iter()).any(|it| it.schema_ids.get(&subject).is_some_and(Option::is_some))
        };
        let mut tables = program.sources.iter().filter(|source| source.is_latest);
        match self.semantics.meaning {
            Meaning::OF_0_3 => program.earlier_fingerprint(3),
            // 0.1 stored a key whose schema is named in a header by its bytes.
            Meaning::OF_0_1 if tables.any(|source| has_key_schema(&source.topic)) => None,
            Meaning::OF_0_2 | Meaning::OF_0_1 => program.earlier_fingerprint(2),
            _ => None,
        }
    }

    /// Describes what a new computation of this view would lose, or repeat for its readers.
    pub(crate) async fn obstacle(
        &self,
        stored: &StoredState,
        backfill: &Backfill,
    ) -> Result<Option<String>, Error> {
        let topics = backfill.topics.as_ref();
        for input in self.inputs() {
            if !(topics.topic(input)).is_some_and(|topic| stored.inputs.contains(&topic.id)) {
                return Ok(Some(format!("its input {input:?} was deleted")));
            } else if let Some(loss) = self.lost_records(input, topics, Some(backfill)).await? {
                return Ok(Some(loss));
            }
        }
        // Only rows with a key are replaced by their difference. Other topics are created again.
        let has_key = self.view.iter().any(|view| view.key_schema.is_some());
        let appended = (!has_key).then_some(&self.output);
        let appended = appended.into_iter().chain(&self.late_topic);
        for topic in Vec::from_iter(appended.filter_map(|name| topics.topic(name))) {
            for partition in topic.topic_partitions() {
                let bounds = topics.bounds(partition).await?;
                if bounds.high_watermark > bounds.beginning {
                    let name = &topic.name;
                    return Ok(Some(format!(
                        "the readers of {name:?} would get its rows twice"
                    )));
                }
            }
        }
        Ok(None)
    }
}

/// Returns a stored column that is missing, or whose values are written in another way.
fn changed<'a>(
    stored: &'a [FieldShape],
    now: &[FieldShape],
    meaning: Meaning,
) -> Option<&'a FieldShape> {
    stored.iter().find(|old| {
        let mut same = now.iter().filter(|new| new.name == old.name);
        !same.any(|new| is_alike(&old.shape, &new.shape, meaning))
    })
}

fn is_alike(old: &Shape, new: &Shape, meaning: Meaning) -> bool {
    match (old, new) {
        (Shape::Int32 | Shape::Int64, Shape::Int32 | Shape::Int64) => true,
        (Shape::Decimal(_, old), Shape::Decimal(_, new)) => old == new,
        (Shape::List(old), Shape::List(new)) | (Shape::Map(old), Shape::Map(new)) => {
            is_alike(old, new, meaning)
        }
        (Shape::Struct(old), Shape::Struct(new)) => changed(old, new, meaning).is_none(),
        // The schemas of 0.1 had no words for these types.
        (Shape::Text, Shape::Binary | Shape::Time(_)) => meaning < Meaning::OF_0_2,
        (Shape::Timestamp(old, true), Shape::Timestamp(new, false)) => {
            meaning < Meaning::OF_0_2 && old == new
        }
        _ => old == new,
    }
}
