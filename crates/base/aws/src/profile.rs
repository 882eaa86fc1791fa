//! One profile of the files `~/.aws/credentials` and `~/.aws/config`.

use crate::{Environment, Error};
use std::collections::BTreeMap;
use std::io;

const DEFAULT: &str = "default";
/// Settings with which a profile gets its credentials from another service or program.
const UNSUPPORTED: [&str; 4] = [
    "sso_session",
    "sso_start_url",
    "role_arn",
    "credential_process",
];

type Settings = BTreeMap<String, String>;

/// The profile that `AWS_PROFILE` names, or the default one.
pub struct Profile {
    name: String,
    /// `None` if neither file has the profile.
    settings: Option<Settings>,
}

impl Profile {
    pub fn load(environment: &Environment) -> Result<Self, Error> {
        let name = environment
            .get("AWS_PROFILE")
            .or_else(|| environment.get("AWS_DEFAULT_PROFILE"))
            .unwrap_or(DEFAULT);
        let config = read(environment, "AWS_CONFIG_FILE", "config")?;
        let credentials = read(environment, "AWS_SHARED_CREDENTIALS_FILE", "credentials")?;
        let sections = [
            section(&config, &[DEFAULT]).filter(|_| name == DEFAULT),
            section(&config, &["profile", name]),
            section(&credentials, &Vec::from_iter(name.split_whitespace())),
        ];
        let settings = sections.into_iter().flatten().reduce(|mut all, later| {
            all.extend(later);
            all
        });
        Ok(Self {
            name: name.to_owned(),
            settings,
        })
    }

    pub fn get(&self, setting: &str) -> Option<&str> {
        let value = self.settings.as_ref()?.get(setting)?;
        Some(value.as_str()).filter(|value| !value.is_empty())
    }

    /// Refuses a profile whose identity the node cannot take. The node would silently act as
    /// another one.
    pub fn check_credentials(&self) -> Result<(), Error> {
        let name = self.name.clone();
        if self.settings.is_none() && name != DEFAULT {
            return Err(Error::UnknownProfile { name });
        }
        match UNSUPPORTED.into_iter().find(|one| self.get(one).is_some()) {
            Some(setting) => Err(Error::UnsupportedProfile { name, setting }),
            None => Ok(()),
        }
    }
}

/// Reads the file that `variable` names, or `~/.aws/NAME`. A missing file is empty, and so is one in
/// a home folder that the node may not enter.
fn read(environment: &Environment, variable: &str, name: &str) -> Result<String, Error> {
    let named = environment.get(variable);
    let in_home = || Some(format!("{}/.aws/{name}", environment.get("HOME")?));
    let Some(path) = named.map(str::to_owned).or_else(in_home) else {
        return Ok(String::new());
    };
    match std::fs::read_to_string(&path) {
        Ok(text) => Ok(text),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        Err(_) if named.is_none() && std::fs::metadata(&path).is_err() => Ok(String::new()),
        Err(source) => Err(Error::File { path, source }),
    }
}

/// Returns the settings of the section whose title has these words.
fn section(text: &str, title: &[&str]) -> Option<Settings> {
    let mut settings: Option<Settings> = None;
    let mut is_inside = false;
    let mut is_nested = false;
    for line in text.lines() {
        let content = line.trim();
        if content.starts_with(['#', ';']) {
            continue;
        }
        if let Some((words, _)) = content
            .strip_prefix('[')
            .and_then(|rest| rest.split_once(']'))
        {
            is_inside = words.split_whitespace().eq(title.iter().copied());
            is_nested = false;
            if is_inside {
                settings.get_or_insert_default();
            }
        } else if let Some((name, value)) = content.split_once('=').filter(|_| is_inside) {
            // The indented lines after `s3 =` are settings of one service.
            if is_nested && line.starts_with(char::is_whitespace) {
                continue;
            }
            let value = value.split_whitespace().next().unwrap_or_default();
            is_nested = value.is_empty();
            settings
                .get_or_insert_default()
                .insert(name.trim().to_ascii_lowercase(), value.to_owned());
        }
    }
    settings
}
