//! Ownership of the topic that a stream writes to.
//!
//! A stream owns its topic unless the statement names a topic that is in use. It registers a schema
//! only for a topic that it owns. That schema keeps the columns of earlier generations, so that
//! their records can still be read.

use super::header::{Existing, Header};
use crate::worker::stream::compile::Program;
use crate::{Error, StreamSpec};
use arrow::datatypes::{FieldRef, Schema};
use millstream_schema::{
    FieldShape, Registered, SchemaLookup, SchemaType, Shape, TableSchema, json_schema, keyword,
    value_subject,
};
use millstream_sql_dialect::typed_column;
use std::collections::{BTreeMap, BTreeSet};

/// Existing stream and topic with the names that a `CREATE STREAM` statement uses.
#[derive(Debug, Clone, Default)]
pub struct ExistingNames {
    /// The stream of that name.
    pub stream: Option<StreamSpec>,
    /// Output topic of the stream.
    pub topic: Option<ExistingTopic>,
}

/// An existing topic.
#[derive(Debug, Clone, Default)]
pub struct ExistingTopic {
    /// True if any record was ever written to the topic.
    pub has_records: bool,
    /// Other deployments that write to the topic, such as `function "enrich"`.
    pub writers: Vec<String>,
}

/// The effect of a `CREATE STREAM` statement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Creation {
    /// The stream exists, and `IF NOT EXISTS` leaves it as it is.
    Exists,
    /// The stream must be deployed.
    Deploy { spec: Box<StreamSpec> },
}

/// Decides the effect of a statement whose query compiled to `spec`.
///
/// # Errors
/// The stream exists, the topic belongs to others, or the columns do not match the schema of the
/// topic.
pub fn decide(
    sql: &str,
    spec: StreamSpec,
    found: &ExistingNames,
    schemas: &dyn SchemaLookup,
) -> Result<Creation, Error> {
    let header = Header::parse(sql)?;
    let replaced = match (&found.stream, header.existing) {
        (
            Some(StreamSpec {
                view: Some(_),
                name,
                ..
            }),
            _,
        ) => {
            let reason = format!(
                "{name:?} is a materialized view; choose another name, or DROP MATERIALIZED VIEW first"
            );
            return Err(Error::AlreadyExists { reason });
        }
        (Some(_), Existing::Keep) => return Ok(Creation::Exists),
        (Some(_), Existing::Refuse) => return Err(exists_error(&spec.name)),
        (stream, _) => stream
            .as_ref()
            .filter(|stream| stream.output == spec.output),
    };
    let latest = schemas.latest(&spec.subject());
    let in_use = found
        .topic
        .as_ref()
        .and_then(|topic| in_use(topic, latest.is_some()));
    let shares_topic = match (replaced, in_use) {
        (Some(replaced), _) => replaced.shares_topic,
        (None, None) => false,
        (None, Some(_)) if header.topic.is_some() => true,
        (None, Some(reason)) => return Err(conflict_error(&spec, &reason)),
    };
    let inherited = inherited_columns(&spec, found, schemas);
    let shares_topic = shares_topic && inherited.iter().all(|all| spec.columns().is_subset(all));
    let mut spec = StreamSpec {
        shares_topic,
        partial_columns: partial_columns(&spec, found, inherited, schemas),
        ..spec
    };
    if shares_topic {
        if let Some(latest) = &latest {
            check_schema(&spec, latest, schemas)?;
        }
    } else if let Some(latest) = latest {
        let has_records = found.topic.as_ref().is_some_and(|topic| topic.has_records);
        spec.schema = with_earlier_columns(&spec, &latest, has_records, schemas)?;
    }
    Ok(Creation::Deploy {
        spec: Box::new(spec),
    })
}

/// Returns the columns of a topic that has no other writer, and a schema in the form of a stream's.
/// A renamed stream finds such a topic, and becomes its owner when it adds a column.
fn inherited_columns(
    spec: &StreamSpec,
    found: &ExistingNames,
    schemas: &dyn SchemaLookup,
) -> Option<BTreeSet<String>> {
    let text = schemas.latest(&spec.subject())?.text;
    let root: serde_json::Value = serde_json::from_str(&text).ok()?;
    let is_open = root["required"].is_null() && root["additionalProperties"].is_null();
    (is_open && root["title"] == spec.output && found.topic.as_ref()?.writers.is_empty())
        .then(|| keyword::view_types(&text).into_keys().collect())
}

