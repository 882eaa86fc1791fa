//! The identity of fields across the versions of a subject. An alias of Avro and a number of Protobuf
//! say that two names are one field.
//!
//! Neither format stores names in a value. So a reader gives the writer's schema the names of its own
//! version, and then matches fields by name.

use crate::layout::source::properties;
use crate::schema::Body;
use crate::{FieldShape, Registered, Schema, SchemaLookup, SchemaType, Shape, TableSchema};
use serde_json::Value;
use std::collections::HashMap;
use std::sync::Arc;

/// Member of the schema of a source, whose keys stand for renames that its columns do not show. Stored.
pub const RENAMED_KEYWORD: &str = "millstream.renamed";
/// Maximum number of versions that a client can register in a subject, and that a chain of renames
/// passes.
pub const VERSIONS_MAX: usize = 1000;

/// The part of another version that a schema takes over.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Follow {
    NewerNames,
    OlderNames,
    Numbers,
}

/// The parsed versions of one subject, for a caller that follows several chains of renames. A version
/// without aliases is `None`.
pub(crate) type Steps = HashMap<i32, Option<Schema>>;

/// A former name of a field.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Rename {
    /// Present names of the enclosing fields.
    pub parents: Vec<String>,
    pub old: String,
    pub new: String,
}

impl Schema {
    /// Gives the version with the id `from` the names that its fields have in the one with the id `to`.
    #[must_use]
    pub fn with_names_of(self, ids: [i32; 2], subject: &str, lookup: &dyn SchemaLookup) -> Self {
        self.with_names_after(&mut Steps::new(), ids, subject, lookup)
    }

    pub(crate) fn with_names_after(
        mut self,
        steps: &mut Steps,
        [from, to]: [i32; 2],
        subject: &str,
        lookup: &dyn SchemaLookup,
    ) -> Self {
        if from == to || self.schema_type() == SchemaType::Json {
            return self;
        }
        let versions = lookup.version_ids(subject);
        let after_last = versions.last().map_or(1, |it| it.0.saturating_add(1));
        // Only its id places a deleted version.
        let place = |id: i32, other: i32| match versions.iter().find(|it| it.1 == id) {
            Some((version, _)) => *version,
            None if id < other => 0,
            None => after_last,
        };
        let [start, end] = [place(from, to), place(to, from)];
        let mut between = Vec::new();
        if self.schema_type() == SchemaType::Avro {
            between.extend((start.min(end)..start.max(end)).skip(1).take(VERSIONS_MAX));
        }
        let mut follow = Follow::NewerNames;
        if end < start {
            follow = Follow::OlderNames;
            between.reverse();
        }
        let has_aliases =
            |it: &Registered| it.text.contains("aliases") || !it.references.is_empty();
        for version in between {
            let parse = || {
                Self::of(
                    &lookup.by_version(subject, version).filter(has_aliases)?,
                    lookup,
                )
                .ok()
            };
            if let Some(step) = steps.entry(version).or_insert_with(parse) {
                self.follow(step, follow);
            }
        }
        if let Some(last) = lookup.by_id(to).and_then(|it| Self::of(&it, lookup).ok()) {
            self.follow(&last, follow);
        }
        self
    }

    /// Takes the types of numbers from a `writer` with the same names, so that none is cut off.
    /// A field of Avro that it lacks is left out, unless it has a default.
    #[must_use]
    pub fn with_numbers_of(mut self, writer: &Self) -> Self {
        self.follow(writer, Follow::Numbers);
        self
    }

    /// Like [`Self::merged_fields`], for any message of Protobuf.
    #[must_use]
    pub fn fields_of(&self, message: Option<&str>) -> (Vec<FieldShape>, bool) {
        let (Body::Protobuf(parsed), Some(_)) = (&self.body, message) else {
            return self.merged_fields(crate::OpenObjects::None);
        };
        let mut parsed = parsed.clone();
        Arc::make_mut(&mut parsed.messages).select(message.into_iter());
        parsed.fields()
    }

    fn follow(&mut self, other: &Self, follow: Follow) {
        match (&mut self.body, &other.body) {
            (Body::Avro(own), Body::Avro(other)) => own.nodes.follow(&other.nodes, follow),
            (Body::Protobuf(own), Body::Protobuf(other)) => {
                Arc::make_mut(&mut own.messages).follow(&other.messages, follow);
            }
            _ => {}
        }
    }
}

/// Returns the names that the fields of a version, or of its `message`, have in the other versions of
/// its subject, newest first.
#[must_use]
pub fn renames(own: &Registered, message: Option<&str>, lookup: &dyn SchemaLookup) -> Vec<Rename> {
    let mut all = Vec::new();
    if own.schema_type == SchemaType::Json {
        return all;
    }
    let mut steps = Steps::new();
    for (_, id) in lookup
        .version_ids(&own.subject)
        .into_iter()
        .rev()
        .take(VERSIONS_MAX)
    {
        if let Some(schema) = lookup.by_id(id).and_then(|it| Schema::of(&it, lookup).ok()) {
            let old = schema.fields_of(message).0;
            let renamed = schema.with_names_after(&mut steps, [id, own.id], &own.subject, lookup);
            add_renames(&mut all, &[], [&old, &renamed.fields_of(message).0]);
        }
    }
    all
}

