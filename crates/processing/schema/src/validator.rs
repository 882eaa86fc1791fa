//! Validates values against all rules of their schema, such as ranges and patterns. Topics and
//! functions can enable this for incoming records.

use crate::column::Column;
use crate::json::decode::Plan;
use crate::json::metered::{Metered, MeteredNode, within};
use crate::json::scan::Cursor;
use crate::primary_key::PRIMARY_KEY;
use crate::schema::{Body, Schema};
use crate::{Error, FieldShape, OpenObjects, Shape, decimal, json, wire};
use serde_json::Value;

/// Number of accesses to a JSON value that are allowed for its check, and in addition for each of
/// its bytes.
const CHECK_STEPS: (usize, usize) = (1_000_000, 200);
/// The same for finding the reason why it is invalid. Each of these steps can allocate an error.
const REASON_STEPS: (usize, usize) = (100_000, 2);

/// Validator for values of a schema.
pub struct Validator(Check);

enum Check {
    Json {
        validator: Box<jsonschema::Validator<Metered>>,
        depth_max: usize,
        columns: Option<Columns>,
    },
    Avro(crate::avro::Parsed),
    Protobuf(crate::protobuf::Parsed),
}

/// The columns of a schema whose types are narrower than JSON Schema can say, such as decimals, or
/// dates, whose `format` newer drafts do not check.
struct Columns {
    fields: Vec<FieldShape>,
    plan: Plan,
}

impl Validator {
    /// Creates a validator.
    ///
    /// # Errors
    /// Fails if a JSON Schema cannot be compiled, which cannot happen after successful parsing.
    pub fn new(schema: &Schema) -> Result<Self, Error> {
        Ok(Self(match &schema.body {
            Body::Json(parsed) => Check::Json {
                validator: Box::new(parsed.validator()?),
                depth_max: parsed.value_depth_max,
                columns: Columns::of(schema),
            },
            Body::Avro(parsed) => Check::Avro(parsed.clone()),
            Body::Protobuf(parsed) => Check::Protobuf(parsed.clone()),
        }))
    }

    /// Validates a value with or without the registry's prefix.
    ///
    /// # Errors
    /// `Mismatch` with position and reason.
    pub fn check(&self, value: &[u8]) -> Result<(), Error> {
        let framed = wire::split(value);
        match (&self.0, framed.id) {
            (Check::Protobuf(parsed), None) => Ok(parsed.check(parsed.first()?, value)?),
            // An Avro value without a prefix can begin with a zero byte.
            (Check::Avro(_), Some(_)) => self
                .check_payload(framed.payload)
                .or_else(|_| self.check_payload(value)),
            _ => self.check_payload(framed.payload),
        }
    }

    /// Validates the bytes that follow the registry's prefix.
    pub(crate) fn check_payload(&self, value: &[u8]) -> Result<(), Error> {
        let mismatch = |reason: String| Error::Mismatch { reason };
        match &self.0 {
            Check::Json {
                validator,
                depth_max,
                columns,
            } => {
                let text = value;
                let value = serde_json::from_slice(value).map_err(|error| {
                    mismatch(format!("not JSON: {}", crate::with_depth_limit(error)))
                })?;
                if *depth_max < json::scan::DEPTH_MAX && depth(&value) > *depth_max {
                    return Err(mismatch(format!(
                        "it nests more than {depth_max} deep, the limit for a schema with so many $refs"
                    )));
                }
                check_json(validator, &value, text.len()).map_err(mismatch)?;
                columns.as_ref().map_or(Ok(()), |it| it.check(text))
            }
            Check::Avro(parsed) => parsed.check(value).map_err(mismatch),
            Check::Protobuf(parsed) => {
                let (message, bytes) = parsed.split(value)?;
                Ok(parsed.check(message, bytes)?)
            }
        }
    }
}

impl Columns {
    fn of(schema: &Schema) -> Option<Self> {
        let keywords = [decimal::KEYWORD, PRIMARY_KEY];
        let (mut fields, is_record) = schema.merged_fields(OpenObjects::None);
        if !keywords.iter().any(|it| schema.text().contains(it)) {
            fields.retain_mut(keep_times);
        }
        let plan = Plan::new(&fields);
        (is_record && !fields.is_empty()).then_some(Self { fields, plan })
    }

