//! `cargo xtask fuzz`: runs the targets of `tests/fuzz` with libFuzzer, each for a given CPU time,
//! and prints a table of the results.
//!
//! The results stay in the target folder: inputs with new coverage in `fuzz/corpus/TARGET`, which
//! the next run starts from, and inputs that revealed a bug in `fuzz/broken/TARGET`. Add the latter
//! to the seeds of the target after the fix.

use crate::command::{host, plain, target_folder};
use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const MANIFEST: &str = "tests/fuzz/libfuzzer/Cargo.toml";
/// Compiler flags that instrument edges and comparisons for libFuzzer.
const FLAGS: &str = "-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares --cfg fuzzing -Ccodegen-units=1";
const PROFILE: [(&str, &str); 4] = [
    ("CARGO_PROFILE_RELEASE_DEBUG", "line-tables-only"),
    ("CARGO_PROFILE_RELEASE_OPT_LEVEL", "2"),
    ("CARGO_PROFILE_RELEASE_DEBUG_ASSERTIONS", "true"),
    ("CARGO_PROFILE_RELEASE_OVERFLOW_CHECKS", "true"),
];
/// Maximum length of an input in bytes.
const INPUT_BYTES_MAX: usize = 4_096;
/// Maximum time per input and maximum memory of the process. Exceeding either counts as a bug.
const INPUT_SECONDS_MAX: u64 = 30;
const MEMORY_MIB_MAX: u64 = 1_024;
/// Interval for checking the CPU time of a run.
const LOOK: Duration = Duration::from_millis(500);
/// Unit of the CPU times in `/proc/PID/stat`, the same on every Linux system.
const TICKS_PER_SECOND: u64 = 100;

/// Result of one target.
struct Row {
    name: String,
    seconds: u64,
    executions: u64,
    coverage: Coverage,
    broken: usize,
}

/// Coverage of the code that a target tests.
#[derive(Debug, PartialEq, Eq)]
struct Coverage {
    edges: (u64, u64),
    functions: (u64, u64),
}

/// Builds the targets and runs those whose name contains `only`.
pub fn run(root: &Path, only: &str, seconds: u64) -> Result<(), String> {
    let target = target_folder(root).join("fuzz");
    let mut rows = Vec::new();
    for name in names(root)?.iter().filter(|name| name.contains(only)) {
        build(root, &target, name)?;
        rows.push(row(&target, name, seconds)?);
    }
    if rows.is_empty() {
        return Err(format!(
            "no target's name contains {only:?}; they are {}",
            names(root)?.join(", ")
        ));
    }
    print!("{}", table(&rows));
    let broken: Vec<&str> = rows
        .iter()
        .filter(|row| row.broken > 0)
        .map(|row| row.name.as_str())
        .collect();
    if broken.is_empty() {
        Ok(())
    } else {
        Err(format!(
            "broken: {}; see {}",
            broken.join(", "),
            target.join("broken").display()
        ))
    }
}

