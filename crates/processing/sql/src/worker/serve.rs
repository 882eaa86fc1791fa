//! The main function of a worker. One thread serves the socket and the [short runs](super::kept::short_run),
//! and the compute threads all other work. The main thread only waits for the end of the socket, so the
//! process ends with its node even while a statement never yields.

use crate::both::calls::lease::{LEASE_BYTES_MIN, return_unused};
use crate::both::calls::link::{Channel, Link, Side};
use crate::both::calls::message::{Message, malformed};
use crate::both::calls::protocol::{OUT_OF_MEMORY, OUT_OF_STACK, STACK_BYTES, Setup};
use crate::both::calls::{continuous, follow, statement};
use crate::both::engine::threads_max;
use crate::worker::proxy::Proxy;
use crate::{Engine, EngineConfig, Error, LoadFrontend, Session};
use millstream_runtime::{
    Compute, Memory, MemorySize, RealDisk, Runtime, SystemClock, SystemRandom, Tasks,
};
use millstream_sql_dialect::QueryBudget;
use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::retry_on_intr;
use rustix::net::{Shutdown, shutdown};
use std::os::fd::AsFd;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};
use tokio::runtime::{Builder, Handle};

/// Memory for plans, buffers and the allocator, beyond that of a statement's data.
const OVERHEAD_BYTES: usize = 128 << 20;
const NICENESS: i32 = 5;

/// Text of a panic during the current statement.
static PANIC: Mutex<Option<String>> = Mutex::new(None);

/// Serves the node at the socket that is standard input, until it closes. It asks for memory at the
/// socket that is standard output. `setup` is the argument after [`crate::WORKER_COMMAND`].
///
/// # Errors
/// No node has started this process, or its limits cannot be set.
pub fn run_worker(setup: &str, load_frontend: LoadFrontend) -> io::Result<()> {
    let setup: Setup = serde_json::from_str(setup)?;
    let memory_bytes = setup.limits.memory_bytes_max;
    millstream_os::start_leasing(LEASE_BYTES_MIN, growth_bytes_max(memory_bytes))?;
    millstream_os::become_worker("millstream-sql");
    // By default a statement gets an eighth of its node.
    millstream_os::keep_freed_buffers(memory_bytes.saturating_mul(8));
    std::panic::set_hook(Box::new(report_panic));
    let budget = setup
        .is_pooled
        .then(|| Arc::new(QueryBudget::new(memory_bytes)));
    let link_budget = budget.clone();
    let compute = Builder::new_multi_thread()
        .worker_threads(if setup.is_pooled {
            threads_max() + 1
        } else {
            threads_max()
        })
        .thread_name("query")
        .thread_stack_size(STACK_BYTES)
        .on_thread_start(move || {
            // The thread of the link keeps its priority, because every call to the node waits for it.
            millstream_os::lower_thread_priority(NICENESS);
            if let Some(budget) = &budget {
                budget.clone().enter();
            }
        })
        .enable_time()
        .build()?;
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = compute.handle().clone();
    let link = thread::Builder::new().stack_size(STACK_BYTES);
    link.spawn(move || {
        link_budget.into_iter().for_each(QueryBudget::enter);
        let served = AssertUnwindSafe(|| runtime.block_on(serve(setup, load_frontend, &handle)));
        if let Ok(Err(error)) = catch_unwind(served) {
            eprintln!("{error}");
        }
        // This also ends the wait of the main thread.
        let _ = shutdown(io::stdin(), Shutdown::Both);
    })?;
    let socket = io::stdin();
    // On macOS, a message can also end the wait.
    while retry_on_intr(|| poll(&mut [PollFd::new(&socket, PollFlags::HUP)], None))? == 0 {}
    compute.shutdown_background();
    Ok(())
}

/// Fails if a task of the current statement has panicked. An exchange between nodes takes a panic for
/// the end of its rows.
pub(crate) fn check_no_panic() -> Result<(), Error> {
    let panic = PANIC.lock().clone();
    panic.map_or(Ok(()), |reason| Err(Error::Internal { reason }))
}

/// Runs one call of the node.
async fn handle(
    name: &str,
    session: &Session,
    request: Message,
    channel: &Channel,
) -> Result<(), Error> {
    match name {
        "query" => statement::serve_query(session, request, channel).await,
        "spool" => crate::both::calls::spool::serve(request, channel).await,
        "statement" => statement::serve_call(session, request, channel).await,
        "follow" => follow::serve(session, request, channel).await,
        "verify" => {
            crate::worker::view::verify_batch::serve(&session.engine, request, channel).await
        }
        "plan" => continuous::serve_plan(session, request, channel).await,
        "operator" => continuous::stateless::serve(request, channel).await,
        "stateful operator" => continuous::stateful::serve(request, channel).await,
        "decode" => continuous::decoder::serve(request, channel).await,
        "part" => {
            crate::worker::distributed::part::serve_part(&session.engine, request, channel).await
        }
        "part connection" => {
            crate::worker::distributed::part::serve_connection(&session.engine, channel).await
        }
        _ => Err(malformed(name)),
    }
}

