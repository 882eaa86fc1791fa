//! Validated and compiled component.

use crate::Error;
use crate::code::Code;
use crate::engine::Shared;
use crate::host::{Host, linker};
use crate::imports;
use sha2::{Digest, Sha256};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use tokio::sync::Semaphore;
use wasmtime::component::InstancePre;

/// SHA-256 of a component's bytes, which identifies the component.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ComponentHash([u8; 32]);

impl ComponentHash {
    /// Computes the hash of a component.
    #[must_use]
    pub fn of(component: &[u8]) -> Self {
        Self(Sha256::digest(component).into())
    }
}

impl fmt::Display for ComponentHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for ComponentHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl FromStr for ComponentHash {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut hash = [0; 32];
        hex::decode_to_slice(text, &mut hash).map_err(|_| {
            format!("\"{text}\" is not a component's hash; expected 64 hexadecimal digits")
        })?;
        Ok(Self(hash))
    }
}

/// Validated component that is ready for instantiation. Cheap to clone.
#[derive(Clone)]
pub struct Compiled {
    hash: ComponentHash,
    from_cache: bool,
    pub(crate) script: Option<Arc<str>>,
    pub(crate) wasi: bool,
    pub(crate) pre: InstancePre<Host>,
    pub(crate) code: Arc<Code>,
    pub(crate) engine: Arc<Shared>,
    /// Limits the concurrent batches of the instances, which belong to one deployment. The compute
    /// threads take turns between calls, so without it a function's share of the CPU would grow
    /// with its number of partitions.
    pub(crate) calls: Arc<Semaphore>,
}

impl Compiled {
    pub(crate) fn new(
        engine: Arc<Shared>,
        hash: ComponentHash,
        code: Arc<Code>,
        from_cache: bool,
    ) -> Result<Self, Error> {
        let component = &code.component;
        imports::check_exports(component, &engine.wasmtime)?;
        let wasi = imports::check(component, &engine.wasmtime)?;
        let pre = linker(&engine, wasi)?
            .instantiate_pre(component)
            .map_err(|error| Error::Import {
                import: format!("{error:#}"),
                allowed: "the interfaces of millstream:transform with exactly their types",
            })?;
        let calls = Arc::new(Semaphore::new(engine.limits.calls_max));
        Ok(Self {
            hash,
            from_cache,
            script: None,
            wasi,
            pre,
            code,
            engine,
            calls,
        })
    }

    #[must_use]
    pub fn hash(&self) -> ComponentHash {
        self.hash
    }

    /// Returns the text that the instances run, or `None` for a component.
    #[must_use]
    pub fn script(&self) -> Option<&str> {
        self.script.as_deref()
    }

    /// Returns whether the code came from the disk cache, or was in memory already.
    #[must_use]
    pub fn from_cache(&self) -> bool {
        self.from_cache
    }
}

impl fmt::Debug for Compiled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Compiled({})", self.hash)
    }
}
