//! The time of a function, and that of each of its records.
//!
//! Event time follows the slowest origin that is not idle. While all origins are idle, it
//! continues from the highest timestamp at the speed of the node's clock, so that the last timers
//! fire. The wall clock follows the timestamps of a backlog, and otherwise the node's clock.
//!
//! The time of a record's own key depends only on its partition, so that it is the same whatever
//! the size of the batches and the progress of the other partitions. Behind a writer, a partition
//! is not in order: a key then has the time of its record, and only horizons move that of all keys.
//! With event time, the task sorts such records first.

use crate::{StateSpec, Time};
use millstream_task::object::STORED_TIME_AHEAD_MS_MAX;
use millstream_task::{Frontier, Horizon, InputPartition, MergedBatch, Origin, Origins};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Distance by which a record can move the event time of its key beyond the node's clock. It bounds
/// the calls of a periodic timer before a record with a wrong timestamp.
const AHEAD_MS_MAX: i64 = 86_400_000;

/// Stored progress of a function's time.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Clock {
    /// The watermark or the wall clock. Timers and expiries are due up to here.
    pub time: Option<i64>,
    /// Highest timestamp by topic and origin. A producer whose clock is fast cannot move it
    /// beyond the node's clock.
    highest: BTreeMap<String, BTreeMap<i32, i64>>,
    /// Time of the node's clock at the last record.
    last_record_at: i64,
}

/// Inputs of a [`Clock`] that are not stored.
pub(super) struct Reading<'a> {
    pub options: &'a StateSpec,
    /// Names of the input topics.
    pub topics: &'a [String],
    pub origins: &'a Origins,
    /// Time of the node's clock.
    pub now: i64,
}

/// Times up to which timers and expiries are due before each record of a batch.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Times {
    /// For the record's own key. It is at least the time for all keys.
    pub own: Vec<i64>,
    /// For all keys, in ascending order. A batch without records has one.
    pub all: Vec<i64>,
    /// Earliest time of a timer's call, so that the wall clock never goes back.
    pub timers_from: i64,
}

impl Clock {
    /// Advances to the time before a batch.
    pub fn begin(&mut self, reading: &Reading<'_>, batch: &MergedBatch) {
        let latest = self.time.unwrap_or(0).max(self.last_record_at);
        if latest.saturating_sub(reading.now) > STORED_TIME_AHEAD_MS_MAX {
            self.go_back(reading);
        }
        let reached = match reading.options.time {
            Time::WallClock => Some(batch.caught_up_at.0.min(reading.now)).filter(|at| *at >= 0),
            Time::Event if batch.records.is_empty() => {
                let slowest = self.slowest(reading, &reading.origins.direct).flatten();
                slowest.map(|time| time.saturating_sub_unsigned(reading.options.watermark_delay_ms))
            }
            Time::Event => None,
        };
        self.time = self.time.max(reached);
        if !batch.records.is_empty() {
            self.last_record_at = reading.now;
        }
    }

    /// Returns the watermark after a horizon at whose start this clock was noted.
    pub fn at_horizon(&self, reading: &Reading<'_>, horizon: &Horizon) -> Option<i64> {
        let idle_ms = reading.now.saturating_sub(self.last_record_at);
        let idle = self.newest().map(|time| time.saturating_add(idle_ms));
        let time = self.slowest(reading, &horizon.active).unwrap_or(idle)?;
        let watermark = time.saturating_sub_unsigned(reading.options.watermark_delay_ms);
        Some(watermark.min(horizon.limit(time)))
    }

    /// Returns the times that the results of event-time timers can still have.
    pub fn frontier(&self, options: &StateSpec, next_timer: Option<i64>) -> Option<Frontier> {
        let delay_ms = options.watermark_delay_ms;
        let reached = self.time.map(|time| time.saturating_add_unsigned(delay_ms));
        let watermark = self.time.unwrap_or(i64::MIN);
        Some(Frontier {
            oldest_ms: watermark.min(next_timer.unwrap_or(i64::MAX)),
            newest_ms: self.newest().max(reached)?,
        })
    }

    fn newest(&self) -> Option<i64> {
        self.highest
            .values()
            .flat_map(BTreeMap::values)
            .max()
            .copied()
    }

    /// Follows a node's clock that was set back. New timers would otherwise fire at once or late.
    fn go_back(&mut self, reading: &Reading<'_>) {
        let delay_ms = reading.options.watermark_delay_ms;
        self.time = self
            .time
            .min(Some(reading.now.saturating_sub_unsigned(delay_ms)));
        let highest = self.highest.values_mut().flat_map(BTreeMap::values_mut);
        for time in highest.chain([&mut self.last_record_at]) {
            *time = reading.now.min(*time);
        }
    }