    /// Refuses an object that a query would leave out.
    fn check(&self, text: &[u8]) -> Result<(), Error> {
        let mut cursor = Cursor::new(text);
        if cursor.peek() != b'{' {
            return Ok(());
        }
        let unselected = |field: &FieldShape| Column::new(&field.shape, false);
        let mut columns = Vec::from_iter(self.fields.iter().map(unselected));
        Ok(self.plan.read(&mut cursor, &mut columns, 0, 0)?)
    }
}

/// Reduces a field to its dates and timestamps, and returns whether it has any.
fn keep_times(field: &mut FieldShape) -> bool {
    field.required = false;
    let mut shape = &mut field.shape;
    while let Shape::List(item) | Shape::Map(item) = shape {
        shape = item;
    }
    match shape {
        Shape::Struct(members) => {
            members.retain_mut(keep_times);
            !members.is_empty()
        }
        other => matches!(other, Shape::Date | Shape::Timestamp(..)),
    }
}

fn check_json(
    validator: &jsonschema::Validator<Metered>,
    value: &Value,
    bytes: usize,
) -> Result<(), String> {
    let steps = |(free, per_byte): (usize, usize)| free + bytes * per_byte;
    let is_valid = within(steps(CHECK_STEPS), || {
        validator.is_valid(MeteredNode(value))
    });
    let too_costly = || {
        format!(
            "its check takes more than {} steps: simplify the schema",
            steps(CHECK_STEPS)
        )
    };
    if is_valid.ok_or_else(too_costly)? {
        return Ok(());
    }
    let reason = || {
        validator
            .validate(MeteredNode(value))
            .err()
            .map(|error| json::describe_error(&error))
    };
    let reason = within(steps(REASON_STEPS), reason).flatten();
    Err(reason.unwrap_or_else(|| {
        "it is not valid, and the search for the reason has reached its limit".to_owned()
    }))
}

