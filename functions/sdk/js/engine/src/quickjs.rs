//! A safe wrapper of QuickJS. This file has the context, errors, modules and promises.
//!
//! All unsafe blocks here and below rely on three facts, which their comments do not repeat:
//!
//! - An instance has one thread and one context, which is never freed.
//! - A [`Value`] or an [`Atom`] owns one reference, and is never the marker of an exception.
//! - A small allocation never fails, because the host ends an instance at its memory limit.
//!
//! A call *borrows* an argument if the caller keeps its reference, and *takes* it otherwise.

mod native;
mod object;
mod value;

pub use native::{Arguments, Native, NativeClass};
pub use object::{Atom, Class, Model};
pub use value::{Characters, Kind, Value};

use rquickjs_sys::*;
use std::cell::RefCell;
use std::ffi::{CStr, CString};
use std::ptr::null_mut;

unsafe extern "C" {
    static mut ms_owner: u32;
    fn ms_has_callbacks(owner: u32) -> bool;
    fn ms_next_owner(context: *mut JSContext) -> i64;
    fn ms_new_context(runtime: *mut JSRuntime) -> *mut JSContext;
}

/// Part of the stack in linear memory (1 MiB) at which recursion throws a `RangeError`. The host's
/// stack for the guest traps when it is full, and grows more than twice as fast.
const STACK_BYTES: size_t = 384 << 10;

thread_local! {
    static CONTEXT: *mut JSContext = new_context();
    /// Rejected promises without a handler.
    static UNHANDLED: RefCell<Vec<(Owner, Value)>> = const { RefCell::new(Vec::new()) };
}

pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An exception. Our own ones become objects late, because that can run the script's code.
pub enum Error {
    Thrown(Value),
    Plain(String),
    Type(String),
}

impl From<String> for Error {
    fn from(message: String) -> Self {
        Self::Plain(message)
    }
}

impl Error {
    pub fn into_value(self) -> Value {
        type Create = unsafe extern "C" fn(*mut JSContext, *const c_char, ...) -> JSValue;
        let (create, message): (Create, _) = match self {
            Self::Thrown(value) => return value,
            Self::Plain(message) => (JS_NewPlainError, message),
            Self::Type(message) => (JS_NewTypeError, message),
        };
        // These functions would cut a long message.
        // SAFETY: the format is empty, so the variadic function reads no further argument.
        let error = Value::allocated(unsafe { create(context(), c"".as_ptr()) });
        let defined = error.define_hidden("message", message.as_str().into());
        defined.map_or_else(Self::into_value, |()| error)
    }

    /// Returns an exception that skips all `catch` and `finally` blocks.
    pub fn uncatchable(error: Value) -> Self {
        // SAFETY: the call borrows the value, and ignores anything but an `Error` object.
        unsafe { JS_SetUncatchableError(context(), error.0) };
        Self::Thrown(error)
    }

    #[cold]
    fn pending() -> Self {
        // SAFETY: the call hands over the runtime's reference to the exception. If there is none,
        // it returns a primitive.
        Self::Thrown(Value(unsafe { JS_GetException(context()) }))
    }

    fn throw(self) -> JSValue {
        // SAFETY: `JS_Throw` takes the reference that `into_raw` gives up.
        unsafe { JS_Throw(context(), self.into_value().into_raw()) }
    }
}

/// Evaluates code that is not a module, and returns its last value.
pub fn evaluate(name: &str, source: &str) -> Result<Value> {
    eval(name, source, JS_EVAL_TYPE_GLOBAL)
}

/// Returns the exports of the module with a name.
pub type Importer = fn(&str) -> Result<Value>;

