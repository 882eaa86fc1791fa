//! A client of the HTTP API and of SQS.

use super::cluster::Cluster;
use super::network::{self, HTTP_PORT};
use super::world::{CLIENTS, eventually};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const TIMEOUT: Duration = Duration::from_secs(6);

impl Cluster {
    /// Sends one request, such as `GET /v1/topics`. An error starts with the status, if there is one.
    pub async fn request(&self, line: &str, body: &Value) -> Result<Value, String> {
        self.exchange(line, "content-type: application/json", body)
            .await
    }

    /// Repeats a request until it succeeds.
    pub async fn post(&self, path: &str, body: Value) -> Value {
        eventually(async || self.request(&format!("POST {path}"), &body).await).await
    }

    /// Repeats a deletion until the object is gone.
    pub async fn delete(&self, path: &str) {
        let line = format!("DELETE {path}");
        eventually(async || match self.request(&line, &Value::Null).await {
            Err(error) if !error.starts_with("404") => Err(error),
            _ => Ok(()),
        })
        .await;
    }

    pub async fn create_topic(&self, name: &str, partitions: i32, configs: Value) {
        let topic = json!({"name": name, "partitions": partitions, "configs": configs});
        self.post("/v1/topics", topic).await;
    }

    pub async fn sqs(&self, operation: &str, body: &Value) -> Result<Value, String> {
        let headers = format!(
            "content-type: application/x-amz-json-1.0\r\nx-amz-target: AmazonSQS.{operation}"
        );
        self.exchange("POST /", &headers, body).await
    }

    async fn exchange(&self, line: &str, headers: &str, body: &Value) -> Result<Value, String> {
        let address = network::address(self.ready_host(), HTTP_PORT);
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        // With HTTP/1.0, the response has no chunks and ends with the connection.
        let request = format!(
            "{line} HTTP/1.0\r\nhost: {address}\r\n{headers}\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        let mut response = String::new();
        let exchange = async {
            let mut socket = network::connect(CLIENTS, address).await?;
            socket.write_all(request.as_bytes()).await?;
            socket.read_to_string(&mut response).await
        };
        let outcome = tokio::time::timeout(TIMEOUT, exchange).await;
        let (Ok(Ok(_)), Some((head, body))) = (&outcome, response.split_once("\r\n\r\n")) else {
            return Err(format!("{line} at {address}: {outcome:?}"));
        };
        let status = head.split(' ').nth(1).unwrap();
        if !status.starts_with('2') {
            return Err(format!("{status} for {line} at {address}: {body}"));
        }
        Ok(serde_json::from_str(body).unwrap_or_else(|_| body.into()))
    }
}
