//! Signatures (SigV4) for AWS services other than S3, with the credentials of an S3 client.

use object_store::aws::{
    AmazonS3Builder, AmazonS3ConfigKey, AwsAuthorizer, AwsCredential, AwsCredentialProvider,
};
use object_store::client::HttpRequestBody;
use std::sync::Arc;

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
            region: region.unwrap_or_else(|| "us-east-1".to_owned()),
        })
    }

    #[must_use]
    pub fn region(&self) -> &str {
        &self.region
    }

    /// Returns the current credential, for a signature of another form.
    ///
    /// # Errors
    /// There are no credentials.
    pub async fn credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        self.credentials.get_credential().await
    }

    /// Returns the headers of a request, together with those of its signature.
    ///
    /// # Errors
    /// There are no credentials, or HTTP does not allow a part of the request.
    pub async fn sign(&self, request: Unsigned<'_>) -> object_store::Result<Vec<(String, String)>> {
        let credential = self.credentials.get_credential().await?;
        // The authorizer panics on texts that no header can have.
        let mut builder = http::Request::builder()
            .header(
                "authorization",
                format!("{}{}", credential.key_id, self.region),
            )
            .header("authorization", &self.service)
            .header(
                "authorization",
                credential.token.as_deref().unwrap_or_default(),
            )
            .method(request.method)
            .uri(request.url);
        for (name, value) in request.headers {
            builder = builder.header(*name, *value);
        }
        let built = builder.body(HttpRequestBody::from(request.body.to_vec()));
        let mut signed = built.map_err(|error| object_store::Error::Generic {
            store: "SigV4",
            source: error.into(),
        })?;
        signed.headers_mut().remove("authorization");
        AwsAuthorizer::new(&credential, &self.service, &self.region).authorize(&mut signed, None);
        let headers = signed.headers().iter().map(|(name, value)| {
            let value = String::from_utf8_lossy(value.as_bytes());
            (name.to_string(), value.into_owned())
        });
        Ok(headers.collect())
    }
}
