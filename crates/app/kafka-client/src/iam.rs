//! The login of Amazon MSK with IAM. Its OAUTHBEARER token is a presigned URL (SigV4).

use crate::Error;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use chrono::{DateTime, Utc};
use millstream_aws::{Environment, Signer, without_credentials};
use millstream_types::ErrorKind;

const SERVICE: &str = "kafka-cluster";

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
        let url = self.presigned_url(address, Utc::now()).await?;
        Ok(URL_SAFE_NO_PAD.encode(format!("{url}&User-Agent=millstream")))
    }

    async fn presigned_url(&self, address: &str, now: DateTime<Utc>) -> Result<String, Error> {
        let region = self.region(address);
        let url = format!("https://kafka.{region}.amazonaws.com/?Action=kafka-cluster%3AConnect");
        let signer = self.signer.in_region(region);
        let signed = signer.presign(&url, now.into()).await;
        signed.map_err(|error| no_credentials(ErrorKind::Unauthorized, &error))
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    /// The URL is from a token of `aws-msk-iam-auth` 2.4.0, without its `User-Agent`, and with the
    /// path `/` that its signature covers.
    #[tokio::test]
    async fn the_url_is_that_of_amazons_library() {
        let expected = "https://kafka.eu-west-1.amazonaws.com/?Action=kafka-cluster%3AConnect&X-Amz-Security-Token=a%2Fb%2Bc%3D&X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Date=20261229T143758Z&X-Amz-SignedHeaders=host&X-Amz-Expires=900&X-Amz-Credential=AKIDEXAMPLE%2F20261229%2Feu-west-1%2Fkafka-cluster%2Faws4_request&X-Amz-Signature=c0286927b356c5b01a31993c2f19c94c61d2df3ba91b32abe1b2c2885c6adfa8";
        let keys = [
            ("access_key_id", "AKIDEXAMPLE"),
            ("secret_access_key", "wJalr/example+key"),
            ("session_token", "a/b+c="),
        ];
        let iam = Iam::new(Some("eu-west-1".into()), &keys).unwrap();
        let now = "2026-12-29T14:37:58Z".parse().unwrap();
        let url = iam.presigned_url("broker", now).await.unwrap();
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
