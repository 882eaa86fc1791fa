//! Functions and classes that are written in Rust.

use super::{Atom, Error, Result, Value, c_string, context, runtime};
use rquickjs_sys::*;
use std::marker::PhantomData;
use std::rc::Rc;

pub type Native = fn(&Arguments) -> Result<Value>;

/// The arguments of a call. A missing one is undefined.
pub struct Arguments<'a> {
    pub this: &'a Value,
    values: &'a [Value],
}

impl std::ops::Index<usize> for Arguments<'_> {
    type Output = Value;

    fn index(&self, index: usize) -> &Value {
        static MISSING: Value = Value::UNDEFINED;
        self.values.get(index).unwrap_or(&MISSING)
    }
}

impl Value {
    pub fn function(name: &str, native: Native) -> Self {
        let name = c_string(name);
        // SAFETY: QuickJS copies the name. It passes the last argument to `enter`, which reads it
        // as the `Native` that it is. A function pointer needs no finalizer.
        Self::allocated(unsafe {
            JS_NewCClosure(
                context(),
                Some(enter),
                name.as_ptr(),
                None,
                0,
                0,
                native as _,
            )
        })
    }

    /// Returns an object with these methods. A name such as `get size` defines a getter.
    pub fn with_methods(methods: &[(&str, Native)]) -> Self {
        let object = Self::object();
        let flags = JS_PROP_C_W_E as _;
        for &(name, native) in methods {
            let function = Self::function(name, native).into_raw();
            let getter = name.strip_prefix("get ");
            let name = Atom::new(getter.unwrap_or(name));
            // SAFETY: both calls borrow the object and the name, and take the reference to the
            // function that `into_raw` has given up.
            unsafe {
                match getter {
                    Some(_) => JS_DefinePropertyGetSet(
                        context(),
                        object.0,
                        name.0,
                        function,
                        JS_UNDEFINED,
                        flags,
                    ),
                    None => JS_DefinePropertyValue(context(), object.0, name.0, function, flags),
                }
            };
        }
        object
    }
}

/// A class whose objects each hold an `Rc<T>`. The collector does not see the values in a `T`, so
/// a cycle through them is never freed. The objects refuse assignments and copies.
pub struct NativeClass<T> {
    id: JSClassID,
    name: &'static str,
    /// Keeps the shape alive, which QuickJS would otherwise create again for each record.
    _first: Value,
    content: PhantomData<Rc<T>>,
}

// `T` must borrow nothing, because a script can keep an object for as long as it wants.
impl<T: 'static> NativeClass<T> {
    pub fn new(name: &'static str, methods: &[(&str, Native)]) -> Self {
        let class_name = c_string(name);
        let hooks = JSClassExoticMethods {
            set_property: Some(refuse_assignment),
            get_own_property_names: Some(refuse_listing),
            // SAFETY: all members are optional function pointers, for which zero is `None`.
            ..unsafe { std::mem::zeroed() }
        };
        let definition = JSClassDef {
            class_name: class_name.as_ptr(),
            finalizer: Some(Self::finalize),
            gc_mark: None,
            call: None,
            exotic: Box::leak(hooks.into()),
        };
        // SAFETY: the id is new, and its class is registered before it gets a prototype or an
        // object. QuickJS copies the definition and the name, but keeps the pointer to the hooks,
        // which are leaked. It takes the prototype.
        unsafe {
            let id = JS_NewClassID(runtime(), &mut 0);
            JS_NewClass(runtime(), id, &definition);
            JS_SetClassProto(context(), id, Value::with_methods(methods).into_raw());
            Self {
                id,
                name,
                _first: Value::allocated(JS_NewObjectClass(context(), id)),
                content: PhantomData,
            }
        }
    }

    pub fn wrap(&self, content: &Rc<T>) -> Value {
        // SAFETY: `new` has registered the class with this id.
        let object = Value::allocated(unsafe { JS_NewObjectClass(context(), self.id) });
        // SAFETY: the object is new and of this class, so it has no pointer yet. It owns this count
        // of the `Rc` until `finalize`.
        unsafe { JS_SetOpaque(object.0, Rc::into_raw(content.clone()) as _) };
        object
    }

    /// Returns the content of an object of this class.
    pub fn content(&self, object: &Value) -> Result<Rc<T>> {
        // SAFETY: the call accepts any value, and returns null unless it is an object of this
        // class.
        let content = unsafe { JS_GetOpaque(object.0, self.id) }.cast::<T>();
        if content.is_null() {
            let name = self.name;
            return Err(Error::Type(format!(
                "a method of {name} was called without it; write {name}.method(..)"
            )));
        }
        // SAFETY: only `wrap` sets the pointer in objects of this class, from an `Rc<T>`. The
        // borrowed object keeps its count, and the result gets a new one.
        unsafe {
            Rc::increment_strong_count(content);
            Ok(Rc::from_raw(content))
        }
    }

    /// # Safety
    /// `object` must be of a class that `Self::new` has registered, and must never be used again.
    unsafe extern "C" fn finalize(_: *mut JSRuntime, object: JSValue) {
        // SAFETY: the object is still allocated, and the call writes its class to a temporary.
        let content = unsafe { JS_GetAnyOpaque(object, &mut 0) }.cast::<T>();
        if !content.is_null() {
            // SAFETY: this releases the count that `wrap` gave to the object. QuickJS finalizes an
            // object once.
            drop(unsafe { Rc::from_raw(content) });
        }
    }
}

/// An assignment such as `record.state.count = 1` would be lost without an error.
///
/// # Safety
/// `context` must be the instance's context, and the caller must hold a reference to `name`.
unsafe extern "C" fn refuse_assignment(
    context: *mut JSContext,
    _: JSValue,
    name: JSAtom,
    _: JSValue,
    _: JSValue,
    _: c_int,
) -> c_int {
    // SAFETY: the caller keeps the name alive until we have our own reference.
    let name = Atom(unsafe { JS_DupAtom(context, name) });
    let advice =
        "write a changed record with out.json(..) or out.row(..), and a state with state.set(..)";
    Error::Type(format!("'{name}' is read-only; {advice}")).throw();
    -1
}

/// A copy such as `{ ...record }` would be empty without an error.
extern "C" fn refuse_listing(
    _: *mut JSContext,
    _: *mut *mut JSPropertyEnum,
    _: *mut u32,
    _: JSValue,
) -> c_int {
    let advice = "use record.json() or state.get()";
    Error::Type(format!(
        "record, out and state have no fields to copy or list; {advice}"
    ))
    .throw();
    -1
}

/// # Safety
/// `native` must be a [`Native`]. `this` and the `count` values at `values` must stay alive and
/// unchanged during the call.
unsafe extern "C" fn enter(
    _: *mut JSContext,
    this: JSValue,
    count: c_int,
    values: *mut JSValue,
    _: c_int,
    native: *mut c_void,
) -> JSValue {
    // SAFETY: `Value::function` has passed a `Native`.
    let native: Native = unsafe { std::mem::transmute(native) };
    let this = &std::mem::ManuallyDrop::new(Value(this));
    let values = match count {
        0 => &[],
        // SAFETY: the pointer is not null, because there are arguments. `Value` has the layout of
        // `JSValue`, and a shared slice drops none of the caller's references.
        _ => unsafe { std::slice::from_raw_parts(values.cast(), count as _) },
    };
    native(&Arguments { this, values }).map_or_else(Error::throw, Value::into_raw)
}
