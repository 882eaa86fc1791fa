//! Applies broker options and per-address connection quotas that change while the node runs.

use crate::node::core::{cleaner_config, producer_expiry};
use crate::settings::{ListenerLimits, SettingsError};
use crate::{KafkaListener, Settings};
use millstream_metadata::Image;
use millstream_metadata::quotas::{CONNECTION_CREATION_RATE, EntityKind};
use millstream_net::{
    AddressRates, ConnectionLimits, ConnectionQuota, ListenerQuota, Tls, TlsFiles,
};
use millstream_partition::Partitions;
use millstream_quorum::Handle as Quorum;
use millstream_runtime::Runtime;
use millstream_types::BrokerId;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

const MOVE_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

/// The parts of the node that use dynamic options.
pub(super) struct Reconfigurer {
    pub(super) runtime: Runtime,
    pub(super) settings: Settings,
    pub(super) quorum: Quorum,
    pub(super) partitions: Partitions,
    pub(super) quota: Arc<ConnectionQuota>,
    /// In the order of the settings' listeners.
    pub(super) dynamic_listeners: Vec<DynamicListener>,
    /// Limit of open files of the process.
    pub(super) files: Option<u64>,
}

/// The parts of a listener that can change while it serves.
pub(super) struct DynamicListener {
    pub(super) quota: ListenerQuota,
    pub(super) tls: Option<Arc<Tls>>,
}

/// Dynamic options of one listener.
#[derive(Debug, Clone, PartialEq)]
struct ListenerOptions {
    connections: ListenerLimits,
    tls: Option<TlsFiles>,
}

impl ListenerOptions {
    fn of(image: &Image, node: BrokerId, listener: &KafkaListener) -> Self {
        let set = |option| {
            image
                .broker_option(node, &listener.option(option))
                .map(str::trim)
        };
        let ListenerLimits { max, rate } = listener.connections;
        let connections = ListenerLimits {
            max: set("max.connections")
                .and_then(|text| text.parse().ok())
                .unwrap_or(max),
            rate: set("max.connection.creation.rate")
                .and_then(|text| text.parse().ok())
                .unwrap_or(rate),
        };
        let tls = listener.tls.clone().map(|files| TlsFiles {
            keystore: set("ssl.keystore.location").map_or(files.keystore, PathBuf::from),
            truststore: set("ssl.truststore.location")
                .map(PathBuf::from)
                .or(files.truststore),
            ..files
        });
        Self { connections, tls }
    }
}

/// Dynamic options as of one metadata image.
#[derive(Debug, Clone, PartialEq)]
struct DynamicOptions {
    /// Values of the dynamic broker options, in the order of the settings.
    values: Vec<Option<String>>,
    listeners: Vec<ListenerOptions>,
    address_rates: AddressRates,
    /// Bandwidth for moving replicas between data folders, in bytes per second.
    move_rate: f64,
}

impl DynamicOptions {
    fn of(image: &Image, settings: &Settings) -> Self {
        let listeners = settings
            .listeners
            .iter()
            .map(|listener| ListenerOptions::of(image, settings.node_id, listener));
        let options = Settings::dynamic_options().map(|name| {
            image
                .broker_option(settings.node_id, name)
                .map(str::to_owned)
        });
        let move_rate = image
            .broker_option(settings.node_id, MOVE_RATE)
            .and_then(|rate| rate.trim().parse().ok());
        let move_rate = move_rate.unwrap_or(f64::MAX);
        Self {
            values: options.collect(),
            listeners: listeners.collect(),
            address_rates: address_rates(image),
            move_rate,
        }
    }
}

fn address_rates(image: &Image) -> AddressRates {
    let mut rates = AddressRates::default();
    for (entity, limits) in image.client_quotas() {
        let Some(limit) = limits.get(CONNECTION_CREATION_RATE).copied() else {
            continue;
        };
        match entity.get(&EntityKind::Ip) {
            Some(None) => rates.default = Some(limit),
            // Invalid addresses were rejected when the quota was set.
            Some(Some(address)) => rates.own.extend(
                address
                    .parse()
                    .map(|address: IpAddr| (address.to_canonical(), limit)),
            ),
            None => {}
        }
    }
    rates
}

impl Reconfigurer {
    /// Applies the current options, then every change until the node stops.
    pub(super) async fn start(self) {
        let mut images = self.quorum.watch();
        let mut applied = DynamicOptions::of(&images.borrow_and_update().clone(), &self.settings);
        self.apply(&applied).await;
        let tasks = self.runtime.tasks.clone();
        tasks.spawn_until_stopped("options that are set while the node runs", async move {
            while images.changed().await.is_ok() {
                let now = DynamicOptions::of(&images.borrow_and_update().clone(), &self.settings);
                if now != applied {
                    self.apply(&now).await;
                    applied = now;
                }
            }
        });
    }

    async fn apply(&self, options: &DynamicOptions) {
        self.partitions.set_move_rate(options.move_rate);
        for (listener, ListenerOptions { connections, tls }) in
            self.dynamic_listeners.iter().zip(&options.listeners)
        {
            listener.quota.limit(connections.max, connections.rate);
            if let (Some(acceptor), Some(files)) = (&listener.tls, tls) {
                acceptor.set_files(files.clone());
            }
        }
        let settings = self.settings.with_dynamic_values(&options.values);
        let files = self.files;
        // This resolves host names, which can block.
        let read = self.runtime.compute.run(async move {
            Ok::<_, SettingsError>((
                settings.connection_limits(files)?,
                cleaner_config(&settings)?,
                producer_expiry(&settings)?,
            ))
        });
        match read.await {
            Ok(Ok((limits, cleaner, producer_expiry))) => {
                let address_rates = options.address_rates.clone();
                self.quota.limit(ConnectionLimits {
                    address_rates,
                    ..limits
                });
                self.partitions.set_cleaner(cleaner);
                self.partitions.set_producer_expiry(producer_expiry);
            }
            Ok(Err(error)) => {
                tracing::warn!(%error, "a broker option is invalid; the previous value remains in use")
            }
            Err(error) => {
                tracing::error!(%error, "could not read the broker's options; the previous values remain in use")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test")]

    use super::*;
    use millstream_metadata::quotas::alter;
    use std::collections::BTreeMap;

    #[test]
    fn address_rates_come_from_ip_quotas() {
        let mut image = Image::default();
        for (kind, name, key, value) in [
            ("ip", None, CONNECTION_CREATION_RATE, 3.0),
            ("ip", Some("10.0.0.1"), CONNECTION_CREATION_RATE, 7.0),
            ("user", None, "producer_byte_rate", 5.0),
        ] {
            let parts = BTreeMap::from([(kind.to_owned(), name.map(str::to_owned))]);
            let decision = alter(&image, &parts, &[(key.to_owned(), Some(value))], false).unwrap();
            image.replay_all(&decision.records).unwrap();
        }
        let rates = address_rates(&image);
        assert_eq!(
            (
                rates.default,
                rates.own.len(),
                rates.own[&IpAddr::from([10, 0, 0, 1])]
            ),
            (Some(3.0), 1, 7.0)
        );
    }
}
