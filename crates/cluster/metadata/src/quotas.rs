//! Client quotas by Kafka's rules (KIP-546): limits for users, client ids and IP addresses, and
//! their precedence.

use crate::record::ClientQuotaRecord;
use crate::{Decision, Error, Image, Record};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// Produced bytes per second.
pub const PRODUCER_BYTE_RATE: &str = "producer_byte_rate";
/// Fetched bytes per second.
pub const CONSUMER_BYTE_RATE: &str = "consumer_byte_rate";
/// Request processing time as a percentage of one thread.
pub const REQUEST_PERCENTAGE: &str = "request_percentage";
/// Created or deleted partitions per second.
pub const CONTROLLER_MUTATION_RATE: &str = "controller_mutation_rate";
/// New connections per second.
pub const CONNECTION_CREATION_RATE: &str = "connection_creation_rate";

const CLIENT_QUOTAS: [&str; 4] = [
    PRODUCER_BYTE_RATE,
    CONSUMER_BYTE_RATE,
    REQUEST_PERCENTAGE,
    CONTROLLER_MUTATION_RATE,
];
const IP_QUOTAS: [&str; 1] = [CONNECTION_CREATION_RATE];
/// Quotas that must be whole numbers.
const INTEGER_QUOTAS: [&str; 3] = [
    PRODUCER_BYTE_RATE,
    CONSUMER_BYTE_RATE,
    CONNECTION_CREATION_RATE,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum EntityKind {
    /// Client id.
    #[serde(rename = "client-id")]
    ClientId,
    /// IP address.
    #[serde(rename = "ip")]
    Ip,
    /// Name of the user principal.
    #[serde(rename = "user")]
    User,
}

impl EntityKind {
    /// Parses Kafka's name of the entity type.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        [Self::ClientId, Self::Ip, Self::User]
            .into_iter()
            .find(|kind| kind.name() == name)
    }

    /// Kafka's name of the entity type.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::ClientId => "client-id",
            Self::Ip => "ip",
            Self::User => "user",
        }
    }
}

/// Entity of a quota. A part without a name (`None`) stands for the default of its kind.
pub type Entity = BTreeMap<EntityKind, Option<String>>;

/// Request to set or remove quotas of one entity.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AlterQuotas {
    /// Entity types by name, with the name of the entity or `None` for the default.
    pub parts: BTreeMap<String, Option<String>>,
    /// Limits by quota name. `None` removes the quota.
    #[serde(with = "limits")]
    pub changes: Vec<(String, Option<f64>)>,
    /// Checks the request without changing quotas.
    pub validate_only: bool,
}

/// Stores limits as bits. JSON has no NaN and no infinity: they would become `None`, which removes
/// the quota.
mod limits {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(super) fn serialize<S: Serializer>(
        limits: &[(String, Option<f64>)],
        to: S,
    ) -> Result<S::Ok, S::Error> {
        let bits = limits
            .iter()
            .map(|(name, limit)| (name, limit.map(f64::to_bits)));
        bits.collect::<Vec<_>>().serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Vec<(String, Option<f64>)>, D::Error> {
        let bits = Vec::<(String, Option<u64>)>::deserialize(from)?;
        Ok(bits
            .into_iter()
            .map(|(name, limit)| (name, limit.map(f64::from_bits)))
            .collect())
    }
}

/// A quota limit and its scope.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Limit {
    pub value: f64,
    /// Set if each user has its own quota.
    pub per_user: bool,
    /// Set if each client id has its own quota.
    pub per_client: bool,
}

/// Sets or removes quotas of one entity. `parts` has the entity types by name, as in the request.
///
/// # Errors
/// [`Error::InvalidRequest`] with the invalid part of the request.
pub fn alter(
    image: &Image,
    parts: &BTreeMap<String, Option<String>>,
    changes: &[(String, Option<f64>)],
    validate_only: bool,
) -> Result<Decision<()>, Error> {
    let entity = entity(parts)?;
    let mut seen = BTreeSet::new();
    for (key, value) in changes {
        if !seen.insert(key) {
            return Err(refused(format!(
                "the quota {key} appears twice for one entity"
            )));
        }
        if let Some(value) = value {
            check(&entity, key, *value)?;
        }
    }
    if validate_only {
        return Ok(Decision::unchanged(()));
    }
    let before = image.client_quota(&entity);
    let changed = changes
        .iter()
        .filter(|(key, value)| before.and_then(|limits| limits.get(key)) != value.as_ref());
    let records = changed.map(|(key, value)| {
        Record::ClientQuota(ClientQuotaRecord {
            entity: entity.clone(),
            key: key.clone(),
            value: *value,
        })
    });
    Ok(Decision::new(records.collect(), ()))
}

