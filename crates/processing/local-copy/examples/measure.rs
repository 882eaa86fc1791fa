//! Measures writes and reads per CPU second, including compaction, on entries with random keys.
//!
//! `cargo run --release -p millstream-local-copy --example measure -- FOLDER [ENTRIES]`

use millstream_local_copy::{Limits, LocalCopy, Position, remove};
use millstream_testing::Rng;
use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;

const READS: u64 = 300_000;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let folder = PathBuf::from(arguments.next().ok_or("expected FOLDER [ENTRIES]")?);
    let entries: u64 = arguments.next().map_or(Ok(50_000_000), |n| n.parse())?;
    let mut copy = LocalCopy::create(&folder, Limits::default())?;
    measure("writes", entries, |index| {
        let value = format!("{index},customer-{},open,2026-12-29", index % 9973);
        copy.put(&key(index), Some(value.as_bytes()));
        if index % 1000 == 999 {
            let text = index.to_string();
            copy.advance(Position {
                text,
                is_urgent: false,
            })?;
        }
        Ok(())
    })?;
    let mut rng = Rng(1);
    measure("bucket reads", READS, |_| {
        let bucket = &key(rng.below(entries))[..10];
        let found = copy.prefix(bucket).try_fold(0, |n, e| e.map(|_| n + 1))?;
        Ok((found > 0).then_some(()).ok_or("a bucket is missing")?)
    })?;
    measure("gets", READS, |_| {
        let value = copy.get(&key(rng.below(entries)))?;
        Ok(value.map(drop).ok_or("a key is missing")?)
    })?;
    println!("{} MiB on disk", copy.disk_bytes() >> 20);
    let status = std::fs::read_to_string("/proc/self/status")?;
    let peak = status.lines().find(|line| line.starts_with("VmHWM"));
    println!("{}", peak.unwrap_or_default());
    drop(copy);
    Ok(remove(&folder)?)
}

/// Returns a key of a join: pane, bucket and item. A bucket has two entries, far apart in time.
fn key(index: u64) -> Vec<u8> {
    let bucket = Rng(index & !(1 << 20)).next_u64();
    [&[0, 1][..], &bucket.to_be_bytes(), &index.to_be_bytes()].concat()
}

fn measure(name: &str, count: u64, step: impl FnMut(u64) -> Result<()>) -> Result<()> {
    let before = cpu_ticks()?;
    (0..count).try_for_each(step)?;
    // The compactions that the steps have left belong to their cost.
    let mut after = before;
    while std::mem::replace(&mut after, cpu_ticks()?) != after {
        std::thread::sleep(Duration::from_secs(1));
    }
    let ticks = (after - before).max(1);
    println!("{} {name} per CPU second", count * 100 / ticks);
    Ok(())
}

/// Returns the CPU time of all threads, in hundredths of a second.
fn cpu_ticks() -> Result<u64> {
    let stat = std::fs::read_to_string("/proc/self/stat")?;
    let times = stat.split(' ').skip(13).take(2);
    times.map(|ticks| Ok(ticks.parse::<u64>()?)).sum()
}