/// Runs a module and returns its exports. `settle` must wait for the promise of its top level.
pub fn run_module(
    name: &str,
    source: &str,
    importer: Importer,
    settle: fn(Value) -> Result<()>,
) -> Result<Value> {
    // SAFETY: both hooks have the signatures that QuickJS calls. Only `load` reads the last
    // argument, as the `Importer` that it is.
    unsafe { JS_SetModuleLoaderFunc(runtime(), Some(same_name), Some(load), importer as _) };
    let module = compile(name, source)?;
    let function = JS_MKPTR(JS_TAG_MODULE, module.cast());
    // SAFETY: the call takes the reference that `compile` has left. The context's list of modules
    // holds a second one.
    settle(Value::checked(unsafe {
        JS_EvalFunction(context(), function)
    })?)?;
    // SAFETY: the module is still in the context's list, because QuickJS removes only modules with
    // unresolved imports, and `compile` has resolved them.
    Value::checked(unsafe { JS_GetModuleNamespace(context(), module) })
}

/// A number that the callbacks of promises, or *jobs*, carry along.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Owner(pub u32);

/// Sets the owner of the jobs that are registered from now on, and of new rejections. The code
/// after an `await` so stays with its record, even if another record settles the promise.
pub fn set_owner(owner: Owner) {
    // SAFETY: the only thread writes the variable, and nothing holds a reference to it.
    unsafe { ms_owner = owner.0 };
}

/// Returns the owner of the next job, if there is one.
pub fn next_job() -> Option<Owner> {
    // SAFETY: the call only reads the runtime's list of jobs.
    unsafe { ms_next_owner(context()) }
        .try_into()
        .ok()
        .map(Owner)
}

/// Returns whether a pending promise has a callback of this owner.
pub fn has_callbacks(owner: Owner) -> bool {
    // SAFETY: `quickjs.sed` removes a callback from the list that this call reads before QuickJS
    // frees it.
    unsafe { ms_has_callbacks(owner.0) }
}

pub fn run_job() -> Result<()> {
    // SAFETY: the call accepts an empty queue, and writes the job's context to a temporary that
    // outlives it.
    check(unsafe { JS_ExecutePendingJob(runtime(), &mut null_mut()) })
}

/// Returns the errors of the rejected promises that have no handler, and forgets them.
pub fn take_unhandled() -> impl Iterator<Item = (Owner, Error)> {
    let rejected = UNHANDLED.take().into_iter();
    rejected.filter_map(|(owner, promise)| Some((owner, promise.outcome()?.err()?)))
}

pub fn collect_garbage() {
    // SAFETY: the collector frees only objects whose references all come from other garbage, so the
    // reference of a `Value` keeps its object alive.
    unsafe { JS_RunGC(runtime()) }
}

impl Value {
    /// Like `Promise.resolve`. The caller handles a rejection.
    pub fn to_promise(&self) -> Result<Self> {
        // SAFETY: the call borrows any value, and returns a new reference or an exception.
        let promise = Self::checked(unsafe { JS_NewSettledPromise(context(), false, self.0) })?;
        // SAFETY: the call borrows the promise. It runs `track_rejection`, and `UNHANDLED` is not
        // borrowed here.
        unsafe { JS_PromiseMarkAsHandled(context(), promise.0) };
        Ok(promise)
    }

    /// Returns the result of a promise that has settled.
    pub fn outcome(&self) -> Option<Result<Self>> {
        // SAFETY: the call checks the class, and returns a new reference or undefined.
        let result = || Self(unsafe { JS_PromiseResult(context(), self.0) });
        // SAFETY: the call checks the class, and has a state for values that are not promises.
        match unsafe { JS_PromiseState(context(), self.0) } {
            rquickjs_sys::JSPromiseStateEnum_JS_PROMISE_FULFILLED => Some(Ok(result())),
            rquickjs_sys::JSPromiseStateEnum_JS_PROMISE_REJECTED => {
                Some(Err(Error::Thrown(result())))
            }
            _ => None,
        }
    }
}

#[inline]
fn context() -> *mut JSContext {
    CONTEXT.with(|context| *context)
}

fn runtime() -> *mut JSRuntime {
    // SAFETY: the call reads a field of the context, which is never freed.
    unsafe { JS_GetRuntime(context()) }
}

