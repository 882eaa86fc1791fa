//! Runs the demo on the first rows of its data. `tests/e2e` compares the results for all rows with
//! those of DuckDB.

#![cfg(test)]
#![cfg(all(feature = "sql", feature = "functions"))]

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Command;

const ROWS: usize = 3_000;

#[test]
fn the_demo_runs_on_a_small_input() {
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../examples/flights/data");
    let sample = tempfile::tempdir().unwrap();
    for name in ["airlines", "airports", "weather", "flights"] {
        let name = format!("{name}.csv.zst");
        let file = zstd::Decoder::new(File::open(data.join(&name)).unwrap()).unwrap();
        let lines = BufReader::new(file).lines().take(1 + ROWS);
        let text = String::from_iter(lines.map(|line| line.unwrap() + "\n"));
        let compressed = zstd::encode_all(text.as_bytes(), 1).unwrap();
        fs::write(sample.path().join(name), compressed).unwrap();
    }
    let output = Command::new(env!("CARGO_BIN_EXE_millstream"))
        .args(["demo", "--flights"])
        .arg(sample.path())
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{text}\n{errors}");
    // The counts of the function, the continuous query and the Iceberg table.
    for counts in [
        "2978 flights, 22 cancelled, 0 rejected",
        "55 long delays, ",
        "2978 rows of flights in ",
    ] {
        assert!(text.contains(counts), "{counts:?} is not in:\n{text}");
    }
    assert!(!text.contains("(0.0 s)"), "{text}");
    // The progress of the view follows the heading of a step that has not ended.
    let mut is_in_step = false;
    for line in text.lines() {
        assert!(is_in_step || !line.contains("late_airlines now"), "{text}");
        let is_heading = line.get(2..4) == Some(". ");
        is_in_step = is_heading || (is_in_step && !line.contains("done in "));
    }
}
