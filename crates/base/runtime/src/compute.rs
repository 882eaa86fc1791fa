//! Compute runtime for guests and query planning. They run on threads with lower priority and large
//! stacks, never on an I/O thread. Each query has dedicated threads ([`Compute::dedicated`]).

use crate::in_current_process;
use millstream_os::{lower_thread_priority, use_default_time_slice};
use std::future::Future;
use std::sync::Arc;
use tokio::runtime::{Builder, Handle, Runtime};

/// Stack size of a compute thread. The SQL engine limits statements and plans to a size whose
/// recursion fits into it. Only the pages that a thread touches use memory. Frames are several
/// times larger without optimization.
const STACK_BYTES: usize = if cfg!(debug_assertions) {
    1 << 30
} else {
    256 << 20
};
/// Unix niceness of the compute threads, which gives I/O threads priority.
const NICENESS: i32 = 5;

/// Handle to the compute threads.
#[derive(Clone)]
pub struct Compute(Option<Arc<OwnedRuntime>>);

struct OwnedRuntime(Option<Runtime>);

impl Drop for OwnedRuntime {
    fn drop(&mut self) {
        // A tokio runtime must not be dropped in async code, so shut it down in the background.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Reason why a computation has no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ComputeError {
    #[error("the computation panicked; this is a bug in Millstream")]
    Panicked,
    #[error("the node is stopping")]
    Stopping,
}

impl Compute {
    /// Starts one thread per CPU core.
    #[must_use]
    pub fn threads() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self::new("compute", cores, || lower_thread_priority(NICENESS))
    }

    /// Starts `count` threads for one long job. The operating system schedules them fairly beside
    /// all other threads, even if the job never yields. Each thread runs `on_start` first. Dropping
    /// the last handle aborts the job and ends the threads at its next yield. In a simulation the
    /// job runs on the caller's runtime.
    #[must_use]
    pub fn dedicated(
        &self,
        name: &'static str,
        count: usize,
        on_start: impl Fn() + Send + Sync + 'static,
    ) -> Self {
        if self.0.is_none() {
            return Self(None);
        }
        Self::new(name, count, move || {
            use_default_time_slice();
            lower_thread_priority(NICENESS);
            on_start();
        })
    }

    /// Starts one thread of ordinary priority for short work that must not wait for anything else
    /// in the process, such as heartbeats. In a simulation the work runs on the caller's runtime.
    #[must_use]
    pub fn low_latency(&self, name: &'static str) -> Self {
        if self.0.is_none() {
            Self(None)
        } else {
            Self::new(name, 1, || {})
        }
    }

    fn new(name: &'static str, count: usize, on_start: impl Fn() + Send + Sync + 'static) -> Self {
        let runtime = Builder::new_multi_thread()
            .worker_threads(count)
            .thread_name(name)
            .thread_stack_size(STACK_BYTES)
            .enable_all()
            .on_thread_start(on_start)
            .build();
        Self(
            runtime
                .ok()
                .map(|runtime| Arc::new(OwnedRuntime(Some(runtime)))),
        )
    }

    /// Uses the caller's own runtime, for simulation.
    #[must_use]
    pub fn inline() -> Self {
        Self(None)
    }

    /// Returns the runtime handle for libraries that spawn their own tasks (DataFusion).
    #[must_use]
    pub fn handle(&self) -> Handle {
        self.0
            .as_ref()
            .and_then(|owned| owned.0.as_ref())
            .map_or_else(Handle::current, |runtime| runtime.handle().clone())
    }

    /// Runs `future` on a compute thread and waits for it. Dropping the returned future aborts it.
    ///
    /// # Errors
    /// [`ComputeError`] if it panicked or the node is stopping.
    pub async fn run<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, ComputeError> {
        let future = in_current_process("computation", Box::pin(future));
        let task = AbortOnDrop(self.handle().spawn(future));
        task.await
    }
}

struct AbortOnDrop<T>(tokio::task::JoinHandle<T>);

impl<T> Drop for AbortOnDrop<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl<T> Future for AbortOnDrop<T> {
    type Output = Result<T, ComputeError>;

    fn poll(
        mut self: std::pin::Pin<&mut Self>,
        context: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Self::Output> {
        std::pin::Pin::new(&mut self.0)
            .poll(context)
            .map_err(|error| {
                if error.is_panic() {
                    ComputeError::Panicked
                } else {
                    ComputeError::Stopping
                }
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panic_is_reported_to_the_caller() {
        assert_eq!(
            Compute::threads().run(async { panic!("on purpose") }).await,
            Err::<(), _>(ComputeError::Panicked)
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_busy_job_blocks_no_other() {
        let shared = Compute::threads();
        let job = shared.dedicated("job", 1, || {});
        let begun = Arc::new(std::sync::Barrier::new(2));
        let (release, released) = std::sync::mpsc::sync_channel::<()>(1);
        let waits = begun.clone();
        let mut running = Box::pin(job.run(async move {
            waits.wait();
            let _ = released.recv();
        }));
        assert!(futures::poll!(&mut running).is_pending());
        begun.wait();
        assert_eq!(shared.run(async { 1 }).await, Ok(1));
        assert_eq!(
            shared.dedicated("other", 1, || {}).run(async { 2 }).await,
            Ok(2)
        );
        release.send(()).expect("the thread is still there");
        assert_eq!(running.await, Ok(()));
    }

    #[tokio::test]
    async fn deep_recursion_fits_the_stack() {
        fn depth(n: u64) -> u64 {
            if n == 0 {
                0
            } else {
                1 + std::hint::black_box(depth(n - 1))
            }
        }
        assert_eq!(
            Compute::threads().run(async { depth(50_000) }).await,
            Ok(50_000)
        );
    }
}
