//! Merges options, variables and the profile into the settings of one S3 client.

use crate::Error;
use crate::profile::Profile;
use object_store::ClientConfigKey;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredentialProvider};
use std::collections::{BTreeMap, HashMap};

/// The parts of a credential.
const CREDENTIAL: [Key; 3] = [Key::AccessKeyId, Key::SecretAccessKey, Key::Token];
/// Timeouts unless something else sets them.
const TIMEOUTS: [(ClientConfigKey, &str); 2] = [
    (ClientConfigKey::ConnectTimeout, "5 seconds"),
    (ClientConfigKey::Timeout, "60 seconds"),
];

type Settings = HashMap<Key, String>;

/// Environment variables. They can contain secrets.
pub struct Environment(BTreeMap<String, String>);

impl Environment {
    /// Returns the variables of this process.
    #[must_use]
    pub fn of_process() -> Self {
        let text = |(name, value): (std::ffi::OsString, std::ffi::OsString)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        };
        Self(std::env::vars_os().filter_map(text).collect())
    }

    /// Returns the builder of a client for `bucket`. `options` have the names that `object_store`
    /// knows, such as `region`. An empty value counts as unset.
    ///
    /// # Errors
    /// An option is unknown, or the profile is needed and cannot be used.
    pub fn s3<'a>(
        &self,
        bucket: &str,
        options: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<AmazonS3Builder, Error> {
        let mut given = Settings::new();
        for (name, value) in options.into_iter().filter(|(_, value)| !value.is_empty()) {
            let unknown = |_| Error::UnknownOption {
                name: name.to_owned(),
            };
            given.insert(name.parse().map_err(unknown)?, value.to_owned());
        }
        let mut settings: Settings = TIMEOUTS
            .map(|(key, value)| (Key::Client(key), value.to_owned()))
            .into();
        replace(&mut settings, self.settings());
        replace(&mut settings, given);
        let mut builder = AmazonS3Builder::new();
        if let Some(credentials) = self.complete_from_profile(&mut settings)? {
            builder = builder.with_credentials(credentials);
        }
        for (key, value) in settings {
            builder = builder.with_config(key, value);
        }
        Ok(builder.with_bucket_name(bucket))
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        let value = self.0.get(name)?;
        Some(value.as_str()).filter(|value| !value.is_empty())
    }

    /// Returns the variables that `AmazonS3Builder::from_env` would read.
    fn settings(&self) -> Settings {
        let variables = self.0.iter();
        variables
            .filter(|(name, value)| name.starts_with("AWS_") && !value.is_empty())
            .filter_map(|(name, value)| {
                Some((name.to_ascii_lowercase().parse().ok()?, value.clone()))
            })
            .collect()
    }

    /// Adds the profile's region if `settings` have none, and returns its credentials if they have none.
    fn complete_from_profile(
        &self,
        settings: &mut Settings,
    ) -> Result<Option<AwsCredentialProvider>, Error> {
        let has = |key: Key| settings.contains_key(&key);
        let has_region = has(Key::Region) || has(Key::DefaultRegion);
        let has_identity =
            has_keys(settings) || (has(Key::WebIdentityTokenFile) && has(Key::RoleArn));
        if has_region && has_identity {
            return Ok(None);
        }
        let profile = Profile::load(self)?;
        if let Some(region) = profile.get("region").filter(|_| !has_region) {
            settings.insert(Key::Region, region.to_owned());
        }
        if has_identity {
            return Ok(None);
        }
        let region = settings
            .get(&Key::Region)
            .or(settings.get(&Key::DefaultRegion));
        profile.credentials(region.map(String::as_str))
    }
}

/// Adds settings of a higher rank, and removes those that would mix with them or win over them.
fn replace(settings: &mut Settings, higher: Settings) {
    if has_keys(&higher) {
        settings.retain(|key, _| !CREDENTIAL.contains(key));
    }
    if higher.contains_key(&Key::Endpoint) {
        settings.remove(&Key::S3Endpoint);
    }
    settings.extend(higher);
}

