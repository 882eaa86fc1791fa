//! Objects, arrays and the names of their members.

use super::{Result, Value, check, context};
use rquickjs_sys::*;
use std::fmt;

unsafe extern "C" {
    fn ms_object_like(
        context: *mut JSContext,
        model: JSValue,
        values: *const Value,
        count: usize,
    ) -> JSValue;
    fn ms_names(
        context: *mut JSContext,
        object: JSValue,
        names: *mut Atom,
        capacity: usize,
    ) -> c_int;
    fn ms_member(context: *mut JSContext, object: JSValue, name: JSAtom, at: usize) -> JSValue;
}

/// Number of members up to which an object's names are always read from its shape.
const FAST_NAMES: usize = 128;

/// The kinds of objects that JSON and outputs distinguish. `internals.c` has the same list.
#[repr(C)]
#[derive(Clone, Copy, PartialEq)]
#[expect(dead_code, reason = "C creates the values")]
pub enum Class {
    /// An object of no class.
    Plain,
    /// An array of no subclass that has only elements. Some such arrays are `Other`.
    DenseArray,
    /// A `Uint8Array`.
    Bytes,
    /// A `Map`, `Set`, `ArrayBuffer` or iterator.
    Collection,
    /// A primitive in an object.
    Boxed,
    RawJson,
    Function,
    /// An object of a script's class.
    Instance,
    Other,
}

/// An interned name.
#[repr(transparent)]
pub struct Atom(pub(super) JSAtom);

impl Atom {
    pub fn new(wtf8: impl AsRef<[u8]>) -> Self {
        // `JS_NewAtomLen` can mistake UTF-8 for Latin-1.
        // SAFETY: the call borrows the string, which lives to the end of the statement, and returns
        // a new reference to its atom.
        Self(unsafe { JS_ValueToAtom(context(), Value::wtf8(wtf8.as_ref()).0) })
    }

    /// Returns a number that no other living name has.
    pub fn identity(&self) -> u32 {
        self.0
    }

    pub fn to_value(&self) -> Value {
        // SAFETY: `self` keeps the atom alive, and the call returns a new reference.
        Value::allocated(unsafe { JS_AtomToString(context(), self.0) })
    }
}

impl fmt::Display for Atom {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str(&self.to_value().to_text().unwrap_or_default())
    }
}

impl Drop for Atom {
    fn drop(&mut self) {
        // SAFETY: this releases the one reference that `self` owns.
        unsafe { JS_FreeAtom(context(), self.0) }
    }
}

/// A hidden object whose shape, the list of its names, other objects share.
pub struct Model(Value);

impl Model {
    pub fn new<'a>(names: impl Iterator<Item = &'a Atom>) -> Result<Self> {
        let object = Value::object();
        for name in names {
            object.define(name, Value::NULL)?;
        }
        Ok(Self(object))
    }

    /// Moves `values[start..]` into a new object, if there is one value for each distinct name.
    pub fn fill(&self, values: &mut Vec<Value>, start: usize) -> Option<Value> {
        let own = &values[start..];
        // SAFETY: `new` has made the model an object with only data properties, and no script can
        // reach it. The call reads `own.len()` values, and only if the shape has that many.
        let object = Value::allocated(unsafe {
            ms_object_like(context(), self.0.0, own.as_ptr(), own.len())
        });
        if object.is_undefined() {
            return None;
        }
        // SAFETY: the object has taken the values, so the vector must forget them. The slice above
        // has checked `start`.
        unsafe { values.set_len(start) };
        Some(object)
    }
}

impl Value {
    pub fn object() -> Self {
        // SAFETY: the call needs only the context, and returns a new reference.
        Self::allocated(unsafe { JS_NewObject(context()) })
    }

    /// Moves `values[start..]` into a new array.
    pub fn array(values: &mut Vec<Self>, start: usize) -> Self {
        let own = &values[start..];
        // SAFETY: `Value` has the layout of `JSValue`. The call takes the `own.len()` values, even
        // if it fails, and the next statement forgets them.
        let array = unsafe { JS_NewArrayFrom(context(), own.len() as _, own.as_ptr().cast()) };
        // SAFETY: the array has taken the values. The slice above has checked `start`.
        unsafe { values.set_len(start) };
        Self::allocated(array)
    }

