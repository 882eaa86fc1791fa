//! Rates and lag of each topic, group and deployment over the last hour.

use super::{INTERVAL, SAMPLES};
use millstream_task::{DeploymentKey, RecordCount};
use serde::Serialize;
use std::collections::{BTreeMap, VecDeque};
use utoipa::ToSchema;

/// Maximum number of topics, of groups and of deployments with a series. A series takes 12 KB.
const SERIES_MAX: usize = 1_000;
/// Number of samples in which a lag must grow: five minutes, or one after a start.
const TREND_SAMPLES: std::ops::RangeInclusive<usize> = 6..=30;

/// Owner of a series.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// A topic, with the largest lag of its groups.
    Topic(String),
    /// A consumer group or share group.
    Group(String),
    /// A deployment.
    Deployment(DeploymentKey),
}

/// Rates per second since the previous sample, and the lag at the end.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Sample {
    pub records_in: f32,
    pub records_out: f32,
    pub bytes_in: f32,
    pub bytes_out: f32,
    pub lag: Option<RecordCount>,
}

/// Rates per second and lag at one time.
#[derive(Debug, Serialize, ToSchema)]
pub struct Point {
    /// Seconds since the epoch.
    time: i64,
    /// Records written to a topic, committed by a group, or read by a deployment.
    records_in: f32,
    /// Records written by a deployment.
    records_out: Option<f32>,
    /// Bytes written to a topic.
    bytes_in: Option<f32>,
    /// Bytes read from a topic.
    bytes_out: Option<f32>,
    /// Lag in records; for a topic, the largest one of a group.
    pub lag: Option<u64>,
    /// True if `lag` is an estimate.
    lag_estimated: bool,
}

/// Last hour of a topic, group or deployment.
#[derive(Debug, Serialize, ToSchema)]
pub struct LastHour {
    /// Seconds between two points.
    interval_seconds: u64,
    /// True if the lag has grown during the last minutes.
    pub lag_growing: bool,
    /// Points, oldest first.
    pub points: Vec<Point>,
}

/// Samples of all subjects. The last sample of each has the last time.
#[derive(Default)]
pub struct Series {
    times: VecDeque<i64>,
    samples: BTreeMap<Subject, VecDeque<Sample>>,
}

impl Series {
    /// Adds one sample to each subject, and forgets the subjects without one.
    pub fn add(&mut self, at: i64, samples: BTreeMap<Subject, Sample>) {
        push(&mut self.times, at);
        self.samples.retain(|known, _| samples.contains_key(known));
        let mut counts = [0; 3];
        self.samples.keys().for_each(|one| counts[one.class()] += 1);
        for (subject, sample) in samples {
            if !self.samples.contains_key(&subject) {
                if counts[subject.class()] == SERIES_MAX {
                    continue;
                }
                counts[subject.class()] += 1;
            }
            push(self.samples.entry(subject).or_default(), sample);
        }
    }

    pub fn last_hour(&self, subject: &Subject) -> LastHour {
        let none = VecDeque::new();
        let samples = self.samples.get(subject).unwrap_or(&none);
        let is_topic = matches!(subject, Subject::Topic(_));
        let is_deployment = matches!(subject, Subject::Deployment(_));
        let point = |(time, sample): (&i64, &Sample)| Point {
            time: *time,
            records_in: sample.records_in,
            records_out: is_deployment.then_some(sample.records_out),
            bytes_in: is_topic.then_some(sample.bytes_in),
            bytes_out: is_topic.then_some(sample.bytes_out),
            lag: sample.lag.map(|lag| lag.records),
            lag_estimated: sample.lag.is_some_and(|lag| lag.is_estimate),
        };
        let times = self.times.iter().skip(self.times.len() - samples.len());
        LastHour {
            interval_seconds: INTERVAL.as_secs(),
            lag_growing: is_growing(samples),
            points: times.zip(samples).map(point).collect(),
        }
    }

    /// A reader beyond the limit of series counts as behind, because nothing shows that it is not.
    #[expect(clippy::cast_precision_loss, reason = "the rates are not exact either")]
    pub fn is_behind(&self, subject: &Subject) -> bool {
        let Some(samples) = self.samples.get(subject) else {
            return self.samples.len() >= SERIES_MAX;
        };
        let mut recent = samples.iter().rev();
        let minute = recent.by_ref().take(*TREND_SAMPLES.start());
        let read = minute.map(|one| one.records_in).sum::<f32>() * INTERVAL.as_secs_f32();
        let before = recent.find_map(|one| one.lag);
        before.is_some_and(|lag| lag.records as f32 > read)
    }

