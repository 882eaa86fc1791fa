//! Options of permissions, the audit log and OAUTHBEARER.

use super::{KafkaListener, SettingsError, Values};
use millstream_metadata::CLUSTER_LISTENER;
use millstream_metadata::access::Policy;
use millstream_sasl::Mechanism;
use millstream_sasl::jwt::Validator;
use millstream_types::ConfigDef;
use millstream_types::ConfigType::{Boolean, Int, List, Long, String as Text};
use reqwest::Url;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const KEYS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";

pub(super) const ACCESS_CONFIGS: &[ConfigDef] = &[
    ConfigDef::new("allow.anonymous.clients", Boolean, "false", "Gives Kafka clients without a login all rights although the node has users, until the first role or ACL, as in Kafka."),
    ConfigDef::new("allow.everyone.if.no.acl.found", Boolean, "false", "Allows users without a role everything on resources that have no ACL."),
    ConfigDef::new("allow.outdated.logins", Boolean, "false", "Keeps Kafka connections open after their password was changed or their user was deleted, as in Kafka."),
    ConfigDef::new("audit.log.enable", Boolean, "true", "Writes changes and refusals to the topic __millstream_audit, if the node has users or permissions."),
    ConfigDef::new("audit.log.retention.bytes", Long, "1073741824", "Size in bytes above which the oldest audit events are deleted. -1 is unlimited.").min(-1),
    ConfigDef::new("audit.log.retention.ms", Long, "7776000000", "Audit events are deleted after this many milliseconds. -1 is unlimited.").min(-1),
    ConfigDef::new("authorizer.class.name", Text, "", "org.apache.kafka.metadata.authorizer.StandardAuthorizer enforces ACLs and roles. So does super.users."),
    ConfigDef::new("sasl.oauthbearer.clock.skew.seconds", Int, "30", "Tolerated difference in seconds between the clocks of the identity provider and the node.").min(0),
    ConfigDef::new("sasl.oauthbearer.expected.audience", List, "", "Audiences, separated by commas, of which a token must have one. If empty, tokens must have no audience.").unset_by_default(),
    ConfigDef::new("sasl.oauthbearer.expected.issuer", Text, "", "Issuer that tokens must have. Empty accepts every issuer that signs with the provider's keys.").unset_by_default(),
    ConfigDef::new("sasl.oauthbearer.jwks.endpoint.refresh.ms", Long, "3600000", "Interval in milliseconds at which the provider's keys are loaded again. A token with an unknown key also causes that.").min(1),
    ConfigDef::new(KEYS_URL, Text, "", "Public keys of the identity provider for OAUTHBEARER: an https: or file: URL, or http: on localhost.").unset_by_default(),
    ConfigDef::new("sasl.oauthbearer.sub.claim.name", Text, "sub", "Claim of a token that contains the user name."),
    ConfigDef::new("super.users", Text, "", "Users with all permissions: User:NAME, separated by semicolons. All other users then need a role or ACLs."),
];

#[derive(Debug, Clone)]
pub struct AccessSettings {
    pub policy: Policy,
    /// `None` if the audit log is disabled.
    pub audit: Option<AuditRetention>,
    pub provider: Option<ProviderSettings>,
}

#[derive(Debug, Clone, Copy)]
pub struct AuditRetention {
    pub ms: i64,
    pub bytes: i64,
}

/// Identity provider for bearer tokens.
#[derive(Debug, Clone)]
pub struct ProviderSettings {
    pub keys: Url,
    /// Name of the option that has set `keys`.
    pub keys_option: &'static str,
    pub refresh: Duration,
    pub validator: Validator,
}

pub(super) fn read(
    values: &Values<'_>,
    listeners: &[KafkaListener],
) -> Result<AccessSettings, SettingsError> {
    // Requests on the listener with this name are exempt from permissions.
    if listeners
        .iter()
        .any(|listener| listener.name == CLUSTER_LISTENER)
    {
        return Err(invalid(
            values,
            "listeners",
            "a name other than CLUSTER, which the listener between nodes has",
        ));
    }
    let mut mechanisms = listeners
        .iter()
        .flat_map(|listener| &listener.sasl)
        .flat_map(|rules| &rules.mechanisms);
    let has_provider =
        !values.text(KEYS_URL).is_empty() || mechanisms.any(|one| *one == Mechanism::OAuthBearer);
    let ms = values.number("audit.log.retention.ms")?;
    let bytes = values.number("audit.log.retention.bytes")?;
    Ok(AccessSettings {
        policy: policy(values, has_provider)?,
        audit: (values.text("audit.log.enable") == "true").then_some(AuditRetention { ms, bytes }),
        provider: has_provider.then(|| provider(values)).transpose()?,
    })
}

