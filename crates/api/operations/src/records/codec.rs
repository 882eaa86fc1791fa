//! Converts values between their stored form and JSON with the registered schemas.

use super::content::{RequestContent, ResponseContent, compact};
use millstream_record::Columns;
use millstream_schema::{JsonForm, Schema, SchemaLookup, SchemaType, value_subject, wire};
use millstream_task::Error;
use millstream_types::ErrorKind;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;
use utoipa::ToSchema;

/// Maximum number of schemas in the cache of one reader.
const SCHEMAS_MAX: usize = 1024;

/// The form in which keys and values are returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Decode {
    /// Keys and values are returned as stored.
    #[default]
    None,
    /// Values are decoded and returned as strings, Avro and Protobuf as JSON text.
    Text,
    /// Like `Text`, but objects and arrays are returned as JSON instead of strings.
    Json,
}

/// Decodes keys and values.
pub struct Decoder {
    decode: Decode,
    lookup: Arc<dyn SchemaLookup>,
    /// Binary schema of the topic, for values without the registry's prefix.
    topic_schema: Option<Arc<JsonForm>>,
    /// Schemas by id; `None` if the id is unknown.
    cache: HashMap<i32, Option<Arc<JsonForm>>>,
}

/// A stored key or value with the schema that decodes it.
pub(super) struct StoredForm<'a> {
    pub schema: Arc<JsonForm>,
    pub framed: wire::Framed<'a>,
    pub json: Cow<'a, [u8]>,
}

impl Decoder {
    pub fn new(topic: &str, decode: Decode, lookup: Arc<dyn SchemaLookup>) -> Self {
        let latest = lookup
            .latest(&value_subject(topic))
            .filter(|found| found.schema_type != SchemaType::Json);
        let topic_schema =
            latest.and_then(|found| json_form(&Schema::of(&found, lookup.as_ref()).ok()?));
        Self {
            decode,
            lookup,
            topic_schema,
            cache: HashMap::new(),
        }
    }

    /// Returns the key, value and headers of the record at `index` as a JSON object.
    pub fn record(&mut self, records: &Columns, index: usize) -> Value {
        let headers: Vec<_> = records
            .headers
            .get(index)
            .map(|(name, value)| (name, ResponseContent::Exact(value)))
            .collect();
        let key = self.key(records.keys.get(index));
        let value = self.value(records.values.get(index));
        json!({"key": key, "value": value, "headers": headers})
    }

    /// Returns a key as JSON if it has a schema, and otherwise as it is stored.
    pub fn readable_key<'a>(&mut self, key: &'a [u8]) -> Cow<'a, [u8]> {
        self.form_of_key(key).map_or(key.into(), |form| form.json)
    }

    /// Like [`Self::readable_key`], for a value.
    pub fn readable_value<'a>(&mut self, value: &'a [u8]) -> Cow<'a, [u8]> {
        self.form_of_value(value)
            .map_or(value.into(), |form| form.json)
    }

    /// Decodes a key. Only keys with the registry's prefix have a schema.
    pub(super) fn key<'a>(&mut self, key: Option<&'a [u8]>) -> ResponseContent<'a> {
        self.decode_content(key, None)
    }

    pub(super) fn value<'a>(&mut self, value: Option<&'a [u8]>) -> ResponseContent<'a> {
        self.decode_content(value, self.topic_schema.clone())
    }

    fn decode_content<'a>(
        &mut self,
        stored: Option<&'a [u8]>,
        topic_schema: Option<Arc<JsonForm>>,
    ) -> ResponseContent<'a> {
        let (Some(bytes), true) = (stored, self.decode != Decode::None) else {
            return ResponseContent::Exact(stored);
        };
        let decoded = self.form_of(bytes, topic_schema).map(|form| form.json);
        let text = match decoded
            .as_deref()
            .map_or(std::str::from_utf8(bytes), std::str::from_utf8)
        {
            Ok(text) => text.to_owned(),
            Err(_) => return ResponseContent::Exact(stored),
        };
        if self.decode == Decode::Json && text.trim_start().starts_with(['{', '[']) {
            let line = String::from_utf8(compact(&text))
                .ok()
                .and_then(|line| RawValue::from_string(line).ok());
            // An object that a client would parse as base64 bytes is returned as a string.
            if let Some(json) = line
                .filter(|json| matches!(RequestContent::parse(json), Ok(RequestContent::Json(_))))
            {
                return ResponseContent::Json(json);
            }
        }
        ResponseContent::Text(text)
    }

    pub(super) fn form_of_key<'a>(&mut self, key: &'a [u8]) -> Option<StoredForm<'a>> {
        self.form_of(key, None)
    }

    pub(super) fn form_of_value<'a>(&mut self, value: &'a [u8]) -> Option<StoredForm<'a>> {
        self.form_of(value, self.topic_schema.clone())
    }

    /// Decodes bytes with the schema that their prefix names, or else with that of the topic.
    fn form_of<'a>(
        &mut self,
        bytes: &'a [u8],
        topic_schema: Option<Arc<JsonForm>>,
    ) -> Option<StoredForm<'a>> {
        let decode = |schema: Arc<JsonForm>, framed: wire::Framed<'a>| {
            let json = match framed.id {
                Some(_) => schema.decode(framed.payload),
                None => schema.decode_bare(framed.payload),
            };
            Some(StoredForm {
                json: json.ok()?,
                framed,
                schema,
            })
        };
        let framed = wire::split(bytes);
        let bare = wire::Framed {
            id: None,
            payload: bytes,
        };
        let writer_schema = framed.id.and_then(|id| self.by_id(id));
        writer_schema
            .and_then(|schema| decode(schema, framed))
            .or_else(|| decode(topic_schema?, bare))
    }

    fn by_id(&mut self, id: i32) -> Option<Arc<JsonForm>> {
        if self.cache.len() >= SCHEMAS_MAX {
            self.cache.clear();
        }
        let lookup = self.lookup.as_ref();
        self.cache
            .entry(id)
            .or_insert_with(|| json_form(&Schema::of(&lookup.by_id(id)?, lookup).ok()?))
            .clone()
    }
}