    /// Advances over the records of a batch.
    pub fn pass(&mut self, reading: &Reading<'_>, batch: &MergedBatch) -> Times {
        let is_event_time = reading.options.time == Time::Event;
        let start = self.time.unwrap_or(i64::MIN);
        let mut own = if reading.origins.has_writers {
            self.observe_origins(reading, batch)
        } else {
            self.observe(reading, batch)
        };
        let (mut lowest, delay_ms) = if reading.origins.has_writers {
            (i64::MIN, 0)
        } else if is_event_time {
            let slowest = self.slowest(reading, &reading.origins.direct);
            let slowest = slowest.map_or(i64::MAX, |time| time.unwrap_or(i64::MIN));
            (slowest, reading.options.watermark_delay_ms)
        } else {
            (batch.backlog_from, 0)
        };
        let ahead_max = reading.now.saturating_add(AHEAD_MS_MAX);
        let mut all = vec![start; own.len().max(1)];
        for (at, own) in own.iter_mut().enumerate().rev() {
            lowest = lowest.min(*own);
            all[at] = lowest.saturating_sub_unsigned(delay_ms).max(start);
            *own = own.saturating_sub_unsigned(delay_ms).max(start);
            if is_event_time {
                *own = batch.records.timestamps[at].min(ahead_max).max(*own);
            }
        }
        self.time = all.last().copied().filter(|time| *time > i64::MIN);
        let timers_from = if is_event_time { i64::MIN } else { start };
        Times {
            own,
            all,
            timers_from,
        }
    }

    /// Returns for each record the highest timestamp of its partition up to it.
    fn observe(&mut self, reading: &Reading<'_>, batch: &MergedBatch) -> Vec<i64> {
        let of = |id: &InputPartition| self.highest_of(reading, (*id).into());
        let mut highest: Vec<Option<i64>> = batch.partitions.iter().map(of).collect();
        let records = batch.origins.iter().zip(&batch.records.timestamps);
        let each = records.map(|(origin, time)| {
            let highest = &mut highest[*origin as usize];
            let time = reading.now.min(*time).max(highest.unwrap_or(i64::MIN));
            *highest.insert(time)
        });
        let each: Vec<i64> = each.collect();
        for (id, highest) in batch.partitions.iter().zip(highest) {
            let topic = self.highest.entry(reading.topics[id.input].clone());
            topic
                .or_default()
                .extend(highest.map(|time| (id.partition, time)));
        }
        each
    }

    /// Notes the highest timestamp of each origin, and returns the timestamps of the records.
    fn observe_origins(&mut self, reading: &Reading<'_>, batch: &MergedBatch) -> Vec<i64> {
        let times = batch.records.timestamps.iter();
        let times = Vec::from_iter(times.map(|time| reading.now.min(*time)));
        let mut highest = BTreeMap::new();
        for (at, time) in times.iter().enumerate() {
            let origin = reading.origins.of(batch.partition(at), &batch.records, at);
            let known = || self.highest_of(reading, origin).unwrap_or(i64::MIN);
            let highest = highest.entry(origin).or_insert_with(known);
            *highest = (*time).max(*highest);
        }
        for (origin, time) in highest {
            let topic = self.highest.entry(reading.topics[origin.input].clone());
            topic.or_default().insert(origin.id(), time);
        }
        times
    }

    /// Returns the highest timestamp of the slowest of these origins, if there are any.
    fn slowest(&self, reading: &Reading<'_>, origins: &[Origin]) -> Option<Option<i64>> {
        origins.iter().map(|id| self.highest_of(reading, *id)).min()
    }

