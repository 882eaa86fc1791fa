//! Uses the archive and the wheel as a new user does: in an empty folder, with no other program on
//! the `PATH`.

use super::packages::pip_install;
use crate::command::{output, passes};
use crate::{files, times};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Unpacks and runs the archive. Returns the time until the first record was acknowledged.
pub fn archive(archive: &Path, work: &Path) -> Result<Duration, String> {
    let folder = work.join("unpacked");
    files::empty_folder(&folder)?;
    let mut unpack = Command::new("tar");
    unpack.args(["--strip-components=1", "-xzf"]).arg(archive);
    unpack.current_dir(&folder);
    install_and_run(&mut unpack, &folder, work)
}

/// Installs and runs the wheel. Returns the time until the first record was acknowledged.
pub fn wheel(wheel: &Path, work: &Path) -> Result<Duration, String> {
    let folder = work.join("installed");
    passes(Command::new("python3").args(["-m", "venv"]).arg(&folder))?;
    let mut install = pip_install(&folder);
    install.arg("--no-index").arg(wheel);
    install_and_run(&mut install, &folder.join("bin"), work)
}

/// Runs `install`, which must put the binary into the folder `programs`.
fn install_and_run(
    install: &mut Command,
    programs: &Path,
    work: &Path,
) -> Result<Duration, String> {
    let home = work.join("home");
    let millstream = || {
        let mut command = Command::new(programs.join("millstream"));
        command.env_clear().env("PATH", programs).env("HOME", &home);
        command.current_dir(&home).stdin(Stdio::null());
        command
    };
    files::empty_folder(&home)?;
    let (node, time) = times::measure(|| {
        passes(install)?;
        let mut node = Node::start(&mut millstream())?;
        let http = node.http_address()?;
        files::write(&home.join("record"), "hello")?;
        for args in ["topic create first", "topic produce first record"] {
            output(millstream().args(args.split(' ')).args(["--http", &http]))?;
        }
        Ok::<_, String>((node, http))
    });
    let (node, http) = node?;
    let query = ["sql", "-o", "csv", "-c", "SELECT _value FROM first"];
    let answer = output(millstream().args(query).args(["--http", &http]))?;
    if answer != "_value\nhello\n" {
        return Err(format!(
            "the packaged node answered a query with {answer:?}"
        ));
    }
    drop(node);
    files::empty_folder(&home)?;
    passes(millstream().arg("demo").stdout(Stdio::null()))?;
    Ok(time.wall)
}

/// A node on free ports. It is killed when the value is dropped.
struct Node(Child);

impl Node {
    fn start(millstream: &mut Command) -> Result<Self, String> {
        millstream
            .args(["serve", "--kafka", "127.0.0.1:0", "--http", "127.0.0.1:0"])
            .args(["--set", "cluster.listener=127.0.0.1:0"])
            .args(["--postgres", "off", "--log", "error"])
            .stdout(Stdio::piped());
        let child = millstream.spawn();
        child
            .map(Self)
            .map_err(|error| format!("{millstream:?}: {error}"))
    }

    /// Waits until the node has printed the address.
    fn http_address(&mut self) -> Result<String, String> {
        let printed = self.0.stdout.as_mut().ok_or("the node has no output")?;
        let mut lines = BufReader::new(printed).lines().map_while(Result::ok);
        let address = lines.find_map(|line| line.strip_prefix("http ").map(str::to_owned));
        address.ok_or_else(|| "the packaged node did not start; its log is above".to_owned())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // Both fail only if the process has ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
