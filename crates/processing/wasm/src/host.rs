//! Host functions for guests: sink, logger, HTTP, tables and a restricted WASI, with their limits.

use crate::cpu::Meter;
use crate::engine::Shared;
use crate::imports::interface;
use crate::limits::{REQUESTS_PER_CALL, REQUESTS_PER_RECORD};
use crate::lines::{InstanceLog, LogLevel, StdioLog};
use crate::packed::fields;
use crate::{Error, Http, InstanceConfig, Tables, http};
use async_trait::async_trait;
use millstream_runtime::{Clock, Lease};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use wasmtime::component::{ComponentType, Lift, Linker, ResourceTable, WasmList, WasmStr};
use wasmtime::{ResourceLimiterAsync, StoreContextMut};
use wasmtime_wasi::{HostWallClock, WasiCtx, WasiCtxView, WasiView};

/// Host state of one instance.
pub struct Host {
    pub config: Arc<InstanceConfig>,
    /// Set from the first call of `process` on.
    pub is_processing: bool,
    /// Turn of this call among the function's calls. It is given up during HTTP requests.
    pub permit: Option<OwnedSemaphorePermit>,
    /// Tables of this call.
    pub tables: Option<Arc<dyn Tables>>,
    /// Sender of the HTTP requests of this call.
    pub http: Option<Arc<dyn Http>>,
    /// Number of HTTP requests that this call may still send.
    pub requests_left: usize,
    /// Output batches that the guest emitted in this call.
    pub emitted: Vec<Vec<u8>>,
    emitted_bytes: usize,
    output_bytes: usize,
    /// Limits of memory and tables.
    pub memory: Memory,
    /// CPU time of this call.
    pub meter: Arc<Meter>,
    pub lines: Arc<InstanceLog>,
    wasi: WasiCtx,
    resources: ResourceTable,
}

/// The node's clock as WASI's, so that a guest sees the time by which its timers fire.
struct WallClock(Arc<dyn Clock>);

impl HostWallClock for WallClock {
    fn resolution(&self) -> Duration {
        Duration::from_millis(1)
    }

    fn now(&self) -> Duration {
        Duration::from_millis(u64::try_from(self.0.now().0).unwrap_or(0))
    }
}

/// Reason why the host ended a call.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LimitExceeded {
    /// The call exceeded its CPU limit.
    #[error("out of CPU time")]
    Cpu,
    /// The guest asked for this much memory, which exceeds its limit.
    #[error("it needs {0} bytes of memory")]
    Memory(usize),
    /// The guest emitted more than this number of bytes.
    #[error("it emitted more than {0} bytes for one batch")]
    OutputBytes(usize),
    /// The guest called `emit` too often.
    #[error("it called emit more than {EMITS_MAX} times for one batch")]
    TooManyEmits,
    /// The guest sent too many HTTP requests.
    #[error(
        "it sent more HTTP requests than {REQUESTS_PER_CALL} per batch and {REQUESTS_PER_RECORD} per record"
    )]
    Requests,
    /// An HTTP request has more than this number of headers.
    #[error("it sent an HTTP request with more than {0} headers")]
    Headers(usize),
    /// The HTTP responses do not fit into the host's buffer.
    #[error("the responses to its HTTP requests are too large together; send fewer at a time")]
    Responses,
    /// The guest looked into a table that it does not have, or that cannot be read.
    #[error("it read table {0} (counted from 0), which is not available in this call")]
    Table(u32),
}

/// Maximum number of `emit` calls per batch.
const EMITS_MAX: usize = 1024;
/// Maximum number of open WASI streams and pollables. They use the host's memory, which the guest's
/// limit does not count.
const RESOURCES_MAX: usize = 1024;

impl Host {
    /// Creates the state of a new instance.
    pub fn new(
        config: Arc<InstanceConfig>,
        lines: Arc<InstanceLog>,
        memory: Memory,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let limits = config.limits;
        let standard = |level| StdioLog {
            lines: lines.clone(),
            level,
        };
        let wasi = WasiCtx::builder()
            .stdout(standard(LogLevel::Info))
            .stderr(standard(LogLevel::Error))
            .wall_clock(WallClock(clock))
            .allow_tcp(false)
            .allow_udp(false)
            .allow_ip_name_lookup(false)
            .build();
        // An output batch has a section table, bitmaps and end positions besides its records.
        let output_bytes = limits
            .output_bytes
            .saturating_add(limits.output_records.saturating_mul(32));
        let mut resources = ResourceTable::new();
        resources.set_max_capacity(RESOURCES_MAX);
        Self {
            config,
            is_processing: false,
            permit: None,
            tables: None,
            http: None,
            requests_left: REQUESTS_PER_CALL,
            emitted: Vec::new(),
            emitted_bytes: 0,
            output_bytes,
            meter: memory.meter.clone(),
            memory,
            lines,
            wasi,
            resources,
        }
    }

    /// Resets the state before a call.
    pub fn begin(&mut self, records: usize) {
        self.is_processing = true;
        self.requests_left = REQUESTS_PER_CALL + records * REQUESTS_PER_RECORD;
        self.emitted.clear();
        self.emitted_bytes = 0;
        self.lines.take_error();
    }

    /// Implements `get` of the import `tables`.
    fn look_up(&self, table: u32, mut keys: &[u8]) -> wasmtime::Result<Vec<u8>> {
        let index = table as usize;
        let is_known = index < self.config.context.tables.len();
        let tables = self
            .tables
            .as_ref()
            .filter(|_| is_known)
            .ok_or(LimitExceeded::Table(table))?;
        let mut values = Vec::with_capacity(256);
        while !keys.is_empty() {
            let key = fields::take(&mut keys)?;
            let mut found = None;
            fields::push_with(&mut values, |to| {
                found = key.map_or(Some(false), |key| tables.get(index, key, to));
                found == Some(true)
            });
            found.ok_or(LimitExceeded::Table(table))?;
            if values.len() > self.memory.limit {
                return Err(LimitExceeded::Memory(values.len()).into());
            }
        }
        Ok(values)
    }

