//! Measures the wall and CPU time of steps, test programs and tests, and prints them as tables.

use std::cell::Cell;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitStatus};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// Number of rows in the tables of the slowest programs and tests.
const SLOWEST_ROWS: usize = 10;

static ROWS: Mutex<Vec<Row>> = Mutex::new(Vec::new());

thread_local! {
    /// CPU time of all commands that this thread has run.
    static CPU: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

#[derive(Clone, Copy, PartialEq)]
pub enum Table {
    Steps,
    Programs,
    Tests,
}

#[derive(Clone, Copy, Default)]
pub struct Time {
    pub wall: Duration,
    /// Zero for a test that shares its process with others.
    pub cpu: Duration,
}

struct Row {
    table: Table,
    name: String,
    time: Time,
}

/// Runs `work` and adds its time to the table of steps.
pub fn step<T>(name: &str, work: impl FnOnce() -> T) -> T {
    let (outcome, time) = measure(work);
    add(Table::Steps, name, time);
    outcome
}

/// Runs `work`. Its CPU time is that of the commands which it runs with [`status`].
#[expect(clippy::disallowed_methods, reason = "measures real time")]
pub fn measure<T>(work: impl FnOnce() -> T) -> (T, Time) {
    let began = Instant::now();
    let cpu_before = CPU.get();
    let outcome = work();
    let time = Time {
        wall: began.elapsed(),
        cpu: CPU.get() - cpu_before,
    };
    (outcome, time)
}

/// Runs a command like [`Command::status`], and counts the CPU time of its process and of all
/// descendants that their parents have waited for.
#[expect(unsafe_code, reason = "std does not return a child's resource usage")]
pub fn status(command: &mut Command) -> io::Result<ExitStatus> {
    // A piped input of the child stays open until it has ended.
    let child = command.spawn()?;
    let pid = child.id().cast_signed();
    let mut status = 0;
    // SAFETY: `rusage` consists of integers, for which zero is valid.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: both pointers are valid during the call, and nothing else waits for this child.
    if unsafe { libc::wait4(pid, &raw mut status, 0, &raw mut usage) } < 0 {
        return Err(io::Error::last_os_error());
    }
    for time in [usage.ru_utime, usage.ru_stime] {
        let seconds = time.tv_sec as f64 + time.tv_usec as f64 / 1e6;
        count_cpu(Duration::from_secs_f64(seconds));
    }
    Ok(ExitStatus::from_raw(status))
}

/// Adds CPU time to the measurements that are running on this thread.
pub fn count_cpu(cpu: Duration) {
    CPU.set(CPU.get() + cpu);
}

/// Adds a time to the row of this name.
pub fn add(table: Table, name: &str, time: Time) {
    let mut rows = rows();
    match rows
        .iter_mut()
        .find(|row| row.table == table && row.name == name)
    {
        Some(row) => {
            row.time.wall += time.wall;
            row.time.cpu += time.cpu;
        }
        None => rows.push(Row {
            table,
            name: name.to_owned(),
            time,
        }),
    }
}

/// Prints the tables that have rows.
pub fn print() {
    eprint!("{}", format(Table::Programs, SLOWEST_ROWS));
    eprint!("{}", format(Table::Tests, SLOWEST_ROWS));
    eprint!("{}", format(Table::Steps, usize::MAX));
}

/// Formats a table. Steps are in the order of their end, and other rows start with the slowest.
pub fn format(table: Table, rows_max: usize) -> String {
    let all = rows();
    let mut rows: Vec<&Row> = all.iter().filter(|row| row.table == table).collect();
    if rows.is_empty() {
        return String::new();
    }
    if table != Table::Steps {
        rows.sort_by_key(|row| std::cmp::Reverse(row.time.wall));
    }
    let title = match table {
        Table::Steps => "step",
        Table::Programs => "slowest programs (for a module of e2e: the sum of its tests)",
        Table::Tests => "slowest tests",
    };
    let mut text = format!("\n  wall s    CPU s  {title}\n");
    for Row { name, time, .. } in rows.into_iter().take(rows_max) {
        let cpu = if time.cpu.is_zero() {
            String::new()
        } else {
            format!("{:.1}", time.cpu.as_secs_f64())
        };
        text += &format!("{:8.1} {cpu:>8}  {name}\n", time.wall.as_secs_f64());
    }
    text
}

fn rows() -> MutexGuard<'static, Vec<Row>> {
    ROWS.lock().expect("no thread panics with the lock")
}
