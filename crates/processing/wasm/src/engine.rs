//! WebAssembly engine. All functions of a node share one.

use crate::Error;
use crate::cache::Cache;
use crate::code::{self, Code, LoadedCode};
use crate::compiled::{Compiled, ComponentHash};
use crate::limits::{CALL_STACK_BYTES, EngineLimits, GUEST_STACK_BYTES, TABLE_ELEMENTS};
use crate::pool::Pool;
use crate::ticker::Ticker;
use bytes::Bytes;
use millstream_runtime::{Lease, MemoryUse, Runtime};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::OnceCell;
use wasmtime::component::Component;
use wasmtime::{Config, InstanceAllocationStrategy, PoolingAllocationConfig};

/// Component that runs the script in its context.
static SCRIPT_ENGINE: &[u8] = include_bytes!("../../../../functions/sdk/js/engine.wasm");

/// Compiles and runs components. Cheap to clone.
#[derive(Clone)]
pub struct Engine(Arc<Shared>);

pub(crate) struct Shared {
    pub(crate) wasmtime: wasmtime::Engine,
    pub(crate) runtime: Runtime,
    pub(crate) limits: EngineLimits,
    pub(crate) ticker: Arc<Ticker>,
    pub(crate) pool: Arc<Pool>,
    cache: Option<Cache>,
    loaded: LoadedCode,
    /// Allows one read of the cache at a time, so that functions that start together share the code.
    loading: tokio::sync::Mutex<()>,
    /// Allows one compilation at a time. Each uses all cores, and a second one for the same
    /// component finds the result in the cache.
    compiling: Arc<tokio::sync::Mutex<()>>,
    /// Code of [`SCRIPT_ENGINE`], from the first script on.
    script_engine: OnceCell<Arc<Code>>,
}

impl Engine {
    /// Creates an engine that caches compiled code in `cache_folder`, if set. Must be called within
    /// a tokio runtime, because it starts the ticker that enforces CPU limits.
    ///
    /// # Errors
    /// [`Error::Engine`] if the machine cannot run compiled WebAssembly.
    pub fn new(
        runtime: &Runtime,
        limits: EngineLimits,
        cache_folder: Option<PathBuf>,
    ) -> Result<Self, Error> {
        let wasmtime = wasmtime::Engine::new(&config(Some(&limits))).or_else(|error| {
            tracing::warn!(%error, "no address space for a pool of guest memories; each guest gets its own, which is slower to start");
            wasmtime::Engine::new(&config(None)).map_err(|error| Error::Engine { reason: error.to_string() })
        })?;
        let cache = cache_folder
            .map(|folder| Cache::new(runtime, folder, &wasmtime, limits.cached_components_max));
        let ticked = wasmtime.clone();
        let ticker = Ticker::start(runtime, move || ticked.increment_epoch());
        Ok(Self(Arc::new(Shared {
            wasmtime,
            runtime: runtime.clone(),
            limits,
            ticker,
            pool: Pool::start(runtime, limits.instances_max as usize),
            cache,
            loaded: LoadedCode::default(),
            loading: tokio::sync::Mutex::default(),
            compiling: Arc::default(),
            script_engine: OnceCell::new(),
        })))
    }

    #[must_use]
    pub fn limits(&self) -> EngineLimits {
        self.0.limits
    }

    /// Returns the runtime on which guests run.
    #[must_use]
    pub fn runtime(&self) -> &Runtime {
        &self.0.runtime
    }

    /// Validates and compiles a component, or loads its code from the cache. This takes seconds
    /// for large components, so never call it while handling a request. Text is a script, whose
    /// errors appear only when an instance starts.
    ///
    /// # Errors
    /// Fails if the component is invalid or too large, or has unsupported imports or exports. It
    /// fails with `Exhausted` while the node has no memory for the compilation.
    pub async fn compile(&self, component: Bytes) -> Result<Compiled, Error> {
        let bytes = component.len();
        let max = self.0.limits.component_bytes_max;
        if bytes > max {
            return Err(Error::TooLarge { bytes, max });
        }
        match std::str::from_utf8(&component) {
            // WebAssembly starts with a zero byte.
            Ok(text) if !text.starts_with('\0') => self.script(text).await,
            _ => self.component(component).await,
        }
    }

