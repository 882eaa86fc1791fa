//! Cold storage over a real log: uploaded data is read back unchanged despite failures.
#![cfg(test)]

#[path = "cold/backup.rs"]
mod backup;
#[path = "cold/coverage.rs"]
mod coverage;
#[path = "cold/deleting.rs"]
mod deleting;
#[path = "cold/failing.rs"]
mod failing;
#[path = "cold/faulty.rs"]
mod faulty;
#[path = "cold/flat.rs"]
mod flat;
#[path = "cold/harness.rs"]
mod harness;
#[path = "cold/losses.rs"]
mod losses;
#[path = "cold/reading.rs"]
mod reading;
#[path = "cold/simulation.rs"]
mod simulation;
#[path = "cold/ten_years.rs"]
mod ten_years;
#[path = "cold/verifying.rs"]
mod verifying;
#[path = "cold/writers.rs"]
mod writers;