fn json_form(schema: &Schema) -> Option<Arc<JsonForm>> {
    JsonForm::new(schema.clone()).ok().map(Arc::new)
}

/// Selects the values that are checked and encoded with the topic's schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Encode {
    /// Only JSON values. Strings and base64 are stored unchanged.
    Json,
    /// Also strings, which contain JSON.
    Text,
}

/// Encodes values with the newest schema of a topic.
pub struct Encoder {
    encode: Encode,
    form: JsonForm,
    /// Prefix of each value: the schema's id, which Avro and Protobuf consumers need.
    prefix: Vec<u8>,
    lookup: Arc<dyn SchemaLookup>,
}

impl Encoder {
    /// Creates an encoder, or returns `None` if the topic has no schema.
    ///
    /// # Errors
    /// The registered schema is not usable.
    pub fn new(
        topic: &str,
        encode: Encode,
        lookup: Arc<dyn SchemaLookup>,
    ) -> Result<Option<Self>, Error> {
        let subject = value_subject(topic);
        let Some(latest) = lookup.latest(&subject) else {
            return Ok(None);
        };
        let form = Schema::of(&latest, lookup.as_ref())
            .and_then(JsonForm::new)
            .map_err(|error| {
                Error::new(
                    ErrorKind::Invalid,
                    format!("the schema registered under {subject:?} can't be used: {error}"),
                )
            })?;
        let prefix = match latest.schema_type {
            SchemaType::Avro | SchemaType::Protobuf => wire::prefix(latest.id).to_vec(),
            // Every consumer can read JSON without a prefix, but only consumers with a registry
            // client can read it with one.
            SchemaType::Json => Vec::new(),
        };
        Ok(Some(Self {
            encode,
            form,
            prefix,
            lookup,
        }))
    }

    /// Returns the value to store.
    ///
    /// # Errors
    /// The value does not match the schema. The message contains the field and the reason.
    pub fn value(&self, content: RequestContent) -> Result<RequestContent, String> {
        let json = match content {
            RequestContent::Json(json) => json,
            RequestContent::Text(text)
                if self.encode == Encode::Text && !self.is_encoded(&text) =>
            {
                text
            }
            other => return Ok(other),
        };
        let encoded = self.form.encode(&json).map_err(|error| error.to_string())?;
        Ok(RequestContent::Bytes(
            [&self.prefix, encoded.as_ref()].concat(),
        ))
    }

    /// Returns whether a value already starts with the id of a known schema.
    fn is_encoded(&self, value: &[u8]) -> bool {
        wire::split(value)
            .id
            .is_some_and(|id| self.lookup.by_id(id).is_some())
    }
}