/// Returns the paths of the columns and members of `planned` that `later` has under no name.
#[must_use]
pub fn removed_fields(
    planned: &TableSchema,
    later: &Registered,
    lookup: &dyn SchemaLookup,
) -> Vec<Vec<String>> {
    let Ok(schema) = Schema::of(later, lookup) else {
        return Vec::new();
    };
    let schema = schema.with_names_of([later.id, planned.id()], &later.subject, lookup);
    missing(
        &columns(planned.schema.clone(), &planned.schema),
        &columns(schema, &planned.schema),
    )
}

/// Returns whether each field of the version with the id `own` has its name in `later` too.
#[must_use]
pub fn keeps_names(own: i32, later: &Registered, lookup: &dyn SchemaLookup) -> bool {
    let Some(table) = lookup
        .by_id(own)
        .and_then(|it| TableSchema::of(&it, lookup).ok())
    else {
        return true;
    };
    let schema = &table.schema;
    let renamed = schema
        .clone()
        .with_names_of([own, later.id], &later.subject, lookup);
    columns(renamed, schema) == columns(schema.clone(), schema)
        && removed_fields(&table, later, lookup).is_empty()
}

/// Describes a change between two versions after which a value can be under another name: the new
/// one both removes and adds fields, or its source has seen a rename or a drop.
#[must_use]
pub fn possible_rename(ids: [i32; 2], lookup: &dyn SchemaLookup) -> Option<String> {
    let [old, new] = ids.map(|id| TableSchema::of(&lookup.by_id(id)?, lookup).ok());
    let [old, new] = [old?, new?];
    let roots = [&old, &new].map(|it| serde_json::from_str::<Value>(it.source_text()?).ok());
    let mut all = [&old, &new].map(|it| columns(it.schema.clone(), &old.schema));
    if let [Some(before), Some(after)] = &roots {
        let mut seen = after[RENAMED_KEYWORD].as_object().into_iter().flatten();
        if let Some((change, _)) = seen.find(|it| before[RENAMED_KEYWORD].get(it.0).is_none()) {
            return Some(format!("may have a renamed field ({change})"));
        }
        all = [before, after].map(|root| {
            let present = properties(root).filter(|(_, column)| column["deprecated"] != true);
            Vec::from_iter(present.map(|(name, _)| FieldShape::new(name, Shape::Json)))
        });
    }
    let list = |paths: Vec<Vec<String>>| {
        Vec::from_iter(paths.iter().map(|path| format!("{:?}", path.join(".")))).join(", ")
    };
    let [removed, added] = [missing(&all[0], &all[1]), missing(&all[1], &all[0])].map(list);
    match (removed.is_empty(), added.is_empty()) {
        (false, false) => Some(format!("has {added} in place of {removed}")),
        (false, true) if roots[0].is_some() => Some(format!(
            "no longer has {removed}, which may have been renamed to another column"
        )),
        _ => None,
    }
}

/// Returns the columns of a schema for the messages of the version `like`, whatever their order.
fn columns(mut schema: Schema, like: &Schema) -> Vec<FieldShape> {
    if let (Body::Protobuf(own), Body::Protobuf(like)) = (&mut schema.body, &like.body) {
        let all = &like.messages;
        let names = all.top_level.iter().map(|at| all.list[*at].name.as_str());
        Arc::make_mut(&mut own.messages).select(names);
        if let Some((columns, _)) = crate::protobuf::every_message(&own.messages) {
            return columns;
        }
    }
    schema.merged_fields(crate::OpenObjects::None).0
}

fn missing(own: &[FieldShape], other: &[FieldShape]) -> Vec<Vec<String>> {
    let mut paths = Vec::new();
    for field in own {
        let same = other.iter().find(|it| it.name == field.name);
        let inner = match same.map(|same| members(&field.shape).zip(members(&same.shape))) {
            None => vec![Vec::new()],
            Some(Some((own, other))) => missing(own, other),
            Some(None) => continue,
        };
        paths.extend(
            inner
                .into_iter()
                .map(|path| [vec![field.name.clone()], path].concat()),
        );
    }
    paths
}

fn add_renames(all: &mut Vec<Rename>, parents: &[String], [old, new]: [&[FieldShape]; 2]) {
    for (old, new) in old.iter().zip(new) {
        let rename = Rename {
            parents: parents.to_vec(),
            old: old.name.clone(),
            new: new.name.clone(),
        };
        if old.name != new.name && !all.contains(&rename) {
            all.push(rename);
        }
        if let Some((old, members)) = members(&old.shape).zip(members(&new.shape)) {
            let parents = [parents, std::slice::from_ref(&new.name)].concat();
            add_renames(all, &parents, [old, members]);
        }
    }
}

/// Returns the members of a struct, also inside lists and maps.
fn members(shape: &Shape) -> Option<&[FieldShape]> {
    match shape {
        Shape::Struct(members) => Some(members),
        Shape::List(item) | Shape::Map(item) => members(item),
        _ => None,
    }
}
