//! Finds the parts of a value that serde_json writes as `null` although they are not `None`.

use serde::ser::{self, Error as _, Serialize, Serializer};
use serde_json::Error;

/// Returns an error if a part of the value would not come back from its JSON.
pub(crate) fn check<T: Serialize + ?Sized>(value: &T) -> Result<(), String> {
    let checked = value.serialize(Check::<true>::MEMBER);
    checked.map_err(|error| format!("the state would not come back as it is: {error}"))
}

/// Returns an error if the value has NaN or an infinity, which its `json` has as `null`.
pub(crate) fn check_finite<T: Serialize + ?Sized>(value: &T, json: &[u8]) -> Result<(), Error> {
    if json.windows(4).any(|word| word == b"null") {
        value.serialize(Check::<false>::MEMBER)?;
    }
    Ok(())
}

#[derive(Clone, Copy)]
struct Check<const IS_STATE: bool> {
    /// Set if `null` in this place would be read as the `None` of an enclosing option.
    is_in_some: bool,
}

impl<const IS_STATE: bool> Check<IS_STATE> {
    const MEMBER: Self = Self { is_in_some: false };
}

macro_rules! accept {
    ($ok:ty = $value:expr; $($method:ident($($kind:ty),*))*) => {$(
        fn $method(self, $(_: $kind),*) -> Result<$ok, Error> {
            Ok($value)
        }
    )*};
}

impl<const IS_STATE: bool> Serializer for Check<IS_STATE> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    accept! { () = ();
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_unit_variant(&'static str, u32, &'static str)
    }

    accept! { Self = Self::MEMBER;
        serialize_seq(Option<usize>) serialize_map(Option<usize>) serialize_tuple(usize)
        serialize_struct(&'static str, usize) serialize_tuple_struct(&'static str, usize)
        serialize_tuple_variant(&'static str, u32, &'static str, usize)
        serialize_struct_variant(&'static str, u32, &'static str, usize)
    }

    fn serialize_f32(self, number: f32) -> Result<(), Error> {
        self.serialize_f64(number.into())
    }

    fn serialize_f64(self, number: f64) -> Result<(), Error> {
        if number.is_finite() {
            return Ok(());
        }
        Err(Error::custom(format!(
            "it has {number}; expected a finite number"
        )))
    }

    fn serialize_unit(self) -> Result<(), Error> {
        if IS_STATE && self.is_in_some {
            return Err(Error::custom(
                "it has a null in Some, which would become None; use an enum",
            ));
        }
        Ok(())
    }

    fn serialize_none(self) -> Result<(), Error> {
        self.serialize_unit()
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<(), Error> {
        self.serialize_unit()
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        value.serialize(Self { is_in_some: true })
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        value.serialize(Self::MEMBER)
    }
}

macro_rules! members {
    ($($collection:ident { $($method:ident($($name:ty)?))* })*) => {$(
        impl<const IS_STATE: bool> ser::$collection for Check<IS_STATE> {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? value: &T) -> Result<(), Error> {
                value.serialize(Self::MEMBER)
            })*

            fn end(self) -> Result<(), Error> {
                Ok(())
            }
        }
    )*};
}

members! {
    SerializeSeq { serialize_element() }
    SerializeTuple { serialize_element() }
    SerializeTupleStruct { serialize_field() }
    SerializeTupleVariant { serialize_field() }
    SerializeMap { serialize_key() serialize_value() }
    SerializeStruct { serialize_field(&'static str) }
    SerializeStructVariant { serialize_field(&'static str) }
}