    async fn script(&self, text: &str) -> Result<Compiled, Error> {
        let load = || async {
            let engine = self.component(script_engine()?).await?;
            Ok::<_, Error>(engine.code)
        };
        let engine = self.0.script_engine.get_or_try_init(load).await?;
        let hash = ComponentHash::of(text.as_bytes());
        let mut compiled = Compiled::new(self.0.clone(), hash, engine.clone(), false)?;
        compiled.script = Some(text.into());
        Ok(compiled)
    }

    async fn component(&self, component: Bytes) -> Result<Compiled, Error> {
        let hash = ComponentHash::of(&component);
        // A function that starts must not wait for the compilation of another one.
        if let Some(compiled) = self.cached(hash).await {
            return Ok(compiled);
        }
        let alone = Arc::new(self.0.compiling.clone().lock_owned().await);
        if let Some(compiled) = self.cached(hash).await {
            return Ok(compiled);
        }
        let lease = self.compilation_lease(hash, &component).await?;
        // A compilation neither yields nor ends when its caller leaves. So it gets its own thread,
        // and holds the lock and the lease too.
        let shared = self.0.clone();
        let held = alone.clone();
        let job = async move {
            let _alone = held;
            compile(shared, hash, &component, lease)
        };
        let thread = self.0.runtime.compute.dedicated("compile", 1, || {});
        let (compiled, code) = thread.run(job).await.map_err(interrupted)??;
        if let Some(cache) = &self.0.cache {
            cache.store(&hash, &code).await;
        }
        Ok(compiled)
    }

    async fn compilation_lease(&self, hash: ComponentHash, bytes: &[u8]) -> Result<Lease, Error> {
        let memory = &self.0.runtime.memory;
        let needed = code::compilation_bytes(bytes);
        let max = memory.size().deployments_bytes();
        // Nobody must give way for a request that cannot succeed.
        if needed > max {
            let reason = format!(
                "that needs about {needed} bytes of memory, and the deployments of this node have {max}; raise node.memory.bytes"
            );
            return Err(Error::CompilationMemory { reason });
        }
        let lease = code::lease(memory, hash);
        // A compilation is short, so it borrows the quarter of the pool that is kept for queries.
        let usage = memory.usage();
        let total = usage.views_bytes + usage.functions_bytes + needed;
        if total > max && total <= memory.size().pool_bytes() {
            lease.set_purpose(MemoryUse::QueryFunction);
        }
        let grown = lease.grow(needed).await;
        grown.map_err(|shortage| Error::CompilationMemory {
            reason: shortage.to_string(),
        })?;
        Ok(lease)
    }

    /// Returns the code from memory, or from the disk cache if this engine can use it.
    pub async fn cached(&self, hash: ComponentHash) -> Option<Compiled> {
        let _alone = self.0.loading.lock().await;
        if let Some(code) = self.0.loaded.get(hash) {
            return Compiled::new(self.0.clone(), hash, code, true).ok();
        }
        let stored = self.0.cache.as_ref()?.load(&hash).await?;
        let shared = self.0.clone();
        let load = async move {
            #[expect(
                unsafe_code,
                reason = "the code is this engine's own output: its checksum was just verified, and whoever can write our data folder can run code as us anyway"
            )]
            // SAFETY: see the reason above; `Cache` names files by wasmtime's own compatibility
            // hash.
            let component = unsafe { Component::deserialize(&shared.wasmtime, &stored) };
            let lease = code::lease(&shared.runtime.memory, hash);
            let code = shared.loaded.insert(hash, component.ok()?, lease);
            Compiled::new(shared, hash, code, true).ok()
        };
        self.0.runtime.compute.run(load).await.ok()?
    }
}

