//! Metrics of the progress that a source reports.

use crate::{Phase, SourceProgress};
use millstream_telemetry::{GaugeDef, Metrics, catalogue};
use std::collections::BTreeMap;

/// Exported series of one source, by the name of their metric and their labels. Tables and
/// measurements come and go, and a series must not outlive them.
#[derive(Default)]
pub(crate) struct SourceGauges(BTreeMap<(&'static str, Vec<String>), &'static GaugeDef>);

impl SourceGauges {
    /// Exports the series of `progress`, and removes all others.
    pub fn update(&mut self, metrics: &Metrics, name: &str, progress: Option<&SourceProgress>) {
        let mut outdated = std::mem::take(&mut self.0);
        for (gauge, label, value) in progress.map(series).unwrap_or_default() {
            let Some(value) = value else { continue };
            let labels: Vec<&str> = [name].into_iter().chain(label).collect();
            let value = i64::try_from(value).unwrap_or(i64::MAX);
            metrics.gauge(gauge, &labels).set(value);
            let labels = labels.into_iter().map(str::to_owned).collect();
            let key = (gauge.definition().name, labels);
            outdated.remove(&key);
            self.0.insert(key, gauge);
        }
        for ((_, labels), gauge) in outdated {
            let labels: Vec<&str> = labels.iter().map(String::as_str).collect();
            metrics.forget(gauge.definition(), &labels);
        }
    }
}

/// Returns each metric with its label after the source's name, and its value if it is known.
fn series(progress: &SourceProgress) -> Vec<(&'static GaugeDef, Option<&str>, Option<u64>)> {
    let warnings = progress.warnings.len() as u64;
    let mut series = vec![
        (&catalogue::SOURCE_BEHIND, None, progress.behind_ms),
        (&catalogue::SOURCE_RETAINED, None, progress.retained_bytes),
        (&catalogue::SOURCE_WARNINGS, None, Some(warnings)),
    ];
    for phase in [Phase::Waiting, Phase::Snapshot, Phase::Streaming] {
        let tables = progress.tables.iter().filter(|table| table.phase == phase);
        let count = tables.count() as u64;
        series.push((&catalogue::SOURCE_TABLES, Some(phase.as_str()), Some(count)));
    }
    for table in &progress.tables {
        let label = Some(table.table.as_str());
        series.push((
            &catalogue::SOURCE_COPIED_ROWS,
            label,
            Some(table.copied_rows),
        ));
        series.push((
            &catalogue::SOURCE_ESTIMATED_ROWS,
            label,
            table.estimated_rows,
        ));
    }
    series
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TableProgress;

    #[test]
    fn series_follow_the_progress() {
        let metrics = Metrics::new();
        let exported = || metrics.export();
        let mut gauges = SourceGauges::default();
        let mut progress = SourceProgress {
            behind_ms: Some(7),
            tables: vec![TableProgress {
                table: "orders".into(),
                copied_rows: 5,
                ..TableProgress::default()
            }],
            ..SourceProgress::default()
        };
        gauges.update(&metrics, "shop", Some(&progress));
        assert!(exported().contains("source_behind_ms{name=\"shop\"} 7"));
        assert!(exported().contains("source_copied_rows{name=\"shop\",table=\"orders\"} 5"));
        progress.tables.clear();
        gauges.update(&metrics, "shop", Some(&progress));
        assert!(!exported().contains("orders") && exported().contains("shop"));
        gauges.update(&metrics, "shop", None);
        assert!(!exported().contains("shop"));
    }
}
