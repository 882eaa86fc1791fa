//! A real S3 server (moto) in its own process.

use crate::client::clients_folder;
use crate::wait::eventually;
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// An S3 server with a single bucket, `cold`.
pub struct Moto {
    process: Child,
    /// `HOST:PORT`.
    pub address: String,
}

impl Moto {
    /// Starts the server and creates the bucket.
    #[must_use]
    pub fn start() -> Self {
        let free = TcpListener::bind("127.0.0.1:0").expect("there is a free port");
        let port = free.local_addr().expect("it is bound").port();
        drop(free);
        let process = Command::new(clients_folder().join("python/bin/moto_server"))
            .args(["-H", "127.0.0.1", "-p", &port.to_string()])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("moto can be started");
        let address = format!("127.0.0.1:{port}");
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime can be made");
        eventually("moto makes a bucket", Duration::from_secs(60), || {
            let bucket = format!("http://{address}/cold");
            let made = runtime.block_on(async { reqwest::Client::new().put(bucket).send().await });
            made.ok().filter(|answer| answer.status().is_success())
        });
        Self { process, address }
    }

    /// Returns the settings of a node that uses the bucket for cold storage. `address` is that of
    /// the server or of a relay.
    #[must_use]
    pub fn settings(address: &str) -> Vec<String> {
        vec![
            "tier.url=s3://cold/millstream".to_owned(),
            format!("tier.store.endpoint=http://{address}"),
            "tier.store.allow.http=true".to_owned(),
            "tier.store.access.key.id=test".to_owned(),
            "tier.store.secret.access.key=not-to-be-logged".to_owned(),
        ]
    }
}

impl Drop for Moto {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
