//! The connector type `redis`, which keeps a key for each row in Redis or Valkey.

mod connection;
mod probe;
mod settings;
mod target;
pub mod testing;

use async_trait::async_trait;
use millstream_connect::{
    About, Connector, Error, Finding, LocalPath, Operator, Refill, SetupContext, Sink, SinkContext,
    SinkTarget, row_writer,
};
pub use settings::Settings;
use std::sync::Arc;

/// The connector type `redis`.
pub struct RedisSink;

#[async_trait]
impl Connector for RedisSink {
    type Settings = Settings;

    fn about(&self) -> About {
        About {
            name: "redis",
            version: env!("CARGO_PKG_VERSION"),
            summary: "Writes each row to a key of Redis or Valkey, as JSON or as a hash. A compacted topic gives the latest row of each key, with deletes. Writes again what the server has lost.",
            one_topic: false,
            needs_admin: true,
            secret_fields: &["password"],
        }
    }

    fn local_paths(&self, settings: &Settings) -> Vec<LocalPath> {
        settings.tls.local_paths()
    }

    fn check(&self, settings: &Settings) -> Result<(), Error> {
        settings.check()
    }

    fn target(&self, settings: &Settings, topic: &str) -> Option<SinkTarget> {
        Some(SinkTarget {
            database: settings.address().map_or(0, |it| it.database).to_string(),
            is_prefix: true,
            ..SinkTarget::new(&settings.url, 6379, settings.prefix_of(topic))
        })
    }

    async fn empty(
        &self,
        settings: &Settings,
        context: &SetupContext,
        refill: &Refill,
    ) -> Result<(), Error> {
        let address = settings.address().map_err(|it| Error::Spec(vec![it]))?;
        let connection = connection::Connection::new(address, context.runtime.clock.clone());
        Ok(target::empty(connection, refill).await?)
    }

    async fn probe(&self, settings: &Settings, context: &SetupContext) -> Vec<Finding> {
        probe::findings(settings, context).await
    }
}

impl Sink for RedisSink {
    fn writer(
        &self,
        settings: &Arc<Settings>,
        context: SinkContext,
    ) -> Result<Box<dyn Operator>, Error> {
        Ok(row_writer(&context, target::Keys::new(settings, &context)?))
    }
}