/// Returns [`StreamSpec::partial_columns`] for the next generation.
fn partial_columns(
    spec: &StreamSpec,
    found: &ExistingNames,
    inherited: Option<BTreeSet<String>>,
    schemas: &dyn SchemaLookup,
) -> BTreeMap<String, bool> {
    let now = spec.columns();
    let mut partial = BTreeSet::new();
    if let Some(old) = found
        .stream
        .as_ref()
        .filter(|old| old.output == spec.output)
    {
        partial = &now ^ &old.columns();
        partial.extend(old.partial_columns.keys().cloned());
    } else if let Some(all) = inherited {
        let first = schemas
            .version_ids(&spec.subject())
            .first()
            .and_then(|(_, id)| schemas.by_id(*id));
        let first = keyword::view_types(&first.map(|it| it.text).unwrap_or_default());
        partial = &all | &now;
        partial.remove(millstream_schema::UNDECLARED);
        partial.retain(|name| !first.contains_key(name) || !now.contains(name));
    }
    partial.retain(|_| found.topic.iter().any(|topic| topic.has_records));
    partial
        .iter()
        .map(|name| (name.clone(), now.contains(name)))
        .collect()
}

/// Checks that a stream's schema can still read the rows of its query. A later inference or a
/// database can have widened a field of its input.
pub(crate) fn check_output(
    spec: &StreamSpec,
    program: &Program,
    schemas: &dyn SchemaLookup,
) -> Result<(), Error> {
    let is_inferred = program.layout.is_inferred();
    if !is_inferred && !spec.schema.contains(super::spec::DECIMAL) {
        return Ok(());
    }
    let mut schema = output_schema(spec);
    let declared = columns(&schema, &spec.output, schemas)?;
    // The schema of a stream has `bigint` for DataFusion's unsigned integers.
    let typed = Vec::from_iter(
        program
            .schema
            .fields()
            .iter()
            .map(|field| typed_column(field)),
    );
    schema.text = json_schema(&spec.output, &Schema::new(typed));
    for now in columns(&schema, &spec.output, schemas)? {
        let old = declared.iter().find(|old| old.name == now.name);
        let may_widen = is_inferred || matches!(now.shape, Shape::Decimal(..));
        if let Some(old) = old.filter(|old| may_widen && !can_read(&old.shape, &now.shape)) {
            let reason = format!(
                "the schema of {:?} no longer fits the topic {:?}: {}; repeat the stream's statement with OR REPLACE, or apply its project",
                spec.input,
                spec.output,
                describe_change(old, &old.shape, &now.shape)
            );
            return Err(Error::Invalid { reason });
        }
    }
    Ok(())
}

fn exists_error(name: &str) -> Error {
    Error::AlreadyExists {
        reason: format!(
            "the stream {name:?} already exists; write CREATE OR REPLACE STREAM to give it this query, or DROP STREAM to delete it first"
        ),
    }
}

/// Returns the reason why a topic belongs to others, or `None` for a topic that was created but
/// never used.
pub(crate) fn in_use(topic: &ExistingTopic, has_schema: bool) -> Option<String> {
    match (topic.writers.first(), topic.has_records, has_schema) {
        (Some(writer), ..) => Some(format!("is written by the {writer}")),
        (None, true, _) => Some("holds records".to_owned()),
        (None, false, true) => Some("has a schema".to_owned()),
        (None, false, false) => None,
    }
}

fn conflict_error(spec: &StreamSpec, reason: &str) -> Error {
    let topic = &spec.output;
    Error::AlreadyExists {
        reason: format!(
            "the topic {topic:?} already exists and {reason}, and the stream would write into it; \
             write CREATE STREAM {:?} WITH (topic = '{topic}') AS ... to add to that topic, or name a topic that does not exist",
            spec.name
        ),
    }
}

