//! Short random pauses that make races likely in tests.
//!
//! A dev build pauses if `MILLSTREAM_PAUSE_SEED` is set, and an optimized build never does. Each
//! pause is a delay that a busy machine can also cause. A test that fails with pauses has therefore
//! found a race, or assumes a timing.
//!
//! The seed determines the sequence of pauses at each port. The operating system still schedules the
//! threads, so the same seed makes the same failure likely, but not certain.

use crate::{Random, SeededRandom};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::LazyLock;
use std::time::Duration;

const PORTS: usize = Pause::Publication as usize + 1;

static GENERATORS: LazyLock<Option<[SeededRandom; PORTS]>> = LazyLock::new(|| {
    let seed = std::env::var_os("MILLSTREAM_PAUSE_SEED").filter(|seed| !seed.is_empty())?;
    Some(generators(&seed))
});

/// A port at which a node can pause.
#[derive(Clone, Copy)]
pub enum Pause {
    /// The request or the response of a call between nodes.
    NodeCall,
    /// The write of a commit or abort marker to one partition.
    Marker,
    /// A blocking operation of the disk.
    Disk,
    /// A request to the object store.
    ObjectStore,
    /// A connector's query of a database.
    Database,
    /// A new value in a `watch` channel: see [`crate::Publish`].
    Publication,
}

impl Pause {
    /// Pauses the task if the seed says so. Otherwise it returns without yielding.
    pub async fn sometimes(self) {
        if cfg!(debug_assertions)
            && let Some(duration) = self.next()
        {
            // Boxed to keep the futures of the callers small.
            Box::pin(tokio::time::sleep(duration)).await;
        }
    }

    /// Like [`Self::sometimes`], for a thread that may block.
    pub(crate) fn sometimes_blocking(self) {
        if cfg!(debug_assertions)
            && let Some(duration) = self.next()
        {
            std::thread::sleep(duration);
        }
    }

    pub(crate) fn next(self) -> Option<Duration> {
        self.draw(GENERATORS.as_ref()?)
    }

    fn draw(self, generators: &[SeededRandom; PORTS]) -> Option<Duration> {
        // Busy ports pause less often, so that the tests take about as long as without pauses.
        let (one_in, ms_max) = match self {
            Self::NodeCall => (16, 60),
            Self::Marker => (5, 120),
            Self::Disk => (40, 40),
            Self::ObjectStore => (8, 80),
            Self::Database => (8, 60),
            Self::Publication => (3, 10),
        };
        let random = &generators[self as usize];
        (random.below(one_in) == 0).then(|| Duration::from_millis(1 + random.below(ms_max)))
    }
}

/// Returns one generator per port, so that the traffic at one port does not shift another's pauses.
fn generators(seed: &impl Hash) -> [SeededRandom; PORTS] {
    std::array::from_fn(|port| {
        let mut hasher = DefaultHasher::new();
        (seed, port).hash(&mut hasher);
        SeededRandom::new(hasher.finish())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn marker_pauses(seed: &str, disk_operations: usize) -> Vec<Option<Duration>> {
        let generators = generators(&seed);
        for _ in 0..disk_operations {
            Pause::Disk.draw(&generators);
        }
        (0..100).map(|_| Pause::Marker.draw(&generators)).collect()
    }

    #[test]
    fn only_the_seed_determines_the_pauses_of_a_port() {
        assert_eq!(marker_pauses("1", 0), marker_pauses("1", 7));
        assert_ne!(marker_pauses("1", 0), marker_pauses("2", 0));
    }
}
