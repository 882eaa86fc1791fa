//! The connector type of a database source.

use super::position::{accept, snapshot, stored_progress};
use super::reader::reader;
use super::verify::verify;
use super::{Database, Settings, Status};
use crate::DatabaseUrl;
use async_trait::async_trait;
use millstream_connect::{
    About, Connector, Error, Finding, LocalPath, OperatorError, SetupContext, Source,
    SourceContext, SourceProgress, SourceReader, Table, VerifyContext,
};
use millstream_runtime::Runtime;
use serde_json::Value;
use std::marker::PhantomData;
use std::sync::Arc;

/// The calls to a [`Database`] while no reader runs. The methods without a comment have the
/// contracts of those of [`Connector`]. The defaults suit a server that keeps no log for a reader.
#[async_trait]
pub trait SourceType: Database {
    type Url: DatabaseUrl;

    const TYPE_NAME: &'static str;
    const SUMMARY: &'static str;

    /// Refuses settings that other databases support.
    fn check(settings: &Settings) -> Result<(), Error> {
        let _ = settings;
        Ok(())
    }

    async fn probe(
        settings: &Settings,
        context: &SetupContext,
    ) -> Result<Vec<Finding>, OperatorError>;

    async fn discover(settings: &Settings, runtime: &Runtime) -> Result<Vec<Table>, OperatorError>;

    /// Measures the log that the server keeps for the connector. The error is a warning.
    async fn retention(settings: &Settings, context: &SetupContext) -> Result<Status, String> {
        let _ = (settings, context);
        Ok(Status::default())
    }

    async fn cleanup(settings: &Settings, context: &SetupContext) -> Result<(), Error> {
        let _ = (settings, context);
        Ok(())
    }
}

/// Returns the connector type that captures the changes of a database.
pub fn connector<D: SourceType>() -> impl Source<Settings = Settings> {
    DatabaseSource::<D>(PhantomData)
}

struct DatabaseSource<D>(PhantomData<D>);

#[async_trait]
impl<D: SourceType> Connector for DatabaseSource<D> {
    type Settings = Settings;

    fn about(&self) -> About {
        About {
            name: D::TYPE_NAME,
            version: env!("CARGO_PKG_VERSION"),
            summary: D::SUMMARY,
            one_topic: false,
            needs_admin: true,
            secret_fields: &["password"],
        }
    }

    fn local_paths(&self, settings: &Settings) -> Vec<LocalPath> {
        D::Url::local_paths(&settings.url, &settings.tls)
    }

    fn check(&self, settings: &Settings) -> Result<(), Error> {
        settings.check(D::Url::parse(&settings.url, &settings.tls).err())?;
        D::check(settings)
    }

    fn topic_options(&self, settings: &Settings) -> &'static [(&'static str, &'static str)] {
        settings.format.topic_options()
    }

    async fn probe(&self, settings: &Settings, context: &SetupContext) -> Vec<Finding> {
        let findings = D::probe(settings, context).await;
        findings.unwrap_or_else(|error| vec![Finding::error(error.message)])
    }

    async fn discover(
        &self,
        settings: &Settings,
        context: &SetupContext,
    ) -> Result<Vec<Table>, Error> {
        Ok(D::discover(settings, &context.runtime).await?)
    }

    async fn measure(
        &self,
        settings: &Settings,
        position: Option<&Value>,
        context: &SetupContext,
    ) -> Option<SourceProgress> {
        let mut progress = stored_progress(settings, &context.connector, position);
        match D::retention(settings, context).await {
            Ok(status) => {
                progress.retained_bytes = status.retained_bytes;
                progress.retains_too_much = status.retains_too_much;
                progress.warnings.extend(status.warnings);
            }
            Err(warning) => progress.warnings.extend(position.map(|_| warning)),
        }
        Some(progress)
    }

    async fn cleanup(&self, settings: &Settings, context: &SetupContext) -> Result<(), Error> {
        D::cleanup(settings, context).await
    }

    async fn verify(&self, settings: &Settings, context: &VerifyContext<'_>) -> Result<(), Error> {
        Ok(verify(context.check, settings.format).await?)
    }
}

impl<D: SourceType> Source for DatabaseSource<D> {
    fn declares_topics(&self) -> bool {
        true
    }

    fn reader(
        &self,
        settings: &Arc<Settings>,
        context: SourceContext,
    ) -> Result<Box<dyn SourceReader>, Error> {
        reader::<D>(settings, context)
    }

    fn snapshot(
        &self,
        settings: &Settings,
        position: Value,
        tables: &[String],
    ) -> Result<Value, Error> {
        snapshot::<D>(settings, position, tables)
    }

    fn accept(
        &self,
        settings: &Settings,
        position: Value,
        tables: &[String],
    ) -> Result<Value, Error> {
        accept::<D>(settings, position, tables)
    }
}
