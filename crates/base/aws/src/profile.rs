//! One profile of the files `~/.aws/config` and `~/.aws/credentials`. `aws-config` parses them and
//! gets the credentials: fixed keys, SSO, an assumed role, or the output of a program.

use crate::files::Files;
use crate::{Environment, Error, REGION_DEFAULT, transport};
use async_trait::async_trait;
use aws_config::Region;
use aws_config::profile::{ProfileFileCredentialsProvider, ProfileSet};
use aws_config::provider_config::ProviderConfig;
use aws_credential_types::Credentials;
use aws_credential_types::provider::ProvideCredentials;
use futures::FutureExt;
use millstream_types::with_causes;
use object_store::CredentialProvider;
use object_store::aws::{AwsCredential, AwsCredentialProvider};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

const DEFAULT: &str = "default";
/// A profile with one of these settings names an identity. Others only have settings such as a region.
const IDENTITY_SETTINGS: [&str; 7] = [
    "aws_access_key_id",
    "aws_secret_access_key",
    "credential_process",
    "login_session",
    "role_arn",
    "sso_session",
    "sso_start_url",
];
/// Credentials are renewed this long before they expire, so that they outlast a request.
const RENEWAL_MARGIN: Duration = Duration::from_secs(120);
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(60);

/// The profile that `AWS_PROFILE` names, or the default one.
pub struct Profile {
    files: Files,
    parsed: ProfileSet,
}

impl Profile {
    pub fn load(environment: &Environment) -> Result<Self, Error> {
        let name = environment
            .get("AWS_PROFILE")
            .or_else(|| environment.get("AWS_DEFAULT_PROFILE"))
            .unwrap_or(DEFAULT);
        let files = Files::find(environment);
        let texts = files.read()?;
        let name = Some(name.to_owned().into());
        let parsed =
            aws_config::profile::load(&Default::default(), &Default::default(), &texts, name)
                .now_or_never()
                .expect("aws-config reads files with blocking calls");
        let parsed = parsed.map_err(|error| Error::Files {
            reason: with_causes(&error),
        })?;
        Ok(Self { files, parsed })
    }

    pub fn get(&self, setting: &str) -> Option<&str> {
        self.parsed.get(setting).filter(|value| !value.is_empty())
    }

    /// Returns the source of the profile's credentials, or `None` if it names no identity. A role is
    /// assumed in `region`.
    ///
    /// # Errors
    /// The profile does not exist. Without this error, the node would act as another identity.
    pub fn credentials(self, region: Option<&str>) -> Result<Option<AwsCredentialProvider>, Error> {
        let name = self.parsed.selected_profile().to_owned();
        if self.parsed.get_profile(&name).is_none() && name != DEFAULT {
            return Err(Error::UnknownProfile { name });
        }
        if IDENTITY_SETTINGS.iter().all(|one| self.get(one).is_none()) {
            return Ok(None);
        }
        Ok(Some(Arc::new(ProfileCredentials {
            name,
            files: self.files,
            region: Region::new(region.unwrap_or(REGION_DEFAULT).to_owned()),
            current: Mutex::default(),
        })))
    }
}

/// Gets the credentials of a profile at their first use, and again before they expire.
#[derive(Debug)]
struct ProfileCredentials {
    name: String,
    files: Files,
    region: Region,
    /// Locked during a renewal, so that concurrent requests share it.
    current: Mutex<Option<Credentials>>,
}

#[async_trait]
impl CredentialProvider for ProfileCredentials {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let deadline = Instant::now() + RENEWAL_TIMEOUT;
        let mut current = self.current.lock().await;
        let lasts = |known: &Credentials, duration| {
            known
                .expiry()
                .is_none_or(|end| end > crate::now() + duration)
        };
        let credentials = match current.clone() {
            Some(known) if lasts(&known, RENEWAL_MARGIN) => known,
            known => match (self.renew(deadline).await, known) {
                (Err(_), Some(known)) if lasts(&known, Duration::ZERO) => known,
                (renewed, _) => renewed.map_err(|error| object_store::Error::Generic {
                    store: "AWS",
                    source: error.into(),
                })?,
            },
        };
        let credentials = current.insert(credentials);
        Ok(Arc::new(AwsCredential {
            key_id: credentials.access_key_id().to_owned(),
            secret_key: credentials.secret_access_key().to_owned(),
            token: credentials.session_token().map(str::to_owned),
        }))
    }
}

impl ProfileCredentials {
    /// Uses a new provider each time, so that a new login or a corrected file needs no restart.
    async fn renew(&self, deadline: Instant) -> Result<Credentials, Error> {
        let config = ProviderConfig::without_region()
            .with_region(Some(self.region.clone()))
            .with_http_client(transport::client());
        let provider = ProfileFileCredentialsProvider::builder()
            .configure(&config)
            .profile_files(self.files.read()?)
            .profile_name(&self.name)
            .build();
        let renewal = tokio::time::timeout_at(deadline, provider.provide_credentials());
        let reason = match renewal.await {
            Ok(Ok(credentials)) => return Ok(credentials),
            Ok(Err(error)) => with_causes(&error),
            Err(_) => format!("no answer within {} s", RENEWAL_TIMEOUT.as_secs()),
        };
        // Later lines can quote the request with its session token, and a program can print secrets.
        let line = reason.lines().next().unwrap_or_default();
        Err(Error::NoCredentials {
            name: self.name.clone(),
            reason: line.split(". Stderr:").next().unwrap_or(line).to_owned(),
        })
    }
}