    /// Returns the subjects whose lag grows, each with its last lag.
    pub fn growing(&self) -> impl Iterator<Item = (&Subject, RecordCount)> {
        let growing = self.samples.iter().filter(|(_, one)| is_growing(one));
        growing.filter_map(|(subject, samples)| Some((subject, samples.back()?.lag?)))
    }
}

impl Subject {
    const fn class(&self) -> usize {
        match self {
            Self::Topic(_) => 0,
            Self::Group(_) => 1,
            Self::Deployment(_) => 2,
        }
    }
}

fn push<T>(values: &mut VecDeque<T>, value: T) {
    if values.len() == SAMPLES {
        values.pop_front();
    } else if values.len() == values.capacity() {
        values.reserve_exact(SAMPLES / 6);
    }
    values.push_back(value);
}

/// Compares three periods. A healthy reader's lag rises between its commits, so only the lowest lag
/// of each period counts, and the growth must exceed the records of one interval.
#[expect(clippy::cast_precision_loss, reason = "a trend needs no exact lag")]
fn is_growing(samples: &VecDeque<Sample>) -> bool {
    let recent = || samples.iter().rev().take(*TREND_SAMPLES.end());
    let lags: Vec<u64> = recent().map_while(|one| Some(one.lag?.records)).collect();
    if lags.len() < *TREND_SAMPLES.start() {
        return false;
    }
    let period = lags.len() / 3;
    let lowest = |at: usize| lags[at * period..][..period].iter().min().copied();
    let [new, middle, old] = [0, 1, 2].map(|at| lowest(at).unwrap_or(0));
    let rate = recent().map(|one| one.records_in).sum::<f32>() / recent().len() as f32;
    let is_falling = lags[0] < lags[period - 1];
    old <= middle
        && middle < new
        && !is_falling
        && (new - old) as f32 > rate * INTERVAL.as_secs_f32()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(number: usize) -> Subject {
        Subject::Group(number.to_string())
    }

    fn grows(records_in: f32, samples: u64, lag: impl Fn(u64) -> u64) -> bool {
        let mut series = Series::default();
        for at in 0..samples {
            let sample = Sample {
                records_in,
                lag: Some(RecordCount::exact(lag(at))),
                ..Sample::default()
            };
            series.add(0, BTreeMap::from([(group(0), sample)]));
        }
        let is_listed = series.growing().count() == 1;
        assert_eq!(is_listed, series.last_hour(&group(0)).lag_growing);
        is_listed
    }

    #[test]
    fn a_reader_is_behind_while_records_of_a_minute_ago_wait() {
        let subject = Subject::Group("g".to_owned());
        for (count, records_in, expected) in [
            (7, 0.0, true),
            (7, 10.0, true),
            (7, 20.0, false),
            (6, 0.0, false),
        ] {
            let mut series = Series::default();
            let sample = Sample {
                records_in,
                lag: Some(RecordCount::exact(1_000)),
                ..Sample::default()
            };
            for at in 0..count {
                series.add(at, [(subject.clone(), sample)].into());
            }
            assert_eq!(
                series.is_behind(&subject),
                expected,
                "{count} at {records_in}"
            );
        }
    }

    #[test]
    fn the_lag_of_a_stuck_or_slow_reader_grows() {
        assert!(grows(0.0, 6, |at| at), "stuck from the start");
        assert!(grows(0.0, 112, |at| at.saturating_sub(100)), "stuck later");
        assert!(grows(90.0, 60, |at| at * 100), "a tenth too slow");
    }

    #[test]
    fn the_lag_of_a_healthy_reader_does_not_grow() {
        for samples in 0..90 {
            assert!(!grows(0.0, samples, |_| 3000), "no new records");
            assert!(!grows(100.0, samples, |at| 100 + at * 37 % 400), "noise");
            assert!(!grows(100.0, samples + 18, |at| at % 6 * 1000), "commits");
            let burst = |at: u64| if at < 20 { 0 } else { 100_000 - at * 500 };
            assert!(!grows(50.0, samples, burst), "it catches up");
        }
    }

    #[test]
    fn memory_is_bounded() {
        let mut series = Series::default();
        let all = |groups: std::ops::Range<usize>| {
            let samples = groups.map(|number| (group(number), Sample::default()));
            samples.collect::<BTreeMap<_, _>>()
        };
        series.add(0, all(0..SERIES_MAX + 5));
        assert_eq!(series.samples.len(), SERIES_MAX);
        (1..500).for_each(|at| series.add(at, all(0..1)));
        series.add(500, all(0..2));
        let times = |number| {
            let points = series.last_hour(&group(number)).points;
            (points.len(), points[0].time)
        };
        assert_eq!((times(0), times(1)), ((SAMPLES, 141), (1, 500)));
        assert_eq!(series.samples.len(), 2);
    }
}
