//! The node's task for one run: it talks to the guard, leases the run's memory, and cleans up after
//! a guard that has died.

use super::guard::{self, KILL_INTERVAL, KILL_ROUNDS_MAX, RUN_VARIABLE, Report, Setup};
use super::output::{Ending, forward_logs};
use super::{Launch, Program};
use crate::Error;
use millstream_os::{kill, kill_group, processes_with_variable};
use millstream_runtime::{Holder, Lease, MemoryUse, Runtime, Shortage, Tasks};
use millstream_types::ErrorKind;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::Stdio;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::sync::{Notify, OwnedSemaphorePermit, oneshot};

/// First lease of a run on a node of 4 GiB or more.
const LEASE_BYTES: usize = 256 << 20;
/// Time in which a guard must clean up.
const GUARD_TIME_MAX: Duration = Duration::from_secs(4);

pub(super) struct Supervisor {
    runtime: Runtime,
    setup: Setup,
    launch: Launch,
    guard: Child,
    reports: Lines<BufReader<UnixStream>>,
    /// Process group of the program while it runs.
    group: Option<u32>,
    lease: Lease,
    eviction: Arc<Eviction>,
}

/// The demand of the pool that a run gives up its memory.
#[derive(Default)]
struct Eviction {
    shortage: OnceLock<Shortage>,
    demanded: Notify,
}

impl Holder for Eviction {
    fn give_way(&self, shortage: &Shortage) -> bool {
        self.shortage.get_or_init(|| shortage.clone());
        self.demanded.notify_one();
        true
    }

    /// The memory is outside of the node's process. With the real size here, the pool would grant
    /// each growth, because it would count those bytes already.
    fn measured_bytes(&self) -> Option<usize> {
        Some(0)
    }
}

impl Supervisor {
    /// Starts the guard and the tasks of a run.
    pub(super) fn start(
        runtime: &Runtime,
        setup: Setup,
        launch: Launch,
        lease: Lease,
        permit: OwnedSemaphorePermit,
    ) -> Result<Program, Error> {
        let name = launch.program.clone();
        let (mut guard, socket) = spawn().map_err(|error| not_started(&name, &error))?;
        let stdout = guard.stdout.take().expect("the output is a pipe");
        let stderr = guard.stderr.take().expect("the output is a pipe");
        let tasks = runtime.tasks.child();
        let (end, ended) = oneshot::channel();
        let ending = Ending {
            tasks: tasks.clone(),
            folder: setup.folder.clone(),
            ended,
        };
        let logs = forward_logs(stderr, runtime.clock.clone(), &tasks);
        let program = Program::new(name, runtime.clock.clone(), Box::new(stdout), logs, ending);
        let supervisor = Self {
            runtime: runtime.clone(),
            setup,
            launch,
            guard,
            reports: BufReader::new(socket).lines(),
            group: None,
            lease,
            eviction: Arc::default(),
        };
        let holder: Weak<Eviction> = Arc::downgrade(&supervisor.eviction);
        supervisor.lease.set_holder(holder);
        // The node waits for this task when it stops.
        runtime.tasks.spawn("program", async move {
            supervisor.run(&tasks, end).await;
            drop(permit);
        });
        Ok(program)
    }

    async fn run(mut self, tasks: &Tasks, end: oneshot::Sender<Result<Option<i32>, Error>>) {
        let stop = tasks.shutdown();
        let followed = tokio::select! {
            followed = self.follow() => followed.ok(),
            () = stop.requested() => None,
        };
        if let Some(outcome) = followed {
            self.lease.resize(0);
            // Nobody may be left to read it.
            let _ = end.send(outcome);
            stop.requested().await;
        }
        drop(self.reports);
        let has_cleaned_up = tokio::select! {
            status = self.guard.wait() => status.is_ok_and(|status| status.success()),
            () = self.runtime.clock.sleep(GUARD_TIME_MAX) => false,
        };
        if has_cleaned_up {
            return;
        }
        // The guard may have ended already.
        let _ = self.guard.start_kill();
        self.group.into_iter().for_each(kill_group);
        let folder = self.setup.folder;
        #[allow(clippy::disallowed_methods, reason = "the supervisor awaits it")]
        drop(tokio::task::spawn_blocking(move || remove_run(&folder)).await);
    }

