//! Applies broker options and per-address connection quotas that change while the node runs.

use crate::node::core::{cleaner_config, producer_expiry};
use crate::settings::{ListenerLimits, SettingsError};
use crate::{KafkaListener, Settings};
use millstream_metadata::Image;
use millstream_metadata::quotas::{CONNECTION_CREATION_RATE, EntityKind};
use millstream_net::{AddressRates, ConnectionLimits, ConnectionQuota, ListenerQuota, Tls, TlsFiles};
use millstream_partition::Partitions;
use millstream_quorum::Handle as Quorum;
use millstream_runtime::Runtime;
use millstream_types::BrokerId;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

const MOVE_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

/// The parts of the node that use dynamic options.
pub(super) struct Following {
    pub(super) runtime: Runtime,
    pub(super) settings: Settings,
    pub(super) quorum: Quorum,
    pub(super) partitions: Partitions,
    pub(super) places: Arc<ConnectionQuota>,
    /// In the order of the settings' listeners.
    pub(super) doors: Vec<DynamicListener>,
    /// Limit of open files of the process.
    pub(super) files: Option<u64>,
}

/// The parts of a listener that can change while it serves.
pub(super) struct DynamicListener {
    pub(super) places: ListenerQuota,
    pub(super) tls: Option<Arc<Tls>>,
}

/// Dynamic options of one listener.
#[derive(Debug, Clone, PartialEq)]
struct OfListener {
    connections: ListenerLimits,
    tls: Option<TlsFiles>,
}

impl OfListener {
    fn of(image: &Image, node: BrokerId, listener: &KafkaListener) -> Self {
        let set = |option| image.broker_option(node, &listener.option(option)).map(str::trim);
        let ListenerLimits { max, rate } = listener.connections;
        let connections = ListenerLimits {
            max: set("max.connections").and_then(|text| text.parse().ok()).unwrap_or(max),
            rate: set("max.connection.creation.rate").and_then(|text| text.parse().ok()).unwrap_or(rate),
        };
        let tls = listener.tls.clone().map(|files| TlsFiles {
            keystore: set("ssl.keystore.location").map_or(files.keystore, PathBuf::from),
            truststore: set("ssl.truststore.location").map(PathBuf::from).or(files.truststore),
            ..files
        });
        Self { connections, tls }
    }
}

/// Dynamic options as of one metadata image.
#[derive(Debug, Clone, PartialEq)]
struct DynamicOptions {
    options: Vec<Option<String>>,
    listeners: Vec<OfListener>,
    address_rates: AddressRates,
    /// Bandwidth for moving replicas between data folders, in bytes per second.
    move_rate: f64,
}

impl DynamicOptions {
    fn of(image: &Image, settings: &Settings) -> Self {
        let listeners = settings.listeners.iter().map(|listener| OfListener::of(image, settings.node_id, listener));
        let options =
            Settings::dynamic_options().map(|name| image.broker_option(settings.node_id, name).map(str::to_owned));
        let move_rate = image.broker_option(settings.node_id, MOVE_RATE).and_then(|rate| rate.trim().parse().ok());
        let move_rate = move_rate.unwrap_or(f64::MAX);
        Self {
            options: options.collect(),
            listeners: listeners.collect(),
            address_rates: address_rates(image),
            move_rate,
        }
    }
}

fn address_rates(image: &Image) -> AddressRates {
    let mut rates = AddressRates::default();
    for (entity, limits) in image.client_quotas() {
        let Some(limit) = limits.get(CONNECTION_CREATION_RATE).copied() else { continue };
        match entity.get(&EntityKind::Ip) {
            Some(None) => rates.default = Some(limit),
            // Invalid addresses were rejected when the quota was set.
            Some(Some(address)) => {
                rates.own.extend(address.parse().map(|address: IpAddr| (address.to_canonical(), limit)))
            }
            None => {}
        }
    }
    rates
}

impl Following {
    /// Applies the current options, then every change until the node stops.
    pub(super) async fn begin(self) {
        let mut images = self.quorum.watch();
        let mut said = DynamicOptions::of(&images.borrow_and_update().clone(), &self.settings);
        self.apply(&said).await;
        let tasks = self.runtime.tasks.clone();
        tasks.spawn_until_stopped("options that are set while the node runs", async move {
            while images.changed().await.is_ok() {
                let now = DynamicOptions::of(&images.borrow_and_update().clone(), &self.settings);
                if now != said {
                    self.apply(&now).await;
                    said = now;
                }
            }
        });
    }

    async fn apply(&self, said: &DynamicOptions) {
        self.partitions.set_move_rate(said.move_rate);
        for (door, OfListener { connections, tls }) in self.doors.iter().zip(&said.listeners) {
            door.places.limit(connections.max, connections.rate);
            if let (Some(door), Some(files)) = (&door.tls, tls) {
                door.set_files(files.clone());
            }
        }
        let (settings, files) = (self.settings.with_dynamic_values(&said.options), self.files);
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
                let address_rates = said.address_rates.clone();
                self.places.limit(ConnectionLimits { address_rates, ..limits });
                self.partitions.set_cleaner(cleaner);
                self.partitions.set_producer_expiry(producer_expiry);
            }
            Ok(Err(error)) => tracing::warn!(%error, "a broker option is invalid; the previous value remains in use"),
            Err(lost) => {
                tracing::error!(%lost, "could not read the broker's options; the previous values remain in use")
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
    fn rates_of_addresses_are_those_of_the_quotas() {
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
        assert_eq!((rates.default, rates.own.len(), rates.own[&IpAddr::from([10, 0, 0, 1])]), (Some(3.0), 1, 7.0));
    }
}
