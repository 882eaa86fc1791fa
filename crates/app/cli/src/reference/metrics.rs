//! `metrics.md`: the catalogue of metrics.

use super::page::{Page, code_list, grouped, prose};
use millstream_telemetry::{Definition, MetricKind, Unit, catalogue};

/// Sections of the page, with the prefixes of their metrics.
const SECTIONS: &[(&str, &str)] = &[
    ("Cluster and replication", "millstream_problems kafka_controller_ kafka_brokers kafka_server_replicamanager_ millstream_replica_"),
    ("Tiered storage", "kafka_server_brokertopicmetrics_remote millstream_tier_"),
    ("Topics", "kafka_server_brokertopicmetrics_ kafka_topic_"),
    ("Logs and disks", "kafka_log_ millstream_log_"),
    (
        "Requests and connections",
        "kafka_network_ kafka_server_ kafka_client_ millstream_authentications_ millstream_throttled_ millstream_quota_
         millstream_client_ millstream_net_ millstream_http_",
    ),
    ("Groups", "kafka_coordinator_ kafka_consumergroup_ millstream_group_ millstream_share_"),
    ("Functions, connectors, streams and rules", "millstream_task millstream_guest_ millstream_bus_"),
    ("SQL", "millstream_query_ millstream_rows_"),
    ("Process", "millstream_start_ process_"),
];

pub fn page() -> Page {
    let mut page = Page::new("Metrics", "`crates/base/telemetry/src/catalogue.rs`");
    page.paragraph(
        "`GET /metrics` on a node's HTTP listener returns these metrics in Prometheus's text format. Metrics that Kafka
         also has keep the names of its Prometheus exporters. A metric appears once it has a value. On a node with users,
         the request needs an API token, except on `http.probe.listener`. Beyond 4,096 series of a metric, further
         ones can share the label value `other`, where a gauge has the last value that was set.",
    );
    page.code("sh", "curl http://127.0.0.1:9080/metrics");
    let process = millstream_telemetry::process::definitions();
    let all: Vec<&Definition> = catalogue::ALL.iter().copied().chain(process).collect();
    for (title, metrics) in grouped(all, |metric| metric.name, SECTIONS) {
        page.section(title, "");
        for metric in metrics {
            page.definition(0, metric.name, &properties(metric), &prose(metric.help));
        }
    }
    page
}

fn properties(metric: &Definition) -> Vec<String> {
    let kind = match metric.kind {
        MetricKind::Counter => "counter",
        MetricKind::Gauge | MetricKind::Value => "gauge",
        MetricKind::Histogram => "histogram",
    };
    let unit = (metric.unit != Unit::Count).then(|| format!("{:?}", metric.unit).to_lowercase());
    let labels = (!metric.labels.is_empty()).then(|| format!("by {}", code_list(metric.labels)));
    [Some(kind.to_owned()), unit, labels]
        .into_iter()
        .flatten()
        .collect()
}
