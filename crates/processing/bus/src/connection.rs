//! Connections and API destinations, which the HTTP targets of many rules share. The types with
//! credentials have no `Debug`, so that they cannot reach a log.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Port to the stored connections and destinations. It is called for each attempt of a delivery.
pub trait Connections: Send + Sync + 'static {
    /// Returns a connection with its secrets.
    fn connection(&self, name: &str) -> Option<Connection>;

    /// Returns an API destination.
    fn destination(&self, name: &str) -> Option<Destination>;
}

/// Credentials for an HTTP API.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Connection {
    pub authorization: Authorization,
    /// Additions to each request. They have priority over those of a target.
    #[serde(default)]
    pub parameters: Parameters,
}

/// Authorization of a request.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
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
}

/// Additions to a request.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Parameters {
    pub headers: BTreeMap<String, String>,
    pub query: BTreeMap<String, String>,
    /// Fields for the form of a token request, or for a body that is a JSON object.
    pub body: BTreeMap<String, String>,
}

/// An HTTP endpoint with a name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Destination {
    /// URL, in whose path each `*` stands for a path value of the target.
    pub url: String,
    /// HTTP method in upper case.
    pub method: String,
    /// Name of the connection.
    #[serde(default)]
    pub connection: Option<String>,
    /// Maximum number of requests per second, for all rules together.
    #[serde(default)]
    pub rate_per_second: Option<u32>,
}