/// Returns the names of all targets. Each target has a program of the same name.
fn names(root: &Path) -> Result<Vec<String>, String> {
    let folder = root.join("tests/fuzz/libfuzzer/fuzz_targets");
    let entries =
        fs::read_dir(&folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    let paths = entries.filter_map(Result::ok).map(|entry| entry.path());
    let mut names: Vec<String> = paths
        .filter_map(|path| Some(path.file_stem()?.to_str()?.to_owned()))
        .collect();
    names.sort();
    Ok(names)
}

fn build(root: &Path, target: &Path, name: &str) -> Result<(), String> {
    // The fuzz build uses the dependency versions of the product.
    let lock = root.join("tests/fuzz/libfuzzer/Cargo.lock");
    if !lock.exists() {
        fs::copy(root.join("Cargo.lock"), &lock)
            .map_err(|error| format!("{}: {error}", lock.display()))?;
    }
    let mut cargo = plain("cargo");
    cargo.args([
        "build",
        "--release",
        "--manifest-path",
        MANIFEST,
        "--target",
        &host()?,
        "--bin",
        name,
        "--bin",
        "replay",
    ]);
    cargo
        .env("RUSTFLAGS", FLAGS)
        .env("CARGO_TARGET_DIR", target)
        .envs(PROFILE)
        .current_dir(root);
    let status = cargo.status().map_err(|error| format!("cargo: {error}"))?;
    if status.success() {
        Ok(())
    } else {
        Err(format!("{name} does not build: {status}"))
    }
}

fn row(target: &Path, name: &str, seconds: u64) -> Result<Row, String> {
    let programs = target.join(host()?).join("release");
    let [corpus, broken] = ["corpus", "broken"].map(|folder| target.join(folder).join(name));
    for folder in [&corpus, &broken] {
        fs::create_dir_all(folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    }
    let replay = |what: &str| {
        let output = Command::new(programs.join("replay"))
            .args([what, name])
            .arg(&corpus)
            .output();
        let output = output.map_err(|error| format!("replay: {error}"))?;
        if output.status.success() {
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        } else {
            Err(format!(
                "replay {what} {name}: {}",
                String::from_utf8_lossy(&output.stderr)
            ))
        }
    };
    replay("seeds")?;
    let log = target.join(format!("{name}.log"));
    eprintln!(
        "== {name}: {seconds} s; what it says goes to {}",
        log.display()
    );
    let program = programs.join(name);
    let mut had = 0;
    let mut executions = 0;
    loop {
        let (took, told) = fuzz(&program, &corpus, &broken, &log, seconds - had)?;
        let count = told
            .lines()
            .find_map(|line| line.strip_prefix("stat::number_of_executed_units:"));
        executions += count
            .and_then(|count| count.trim().parse().ok())
            .unwrap_or(0);
        had += took;
        let was_only_late = remove_late(&program, &broken)?;
        if had >= seconds || !was_only_late {
            break;
        }
    }
    let found = fs::read_dir(&broken)
        .map(|entries| entries.count())
        .unwrap_or(0);
    let said = replay("coverage")?;
    fs::write(target.join(format!("{name}.coverage")), &said)
        .map_err(|error| format!("{name}.coverage: {error}"))?;
    let coverage =
        coverage(&said).ok_or_else(|| format!("replay told no coverage of {name}: {said}"))?;
    // A run that ended before its time was up has found a bug, even if it left no input.
    let broken = found.max(usize::from(had < seconds));
    Ok(Row {
        name: name.to_owned(),
        seconds: had,
        executions,
        coverage,
        broken,
    })
}

/// Runs a program until it has used its CPU time, then stops it. Returns the CPU time in seconds
/// and the program's output.
fn fuzz(
    program: &Path,
    corpus: &Path,
    broken: &Path,
    log: &Path,
    seconds: u64,
) -> Result<(u64, String), String> {
    let failed = |error: std::io::Error| format!("{}: {error}", program.display());
    let file = fs::File::create(log).map_err(failed)?;
    let mut child = Command::new(program)
        .arg(format!("-artifact_prefix={}/", broken.display()))
        .arg(format!("-max_len={INPUT_BYTES_MAX}"))
        .arg(format!("-timeout={INPUT_SECONDS_MAX}"))
        .arg(format!("-rss_limit_mb={MEMORY_MIB_MAX}"))
        .args(["-print_final_stats=1", "-reload=0"])
        .arg(corpus)
        .stdout(Stdio::null())
        .stderr(file)
        .spawn()
        .map_err(failed)?;
    let mut looked = 0_u32;
    let mut had = 0;
    let mut is_asked = false;
    while child.try_wait().map_err(failed)?.is_none() {
        std::thread::sleep(LOOK);
        looked += 1;
        had = seconds_of(&child)
            .unwrap_or_else(|| (LOOK * looked).as_secs())
            .max(had);
        if had >= seconds && !is_asked {
            is_asked = true;
            // On this signal, libFuzzer finishes the current input and prints its statistics.
            Command::new("kill")
                .args(["-USR1", &child.id().to_string()])
                .status()
                .map_err(failed)?;
        }
    }
    Ok((had, fs::read_to_string(log).map_err(failed)?))
}

/// Removes inputs that exceeded the time limit only because libFuzzer's clock also runs while the
/// process is stopped or waits for a CPU. Runs each input alone to check it. Returns whether there
/// were such inputs and no others.
fn remove_late(program: &Path, broken: &Path) -> Result<bool, String> {
    let failed = |error: std::io::Error| format!("{}: {error}", broken.display());
    let mut late = 0;
    let mut others = 0;
    for entry in fs::read_dir(broken).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let seemed_late = name.starts_with("timeout-") || name.starts_with("slow-unit-");
        let mut alone = Command::new(program);
        alone
            .arg(format!("-timeout={INPUT_SECONDS_MAX}"))
            .arg(&path)
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        if seemed_late && alone.status().map_err(failed)?.success() {
            fs::remove_file(&path).map_err(failed)?;
            late += 1;
        } else {
            others += 1;
        }
    }
    Ok(late > 0 && others == 0)
}

/// Returns the CPU time of a process in seconds, or `None` if the system does not provide it.
fn seconds_of(child: &Child) -> Option<u64> {
    let stat = fs::read_to_string(format!("/proc/{}/stat", child.id())).ok()?;
    let ticks: Vec<u64> = stat
        .rsplit_once(')')?
        .1
        .split_whitespace()
        .skip(11)
        .take(2)
        .flat_map(str::parse)
        .collect();
    Some(ticks.iter().sum::<u64>() / TICKS_PER_SECOND)
}

/// Parses `covered 1 of 2 in 3 of 4`, the first line of the output.
fn coverage(said: &str) -> Option<Coverage> {
    let numbers: Vec<u64> = said
        .lines()
        .next()?
        .split_whitespace()
        .filter_map(|word| word.parse().ok())
        .collect();
    let [covered, edges, entered, functions] = numbers[..] else {
        return None;
    };
    Some(Coverage {
        edges: (covered, edges),
        functions: (entered, functions),
    })
}

fn table(rows: &[Row]) -> String {
    let mut text = String::from(
        "target       CPU s  executions       /s  edges reached         functions       broken\n",
    );
    for Row {
        name,
        seconds,
        executions,
        coverage: Coverage { edges, functions },
        broken,
    } in rows
    {
        let share = |(part, all): &(u64, u64)| {
            format!("{part} of {all} ({} %)", part * 100 / (*all).max(1))
        };
        let rate = executions / (*seconds).max(1);
        let edges = share(edges);
        let functions = share(functions);
        text += &format!(
            "{name:<12} {seconds:>5} {executions:>11} {rate:>8}  {edges:<21} {functions:<15} {broken}\n"
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzzer_output_is_parsed() {
        let coverage = coverage("covered 10 of 40 in 3 of 4\nnot reached: x::y\n").unwrap();
        assert_eq!(
            coverage,
            Coverage {
                edges: (10, 40),
                functions: (3, 4)
            }
        );
        let row = Row {
            name: "batches".into(),
            seconds: 2,
            executions: 7_000,
            coverage,
            broken: 0,
        };
        let line = table(&[row]).lines().nth(1).unwrap().to_owned();
        assert_eq!(
            line.split_whitespace().collect::<Vec<_>>().join(" "),
            "batches 2 7000 3500 10 of 40 (25 %) 3 of 4 (75 %) 0"
        );
        assert!(super::coverage("nothing").is_none());
    }

    #[test]
    fn there_is_a_program_for_each_entry() {
        assert!(names(&crate::root()).unwrap().len() >= 8);
    }
}
