//! Validates the imports and exports of a component by name when it is deployed.

use crate::Error;
use wasmtime::Engine;
use wasmtime::component::Component;
use wasmtime::component::types::ComponentItem;

/// Interface that a function must export.
pub const TRANSFORM: &str = "millstream:transform/transform";

/// Interfaces of the package that a function may import.
const IMPORTS: [&str; 4] = ["sink", "logger", "http", "tables"];

/// Returns the full name of an interface of the package.
pub(crate) fn interface(name: &str) -> String {
    format!("{}0.0", prefix(name))
}

/// Returns the part of an interface's full name that all minor versions share.
fn prefix(name: &str) -> String {
    format!("millstream:transform/{name}@2.")
}

/// Description of the allowed imports for error messages.
const ALLOWED: &str = "the interfaces of millstream:transform in the version that they export, and what a standard library asks for (wasi:io, clocks, random, cli, and filesystem and sockets, which open nothing). Use the SDK for HTTP";

const WASI: [&str; 6] = [
    "wasi:io/",
    "wasi:clocks/",
    "wasi:random/",
    "wasi:cli/",
    "wasi:filesystem/",
    "wasi:sockets/",
];

/// Checks the imports. Returns whether the component uses WASI.
pub fn check(component: &Component, engine: &Engine) -> Result<bool, Error> {
    let component_type = component.component_type();
    let mut wasi = false;
    for (name, _) in component_type.imports(engine) {
        let of_wasi = WASI.iter().any(|prefix| name.starts_with(prefix));
        let ours = IMPORTS.iter().any(|ours| name.starts_with(&prefix(ours)));
        if !of_wasi && !ours {
            return Err(Error::Import {
                import: name.to_owned(),
                allowed: ALLOWED,
            });
        }
        wasi |= of_wasi;
    }
    Ok(wasi)
}

/// Checks the exports.
pub fn check_exports(component: &Component, engine: &Engine) -> Result<(), Error> {
    let component_type = component.component_type();
    for (name, export) in component_type.exports(engine) {
        if !name.starts_with(&prefix("transform")) {
            continue;
        }
        let ComponentItem::ComponentInstance(instance) = export.ty else {
            return Err(Error::Export {
                expected: TRANSFORM,
                reason: "what it exports by that name is not an interface".into(),
            });
        };
        for function in ["configure", "process"] {
            if instance.get_export(engine, function).is_none() {
                return Err(Error::Export {
                    expected: TRANSFORM,
                    reason: format!("its interface lacks the function {function}"),
                });
            }
        }
        return Ok(());
    }
    let names: Vec<String> = component_type
        .exports(engine)
        .map(|(name, _)| name.to_owned())
        .collect();
    let reason = if names.is_empty() {
        "it exports nothing".to_owned()
    } else if names.contains(&format!("{TRANSFORM}@1.0.0")) {
        "it has the interface 1.0.0, so it needs a new build; a deploy of that keeps the function's positions".to_owned()
    } else {
        format!("it exports {}", names.join(", "))
    };
    Err(Error::Export {
        expected: TRANSFORM,
        reason,
    })
}
