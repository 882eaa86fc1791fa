//! Generates the types of decoded values in the languages of the function SDKs.

mod model;

use crate::Schema;
use model::{Member, Model, Struct, Type};
use std::collections::BTreeSet;

const RUST_KEYWORDS: &str = "abstract as async await become box break const continue crate do dyn \
    else enum extern false final fn for gen if impl in let loop macro match mod move mut override \
    priv pub ref return self static struct super trait true try type typeof unsafe unsized use \
    virtual where while yield";
const PYTHON_KEYWORDS: &str = "False None True and as assert async await break class continue def \
    del elif else except finally for from global if import in is lambda nonlocal not or pass raise \
    return try while with yield";
const NOTICE: &str = "Types of the decoded values, generated from the topic's schema.";

/// Language of generated types.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Language {
    /// Structs for serde.
    Rust,
    /// Exported interfaces.
    TypeScript,
    /// `TypedDict` classes.
    Python,
    /// Structs for `encoding/json` in the package `main`.
    Go,
}

/// Returns a source file in which the type `root` is the JSON form of the schema's values. Recursive
/// types and unions are any JSON.
#[must_use]
pub fn generate_types(schema: &Schema, language: Language, root: &str) -> String {
    let (model, whole) = Model::of(schema, root);
    let mut parts = Vec::from_iter(model.structs.iter().map(|one| match language {
        Language::Rust => rust_struct(one),
        Language::TypeScript => typescript_interface(one),
        Language::Python => python_class(one),
        Language::Go => go_struct(one),
    }));
    if whole != Type::Named(root.to_owned()) {
        parts.push(match language {
            Language::Rust => format!("pub type {root} = {};\n", rust(&whole)),
            Language::TypeScript => format!("export type {root} = {};\n", typescript(&whole)),
            Language::Python => format!("{root} = {}\n", python(&whole)),
            Language::Go => format!("type {root} = {}\n", go(&whole)),
        });
    }
    let body = parts.join(if language == Language::Python {
        "\n\n"
    } else {
        "\n"
    });
    match language {
        Language::Rust => format!("//! {NOTICE}\n\n{body}"),
        Language::TypeScript => format!("// {NOTICE}\n\n{body}"),
        Language::Python => format!(
            "\"\"\"{NOTICE}\"\"\"\n\nfrom typing import Any, NotRequired, TypedDict\n\n\n{body}"
        ),
        Language::Go if body.contains("json.RawMessage") => {
            format!("// {NOTICE}\n\npackage main\n\nimport \"encoding/json\"\n\n{body}")
        }
        Language::Go => format!("// {NOTICE}\n\npackage main\n\n{body}"),
    }
}

fn rust_struct(Struct { name, members }: &Struct) -> String {
    let mut taken = BTreeSet::new();
    let mut text = format!(
        "#[derive(Debug, Clone, Default, PartialEq, serde::Serialize, serde::Deserialize)]\npub struct {name} {{\n"
    );
    for member in members {
        let mut field = words(&member.name).join("_").to_lowercase();
        if RUST_KEYWORDS.split(' ').any(|word| word == field) {
            field.push('_');
        }
        let field = unique(field, &mut taken);
        if field != member.name {
            text.push_str(&format!("    #[serde(rename = {:?})]\n", member.name));
        }
        if member.is_optional {
            text.push_str("    #[serde(skip_serializing_if = \"Option::is_none\")]\n");
        }
        text.push_str(&format!(
            "    pub {field}: {},\n",
            rust(&member.stored_type())
        ));
    }
    text + "}\n"
}

fn rust(kind: &Type) -> String {
    match kind {
        Type::Boolean => "bool".to_owned(),
        Type::Int32 => "i32".to_owned(),
        Type::Int64 => "i64".to_owned(),
        Type::Uint64 => "u64".to_owned(),
        Type::Float => "f64".to_owned(),
        Type::Text => "String".to_owned(),
        Type::Any => "serde_json::Value".to_owned(),
        Type::List(item) => format!("Vec<{}>", rust(item)),
        Type::Map(value) => format!("std::collections::BTreeMap<String, {}>", rust(value)),
        Type::Nullable(inner) => format!("Option<{}>", rust(inner)),
        Type::Named(name) => name.clone(),
    }
}

fn typescript_interface(Struct { name, members }: &Struct) -> String {
    let mut text = format!("export interface {name} {{\n");
    for member in members {
        let key = if is_identifier(&member.name) {
            member.name.clone()
        } else {
            quoted(&member.name)
        };
        let mark = if member.is_optional { "?" } else { "" };
        text.push_str(&format!("  {key}{mark}: {};\n", typescript(&member.kind)));
    }
    text + "}\n"
}

