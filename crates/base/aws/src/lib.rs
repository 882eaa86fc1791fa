//! S3 clients for cold storage and connectors. A setting comes from the first of these that has it:
//! the caller's options, the `AWS_*` variables, the AWS profile.
//!
//! The two keys and the session token always come from one place, because a mix of them is never
//! valid. Without keys, `object_store` asks for a web identity, or the role of the container or
//! instance.

mod environment;
mod files;
mod profile;
mod settings;
mod signer;
mod transport;

pub use environment::Environment;
pub use settings::S3Settings;
pub use signer::{Signer, Unsigned};

use std::time::SystemTime;

const REGION_DEFAULT: &str = "us-east-1";

/// A setting that cannot be used. No message contains a secret.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{name}: the object store has no such option")]
    UnknownOption { name: String },
    #[error("the AWS profiles can't be read: {reason}")]
    Files { reason: String },
    #[error(
        "the AWS profile {name:?} is in neither the credentials file nor the config file: correct AWS_PROFILE, or name the files in AWS_SHARED_CREDENTIALS_FILE and AWS_CONFIG_FILE"
    )]
    UnknownProfile { name: String },
    #[error(
        "the AWS profile {name:?} gave no credentials: {reason}; correct the profile, or if it uses SSO, run `aws sso login`"
    )]
    NoCredentials { name: String, reason: String },
}

/// Shortens the S3 error documents in a message to their code and text. The rest can quote the
/// request with its key id and session token, and users without the keys see these messages.
#[must_use]
pub fn without_credentials(message: &str) -> String {
    let mut short = String::new();
    let mut rest = message;
    while let Some((kept, details)) = rest.split_once("</Message>") {
        short += kept;
        short += "</Message></Error>";
        rest = details.split_once("</Error>").map_or("", |(_, rest)| rest);
    }
    short + rest
}

#[expect(
    clippy::disallowed_methods,
    reason = "AWS compares signatures and credentials with the real time"
)]
fn now() -> SystemTime {
    SystemTime::now()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_documents_lose_the_quoted_request() {
        let message = "403: <Error><Code>Bad</Code><Message>no</Message><AWSAccessKeyId>AKIA</AWSAccessKeyId><CanonicalRequest>x-amz-security-token:hush</CanonicalRequest></Error>; retrying";
        assert_eq!(
            without_credentials(message),
            "403: <Error><Code>Bad</Code><Message>no</Message></Error>; retrying"
        );
        assert_eq!(without_credentials("refused"), "refused");
    }
}