    fn highest_of(&self, reading: &Reading<'_>, origin: Origin) -> Option<i64> {
        let topic = self.highest.get(reading.topics.get(origin.input)?)?;
        topic.get(&origin.id()).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_types::TimestampMs;

    const NEVER: i64 = i64::MIN;

    fn id(partition: i32) -> Origin {
        input_partition(partition).into()
    }

    fn input_partition(partition: i32) -> InputPartition {
        InputPartition {
            input: 0,
            partition,
        }
    }

    /// Returns a batch of records with these partitions and timestamps.
    fn batch(caught_up_at: i64, records: &[(u32, i64)]) -> MergedBatch {
        let mut batch = MergedBatch::empty(TimestampMs(caught_up_at));
        batch.partitions = vec![input_partition(0), input_partition(1)];
        for (origin, timestamp) in records {
            batch.origins.push(*origin);
            batch.records.push(*timestamp, None, None, []);
        }
        batch
    }

    fn horizon(active: &[Origin]) -> Horizon {
        Horizon {
            clock: TimestampMs(0),
            active: active.to_vec(),
            watermarks: BTreeMap::new(),
            frontiers: Vec::new(),
        }
    }

    fn pass(
        clock: &mut Clock,
        (time, now): (Time, i64),
        active: &[Origin],
        batch: &MergedBatch,
    ) -> Times {
        let options = StateSpec {
            time,
            watermark_delay_ms: 10,
            ..StateSpec::default()
        };
        let reading = Reading {
            options: &options,
            topics: &["in".to_owned()],
            origins: &Origins {
                direct: vec![id(0), id(1)],
                ..Origins::default()
            },
            now,
        };
        clock.begin(&reading, batch);
        let times = clock.pass(&reading, batch);
        if time == Time::Event {
            clock.time = clock.time.max(clock.at_horizon(&reading, &horizon(active)));
        }
        times
    }

    #[test]
    fn the_watermark_follows_the_slowest_active_partition_and_then_the_clock() {
        let mut clock = Clock::default();
        for (active, record, now, expected) in [
            (vec![id(0), id(1)], Some((0, 300)), 1000, None),
            (vec![id(0), id(1)], Some((1, 100)), 1000, Some(90)),
            (vec![id(0)], None, 1050, Some(290)),
            (vec![], None, 1060, Some(350)),
            (vec![id(1)], Some((1, 200)), 1070, Some(350)),
            (vec![id(1)], Some((1, 9999)), 1080, Some(1070)),
        ] {
            let batch = batch(NEVER, record.as_slice());
            pass(&mut clock, (Time::Event, now), &active, &batch);
            assert_eq!(clock.time, expected, "at {now}");
        }
    }

    #[test]
    fn the_event_time_of_a_key_ignores_other_partitions() {
        let records = batch(NEVER, &[(1, 50), (0, 100), (0, 95), (0, 20), (0, 2000)]);
        let active = [id(0), id(1)];
        let times = pass(
            &mut Clock::default(),
            (Time::Event, 1000),
            &active,
            &records,
        );
        assert_eq!(times.own, [50, 100, 95, 90, 2000]);
        assert_eq!(times.all, [40; 5]);
    }

    #[test]
    fn behind_a_writer_a_record_moves_only_the_time_of_its_key() {
        for time in [Time::WallClock, Time::Event] {
            let reading = Reading {
                options: &StateSpec {
                    time,
                    ..StateSpec::default()
                },
                topics: &["in".to_owned()],
                origins: &Origins {
                    has_writers: true,
                    ..Origins::default()
                },
                now: 100_000,
            };
            let times = Clock::default().pass(&reading, &batch(NEVER, &[(0, 90_000), (0, 20)]));
            assert_eq!(times.own, [90_000, 20]);
            assert_eq!(times.all, [NEVER; 2]);
        }
    }

    #[test]
    fn a_time_in_the_future_returns_to_the_nodes_clock() {
        for time in [Time::WallClock, Time::Event] {
            let options = StateSpec {
                time,
                watermark_delay_ms: 0,
                ..StateSpec::default()
            };
            let mut clock = Clock {
                time: Some(7_200_000),
                highest: [("in".to_owned(), [(0, 7_200_000)].into())].into(),
                last_record_at: 7_200_000,
            };
            for now in [1_000, 2_000] {
                let reading = Reading {
                    options: &options,
                    topics: &[],
                    origins: &Origins::default(),
                    now,
                };
                clock.begin(&reading, &MergedBatch::empty(TimestampMs(now)));
                let idle = clock
                    .at_horizon(&reading, &horizon(&[]))
                    .filter(|_| time == Time::Event);
                assert_eq!(clock.time.max(idle), Some(now));
            }
        }
    }

    #[test]
    fn the_wall_clock_follows_a_backlog_up_to_the_nodes_clock_and_never_goes_back() {
        let mut clock = Clock::default();
        for (caught_up_at, backlog_from, timestamp, own, all) in [
            (NEVER, i64::MAX, 100, 100, 100),
            (NEVER, i64::MAX, 50, 100, 100),
            (NEVER, 150, 200, 200, 150),
            (500, i64::MAX, 300, 500, 500),
            (500, i64::MAX, 9999, 1000, 1000),
        ] {
            let mut batch = batch(caught_up_at, &[(0, timestamp)]);
            batch.backlog_from = backlog_from;
            let times = pass(&mut clock, (Time::WallClock, 1000), &[], &batch);
            assert_eq!((times.own[0], times.all[0]), (own, all), "at {timestamp}");
        }
    }
}