    pub fn get(&self, name: &Atom) -> Result<Self> {
        // SAFETY: the call borrows any value and the name, and throws for null and undefined.
        Self::checked(unsafe { JS_GetProperty(context(), self.0, name.0) })
    }

    /// Like [`Self::get`] for an object, and faster if `at` is the position of the name.
    #[inline]
    pub fn member(&self, name: &Atom, at: usize) -> Result<Self> {
        assert!(self.tag() == JS_TAG_OBJECT);
        // SAFETY: the value is an object, as asserted. The call checks `at` against the shape, and
        // returns a new reference.
        Self::checked(unsafe { ms_member(context(), self.0, name.0, at) })
    }

    pub fn element(&self, index: u32) -> Result<Self> {
        // SAFETY: the call borrows any value, and checks the index itself.
        Self::checked(unsafe { JS_GetPropertyUint32(context(), self.0, index) })
    }

    pub fn length(&self) -> Result<u32> {
        let mut length = 0;
        // SAFETY: the call borrows any value, and writes one `i64` to `length`.
        check(unsafe { JS_GetLength(context(), self.0, &mut length) })?;
        Ok(length.try_into().unwrap_or(u32::MAX))
    }

    /// Appends the result of `Object.keys` for an object.
    pub fn push_names(&self, names: &mut Vec<Atom>) -> Result<()> {
        assert!(self.tag() == JS_TAG_OBJECT);
        names.reserve(FAST_NAMES);
        let spare = names.spare_capacity_mut();
        // SAFETY: the value is an object, as asserted. The call writes at most `spare.len()` names,
        // and `Atom` has the layout of `JSAtom`.
        let count = unsafe { ms_names(context(), self.0, spare.as_mut_ptr().cast(), spare.len()) };
        if let Ok(count) = usize::try_from(count) {
            // SAFETY: `ms_names` has written that many names after the old ones, each with its own
            // reference.
            unsafe { names.set_len(names.len() + count) };
            return Ok(());
        }
        let mut list = std::ptr::null_mut();
        let mut count = 0;
        let flags = (JS_GPN_STRING_MASK | JS_GPN_ENUM_ONLY) as _;
        // SAFETY: after a success, `list` has `count` entries, each with a reference to its atom.
        // The `Atom`s take those over, so only the list itself is freed.
        unsafe {
            check(JS_GetOwnPropertyNames(
                context(),
                &mut list,
                &mut count,
                self.0,
                flags,
            ))?;
            names.extend((0..count as usize).map(|at| Atom((*list.add(at)).atom)));
            js_free(context(), list.cast());
        }
        Ok(())
    }

    /// Adds a member without calling a setter such as `__proto__`.
    pub fn define(&self, name: &Atom, value: Self) -> Result<()> {
        self.define_with(name, value, JS_PROP_C_W_E)
    }

    /// Adds a member that is not enumerable.
    pub fn define_hidden(&self, name: &str, value: Self) -> Result<()> {
        self.define_with(
            &Atom::new(name),
            value,
            JS_PROP_CONFIGURABLE | JS_PROP_WRITABLE,
        )
    }

    /// Adds a member that is neither enumerable nor writable.
    pub fn define_constant(&self, name: &str, value: Self) -> Result<()> {
        self.define_with(&Atom::new(name), value, 0)
    }

    pub fn call(&self, arguments: &[Self]) -> Result<Self> {
        self.call_on(&Self::UNDEFINED, arguments)
    }

    pub fn call_on(&self, this: &Self, arguments: &[Self]) -> Result<Self> {
        let start = arguments.as_ptr().cast_mut().cast();
        // SAFETY: `Value` has the layout of `JSValue`. Nothing writes through `start`, because
        // `JS_Call` copies the arguments before a function can assign to them.
        Self::checked(unsafe { JS_Call(context(), self.0, this.0, arguments.len() as _, start) })
    }

    fn define_with(&self, name: &Atom, value: Self, flags: u32) -> Result<()> {
        // SAFETY: the call throws unless `self` is an object. It takes the value, even if it fails.
        check(unsafe {
            JS_DefinePropertyValue(context(), self.0, name.0, value.into_raw(), flags as _)
        })
    }
}
