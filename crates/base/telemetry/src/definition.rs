//! Definition of a metric: name, kind, unit, labels and help text.

/// Kind of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetricKind {
    /// Integer that only increases while the process runs.
    Counter,
    /// Integer that can increase and decrease.
    Gauge,
    /// Decimal number that can increase and decrease.
    Value,
    /// Distribution of values over buckets.
    Histogram,
}

/// Unit of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// Number of things, such as records, requests or connections.
    Count,
    Bytes,
    Milliseconds,
    Seconds,
}

/// A metric of the catalogue.
#[derive(Debug)]
pub struct Definition {
    /// Exported name.
    pub name: &'static str,
    pub kind: MetricKind,
    pub unit: Unit,
    /// Label names. [`crate::Metrics`] limits the number of their values.
    pub labels: &'static [&'static str],
    /// Help text in one line.
    pub help: &'static str,
}

macro_rules! typed {
    ($(#[$doc:meta])* $name:ident, $kind:ident) => {
        $(#[$doc])*
        #[derive(Debug)]
        pub struct $name(pub(crate) Definition);

        impl $name {
            pub(crate) const fn new(
                name: &'static str,
                unit: Unit,
                labels: &'static [&'static str],
                help: &'static str,
            ) -> Self {
                Self(Definition { name, kind: MetricKind::$kind, unit, labels, help })
            }

            #[must_use]
            pub const fn definition(&self) -> &Definition {
                &self.0
            }
        }
    };
}

typed!(
    /// A counter of the catalogue.
    CounterDef,
    Counter
);
typed!(
    /// A gauge of the catalogue.
    GaugeDef,
    Gauge
);
typed!(
    /// A gauge of the catalogue with decimal values.
    ValueDef,
    Value
);
typed!(
    /// A histogram of the catalogue.
    HistogramDef,
    Histogram
);
