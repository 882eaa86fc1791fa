//! The connector type: its description, its probe, and the writers of its tasks.

use crate::buffer::Buffer;
use crate::catalog::RestTable;
use crate::client::Client;
use crate::settings::Settings;
use crate::writer::{Writer, needs_schema};
use async_trait::async_trait;
use millstream_connect::{
    About, Connector, Error, Finding, LocalPath, Operator, SetupContext, Sink, SinkContext,
};
use millstream_lake::{Catalog, Decimals, TableId, outside_schema};
use millstream_schema::layout::{Layout, Rows, VALUE};
use millstream_types::{ErrorKind, TopicId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

/// Number of tables that a probe loads.
const PROBED_TABLES_MAX: usize = 20;

/// Sink connector that appends topics to the tables of an Iceberg REST catalog.
pub struct IcebergSink;

/// The state that the tasks of a connector share.
struct Shared {
    client: Arc<Client>,
    buffers: Mutex<BTreeMap<TopicId, Weak<tokio::sync::Mutex<Buffer>>>>,
}

impl Shared {
    fn buffer(&self, context: &SinkContext) -> Arc<tokio::sync::Mutex<Buffer>> {
        let mut buffers = self.buffers.lock();
        if let Some(buffer) = buffers.get(&context.topic_id).and_then(Weak::upgrade) {
            return buffer;
        }
        let table = TableId {
            topic: context.topic.clone(),
            topic_id: context.topic_id,
        };
        let catalog = RestTable::new(self.client.clone(), &context.topic);
        let buffer = Buffer::new(
            context.runtime.clone(),
            catalog,
            table,
            context.schemas.clone(),
        );
        let buffer = Arc::new(tokio::sync::Mutex::new(buffer));
        buffers.retain(|_, other| other.strong_count() > 0);
        buffers.insert(context.topic_id, Arc::downgrade(&buffer));
        buffer
    }
}

#[async_trait]
impl Connector for IcebergSink {
    type Settings = Settings;

    fn about(&self) -> About {
        About {
            name: "iceberg",
            version: env!("CARGO_PKG_VERSION"),
            summary: "Appends each topic to a table of an Iceberg REST catalog, with its files in S3. The table has the offsets of its rows, so each record is in it exactly once.",
            one_topic: false,
            needs_admin: true,
            secret_fields: &["bearer_token", "secret_access_key", "session_token"],
        }
    }

    fn local_paths(&self, _: &Settings) -> Vec<LocalPath> {
        Vec::new()
    }

    fn check(&self, settings: &Settings) -> Result<(), Error> {
        settings.check()
    }

    async fn probe(&self, settings: &Settings, context: &SetupContext) -> Vec<Finding> {
        let compacted = context.compacted_topics.values();
        let mut findings: Vec<Finding> = compacted
            .filter(|topic| !keeps_changes(&topic.configs))
            .map(|topic| Finding::error(refusal_of_compacted(&topic.name)))
            .collect();
        let client = Arc::new(Client::new(
            Arc::new(settings.clone()),
            context.outgoing.clone(),
        ));
        if let Err(error) = client.config().await {
            findings.push(Finding::error(error.to_string()));
            return findings;
        }
        let mut tables = BTreeMap::new();
        for topic in &context.topics {
            if topic.contains('*') {
                continue;
            }
            let table = RestTable::new(client.clone(), topic);
            let name = table.full_name();
            let other = *tables.entry(name.clone()).or_insert(topic);
            if other != topic {
                findings.push(Finding::error(format!(
                    "the topics {other:?} and {topic:?} would both go to table {name}: use {{topic}} in `table`, or one connector for each"
                )));
            } else if tables.len() <= PROBED_TABLES_MAX {
                let checked = check_table(&table, topic, context).await;
                findings.extend(checked.unwrap_or_else(|it| Some(Finding::error(it.to_string()))));
            }
        }
        findings
    }
}

impl Sink for IcebergSink {
    fn writer(
        &self,
        settings: &Arc<Settings>,
        context: SinkContext,
    ) -> Result<Box<dyn Operator>, Error> {
        let topic = context.topics.topic(&context.topic);
        if context.is_compacted && !topic.is_some_and(|it| keeps_changes(&it.configs)) {
            let message = refusal_of_compacted(&context.topic);
            return Err(Error::external(ErrorKind::Invalid, message));
        }
        let shared = context.shared.get_or_init(|| Shared {
            client: Arc::new(Client::new(settings.clone(), context.outgoing.clone())),
            buffers: Mutex::default(),
        });
        let buffer = shared.buffer(&context);
        let schemas = context.schemas.clone();
        Ok(Box::new(Writer::new(
            settings.clone(),
            context,
            schemas,
            buffer,
        )))
    }
}

/// Checks that an existing table can take the columns of its topic.
async fn check_table(
    table: &RestTable,
    topic: &str,
    context: &SetupContext,
) -> Result<Option<Finding>, millstream_lake::Error> {
    if let Some(loaded) = table.load().await?
        && let Ok(layout) = Layout::of(topic, Rows::Valid, context.schemas.as_ref())
    {
        if layout.values.is_none() {
            let waits = loaded
                .metadata
                .current_schema()
                .field_by_name(VALUE)
                .is_none();
            return Ok(waits.then(|| Finding::warning(needs_schema(topic))));
        }
        outside_schema(
            &table.full_name(),
            &loaded.metadata,
            &Decimals::schema(&layout.schema),
        )?;
    }
    Ok(None)
}

/// Returns whether a compacted topic keeps every change for as long as the default retention would,
/// as that of a source with `format=debezium` does.
fn keeps_changes(configs: &BTreeMap<String, String>) -> bool {
    const WEEK_MS: u64 = 7 * 24 * 60 * 60 * 1000;
    let lag_ms = configs.get("min.compaction.lag.ms");
    lag_ms.and_then(|it| it.parse::<u64>().ok()) >= Some(WEEK_MS)
}

fn refusal_of_compacted(topic: &str) -> String {
    format!(
        "topic {topic:?} is compacted, but this sink only appends, so its table would keep replaced and deleted rows: set the topic's option lake.enable=true for a table with the latest row of each key"
    )
}
