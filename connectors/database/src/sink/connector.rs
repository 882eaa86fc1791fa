//! The connector type of a database sink.

use super::refill::empty;
use super::writer::writer;
use super::{Session, Settings, setup, verify};
use crate::DatabaseUrl;
use async_trait::async_trait;
use millstream_connect::{
    About, Connector, Error, Finding, LocalPath, Operator, Refill, SetupContext, Sink, SinkContext,
    SinkTarget, VerifyContext,
};
use millstream_runtime::Runtime;
use std::marker::PhantomData;
use std::sync::Arc;

/// The facts that make a [`Session`] a connector type, whose name is [`Session::NAME`].
pub trait SinkType: Session {
    type Url: DatabaseUrl;

    const SUMMARY: &'static str;

    /// Creates the handle of a server, without I/O.
    fn server(url: Self::Url, runtime: &Runtime) -> Self::Server;

    /// Returns the table of a topic.
    fn target(settings: &Settings, topic: &str) -> SinkTarget;
}

/// Returns the connector type that writes topics to the tables of a database.
pub fn connector<S: SinkType>() -> impl Sink<Settings = Settings> {
    DatabaseSink::<S>(PhantomData)
}

struct DatabaseSink<S>(PhantomData<fn() -> S>);

#[async_trait]
impl<S: SinkType> Connector for DatabaseSink<S> {
    type Settings = Settings;

    fn about(&self) -> About {
        About {
            name: S::NAME,
            version: env!("CARGO_PKG_VERSION"),
            summary: S::SUMMARY,
            one_topic: false,
            needs_admin: true,
            secret_fields: &["password"],
        }
    }

    fn local_paths(&self, settings: &Settings) -> Vec<LocalPath> {
        S::Url::local_paths(&settings.url, &settings.tls)
    }

    fn check(&self, settings: &Settings) -> Result<(), Error> {
        settings.check(S::Url::parse(&settings.url, &settings.tls).err())
    }

    async fn probe(&self, settings: &Settings, context: &SetupContext) -> Vec<Finding> {
        match server::<S>(settings, &context.runtime) {
            Ok(server) => setup::probe::<S>(&server, settings, context).await,
            Err(error) => vec![Finding::error(error.to_string())],
        }
    }

    async fn cleanup(&self, settings: &Settings, context: &SetupContext) -> Result<(), Error> {
        let server = server::<S>(settings, &context.runtime)?;
        setup::cleanup::<S>(&server, settings, context).await
    }

    async fn verify(&self, settings: &Settings, context: &VerifyContext<'_>) -> Result<(), Error> {
        let server = server::<S>(settings, &context.setup.runtime)?;
        Ok(verify::verify::<S>(&server, settings, context).await?)
    }

    fn is_verified_daily(&self, settings: &Settings) -> bool {
        verify::obstacle(settings).is_none()
    }

    fn target(&self, settings: &Settings, topic: &str) -> Option<SinkTarget> {
        Some(S::target(settings, topic))
    }

    async fn empty(
        &self,
        settings: &Settings,
        context: &SetupContext,
        refill: &Refill,
    ) -> Result<(), Error> {
        let server = server::<S>(settings, &context.runtime)?;
        Ok(empty::<S>(&server, settings, context, refill).await?)
    }
}

impl<S: SinkType> Sink for DatabaseSink<S> {
    fn writer(
        &self,
        settings: &Arc<Settings>,
        context: SinkContext,
    ) -> Result<Box<dyn Operator>, Error> {
        let server = server::<S>(settings, &context.runtime)?;
        Ok(writer::<S>(server, settings, context))
    }
}

fn server<S: SinkType>(settings: &Settings, runtime: &Runtime) -> Result<S::Server, Error> {
    let address = S::Url::parse(&settings.url, &settings.tls)
        .map_err(|expected| Settings::url_error(&expected))?;
    let address = address.with_password(settings.password.as_deref());
    Ok(S::server(address, runtime))
}
