//! Bounds the recursion of the validator. It follows `$ref` on the stack, and a chain of references
//! can be repeated for each level of a value.

use crate::text::Json;
use percent_encoding::percent_decode_str;
use std::collections::HashSet;

/// Maximum number of nested subschemas in a chain of references.
const CHAIN_MAX: usize = 1_000;
/// Maximum number of nested subschemas for a whole value.
const NESTED_MAX: usize = 10_000;

const REFERENCES: [&str; 3] = ["$ref", "$dynamicRef", "$recursiveRef"];
/// Keywords with which a subschema becomes a target without a JSON pointer.
const ANCHORS: [&str; 5] = ["$id", "id", "$anchor", "$dynamicAnchor", "$recursiveAnchor"];
/// Keywords for which the library also compiles references on the stack, and through all levels of
/// a value.
const UNEVALUATED: [&str; 2] = ["unevaluatedProperties", "unevaluatedItems"];

/// Checks the chains of references in a schema and the documents that it uses. Returns the maximum
/// depth of a value.
///
/// A chain passes each target once. References are not resolved: a subschema counts as a target if
/// some pointer ends with its name.
pub(super) fn value_depth_max(documents: &[&Json]) -> Result<usize, String> {
    let mut names = HashSet::new();
    documents
        .iter()
        .for_each(|document| collect_names(document, &mut names));
    let deepest = documents
        .iter()
        .map(|document| document.depth())
        .max()
        .unwrap_or_default();
    let chain = |levels: Levels| {
        deepest
            + documents
                .iter()
                .map(|document| of_targets(document, true, &names, levels))
                .sum::<usize>()
    };
    let per_level = chain(levels_in_place);
    let is_unevaluated = documents
        .iter()
        .any(|document| levels_to(document, &UNEVALUATED) > 0);
    let longest = if is_unevaluated {
        chain(|target| levels_to(target, &REFERENCES))
    } else {
        per_level
    };
    if longest > CHAIN_MAX {
        return Err(format!(
            "its $refs can form a chain of {longest} subschemas, and the limit is {CHAIN_MAX}"
        ));
    }
    Ok(NESTED_MAX / per_level.max(1) - 1)
}

/// Returns the number of subschemas that a target adds to a chain.
type Levels = fn(&Json) -> usize;

fn collect_names(schema: &Json, names: &mut HashSet<String>) {
    for reference in REFERENCES
        .iter()
        .filter_map(|keyword| schema.get(keyword)?.as_str())
    {
        let pointer = percent_decode_str(reference).decode_utf8_lossy();
        let name = pointer
            .rsplit('/')
            .next()
            .unwrap_or_default()
            .replace("~1", "/")
            .replace("~0", "~");
        names.extend(name.parse::<usize>().map(|index| index.to_string()));
        names.insert(name);
    }
    let children = schema
        .members()
        .iter()
        .map(|(_, member)| member)
        .chain(schema.items());
    children.for_each(|child| collect_names(child, names));
}

fn of_targets(schema: &Json, is_named: bool, names: &HashSet<String>, levels: Levels) -> usize {
    let is_target = is_named || ANCHORS.iter().any(|keyword| schema.get(keyword).is_some());
    let members = schema
        .members()
        .iter()
        .map(|(name, member)| of_targets(member, names.contains(name), names, levels));
    let items = schema.items().iter().enumerate();
    let items = items
        .map(|(index, item)| of_targets(item, names.contains(&index.to_string()), names, levels));
    members.chain(items).sum::<usize>() + if is_target { levels(schema) } else { 0 }
}

/// Returns the number of subschemas down to the deepest reference that applies to the same value,
/// or 0 without one.
fn levels_in_place(schema: &Json) -> usize {
    let deepest = |subschemas: &mut dyn Iterator<Item = &Json>| {
        subschemas.map(levels_in_place).max().unwrap_or(0)
    };
    let levels = schema.members().iter().map(|(keyword, value)| {
        let below = match keyword.as_str() {
            "allOf" | "anyOf" | "oneOf" => deepest(&mut value.items().iter()),
            "dependencies" | "dependentSchemas" => {
                deepest(&mut value.members().iter().map(|(_, one)| one))
            }
            "not" | "if" | "then" | "else" => levels_in_place(value),
            other => return usize::from(REFERENCES.contains(&other)),
        };
        below + usize::from(below > 0)
    });
    levels.max().unwrap_or(0)
}

/// Returns the number of arrays and objects down to the deepest of `keywords`, or 0 without one.
fn levels_to(schema: &Json, keywords: &[&str]) -> usize {
    let children = schema
        .members()
        .iter()
        .map(|(_, member)| member)
        .chain(schema.items());
    match children.map(|child| levels_to(child, keywords)).max() {
        Some(below @ 1..) => below + 1,
        _ => usize::from(keywords.iter().any(|keyword| schema.get(keyword).is_some())),
    }
}