fn new_context() -> *mut JSContext {
    // SAFETY: the runtime is not null, because its creation needs only small allocations.
    // `track_rejection` ignores the null pointer that it gets.
    unsafe {
        let runtime = JS_NewRuntime();
        JS_SetMaxStackSize(runtime, STACK_BYTES);
        JS_SetHostPromiseRejectionTracker(runtime, Some(track_rejection), null_mut());
        ms_new_context(runtime)
    }
}

fn check(status: c_int) -> Result<()> {
    if status < 0 {
        Err(Error::pending())
    } else {
        Ok(())
    }
}

fn c_string(text: &str) -> CString {
    CString::new(text).unwrap_or_default()
}

fn eval(name: &str, source: &str, flags: u32) -> Result<Value> {
    let name = c_string(name);
    let ended = [source, "\0"].concat();
    let length = source.len() as _;
    // SAFETY: QuickJS requires a zero byte after the `length` bytes of the source, which `ended`
    // has. It copies what it keeps of the source and the name.
    Value::checked(unsafe {
        JS_Eval(
            context(),
            ended.as_ptr().cast(),
            length,
            name.as_ptr(),
            flags as _,
        )
    })
}

fn compile(name: &str, source: &str) -> Result<*mut JSModuleDef> {
    let module = eval(
        name,
        source,
        JS_EVAL_TYPE_MODULE | JS_EVAL_FLAG_COMPILE_ONLY,
    )?;
    // SAFETY: with these flags, a successful `eval` returns a module, whose value is a pointer.
    Ok(unsafe { JS_VALUE_GET_PTR(module.into_raw()) }.cast())
}

/// Returns a module that exports the members of an object.
fn module_of(name: &str, exports: Value) -> Result<*mut JSModuleDef> {
    let mut names = Vec::new();
    exports.push_names(&mut names)?;
    let export =
        |name| format!("const _{name} = import.meta.all.{name}; export {{ _{name} as {name} }};");
    let module = compile(name, &String::from_iter(names.iter().map(export)))?;
    // SAFETY: `compile` has just returned the module, and the context's list keeps it alive.
    let meta = Value::checked(unsafe { JS_GetImportMeta(context(), module) })?;
    meta.define_hidden("all", exports)?;
    Ok(module)
}

/// Replaces the parser of `Date`; see `quickjs.sed`. It takes the string.
#[unsafe(no_mangle)]
extern "C" fn ms_parse_date(text: Value) -> f64 {
    crate::date::parse(&text.to_text().unwrap_or_default()).unwrap_or(f64::NAN)
}

/// # Safety
/// `context` must be the instance's context, and `name` a C string.
unsafe extern "C" fn same_name(
    context: *mut JSContext,
    _: *const c_char,
    name: *const c_char,
    _: *mut c_void,
) -> *mut c_char {
    // SAFETY: QuickJS passes both as required, and frees the copy with its own allocator.
    unsafe { js_strdup(context, name) }
}

/// # Safety
/// `name` must be a C string, and `importer` an [`Importer`].
unsafe extern "C" fn load(
    _: *mut JSContext,
    name: *const c_char,
    importer: *mut c_void,
) -> *mut JSModuleDef {
    // SAFETY: `run_module` has passed an `Importer`.
    let importer: Importer = unsafe { std::mem::transmute(importer) };
    // SAFETY: QuickJS frees the name only after this function has returned.
    let name = unsafe { CStr::from_ptr(name) }.to_string_lossy();
    let module = importer(&name).and_then(|exports| module_of(&name, exports));
    module.map_err(Error::throw).unwrap_or(null_mut())
}

/// # Safety
/// `context` must be the instance's context, and the caller must hold a reference to `promise`.
unsafe extern "C" fn track_rejection(
    context: *mut JSContext,
    promise: JSValue,
    _: JSValue,
    is_handled: bool,
    _: *mut c_void,
) {
    UNHANDLED.with_borrow_mut(|unhandled| {
        if is_handled {
            unhandled.retain(|(_, other)| other.0 != promise);
        } else {
            // SAFETY: the caller keeps the promise alive until we have our own reference. The only
            // thread copies `ms_owner`.
            unhandled.push(unsafe { (Owner(ms_owner), Value(JS_DupValue(context, promise))) });
        }
    });
}
