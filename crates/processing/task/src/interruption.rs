//! Interrupts commands between their steps, for tests. With `MILLSTREAM_INTERRUPT=1`, a dev build
//! lets the commands of an object whose name ends in `_cutN` pass N points, and no more.

use crate::Error;
use millstream_types::ErrorKind;
use parking_lot::Mutex;
use std::collections::BTreeMap;

static PASSED: Mutex<BTreeMap<String, u32>> = Mutex::new(BTreeMap::new());

/// Marks a point at which a crash would leave a command of the object `name` unfinished.
///
/// # Errors
/// A test interrupts the command here.
pub fn between_steps(name: &str) -> Result<(), Error> {
    if cfg!(debug_assertions)
        && let Some(Ok(limit)) = name
            .rsplit_once("_cut")
            .map(|(_, limit)| limit.parse::<u32>())
        && std::env::var_os("MILLSTREAM_INTERRUPT").is_some()
    {
        let mut all = PASSED.lock();
        let passed = all.entry(name.to_owned()).or_default();
        if *passed == limit {
            return Err(Error::new(ErrorKind::Unavailable, "a test interrupts it"));
        }
        *passed += 1;
    }
    Ok(())
}
