//! Stored credentials of an HTTP API or a bucket. The types have no `Debug`, so that they cannot reach a log.

use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use std::collections::BTreeMap;

/// Credentials for an HTTP API or a bucket.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Connection {
    pub authorization: Authorization,
    /// Additions to each request. They have priority over those of a target.
    #[serde(default)]
    pub parameters: Parameters,
}

/// Authorization of a request.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Authorization {
    /// Basic authentication (RFC 7617).
    Basic { username: String, password: String },
    /// A header with a fixed value.
    ApiKey { header: String, value: String },
    /// A bearer token from the client credentials grant (RFC 6749, 4.4).
    Oauth {
        token_url: String,
        /// Method of the token request; POST by default.
        #[serde(default)]
        method: Option<String>,
        client_id: String,
        client_secret: String,
        /// Additions to the token request, such as `scope` in the body.
        #[serde(default)]
        parameters: Parameters,
    },
    /// Keys for the objects below a URL, which queries read.
    S3 {
        /// `s3://BUCKET` or `s3://BUCKET/FOLDER`.
        url: String,
        access_key_id: String,
        secret_access_key: String,
        #[serde(default)]
        region: Option<String>,
        /// Address of a store other than AWS.
        #[serde(default)]
        endpoint: Option<String>,
    },
}

/// Additions to a request.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Parameters {
    pub headers: BTreeMap<String, String>,
    pub query: BTreeMap<String, String>,
    /// Fields for the form of a token request, or for a body that is a JSON object.
    pub body: BTreeMap<String, String>,
}

impl Connection {
    /// Returns a body with the fields of the connection, if it has any and the body is a JSON
    /// object.
    #[must_use]
    pub fn with_fields(&self, body: &[u8]) -> Option<Bytes> {
        if self.parameters.body.is_empty() {
            return None;
        }
        let mut object: BTreeMap<String, Box<RawValue>> = serde_json::from_slice(body).ok()?;
        for (name, value) in &self.parameters.body {
            object.insert(name.clone(), to_raw_value(value).ok()?);
        }
        serde_json::to_vec(&object).ok().map(Bytes::from)
    }
}
