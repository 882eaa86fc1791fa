//! Columns for *removed fields*: those that only earlier versions of a subject have. A sink that
//! archives records needs them, or it would lose the values that a renamed field had before.

use super::TableSchema;
use crate::schema::Body;
use crate::{FieldShape, SchemaLookup, Shape};
use std::sync::Arc;

/// Id of a schema that has written no record.
const UNREGISTERED_ID: i32 = i32::MAX;

impl TableSchema {
    /// Appends the removed fields, at any depth.
    #[must_use]
    pub fn with_removed_fields(mut self, subject: &str, lookup: &dyn SchemaLookup) -> Self {
        // The schema of a database source keeps its dropped columns.
        if !self.is_record || self.source_text().is_some() {
            return self;
        }
        let meaning = self.meaning;
        let versions = lookup.version_ids(subject).into_iter().rev();
        let tables = versions.filter_map(|(version, _)| {
            Self::at(&lookup.by_version(subject, version)?, lookup, meaning).ok()
        });
        let mut steps = crate::lineage::Steps::new();
        for mut earlier in tables.filter(|it| it.is_record) {
            let ids = [earlier.id, self.version.1];
            earlier.schema = earlier
                .schema
                .with_names_after(&mut steps, ids, subject, lookup);
            let has_grown = match (&mut self.schema.body, &earlier.schema.body) {
                (Body::Avro(own), Body::Avro(old)) => own.nodes.add_removed_fields(&old.nodes),
                (Body::Protobuf(own), Body::Protobuf(old)) => {
                    Arc::make_mut(&mut own.messages).add_removed_fields(&old.messages)
                }
                (Body::Json(_), Body::Json(_)) => {
                    add_fields(&mut self.fields, earlier.fields);
                    false
                }
                _ => false,
            };
            if has_grown {
                self.id = UNREGISTERED_ID;
                self.fields = self.schema.fields().0;
            }
        }
        self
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