fn policy(values: &Values<'_>, has_provider: bool) -> Result<Policy, SettingsError> {
    let has_authorizer = match values.text("authorizer.class.name") {
        "" => false,
        STANDARD_AUTHORIZER => true,
        _ => {
            return Err(invalid(
                values,
                "authorizer.class.name",
                STANDARD_AUTHORIZER,
            ));
        }
    };
    // A comma is not a separator here, because certificate subjects contain commas.
    let principals = values
        .text("super.users")
        .split(';')
        .map(str::trim)
        .filter(|one| !one.is_empty());
    let user = |one: &str| {
        one.strip_prefix("User:")
            .filter(|user| !user.is_empty() && !user.contains("User:"))
            .map(str::to_owned)
    };
    let super_users: Option<BTreeSet<String>> = principals.map(user).collect();
    Ok(Policy {
        has_authorizer,
        super_users: super_users
            .ok_or_else(|| invalid(values, "super.users", "User:NAME, separated by semicolons"))?,
        allows_without_acl: values.text("allow.everyone.if.no.acl.found") == "true",
        has_provider,
        allows_anonymous: values.text("allow.anonymous.clients") == "true",
        allows_outdated_logins: values.text("allow.outdated.logins") == "true",
    })
}

fn provider(values: &Values<'_>) -> Result<ProviderSettings, SettingsError> {
    let issuer = values.text("sasl.oauthbearer.expected.issuer");
    Ok(ProviderSettings {
        keys: keys_url(values, KEYS_URL)?,
        keys_option: KEYS_URL,
        refresh: Duration::from_millis(values.number("sasl.oauthbearer.jwks.endpoint.refresh.ms")?),
        validator: Validator {
            issuer: (!issuer.is_empty()).then(|| issuer.to_owned()),
            audiences: values.list("sasl.oauthbearer.expected.audience"),
            user_claim: values.text("sasl.oauthbearer.sub.claim.name").to_owned(),
            clock_skew_ms: values.number::<i64>("sasl.oauthbearer.clock.skew.seconds")? * 1_000,
        },
    })
}

pub(super) fn keys_url(values: &Values<'_>, option: &'static str) -> Result<Url, SettingsError> {
    let keys = Url::parse(values.text(option)).ok().filter(is_trusted);
    let expected =
        "the identity provider's keys: https://HOST/PATH, file:///PATH, or http: on localhost";
    keys.ok_or_else(|| invalid(values, option, expected))
}

/// Returns whether the URL is safe from tampering on the network. An attacker who replaces the keys
/// could log in as any user.
fn is_trusted(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    match url.scheme() {
        "https" | "file" => true,
        "http" => {
            host == "localhost"
                || host
                    .parse()
                    .is_ok_and(|address: IpAddr| address.is_loopback())
        }
        _ => false,
    }
}

pub(super) fn invalid(values: &Values<'_>, name: &'static str, expected: &str) -> SettingsError {
    SettingsError::Value {
        name,
        value: values.text(name).to_owned(),
        expected: expected.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use crate::settings::{Settings, Sources};

    #[test]
    fn options_that_would_weaken_permissions_are_refused() {
        for (set, expected) in [
            ("super.users=ann", "User:NAME"),
            ("super.users=User:ann,User:bob", "semicolons"),
            (
                "authorizer.class.name=com.example.Own",
                "StandardAuthorizer",
            ),
            (
                "listeners=CLUSTER://127.0.0.1:1 listener.security.protocol.map=CLUSTER:PLAINTEXT",
                "other than CLUSTER",
            ),
            (
                "listeners=SASL_PLAINTEXT://127.0.0.1:1 sasl.enabled.mechanisms=OAUTHBEARER",
                "jwks.endpoint.url",
            ),
            (
                "sasl.oauthbearer.jwks.endpoint.url=http://example.com/keys",
                "https://",
            ),
        ] {
            let sources = Sources {
                set: set.split(' ').map(str::to_owned).collect(),
                ..Sources::default()
            };
            let error = Settings::load(&sources).unwrap_err().to_string();
            assert!(error.contains(expected), "{set}: {error}");
        }
    }
}
