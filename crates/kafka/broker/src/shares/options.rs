//! Options of a share group: the group's own, or the broker's defaults.

use crate::shares::registry::Registry;
use millstream_group::share::Limits;
use millstream_metadata::{Image, dead_letter_topics};
use millstream_partition::{Isolation, TimeQuery};
use millstream_types::{BROKER_CONFIGS, GROUP_CONFIGS, OffsetReset, TimestampMs};
use std::sync::Arc;

/// Parsed options of a share group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ShareOptions {
    /// Limits for acquiring records.
    pub(crate) limits: Limits,
    /// `share.renew.acknowledge.enable`: members may renew their acquisition locks (KIP-1222).
    pub(crate) renews: bool,
    /// `share.isolation.level`.
    pub(crate) isolation: Isolation,
    /// `share.auto.offset.reset`.
    pub(crate) initial_position: InitialPosition,
    /// Dead-letter queue, or `None` if archived records are not copied.
    pub(crate) dead_letters: Option<DeadLetterOptions>,
}

/// Dead-letter queue of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DeadLetterOptions {
    /// `errors.deadletterqueue.topic.name`, or `None` for the default topic of each origin.
    pub(crate) topic: Option<Arc<str>>,
    /// `errors.deadletterqueue.copy.record.enable`: dead letters contain key, value and headers of
    /// the record.
    pub(crate) copies: bool,
}

/// Initial position of a group in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InitialPosition {
    /// First record of the log.
    Earliest,
    /// End of the log.
    Latest,
    /// First record that is younger than this many milliseconds.
    Ago(i64),
}

impl InitialPosition {
    /// Returns the query for the initial offset at time `now`.
    pub(crate) const fn query(self, now: TimestampMs) -> TimeQuery {
        match self {
            Self::Earliest => TimeQuery::Earliest,
            Self::Latest => TimeQuery::Latest(Isolation::ReadUncommitted),
            Self::Ago(ms) => TimeQuery::At(TimestampMs(now.0.saturating_sub(ms))),
        }
    }
}

impl Registry {
    /// Returns the options of `group`.
    pub(crate) fn options(&self, group: &str) -> ShareOptions {
        let image = self.quorum.image();
        let options = Options {
            registry: self,
            image: &image,
            group,
        };
        let dead_letters = options.dead_letters();
        let defaults = Limits::default();
        let limits = Limits {
            in_flight_max: options
                .number(
                    "share.partition.max.record.locks",
                    Some("group.share.partition.max.record.locks"),
                )
                .unwrap_or(defaults.in_flight_max),
            deliveries_max: options
                .number(
                    "share.delivery.count.limit",
                    Some("group.share.delivery.count.limit"),
                )
                .unwrap_or(defaults.deliveries_max),
            lock_ms: options
                .number(
                    "share.record.lock.duration.ms",
                    Some("group.share.record.lock.duration.ms"),
                )
                .unwrap_or(defaults.lock_ms),
            has_dead_letter_queue: dead_letters.is_some(),
            backoff_ms: options
                .number(
                    "share.retry.backoff.ms",
                    Some("group.share.retry.backoff.ms"),
                )
                .unwrap_or(defaults.backoff_ms),
            backoff_max_ms: options
                .number("share.retry.backoff.max.ms", None)
                .unwrap_or(defaults.backoff_max_ms),
        };
        let isolation = match options.text("share.isolation.level", None) {
            Some("read_committed") => Isolation::ReadCommitted,
            _ => Isolation::ReadUncommitted,
        };
        let initial_position = options
            .text("share.auto.offset.reset", None)
            .map_or(InitialPosition::Latest, parse_initial_position);
        let renews = options
            .number("share.renew.acknowledge.enable", None)
            .unwrap_or(true);
        ShareOptions {
            limits,
            renews,
            isolation,
            initial_position,
            dead_letters,
        }
    }

    /// Returns the limit of one partition of a default dead-letter topic.
    pub(super) fn dead_letter_bytes_max(&self) -> u64 {
        let image = self.quorum.image();
        let options = Options {
            registry: self,
            image: &image,
            group: "",
        };
        let name = "group.share.dead.letters.max.bytes";
        options.number(name, Some(name)).unwrap_or(u64::MAX)
    }
}

struct Options<'a> {
    registry: &'a Registry,
    image: &'a Image,
    group: &'a str,
}

impl<'a> Options<'a> {
    fn dead_letters(&self) -> Option<DeadLetterOptions> {
        let named = self.text("errors.deadletterqueue.topic.name", None);
        if let Some(topic) = named.filter(|topic| !topic.is_empty()) {
            let copies = self.number("errors.deadletterqueue.copy.record.enable", None);
            return Some(DeadLetterOptions {
                topic: Some(topic.into()),
                copies: copies.unwrap_or(false),
            });
        }
        let enable = self.text(
            "share.dead.letters.enable",
            Some("group.share.dead.letters.enable"),
        );
        let is_off = enable.is_some_and(|value| value.eq_ignore_ascii_case("false"));
        (!is_off && dead_letter_topics::has_defaults(self.image)).then_some(DeadLetterOptions {
            topic: None,
            copies: true,
        })
    }

    /// Returns the group's value, or that of the broker option `of_broker`, or the default.
    fn text(&self, name: &str, of_broker: Option<&str>) -> Option<&'a str> {
        let Registry { node, given, .. } = self.registry;
        let own = || {
            self.image
                .group_config(self.group)?
                .get(name)
                .map(String::as_str)
        };
        let broker = || {
            let of_broker = of_broker?;
            let given = || given.get(of_broker).map(String::as_str);
            let default = || {
                BROKER_CONFIGS
                    .iter()
                    .find(|known| known.name == of_broker)
                    .map(|known| known.default)
            };
            self.image
                .broker_option(*node, of_broker)
                .or_else(given)
                .or_else(default)
        };
        let default = || {
            GROUP_CONFIGS
                .iter()
                .find(|known| known.name == name)
                .map(|known| known.default)
        };
        own().or_else(broker).or_else(default).map(str::trim)
    }

    /// Returns the parsed value. Invalid values were refused when they were set.
    fn number<T: std::str::FromStr>(&self, name: &str, of_broker: Option<&str>) -> Option<T> {
        self.text(name, of_broker)?.parse().ok()
    }
}

/// Parses the initial position. Invalid values were refused when they were set.
fn parse_initial_position(text: &str) -> InitialPosition {
    match text.parse() {
        Ok(OffsetReset::Earliest) => InitialPosition::Earliest,
        Ok(OffsetReset::ByDuration(ms)) => InitialPosition::Ago(ms),
        Ok(OffsetReset::Latest) | Err(_) => InitialPosition::Latest,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn initial_position_is_parsed() {
        assert_eq!(
            parse_initial_position("earliest"),
            InitialPosition::Earliest
        );
        assert_eq!(parse_initial_position("latest"), InitialPosition::Latest);
        assert_eq!(
            parse_initial_position("by_duration:PT1M"),
            InitialPosition::Ago(60_000)
        );
    }
}
