//! Settings of groups, under Kafka's names.

use crate::cluster::GroupOverrides;
use std::ops::RangeInclusive;
use std::str::FromStr;

/// Limits and times of all groups of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// `group.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay_ms: u64,
    /// `group.min.session.timeout.ms`.
    pub session_timeout_ms_min: i32,
    /// `group.max.session.timeout.ms`.
    pub session_timeout_ms_max: i32,
    /// `group.max.size`.
    pub members_max: usize,
    /// `offset.metadata.max.bytes`.
    pub offset_metadata_bytes_max: usize,
    /// `offsets.retention.minutes`, in milliseconds. With `None`, offsets do not expire by age.
    pub offsets_retention_ms: Option<i64>,
    /// `offsets.retention.max.empty.groups`, for the whole cluster.
    pub empty_groups_max: usize,
    /// `offsets.retention.check.interval.ms`.
    pub offsets_retention_check_interval_ms: u64,
    /// Settings of the consumer protocol.
    pub consumer: ConsumerConfig,
    /// Settings of share groups.
    pub share: ShareConfig,
}

/// Settings of the consumer protocol (`group.consumer.*`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerConfig {
    /// `group.consumer.session.timeout.ms`.
    pub session_timeout_ms: i32,
    /// `group.consumer.min.session.timeout.ms` and `max`: limits for group configs.
    pub session_timeout_ms_range: RangeInclusive<i32>,
    /// `group.consumer.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: i32,
    /// `group.consumer.min.heartbeat.interval.ms` and `max`.
    pub heartbeat_interval_ms_range: RangeInclusive<i32>,
    /// `group.consumer.assignment.interval.ms`.
    pub assignment_interval_ms: i32,
    /// `group.consumer.min.assignment.interval.ms` and `max`.
    pub assignment_interval_ms_range: RangeInclusive<i32>,
    /// `group.consumer.max.size`.
    pub members_max: usize,
    /// `group.consumer.migration.policy`.
    pub migration: Migration,
    /// `group.consumer.regex.refresh.interval.ms`.
    pub regex_refresh_interval_ms: i64,
}

/// Allowed protocol changes of groups with members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Migration {
    Bidirectional,
    /// Classic to consumer protocol only.
    Upgrade,
    /// Consumer to classic protocol only.
    Downgrade,
    Disabled,
}

impl Migration {
    pub const ALL: [Self; 4] = [
        Self::Bidirectional,
        Self::Upgrade,
        Self::Downgrade,
        Self::Disabled,
    ];

    /// Kafka's name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Bidirectional => "bidirectional",
            Self::Upgrade => "upgrade",
            Self::Downgrade => "downgrade",
            Self::Disabled => "disabled",
        }
    }

    pub(crate) const fn upgrades(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Upgrade)
    }

    pub(crate) const fn downgrades(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Downgrade)
    }
}

/// Error for an unknown migration policy name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a migration policy: expected bidirectional, upgrade, downgrade or disabled")]
pub struct UnknownMigrationPolicy(pub String);

impl FromStr for Migration {
    type Err = UnknownMigrationPolicy;

    fn from_str(name: &str) -> Result<Self, UnknownMigrationPolicy> {
        let found = Self::ALL
            .into_iter()
            .find(|policy| policy.name().eq_ignore_ascii_case(name));
        found.ok_or_else(|| UnknownMigrationPolicy(name.to_owned()))
    }
}

impl ConsumerConfig {
    /// Session timeout of a group with the configs `overrides`, clamped to the broker's limits.
    pub(crate) fn session_ms(&self, overrides: GroupOverrides) -> i32 {
        clamp(
            overrides
                .session_timeout_ms
                .unwrap_or(self.session_timeout_ms),
            &self.session_timeout_ms_range,
        )
    }

    /// Heartbeat interval of a group, clamped to the broker's limits.
    pub(crate) fn heartbeat_ms(&self, overrides: GroupOverrides) -> i32 {
        clamp(
            overrides
                .heartbeat_interval_ms
                .unwrap_or(self.heartbeat_interval_ms),
            &self.heartbeat_interval_ms_range,
        )
    }

