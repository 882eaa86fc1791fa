//! A job leaves a message and no process, however it ends.

#![cfg(test)]

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

/// Starts a grandchild in a session of its own, and prints its id.
const DAEMON: &str = "setsid sh -c 'sleep 600 & echo $!; wait' &";

#[test]
fn no_process_outlives_its_job() {
    for (end, limit, runner_dies, code, message) in [
        ("true", "600", false, 0, ""),
        ("exit 124", "600", false, 1, "failed (exit status: 124)"),
        ("kill -9 $$", "600", false, 1, "failed (signal: 9"),
        ("sleep 601", "3", false, 124, "sleep 601"),
        ("sleep 601", "600", true, 124, "is stopped after"),
    ] {
        let mut supervisor = Command::new(env!("CARGO_BIN_EXE_millstream-xtask"))
            .args(["supervise", limit, "sh", "-c"])
            .arg(format!("({DAEMON}) | head -n 1; {end}"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(supervisor.stdout.take().unwrap()).lines();
        let daemon = lines.next().unwrap().unwrap();
        let _input = supervisor.stdin.take().filter(|_| !runner_dies);
        assert_eq!(supervisor.wait().unwrap().code(), Some(code), "{end}");
        assert!(!Path::new("/proc").join(daemon).exists(), "{end}");
        let printed = std::io::read_to_string(supervisor.stderr.unwrap()).unwrap();
        assert!(printed.contains(message), "{end}: {printed}");
    }
}
