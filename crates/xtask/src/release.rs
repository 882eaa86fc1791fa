//! `cargo xtask release`: builds an optimized binary in two passes. The first build records a
//! profile while Kafka's own clients use a node, and the second build is optimized with it (PGO).
//! LLVM's BOLT then reorders the code of the linked binary with a profile of the same clients. Code
//! that the clients do not reach is compiled as in any build with the profile `dist`.

use crate::clients;
use crate::command::{host, output, passes, plain, target_folder};
use std::fs;
use std::io::{BufRead, BufReader, Lines};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};

/// Workloads: number of records, record size in bytes, and producer settings. A consumer group then
/// reads each topic.
const LOADS: [(&str, u32, u32, &[&str]); 7] = [
    ("small", 1_500_000, 100, &["acks=all"]),
    (
        "small-by-leader",
        1_500_000,
        100,
        &["acks=1", "batch.size=131072", "linger.ms=5"],
    ),
    ("large", 400_000, 1_024, &["acks=1"]),
    (
        "large-batches",
        400_000,
        1_024,
        &["acks=all", "batch.size=131072", "linger.ms=5"],
    ),
    (
        "compressed",
        400_000,
        1_024,
        &[
            "acks=all",
            "compression.type=lz4",
            "batch.size=131072",
            "linger.ms=5",
        ],
    ),
    (
        "one-by-one",
        40_000,
        100,
        &["acks=all", "linger.ms=0", "batch.size=1"],
    ),
    (
        "in-transactions",
        200_000,
        100,
        &["transactional.id=release", "transaction.timeout.ms=60000"],
    ),
];
/// Several partitions per topic, so that the requests of the clients contain several batches.
const PARTITIONS: &str = "num.partitions=6";

/// Both builds need the same symbol names, because the profile refers to functions by name. The v0
/// mangling is used because BOLT interprets `..cold..` in Rust's older names as a part of a split
/// function.
const NAMES: &str = "-Csymbol-mangling-version=v0";
/// BOLT needs the relocations of the binary.
const FOR_BOLT: &str = "-Clink-arg=-Wl,--emit-relocs";
const LAYOUT: [&str; 5] = [
    "-reorder-blocks=ext-tsp",
    "-reorder-functions=cdsort",
    "-split-functions",
    "-split-all-cold",
    "-split-eh",
];

/// Builds `millstream-cli` into `release/` of the target folder. Both builds get `cargo_args`.
pub fn run(root: &Path, cargo_args: &[String]) -> Result<(), String> {
    let profdata = profdata()?;
    let bolt = bolt()?;
    let libraries = clients::install_java(root)?;
    let target = target_folder(root);
    let host = host()?;
    let [counts, profile] = ["counts", "release.profdata"].map(|name| target.join(name));
    remove(&counts)?;
    let built = target.join(&host).join("dist/millstream");

    eprintln!("== 1 of 5: a build that counts what runs");
    build(
        root,
        &host,
        cargo_args,
        &format!("-Cprofile-generate {NAMES}"),
    )?;
    eprintln!("== 2 of 5: Kafka's clients work with a node");
    train(&libraries, &built, &counts)?;
    // With a sparse profile, functions without an entry are compiled as usual. Functions with zero
    // counts would be optimized for size.
    passes(
        Command::new(&profdata)
            .args(["merge", "--sparse", "-o"])
            .args([&profile, &counts]),
    )?;
    eprintln!("== 3 of 5: the build that is led by it");
    build(
        root,
        &host,
        cargo_args,
        &format!("-Cprofile-use={} {NAMES} {FOR_BOLT}", profile.display()),
    )?;

    eprintln!("== 4 of 5: the clients again, while the linked binary counts");
    let [counting, layout, ran] =
        ["millstream", "layout", "functions"].map(|name| counts.join(name));
    fs::write(&ran, functions(&profdata, &profile)?)
        .map_err(|error| format!("{}: {error}", ran.display()))?;
    let to_file = format!("--instrumentation-file={}", layout.display());
    let of_these = format!("--funcs-file-no-regex={}", ran.display());
    let mut instrument = Command::new(&bolt);
    instrument
        .arg(&built)
        .args(["-instrument", &to_file, &of_these, "-o"])
        .arg(&counting);
    passes(instrument.stdout(Stdio::null()))?;
    train(&libraries, &counting, &counts)?;
    eprintln!("== 5 of 5: its code is laid side by side");
    let binary = target.join("release/millstream");
    fs::create_dir_all(target.join("release"))
        .map_err(|error| format!("{}: {error}", target.display()))?;
    let mut lay = Command::new(&bolt);
    lay.arg(&built)
        .arg("-data")
        .arg(&layout)
        .args(LAYOUT)
        .arg("-o")
        .arg(&binary);
    passes(lay.stdout(Stdio::null()))?;
    remove(&counts)?;
    println!("{}", binary.display());
    Ok(())
}

/// Returns `llvm-profdata` of the compiler's own LLVM version. Installs it with rustup if it is
/// missing.
fn profdata() -> Result<PathBuf, String> {
    let libraries = output(Command::new("rustc").args(["--print", "target-libdir"]))?;
    let libraries = Path::new(libraries.trim());
    let tool = libraries.with_file_name("bin").join("llvm-profdata");
    if !tool.exists() {
        passes(Command::new("rustup").args(["component", "add", "llvm-tools"]))?;
    }
    match tool.exists() {
        true => Ok(tool),
        false => Err(format!(
            "{} is missing, and rustup's component llvm-tools did not bring it",
            tool.display()
        )),
    }
}

