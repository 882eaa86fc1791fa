//! A real S3 server (moto or MinIO) in its own process.

use crate::client::{clients_folder, run_script};
use millstream_connect::testing::Server;
use std::path::Path;
use std::process::Command;

/// An S3 server with a single bucket, `cold`.
pub struct Moto {
    server: Server,
    /// `HOST:PORT`.
    pub address: String,
}

impl Moto {
    /// Starts the server and creates the bucket.
    #[must_use]
    pub fn start() -> Self {
        let moto = Self::of(Server::start(|_, port| {
            let mut command = Command::new(clients_folder().join("python/bin/moto_server"));
            command.args(["-H", "127.0.0.1", "-p", &port.to_string()]);
            command
        }));
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime can be made");
        let bucket = format!("http://{}/cold", moto.address);
        let made = runtime.block_on(async { reqwest::Client::new().put(bucket).send().await });
        if let Err(error) = made.and_then(reqwest::Response::error_for_status) {
            panic!("moto made no bucket: {error:?}\n{}", moto.server.log());
        }
        moto
    }

    /// Starts MinIO from `bin` in the folder `installed`, with its objects in `data`.
    #[must_use]
    pub fn minio(installed: &Path, data: &Path) -> Self {
        let (program, data) = (installed.join("bin/minio"), data.to_owned());
        let minio = Self::of(Server::start(move |_, port| {
            let mut command = Command::new(&program);
            command
                .args(["server", "--address", &format!("127.0.0.1:{port}")])
                .arg(&data)
                .env("MINIO_ROOT_USER", "test")
                .env("MINIO_ROOT_PASSWORD", "not-to-be-logged")
                .env("MINIO_BROWSER", "off")
                .env("MINIO_UPDATE", "off");
            command
        }));
        let _ = run_script("backup.py", &["create_bucket", &minio.address], &[]);
        minio
    }

    fn of(server: Server) -> Self {
        let address = format!("127.0.0.1:{}", server.port());
        Self { server, address }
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
