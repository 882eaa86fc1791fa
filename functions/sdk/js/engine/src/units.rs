//! The engine's own JavaScript. Each file of `js/` is a *unit*, which is parsed at its first use.

use crate::host;
use crate::quickjs::{self, Atom, Error, Result, Value};
use std::cell::RefCell;
use std::collections::BTreeMap;

/// Names and sources, from `bundle.js`. A source is a function of `module` and `require`.
const UNITS: &[(&str, &str)] = include!(env!("ENGINE_UNITS"));

thread_local! {
    static LOADED: RefCell<BTreeMap<String, Value>> = const { RefCell::new(BTreeMap::new()) };
}

/// Returns the exports of a unit, or of `host`. Units must not import each other in a cycle.
pub fn require(name: &str) -> Result<Value> {
    if let Some(exports) = LOADED.with_borrow(|loaded| loaded.get(name).cloned()) {
        return Ok(exports);
    }
    let exports = if name == "host" {
        Value::with_methods(host::FUNCTIONS)
    } else {
        load(name)?
    };
    LOADED.with_borrow_mut(|loaded| loaded.insert(name.into(), exports.clone()));
    Ok(exports)
}

/// Calls a function of a unit.
pub fn call(unit: &str, function: &str, arguments: &[Value]) -> Result<Value> {
    require(unit)?.get(&Atom::new(function))?.call(arguments)
}

/// Checks or converts an unusual argument with a function of `checks.js`.
pub fn check(function: &str, arguments: &[Value]) -> Result<Value> {
    call("./checks.js", function, arguments)
}

/// Returns the error that a function of `refusals.js` creates.
#[cold]
pub fn refusal(function: &str, arguments: &[Value]) -> Error {
    call("./refusals.js", function, arguments).map_or_else(|error| error, Error::Thrown)
}

/// Returns the message for the user, with the script's stack.
#[cold]
pub fn message_of(error: Error) -> String {
    let message = call("./errors.js", "messageOf", &[error.into_value()])
        .and_then(|message| message.to_text());
    message
        .unwrap_or_else(|_| "the script threw a value that can't be shown; throw an Error".into())
}

fn load(name: &str) -> Result<Value> {
    let unit = UNITS.iter().find(|unit| unit.0 == name);
    let (_, source) = unit.ok_or_else(|| format!("the engine has no unit {name}"))?;
    let module = Value::object();
    let require = Value::function("require", |call| require(&call[0].to_text()?));
    quickjs::evaluate("<engine>", source)?.call(&[module.clone(), require])?;
    module.get(&Atom::new("exports"))
}