/// Checks that the output of the stream matches the schema of a topic that belongs to others.
fn check_schema(
    spec: &StreamSpec,
    latest: &Registered,
    schemas: &dyn SchemaLookup,
) -> Result<(), Error> {
    let topic = columns(latest, &spec.output, schemas)?;
    let stream = columns(&output_schema(spec), &spec.output, schemas)?;
    let conflict = if latest.schema_type == SchemaType::Json {
        let of_stream = stream.iter().find_map(|column| {
            match topic.iter().find(|other| other.name == column.name) {
                None if column.name == millstream_schema::UNDECLARED => None,
                None => Some(format!("the schema has no column {:?}", column.name)),
                Some(other) if can_read(&other.shape, &column.shape) => None,
                Some(other) => Some(describe_change(column, &other.shape, &column.shape)),
            }
        });
        let missing = topic
            .iter()
            .find(|other| other.required && stream.iter().all(|one| one.name != other.name));
        of_stream
            .or_else(|| missing.map(|other| format!("the query has no column {:?}", other.name)))
    } else {
        Some(format!(
            "the schema is {}, and a stream writes JSON",
            latest.schema_type
        ))
    };
    match conflict {
        None => Ok(()),
        Some(conflict) => Err(Error::AlreadyExists {
            reason: format!(
                "the stream {:?} does not fit the schema of the topic {:?}: {conflict}; change the query, or write to another topic",
                spec.name, spec.output
            ),
        }),
    }
}

/// Returns the schema for the stream's own topic: the columns of its query, followed by those that
/// only earlier generations wrote.
fn with_earlier_columns(
    spec: &StreamSpec,
    latest: &Registered,
    has_records: bool,
    schemas: &dyn SchemaLookup,
) -> Result<String, Error> {
    if !has_records || latest.schema_type != SchemaType::Json {
        return Ok(spec.schema.clone());
    }
    let earlier = columns(latest, &spec.output, schemas)?;
    let mut all = columns(&output_schema(spec), &spec.output, schemas)?;
    for column in earlier {
        if let Some(now) = all.iter_mut().find(|one| one.name == column.name) {
            keep_floats(&mut now.shape, &column.shape);
            if now.kind != column.kind {
                now.kind = FieldShape::new(&now.name, now.shape.clone()).kind;
            }
        }
        match all.iter().find(|one| one.name == column.name) {
            None => all.push(column),
            Some(now) if can_read(&now.shape, &column.shape) => {}
            Some(now) => {
                let conflict = describe_change(&column, &column.shape, &now.shape);
                return Err(Error::AlreadyExists {
                    reason: format!(
                        "the topic {:?} has records that this query would make unreadable: {conflict}; \
                         write into another topic by WITH (topic = 'another'), or DROP STREAM and delete the topic first",
                        spec.output
                    ),
                });
            }
        }
    }
    Ok(schema_of(spec, &all))
}

fn schema_of(spec: &StreamSpec, columns: &[FieldShape]) -> String {
    let fields: Vec<FieldRef> = columns.iter().map(FieldShape::arrow).collect();
    let text = json_schema(&spec.output, &Schema::new(fields));
    if spec.schema.contains(keyword::SAMPLED) {
        keyword::sampled(&text)
    } else {
        text
    }
}

/// Keeps a float column that now gets decimals or `real`, because it can read these types.
fn keep_floats(now: &mut Shape, earlier: &Shape) {
    match (now, earlier) {
        (now @ (Shape::Decimal(..) | Shape::Float32), Shape::Float64) => *now = Shape::Float64,
        (Shape::List(now), Shape::List(earlier)) | (Shape::Map(now), Shape::Map(earlier)) => {
            keep_floats(now, earlier)
        }
        (Shape::Struct(now), Shape::Struct(earlier)) => {
            for field in now {
                if let Some(same) = earlier.iter().find(|other| other.name == field.name) {
                    keep_floats(&mut field.shape, &same.shape);
                }
            }
        }
        _ => {}
    }
}

fn describe_change(column: &FieldShape, old: &Shape, new: &Shape) -> String {
    format!(
        "the column {:?} is {} there and would be {}",
        column.name,
        old.type_name(),
        new.type_name()
    )
}