    /// Returns the outcome of the run when its processes have ended, or fails if the guard is gone.
    async fn follow(&mut self) -> io::Result<Result<Option<i32>, Error>> {
        let socket = self.reports.get_mut();
        let line = serde_json::to_string(&self.setup)? + "\n";
        socket.write_all(line.as_bytes()).await?;
        for (_, content) in std::mem::take(&mut self.launch.files) {
            socket.write_all(&content).await?;
        }
        loop {
            let line = tokio::select! {
                line = self.reports.next_line() => line?.ok_or(io::ErrorKind::UnexpectedEof)?,
                () = self.eviction.demanded.notified() => {
                    self.reports.get_mut().write_all(b"\n").await?;
                    continue;
                }
            };
            let name = &self.launch.program;
            match serde_json::from_str::<Report>(&line)? {
                Report::NotStarted { reason } => return Ok(Err(not_started(name, &reason))),
                Report::Started { group } => self.group = Some(group),
                Report::Memory { bytes } => self.cover(bytes).await,
                Report::Ended { code } => {
                    self.group = None;
                    let shortage = self.eviction.shortage.get().filter(|_| code.is_none());
                    return Ok(shortage.map_or(Ok(code), |shortage| {
                        let message = format!("program {name:?} was stopped: {shortage}");
                        Err(Error::external(shortage.kind(), message))
                    }));
                }
            }
        }
    }

    /// Grows the lease to the memory of the run, or ends the run.
    async fn cover(&self, bytes: usize) {
        let missing = bytes.saturating_sub(self.lease.bytes());
        if missing > 0
            && self.eviction.shortage.get().is_none()
            && let Err(shortage) = self.lease.grow(missing).await
        {
            self.eviction.give_way(&shortage);
        }
    }
}

/// Returns the first lease of a run.
pub(super) async fn lease(runtime: &Runtime, connector: &str) -> Result<Lease, Error> {
    let name = format!("connector {connector}");
    let lease = runtime.memory.lease(MemoryUse::Function, &name);
    let grown = lease.grow(runtime.memory.size().scale(LEASE_BYTES)).await;
    grown.map_err(|shortage| Error::external(shortage.kind(), shortage.to_string()))?;
    Ok(lease)
}

/// Kills the processes of a run without a guard, and removes its folder. It blocks.
pub(super) fn remove_run(folder: &Path) {
    for _ in 0..KILL_ROUNDS_MAX {
        let processes = processes_with_variable(RUN_VARIABLE, folder.as_os_str());
        if processes.is_empty() {
            break;
        }
        for process in processes {
            // A group that it leads can have members without the variable.
            kill_group(process);
            kill(process);
        }
        std::thread::sleep(KILL_INTERVAL);
    }
    if let Err(error) = std::fs::remove_dir_all(folder)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(folder = %folder.display(), %error, "could not remove the folder of a program, which can contain secrets; remove it by hand");
    }
}

/// Starts a guard. It must outlive its handle, so that it can clean up.
fn spawn() -> io::Result<(Child, UnixStream)> {
    let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
    ours.set_nonblocking(true)?;
    let socket = UnixStream::from_std(ours)?;
    let guard = Command::from(millstream_os::own_command(guard::COMMAND)?)
        .stdin(OwnedFd::from(theirs))
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    Ok((guard, socket))
}

fn not_started(program: &str, reason: &dyn std::fmt::Display) -> Error {
    let message = format!(
        "program {program:?} could not start ({reason}): install it on every node, and let the node's user execute it"
    );
    Error::external(ErrorKind::Unavailable, message)
}
