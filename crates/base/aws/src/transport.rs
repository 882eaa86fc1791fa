//! HTTP for the requests of `aws-config` to STS and SSO. Its own client would add a second
//! cryptography library, whose build needs cmake.

use aws_smithy_runtime_api::box_error::BoxError;
use aws_smithy_runtime_api::client::http::{
    HttpConnector, HttpConnectorFuture, SharedHttpClient, SharedHttpConnector, http_client_fn,
};
use aws_smithy_runtime_api::client::orchestrator::{HttpRequest, HttpResponse};
use aws_smithy_runtime_api::client::result::ConnectorError;
use futures::TryFutureExt;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(10);

pub fn client() -> SharedHttpClient {
    http_client_fn(|_, _| SharedHttpConnector::new(Connector))
}

#[derive(Debug)]
struct Connector;

impl HttpConnector for Connector {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        HttpConnectorFuture::new(send(request).map_err(ConnectorError::io))
    }
}

/// Sends a request on a new connection, because credentials are renewed about once an hour.
async fn send(request: HttpRequest) -> Result<HttpResponse, BoxError> {
    let client = reqwest::Client::builder()
        .timeout(TIMEOUT)
        // A redirect would take the SSO token to another host.
        .redirect(reqwest::redirect::Policy::none())
        .build()?;
    let request = request.try_into_http1x()?;
    let request = request.map(|body| body.bytes().unwrap_or_default().to_vec());
    let received = client.execute(request.try_into()?).await?;
    let status = received.status();
    let headers = received.headers().clone();
    let mut response = HttpResponse::new(status.into(), received.bytes().await?.into());
    *response.headers_mut() = headers.try_into()?;
    Ok(response)
}
