//! Signatures (SigV4) for AWS services other than S3, with the credentials of an S3 client.

use crate::REGION_DEFAULT;
use aws_credential_types::Credentials;
use aws_sigv4::http_request::{
    PayloadChecksumKind, SignableBody, SignableRequest, SignatureLocation, SigningInstructions,
    SigningSettings, sign,
};
use aws_sigv4::sign::v4::SigningParams;
use aws_smithy_runtime_api::box_error::BoxError;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredentialProvider};
use std::time::{Duration, SystemTime};

const PRESIGNED_LIFETIME: Duration = Duration::from_secs(900);

/// Signs the requests to one service.
pub struct Signer {
    credentials: AwsCredentialProvider,
    service: String,
    region: String,
}

/// The parts of a request that its signature covers.
pub struct Unsigned<'a> {
    pub method: &'a str,
    pub url: &'a str,
    pub headers: &'a [(&'a str, &'a str)],
    pub body: &'a [u8],
}

impl Signer {
    /// Creates a signer with the region and the credentials of `client`.
    ///
    /// # Errors
    /// The settings of the client are invalid.
    pub fn new(client: AmazonS3Builder, service: &str) -> object_store::Result<Self> {
        let region = client.get_config_value(&AmazonS3ConfigKey::Region);
        Ok(Self {
            credentials: client.build()?.credentials().clone(),
            service: service.to_owned(),
            region: region.unwrap_or_else(|| REGION_DEFAULT.to_owned()),
        })
    }

    #[must_use]
    pub fn region(&self) -> &str {
        &self.region
    }

    /// Returns a signer with the same credentials for another region.
    #[must_use]
    pub fn in_region(&self, region: &str) -> Self {
        Self {
            credentials: self.credentials.clone(),
            service: self.service.clone(),
            region: region.to_owned(),
        }
    }

    /// Returns the headers of a request, together with those of its signature.
    ///
    /// # Errors
    /// There are no credentials, or HTTP does not allow a part of the request.
    pub async fn sign(&self, request: Unsigned<'_>) -> object_store::Result<Vec<(String, String)>> {
        let mut settings = SigningSettings::default();
        settings.payload_checksum_kind = PayloadChecksumKind::XAmzSha256;
        let signature = self.signature(&request, settings, crate::now()).await?;
        let headers = request.headers.iter().copied().chain(signature.headers());
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        Ok(headers.map(owned).collect())
    }

    /// Adds a signature to the query of `url`. It allows GET requests for 15 minutes from `now`.
    ///
    /// # Errors
    /// There are no credentials, or the URL is malformed.
    pub async fn presign(&self, url: &str, now: SystemTime) -> object_store::Result<String> {
        let mut settings = SigningSettings::default();
        settings.signature_location = SignatureLocation::QueryParams;
        settings.expires_in = Some(PRESIGNED_LIFETIME);
        let request = Unsigned {
            method: "GET",
            url,
            headers: &[],
            body: &[],
        };
        let signature = self.signature(&request, settings, now).await?;
        let mut signed = http::Request::get(url).body(()).map_err(failure)?;
        signature.apply_to_request_http1x(&mut signed);
        Ok(signed.uri().to_string())
    }

    async fn signature(
        &self,
        request: &Unsigned<'_>,
        settings: SigningSettings,
        now: SystemTime,
    ) -> object_store::Result<SigningInstructions> {
        let keys = self.credentials.get_credential().await?;
        let token = keys.token.clone();
        let identity = Credentials::new(&keys.key_id, &keys.secret_key, token, None, "node").into();
        let parameters = SigningParams::builder()
            .identity(&identity)
            .region(&self.region)
            .name(&self.service)
            .time(now)
            .settings(settings)
            .build()
            .map_err(failure)?;
        let headers = request.headers.iter().copied();
        let body = SignableBody::Bytes(request.body);
        let request = SignableRequest::new(request.method, request.url, headers, body);
        let signed = sign(request.map_err(failure)?, &parameters.into()).map_err(failure)?;
        Ok(signed.into_parts().0)
    }
}

fn failure(error: impl Into<BoxError>) -> object_store::Error {
    object_store::Error::Generic {
        store: "SigV4",
        source: error.into(),
    }
}