fn has_keys(settings: &Settings) -> bool {
    settings.contains_key(&Key::AccessKeyId) || settings.contains_key(&Key::SecretAccessKey)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CREDENTIALS: &str = "\
[default]
aws_access_key_id = default-id
aws_secret_access_key = default/secret=
# aws_session_token = old
[work]
  aws_access_key_id=work-id
  aws_secret_access_key=work-secret
aws_session_token=work-token
";
    const CONFIG: &str = "\
[default]
region = eu-west-1
[profile work]
region = eu-north-1
s3 =
  region = nested
[profile sso]
sso_session = company
";

    type Pairs<'a> = &'a [(&'a str, &'a str)];

    /// Returns key id, secret, token, region and S3 endpoint, with `-` for those that are not set.
    async fn resolve(
        variables: Pairs<'_>,
        options: Pairs<'_>,
    ) -> Result<String, Box<dyn std::error::Error>> {
        let home = tempfile::tempdir().unwrap();
        let folder = home.path().join(".aws");
        std::fs::create_dir(&folder).unwrap();
        std::fs::write(folder.join("credentials"), CREDENTIALS).unwrap();
        std::fs::write(folder.join("config"), CONFIG).unwrap();
        let all = [&[("HOME", home.path().to_str().unwrap())], variables].concat();
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        let environment = Environment(all.into_iter().map(owned).collect());
        let builder = environment.s3("bucket", options.iter().copied())?;
        let keys = [
            Key::AccessKeyId,
            Key::SecretAccessKey,
            Key::Token,
            Key::Region,
            Key::S3Endpoint,
        ];
        let mut values = keys.map(|key| builder.get_config_value(&key));
        let client = builder.build()?;
        // The other sources of credentials would ask AWS.
        if format!("{:?}", client.credentials()).starts_with("ProfileCredentials") {
            let credential = client.credentials().get_credential().await?;
            values[0] = Some(credential.key_id.clone());
            values[1] = Some(credential.secret_key.clone());
            values[2] = credential.token.clone();
        }
        Ok(values
            .map(|value| value.unwrap_or("-".to_owned()))
            .join(" "))
    }

    #[tokio::test]
    async fn options_win_over_variables_and_variables_over_the_profile() {
        let variables = [
            ("AWS_PROFILE", "work"),
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
            ("AWS_SESSION_TOKEN", "token"),
            ("AWS_DEFAULT_REGION", "us-west-2"),
            ("AWS_ENDPOINT_URL_S3", "https://s3"),
        ];
        let options = [
            ("access_key_id", "own-id"),
            ("secret_access_key", "own-secret"),
            ("region", "own"),
            ("endpoint", "https://own"),
        ];
        let identity = [("AWS_WEB_IDENTITY_TOKEN_FILE", "/t"), ("AWS_ROLE_ARN", "r")];
        let table: [(Pairs<'_>, Pairs<'_>, &str); 7] = [
            (&[], &[], "default-id default/secret= - eu-west-1 -"),
            (&[("HOME", "/nowhere")], &[], "- - - - -"),
            (
                &variables[..1],
                &[],
                "work-id work-secret work-token eu-north-1 -",
            ),
            (&variables[..3], &[], "id secret - eu-north-1 -"),
            (
                &variables,
                &[("region", "")],
                "id secret token us-west-2 https://s3",
            ),
            (&variables, &options, "own-id own-secret - own -"),
            (&identity, &[], "- - - eu-west-1 -"),
        ];
        for (variables, options, expected) in table {
            assert_eq!(resolve(variables, options).await.unwrap(), expected);
        }
    }

    #[tokio::test]
    async fn an_unusable_profile_is_not_replaced_by_the_role_of_the_instance() {
        for (variable, expected) in [
            (("AWS_PROFILE", "typo"), "\"typo\" is in neither"),
            (("AWS_PROFILE", "sso"), "\"sso\" gave no credentials"),
            (("AWS_CONFIG_FILE", "/"), "can't be read"),
        ] {
            let error = resolve(&[variable], &[]).await.unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[tokio::test]
    async fn credentials_are_renewed_only_when_they_expire() {
        let folder = tempfile::tempdir().unwrap();
        let keys = folder.path().join("keys");
        let config = folder.path().join("config");
        let profile = format!("[default]\ncredential_process = cat {}", keys.display());
        std::fs::write(&config, profile).unwrap();
        let variable = ("AWS_CONFIG_FILE".to_owned(), config.display().to_string());
        let builder = Environment([variable].into()).s3("bucket", []).unwrap();
        let client = builder.build().unwrap();
        for (id, year, expected) in [("a", 2001, "a"), ("b", 2999, "b"), ("c", 2999, "b")] {
            let printed = format!(
                r#"{{"Version": 1, "AccessKeyId": "{id}", "SecretAccessKey": "s", "Expiration": "{year}-01-01T00:00:00Z"}}"#
            );
            std::fs::write(&keys, printed).unwrap();
            let credential = client.credentials().get_credential().await.unwrap();
            assert_eq!(credential.key_id, expected);
        }
    }
}
