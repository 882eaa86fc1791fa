//! Limits for all clients together: connections, and memory for requests in progress.

use super::{Settings, SettingsError};
use millstream_net::{AddressRates, ConnectionLimits, address_counts};
use std::collections::HashMap;
use std::net::{IpAddr, ToSocketAddrs};

const CONNECTIONS_MAX: &str = "max.connections";
const RATE: &str = "max.connection.creation.rate";
const PER_IP: &str = "max.connections.per.ip";
const OVERRIDES: &str = "max.connections.per.ip.overrides";
const REQUEST_MEMORY: &str = "queued.max.request.bytes";
const REQUEST_BYTES_MAX: &str = "socket.request.max.bytes";

impl Settings {
    /// Returns the connection limits. `files` is the limit of open files of the process, of which
    /// they get three eighths.
    ///
    /// # Errors
    /// An override is not an address with a number.
    pub(crate) fn connection_limits(
        &self,
        files: Option<u64>,
    ) -> Result<ConnectionLimits, SettingsError> {
        let files = files
            .and_then(|files| usize::try_from(files / 8 * 3).ok())
            .unwrap_or(usize::MAX);
        let max = self.broker_number::<usize>(CONNECTIONS_MAX)?.min(files);
        let overrides = overrides(self.broker.get(OVERRIDES).map_or("", String::as_str))?;
        Ok(ConnectionLimits {
            max,
            rate: self.broker_number(RATE)?,
            per_address: self.broker_number(PER_IP)?,
            overrides,
            address_rates: AddressRates::default(),
        })
    }

    /// Returns the memory limit for the large requests of all connections.
    ///
    /// # Errors
    /// The limit is smaller than the largest allowed request.
    pub(crate) fn request_memory(&self) -> Result<usize, SettingsError> {
        let bytes: i64 = self.broker_number(REQUEST_MEMORY)?;
        let largest: i64 = self.broker_number(REQUEST_BYTES_MAX)?;
        let default = self.memory.requests_bytes();
        if usize::try_from(bytes) == Ok(default) {
            // A single request passes even if it is larger than the limit.
            if !self.broker.contains_key(REQUEST_BYTES_MAX) {
                return Ok(default);
            }
            return Ok(usize::try_from(bytes.max(largest)).unwrap_or(usize::MAX));
        }
        if bytes > 0 && bytes < largest {
            let expected = format!("-1, or at least {REQUEST_BYTES_MAX}, which is {largest}");
            return Err(SettingsError::Value {
                name: REQUEST_MEMORY,
                value: bytes.to_string(),
                expected,
            });
        }
        Ok(usize::try_from(bytes)
            .ok()
            .filter(|bytes| *bytes > 0)
            .unwrap_or(usize::MAX))
    }
}

fn overrides(text: &str) -> Result<HashMap<IpAddr, usize>, SettingsError> {
    let wrong = |expected| SettingsError::Value {
        name: OVERRIDES,
        value: text.to_owned(),
        expected,
    };
    let mut found = HashMap::new();
    for (host, count) in address_counts(text)
        .map_err(|why| wrong(format!("ADDRESS:COUNT pairs separated by commas: {why}")))?
    {
        let addresses = (host, 0).to_socket_addrs();
        let addresses = addresses.map_err(|error| {
            wrong(format!(
                "ADDRESS:COUNT with an address, or a host that can be looked up: {host}: {error}"
            ))
        })?;
        found.extend(addresses.map(|address| (address.ip().to_canonical(), count)));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Sources;

    fn load(set: &[&str]) -> Settings {
        let set = set.iter().map(|text| (*text).to_owned()).collect();
        Settings::load(&Sources {
            set,
            ..Sources::default()
        })
        .unwrap()
    }

    #[test]
    fn the_connection_limit_leaves_file_descriptors_for_logs() {
        let limits = load(&[]).connection_limits(Some(1_000)).unwrap();
        assert_eq!((limits.max, limits.per_address), (375, 2_147_483_647));
        let limits = load(&[
            "max.connections=20",
            "max.connection.creation.rate=3",
            "max.connections.per.ip=0",
        ]);
        let limits = limits.connection_limits(Some(1_000)).unwrap();
        assert_eq!((limits.max, limits.rate, limits.per_address), (20, 3, 0));
        assert_eq!(
            load(&["max.connections=20"])
                .connection_limits(None)
                .unwrap()
                .max,
            20
        );
    }

    #[test]
    fn overrides_name_addresses_and_hosts() {
        let settings =
            load(&["max.connections.per.ip.overrides=10.0.0.1:5, [2001:db8::1]:7,localhost:9"]);
        let overrides = settings.connection_limits(None).unwrap().overrides;
        assert_eq!(overrides[&IpAddr::from([10, 0, 0, 1])], 5);
        assert_eq!(overrides[&"2001:db8::1".parse::<IpAddr>().unwrap()], 7);
        assert_eq!(overrides[&IpAddr::from([127, 0, 0, 1])], 9);
        for wrong in ["10.0.0.1", "10.0.0.1:many", ":5:", "no such host:1"] {
            let settings = load(&[&format!("max.connections.per.ip.overrides={wrong}")]);
            let error = settings.connection_limits(None).unwrap_err().to_string();
            assert!(error.contains("expected ADDRESS:COUNT"), "{wrong}: {error}");
        }
    }

    #[test]
    fn memory_for_requests_has_room_for_the_largest() {
        let memory = |set: &[&str]| load(set).request_memory();
        assert_eq!(
            memory(&["node.memory.bytes=4294967296"]).unwrap(),
            256 << 20
        );
        assert_eq!(memory(&["node.memory.bytes=536870912"]).unwrap(), 64 << 20);
        assert_eq!(
            memory(&["socket.request.max.bytes=1000000000"]).unwrap(),
            1_000_000_000
        );
        assert_eq!(
            memory(&["queued.max.request.bytes=-1"]).unwrap(),
            usize::MAX
        );
        assert_eq!(
            memory(&[
                "queued.max.request.bytes=2000",
                "socket.request.max.bytes=1000"
            ])
            .unwrap(),
            2_000
        );
        let error = memory(&["queued.max.request.bytes=2000"])
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("at least socket.request.max.bytes, which is 104857600"),
            "{error}"
        );
    }
}
