//! A real S3 server (moto or MinIO) in its own process.

use crate::client::{clients_folder, run_script};
use crate::wait::eventually;
use std::net::{TcpListener, TcpStream};
use std::path::Path;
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

    /// Starts MinIO from `bin` in the folder `installed`, with its objects in `data`.
    #[must_use]
    pub fn minio(installed: &Path, data: &Path) -> Self {
        let free = TcpListener::bind("127.0.0.1:0").expect("there is a free port");
        let address = free.local_addr().expect("it is bound").to_string();
        drop(free);
        let process = Command::new(installed.join("bin/minio"))
            .args(["server", "--address", &address])
            .arg(data)
            .env("MINIO_ROOT_USER", "test")
            .env("MINIO_ROOT_PASSWORD", "not-to-be-logged")
            .env("MINIO_BROWSER", "off")
            .env("MINIO_UPDATE", "off")
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("MinIO can be started");
        let server = Self { process, address };
        eventually("MinIO listens", Duration::from_secs(60), || {
            TcpStream::connect(&server.address).ok()
        });
        let _ = run_script("backup.py", &["create_bucket", &server.address], &[]);
        server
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
