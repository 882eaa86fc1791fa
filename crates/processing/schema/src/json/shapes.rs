//! Converts JSON Schemas to columns. A value with a single type becomes a column of that type. A
//! value with several possible types becomes JSON text.

use super::Parsed;
use crate::shape::{FieldShape, Shape};
use crate::text::Json;
use crate::{ColumnType, Comparison, keyword};
use arrow::datatypes::{DECIMAL128_MAX_PRECISION, TimeUnit};

/// Maximum nesting depth of columns. Deeper values become JSON text, which also covers recursive
/// schemas.
const DEPTH_MAX: usize = 24;
/// Maximum number of columns per schema, including nested ones. Further values become JSON text.
const FIELDS_MAX: usize = 10_000;

/// With `is_merged`, an object without properties whose values are JSON text is JSON text too.
pub(super) fn fields(parsed: &Parsed, is_merged: bool) -> (Vec<FieldShape>, bool) {
    let mut walk = Walk {
        parsed,
        is_merged,
        path: Vec::new(),
        fields: 0,
    };
    walk.shape(&parsed.root, None).shape.into_fields()
}

struct Typed {
    shape: Shape,
    nullable: bool,
}

struct Walk<'a> {
    parsed: &'a Parsed,
    is_merged: bool,
    path: Vec<&'a str>,
    fields: usize,
}

impl<'a> Walk<'a> {
    fn shape(&mut self, schema: &'a Json, document: Option<&'a str>) -> Typed {
        if self.path.len() > DEPTH_MAX || self.fields > FIELDS_MAX {
            return Typed::json();
        }
        if let Some(reference) = schema.get("$ref").and_then(Json::as_str) {
            return self.follow(reference, document);
        }
        for word in ["anyOf", "oneOf"] {
            if let Some(branches) = schema.get(word) {
                return self.alternatives(branches.items(), document);
            }
        }
        let (types, nullable) = types(schema);
        let shape = match types.as_slice() {
            ["boolean"] => Shape::Boolean,
            ["integer"] if schema.get(crate::INT32).is_some() => Shape::Int32,
            ["integer"] => Shape::Int64,
            ["number"] | ["number", "string"] if source_type(schema) == "float32" => Shape::Float32,
            ["number"] | ["integer", "number"] | ["number", "integer"] => {
                decimal(schema).unwrap_or(Shape::Float64)
            }
            ["number", "string"] if source_type(schema) == "float64" => Shape::Float64,
            ["string"] => text(schema),
            // The column has had no value yet. As JSON, a view would keep the quotes of later text.
            [] if nullable && self.path.len() == 1 => Shape::Text,
            ["array"] => self.list(schema, document),
            ["object"] => self.object(schema, document),
            [] if schema.get("properties").is_some() || schema.get("allOf").is_some() => {
                self.object(schema, document)
            }
            _ => Shape::Json,
        };
        Typed { shape, nullable }
    }

    fn follow(&mut self, reference: &'a str, document: Option<&'a str>) -> Typed {
        if self.path.contains(&reference) {
            return Typed::json();
        }
        let Some((target, document)) = self.parsed.lookup(reference, document) else {
            return Typed::json();
        };
        self.path.push(reference);
        let typed = self.shape(target, document);
        self.path.pop();
        typed
    }

    /// A single alternative besides null has its own type. Several alternatives become JSON text.
    fn alternatives(&mut self, branches: &'a [Json], document: Option<&'a str>) -> Typed {
        let is_null = |branch: &&Json| branch.get("type").and_then(Json::as_str) == Some("null");
        let mut others = branches.iter().filter(|branch| !is_null(branch));
        match (others.next(), others.next()) {
            (Some(only), None) => {
                self.path.push("");
                let typed = self.shape(only, document);
                self.path.pop();
                Typed {
                    nullable: typed.nullable || branches.len() > 1,
                    ..typed
                }
            }
            _ => Typed::json(),
        }
    }

    fn list(&mut self, schema: &'a Json, document: Option<&'a str>) -> Shape {
        match schema.get("items") {
            Some(items @ Json::Object(_)) if schema.get("prefixItems").is_none() => {
                self.path.push("");
                let item = self.shape(items, document).shape;
                self.path.pop();
                Shape::List(Box::new(item))
            }
            _ => Shape::Json,
        }
    }

    fn object(&mut self, schema: &'a Json, document: Option<&'a str>) -> Shape {
        let mut fields = Vec::new();
        self.path.push("");
        self.collect(schema, document, &mut fields);
        self.path.pop();
        match schema.get("additionalProperties") {
            Some(values @ Json::Object(members)) if fields.is_empty() && !members.is_empty() => {
                self.path.push("");
                let value = self.shape(values, document).shape;
                self.path.pop();
                match value {
                    Shape::Json if self.is_merged => Shape::Json,
                    value => Shape::Map(Box::new(value)),
                }
            }
            _ if fields.is_empty() => Shape::Json,
            _ => Shape::Struct(fields),
        }
    }