/// Returns whether a column of shape `reader` accepts the values of a column of shape `writer`.
fn can_read(reader: &Shape, writer: &Shape) -> bool {
    match (reader, writer) {
        // The schema of a stream has no widths. A query reports the records that are out of range.
        (Shape::Int32, Shape::Int64) => true,
        // The same holds for captured decimals, which all have the highest precision.
        (Shape::Decimal(38, scale), Shape::Decimal(38, fraction)) => scale >= fraction,
        (Shape::Json, _)
        | (Shape::Float64, Shape::Int64 | Shape::Int32 | Shape::Float32 | Shape::Decimal(..))
        | (Shape::Int64, Shape::Int32)
        | (Shape::Text, Shape::Timestamp(..) | Shape::Date | Shape::Time(_)) => true,
        (Shape::Decimal(precision, scale), Shape::Decimal(written, fraction)) => {
            scale >= fraction
                && i16::from(*precision) - i16::from(*scale)
                    >= i16::from(*written) - i16::from(*fraction)
        }
        (Shape::List(reader), Shape::List(writer)) | (Shape::Map(reader), Shape::Map(writer)) => {
            can_read(reader, writer)
        }
        (Shape::Struct(reader), Shape::Struct(writer)) => writer.iter().all(|field| {
            let same = reader.iter().find(|other| other.name == field.name);
            same.is_none_or(|other| can_read(&other.shape, &field.shape))
        }),
        _ => reader == writer,
    }
}

/// Returns the output schema of the stream in its registered form.
pub(super) fn output_schema(spec: &StreamSpec) -> Registered {
    Registered {
        id: 0,
        version: 0,
        subject: value_subject(&spec.output),
        schema_type: SchemaType::Json,
        text: spec.schema.clone(),
        references: Vec::new(),
    }
}

