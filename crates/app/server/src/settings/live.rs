//! Options of the listener for web pages.

use super::access::{invalid, keys_url};
use super::{ProviderSettings, SettingsError, Values, listeners};
use millstream_net::{ClientAuth, TlsFiles};
use millstream_sasl::jwt::Validator;
use millstream_types::ConfigDef;
use millstream_types::ConfigType::{Int, List, String as Text};
use reqwest::Url;
use std::net::SocketAddr;
use std::time::Duration;

const AUDIENCE: &str = "live.audience";
const ISSUER: &str = "live.issuer";
const KEYS_URL: &str = "live.jwks.url";
const LISTENER: &str = "live.listener";
const CONNECTIONS: &str = "live.max.connections";
const ORIGINS: &str = "live.origins";

const KEYS_REFRESH: Duration = Duration::from_secs(3600);
/// Tolerance for a token whose start is ahead of the node's clock.
const CLOCK_SKEW_MS: i64 = 30_000;

pub(super) const CONFIGS: &[ConfigDef] = &[
    ConfigDef::new(AUDIENCE, Text, "", "Audience that the tokens of web pages must have. It must differ from that of the cluster's logins."),
    ConfigDef::new(ISSUER, Text, "", "Issuer that the tokens of web pages must have."),
    ConfigDef::new(KEYS_URL, Text, "", "Public keys for the tokens of web pages: an https: or file: URL, or http: on localhost. Without it, pages get only public views."),
    ConfigDef::new(LISTENER, Text, "", "HOST:PORT at which web pages read the views that have the option live. Beyond localhost it uses TLS if ssl.keystore.location is set. Options with the prefix `listener.name.live.ssl.` apply to it alone, also on localhost."),
    ConfigDef::new(CONNECTIONS, Int, "10000", "Maximum number of connections of web pages, of which 75 % can wait for changes. The node allows at most an eighth of its limit of open files, and 2,048 for each GiB of node.memory.bytes. Each address except localhost may use half.").min(4),
    ConfigDef::new(ORIGINS, List, "", "Origins of the web pages that may read from live.listener, such as https://shop.example, separated by commas. * allows all."),
];

#[derive(Debug, Clone)]
pub struct LiveSettings {
    pub listener: SocketAddr,
    pub tls: Option<TlsFiles>,
    pub origins: Vec<String>,
    /// Issuer of the tokens of pages.
    pub provider: Option<ProviderSettings>,
    pub connections_max: usize,
}

/// `logins` is the provider whose tokens are logins of the cluster.
pub(super) fn read(
    values: &Values<'_>,
    logins: Option<&ProviderSettings>,
) -> Result<Option<LiveSettings>, SettingsError> {
    // This also applies to a node without the listener, which would accept the same logins.
    if logins.is_some_and(|logins| accepts_pages(&logins.validator, values)) {
        let expected = "an audience that is not in sasl.oauthbearer.expected.audience; otherwise the token of each page would be a login of the cluster";
        return Err(invalid(values, AUDIENCE, expected));
    }
    if values.text(LISTENER).is_empty() {
        return Ok(None);
    }
    let listener = listeners::address(LISTENER, values.text(LISTENER))?;
    let mut tls = listeners::optional_tls(values, "live", listener)?;
    if let Some(tls) = &mut tls {
        tls.client_auth = ClientAuth::None;
    }
    let origins = values.list(ORIGINS);
    if !origins.iter().all(|origin| is_origin(origin)) {
        let expected = "* or origins as browsers send them, such as https://shop.example: in lower case, and without a path or a default port";
        return Err(invalid(values, ORIGINS, expected));
    }
    let has_provider = [KEYS_URL, ISSUER, AUDIENCE]
        .iter()
        .any(|name| !values.text(name).is_empty());
    Ok(Some(LiveSettings {
        listener,
        tls,
        origins,
        provider: has_provider.then(|| provider(values)).transpose()?,
        connections_max: values.number(CONNECTIONS)?,
    }))
}

fn provider(values: &Values<'_>) -> Result<ProviderSettings, SettingsError> {
    let required = |name: &'static str| match values.text(name) {
        "" => Err(invalid(
            values,
            name,
            "the value that the tokens of web pages have, because live.jwks.url is set",
        )),
        text => Ok(text.to_owned()),
    };
    Ok(ProviderSettings {
        keys: keys_url(values, KEYS_URL)?,
        keys_option: KEYS_URL,
        refresh: KEYS_REFRESH,
        validator: Validator {
            issuer: Some(required(ISSUER)?),
            audiences: vec![required(AUDIENCE)?],
            user_claim: "sub".to_owned(),
            clock_skew_ms: CLOCK_SKEW_MS,
        },
    })
}

fn accepts_pages(logins: &Validator, values: &Values<'_>) -> bool {
    let issuer = logins.issuer.as_deref();
    issuer.is_none_or(|issuer| issuer == values.text(ISSUER))
        && logins
            .audiences
            .iter()
            .any(|one| one == values.text(AUDIENCE))
}

/// Apps such as those of Capacitor have origins with schemes of their own.
fn is_origin(text: &str) -> bool {
    let is_exact = |url: Url| match url.scheme() {
        "http" | "https" => url.origin().ascii_serialization() == text,
        _ => url.has_host() && url.path().is_empty(),
    };
    text == "*" || Url::parse(text).is_ok_and(is_exact)
}

#[cfg(test)]
mod tests {
    use crate::settings::{Settings, Sources};

    #[test]
    fn options_that_would_fail_or_admit_pages_as_users_are_refused() {
        let pages = "live.jwks.url=file:///k live.issuer=i live.audience=a";
        let logins = format!(
            "{pages} sasl.oauthbearer.jwks.endpoint.url=file:///k sasl.oauthbearer.expected.audience=b"
        );
        for (set, refused) in [
            ("live.origins=*,http://a:81,capacitor://localhost", None),
            ("live.origins=https://a.example/", Some("live.origins")),
            ("live.origins=a.example:81", Some("live.origins")),
            ("live.issuer=i", Some("live.jwks.url")),
            (
                "live.jwks.url=file:///k live.issuer=i",
                Some("live.audience"),
            ),
            (&logins, None),
            (&format!("{logins},a"), Some("login of the cluster")),
            (
                &format!("{logins},a sasl.oauthbearer.expected.issuer=i"),
                Some("login of the cluster"),
            ),
            (
                &format!("{logins},a sasl.oauthbearer.expected.issuer=j"),
                None,
            ),
        ] {
            let options = set.split(' ').chain(["live.listener=0.0.0.0:1"]);
            let sources = Sources {
                set: options.map(str::to_owned).collect(),
                ..Sources::default()
            };
            match (Settings::load(&sources), refused) {
                (Ok(_), None) => {}
                (Err(error), Some(expected)) if error.to_string().contains(expected) => {}
                (outcome, _) => panic!("{set}: {:?}", outcome.err()),
            }
        }
    }
}