    /// Assignment interval of a group, clamped to the broker's limits.
    pub(crate) fn assignment_ms(&self, overrides: GroupOverrides) -> i32 {
        clamp(
            overrides
                .assignment_interval_ms
                .unwrap_or(self.assignment_interval_ms),
            &self.assignment_interval_ms_range,
        )
    }
}

/// Settings of share groups (`group.share.*`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareConfig {
    /// `group.share.session.timeout.ms`.
    pub session_timeout_ms: i32,
    /// `group.share.min.session.timeout.ms` and `max`: limits for group configs.
    pub session_timeout_ms_range: RangeInclusive<i32>,
    /// `group.share.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: i32,
    /// `group.share.min.heartbeat.interval.ms` and `max`.
    pub heartbeat_interval_ms_range: RangeInclusive<i32>,
    /// `group.share.assignment.interval.ms`.
    pub assignment_interval_ms: i32,
    /// `group.share.min.assignment.interval.ms` and `max`.
    pub assignment_interval_ms_range: RangeInclusive<i32>,
    /// `group.share.max.size`.
    pub members_max: usize,
}

impl ShareConfig {
    /// Session timeout of a group with the configs `overrides`, clamped to the broker's limits.
    pub(crate) fn session_ms(&self, overrides: GroupOverrides) -> i32 {
        clamp(
            overrides
                .share_session_timeout_ms
                .unwrap_or(self.session_timeout_ms),
            &self.session_timeout_ms_range,
        )
    }

    /// Heartbeat interval of a group, clamped to the broker's limits.
    pub(crate) fn heartbeat_ms(&self, overrides: GroupOverrides) -> i32 {
        let ms = overrides
            .share_heartbeat_interval_ms
            .unwrap_or(self.heartbeat_interval_ms);
        clamp(ms, &self.heartbeat_interval_ms_range)
    }

    /// Assignment interval of a group, clamped to the broker's limits.
    pub(crate) fn assignment_ms(&self, overrides: GroupOverrides) -> i32 {
        let ms = overrides
            .share_assignment_interval_ms
            .unwrap_or(self.assignment_interval_ms);
        clamp(ms, &self.assignment_interval_ms_range)
    }
}

impl Default for ShareConfig {
    fn default() -> Self {
        Self {
            session_timeout_ms: 45_000,
            session_timeout_ms_range: 45_000..=60_000,
            heartbeat_interval_ms: 5_000,
            heartbeat_interval_ms_range: 5_000..=15_000,
            assignment_interval_ms: 0,
            assignment_interval_ms_range: 0..=15_000,
            members_max: 200,
        }
    }
}

fn clamp(ms: i32, range: &RangeInclusive<i32>) -> i32 {
    ms.max(*range.start()).min(*range.end())
}

impl Default for ConsumerConfig {
    fn default() -> Self {
        Self {
            session_timeout_ms: 45_000,
            session_timeout_ms_range: 45_000..=60_000,
            heartbeat_interval_ms: 5_000,
            heartbeat_interval_ms_range: 5_000..=15_000,
            assignment_interval_ms: 0,
            assignment_interval_ms_range: 0..=15_000,
            members_max: i32::MAX as usize,
            migration: Migration::Bidirectional,
            regex_refresh_interval_ms: 600_000,
        }
    }
}

/// Maximum wait of a new member for its first generation. It has no id for heartbeats until then.
pub(crate) const NEW_MEMBER_JOIN_TIMEOUT_MS: u64 = 300_000;

/// Maximum number of requests that wait for a group's records to be written. Further ones must
/// retry.
pub(crate) const PARKED_MAX: usize = 20_000;

/// Maximum length of stored member, client and instance names: Kafka's strings have 16-bit lengths.
pub(crate) const NAME_BYTES_MAX: usize = i16::MAX as usize;

impl Default for Config {
    fn default() -> Self {
        Self {
            initial_rebalance_delay_ms: 3_000,
            session_timeout_ms_min: 6_000,
            session_timeout_ms_max: 1_800_000,
            members_max: i32::MAX as usize,
            offset_metadata_bytes_max: 4_096,
            offsets_retention_ms: None,
            empty_groups_max: 10_000,
            offsets_retention_check_interval_ms: 600_000,
            consumer: ConsumerConfig::default(),
            share: ShareConfig::default(),
        }
    }
}
