//! The *supervisor* is the parent process of one job. It adopts the job's orphans, also those in other
//! process groups and sessions, such as the SQL workers of a killed node. So it can end all processes
//! of the job, and its own CPU time includes theirs.
#![expect(unsafe_code, reason = "std cannot adopt, reap or kill other processes")]
#![expect(clippy::disallowed_methods, reason = "works in real time")]

use std::ffi::OsString;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitCode, ExitStatus, Stdio};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

/// Exit code after the time limit, as that of `timeout`.
pub const TIMED_OUT: u8 = 124;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Time in which a job's servers can end by themselves. A killed PostgreSQL leaks shared memory.
const GRACE: Duration = Duration::from_secs(1);

#[derive(clap::Args)]
pub struct Supervisor {
    limit_seconds: u64,
    program: OsString,
    #[arg(allow_hyphen_values = true, trailing_var_arg = true)]
    arguments: Vec<OsString>,
}

impl Supervisor {
    /// Runs the program until it ends, reaches its limit, or the runner closes the standard input,
    /// which also happens when the runner is killed. Returns when no process of the job is left.
    pub fn run(&self) -> ExitCode {
        #[cfg(target_os = "linux")]
        // SAFETY: this option takes no pointer.
        unsafe {
            libc::prctl(libc::PR_SET_CHILD_SUBREAPER, 1_usize);
        }
        let mut command = Command::new(&self.program);
        command.args(&self.arguments).stdin(Stdio::null());
        let job = match command.process_group(0).spawn() {
            Ok(child) => child.id().cast_signed(),
            Err(error) => {
                eprintln!("could not start {command:?}: {error}");
                return ExitCode::FAILURE;
            }
        };
        let code = self.wait_for(job);
        end_descendants();
        code
    }

    fn wait_for(&self, job: i32) -> ExitCode {
        let began = Instant::now();
        let input = thread::spawn(|| io::copy(&mut io::stdin(), &mut io::sink()));
        while began.elapsed().as_secs() < self.limit_seconds && !input.is_finished() {
            match reap() {
                Reaped::Child(pid, status) if pid == job && status.success() => {
                    return ExitCode::SUCCESS;
                }
                Reaped::Child(pid, status) if pid == job => {
                    eprintln!("The job has failed ({status}).");
                    return ExitCode::FAILURE;
                }
                Reaped::Child(..) => {}
                Reaped::AllRun | Reaped::NoChildren => thread::sleep(POLL_INTERVAL),
            }
        }
        let seconds = began.elapsed().as_secs();
        eprintln!("\nThe job is stopped after {seconds} s. These processes still run:");
        print_descendants(std::process::id().cast_signed(), 1);
        kill(job);
        ExitCode::from(TIMED_OUT)
    }
}

enum Reaped {
    Child(i32, ExitStatus),
    AllRun,
    NoChildren,
}

fn reap() -> Reaped {
    let mut status = 0;
    // SAFETY: the pointer is valid during the call.
    match unsafe { libc::waitpid(-1, &raw mut status, libc::WNOHANG) } {
        ..0 => Reaped::NoChildren,
        0 => Reaped::AllRun,
        pid => Reaped::Child(pid, ExitStatus::from_raw(status)),
    }
}

/// Kills one generation after the other. Only children are killed, because no other process can get
/// their ids before this one has reaped them.
fn end_descendants() {
    let began = Instant::now();
    loop {
        match reap() {
            Reaped::NoChildren => return,
            Reaped::Child(..) => continue,
            Reaped::AllRun if began.elapsed() < GRACE => {}
            Reaped::AllRun => children(std::process::id().cast_signed()).for_each(kill),
        }
        thread::sleep(POLL_INTERVAL);
    }
}

fn kill(child: i32) {
    // SAFETY: the call takes no pointer.
    unsafe { libc::kill(child, libc::SIGKILL) };
}

fn children(parent: i32) -> impl Iterator<Item = i32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let processes = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let line = format!("\nPPid:\t{parent}\n");
    processes.filter(move |pid| process_file(*pid, "status").contains(&line))
}

fn print_descendants(parent: i32, depth: usize) {
    for pid in children(parent) {
        let command = process_file(pid, "cmdline").replace(['\0', '\n'], " ");
        eprintln!("{}{pid} {command:.200}", "  ".repeat(depth));
        print_descendants(pid, depth + 1);
    }
}

/// Returns an empty text if the process has ended.
fn process_file(pid: i32, name: &str) -> String {
    let content = fs::read(format!("/proc/{pid}/{name}")).unwrap_or_default();
    String::from_utf8_lossy(&content).into_owned()
}
