//! The node's handle to a worker process: its start, its end, and the cause of its death.

use crate::Error;
use crate::both::calls::catalog_version::SentAnswers;
use crate::both::calls::lease::{KillSwitch, StateMemory, WorkerLease};
use crate::both::calls::link::{Channel, Link, Side};
use crate::both::calls::message::Message;
use crate::both::calls::protocol::{
    OUT_OF_MEMORY, OUT_OF_STACK, STACK_BYTES, Setup, WORKER_COMMAND,
};
use crate::node::services::Services;
use millstream_runtime::{CLOCK_OFFSET_VARIABLE, Holder, Lease, Shutdown, Tasks};
use millstream_types::ErrorKind;
use parking_lot::Mutex;
use std::io;
use std::os::fd::OwnedFd;
use std::process::Stdio;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::UnixStream;
use tokio::process::{Child, ChildStderr, Command};

const LINE_BYTES_MAX: u64 = 1_000;
const SOCKET_BUFFER_BYTES: usize = 2 << 20;

/// The memory with which a worker starts.
pub(crate) struct Grant {
    pub(crate) lease: Lease,
    /// Set for a view or stream.
    pub(crate) state: Option<Arc<Mutex<StateMemory>>>,
}

/// A running worker. Dropping it kills the process.
pub(crate) struct Process {
    pub(crate) switch: KillSwitch,
    pub(crate) id: u32,
    /// Gone once the process has ended.
    pub(crate) memory: Weak<WorkerLease>,
    /// Services of the current user of the worker.
    pub(crate) services: Arc<Mutex<Option<Arc<Services>>>>,
    /// The last time at which the pool has read the size of the process.
    pub(crate) measured_at: Mutex<Duration>,
    pub(crate) sent: Mutex<SentAnswers>,
}

impl Process {
    pub(crate) fn start(setup: &Setup, grant: Grant, tasks: Tasks) -> io::Result<Self> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        for socket in [&ours, &theirs] {
            // A smaller buffer only costs more context switches.
            let _ = rustix::net::sockopt::set_socket_send_buffer_size(socket, SOCKET_BUFFER_BYTES);
            socket.set_nonblocking(true)?;
        }
        let (requests, their_requests) = std::os::unix::net::UnixStream::pair()?;
        requests.set_nonblocking(true)?;
        let mut requests = UnixStream::from_std(requests)?;
        let child = spawn(setup, [theirs.into(), their_requests.into()])?;
        let link = Link::new(Side::Node);
        let memory = Arc::new(WorkerLease {
            lease: grant.lease,
            switch: KillSwitch {
                link: link.clone(),
                tasks: tasks.clone(),
                refusal: Arc::default(),
            },
            process_id: child.id().unwrap_or_default(),
            state: grant.state,
            claim: Mutex::default(),
        });
        let process = Self {
            switch: memory.switch.clone(),
            id: memory.process_id,
            memory: Arc::downgrade(&memory),
            services: Arc::default(),
            measured_at: Mutex::default(),
            sent: Mutex::default(),
        };
        let holder: Weak<dyn Holder> = process.memory.clone();
        memory.lease.set_holder(holder);
        let services = process.services.clone();
        let accept = move |name: String, request: Message, channel: Channel| {
            let current = services.lock().clone();
            if let Some(services) = current {
                services.accept(name, request, channel);
            }
        };
        let stop = tasks.shutdown();
        let memory_error = Error::MemoryLimit {
            limit: setup.limits.memory_bytes_max,
            reason: "its worker process reached the memory limit".to_owned(),
        };
        tasks.spawn("SQL worker", async move {
            let connection = async {
                let answers = async {
                    // The link ends too, after it has read the worker's last messages.
                    let _ = memory.serve(&mut requests).await;
                    std::future::pending::<()>().await;
                };
                tokio::select! {
                    () = link.run(ours, accept) => {}
                    () = answers => {}
                }
            };
            link.fail(supervise(child, connection, stop, memory_error).await);
        });
        Ok(process)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.switch.tasks.stop();
    }
}

/// Starts the process with its ends of the link and of the socket for requests of memory.
fn spawn(setup: &Setup, [link, requests]: [OwnedFd; 2]) -> io::Result<Child> {
    Command::from(millstream_os::own_command(WORKER_COMMAND)?)
        .arg(serde_json::to_string(setup)?)
        .envs(std::env::vars_os().filter(|(name, _)| name == CLOCK_OFFSET_VARIABLE))
        // `malloc_trim` leaves up to 16 MiB at the end of each further arena, and an idle view must
        // be small.
        .envs((!setup.is_pooled).then_some(("MALLOC_ARENA_MAX", "1")))
        // Planning makes thousands of small allocations, and glibc keeps only 7 of each size at hand.
        .envs(
            setup
                .is_pooled
                .then_some(("GLIBC_TUNABLES", "glibc.malloc.tcache_count=64")),
        )
        .stdin(link)
        .stdout(requests)
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
}

/// Runs the connection until the process has ended, and returns the error for its statement.
async fn supervise(
    mut child: Child,
    connection: impl Future<Output = ()>,
    stop: Shutdown,
    memory_error: Error,
) -> Error {
    let exceeded = exceeded_limit(child.stderr.take(), memory_error);
    let ended = async {
        tokio::select! {
            () = connection => {}
            () = stop.requested() => {}
        }
        // The process may have ended already.
        let _ = child.start_kill();
        child.wait().await
    };
    let (exceeded, status) = tokio::join!(exceeded, ended);
    if stop.is_requested() {
        return Error::Stopping;
    }
    let status = status.map_or_else(|error| error.to_string(), |status| status.to_string());
    exceeded.unwrap_or_else(|| Error::Aborted {
        reason: format!("its worker process ended ({status}); check whether the machine ran out of memory, and run it again"),
    })
}

/// Reads the standard error of a worker to its end, and returns the limit that it names.
async fn exceeded_limit(stderr: Option<ChildStderr>, memory_error: Error) -> Option<Error> {
    let mut stderr = BufReader::new(stderr?).take(0);
    let mut exceeded = None;
    loop {
        let mut line = Vec::new();
        stderr.set_limit(LINE_BYTES_MAX);
        if stderr.read_until(b'\n', &mut line).await.unwrap_or(0) == 0 {
            return exceeded;
        }
        let line = String::from_utf8_lossy(&line);
        if line.contains(OUT_OF_MEMORY) {
            exceeded = Some(memory_error.clone());
        } else if line.contains(OUT_OF_STACK) {
            exceeded = Some(Error::Service {
                kind: ErrorKind::Exhausted,
                message: format!(
                    "the statement is nested too deeply for the stack limit of {STACK_BYTES} bytes; simplify it or split it"
                ),
            });
        } else if exceeded.is_none() && !line.trim().is_empty() {
            tracing::warn!("SQL worker: {}", line.trim());
        }
    }
}
