//! Time per event of the matcher, from JSON text to rule numbers, for `bench/rules.py`. The
//! arguments are two files of JSON lines: rules, each with a `pattern`, and events.
#![allow(
    clippy::disallowed_methods,
    reason = "a benchmark reads the real clock"
)]

use millstream_pattern::{Matcher, Pattern};
use serde_json::Value;
use std::fs::read_to_string;
use std::time::{Duration, Instant};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let args: Vec<String> = std::env::args().collect();
    let [_, rules, events, ..] = &args[..] else {
        println!("bench/rules.py runs this benchmark");
        return Ok(());
    };
    let mut patterns = Vec::new();
    for line in read_to_string(rules)?.lines() {
        let rule: Value = serde_json::from_str(line)?;
        patterns.push(Pattern::from_value(&rule["pattern"])?);
    }
    let matcher = Matcher::new(patterns);
    let events = read_to_string(events)?;
    let began = Instant::now();
    let mut count = 0u128;
    let mut matches = 0;
    while began.elapsed() < Duration::from_secs(2) {
        matches = 0;
        for event in events.lines() {
            matches += matcher.matches(event.as_bytes())?.len();
            count += 1;
        }
    }
    println!(
        "thread_ns/event {} matches {matches}",
        began.elapsed().as_nanos() / count
    );
    Ok(())
}