fn typescript(kind: &Type) -> String {
    match kind {
        Type::Boolean => "boolean".to_owned(),
        Type::Int32 | Type::Float => "number".to_owned(),
        Type::Int64 | Type::Uint64 => "number | bigint".to_owned(),
        Type::Text => "string".to_owned(),
        Type::Any => "unknown".to_owned(),
        Type::List(item) => format!("Array<{}>", typescript(item)),
        Type::Map(value) => format!("{{ [key: string]: {} }}", typescript(value)),
        Type::Nullable(inner) => format!("{} | null", typescript(inner)),
        Type::Named(name) => name.clone(),
    }
}

fn python_class(Struct { name, members }: &Struct) -> String {
    let annotation = |member: &Member| {
        if member.is_optional {
            format!("NotRequired[{}]", python(&member.kind))
        } else {
            python(&member.kind)
        }
    };
    let is_attribute = |member: &Member| {
        is_identifier(&member.name) && !PYTHON_KEYWORDS.split(' ').any(|word| word == member.name)
    };
    if !members.is_empty() && members.iter().all(is_attribute) {
        let lines = members
            .iter()
            .map(|one| format!("    {}: {}\n", one.name, annotation(one)));
        return format!("class {name}(TypedDict):\n{}", String::from_iter(lines));
    }
    let lines = members
        .iter()
        .map(|one| format!("    {}: {},\n", quoted(&one.name), annotation(one)));
    format!(
        "{name} = TypedDict(\"{name}\", {{\n{}}})\n",
        String::from_iter(lines)
    )
}

fn python(kind: &Type) -> String {
    match kind {
        Type::Boolean => "bool".to_owned(),
        Type::Int32 | Type::Int64 | Type::Uint64 => "int".to_owned(),
        Type::Float => "float".to_owned(),
        Type::Text => "str".to_owned(),
        Type::Any => "Any".to_owned(),
        Type::List(item) => format!("list[{}]", python(item)),
        Type::Map(value) => format!("dict[str, {}]", python(value)),
        Type::Nullable(inner) => format!("{} | None", python(inner)),
        Type::Named(name) => name.clone(),
    }
}

fn go_struct(Struct { name, members }: &Struct) -> String {
    let mut taken = BTreeSet::new();
    let rows = Vec::from_iter(members.iter().map(|member| {
        let omit = if member.is_optional { ",omitempty" } else { "" };
        let tag = quoted(&format!("{}{omit}", member.name)).replace('`', "\\x60");
        [
            unique(pascal_case(&member.name), &mut taken),
            go(&member.stored_type()),
            tag,
        ]
    }));
    let [names, kinds] = [0, 1].map(|column: usize| {
        let widest = rows.iter().map(|row| row[column].len()).max();
        widest.unwrap_or(0).min(80)
    });
    let lines = rows
        .iter()
        .map(|[field, kind, tag]| format!("\t{field:names$} {kind:kinds$} `json:{tag}`\n"));
    format!("type {name} struct {{\n{}}}\n", String::from_iter(lines))
}

fn go(kind: &Type) -> String {
    match kind {
        Type::Boolean => "bool".to_owned(),
        Type::Int32 => "int32".to_owned(),
        Type::Int64 => "int64".to_owned(),
        Type::Uint64 => "uint64".to_owned(),
        Type::Float => "float64".to_owned(),
        Type::Text => "string".to_owned(),
        // `any` would round large integers.
        Type::Any => "json.RawMessage".to_owned(),
        Type::List(item) => format!("[]{}", go(item)),
        Type::Map(value) => format!("map[string]{}", go(value)),
        Type::Nullable(inner) => format!("*{}", go(inner)),
        Type::Named(name) => name.clone(),
    }
}

/// Splits a name into words of ASCII letters and digits. The first begins with a letter.
fn words(name: &str) -> Vec<String> {
    let mut spaced = String::new();
    for character in name.chars() {
        if character.is_ascii_uppercase() && spaced.ends_with(char::is_lowercase) {
            spaced.push(' ');
        }
        spaced.push(if character.is_ascii_alphanumeric() {
            character
        } else {
            ' '
        });
    }
    if !spaced.trim_start().starts_with(char::is_alphabetic) {
        spaced.insert_str(0, "field ");
    }
    spaced.split_whitespace().map(str::to_owned).collect()
}

fn pascal_case(name: &str) -> String {
    let mut words = words(name);
    for word in &mut words {
        word[..1].make_ascii_uppercase();
    }
    words.concat()
}

/// Returns `name`, with a number if it is taken.
fn unique(name: String, taken: &mut BTreeSet<String>) -> String {
    let mut candidate = name.clone();
    let mut number = 1;
    while !taken.insert(candidate.clone()) {
        number += 1;
        candidate = format!("{name}{number}");
    }
    candidate
}

fn is_identifier(name: &str) -> bool {
    name.starts_with(char::is_alphabetic)
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}
