//! Metrics of a node by label values, and their export in Prometheus text format.

use crate::definition::{CounterDef, Definition, GaugeDef, HistogramDef, MetricKind, ValueDef};
use crate::{catalogue, process};
use parking_lot::Mutex;
use prometheus::core::Collector;
use prometheus::proto::{self, LabelPair, Metric, MetricFamily, MetricType};
use prometheus::{
    GaugeVec, HistogramOpts, HistogramVec, IntCounterVec, IntGaugeVec, Opts, TextEncoder,
};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

/// Maximum number of label combinations per metric. Further ones are counted under [`OTHER`].
const SERIES_MAX: usize = 4_096;
/// Label value for combinations beyond [`SERIES_MAX`].
const OTHER: &str = "other";
/// Upper bounds of the histogram buckets in milliseconds. All histograms measure times.
const BUCKETS: &[f64] = &[
    0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 25.0, 50.0, 100.0, 250.0, 500.0, 1_000.0, 2_500.0,
    5_000.0, 10_000.0, 30_000.0,
];

/// An increasing count. Create it once and clone it cheaply.
#[derive(Debug, Clone)]
pub struct Counter(prometheus::IntCounter);

impl Counter {
    pub fn inc(&self) {
        self.0.inc();
    }

    pub fn add(&self, count: u64) {
        self.0.inc_by(count);
    }

    #[must_use]
    pub fn value(&self) -> u64 {
        self.0.get()
    }
}

/// An integer that can increase and decrease. Create it once and clone it cheaply.
#[derive(Debug, Clone)]
pub struct Gauge(prometheus::IntGauge);

impl Gauge {
    pub fn set(&self, value: i64) {
        self.0.set(value);
    }

    /// Adds `change`, which may be negative.
    pub fn add(&self, change: i64) {
        self.0.add(change);
    }

    #[must_use]
    pub fn value(&self) -> i64 {
        self.0.get()
    }
}

/// A decimal number that can increase and decrease. Create it once and clone it cheaply.
#[derive(Debug, Clone)]
pub struct Value(prometheus::Gauge);

impl Value {
    pub fn set(&self, value: f64) {
        self.0.set(value);
    }

    #[must_use]
    pub fn value(&self) -> f64 {
        self.0.get()
    }
}

/// A distribution of times. Create it once and clone it cheaply.
#[derive(Debug, Clone)]
pub struct Histogram(prometheus::Histogram);

impl Histogram {
    /// Records a time.
    pub fn observe(&self, time: std::time::Duration) {
        self.0.observe(time.as_secs_f64() * 1_000.0);
    }

    /// Number of recorded times.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.0.get_sample_count()
    }
}

enum Family {
    Counter(IntCounterVec),
    Gauge(IntGaugeVec),
    Value(GaugeVec),
    Histogram(HistogramVec),
}

impl Family {
    fn new(definition: &Definition) -> prometheus::Result<Self> {
        let Definition {
            name, labels, help, ..
        } = *definition;
        Ok(match definition.kind {
            MetricKind::Counter => {
                Self::Counter(IntCounterVec::new(Opts::new(name, help), labels)?)
            }
            MetricKind::Gauge => Self::Gauge(IntGaugeVec::new(Opts::new(name, help), labels)?),
            MetricKind::Value => Self::Value(GaugeVec::new(Opts::new(name, help), labels)?),
            MetricKind::Histogram => {
                let options = HistogramOpts::new(name, help).buckets(BUCKETS.to_vec());
                Self::Histogram(HistogramVec::new(options, labels)?)
            }
        })
    }

    fn collect(&self) -> Vec<prometheus::proto::MetricFamily> {
        match self {
            Self::Counter(vec) => vec.collect(),
            Self::Gauge(vec) => vec.collect(),
            Self::Value(vec) => vec.collect(),
            Self::Histogram(vec) => vec.collect(),
        }
    }

    fn remove(&self, labels: &[&str]) {
        // An error means that the series does not exist, which is the desired result.
        let _ = match self {
            Self::Counter(vec) => vec.remove_label_values(labels),
            Self::Gauge(vec) => vec.remove_label_values(labels),
            Self::Value(vec) => vec.remove_label_values(labels),
            Self::Histogram(vec) => vec.remove_label_values(labels),
        };
    }
}

struct Entry {
    family: Family,
    /// Known label combinations, to limit their number.
    series: Mutex<HashSet<Vec<String>>>,
}