/// Returns the component that runs scripts. A dev build prefers the file that
/// `MILLSTREAM_TEST_ENGINE` names, so that tests can run on an engine that was built again.
///
/// # Errors
/// [`Error::Engine`] if that file is unreadable.
pub fn script_engine() -> Result<Bytes, Error> {
    match std::env::var_os("MILLSTREAM_TEST_ENGINE").map(PathBuf::from) {
        Some(path) if cfg!(debug_assertions) => match std::fs::read(&path) {
            Ok(engine) => Ok(engine.into()),
            Err(error) => Err(Error::Engine {
                reason: format!("MILLSTREAM_TEST_ENGINE={}: {error}", path.display()),
            }),
        },
        _ => Ok(Bytes::from_static(SCRIPT_ENGINE)),
    }
}

fn compile(
    shared: Arc<Shared>,
    hash: ComponentHash,
    bytes: &[u8],
    lease: Lease,
) -> Result<(Compiled, Vec<u8>), Error> {
    if !bytes.starts_with(b"\0asm") {
        return Err(Error::UnknownFormat);
    }
    if crate::expansion::is_too_large(bytes) {
        return Err(Error::TooManyInstances);
    }
    let not_component = |error: wasmtime::Error| Error::NotComponent {
        reason: first_line(&format!("{error:#}")),
    };
    let component = Component::from_binary(&shared.wasmtime, bytes).map_err(not_component)?;
    let serialized = component.serialize().map_err(|error| Error::Engine {
        reason: format!("{error:#}"),
    })?;
    let code = shared.loaded.insert(hash, component, lease);
    Ok((Compiled::new(shared, hash, code, false)?, serialized))
}

fn first_line(text: &str) -> String {
    text.lines().next().unwrap_or_default().to_owned()
}

fn interrupted(error: impl std::fmt::Display) -> Error {
    let reason = error.to_string();
    Error::Interrupted {
        function: "(compiling)".into(),
        internal: reason.contains("panicked"),
        reason,
    }
}

/// Maximum number of memories per component.
const MEMORIES_PER_COMPONENT: u32 = 4;
/// Maximum number of core instances per component. Python needs about 16.
pub(crate) const CORE_INSTANCES_PER_COMPONENT: u32 = 32;

/// Returns wasmtime's settings, with or without a memory pool.
fn config(pool: Option<&EngineLimits>) -> Config {
    let mut config = Config::new();
    config.wasm_component_model(true);
    config.epoch_interruption(true);
    config.max_wasm_stack(GUEST_STACK_BYTES);
    config.async_stack_size(CALL_STACK_BYTES);
    config.wasm_backtrace_max_frames(None);
    config.cranelift_nan_canonicalization(false);
    if let Some(limits) = pool {
        let count = limits.instances_max;
        let mut pool = PoolingAllocationConfig::default();
        pool.total_component_instances(count)
            // A component can consist of several modules. Those that release 0.2 built from
            // JavaScript have three memories, and the wasip2 adapter adds one.
            .total_core_instances(count.saturating_mul(CORE_INSTANCES_PER_COMPONENT))
            .total_memories(count.saturating_mul(MEMORIES_PER_COMPONENT))
            .total_tables(count.saturating_mul(8))
            .total_stacks(count)
            .max_core_instances_per_component(CORE_INSTANCES_PER_COMPONENT)
            .max_memories_per_component(MEMORIES_PER_COMPONENT)
            .max_tables_per_component(16)
            .max_memory_size(limits.memory_bytes_max)
            .table_elements(TABLE_ELEMENTS)
            .max_core_instance_size(8 << 20)
            .max_component_instance_size(8 << 20);
        config.allocation_strategy(InstanceAllocationStrategy::Pooling(pool));
    }
    config
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn cached_code_does_not_wait_for_a_compilation() {
        let folder = tempfile::tempdir().unwrap();
        let limits = EngineLimits {
            instances_max: 1,
            ..EngineLimits::default()
        };
        let engine = Engine::new(&Runtime::real(), limits, Some(folder.path().into())).unwrap();
        let component = Bytes::from_static(include_bytes!(
            "../../../../tests/guests/hostile/hostile.wasm"
        ));
        engine.compile(component.clone()).await.unwrap();
        let _other = engine.0.compiling.lock().await;
        let again = tokio::time::timeout(
            std::time::Duration::from_secs(60),
            engine.compile(component),
        )
        .await;
        assert!(again.unwrap().unwrap().from_cache());
    }
}