    fn comparison(&self, property: &'a Json) -> Option<&'a str> {
        let text = |schema: &'a Json, keyword| schema.get(keyword).and_then(Json::as_str);
        let item = property.get("items").unwrap_or(property);
        text(property, Comparison::KEYWORD).or_else(|| {
            let database = text(&self.parsed.root, "millstream.database")?;
            let native = text(property, keyword::NATIVE)?;
            millstream_upgrade::table::comparison(database, source_type(item), native)
                .filter(|_| item.get(keyword::ENCODING).is_none())
        })
    }

    /// Collects the properties of an object and of all parts of its `allOf`.
    fn collect(
        &mut self,
        schema: &'a Json,
        document: Option<&'a str>,
        fields: &mut Vec<FieldShape>,
    ) {
        self.fields += 1;
        if self.path.len() > DEPTH_MAX || self.fields > FIELDS_MAX {
            return;
        }
        let mut parts: Vec<(&'a Json, Option<&'a str>, &'a str)> = Vec::new();
        if let Some(reference) = schema.get("$ref").and_then(Json::as_str)
            && !self.path.contains(&reference)
            && let Some((target, inside)) = self.parsed.lookup(reference, document)
        {
            parts.push((target, inside, reference));
        }
        parts.extend(
            schema
                .get("allOf")
                .map_or(&[][..], Json::items)
                .iter()
                .map(|part| (part, document, "")),
        );
        for (part, inside, name) in parts {
            self.path.push(name);
            self.collect(part, inside, fields);
            self.path.pop();
        }
        for (name, property) in schema.get("properties").map_or(&[][..], Json::members) {
            self.fields += 1;
            let Typed { shape, nullable } = self.shape(property, document);
            let field = FieldShape {
                nullable,
                is_encoded: is_encoded(property),
                comparison: self.comparison(property).and_then(Comparison::parse),
                ..FieldShape::new(name, shape).with_kind(declared(property))
            };
            match fields.iter_mut().find(|field| field.name == *name) {
                Some(same) => *same = field,
                None => fields.push(field),
            }
        }
        let required = schema.get("required").map_or(&[][..], Json::items);
        for name in required.iter().filter_map(Json::as_str) {
            fields
                .iter_mut()
                .filter(|field| field.name == name)
                .for_each(|field| field.required = true);
        }
    }
}

impl Typed {
    const fn json() -> Self {
        Self {
            shape: Shape::Json,
            nullable: true,
        }
    }
}

/// Returns the types that a schema allows besides null, and whether it allows null. Without `type`,
/// they are derived from `enum` or `const`.
fn types(schema: &Json) -> (Vec<&str>, bool) {
    let named: Vec<&str> = match schema.get("type") {
        Some(Json::String(word)) => vec![word],
        Some(list) => list.items().iter().filter_map(Json::as_str).collect(),
        None => {
            let constant = schema.get("const").map(std::slice::from_ref);
            let values = schema
                .get("enum")
                .map(Json::items)
                .or(constant)
                .unwrap_or_default();
            let mut words: Vec<&str> = values.iter().map(type_of).collect();
            words.dedup();
            words
        }
    };
    let nullable = named.contains(&"null");
    (
        named.into_iter().filter(|word| *word != "null").collect(),
        nullable,
    )
}

pub(crate) fn type_of(value: &Json) -> &'static str {
    match value {
        Json::Null => "null",
        Json::Bool(_) => "boolean",
        Json::Number(number) if number.is_i64() => "integer",
        Json::Number(_) => "number",
        Json::String(_) => "string",
        Json::Array(_) => "array",
        Json::Object(_) => "object",
    }
}

fn decimal(schema: &Json) -> Option<Shape> {
    let (precision, scale): (u8, u8) =
        serde_json::from_value(schema.get(crate::decimal::KEYWORD)?.to_value()).ok()?;
    let is_valid = (1..=DECIMAL128_MAX_PRECISION).contains(&precision) && scale <= precision;
    is_valid.then_some(Shape::Decimal(precision, i8::try_from(scale).ok()?))
}

fn text(schema: &Json) -> Shape {
    match schema.get("format").and_then(Json::as_str) {
        Some("date-time") => Shape::Timestamp(TimeUnit::Microsecond, true),
        Some("date-time-local") => Shape::Timestamp(TimeUnit::Microsecond, false),
        Some("date") => Shape::Date,
        _ if source_type(schema) == "bytes" => Shape::Binary,
        _ => Shape::Text,
    }
}

/// Returns the type that a database source or SQL gives to a column. A source's floats may be the
/// strings `NaN`, `Infinity` and `-Infinity`. Bytes are base64.
fn source_type(schema: &Json) -> &str {
    let name = schema.get(keyword::TYPE);
    name.and_then(Json::as_str).unwrap_or_default()
}

/// Returns the type that a property names, unless Debezium's encoding hides its values.
fn declared(property: &Json) -> Option<ColumnType> {
    let item = property.get("items").unwrap_or(property);
    item.get(keyword::TYPE).filter(|_| !is_encoded(property))?;
    keyword::read(&property.to_value())
}

fn is_encoded(property: &Json) -> bool {
    let item = property.get("items").unwrap_or(property);
    item.get(keyword::ENCODING).is_some() && !matches!(source_type(item), "json" | "uuid")
}
