//! Machine code in memory. All functions with one component share it, and its lease.

use crate::ComponentHash;
use millstream_runtime::{Lease, Memory, MemoryUse};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use wasmparser::{Parser, Payload};
use wasmtime::component::Component;

/// The memory of a compilation is this base, and multiples of the component's size and of the size
/// of its code sections. They fit the measured peaks for the script engine (77 MiB), and for
/// components in Go (251 MiB) and Python (419 MiB with the upload).
const COMPILATION_BYTES_MIN: usize = 8 << 20;
const COMPILATION_BYTES_PER_BYTE: usize = 12;
const COMPILATION_BYTES_PER_CODE_BYTE: usize = 19;

/// The compiled code of one component.
pub(crate) struct Code {
    pub component: Component,
    _lease: Lease,
}

/// The code that is in use.
#[derive(Default)]
pub(crate) struct LoadedCode(Mutex<HashMap<ComponentHash, Weak<Code>>>);

impl LoadedCode {
    pub fn get(&self, hash: ComponentHash) -> Option<Arc<Code>> {
        self.0.lock().get(&hash)?.upgrade()
    }

    /// Adds a component, and shrinks `lease` to the size of its code.
    pub fn insert(&self, hash: ComponentHash, component: Component, lease: Lease) -> Arc<Code> {
        let image = component.image_range();
        lease.resize(image.end.addr() - image.start.addr());
        // The compilation can have borrowed from queries.
        lease.set_purpose(MemoryUse::Function);
        let code = Arc::new(Code {
            component,
            _lease: lease,
        });
        let mut all = self.0.lock();
        all.retain(|_, code| code.strong_count() > 0);
        all.insert(hash, Arc::downgrade(&code));
        code
    }
}

/// Returns an empty lease for the code of a component.
pub(crate) fn lease(memory: &Memory, hash: ComponentHash) -> Lease {
    let name = format!("component {:.12}", hash.to_string());
    memory.lease(MemoryUse::Function, &name)
}

/// Estimates the memory that the compilation of a component needs.
pub(crate) fn compilation_bytes(component: &[u8]) -> usize {
    let payloads = Parser::new(0).parse_all(component).map_while(Result::ok);
    let code_bytes = payloads.map(|payload| match payload {
        Payload::CodeSectionEntry(body) => body.as_bytes().len(),
        _ => 0,
    });
    COMPILATION_BYTES_MIN
        + component.len() * COMPILATION_BYTES_PER_BYTE
        + code_bytes.sum::<usize>() * COMPILATION_BYTES_PER_CODE_BYTE
}
