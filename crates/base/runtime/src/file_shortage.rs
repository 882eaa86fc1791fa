//! A *file shortage*: the process (`EMFILE`) or the machine (`ENFILE`) cannot open another file.
//!
//! It says nothing about a disk, and the failed call has changed nothing. So an operation fails, and
//! its caller tries again. Only a change that cannot stop halfway waits instead.

use crate::Clock;
use rustix::io::Errno;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Longest wait of one call of a disk in [`waiting_for_files`].
const WAIT_MAX: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(100);

tokio::task_local! {
    static WAITING: Arc<dyn Clock>;
}

/// Returns whether an error is a file shortage.
#[must_use]
pub fn is_file_shortage(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::MFILE | Errno::NFILE)
    )
}

/// Runs `work`, whose calls of a [`crate::Disk`] each wait up to a minute for the end of a file
/// shortage. This does not reach into [`crate::Disk::run`] or spawned tasks.
pub fn waiting_for_files<F: Future>(
    clock: &Arc<dyn Clock>,
    work: F,
) -> impl Future<Output = F::Output> + use<F> {
    WAITING.scope(clock.clone(), work)
}

/// Makes a call of a disk that opens a file.
pub(crate) async fn opening<T, F>(attempt: impl Fn() -> F) -> io::Result<T>
where
    F: Future<Output = io::Result<T>>,
{
    let mut waited = Duration::ZERO;
    loop {
        let outcome = attempt().await;
        let waits = outcome.as_ref().is_err_and(is_file_shortage) && waited < WAIT_MAX;
        match WAITING.try_with(Arc::clone) {
            Ok(clock) if waits => clock.sleep(RETRY_DELAY).await,
            _ => return outcome,
        }
        waited += RETRY_DELAY;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Disk, Runtime, SimDisk};
    use std::path::Path;

    #[tokio::test(start_paused = true)]
    async fn only_marked_work_waits_and_for_a_limited_time() {
        let disk = Arc::new(SimDisk::new());
        let clock = Runtime::simulated(1, disk.clone()).clock;
        let list = || disk.read_dir(Path::new(""));
        for (failures, is_marked, succeeds) in
            [(1, false, false), (600, true, true), (601, true, false)]
        {
            disk.fail_opens(0..failures);
            let listed = if is_marked {
                waiting_for_files(&clock, list()).await
            } else {
                list().await
            };
            assert_eq!(listed.is_ok(), succeeds, "{failures}");
            assert!(listed.err().iter().all(is_file_shortage));
        }
    }
}
