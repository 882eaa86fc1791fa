//! Validates the imports and exports of a component by name when it is deployed.

use crate::Error;
use wasmtime::Engine;
use wasmtime::component::Component;
use wasmtime::component::types::ComponentItem;

/// Interface that a function must export.
pub const TRANSFORM: &str = "millstream:transform/transform";

/// Major version of the WIT package that a component implements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    /// `transform-1.0.0`: records only.
    V1,
    /// `transform-2.0.0`: also state, timers, tables and HTTP.
    V2,
}

impl Version {
    /// Returns the full name of an interface of the package.
    pub(crate) fn interface(self, name: &str) -> String {
        format!("{}0.0", self.prefix(name))
    }

    /// Returns the part of an interface's full name that all minor versions share.
    fn prefix(self, name: &str) -> String {
        match self {
            Self::V1 => format!("millstream:transform/{name}@1."),
            Self::V2 => format!("millstream:transform/{name}@2."),
        }
    }

    const fn imports(self) -> &'static [&'static str] {
        match self {
            Self::V1 => &["sink", "logger"],
            Self::V2 => &["sink", "logger", "http", "tables"],
        }
    }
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
pub fn check(component: &Component, engine: &Engine, version: Version) -> Result<bool, Error> {
    let component_type = component.component_type();
    let mut wasi = false;
    for (name, _) in component_type.imports(engine) {
        let of_wasi = WASI.iter().any(|prefix| name.starts_with(prefix));
        let ours = version
            .imports()
            .iter()
            .any(|interface| name.starts_with(&version.prefix(interface)));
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

/// Checks the exports, and returns their version.
pub fn exported_version(component: &Component, engine: &Engine) -> Result<Version, Error> {
    let component_type = component.component_type();
    for (name, export) in component_type.exports(engine) {
        let is_exported = |version: &Version| name.starts_with(&version.prefix("transform"));
        let Some(version) = [Version::V1, Version::V2].into_iter().find(is_exported) else {
            continue;
        };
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
        return Ok(version);
    }
    let names: Vec<String> = component_type
        .exports(engine)
        .map(|(name, _)| name.to_owned())
        .collect();
    let reason = if names.is_empty() {
        "it exports nothing".to_owned()
    } else {
        format!("it exports {}", names.join(", "))
    };
    Err(Error::Export {
        expected: TRANSFORM,
        reason,
    })
}
