//! Connector types of this binary.

mod folders;

pub use folders::Confined;

use millstream_connect::{Connectors, Environment};
use millstream_operations::ConnectorTypes;
use millstream_runtime::Runtime;
use millstream_schema::SchemaLookup;
use millstream_task::Topics;
use serde_json::{Value, json};
use std::sync::Arc;

/// Creates the registry of all connector types. Secrets in settings are resolved from `environment`.
pub fn registry(
    runtime: Runtime,
    topics: Arc<dyn Topics>,
    schemas: Arc<dyn SchemaLookup>,
    environment: Environment,
) -> Connectors {
    Connectors::new(runtime, topics, environment)
        .with_source(millstream_connector_file::FileSource)
        .with_source(millstream_connector_generator::GeneratorSource)
        .with_source(millstream_connector_http::HttpSource)
        .with_sink(millstream_connector_http::HttpSink)
        .with_sink(millstream_connector_object_store::ObjectStoreSink::new(schemas))
}

/// Connector types for the HTTP API.
pub struct Types(pub Arc<Connectors>);

impl ConnectorTypes for Types {
    fn list(&self) -> Value {
        let row = |kind: millstream_connect::ConnectorType| json!({"name": kind.name, "direction": kind.direction, "version": kind.version, "description": kind.summary});
        self.0.types().into_iter().map(row).collect()
    }

    fn settings_schema(&self, name: &str) -> Option<Value> {
        self.0.types().into_iter().find(|kind| kind.name == name).map(|kind| kind.settings)
    }
}