fn depth(value: &Value) -> usize {
    let deepest = match value {
        Value::Array(items) => items.iter().map(depth).max(),
        Value::Object(members) => members.values().map(depth).max(),
        _ => None,
    };
    deepest.map_or(0, |deepest| deepest + 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MemorySchemas, SchemaType};
    use arrow::datatypes::{DataType, Field};

    fn validator(schema_type: SchemaType, text: &str) -> Validator {
        Validator::new(
            &Schema::parse(schema_type, text, &[], &MemorySchemas::new()).expect("a schema"),
        )
        .expect("a validator")
    }

    #[test]
    fn a_json_value_is_checked_in_full() {
        let check = validator(
            SchemaType::Json,
            r#"{"type":"object","properties":{"age":{"type":"integer","minimum":0}}}"#,
        );
        assert!(check.check(br#"{"age":3}"#).is_ok());
        assert!(
            check
                .check(&[&[0, 0, 0, 0, 1][..], br#"{"age":3}"#].concat())
                .is_ok()
        );
        let error = check
            .check(br#"{"age":-3}"#)
            .expect_err("below the minimum")
            .to_string();
        assert!(error.contains("/age") && error.contains('0'), "{error}");
        assert!(
            check
                .check(b"{")
                .expect_err("cut")
                .to_string()
                .contains("not JSON")
        );
    }

    #[test]
    fn a_value_must_fit_the_type_of_its_column() {
        let columns = [
            (DataType::Decimal128(4, 2), "6.85", "6.8500000000000005"),
            (DataType::Decimal128(4, 2), "99.99", "100"),
            (DataType::Int64, "1", "1e19"),
            (DataType::Date32, r#""2026-01-31""#, r#""2026-02-31""#),
        ];
        for (data_type, fitting, other) in columns {
            let table = arrow::datatypes::Schema::new(vec![Field::new("a", data_type, true)]);
            let keyword = format!(r#"{{"{PRIMARY_KEY}":[],"#);
            let text = crate::json_schema("t", &table).replacen('{', &keyword, 1);
            let validator = validator(SchemaType::Json, &text);
            let check = |value| validator.check(format!(r#"{{"a":{value}}}"#).as_bytes());
            assert!(check(fitting).is_ok(), "{fitting}");
            assert!(check(other).is_err(), "{other}");
        }
    }

    #[test]
    fn chains_of_references_are_bounded() {
        let schema = |links: usize, name: &str| {
            let link = |index| format!(r##""a{index}":{{"$ref":"#/$defs/{name}{}"}},"##, index + 1);
            let chain: String = (0..links).map(link).collect();
            format!(
                r##"{{"$ref":"#/$defs/a0","$defs":{{{chain}"a{links}":{{"items":{{"$ref":"#"}}}}}}}}"##
            )
        };
        for name in ["a", "%61"] {
            let refused = Schema::parse(
                SchemaType::Json,
                &schema(20_000, name),
                &[],
                &MemorySchemas::new(),
            );
            assert!(
                refused
                    .expect_err("long")
                    .to_string()
                    .contains("can form a chain of")
            );
        }
        let link = |index| {
            format!(
                r##""a{index}":{{"unevaluatedItems":{{"$ref":"#/$defs/a{}"}}}},"##,
                index + 1
            )
        };
        let chain: String = (0..2_000_usize).map(link).collect();
        let text = format!(r##"{{"$ref":"#/$defs/a0","$defs":{{{chain}"a2000":true}}}}"##);
        let refused = Schema::parse(SchemaType::Json, &text, &[], &MemorySchemas::new());
        assert!(
            refused
                .expect_err("long")
                .to_string()
                .contains("can form a chain of")
        );
        let nested = format!("{}{}", "[".repeat(120), "]".repeat(120));
        assert!(
            validator(SchemaType::Json, &schema(2, "a"))
                .check(nested.as_bytes())
                .is_ok()
        );
        let long = validator(SchemaType::Json, &schema(500, "a"));
        assert!(long.check(b"[[]]").is_ok());
        assert!(
            long.check(nested.as_bytes())
                .expect_err("deep")
                .to_string()
                .contains("so many $refs")
        );
    }

    #[test]
    fn work_that_doubles_with_each_level_is_bounded() {
        let list = r##"{"type":"array","items":{"$ref":"#"}}"##;
        let tree = validator(SchemaType::Json, &format!(r#"{{"anyOf":[{list},{list}]}}"#));
        let nested = |leaf: &str| format!("{}{leaf}{}", "[".repeat(60), "]".repeat(60));
        assert!(tree.check(nested("").as_bytes()).is_ok());
        assert!(
            tree.check(nested("1").as_bytes())
                .expect_err("no array")
                .to_string()
                .contains("it is not valid")
        );
        let link = |at: usize| {
            let next = format!(r##"{{"$ref":"#/$defs/d{}"}}"##, at + 1);
            format!(r#""d{at}":{{"allOf":[{next},{next}]}},"#)
        };
        let links: String = (0..40).map(link).collect();
        let schema =
            format!(r##"{{"$ref":"#/$defs/d0","$defs":{{{links}"d40":{{"minimum":0}}}}}}"##);
        let doubling = validator(SchemaType::Json, &schema);
        assert!(doubling.check(b"1").is_ok());
        assert!(doubling.check(b"-1").is_err());
        let rules = (1..3_000).map(|it| serde_json::json!({"not": {"const": it}}));
        let wide = serde_json::json!({"items": {"allOf": Vec::from_iter(rules)}});
        let error = validator(SchemaType::Json, &wide.to_string())
            .check(format!("[{}0]", "0,".repeat(2_000)).as_bytes())
            .expect_err("too costly");
        assert!(error.to_string().contains("simplify the schema"), "{error}");
    }

    #[test]
    fn an_avro_value_is_checked_to_its_last_byte() {
        let check = validator(
            SchemaType::Avro,
            r#"{"type":"record","name":"R","fields":[{"name":"n","type":"int"},{"name":"s","type":"string"}]}"#,
        );
        assert!(check.check(&[2, 2, b'a']).is_ok());
        assert!(check.check(&[0, 0, 0, 0, 9, 2, 2, b'a']).is_ok());
        assert!(
            check
                .check(&[2, 4, b'a'])
                .expect_err("cut")
                .to_string()
                .contains("missing")
        );
        assert!(
            check
                .check(&[2, 2, b'a', 7])
                .expect_err("too long")
                .to_string()
                .contains("1 extra bytes follow")
        );
    }
}
