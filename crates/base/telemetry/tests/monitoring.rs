//! Checks that the dashboard and alert rules in `docs/operating/monitoring` use only exported
//! metrics.

use millstream_telemetry::Metrics;
use std::collections::BTreeSet;
use std::path::Path;

const PREFIXES: [&str; 3] = ["kafka_", "millstream_", "process_"];
const SUFFIXES: [&str; 3] = ["_bucket", "_sum", "_count"];

/// Returns all words of `text` with the prefix of a metric.
fn metrics_in(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words
        .filter(|word| PREFIXES.iter().any(|prefix| word.starts_with(prefix)))
        .collect()
}

#[test]
fn dashboard_and_alerts_name_exported_metrics() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/operating/monitoring");
    // Metrics of the process are not in the catalogue, but in every export.
    let process = Metrics::new().export();
    let known: BTreeSet<&str> = millstream_telemetry::catalogue::ALL
        .iter()
        .map(|one| one.name)
        .chain(metrics_in(&process))
        .collect();
    for file in ["grafana-dashboard.json", "alerts.yml"] {
        let text = std::fs::read_to_string(folder.join(file)).unwrap();
        let used = metrics_in(&text);
        assert!(used.len() >= 5, "{file} uses {} metrics", used.len());
        for name in used {
            let base = SUFFIXES
                .iter()
                .find_map(|suffix| name.strip_suffix(suffix))
                .unwrap_or(name);
            assert!(
                known.contains(name) || known.contains(base),
                "{file}: no node exports {name}"
            );
        }
    }
}
