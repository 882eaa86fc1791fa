//! The S3 settings that connectors have in common.

use schemars::JsonSchema;
use serde::Deserialize;

/// Address and credentials of S3. They contain secrets.
#[derive(Clone, Default, Deserialize, JsonSchema)]
pub struct S3Settings {
    /// Endpoint of a service that is compatible with the store, such as MinIO for S3.
    #[serde(default)]
    pub endpoint: Option<String>,
    /// AWS region. The default is that of the node's AWS variables or profile, or `us-east-1`.
    #[serde(default)]
    pub region: Option<String>,
    /// AWS access key. Without keys, the connector uses the node's AWS variables, profile or role.
    #[serde(default)]
    pub access_key_id: Option<String>,
    /// AWS secret key. Refer to a secret: `${env:MILLSTREAM_SECRET_...}`.
    #[serde(default)]
    pub secret_access_key: Option<String>,
    /// Session token of temporary AWS credentials.
    #[serde(default)]
    pub session_token: Option<String>,
}

impl S3Settings {
    /// Returns the settings that are given, with their names.
    pub fn given(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let all = [
            ("endpoint", &self.endpoint),
            ("region", &self.region),
            ("access_key_id", &self.access_key_id),
            ("secret_access_key", &self.secret_access_key),
            ("session_token", &self.session_token),
        ];
        all.into_iter()
            .filter_map(|(name, value)| Some((name, value.as_deref()?)))
    }

    /// Returns the options for [`Environment::s3`](crate::Environment::s3).
    #[must_use]
    pub fn options(&self) -> Vec<(&'static str, String)> {
        let mut options = Vec::new();
        for (name, mut value) in self.given() {
            if name == "endpoint" {
                value = value.trim_end_matches('/');
                let is_plain = value.starts_with("http://");
                options.extend(is_plain.then(|| ("allow_http", "true".to_owned())));
            }
            options.push((name, value.to_owned()));
        }
        options
    }

    /// Returns the first setting that cannot be used, and its expected value.
    #[must_use]
    pub fn problem(&self) -> Option<(&'static str, &'static str)> {
        let mut given = self.given();
        // The client panics on a value that no header can have, and on a malformed address.
        if let Some((name, _)) = given.find(|(_, value)| value.contains(char::is_control)) {
            return Some((name, "a text without control characters"));
        }
        if !self.endpoint.as_deref().is_none_or(is_endpoint) {
            let expected = "a URL that begins with http:// or https://, without a query";
            return Some(("endpoint", expected));
        }
        (self.access_key_id.is_some() != self.secret_access_key.is_some())
            .then_some(("secret_access_key", "both keys or none"))
    }
}

/// Returns whether a text is an HTTP address, or a secret that is resolved later.
fn is_endpoint(text: &str) -> bool {
    let is_http = |uri: http::Uri| {
        matches!(uri.scheme_str(), Some("http" | "https"))
            && uri.query().is_none()
            && reqwest::Url::parse(text).is_ok()
    };
    text.is_empty() || text.contains("${") || text.parse().is_ok_and(is_http)
}
