//! The time at which the last record of a segment arrived on this replica. As Kafka's format has no
//! field for it, it is stored as the modification time of the `.log` file. A copy or a repair of the
//! file makes that time later, and so keeps the records for longer.

use super::Segment;
use millstream_runtime::DiskFile;
use millstream_types::TimestampMs;
use rustix::fs::{Timespec, Timestamps};

impl Segment {
    /// Returns a time at which all records of the segment had arrived.
    pub fn arrived(&self) -> TimestampMs {
        self.tail.lock().arrived
    }

    /// Notes the time of an append. The write itself stores it.
    pub fn set_arrived(&self, time: TimestampMs) {
        self.tail.lock().arrived = time;
    }

    /// Gives a complete copy the time of the segments that it replaces. Otherwise a topic that is
    /// compacted often would never expire.
    pub fn inherit_arrival(&self, time: TimestampMs) {
        self.set_arrived(time);
        let Some(file) = self.log.fd() else { return };
        let second = Timespec {
            tv_sec: time.0 / 1_000,
            tv_nsec: 0,
        };
        let times = Timestamps {
            last_access: second,
            last_modification: second,
        };
        // After an error the file keeps the later time of the copy.
        let _ = rustix::fs::futimens(file, &times);
    }
}

/// Returns the end of the second in which a file was last written. A simulated file has no such time.
pub(super) fn stored(file: &dyn DiskFile) -> Option<TimestampMs> {
    let stat = rustix::fs::fstat(file.fd()?).ok()?;
    let start_ms = stat.st_mtime.checked_mul(1_000)?;
    Some(TimestampMs(start_ms.saturating_add(999)))
}