pub(super) fn columns(
    schema: &Registered,
    topic: &str,
    schemas: &dyn SchemaLookup,
) -> Result<Vec<FieldShape>, Error> {
    let table = TableSchema::at(schema, schemas, crate::Meaning::CURRENT);
    let table = table.map_err(|error| Error::Schema {
        topic: topic.to_owned(),
        reason: error.to_string(),
    })?;
    Ok(table.fields().to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_schema::MemorySchemas;

    const PRICES: &str =
        r#"{"type":"object","properties":{"symbol":{"type":"string"},"price":{"type":"number"}}}"#;

    fn spec(name: &str, output: &str, properties: &str) -> StreamSpec {
        StreamSpec {
            name: name.into(),
            sql: String::new(),
            query: String::new(),
            input: "trades".into(),
            output: output.into(),
            schema: format!(r#"{{"type":"object","properties":{{{properties}}}}}"#),
            ..StreamSpec::default()
        }
    }

    const PRICE: &str = r#""price":{"type":["number","null"]}"#;
    const TEXT: &str = r#""price":{"type":["string","null"]}"#;

    fn used() -> Option<ExistingTopic> {
        Some(ExistingTopic {
            has_records: true,
            writers: Vec::new(),
        })
    }

    fn schemas(topic: &str) -> MemorySchemas {
        let schemas = MemorySchemas::new();
        schemas
            .register(&value_subject(topic), SchemaType::Json, PRICES, &[])
            .expect("a schema");
        schemas
    }

    #[test]
    fn replacing_a_stream_needs_or_replace() {
        let found = ExistingNames {
            stream: Some(spec("st", "st", PRICE)),
            topic: used(),
        };
        let decide = |sql: &str| decide(sql, spec("st", "st", PRICE), &found, &schemas("st"));
        let error = decide("CREATE STREAM st AS SELECT 1").expect_err("a conflict");
        assert_eq!(error.kind(), millstream_types::ErrorKind::Conflict);
        let text = error.to_string();
        assert!(
            text.contains("\"st\" already exists")
                && text.contains("OR REPLACE")
                && text.contains("DROP STREAM"),
            "{text}"
        );
        assert_eq!(
            decide("CREATE STREAM IF NOT EXISTS st AS SELECT 1"),
            Ok(Creation::Exists)
        );
        assert!(matches!(
            decide("CREATE OR REPLACE STREAM st AS SELECT 1"),
            Ok(Creation::Deploy { spec }) if !spec.shares_topic
        ));
    }

    #[test]
    fn shared_topic_must_be_named_and_keeps_its_schema() {
        let writers = vec!["function \"enrich\"".to_owned()];
        let uses = [
            (
                ExistingTopic {
                    has_records: true,
                    ..ExistingTopic::default()
                },
                MemorySchemas::new(),
                "holds records",
            ),
            (ExistingTopic::default(), schemas("prices"), "has a schema"),
            (
                ExistingTopic {
                    writers,
                    ..ExistingTopic::default()
                },
                MemorySchemas::new(),
                "written by the function",
            ),
        ];
        for (topic, schemas, words) in uses {
            let found = ExistingNames {
                stream: None,
                topic: Some(topic),
            };
            let decide = |sql: &str| decide(sql, spec("prices", "prices", PRICE), &found, &schemas);
            for sql in [
                "CREATE STREAM prices AS SELECT 1",
                "CREATE OR REPLACE STREAM prices AS SELECT 1",
            ] {
                let text = decide(sql).expect_err(sql).to_string();
                assert!(
                    text.contains(words) && text.contains("WITH (topic = 'prices')"),
                    "{text}"
                );
            }
            let named = decide("CREATE STREAM prices WITH (topic = 'prices') AS SELECT 1");
            let Ok(Creation::Deploy { spec }) = named else {
                panic!("{named:?}")
            };
            assert!(spec.shares_topic);
        }
    }

    #[test]
    fn unused_topic_is_adopted() {
        let found = ExistingNames {
            stream: None,
            topic: Some(ExistingTopic::default()),
        };
        let made = decide(
            "CREATE STREAM p AS SELECT 1",
            spec("p", "p", PRICE),
            &found,
            &MemorySchemas::new(),
        )
        .expect("made");
        assert!(matches!(made, Creation::Deploy { spec } if !spec.shares_topic));
    }

    #[test]
    fn error_names_columns_that_mismatch_a_shared_topic() {
        let sql = "CREATE STREAM s WITH (topic = 'prices') AS SELECT 1";
        let found = ExistingNames {
            stream: None,
            topic: used(),
        };
        for (properties, words) in [
            (TEXT, "\"price\" is a number there and would be a string"),
            (r#""other":{"type":"string"}"#, "has no column \"other\""),
        ] {
            let text = decide(
                sql,
                spec("s", "prices", properties),
                &found,
                &schemas("prices"),
            )
            .expect_err(words);
            assert!(text.to_string().contains(words), "{text}");
        }
    }

    #[test]
    fn new_generation_keeps_old_records_readable() {
        let found = ExistingNames {
            stream: Some(spec("prices", "prices", PRICE)),
            topic: used(),
        };
        let sql = "CREATE OR REPLACE STREAM prices AS SELECT 1";
        let replaced = |properties: &str, found: &ExistingNames| {
            decide(
                sql,
                spec("prices", "prices", properties),
                found,
                &schemas("prices"),
            )
        };
        let Ok(Creation::Deploy { spec: kept, .. }) =
            replaced(r#""volume":{"type":"integer"}"#, &found)
        else {
            panic!("a further column is fine")
        };
        assert!(
            kept.schema.find("\"volume\"") < kept.schema.find("\"symbol\""),
            "{}",
            kept.schema
        );
        assert!(kept.schema.contains("\"price\""), "{}", kept.schema);
        let text = replaced(TEXT, &found)
            .expect_err("another type")
            .to_string();
        assert!(
            text.contains("\"price\" is a number there and would be a string"),
            "{text}"
        );
        let decimal = arrow::datatypes::Field::new(
            "price",
            arrow::datatypes::DataType::Decimal128(10, 2),
            true,
        );
        let schema = json_schema("prices", &Schema::new(vec![decimal]));
        let exact = StreamSpec {
            schema,
            ..spec("prices", "prices", PRICE)
        };
        let Ok(Creation::Deploy { spec: kept }) = decide(sql, exact, &found, &schemas("prices"))
        else {
            panic!("a float column reads decimals")
        };
        assert_eq!(
            columns(&output_schema(&kept), "prices", &schemas("prices")).expect("columns")[0].shape,
            Shape::Float64
        );
        let unused = ExistingNames {
            topic: Some(ExistingTopic::default()),
            ..found
        };
        assert!(replaced(TEXT, &unused).is_ok(), "nothing was written yet");
    }
}
