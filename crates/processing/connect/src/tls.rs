//! The setting `tls` of connectors, and the client configuration that follows from it.

use crate::{LocalPath, OperatorError, Problem};
use millstream_tls::{ClientConfig, ClientTls, Verification};
use millstream_types::ErrorKind;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// Files for TLS, in PEM form.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Tls {
    /// File with the authorities that may sign the server's certificate. The default is those of
    /// the operating system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    /// Name that the server's certificate must have in place of the host. It needs `ca_file`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server_name: Option<String>,
    /// File with the only certificates that the server may show, in place of `ca_file`. Their
    /// versions, names and dates are not checked. Not for MySQL and MariaDB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pinned_file: Option<PathBuf>,
    /// File with the certificate that the connector shows to the server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_file: Option<PathBuf>,
    /// File with the private key of `certificate_file`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
}

impl Tls {
    /// Returns whether any file is set.
    #[must_use]
    pub fn is_set(&self) -> bool {
        *self != Self::default()
    }

    /// Returns the files, for [`Connector::local_paths`](crate::Connector::local_paths).
    #[must_use]
    pub fn local_paths(&self) -> Vec<LocalPath> {
        let files = [
            ("tls.ca_file", self.ca_file.clone()),
            ("tls.pinned_file", self.pinned_file.clone()),
            ("tls.certificate_file", self.certificate_file.clone()),
            ("tls.key_file", self.key_file.clone()),
        ];
        let files = files.into_iter();
        files
            .filter_map(|(field, path)| path.map(|path| LocalPath { field, path }))
            .collect()
    }

    /// Validates the setting. `is_encrypted` says whether the connector's URL asks for TLS.
    #[must_use]
    pub fn problems(&self, is_encrypted: bool) -> Vec<Problem> {
        let expected = if self.is_set() && !is_encrypted {
            "no files, or a `url` whose scheme uses TLS"
        } else if self.certificate_file.is_some() != self.key_file.is_some() {
            "both certificate_file and key_file, or neither"
        } else if let Some(expected) = self.client().problem() {
            expected
        } else {
            return Vec::new();
        };
        vec![Problem {
            field: "settings.tls".to_owned(),
            value: None,
            expected: expected.to_owned(),
        }]
    }

    /// Reads the files, for a client that makes all checks.
    ///
    /// # Errors
    /// `Invalid` for a file that is missing or has something else.
    pub fn client_config(&self) -> Result<ClientConfig, OperatorError> {
        self.config_with(Verification::Name)
    }

    /// Like [`Self::client_config`], for a protocol whose URLs choose the checks.
    ///
    /// # Errors
    /// See [`Self::client_config`].
    pub fn config_with(&self, verification: Verification) -> Result<ClientConfig, OperatorError> {
        let config = self.client().config_with(verification);
        config.map_err(|error| OperatorError::new(ErrorKind::Invalid, error.to_string()))
    }

    /// Returns the remedy if `reason` says that the server's certificate was refused.
    #[must_use]
    pub fn remedy(reason: &str) -> Option<String> {
        millstream_tls::remedy(reason, "tls.")
    }

    fn client(&self) -> ClientTls {
        ClientTls {
            ca_file: self.ca_file.clone(),
            server_name: self.server_name.clone(),
            pinned_file: self.pinned_file.clone(),
            certificate_file: self.certificate_file.clone(),
            key_file: self.key_file.clone(),
        }
    }
}