    fn reserve_output(&mut self, bytes: usize) -> Result<(), LimitExceeded> {
        self.emitted_bytes = self.emitted_bytes.saturating_add(bytes);
        if self.emitted_bytes > self.output_bytes {
            return Err(LimitExceeded::OutputBytes(self.output_bytes));
        }
        if self.emitted.len() >= EMITS_MAX {
            Err(LimitExceeded::TooManyEmits)
        } else {
            Ok(())
        }
    }
}

impl WasiView for Host {
    fn ctx(&mut self) -> WasiCtxView<'_> {
        WasiCtxView {
            ctx: &mut self.wasi,
            table: &mut self.resources,
        }
    }
}

/// Receiver of the changes of an instance's linear memory, in bytes.
pub type MemoryWatcher = Arc<dyn Fn(i64) + Send + Sync>;

/// Limit of the linear memory, counted over all memories of the instance.
pub struct Memory {
    pub limit: usize,
    pub used: usize,
    pub lease: Lease,
    pub meter: Arc<Meter>,
    pub watcher: Option<MemoryWatcher>,
}

impl Memory {
    fn set_used(&mut self, bytes: usize) {
        if let Some(watcher) = &self.watcher {
            watcher(bytes as i64 - self.used as i64);
        }
        self.used = bytes;
    }

    /// Asks the node for memory. A wait is not the fault of a record, so it is no wall time.
    async fn ask(&self, bytes: usize) -> wasmtime::Result<()> {
        let mut grow = std::pin::pin!(self.lease.grow(bytes));
        let first = std::future::poll_fn(|context| Poll::Ready(grow.as_mut().poll(context)));
        if let Poll::Ready(grown) = first.await {
            return Ok(grown?);
        }
        self.meter.toggle_wait();
        let grown = grow.await;
        self.meter.toggle_wait();
        Ok(grown?)
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        self.set_used(0);
    }
}

#[async_trait]
impl ResourceLimiterAsync for Memory {
    async fn memory_growing(
        &mut self,
        current: usize,
        desired: usize,
        _maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        // A shortage ends the call. If the guest saw a failed allocation instead, it would fail or
        // drop the current record, even if only the size of the batch is to blame.
        let wanted = self.used.saturating_add(desired.saturating_sub(current));
        if wanted > self.limit {
            return Err(LimitExceeded::Memory(wanted).into());
        }
        self.ask(wanted - self.used).await?;
        self.set_used(wanted);
        Ok(true)
    }

    async fn table_growing(
        &mut self,
        _current: usize,
        desired: usize,
        _maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        Ok(desired <= crate::limits::TABLE_ELEMENTS)
    }
}

/// Log level enum of the component interface.
#[derive(Debug, Clone, Copy, ComponentType, Lift)]
#[component(enum)]
#[repr(u8)]
#[expect(dead_code, reason = "the component model's lifting makes them")]
enum Level {
    #[component(name = "debug")]
    Debug,
    #[component(name = "info")]
    Info,
    #[component(name = "warn")]
    Warn,
    #[component(name = "error")]
    Error,
}

impl From<Level> for LogLevel {
    fn from(level: Level) -> Self {
        match level {
            Level::Debug => Self::Debug,
            Level::Info => Self::Info,
            Level::Warn => Self::Warn,
            Level::Error => Self::Error,
        }
    }
}

/// Creates a linker with the imports of functions, and with WASI if the component needs it.
pub(crate) fn linker(engine: &Shared, wasi: bool) -> Result<Linker<Host>, Error> {
    let linked = || -> wasmtime::Result<Linker<Host>> {
        let mut linker = Linker::new(&engine.wasmtime);
        linker.instance(&interface("sink"))?.func_wrap(
            "emit",
            |mut store: StoreContextMut<'_, Host>, (batch,): (WasmList<u8>,)| {
                store.data_mut().reserve_output(batch.len())?;
                let batch = batch.as_le_slice(&store).to_vec();
                store.data_mut().emitted.push(batch);
                Ok(())
            },
        )?;
        linker.instance(&interface("logger"))?.func_wrap(
            "log",
            |store: StoreContextMut<'_, Host>, (level, message): (Level, WasmStr)| {
                let text = message.to_str(&store)?;
                store.data().lines.write(level.into(), &text);
                Ok(())
            },
        )?;
        linker.instance(&interface("tables"))?.func_wrap(
            "get",
            |store: StoreContextMut<'_, Host>, (table, keys): (u32, WasmList<u8>)| {
                Ok((store.data().look_up(table, keys.as_le_slice(&store))?,))
            },
        )?;
        let compute = engine.runtime.compute.clone();
        linker.instance(&interface("http"))?.func_wrap_async(
            "send",
            move |mut store: StoreContextMut<'_, Host>, (requests,): (Vec<u8>,)| {
                let compute = compute.clone();
                Box::new(async move {
                    let responses = http::send(store.data_mut(), &compute, requests).await;
                    responses.map(|responses| (responses,))
                })
            },
        )?;
        if wasi {
            wasmtime_wasi::p2::add_to_linker_async(&mut linker)?;
        }
        Ok(linker)
    };
    linked().map_err(|error| Error::Engine {
        reason: error.to_string(),
    })
}
