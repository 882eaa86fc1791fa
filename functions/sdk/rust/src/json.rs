//! Parses JSON. With serde_json's `arbitrary_precision`, a `Value` keeps the digits of a number, but
//! serde's buffer for tagged enums and flattened fields gets a fraction as a map, which no `f64`
//! accepts. The adapter in this file gives it an `f64` whenever that loses no digit.

use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};
use serde_json::de::Read;
use serde_json::value::RawValue;
use serde_json::{Number, Value};
use std::any::type_name;
use std::fmt;

/// Significant digits that identify an `f64`.
const DOUBLE_DIGITS: usize = 17;

/// Parses JSON like `serde_json::from_slice`. Use it for types with `#[serde(tag)]`,
/// `#[serde(untagged)]` or `#[serde(flatten)]`, in which that function cannot read an `f64` here.
///
/// # Errors
/// Returns an error if the text is not JSON or does not fit `T`.
pub fn from_json<'a, T: Deserialize<'a>>(json: &'a [u8]) -> serde_json::Result<T> {
    whole(serde_json::Deserializer::from_slice(json))
}

#[inline]
pub(crate) fn from_text<'a, T: Deserialize<'a>>(json: &'a str) -> serde_json::Result<T> {
    whole(serde_json::Deserializer::from_str(json))
}

#[inline]
fn whole<'a, T: Deserialize<'a>>(
    mut parser: serde_json::Deserializer<impl Read<'a>>,
) -> serde_json::Result<T> {
    let value = T::deserialize(Adapter(&mut parser))?;
    parser.end().map(|()| value)
}

/// Returns the `f64` of a number with a fraction or an exponent, if it has the same digits.
fn exact_double(text: &str) -> Option<f64> {
    let digits = |text: &str| {
        let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
        mantissa
            .replace(['-', '.'], "")
            .trim_matches('0')
            .to_owned()
    };
    let number: f64 = text.parse().ok()?;
    let own = digits(text);
    let precision = own.len().saturating_sub(1);
    let is_exact = precision < DOUBLE_DIGITS
        && (digits(&format!("{number:e}")) == own
            || digits(&format!("{number:.precision$e}")) == own);
    (is_exact && (text == "-0" || text.contains(['.', 'e', 'E']))).then_some(number)
}

/// Wraps each part of serde's protocol, so that it sees every `deserialize_any` at any depth.
struct Adapter<T>(T);

macro_rules! forward_requests {
    ($($method:ident($($name:ident: $kind:ty),*))*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, $($name: $kind,)* visitor: V) -> Result<V::Value, Self::Error> {
            self.0.$method($($name,)* Adapter(visitor))
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Adapter<D> {
    type Error = D::Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        if [type_name::<Value>(), type_name::<Number>()].contains(&type_name::<V::Value>()) {
            return self.0.deserialize_any(visitor);
        }
        let text = <&RawValue>::deserialize(self.0)?.get();
        let mut parser = serde_json::Deserializer::from_str(text);
        let parsed = match exact_double(text) {
            Some(number) => visitor.visit_f64(number),
            None if text.starts_with(['{', '[']) => parser.deserialize_any(Adapter(visitor)),
            // The map that stands for a long number has no JSON in it.
            None => parser.deserialize_any(visitor),
        };
        parsed.map_err(D::Error::custom)
    }

    forward_requests! {
        deserialize_bool() deserialize_char() deserialize_str() deserialize_string()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_f32() deserialize_f64() deserialize_bytes() deserialize_byte_buf()
        deserialize_option() deserialize_unit() deserialize_seq() deserialize_map()
        deserialize_identifier() deserialize_ignored_any()
        deserialize_unit_struct(name: &'static str)
        deserialize_newtype_struct(name: &'static str)
        deserialize_tuple(len: usize)
        deserialize_tuple_struct(name: &'static str, len: usize)
        deserialize_struct(name: &'static str, fields: &'static [&'static str])
        deserialize_enum(name: &'static str, variants: &'static [&'static str])
    }
}

macro_rules! forward_values {
    ($($method:ident($($kind:ty)?))*) => {$(
        forward_values!(@one $method $(value: $kind)?);
    )*};
    (@one $method:ident $($name:ident: $kind:ty)?) => {
        #[inline]
        fn $method<E: Error>(self $(, $name: $kind)?) -> Result<V::Value, E> {
            self.0.$method($($name)?)
        }
    };
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Adapter<V> {
    type Value = V::Value;

    fn expecting(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        self.0.expecting(formatter)
    }

    // serde_json calls no other methods for plain values.
    forward_values! {
        visit_bool(bool) visit_i64(i64) visit_i128(i128) visit_u64(u64) visit_u128(u128)
        visit_f64(f64) visit_str(&str) visit_borrowed_str(&'de str) visit_string(String)
        visit_bytes(&[u8]) visit_borrowed_bytes(&'de [u8]) visit_none() visit_unit()
    }

    #[inline]
    fn visit_some<D: Deserializer<'de>>(self, inner: D) -> Result<V::Value, D::Error> {
        self.0.visit_some(Adapter(inner))
    }

    #[inline]
    fn visit_newtype_struct<D: Deserializer<'de>>(self, inner: D) -> Result<V::Value, D::Error> {
        self.0.visit_newtype_struct(Adapter(inner))
    }

    #[inline]
    fn visit_seq<A: SeqAccess<'de>>(self, elements: A) -> Result<V::Value, A::Error> {
        self.0.visit_seq(Adapter(elements))
    }

    #[inline]
    fn visit_map<A: MapAccess<'de>>(self, members: A) -> Result<V::Value, A::Error> {
        self.0.visit_map(Adapter(members))
    }

    #[inline]
    fn visit_enum<A: EnumAccess<'de>>(self, variant: A) -> Result<V::Value, A::Error> {
        self.0.visit_enum(Adapter(variant))
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Adapter<S> {
    type Value = S::Value;

    #[inline]
    fn deserialize<D: Deserializer<'de>>(self, inner: D) -> Result<S::Value, D::Error> {
        self.0.deserialize(Adapter(inner))
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Adapter<A> {
    type Error = A::Error;

    #[inline]
    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        self.0.next_element_seed(Adapter(seed))
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Adapter<A> {
    type Error = A::Error;

    #[inline]
    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        self.0.next_key_seed(seed)
    }

    #[inline]
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.0.next_value_seed(Adapter(seed))
    }
}

impl<'de, A: EnumAccess<'de>> EnumAccess<'de> for Adapter<A> {
    type Error = A::Error;
    type Variant = Adapter<A::Variant>;

    fn variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> Result<(S::Value, Self::Variant), A::Error> {
        let (name, content) = self.0.variant_seed(seed)?;
        Ok((name, Adapter(content)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Adapter<A> {
    type Error = A::Error;

    fn unit_variant(self) -> Result<(), A::Error> {
        self.0.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        self.0.newtype_variant_seed(Adapter(seed))
    }

    forward_requests! {
        tuple_variant(len: usize)
        struct_variant(fields: &'static [&'static str])
    }
}
