//! Text search over keys, values and headers, in the forms in which people see them.

use super::codec::Decoder;
use super::content::{ResponseContent, compact};
use super::function::DecoderFunction;
use crate::query::{Condition, Matches};
use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use millstream_record::Columns;
use millstream_runtime::Compute;
use millstream_task::Error;
use millstream_types::ErrorKind;
use serde_json::Value;
use std::sync::Arc;
use tokio::sync::Mutex;

/// Selects the records that contain a text, in any case, and meet another condition.
pub struct TextSearch {
    needle: Arc<Needle>,
    decoder: Arc<Mutex<Decoder>>,
    compute: Compute,
    other: Option<Arc<dyn Condition>>,
    function: Option<Arc<dyn DecoderFunction>>,
}

/// The text in lower case, and its forms without the white space of formatted JSON.
struct Needle(Vec<String>);

impl TextSearch {
    pub fn new(
        text: &str,
        decoder: Decoder,
        compute: Compute,
        other: Option<Arc<dyn Condition>>,
        function: Option<Arc<dyn DecoderFunction>>,
    ) -> Self {
        Self {
            needle: Arc::new(Needle::new(text)),
            decoder: Arc::new(Mutex::new(decoder)),
            compute,
            other,
            function,
        }
    }
}

#[async_trait]
impl Condition for TextSearch {
    async fn matches(&self, partition: i32, records: Arc<Columns>) -> Result<Matches, Error> {
        let mut matches = match &self.other {
            Some(other) => other.matches(partition, records.clone()).await?,
            None => Matches {
                rows: (0..).take(records.len()).collect(),
                quarantined: 0,
            },
        };
        let needle = self.needle.clone();
        let mut decoder = self.decoder.clone().lock_owned().await;
        if let Some(function) = &self.function {
            for row in std::mem::take(&mut matches.rows) {
                let shown = function
                    .decode(partition, &records, row as usize)
                    .await?
                    .records;
                if (0..shown.len()).any(|at| needle.is_in_record(&shown, at, &mut decoder)) {
                    matches.rows.push(row);
                }
            }
            return Ok(matches);
        }
        let search = async move {
            matches
                .rows
                .retain(|at| needle.is_in_record(&records, *at as usize, &mut decoder));
            matches
        };
        let found = self.compute.run(search).await;
        found.map_err(|error| Error::new(ErrorKind::Unavailable, error.to_string()))
    }
}

impl Needle {
    fn new(text: &str) -> Self {
        let text = lower(text);
        let compacted = if text.starts_with(['"', '{', '[']) {
            String::from_utf8_lossy(&compact(&text)).into_owned()
        } else {
            text.replace("\": ", "\":")
        };
        let mut forms = vec![text, compacted];
        forms.dedup();
        Self(forms)
    }

    fn is_in_record(&self, records: &Columns, at: usize, decoder: &mut Decoder) -> bool {
        let is_in_header = |(name, value): (&str, Option<&[u8]>)| {
            let text = String::from_utf8_lossy(value.unwrap_or_default());
            self.is_in(&format!("{name}: {text}"))
                || self.is_in(&format!("{name}={text}"))
                || self.is_in_content(&ResponseContent::Exact(value))
        };
        self.is_in_content(&decoder.value(records, at))
            || self.is_in_content(&decoder.key(records, at))
            || records.headers.get(at).any(is_in_header)
    }

    fn is_in_content(&self, content: &ResponseContent<'_>) -> bool {
        match content {
            ResponseContent::Exact(None) => false,
            ResponseContent::Exact(Some(bytes)) => match std::str::from_utf8(bytes) {
                Ok(text) => self.is_in_text(text),
                Err(_) => {
                    self.is_in(&String::from_utf8_lossy(bytes))
                        || self.is_in(&STANDARD.encode(bytes))
                }
            },
            ResponseContent::Text(text) => self.is_in_text(text),
            ResponseContent::Json(json) => self.is_in_text(json.get()),
        }
    }

    /// Searches text. JSON is also searched without its white space, and with its escapes resolved.
    fn is_in_text(&self, text: &str) -> bool {
        if self.is_in(text) {
            return true;
        }
        if !text.trim_start().starts_with(['"', '{', '[']) {
            return false;
        }
        self.is_in(&String::from_utf8_lossy(&compact(text)))
            || (text.contains('\\')
                && serde_json::from_str::<Value>(text)
                    .is_ok_and(|json| self.is_in(&json.to_string()) || self.is_in_strings(&json)))
    }

    fn is_in_strings(&self, json: &Value) -> bool {
        match json {
            Value::String(text) => self.is_in(text),
            Value::Array(items) => items.iter().any(|item| self.is_in_strings(item)),
            Value::Object(fields) => fields
                .iter()
                .any(|(name, value)| self.is_in(name) || self.is_in_strings(value)),
            Value::Null | Value::Bool(_) | Value::Number(_) => false,
        }
    }

    fn is_in(&self, text: &str) -> bool {
        let text = lower(text);
        self.0.iter().any(|form| text.contains(form.as_str()))
    }
}

/// Returns text in lower case. The two Greek sigmas become one, because the choice between them
/// depends on the next letter, which a part of a word lacks.
fn lower(text: &str) -> String {
    let text = text.to_lowercase();
    if text.is_ascii() {
        text
    } else {
        text.replace('ς', "σ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::Decode;
    use millstream_schema::{MemorySchemas, SchemaType};

    #[test]
    fn every_text_that_is_shown_is_found() {
        let schemas = MemorySchemas::new();
        let schema = r#"{"type":"record","name":"K","fields":[{"name":"id","type":"int"}]}"#;
        schemas
            .register("t-key", SchemaType::Avro, schema, &[])
            .unwrap();
        let mut decoder = Decoder::new("t", Decode::Text, Arc::new(schemas));
        let value =
            r#"{"lines":[{"sku":"SKU-42"}], "city" : "Z\u00fcrich", "path":"a\\b\/c", "n":1.10}"#;
        let headers = [
            ("trace", Some(&b"Abc"[..])),
            ("binary", Some(b"\xff\xfe\xfd")),
        ];
        let mut records = Columns::default();
        records.push(
            0,
            Some(b"\0\0\0\0\x01\xce\x49"),
            Some(value.as_bytes()),
            headers,
        );
        let mut is_found = |text| Needle::new(text).is_in_record(&records, 0, &mut decoder);
        for text in [
            "sku-42",
            "\"sku\": \"SKU",
            "city\": \"Z",
            "ZÜRICH",
            "a\\b/c",
            "1.10",
            "4711",
            "\"id\": 4711",
            "trace: abc",
            "trace=abc",
            "//79",
        ] {
            assert!(is_found(text), "{text}");
        }
        for text in ["SKU-43", "SKU -42", "4711{", "null"] {
            assert!(!is_found(text), "{text}");
        }
    }
}
