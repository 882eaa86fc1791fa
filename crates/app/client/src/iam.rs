//! The login of Amazon MSK with IAM. Its OAUTHBEARER token is a presigned URL (SigV4).

use crate::Error;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use chrono::{DateTime, Utc};
use millstream_aws::{AwsCredential, Environment, Signer, without_credentials};
use millstream_types::ErrorKind;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::{digest, hmac};

const SERVICE: &str = "kafka-cluster";
const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// Signs tokens with the AWS credentials of this process.
pub struct Iam {
    signer: Signer,
    region: Option<String>,
}

impl Iam {
    /// `options` replace the AWS settings of the process.
    pub fn new(region: Option<String>, options: &[(&str, &str)]) -> Result<Self, Error> {
        let client = Environment::of_process().s3("unused", options.iter().copied());
        let client = client.map_err(|error| no_credentials(ErrorKind::Invalid, &error))?;
        let signer = Signer::new(client, SERVICE);
        let signer = signer.map_err(|error| no_credentials(ErrorKind::Invalid, &error))?;
        Ok(Self { signer, region })
    }

    /// Returns the region for the broker at `address`.
    pub fn region<'a>(&'a self, address: &'a str) -> &'a str {
        let named = self.region.as_deref().or_else(|| region_of(address));
        named.unwrap_or_else(|| self.signer.region())
    }

    /// Returns a new token, because one is valid for only 15 minutes.
    pub async fn token(&self, address: &str) -> Result<String, Error> {
        let credential = self.signer.credential().await;
        let credential =
            credential.map_err(|error| no_credentials(ErrorKind::Unauthorized, &error))?;
        let url = presigned_url(&credential, self.region(address), Utc::now());
        Ok(URL_SAFE_NO_PAD.encode(format!("{url}&User-Agent=millstream")))
    }
}

fn no_credentials(kind: ErrorKind, error: &impl ToString) -> Error {
    let reason = without_credentials(&error.to_string());
    let message = format!(
        "the login with IAM has no AWS credentials: {reason}; give the node a role, AWS_PROFILE, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
    );
    Error::new(kind, message)
}

/// Returns the region in a host name of MSK.
fn region_of(address: &str) -> Option<&str> {
    address.rsplit_once(".amazonaws.com")?.0.rsplit('.').next()
}

fn presigned_url(credential: &AwsCredential, region: &str, now: DateTime<Utc>) -> String {
    let time = now.format("%Y%m%dT%H%M%SZ").to_string();
    let scope = format!("{}/{region}/{SERVICE}/aws4_request", now.format("%Y%m%d"));
    let host = format!("kafka.{region}.amazonaws.com");
    let key_id = format!("{}/{scope}", credential.key_id);
    // The signature needs this order.
    let parameters = [
        ("Action", Some("kafka-cluster:Connect")),
        ("X-Amz-Algorithm", Some(ALGORITHM)),
        ("X-Amz-Credential", Some(key_id.as_str())),
        ("X-Amz-Date", Some(time.as_str())),
        ("X-Amz-Expires", Some("900")),
        ("X-Amz-Security-Token", credential.token.as_deref()),
        ("X-Amz-SignedHeaders", Some("host")),
    ];
    let pairs = parameters.into_iter().filter_map(|(name, value)| {
        Some(format!("{name}={}", utf8_percent_encode(value?, ESCAPED)))
    });
    let query = pairs.collect::<Vec<_>>().join("&");
    let request = format!("GET\n/\n{query}\nhost:{host}\n\nhost\n{}", sha256(""));
    let signed = format!("{ALGORITHM}\n{time}\n{scope}\n{}", sha256(&request));
    let secret = format!("AWS4{}", credential.secret_key).into_bytes();
    let key = scope.split('/').fold(secret, |key, part| sign(&key, part));
    let signature = hex::encode(sign(&key, &signed));
    format!("https://{host}?{query}&X-Amz-Signature={signature}")
}

fn sha256(text: &str) -> String {
    hex::encode(digest::digest(&digest::SHA256, text.as_bytes()))
}

fn sign(key: &[u8], text: &str) -> Vec<u8> {
    let key = hmac::Key::new(hmac::HMAC_SHA256, key);
    hmac::sign(&key, text.as_bytes()).as_ref().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    /// The URL is from a token of `aws-msk-iam-auth` 2.4.0, without its `User-Agent`.
    #[test]
    fn the_url_is_that_of_amazons_library() {
        let expected = "https://kafka.eu-west-1.amazonaws.com?Action=kafka-cluster%3AConnect&X-Amz-Security-Token=a%2Fb%2Bc%3D&X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Date=20261229T143758Z&X-Amz-SignedHeaders=host&X-Amz-Expires=900&X-Amz-Credential=AKIDEXAMPLE%2F20261229%2Feu-west-1%2Fkafka-cluster%2Faws4_request&X-Amz-Signature=c0286927b356c5b01a31993c2f19c94c61d2df3ba91b32abe1b2c2885c6adfa8";
        let credential = AwsCredential {
            key_id: "AKIDEXAMPLE".into(),
            secret_key: "wJalr/example+key".into(),
            token: Some("a/b+c=".into()),
        };
        let now = "2026-12-29T14:37:58Z".parse().unwrap();
        let url = presigned_url(&credential, "eu-west-1", now);
        assert_eq!(
            BTreeSet::from_iter(url.split('&')),
            BTreeSet::from_iter(expected.split('&'))
        );
    }

    #[test]
    fn host_names_of_msk_have_the_region() {
        for (address, region) in [
            (
                "b-1.a.b.c2.kafka.eu-west-1.amazonaws.com:9098",
                Some("eu-west-1"),
            ),
            (
                "boot-a.c1.kafka-serverless.us-east-2.amazonaws.com:9098",
                Some("us-east-2"),
            ),
            ("kafka.example.com:9098", None),
        ] {
            assert_eq!(region_of(address), region);
        }
    }
}