/// Gauge values that are read from another source for one export.
#[derive(Default)]
pub struct Readings(BTreeMap<&'static str, MetricFamily>);

impl Readings {
    /// Adds a value. `labels` have the order of the definition.
    pub fn gauge(&mut self, gauge: &GaugeDef, labels: &[&str], value: i64) {
        let Definition {
            name,
            labels: names,
            help,
            ..
        } = gauge.0;
        debug_assert_eq!(names.len(), labels.len(), "labels of {name}");
        let family = self.0.entry(name).or_insert_with(|| {
            let mut family = MetricFamily::default();
            family.set_name(name.to_owned());
            family.set_help(help.to_owned());
            family.set_field_type(MetricType::GAUGE);
            family
        });
        let pairs = names.iter().zip(labels).map(|(name, value)| {
            let mut pair = LabelPair::default();
            pair.set_name((*name).to_owned());
            pair.set_value((*value).to_owned());
            pair
        });
        let mut reading = proto::Gauge::default();
        reading.set_value(value as f64);
        let mut metric = Metric::from_label(pairs.collect());
        metric.set_gauge(reading);
        family.mut_metric().push(metric);
    }
}

type Reader = Box<dyn Fn(&mut Readings) + Send + Sync>;

struct Shared {
    entries: HashMap<&'static str, Entry>,
    readers: Mutex<Vec<Reader>>,
}

/// Metrics of one node. Clones share the same values.
#[derive(Clone)]
pub struct Metrics(Arc<Shared>);

impl Metrics {
    /// Creates all metrics of the catalogue with value 0.
    #[must_use]
    pub fn new() -> Self {
        let entry = |definition: &&Definition| {
            let family = Family::new(definition)
                .expect("names and labels of the catalogue are valid: a test makes them all");
            (
                definition.name,
                Entry {
                    family,
                    series: Mutex::default(),
                },
            )
        };
        Self(Arc::new(Shared {
            entries: catalogue::ALL.iter().map(entry).collect(),
            readers: Mutex::default(),
        }))
    }

    /// Calls `reader` at each export. This suits metrics with thousands of series, whose values
    /// would otherwise be stored twice.
    pub fn read_at_export(&self, reader: impl Fn(&mut Readings) + Send + Sync + 'static) {
        self.0.readers.lock().push(Box::new(reader));
    }

    /// Returns the counter for these label values, in the order of the definition.
    #[must_use]
    pub fn counter(&self, counter: &CounterDef, labels: &[&str]) -> Counter {
        let entry = self.entry(&counter.0);
        match &entry.family {
            Family::Counter(vec) => {
                Counter(vec.with_label_values(&entry.bounded(&counter.0, labels)))
            }
            Family::Gauge(_) | Family::Value(_) | Family::Histogram(_) => {
                unreachable!("a CounterDef registers a counter")
            }
        }
    }

    /// Returns the gauge for these label values, in the order of the definition.
    #[must_use]
    pub fn gauge(&self, gauge: &GaugeDef, labels: &[&str]) -> Gauge {
        let entry = self.entry(&gauge.0);
        match &entry.family {
            Family::Gauge(vec) => Gauge(vec.with_label_values(&entry.bounded(&gauge.0, labels))),
            Family::Counter(_) | Family::Value(_) | Family::Histogram(_) => {
                unreachable!("a GaugeDef registers a gauge")
            }
        }
    }

    /// Returns the decimal gauge for these label values, in the order of the definition.
    #[must_use]
    pub fn value(&self, value: &ValueDef, labels: &[&str]) -> Value {
        let entry = self.entry(&value.0);
        match &entry.family {
            Family::Value(vec) => Value(vec.with_label_values(&entry.bounded(&value.0, labels))),
            Family::Counter(_) | Family::Gauge(_) | Family::Histogram(_) => {
                unreachable!("a ValueDef registers a value")
            }
        }
    }

    /// Returns the histogram for these label values, in the order of the definition.
    #[must_use]
    pub fn histogram(&self, histogram: &HistogramDef, labels: &[&str]) -> Histogram {
        let entry = self.entry(&histogram.0);
        match &entry.family {
            Family::Histogram(vec) => {
                Histogram(vec.with_label_values(&entry.bounded(&histogram.0, labels)))
            }
            Family::Counter(_) | Family::Gauge(_) | Family::Value(_) => {
                unreachable!("a HistogramDef registers a histogram")
            }
        }
    }

    /// Removes the series of something that no longer exists, such as a deleted topic, which makes
    /// room for another one.
    pub fn forget(&self, definition: &Definition, labels: &[&str]) {
        let entry = self.entry(definition);
        let owned: Vec<String> = labels.iter().map(|&label| label.to_owned()).collect();
        if entry.series.lock().remove(&owned) {
            entry.family.remove(labels);
        }
    }

    /// Removes each series for whose metric and label values `is_kept` returns false. No series of
    /// that metric is created meanwhile.
    pub fn retain(&self, is_kept: impl Fn(&Definition, &[&str]) -> bool) {
        for definition in catalogue::ALL {
            let entry = self.entry(definition);
            entry.series.lock().retain(|labels| {
                let labels = Vec::from_iter(labels.iter().map(String::as_str));
                let is_kept = is_kept(definition, &labels);
                if !is_kept {
                    entry.family.remove(&labels);
                }
                is_kept
            });
        }
    }

    /// Exports all metrics, including those of the process, in Prometheus text format, sorted by
    /// name.
    #[must_use]
    pub fn export(&self) -> String {
        let mut families: Vec<_> = self
            .0
            .entries
            .values()
            .flat_map(|entry| entry.family.collect())
            .collect();
        families.retain(|family| !family.get_metric().is_empty());
        let mut readings = Readings::default();
        self.0
            .readers
            .lock()
            .iter()
            .for_each(|read| read(&mut readings));
        families.extend(readings.0.into_values());
        families.sort_by(|a, b| a.name().cmp(b.name()));
        let mut text = String::new();
        // Encoding fails only for a family without a name or samples, and the code above removes
        // those.
        let _ = TextEncoder::new().encode_utf8(&families, &mut text);
        process::export(&mut text);
        text
    }

    fn entry(&self, definition: &Definition) -> &Entry {
        self.0
            .entries
            .get(definition.name)
            .expect("definitions are made only in the catalogue, and all of it is registered")
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

impl Entry {
    /// Returns the given labels, or [`OTHER`] for each once the limit is reached. A wrong number of
    /// labels is truncated or padded.
    fn bounded<'a>(&self, definition: &Definition, labels: &[&'a str]) -> Vec<&'a str> {
        debug_assert_eq!(
            definition.labels.len(),
            labels.len(),
            "labels of {}",
            definition.name
        );
        let mut values = labels.to_vec();
        values.resize(definition.labels.len(), OTHER);
        let owned: Vec<String> = values.iter().map(|&value| value.to_owned()).collect();
        let mut series = self.series.lock();
        if series.contains(&owned) || series.len() < SERIES_MAX {
            series.insert(owned);
            return values;
        }
        vec![OTHER; definition.labels.len()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalogue::{BYTES_IN, LOG_SIZE, MESSAGES_IN, PARTITION_COUNT, REQUEST_TOTAL_TIME};

    #[test]
    fn names_are_unique_and_valid() {
        let names: HashSet<_> = catalogue::ALL
            .iter()
            .map(|definition| definition.name)
            .collect();
        assert_eq!(names.len(), catalogue::ALL.len());
        assert_eq!(Metrics::new().0.entries.len(), catalogue::ALL.len());
    }

    #[test]
    fn counters_are_named_as_totals() {
        for definition in catalogue::ALL {
            assert_eq!(
                definition.kind == MetricKind::Counter,
                definition.name.ends_with("_total"),
                "{}",
                definition.name
            );
        }
    }

    #[test]
    fn values_are_exported_with_their_labels() {
        let metrics = Metrics::new();
        metrics.counter(&MESSAGES_IN, &["orders"]).add(7);
        metrics.gauge(&PARTITION_COUNT, &[]).set(3);
        metrics
            .histogram(&REQUEST_TOTAL_TIME, &["Produce"])
            .observe(std::time::Duration::from_micros(200));
        let text = metrics.export();
        assert!(
            text.contains("kafka_server_brokertopicmetrics_messagesin_total{topic=\"orders\"} 7\n"),
            "{text}"
        );
        assert!(
            text.contains("kafka_server_replicamanager_partitioncount 3\n"),
            "{text}"
        );
        assert!(
            text.contains("kafka_network_requestmetrics_totaltimems_bucket{request=\"Produce\",le=\"0.25\"} 1\n"),
            "{text}"
        );
        assert!(text.contains("process_resident_memory_bytes "), "{text}");
    }

    #[test]
    fn clones_and_equal_labels_are_one_series() {
        let metrics = Metrics::new();
        metrics.counter(&BYTES_IN, &["a"]).add(1);
        metrics.clone().counter(&BYTES_IN, &["a"]).add(1);
        assert_eq!(metrics.counter(&BYTES_IN, &["a"]).value(), 2);
    }

    #[test]
    fn series_beyond_the_limit_count_as_other() {
        let metrics = Metrics::new();
        for topic in 0..SERIES_MAX + 10 {
            metrics.counter(&BYTES_IN, &[&topic.to_string()]).inc();
        }
        assert_eq!(
            metrics.export().matches("bytesin_total{").count(),
            SERIES_MAX + 1
        );
        assert!(
            metrics
                .export()
                .contains("bytesin_total{topic=\"other\"} 10\n")
        );
    }

    #[test]
    fn readers_run_at_each_export() {
        let metrics = Metrics::new();
        let size = Arc::new(Mutex::new(7));
        let known = size.clone();
        metrics.read_at_export(move |readings| {
            readings.gauge(&LOG_SIZE, &["t", "0"], *known.lock());
            readings.gauge(&LOG_SIZE, &["t", "1"], 5);
        });
        let told = |size: i64| {
            let head = format!(
                "# HELP {0} {1}\n# TYPE {0} gauge\n",
                LOG_SIZE.0.name, LOG_SIZE.0.help
            );
            let line = |partition, size| {
                format!(
                    "{}{{topic=\"t\",partition=\"{partition}\"}} {size}\n",
                    LOG_SIZE.0.name
                )
            };
            format!("{head}{}{}", line(0, size), line(1, 5))
        };
        let text = metrics.export();
        assert!(text.contains(&told(7)), "{text}");
        *size.lock() = 9;
        assert!(metrics.export().contains(&told(9)));
    }

    #[test]
    fn a_forgotten_series_is_not_exported_and_makes_room() {
        let metrics = Metrics::new();
        metrics.gauge(&LOG_SIZE, &["gone", "0"]).set(1);
        metrics.forget(LOG_SIZE.definition(), &["gone", "0"]);
        assert!(!metrics.export().contains("gone"));
    }
}
