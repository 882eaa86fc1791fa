//! Validates bearer tokens with the keys of the identity provider, and keeps those keys up to date.

use crate::Error;
use crate::settings::ProviderSettings;
use arc_swap::ArcSwap;
use millstream_runtime::Runtime;
use millstream_sasl::jwt::{self, Claims, KeySet, Verifier};
use reqwest::{Client, redirect};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

const LOAD_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after a refresh, so that made-up key ids cannot flood the provider.
const REFRESH_PAUSE: Duration = Duration::from_secs(5);
const KEYS_BYTES_MAX: usize = 1 << 20;

type LoadError = Box<dyn std::error::Error + Send + Sync>;

pub struct BearerTokens {
    runtime: Runtime,
    settings: ProviderSettings,
    keys: ArcSwap<KeySet>,
    unknown_key: Notify,
}

impl BearerTokens {
    /// Loads the keys. An unusable file stops the start. An unreachable provider does not: other
    /// logins still work.
    pub async fn start(
        runtime: &Runtime,
        settings: Option<&ProviderSettings>,
    ) -> Result<Option<Arc<dyn Verifier>>, Error> {
        let Some(settings) = settings.cloned() else {
            return Ok(None);
        };
        let this = Arc::new(Self {
            runtime: runtime.clone(),
            settings,
            keys: ArcSwap::default(),
            unknown_key: Notify::new(),
        });
        if let Err(error) = this.load().await {
            if this.settings.keys.scheme() == "file" {
                let reason = format!("{}: {error}", this.settings.keys);
                return Err(Error::Part {
                    what: this.settings.keys_option,
                    reason,
                });
            }
            this.unknown_key.notify_one();
        }
        runtime
            .tasks
            .spawn_until_stopped("keys of the identity provider", this.clone().refresh());
        Ok(Some(this))
    }

    async fn refresh(self: Arc<Self>) {
        let clock = &self.runtime.clock;
        loop {
            tokio::select! {
                () = clock.sleep(self.settings.refresh) => {}
                () = self.unknown_key.notified() => {}
            }
            while let Err(error) = self.load().await {
                tracing::warn!(
                    ?error,
                    "could not load {}; the known keys stay valid",
                    self.settings.keys_option
                );
                clock.sleep(REFRESH_PAUSE).await;
            }
            clock.sleep(REFRESH_PAUSE).await;
        }
    }

    async fn load(&self) -> Result<(), LoadError> {
        let url = &self.settings.keys;
        let json = match url.scheme() {
            "file" => self
                .runtime
                .disk
                .read(&url.to_file_path().map_err(|()| "expected file:///PATH")?)
                .await?
                .to_vec(),
            _ => self.download().await?,
        };
        self.keys.store(Arc::new(KeySet::parse(&json)?));
        Ok(())
    }

    async fn download(&self) -> Result<Vec<u8>, LoadError> {
        let url = self.settings.keys.clone();
        let client = Client::builder()
            .timeout(LOAD_TIMEOUT)
            .redirect(redirect::Policy::none());
        // Plain HTTP must not leave this machine.
        let client = if url.scheme() == "http" {
            client.no_proxy()
        } else {
            client
        };
        let mut response = client.build()?.get(url).send().await?.error_for_status()?;
        let mut json = Vec::new();
        while let Some(chunk) = response.chunk().await? {
            json.extend_from_slice(&chunk);
            if json.len() > KEYS_BYTES_MAX {
                return Err(format!("the key set has more than {KEYS_BYTES_MAX} bytes").into());
            }
        }
        Ok(json)
    }
}

impl Verifier for BearerTokens {
    fn verify(&self, token: &str) -> Result<Claims, jwt::Error> {
        let claims =
            self.settings
                .validator
                .validate(token, &self.keys.load(), self.runtime.clock.now().0);
        if claims == Err(jwt::Error::UnknownKey) {
            self.unknown_key.notify_one();
        }
        claims
    }
}
