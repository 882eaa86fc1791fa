//! Columns for *removed fields*: those that only earlier versions of a subject have. A sink that
//! archives records needs them, or it would lose the values that a renamed field had before.

use super::TableSchema;
use crate::{FieldShape, Registered, SchemaLookup, SchemaType, Shape};
use serde_json::{Value, json};

/// Id of a schema that has written no record.
const UNREGISTERED_ID: i32 = i32::MAX;

impl TableSchema {
    /// Appends the removed fields. Protobuf needs none, because a renamed field keeps its number.
    #[must_use]
    pub fn with_removed_fields(mut self, subject: &str, lookup: &dyn SchemaLookup) -> Self {
        // The schema of a database source keeps its dropped columns.
        if !self.is_record || self.source_text().is_some() {
            return self;
        }
        for (version, _) in lookup.version_ids(subject).into_iter().rev() {
            let earlier = lookup.by_version(subject, version);
            let Some(earlier) = earlier.filter(|it| it.schema_type == self.schema_type()) else {
                continue;
            };
            if earlier.schema_type == SchemaType::Avro {
                let root: Value = serde_json::from_str(&earlier.text).unwrap_or_default();
                for field in root["fields"].as_array().into_iter().flatten() {
                    self = self.with_avro_field(field, subject, lookup).unwrap_or(self);
                }
            } else if earlier.schema_type == SchemaType::Json
                && let Ok(table) = Self::of(&earlier, lookup)
                && table.is_record
            {
                add_fields(&mut self.fields, table.fields);
            }
        }
        self
    }

    /// Returns the schema with a further, optional field, unless a name or an alias covers it.
    fn with_avro_field(
        &self,
        field: &Value,
        subject: &str,
        lookup: &dyn SchemaLookup,
    ) -> Option<Self> {
        let name = &field["name"];
        if self.fields.iter().any(|it| *name == it.name) {
            return None;
        }
        let root: Value = serde_json::from_str(self.schema.text()).ok()?;
        let mut aliases = root["fields"]
            .as_array()?
            .iter()
            .filter_map(|it| it["aliases"].as_array());
        if aliases.any(|all| all.contains(name)) {
            return None;
        }
        let kind = &field["type"];
        let mut branches = kind.as_array().cloned().unwrap_or(vec![kind.clone()]);
        branches.retain(|it| it != "null");
        branches.insert(0, json!("null"));
        // Avro defines a named type only once, and the field's successor may do that.
        let names = Vec::from_iter(
            branches
                .iter()
                .map(|it| it.get("name").unwrap_or(it).clone()),
        );
        [names, branches].into_iter().find_map(|union| {
            let mut root = root.clone();
            let optional = json!({"name": name, "type": union, "default": null});
            root["fields"].as_array_mut()?.push(optional);
            let merged = Registered {
                id: UNREGISTERED_ID,
                text: root.to_string(),
                ..lookup.latest(subject)?
            };
            Self::of(&merged, lookup).ok()
        })
    }
}

fn add_fields(fields: &mut Vec<FieldShape>, earlier: Vec<FieldShape>) {
    for field in earlier {
        match fields.iter_mut().find(|it| it.name == field.name) {
            Some(present) => add_members(&mut present.shape, field.shape),
            None => fields.push(FieldShape {
                required: false,
                nullable: true,
                ..field
            }),
        }
    }
}

fn add_members(shape: &mut Shape, earlier: Shape) {
    match (shape, earlier) {
        (Shape::Struct(members), Shape::Struct(earlier)) => add_fields(members, earlier),
        (Shape::List(item), Shape::List(earlier)) | (Shape::Map(item), Shape::Map(earlier)) => {
            add_members(item, *earlier);
        }
        _ => {}
    }
}
