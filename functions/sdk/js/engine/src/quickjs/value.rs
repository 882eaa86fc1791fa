//! Values of JavaScript, and their conversions.

use super::{Class, Error, Result, context};
use rquickjs_sys::*;
use std::slice;

unsafe extern "C" {
    fn ms_latin1(context: *mut JSContext, bytes: *const u8, length: usize) -> JSValue;
    fn ms_characters(string: JSValue, size: &mut usize) -> *const u8;
    fn ms_bigint(context: *mut JSContext, digits: JSValue) -> JSValue;
    fn ms_class(context: *mut JSContext, object: JSValue) -> Class;
}

/// A counted reference, or a primitive.
#[repr(transparent)]
pub struct Value(pub(super) JSValue);

#[derive(Clone, Copy, PartialEq)]
pub enum Kind {
    Undefined,
    Null,
    Bool(bool),
    Number(f64),
    Bigint,
    String,
    Symbol,
    Object(Class),
}

/// The content of a string.
pub enum Characters<'a> {
    Latin1(&'a [u8]),
    Utf16(&'a [u16]),
}

impl Value {
    pub const UNDEFINED: Self = Self(JS_UNDEFINED);
    pub const NULL: Self = Self(JS_NULL);

    pub fn ascii(bytes: &[u8]) -> Self {
        // SAFETY: the call copies `bytes.len()` bytes, and every byte is a character of Latin-1. On
        // wasm32, the length of a slice fits C's `int`.
        Self::allocated(unsafe { ms_latin1(context(), bytes.as_ptr(), bytes.len()) })
    }

    /// Creates a string from UTF-8 that may have unpaired surrogates.
    pub fn wtf8(bytes: &[u8]) -> Self {
        // SAFETY: the call reads only `bytes.len()` bytes, and replaces invalid sequences.
        Self::allocated(unsafe {
            JS_NewStringLen(context(), bytes.as_ptr().cast(), bytes.len() as _)
        })
    }

    pub fn bigint(digits: &[u8]) -> Result<Self> {
        // SAFETY: the call takes the reference to the new string.
        Self::checked(unsafe { ms_bigint(context(), Self::ascii(digits).into_raw()) })
    }

    #[inline(always)]
    pub fn kind(&self) -> Kind {
        match self.tag() {
            JS_TAG_UNDEFINED => Kind::Undefined,
            JS_TAG_NULL => Kind::Null,
            JS_TAG_BOOL => Kind::Bool(self.0 == JS_TRUE),
            // SAFETY: the tag says that the value holds an integer.
            JS_TAG_INT => Kind::Number(unsafe { JS_VALUE_GET_INT(self.0) }.into()),
            JS_TAG_BIG_INT | JS_TAG_SHORT_BIG_INT => Kind::Bigint,
            JS_TAG_STRING | JS_TAG_STRING_ROPE => Kind::String,
            JS_TAG_SYMBOL => Kind::Symbol,
            // SAFETY: the tag says that the value is an object. The call returns only numbers from
            // the list of `Class`.
            JS_TAG_OBJECT => Kind::Object(unsafe { ms_class(context(), self.0) }),
            // SAFETY: the call only reinterprets bits. All other tags that a script can produce are
            // those of floats.
            _ => Kind::Number(unsafe { JS_VALUE_GET_FLOAT64(self.0) }),
        }
    }

    pub fn is_undefined(&self) -> bool {
        self.0 == JS_UNDEFINED
    }

    pub fn is_true(&self) -> bool {
        self.0 == JS_TRUE
    }

    pub fn is_function(&self) -> bool {
        self.kind() == Kind::Object(Class::Function)
    }

    /// Returns a number that no other living object has.
    pub fn identity(&self) -> u32 {
        self.0 as u32
    }

    pub fn to_number(&self) -> Result<f64> {
        let mut number = 0.0;
        // SAFETY: the call borrows any value, and writes one `f64` to `number`.
        super::check(unsafe { JS_ToFloat64(context(), &mut number, self.0) })?;
        Ok(number)
    }

    /// Converts the value to a string, and lets `read` see it.
    #[inline]
    pub fn with_characters<T>(&self, read: impl FnOnce(Characters) -> T) -> Result<T> {
        let converted;
        let mut string = self;
        if self.tag() != JS_TAG_STRING {
            // SAFETY: the call borrows any value, and returns a new reference or an exception.
            converted = Self::checked(unsafe { JS_ToString(context(), self.0) })?;
            string = &converted;
        }
        let mut size = 0;
        // SAFETY: `string` is no rope, because of its tag or because `JS_ToString` returns none.
        // `size` has the number and the width of its characters. They do not change while we hold a
        // reference, and `read` can't keep the slice.
        Ok(read(unsafe {
            let start = ms_characters(string.0, &mut size);
            match size % 2 {
                0 => Characters::Latin1(slice::from_raw_parts(start, size / 2)),
                _ => Characters::Utf16(slice::from_raw_parts(start.cast(), size / 2)),
            }
        }))
    }

    /// Converts the value to text. An unpaired surrogate becomes U+FFFD.
    pub fn to_text(&self) -> Result<String> {
        self.with_characters(|characters| match characters {
            // SAFETY: ASCII is UTF-8.
            Characters::Latin1(bytes) if bytes.is_ascii() => unsafe {
                String::from_utf8_unchecked(bytes.to_vec())
            },
            Characters::Latin1(bytes) => bytes.iter().copied().map(char::from).collect(),
            Characters::Utf16(units) => String::from_utf16_lossy(units),
        })
    }

    /// Returns a copy of a `Uint8Array`, or a string as UTF-8.
    pub fn to_bytes(&self) -> Result<Vec<u8>> {
        if self.kind() == Kind::String {
            return self.to_text().map(String::into_bytes);
        }
        let mut length = 0;
        // SAFETY: the call accepts any value. It throws and returns null for another type, and for
        // an array whose buffer is detached or too short.
        let start = unsafe { JS_GetUint8Array(context(), &mut length, self.0) };
        if start.is_null() {
            return Err(Error::pending());
        }
        // SAFETY: the array has `length` bytes at `start`, and no script can detach or resize its
        // buffer before they are copied.
        Ok(unsafe { slice::from_raw_parts(start, length as _) }.to_vec())
    }

    #[inline]
    pub(super) fn checked(raw: JSValue) -> Result<Self> {
        if raw == JS_EXCEPTION {
            Err(Error::pending())
        } else {
            Ok(Self(raw))
        }
    }

    /// Takes the result of a call that fails only without memory. The host ends the instance first.
    #[inline]
    pub(super) fn allocated(raw: JSValue) -> Self {
        assert!(raw != JS_EXCEPTION, "out of memory");
        Self(raw)
    }

    pub(super) fn into_raw(self) -> JSValue {
        std::mem::ManuallyDrop::new(self).0
    }

    pub(super) fn tag(&self) -> i32 {
        // SAFETY: the call only shifts the bits of the value.
        unsafe { JS_VALUE_GET_TAG(self.0) }
    }
}

impl Clone for Value {
    fn clone(&self) -> Self {
        // SAFETY: `self` keeps the value alive, and the call adds the reference that the clone
        // owns.
        Self(unsafe { JS_DupValue(context(), self.0) })
    }
}

impl Drop for Value {
    #[inline]
    fn drop(&mut self) {
        // SAFETY: the call only compares the tag.
        if unsafe { JS_VALUE_HAS_REF_COUNT(self.0) } {
            // SAFETY: this releases the one reference that `self` owns.
            unsafe { JS_FreeValue(context(), self.0) }
        }
    }
}

impl From<()> for Value {
    fn from((): ()) -> Self {
        Self::UNDEFINED
    }
}

impl From<bool> for Value {
    fn from(value: bool) -> Self {
        Self(if value { JS_TRUE } else { JS_FALSE })
    }
}

impl From<f64> for Value {
    fn from(number: f64) -> Self {
        Self(JS_NewFloat64(number))
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        if text.is_ascii() {
            Self::ascii(text.as_bytes())
        } else {
            Self::wtf8(text.as_bytes())
        }
    }
}

impl From<&[u8]> for Value {
    fn from(bytes: &[u8]) -> Self {
        // SAFETY: the call copies `bytes.len()` bytes, and keeps no pointer to them.
        Self::allocated(unsafe {
            JS_NewUint8ArrayCopy(context(), bytes.as_ptr(), bytes.len() as _)
        })
    }
}

impl<T: Into<Self>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::NULL, T::into)
    }
}

impl<T: Into<Self>> FromIterator<T> for Value {
    fn from_iter<I: IntoIterator<Item = T>>(elements: I) -> Self {
        Self::array(&mut elements.into_iter().map(T::into).collect(), 0)
    }
}
