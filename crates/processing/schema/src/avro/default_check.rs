//! Checks the defaults of record fields. The Avro library would fill each default with the defaults
//! of its own fields, which never ends for a recursive record. The library therefore gets the
//! defaults under another name.

use super::{Logical, Node, Nodes};
use serde_json::Value;

/// Attribute that holds the default of a field while the library parses a schema.
pub(super) const HIDDEN: &str = "millstream.default";
/// Maximum number of comparisons of values with types. Each union multiplies them.
const STEPS_MAX: usize = 1 << 21;

/// Moves the default of every field to [`HIDDEN`]. Also marks the fields with Debezium's times,
/// because the library drops the attributes of primitive types.
pub(super) fn hide(schema: &mut Value) {
    match schema {
        Value::Array(items) => items.iter_mut().for_each(hide),
        Value::Object(members) => {
            let fields = members
                .get_mut("fields")
                .and_then(Value::as_array_mut)
                .into_iter()
                .flatten();
            for field in fields.filter_map(Value::as_object_mut) {
                if field.get("type").is_some_and(is_encoded_time) {
                    field.insert(crate::keyword::ENCODING.to_owned(), Value::Bool(true));
                }
                field.remove(HIDDEN);
                if let Some(default) = field.remove("default") {
                    field.insert(HIDDEN.to_owned(), default);
                }
            }
            members
                .iter_mut()
                .filter(|(name, _)| *name != HIDDEN)
                .for_each(|(_, member)| hide(member));
        }
        _ => {}
    }
}

fn is_encoded_time(node: &Value) -> bool {
    match (node, node["connect.name"].as_str()) {
        (Value::Array(branches), _) => branches.iter().any(is_encoded_time),
        (_, Some(name)) => name.starts_with("io.debezium.time.") && node["type"] != "string",
        _ => node.get("items").is_some_and(is_encoded_time),
    }
}

/// Checks that each default has the type of its field.
pub(super) fn check(nodes: &Nodes) -> Result<(), String> {
    let mut check = Check { nodes, steps: 0 };
    for node in &nodes.list {
        let Node::Record(record) = node else { continue };
        for field in &record.fields {
            if field
                .default
                .as_ref()
                .is_some_and(|default| !check.fits(field.node, default))
            {
                let name = &field.name;
                let record = &record.names.name;
                let expected = nodes.get(field.node).type_name();
                return Err(if check.steps > STEPS_MAX {
                    format!(
                        "the default of the field {name:?} in {record:?} is too large to be checked"
                    )
                } else {
                    format!(
                        "the default of the field {name:?} in {record:?} does not fit its type {expected}"
                    )
                });
            }
        }
    }
    Ok(())
}

struct Check<'a> {
    nodes: &'a Nodes,
    steps: usize,
}

impl Check<'_> {
    /// Recurses only into the value, whose depth the JSON parser has limited. A union cannot
    /// contain a union.
    fn fits(&mut self, node: usize, value: &Value) -> bool {
        self.steps += 1;
        let nodes = self.nodes;
        match (nodes.get(node), value) {
            _ if self.steps > STEPS_MAX => false,
            (Node::Union(branches), _) => branches.iter().any(|branch| self.fits(*branch, value)),
            (Node::Array(item), Value::Array(items)) => {
                items.iter().all(|one| self.fits(*item, one))
            }
            (Node::Map(item), Value::Object(members)) => {
                members.values().all(|one| self.fits(*item, one))
            }
            (Node::Record(record), Value::Object(members)) => record.fields.iter().all(|field| {
                self.steps += 1;
                members
                    .get(&field.name)
                    .map_or(field.default.is_some(), |one| self.fits(field.node, one))
            }),
            (scalar, _) => fits_scalar(scalar, value),
        }
    }
}

fn fits_scalar(node: &Node, value: &Value) -> bool {
    match (node, value) {
        (Node::Null, Value::Null)
        | (Node::Boolean, Value::Bool(_))
        | (Node::Float | Node::Double, Value::Number(_))
        | (Node::String | Node::Bytes(_) | Node::Fixed(..), Value::String(_)) => true,
        (Node::Int(_), _) => value
            .as_i64()
            .is_some_and(|number| i32::try_from(number).is_ok()),
        (Node::Long(_), _) => value.is_i64(),
        (Node::Float | Node::Double, Value::String(text)) => {
            ["NaN", "INF", "Infinity", "-INF", "-Infinity"].contains(&text.as_str())
        }
        (Node::Bytes(Logical::None), Value::Array(bytes)) => bytes
            .iter()
            .all(|byte| byte.as_u64().is_some_and(|byte| byte < 256)),
        (Node::Enum(one), Value::String(symbol)) => {
            one.default.is_some() || one.symbols.contains(symbol)
        }
        _ => false,
    }
}
