//! Memory and instances that all functions share. During a shortage, the function that holds the
//! most gives up its instances between two batches, so that it cannot keep the others waiting.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Usage by function name.
pub struct Pool {
    bytes_max: usize,
    functions: Mutex<BTreeMap<String, Usage>>,
}

#[derive(Default)]
struct Usage {
    bytes: usize,
    instances: usize,
    /// Incremented to evict all current instances.
    epoch: u64,
}

/// Share of one instance, which returns to the pool when it is dropped.
pub struct Lease {
    pool: Arc<Pool>,
    function: String,
    bytes: usize,
    epoch: u64,
}

/// The pool has no memory left.
#[derive(Debug, thiserror::Error)]
#[error(
    "all functions together may use {limit} bytes (function.memory.bytes), of which function {largest} holds {bytes}"
)]
pub struct MemoryShortage {
    limit: usize,
    largest: String,
    bytes: usize,
}

impl Pool {
    pub fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self {
            bytes_max,
            functions: Mutex::default(),
        })
    }

    /// Registers an instance without memory.
    pub fn lease(self: &Arc<Self>, function: &str) -> Lease {
        let mut functions = self.functions.lock();
        let usage = functions.entry(function.to_owned()).or_default();
        usage.instances += 1;
        Lease {
            pool: self.clone(),
            function: function.to_owned(),
            bytes: 0,
            epoch: usage.epoch,
        }
    }
}

impl Lease {
    /// Takes more memory from the pool. If none is left, the function with the most memory is
    /// evicted.
    pub fn grow(&mut self, bytes: usize) -> Result<(), MemoryShortage> {
        let mut functions = self.pool.functions.lock();
        let limit = self.pool.bytes_max;
        let used: usize = functions.values().map(|usage| usage.bytes).sum();
        if used.saturating_add(bytes) > limit
            && let Some((largest, usage)) =
                functions.iter_mut().max_by_key(|(_, usage)| usage.bytes)
        {
            usage.epoch += 1;
            return Err(MemoryShortage {
                limit,
                largest: largest.clone(),
                bytes: usage.bytes,
            });
        }
        if let Some(usage) = functions.get_mut(&self.function) {
            usage.bytes += bytes;
            self.bytes += bytes;
        }
        Ok(())
    }

    /// Evicts the function with the most instances, because the engine had no room for this
    /// instance.
    pub fn evict_largest(&self) {
        if let Some(usage) = self
            .pool
            .functions
            .lock()
            .values_mut()
            .max_by_key(|usage| (usage.instances, usage.bytes))
        {
            usage.epoch += 1;
        }
    }

    pub fn is_evicted(&self) -> bool {
        self.pool
            .functions
            .lock()
            .get(&self.function)
            .is_some_and(|usage| usage.epoch != self.epoch)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let mut functions = self.pool.functions.lock();
        let Some(usage) = functions.get_mut(&self.function) else {
            return;
        };
        usage.bytes -= self.bytes;
        usage.instances -= 1;
        if usage.instances == 0 {
            functions.remove(&self.function);
        }
    }
}
