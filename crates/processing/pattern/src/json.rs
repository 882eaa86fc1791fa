//! JSON in two forms: events, which preserve repeated fields, and documents, which refuse them.

use crate::error::Error;
use crate::number::Number;
use crate::pattern::{EVENT_BYTES_MAX, check_size};
use crate::test::Scalar;
use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, Error as _, MapAccess, SeqAccess, Visitor,
};
use serde_json::{Map, Value};
use std::fmt;
use std::marker::PhantomData;

/// A parsed event. The bus accepts only events that this parser accepts, so rules can read every
/// event on a bus.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event(pub(crate) Node);

/// A JSON value. Objects preserve fields with the same name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Node {
    Scalar(Scalar),
    Array(Vec<Self>),
    Object(Vec<(String, Self)>),
}

impl Event {
    /// Parses an event.
    ///
    /// # Errors
    /// [`Error::TooLarge`], and [`Error::Json`] for invalid JSON, more than 127 nested levels, half
    /// a surrogate pair (`\ud800`) or a number beyond 64-bit floats.
    pub fn parse(bytes: &[u8]) -> Result<Self, Error> {
        check_size("event", bytes.len(), EVENT_BYTES_MAX)?;
        match serde_json::from_slice(bytes) {
            Ok(node) => Ok(Self(node)),
            Err(error) => Err(Error::Json {
                what: "event",
                problem: error.to_string(),
            }),
        }
    }

    /// Returns the text of a top-level field.
    #[must_use]
    pub fn text(&self, name: &str) -> Option<&str> {
        let Node::Object(fields) = &self.0 else {
            return None;
        };
        match fields.iter().find(|(known, _)| known == name) {
            Some((_, Node::Scalar(Scalar::Text(text)))) => Some(text),
            _ => None,
        }
    }
}

/// Deserializes a JSON value and refuses objects with a repeated field, of which only the last
/// value would remain.
///
/// # Errors
/// An error of the deserializer, or one with the name of the repeated field.
pub fn distinct<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Value, D::Error> {
    Reader::default().deserialize(deserializer)
}

/// Target type for parsed JSON values.
trait JsonTarget: Sized {
    fn scalar(value: Value) -> Self;
    fn array(elements: Vec<Self>) -> Self;
    /// Returns the object, or the name of a field that is not allowed.
    fn object(fields: Vec<(String, Self)>) -> Result<Self, String>;
}

impl JsonTarget for Node {
    fn scalar(value: Value) -> Self {
        Self::Scalar(match value {
            Value::Bool(boolean) => Scalar::Boolean(boolean),
            Value::Number(number) => Scalar::Number(Number::of(&number)),
            Value::String(text) => Scalar::Text(text),
            Value::Null | Value::Array(_) | Value::Object(_) => Scalar::Null,
        })
    }

    fn array(elements: Vec<Self>) -> Self {
        Self::Array(elements)
    }

    fn object(fields: Vec<(String, Self)>) -> Result<Self, String> {
        Ok(Self::Object(fields))
    }
}

impl JsonTarget for Value {
    fn scalar(value: Value) -> Self {
        value
    }

    fn array(elements: Vec<Self>) -> Self {
        Self::Array(elements)
    }

    fn object(fields: Vec<(String, Self)>) -> Result<Self, String> {
        let mut object = Map::new();
        for (name, value) in fields {
            if object.contains_key(&name) {
                return Err(name);
            }
            object.insert(name, value);
        }
        Ok(Self::Object(object))
    }
}

/// Deserializes any JSON value to a [`JsonTarget`].
struct Reader<F>(PhantomData<F>);

impl<F> Default for Reader<F> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<'de, F: JsonTarget> DeserializeSeed<'de> for Reader<F> {
    type Value = F;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<F, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de, F: JsonTarget> Visitor<'de> for Reader<F> {
    type Value = F;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<F, E> {
        Ok(F::scalar(Value::Null))
    }

    fn visit_bool<E>(self, value: bool) -> Result<F, E> {
        Ok(F::scalar(value.into()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<F, E> {
        Ok(F::scalar(value.into()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<F, E> {
        Ok(F::scalar(value.into()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<F, E> {
        Ok(F::scalar(value.into()))
    }

    fn visit_str<E>(self, value: &str) -> Result<F, E> {
        Ok(F::scalar(value.into()))
    }

    fn visit_string<E>(self, value: String) -> Result<F, E> {
        Ok(F::scalar(value.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<F, A::Error> {
        let mut elements = Vec::new();
        while let Some(element) = sequence.next_element_seed(Self::default())? {
            elements.push(element);
        }
        Ok(F::array(elements))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<F, A::Error> {
        let mut fields = Vec::new();
        while let Some(name) = map.next_key()? {
            fields.push((name, map.next_value_seed(Self::default())?));
        }
        F::object(fields).map_err(|name| {
            A::Error::custom(format!("the field {name:?} appears twice in one object"))
        })
    }
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Reader::default().deserialize(deserializer)
    }
}
