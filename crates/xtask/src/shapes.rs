//! Generates the table of Kafka's message shapes from the JSON schemas in the kafka-clients jar.

use flate2::bufread::DeflateDecoder;
use rawzip::{CompressionMethod, ZipArchive};
use serde_json::Value;
use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Write;
use std::path::Path;
use std::{fs, io};

/// Folder of the schemas in the jar.
const FOLDER: &str = "common/message/";
/// Messages without an API key that brokers and clients exchange inside other messages.
const BLOBS: &[&str] = &["ConsumerProtocolAssignment", "ConsumerProtocolSubscription"];

/// Reads the schemas in `jar` and writes the table to `table`.
///
/// # Errors
/// Returns the file or schema that could not be read or written.
pub fn run(jar: &Path, table: &Path) -> Result<(), String> {
    let schemas = schemas(jar).map_err(|error| format!("{}: {error}", jar.display()))?;
    let mut messages = BTreeMap::new();
    let mut blobs = String::new();
    for (file, text) in schemas {
        let schema: Value = serde_json::from_str(&without_comments(&text))
            .map_err(|error| format!("{file}: {error}"))?;
        let name = word(&schema, "name").map_err(|error| format!("{file}: {error}"))?;
        let kind = schema["type"].as_str().unwrap_or_default();
        let has_key = matches!(kind, "request" | "response");
        let is_blob = BLOBS.contains(&name);
        if schema["validVersions"] == "none" || !(has_key || is_blob) {
            continue;
        }
        let flexible = schema["flexibleVersions"].as_str().unwrap_or("none");
        let body = Message::new(&schema)
            .fields()
            .map_err(|error| format!("{file}: {error}"))?;
        if has_key {
            let key = schema["apiKey"]
                .as_i64()
                .ok_or_else(|| format!("{file}: no apiKey"))?;
            let text = format!("{kind} {key} {name} {flexible}\n{body}");
            messages.insert((kind.to_owned(), key), text);
        } else {
            let _ = write!(blobs, "blob {name} {flexible}\n{body}");
        }
    }
    let origin = jar.file_name().unwrap_or_default().to_string_lossy();
    let head = format!(
        "# The shapes of Kafka's messages, from {origin}. Made by `cargo xtask shapes`; do not edit.\n"
    );
    let text = head + &messages.into_values().collect::<String>() + &blobs;
    fs::write(table, &text).map_err(|error| format!("{}: {error}", table.display()))?;
    println!("{}: {} lines", table.display(), text.lines().count());
    Ok(())
}

/// Returns the file name and the text of each schema in a jar.
fn schemas(jar: &Path) -> Result<Vec<(String, String)>, Box<dyn Error>> {
    let archive = ZipArchive::from_slice(fs::read(jar)?)?;
    let mut schemas = Vec::new();
    for header in archive.entries() {
        let header = header?;
        let path = String::from_utf8_lossy(header.file_path().as_bytes());
        let Some(file) = path.strip_prefix(FOLDER).filter(|it| it.ends_with(".json")) else {
            continue;
        };
        let entry = archive.get_entry(header.wayfinder())?;
        let text = if header.compression_method() == CompressionMethod::STORE {
            io::read_to_string(entry.verifying_reader(entry.data()))?
        } else {
            io::read_to_string(entry.verifying_reader(DeflateDecoder::new(entry.data())))?
        };
        schemas.push((file.to_owned(), text));
    }
    Ok(schemas)
}

/// Removes line comments, which Kafka's JSON schemas contain.
fn without_comments(text: &str) -> String {
    let mut clean = String::with_capacity(text.len());
    for line in text.lines() {
        let mut quoted = false;
        let mut escaped = false;
        let mut end = line.len();
        for (at, byte) in line.bytes().enumerate() {
            match byte {
                b'"' if !escaped => quoted = !quoted,
                b'/' if !quoted && line[at..].starts_with("//") => {
                    end = at;
                    break;
                }
                _ => {}
            }
            escaped = byte == b'\\' && !escaped;
        }
        clean.push_str(&line[..end]);
        clean.push('\n');
    }
    clean
}

fn word<'a>(value: &'a Value, key: &str) -> Result<&'a str, String> {
    value[key]
        .as_str()
        .ok_or_else(|| format!("no {key} in {value}"))
}

/// A schema with its common structs.
struct Message<'a> {
    schema: &'a Value,
    structs: BTreeMap<&'a str, &'a Value>,
}

impl<'a> Message<'a> {
    fn new(schema: &'a Value) -> Self {
        let shared = schema["commonStructs"].as_array().into_iter().flatten();
        let structs = shared
            .filter_map(|shape| Some((shape["name"].as_str()?, &shape["fields"])))
            .collect();
        Self { schema, structs }
    }

    fn fields(&self) -> Result<String, String> {
        let mut text = String::new();
        self.write(&self.schema["fields"], 1, &mut text)?;
        Ok(text)
    }

    fn write(&self, fields: &Value, depth: usize, text: &mut String) -> Result<(), String> {
        for field in fields.as_array().into_iter().flatten() {
            let name = word(field, "name")?;
            let kind = word(field, "type")?;
            let versions = word(field, "versions")?;
            if !field["flexibleVersions"].is_null() {
                return Err(format!(
                    "{name} has flexible versions of its own, which the table can't say"
                ));
            }
            let (array, element) = kind
                .strip_prefix("[]")
                .map_or(("", kind), |element| ("[]", element));
            let is_struct = element.starts_with(char::is_uppercase);
            let told = if is_struct { "struct" } else { element };
            let _ = write!(text, "{:depth$}{name} {array}{told} {versions}", "");
            if let Some(versions) = field["nullableVersions"].as_str() {
                let _ = write!(text, " null={versions}");
            }
            if let (Some(tag), Some(versions)) =
                (field["tag"].as_u64(), field["taggedVersions"].as_str())
            {
                let _ = write!(text, " tag={tag}@{versions}");
            }
            text.push('\n');
            if is_struct {
                let inner = if field["fields"].is_array() {
                    Some(&field["fields"])
                } else {
                    self.structs.get(element).copied()
                };
                self.write(
                    inner.ok_or_else(|| format!("no struct {element}"))?,
                    depth + 1,
                    text,
                )?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_jar_is_reported() {
        let jar = tempfile::NamedTempFile::new().unwrap();
        for content in ["PK\x05\x06", "no zip file"] {
            fs::write(&jar, content).unwrap();
            assert!(schemas(jar.path()).is_err(), "{content}");
        }
    }

    #[test]
    fn comments_go_and_texts_stay() {
        let clean = without_comments("{ // a\n \"about\": \"see http://x \\\" // y\" } // z\n");
        let value: Value = serde_json::from_str(&clean).expect("JSON");
        assert_eq!(value["about"], "see http://x \" // y");
    }

    #[test]
    fn structs_are_written_in_place() {
        let schema = serde_json::json!({
            "fields": [
                {"name": "A", "type": "[]S", "versions": "1+", "nullableVersions": "2+"},
                {"name": "T", "type": "string", "versions": "3+", "tag": 4, "taggedVersions": "3+"},
            ],
            "commonStructs": [{"name": "S", "fields": [{"name": "B", "type": "int32", "versions": "0+"}]}],
        });
        let text = Message::new(&schema).fields().expect("a valid schema");
        assert_eq!(
            text,
            " A []struct 1+ null=2+\n  B int32 0+\n T string 3+ tag=4@3+\n"
        );
    }
}