/// Returns the most specific limit for a user and client id.
#[must_use]
pub fn limit(image: &Image, user: &str, client_id: &str, key: &str) -> Option<Limit> {
    if image.client_quotas().is_empty() {
        return None;
    }
    let user = Some(user.to_owned());
    let client = Some(client_id.to_owned());
    let any = Some(None);
    let none = None;
    let by_exactness = [
        (Some(user.clone()), Some(client.clone())),
        (Some(user.clone()), any.clone()),
        (Some(user), none.clone()),
        (any.clone(), Some(client.clone())),
        (any.clone(), any.clone()),
        (any.clone(), none.clone()),
        (none.clone(), Some(client)),
        (none, any),
    ];
    by_exactness.into_iter().find_map(|(user, client)| {
        let per_user = user.is_some();
        let per_client = client.is_some();
        let user = user.map(|user| (EntityKind::User, user));
        let entity: Entity = user
            .into_iter()
            .chain(client.map(|client| (EntityKind::ClientId, client)))
            .collect();
        let value = *image.client_quota(&entity)?.get(key)?;
        Some(Limit {
            value,
            per_user,
            per_client,
        })
    })
}

fn entity(parts: &BTreeMap<String, Option<String>>) -> Result<Entity, Error> {
    if parts.is_empty() {
        return Err(refused(
            "the entity of a quota is empty; set a user, a client-id or an ip".to_owned(),
        ));
    }
    let mut entity = Entity::new();
    for (kind, name) in parts {
        let unknown = || {
            refused(format!(
                "unhandled client quota entity type: {kind}; expected user, client-id or ip"
            ))
        };
        let kind = EntityKind::named(kind).ok_or_else(unknown)?;
        match name.as_deref() {
            Some("") => {
                return Err(refused(format!(
                    "the {} of a quota is empty; omit the name for the default",
                    kind.name()
                )));
            }
            Some(ip) if kind == EntityKind::Ip && ip.parse::<IpAddr>().is_err() => {
                return Err(refused(format!("{ip} is not a valid IP address")));
            }
            Some(_) | None => entity.insert(kind, name.clone()),
        };
    }
    if entity.contains_key(&EntityKind::Ip) && entity.len() > 1 {
        return Err(refused(
            "an ip can't be combined with a user or a client-id in one quota entity".to_owned(),
        ));
    }
    Ok(entity)
}

fn check(entity: &Entity, key: &str, value: f64) -> Result<(), Error> {
    let known: &[&str] = if entity.contains_key(&EntityKind::Ip) {
        &IP_QUOTAS
    } else {
        &CLIENT_QUOTAS
    };
    if !known.contains(&key) {
        return Err(refused(format!(
            "invalid configuration key {key}; expected one of {} for such an entity",
            known.join(", ")
        )));
    }
    if !value.is_finite() || value <= 0.0 {
        return Err(refused(format!(
            "quota {key} must be greater than 0; it is {value}"
        )));
    }
    #[expect(
        clippy::cast_precision_loss,
        reason = "the limit is compared with the nearest double"
    )]
    let largest = if key == CONNECTION_CREATION_RATE {
        f64::from(i32::MAX)
    } else {
        i64::MAX as f64
    };
    let is_whole = INTEGER_QUOTAS.contains(&key);
    if is_whole && value > largest {
        return Err(refused(format!(
            "{key} is {value}; expected at most {largest}"
        )));
    }
    if is_whole && value.fract().abs() > 1e-6 {
        return Err(refused(format!(
            "{key} cannot be a fractional value; it is {value}"
        )));
    }
    Ok(())
}

fn refused(reason: String) -> Error {
    Error::InvalidRequest { reason }
}
