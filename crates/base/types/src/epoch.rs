//! Epochs: increasing counters that fence stale requests.

use serde::{Deserialize, Serialize};
use std::fmt;

macro_rules! epoch {
    ($(#[$doc:meta])* $name:ident($raw:ty), first $first:expr) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub $raw);

        impl $name {
            /// First epoch that is assigned.
            pub const FIRST: Self = Self($first);
            /// Kafka's value for an unknown epoch, on the wire and on disk.
            pub const NONE: Self = Self(-1);

            #[must_use]
            pub const fn next(self) -> Self {
                Self(self.0 + 1)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

epoch!(
    /// Incremented at every leader change of a partition, and stored in every batch.
    LeaderEpoch(i32), first 0
);
epoch!(
    /// Fences older instances of a producer id, and stored in every batch.
    ProducerEpoch(i16), first 0
);
epoch!(
    /// Identifies a broker's registration with the controller.
    BrokerEpoch(i64), first 1
);
epoch!(
    /// Term of the controller.
    ControllerEpoch(i32), first 0
);
