//! Extractor for query parameters.

use crate::response::error_response;
use axum::extract::FromRequestParts;
use axum::http::Uri;
use axum::http::request::Parts;
use axum::response::Response;
use millstream_task::Error;
use millstream_types::ErrorKind;
use serde::de::value::{Error as ValueError, MapDeserializer};
use serde::de::{DeserializeOwned, Deserializer, Error as _, IntoDeserializer, Visitor};
use serde::forward_to_deserialize_any;

/// Query parameters as a `T`. Booleans are accepted in any case, because Python clients send
/// `False` (`test_compatibility` of confluent-kafka).
pub struct Query<T>(pub T);

impl<S: Send + Sync, T: DeserializeOwned> FromRequestParts<S> for Query<T> {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, Response> {
        parse(&parts.uri)
            .map(Self)
            .map_err(|error| error_response(parts.uri.path(), error))
    }
}

fn parse<T: DeserializeOwned>(uri: &Uri) -> Result<T, Error> {
    let invalid = |reason: String| {
        Error::new(
            ErrorKind::Invalid,
            format!("the URL's query string is invalid: {reason}"),
        )
    };
    let pairs = axum::extract::Query::<Vec<(String, String)>>::try_from_uri(uri);
    let pairs = pairs.map_err(|rejection| invalid(rejection.body_text()))?.0;
    let parameters = pairs
        .into_iter()
        .map(|(name, text)| (name.clone(), Parameter { name, text }));
    T::deserialize(MapDeserializer::new(parameters))
        .map_err(|error: ValueError| invalid(error.to_string()))
}

/// A parameter value, deserialized to the type that the field asks for.
struct Parameter {
    name: String,
    text: String,
}

impl IntoDeserializer<'_, ValueError> for Parameter {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl Parameter {
    fn invalid_value(&self, expected: &str) -> ValueError {
        ValueError::custom(format_args!(
            "{}={}: expected {expected}",
            self.name, self.text
        ))
    }
}

macro_rules! numbers {
    ($($deserialize:ident $visit:ident),*) => {
        $(
            fn $deserialize<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
                match self.text.parse() {
                    Ok(number) => visitor.$visit(number),
                    Err(_) => Err(self.invalid_value("a number in its range")),
                }
            }
        )*
    };
}

impl<'de> Deserializer<'de> for Parameter {
    type Error = ValueError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        visitor.visit_string(self.text)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        match self.text.to_ascii_lowercase().as_str() {
            "true" | "1" => visitor.visit_bool(true),
            "false" | "0" => visitor.visit_bool(false),
            _ => Err(self.invalid_value("true or false")),
        }
    }

    numbers!(
        deserialize_i8 visit_i8, deserialize_i16 visit_i16, deserialize_i32 visit_i32, deserialize_i64 visit_i64,
        deserialize_u8 visit_u8, deserialize_u16 visit_u16, deserialize_u32 visit_u32, deserialize_u64 visit_u64,
        deserialize_f32 visit_f32, deserialize_f64 visit_f64
    );

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, ValueError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ValueError> {
        visitor.visit_enum(self.text.into_deserializer())
    }

    forward_to_deserialize_any! {
        char str string bytes byte_buf unit unit_struct seq tuple tuple_struct map struct identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;

    #[derive(Debug, PartialEq, Eq, Deserialize)]
    struct Flags {
        #[serde(default)]
        verbose: bool,
        #[serde(default)]
        limit: Option<u64>,
        #[serde(default)]
        prefix: String,
    }

    fn read(query: &str) -> Result<Flags, String> {
        parse(&format!("/subjects?{query}").parse().unwrap()).map_err(|error| error.message)
    }

    #[test]
    fn booleans_are_read_in_any_case() {
        for (text, verbose) in [
            ("False", false),
            ("True", true),
            ("TRUE", true),
            ("true", true),
            ("0", false),
        ] {
            assert_eq!(
                read(&format!("verbose={text}")).unwrap().verbose,
                verbose,
                "{text}"
            );
        }
    }

    #[test]
    fn other_parameters_keep_their_type_and_text() {
        let flags = read("prefix=True%20a&limit=7&normalize=False").unwrap();
        assert_eq!(
            flags,
            Flags {
                verbose: false,
                limit: Some(7),
                prefix: "True a".into()
            }
        );
    }

    #[test]
    fn error_names_the_value_and_the_expected_type() {
        let error = read("verbose=maybe").unwrap_err();
        assert_eq!(
            error,
            "the URL's query string is invalid: verbose=maybe: expected true or false"
        );
        assert!(
            read("limit=-1")
                .unwrap_err()
                .contains("limit=-1: expected a number")
        );
    }
}
