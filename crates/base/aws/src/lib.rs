//! S3 clients for cold storage and connectors. A setting comes from the first of these that has it:
//! the caller's options, the `AWS_*` variables, the AWS profile.
//!
//! The two keys and the session token always come from one place, because a mix of them is never
//! valid. Without keys, `object_store` asks for a web identity, or the role of the container or
//! instance.

mod environment;
mod profile;
mod settings;
mod signer;

pub use environment::Environment;
pub use object_store::aws::AwsCredential;
pub use settings::S3Settings;
pub use signer::{Signer, Unsigned};

/// A setting that cannot be used. No message contains a secret.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{name}: the object store has no such option")]
    UnknownOption { name: String },
    #[error("the AWS file {path} can't be read: {source}")]
    File {
        path: String,
        source: std::io::Error,
    },
    #[error(
        "the AWS profile {name:?} is in neither the credentials file nor the config file: correct AWS_PROFILE, or name the files in AWS_SHARED_CREDENTIALS_FILE and AWS_CONFIG_FILE"
    )]
    UnknownProfile { name: String },
    #[error(
        "the AWS profile {name:?} gets its credentials by {setting}, which is not supported: choose a profile with aws_access_key_id and aws_secret_access_key, or set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
    )]
    UnsupportedProfile { name: String, setting: &'static str },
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
