//! Metrics of partitions. Counters are looked up once and stored, which keeps lookups off the hot
//! path. Gauges are computed when metrics are read.

use crate::Bounds;
use crate::service::Shared;
use millstream_telemetry::catalogue::{
    BYTES_IN, BYTES_OUT, CLEANER_UNCLEANABLE, EXPORTER_PARTITION_END, EXPORTER_PARTITION_START,
    FAILED_FETCH_REQUESTS, FAILED_PRODUCE_REQUESTS, FETCH_REQUESTS, LOG_DAMAGED_BATCHES, LOG_END,
    LOG_FLUSH_TIME, LOG_SEGMENTS, LOG_SIZE, LOG_START, MESSAGES_IN, PRODUCE_REQUESTS,
};
use millstream_telemetry::{Counter, Histogram, Metrics, Readings};

/// Counters of a topic, shared by its partitions.
#[derive(Debug, Clone)]
pub struct Meter {
    pub messages_in: Counter,
    pub bytes_in: Counter,
    pub bytes_out: Counter,
    pub produce_requests: Counter,
    pub failed_produce_requests: Counter,
    pub fetch_requests: Counter,
    pub failed_fetch_requests: Counter,
    /// Shared by all topics.
    pub(crate) sync_time: Histogram,
}

impl Meter {
    pub(crate) fn new(metrics: &Metrics, topic: &str) -> Self {
        let counter = |definition| metrics.counter(definition, &[topic]);
        Self {
            messages_in: counter(&MESSAGES_IN),
            bytes_in: counter(&BYTES_IN),
            bytes_out: counter(&BYTES_OUT),
            produce_requests: counter(&PRODUCE_REQUESTS),
            failed_produce_requests: counter(&FAILED_PRODUCE_REQUESTS),
            fetch_requests: counter(&FETCH_REQUESTS),
            failed_fetch_requests: counter(&FAILED_FETCH_REQUESTS),
            sync_time: metrics.histogram(&LOG_FLUSH_TIME, &[]),
        }
    }

    /// Removes the metrics of a deleted topic.
    pub(crate) fn forget(metrics: &Metrics, topic: &str) {
        let counters = [
            &MESSAGES_IN,
            &BYTES_IN,
            &BYTES_OUT,
            &PRODUCE_REQUESTS,
            &FAILED_PRODUCE_REQUESTS,
            &FETCH_REQUESTS,
            &FAILED_FETCH_REQUESTS,
        ];
        counters
            .into_iter()
            .for_each(|counter| metrics.forget(counter.definition(), &[topic]));
    }
}

/// Reports the gauges of every open partition.
pub(crate) fn read(shared: &Shared, readings: &mut Readings) {
    let number = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    let mut damaged = 0;
    let mut uncleanable = 0;
    for handle in shared.open() {
        let partition = &handle.0;
        damaged += number(partition.log.damage_count() as u64);
        uncleanable += i64::from(shared.cleaners.has_failed(partition.id));
        let index = partition.id.partition.to_string();
        let Bounds {
            log_start,
            log_end,
            high_watermark,
            ..
        } = partition.bounds();
        for (gauge, value) in [
            (&LOG_SIZE, number(partition.log.size())),
            (&LOG_SEGMENTS, number(partition.log.segment_count() as u64)),
            (&LOG_START, log_start.0),
            (&LOG_END, log_end.0),
            (&EXPORTER_PARTITION_START, log_start.0),
            (&EXPORTER_PARTITION_END, high_watermark.0),
        ] {
            readings.gauge(gauge, &[&partition.topic, &index], value);
        }
    }
    readings.gauge(&LOG_DAMAGED_BATCHES, &[], damaged);
    readings.gauge(&CLEANER_UNCLEANABLE, &[], uncleanable);
}
