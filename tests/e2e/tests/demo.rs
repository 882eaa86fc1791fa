//! The demo succeeds, leaves no files behind, and returns the same results as DuckDB, both for its
//! built-in files and for a sample that is modified with a new random seed in each run.

use millstream_e2e::{binary, clients_folder};
use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};
use std::process::Command;

type Table = Vec<Vec<String>>;

/// Returns the cells of all tables in the output, without the headings.
fn tables(output: &str) -> Vec<Table> {
    let mut tables = Vec::new();
    let mut rules = 0;
    for line in output.lines().map(str::trim) {
        if line.starts_with("+-") {
            rules += 1;
            // A table has three rules: above and below the heading, and below the rows.
            if rules == 2 {
                tables.push(Vec::new());
            }
            rules %= 3;
        } else if line.starts_with('|') && rules == 2 {
            let cells = line
                .trim_matches('|')
                .split('|')
                .map(|cell| cell.trim().to_owned())
                .collect();
            tables.last_mut().unwrap().push(cells);
        }
    }
    tables
}

fn python(program: &str, args: &[&Path], seed: Option<u64>) -> String {
    let mut command = Command::new(clients_folder().join("python/bin/python"));
    command
        .arg(
            Path::new(env!("CARGO_MANIFEST_DIR"))
                .join("../clients/python")
                .join(program),
        )
        .args(args);
    let output = command
        .args(seed.map(|seed| seed.to_string()))
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{program}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the folder of the demo's built-in data.
fn builtin_data() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/flights/data")
}

/// Returns the seconds per core that the machine has spent on other programs than this test's
/// finished children.
fn seconds_of_others() -> f64 {
    const TICKS_PER_SECOND: f64 = 100.0;
    let sum = |line: &str, fields: &[usize]| -> f64 {
        fields
            .iter()
            .map(|at| {
                line.split_whitespace()
                    .nth(*at)
                    .unwrap()
                    .parse::<f64>()
                    .unwrap()
            })
            .sum()
    };
    let [machine, own] =
        ["/proc/stat", "/proc/self/stat"].map(|path| std::fs::read_to_string(path).unwrap());
    let cores = machine
        .lines()
        .skip(1)
        .filter(|line| line.starts_with("cpu"))
        .count();
    // The fields are user, nice, system and steal, and then cutime and cstime: see proc(5).
    let ticks = sum(&machine, &[1, 2, 3, 8]) - sum(own.rsplit_once(')').unwrap().1, &[13, 14]);
    ticks / TICKS_PER_SECOND / f64::from(u32::try_from(cores).unwrap())
}

/// Runs the demo, which must succeed. Returns its output, and the CPU seconds per core that other
/// programs used meanwhile.
fn demo(args: &[&str], temporary: &Path) -> (String, f64) {
    let before = seconds_of_others();
    let output = Command::new(binary())
        .arg("demo")
        .args(args)
        .env("TMPDIR", temporary)
        .output()
        .unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(
        output.status.success(),
        "{text}\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
    (text, (seconds_of_others() - before).max(0.0))
}

/// Checks that the counts and results of the demo match those of DuckDB for the files in `data`.
fn assert_matches_duckdb(text: &str, data: &Path) {
    let answers = python("answers.py", &[data], None);
    let expected: Vec<Table> = answers
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let [flights, cancelled, rejected, long, alerts] = expected[0][0].as_slice() else {
        panic!("{:?}", expected[0])
    };
    for counted in [
        format!("{flights} flights, {cancelled} cancelled, {rejected} rejected"),
        format!("{long} long delays, {alerts} alerts"),
    ] {
        assert!(text.contains(&counted), "DuckDB counts {counted}:\n{text}");
    }
    assert!(
        expected[1..].iter().all(|answer| !answer.is_empty()),
        "questions without an answer show nothing: {answers}"
    );
    assert_eq!(tables(text), expected[1..], "{text}");
}

/// Checks that the flights were read from the store after their local segments were deleted.
fn assert_read_from_the_store(text: &str) {
    let output = text.lines().find_map(|line| {
        let rest = line
            .trim()
            .strip_prefix("For these answers the object store was read ")?;
        rest.strip_suffix(" bytes.")?
            .split_once(" times; the local logs of flights hold ")
    });
    let (reads, local) =
        output.unwrap_or_else(|| panic!("the demo should tell of its reads:\n{text}"));
    // Each partition needs at least one read for the chunk index and one for a chunk.
    assert!(reads.parse::<u32>().unwrap() >= 8, "{text}");
    assert_eq!(local, "0", "{text}");
    assert!(
        text.contains("0.0 MiB hot"),
        "the local copies should be gone:\n{text}"
    );
}

#[test]
fn demo_results_match_duckdb() {
    let temporary = tempfile::tempdir().unwrap();
    let (text, lost) = demo(&[], temporary.path());
    assert!(
        text.contains("328521 flights, 8255 cancelled, 0 rejected"),
        "{text}"
    );
    assert!(
        text.contains("late_airlines now: "),
        "the view should be shown while records arrive:\n{text}"
    );
    let took = text.lines().find_map(|line| {
        line.strip_prefix("All of it took ")?
            .strip_suffix(" s.")?
            .parse::<f64>()
            .ok()
    });
    assert!(
        took.is_some_and(|seconds| seconds - lost < 60.0),
        "a newcomer waits for less than a minute (other programs took {lost} s):\n{text}"
    );
    assert_read_from_the_store(&text);
    assert!(text.contains("328521 rows of flights in "), "{text}");
    assert!(text.contains("its temporary folder is removed"), "{text}");
    assert_eq!(
        std::fs::read_dir(temporary.path()).unwrap().count(),
        0,
        "the temporary folder should be gone"
    );
    assert_matches_duckdb(&text, &builtin_data());
}

#[test]
#[ignore = "a second sample; `cargo xtask test --all` runs it"]
fn demo_results_match_duckdb_on_a_perturbed_sample() {
    let seed = millstream_testing::seed(RandomState::new().hash_one(0));
    let temporary = tempfile::tempdir().unwrap();
    let sample = temporary.path().join("sample");
    let data = temporary.path().join("data");
    std::fs::create_dir(&sample).unwrap();
    python("perturb.py", &[&builtin_data(), &sample], Some(seed));
    let (text, _) = demo(
        &[
            "--flights",
            sample.to_str().unwrap(),
            "--data-dir",
            data.to_str().unwrap(),
        ],
        &std::env::temp_dir(),
    );
    assert_matches_duckdb(&text, &sample);
    assert_read_from_the_store(&text);
}