/// Returns the names of the functions that ran, one per line. Instrumenting all functions with BOLT
/// needs more memory than most machines have.
fn functions(profdata: &Path, profile: &Path) -> Result<String, String> {
    let mut show = Command::new(profdata);
    show.args(["show", "--all-functions", "--value-cutoff=1"])
        .arg(profile);
    let shown = output(&mut show)?;
    // A function is listed as " name:" or, if it is local to its unit, as " unit;name:". Its
    // details are indented further.
    let named = shown
        .lines()
        .filter_map(|line| line.strip_prefix("  ")?.strip_suffix(':'));
    let names = named
        .filter(|name| !name.starts_with(' '))
        .map(|name| name.rsplit(';').next().unwrap_or(name));
    Ok(names.collect::<Vec<_>>().join("\n"))
}

/// Returns LLVM's BOLT from the path, or else the newest version installed by Debian.
fn bolt() -> Result<PathBuf, String> {
    const NAME: &str = "llvm-bolt";
    if Command::new(NAME)
        .arg("--version")
        .stdout(Stdio::null())
        .status()
        .is_ok()
    {
        return Ok(NAME.into());
    }
    let folders = fs::read_dir("/usr/lib").into_iter().flatten().flatten();
    let version = |path: &Path| {
        path.file_name()?
            .to_str()?
            .strip_prefix("llvm-")?
            .parse::<u32>()
            .ok()
    };
    let tools = folders.filter_map(|folder| {
        Some((
            version(&folder.path())?,
            folder.path().join("bin").join(NAME),
        ))
    });
    let newest = tools.filter(|(_, tool)| tool.exists()).max();
    newest.map(|(_, tool)| tool).ok_or_else(|| {
        format!(
            "{NAME} is not on the path; install LLVM's BOLT, version 19 or later (Debian's package bolt-19 or bolt-22)"
        )
    })
}

fn build(root: &Path, host: &str, cargo_args: &[String], flags: &str) -> Result<(), String> {
    // Without an explicit target, cargo passes the flags to build scripts too.
    let mut cargo = plain("cargo");
    cargo
        .args([
            "build",
            "--profile=dist",
            "--package",
            "millstream-cli",
            "--target",
            host,
        ])
        .args(cargo_args);
    // BOLT preserves function names but drops line information.
    passes(
        cargo
            .env("RUSTFLAGS", flags)
            .env("CARGO_PROFILE_DIST_DEBUG", "none")
            .current_dir(root),
    )
}

/// Runs the workloads against a node that writes its profile to `counts`.
fn train(libraries: &Path, binary: &Path, counts: &Path) -> Result<(), String> {
    let mut node = Node::start(binary, counts)?;
    LOADS
        .iter()
        .try_for_each(|load| work(libraries, &node.kafka, load))?;
    node.stop()
}

/// Fills a topic with the producer of Kafka's performance tools and reads it with their consumer.
fn work(libraries: &Path, kafka: &str, load: &(&str, u32, u32, &[&str])) -> Result<(), String> {
    let (topic, records, bytes, settings) = load;
    let records = records.to_string();
    let bytes = bytes.to_string();
    let tool = |class: &str| {
        let mut java = Command::new("java");
        java.args([
            "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
            "-cp",
            &format!("{}/*", libraries.display()),
        ]);
        java.args([
            &format!("org.apache.kafka.tools.{class}"),
            "--bootstrap-server",
            kafka,
            "--num-records",
            &records,
        ]);
        java.stdout(Stdio::null());
        java
    };
    let mut producer = tool("ProducerPerformance");
    producer
        .args([
            "--topic",
            topic,
            "--record-size",
            &bytes,
            "--throughput",
            "-1",
            "--command-property",
        ])
        .args(*settings);
    passes(&mut producer)?;
    passes(tool("ConsumerPerformance").args(["--include", topic, "--group", topic]))
}

/// A node that writes its profile when it stops. Dropping it kills the node.
struct Node {
    process: Child,
    data: PathBuf,
    /// Address of the Kafka listener.
    kafka: String,
    /// Held open so that the node can still write to its standard output.
    _output: Lines<BufReader<ChildStdout>>,
}

impl Node {
    fn start(binary: &Path, counts: &Path) -> Result<Self, String> {
        let failed = |error: std::io::Error| format!("{}: {error}", binary.display());
        let data = counts.join("data");
        let mut command = Command::new(binary);
        command.args([
            "serve",
            "--kafka",
            "127.0.0.1:0",
            "--http",
            "127.0.0.1:0",
            "--set",
            PARTITIONS,
            "--data-dir",
        ]);
        command
            .arg(&data)
            .env("LLVM_PROFILE_FILE", counts.join("%p.profraw"))
            .stdout(Stdio::piped());
        let mut process = command.spawn().map_err(failed)?;
        let mut output =
            BufReader::new(process.stdout.take().ok_or("the node has no output")?).lines();
        let said = output.next().transpose().map_err(failed)?;
        let kafka = said
            .as_deref()
            .and_then(|line| line.strip_prefix("kafka "))
            .unwrap_or_default()
            .to_owned();
        let node = Self {
            process,
            data,
            kafka,
            _output: output,
        };
        if node.kafka.is_empty() {
            Err(format!(
                "the node did not say where it listens, but {said:?}"
            ))
        } else {
            Ok(node)
        }
    }

    /// Stops the node with SIGTERM, waits for its end and deletes its data. The profile remains.
    fn stop(&mut self) -> Result<(), String> {
        passes(Command::new("kill").arg(self.process.id().to_string()))?;
        let status = self
            .process
            .wait()
            .map_err(|error| format!("the node: {error}"))?;
        remove(&self.data)?;
        if status.success() {
            Ok(())
        } else {
            Err(format!("the node ended with {status}"))
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // The node has already ended unless an error occurred.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn remove(folder: &Path) -> Result<(), String> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(format!("{}: {error}", folder.display()))
        }
        _ => Ok(()),
    }
}