async fn serve(setup: Setup, load_frontend: LoadFrontend, compute: &Handle) -> io::Result<()> {
    let socket = io::stdin().as_fd().try_clone_to_owned()?.into();
    let link = Link::new(Side::Worker);
    let proxy = Arc::new(Proxy::new(link.clone(), load_frontend));
    let clock = Arc::new(SystemClock::new());
    let runtime = Runtime {
        memory: Memory::new(MemorySize::UNLIMITED, clock.clone()),
        clock,
        random: Arc::new(SystemRandom::new()),
        disk: Arc::new(RealDisk::new()),
        tasks: Tasks::new(),
        compute: Compute::inline(),
    };
    let engine = Engine::new(EngineConfig {
        topics: proxy.clone(),
        schemas: proxy.clone(),
        system: proxy.clone(),
        runtime: runtime.clone(),
        limits: setup.limits.clone(),
    })
    .map(Arc::new)
    .map_err(io::Error::other)?;
    engine.use_node(proxy.clone());
    let session = Session {
        engine,
        access: proxy.clone(),
        views: proxy.clone(),
        uncommitted: Some(proxy.clone()),
    };
    // All threads have started by now.
    millstream_os::limit_memory_growth(growth_bytes_max(setup.limits.memory_bytes_max))?;
    let served = link.run(socket, |name, request, channel| {
        if name == "reset" {
            let done = reset(proxy.clone(), runtime.clone(), compute.clone(), channel);
            return runtime.tasks.spawn("reset", done);
        }
        let session = session.clone();
        if name == "query" {
            let call = start_query(session, request, channel, compute.clone());
            return runtime.tasks.spawn("short run", call);
        }
        start(name, session, (request, channel), compute);
    });
    tokio::select! {
        () = served => {}
        () = return_unused(&link, runtime.clock.as_ref()) => {}
    }
    Ok(())
}

/// Runs a call on the compute threads.
fn start(name: String, session: Session, (request, channel): (Message, Channel), compute: &Handle) {
    let tasks = session.engine.runtime().tasks.clone();
    let _compute = compute.enter();
    tasks.spawn("call of the node", async move {
        channel
            .serve(Box::pin(handle(&name, &session, request, &channel)))
            .await;
    });
}

async fn start_query(session: Session, request: Message, channel: Channel, compute: Handle) {
    let answer = tokio::select! {
        biased;
        () = channel.closed() => return,
        answer = Box::pin(statement::short_answer(&session, &request)) => answer,
    };
    match answer {
        Some(answer) => channel.serve(channel.send(answer)).await,
        None => start("query".to_owned(), session, (request, channel), &compute),
    }
}

/// Answers once nothing of the last statement is left.
async fn reset(proxy: Arc<Proxy>, runtime: Runtime, compute: Handle, channel: Channel) {
    // The only task of this thread must be the reset itself.
    let own = Handle::current();
    while own.metrics().num_alive_tasks() + compute.metrics().num_alive_tasks() > 1 {
        runtime.clock.sleep(Duration::from_millis(1)).await;
    }
    forget_statement(&proxy);
    channel.serve(channel.send(Message::default())).await;
}

/// Saves the node its call of [`reset`] if the calling task is all that is left of a statement.
/// Returns whether it is.
pub(crate) fn try_reset(proxy: &Proxy) -> bool {
    let is_last = Handle::current().metrics().num_alive_tasks() == 1;
    if is_last {
        forget_statement(proxy);
    }
    is_last
}

fn forget_statement(proxy: &Proxy) {
    *PANIC.lock() = None;
    proxy.set_caching(false);
    *proxy.query_time_ms.lock() = None;
}

/// Returns the size at which allocations fail. They include the unused capacity of buffers, for
/// which half of `bytes` is added.
const fn growth_bytes_max(bytes: usize) -> usize {
    bytes.saturating_add(bytes / 2 + OVERHEAD_BYTES)
}

/// Ends the process if a library panics for lack of memory. Other panics fail only their call.
fn report_panic(panic: &std::panic::PanicHookInfo<'_>) {
    let text = panic.payload_as_str().unwrap_or_default();
    let place = panic
        .location()
        .map(ToString::to_string)
        .unwrap_or_default();
    if place.contains("stacker") {
        eprintln!("a thread {OUT_OF_STACK}");
    } else if [
        "capacity overflow",
        "offset overflow",
        "failed to allocate",
        "failed to create layout",
    ]
    .iter()
    .any(|one| text.contains(one))
    {
        eprintln!("{OUT_OF_MEMORY} a buffer failed");
    } else {
        *PANIC.lock() = Some(format!("{text:.500}"));
        return eprintln!("panicked at {place}: {text:.500}");
    }
    std::process::abort();
}
