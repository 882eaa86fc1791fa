//! Interfaces to the machine: clock, random numbers, tasks, sockets and disk. Each has a real
//! implementation and one for deterministic simulation from a seed.
//!
//! All nondeterminism must go through this crate. Other crates do not know which implementation
//! they use.

mod backoff;
mod clock;
mod compute;
mod disk;
mod file_shortage;
mod folder_lock;
mod idle;
mod memory;
mod pause;
mod process;
mod publish;
mod random;
mod real_disk;
mod reserve;
mod sim_disk;
mod slots;
mod socket;
mod tasks;

pub use backoff::Backoff;
pub use clock::{CLOCK_OFFSET_VARIABLE, Clock, SimClock, SystemClock};
pub use compute::{Compute, ComputeError};
pub use disk::{Disk, DiskFile, DiskWork, EntryKind, FileRange, OpenMode};
pub use file_shortage::{is_file_shortage, waiting_for_files};
pub use folder_lock::{LOCK_FILE, lock_folder};
pub use idle::{Deadline, Jumps, SAFETY_TICK, detect_jump, idle, next_change};
pub use memory::{
    Holder, Lease, MEMORY_WAIT_MAX, Memory, MemorySize, MemoryUsage, MemoryUse, Shortage,
};
pub use pause::Pause;
pub use process::{SimProcess, current_process, in_current_process, switch_process};
pub use publish::Publish;
pub use random::{Random, SeededRandom, SystemRandom};
pub use real_disk::{RealDisk, create_private_folder};
pub use reserve::{
    RESERVE_FREE_BYTES_MIN, fill_reserve, refill_reserve, release_for_deletion, release_for_start,
    release_reserve, restore_reserve,
};
pub use sim_disk::{Fault, SimDisk};
pub use slots::{Claimant, NoSlot, Slot, Slots};
pub use socket::{ByteStream, ListenSocket, Socket};
pub use tasks::{Shutdown, Tasks};

use std::sync::Arc;

/// Machine interfaces of one node. Cheap to clone.
#[derive(Clone)]
pub struct Runtime {
    pub clock: Arc<dyn Clock>,
    pub random: Arc<dyn Random>,
    pub disk: Arc<dyn Disk>,
    /// Owner of all spawned tasks.
    pub tasks: Tasks,
    /// Threads with lower priority for guests and query plans.
    pub compute: Compute,
    /// Pool for queries, deployments and caches. It is unlimited, except in a real node.
    pub memory: Memory,
}

impl Runtime {
    /// Creates the interfaces to the real machine. Must be called within a tokio runtime.
    #[must_use]
    pub fn real() -> Self {
        let clock = Arc::new(SystemClock::new());
        Self {
            memory: Memory::new(MemorySize::UNLIMITED, clock.clone()),
            clock,
            random: Arc::new(SystemRandom::new()),
            disk: Arc::new(RealDisk::new()),
            tasks: Tasks::new(),
            compute: Compute::threads(),
        }
    }

    /// Creates a simulated machine from `seed`. `disk` can outlive a simulated crash. Must be
    /// called within a current-thread tokio runtime with paused time.
    #[must_use]
    pub fn simulated(seed: u64, disk: Arc<SimDisk>) -> Self {
        let clock = Arc::new(SimClock::new());
        Self {
            memory: Memory::new(MemorySize::UNLIMITED, clock.clone()),
            clock,
            random: Arc::new(SeededRandom::new(seed)),
            disk,
            tasks: Tasks::new(),
            compute: Compute::inline(),
        }
    }
}
