//! Initial users who can log in from the first start. Their passwords come from a file or a
//! variable and are never shown.

use super::{SettingsError, Values};
use millstream_sasl::read_users;
use std::path::PathBuf;
use std::{fmt, io};

/// Names and passwords.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secrets {
    /// The users of `sasl.users`.
    pub given: Vec<(String, String)>,
    /// `sasl.users.file`.
    pub file: Option<PathBuf>,
    /// The users of the file when it was last read.
    pub from_file: Vec<(String, String)>,
}

impl Secrets {
    #[must_use]
    pub fn all(&self) -> Vec<(String, String)> {
        [self.given.as_slice(), self.from_file.as_slice()].concat()
    }
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} users", self.given.len() + self.from_file.len())
    }
}

/// Reads the users of `sasl.users` and `sasl.users.file`.
pub(super) fn read(values: &Values<'_>) -> Result<Secrets, SettingsError> {
    let given = values.text("sasl.users").replace(',', "\n");
    let given = read_users(&given).map_err(|number| SettingsError::Value {
        name: "sasl.users",
        value: "(not shown)".to_owned(),
        expected: format!(
            "NAME:PASSWORD entries, separated by commas; entry {number} is malformed"
        ),
    })?;
    let mut users = Secrets {
        given,
        ..Secrets::default()
    };
    let path = values.text("sasl.users.file");
    if !path.is_empty() {
        let parsed = parse_users_file(std::fs::read(path));
        users.from_file = parsed.map_err(|expected| SettingsError::Value {
            name: "sasl.users.file",
            value: path.to_owned(),
            expected,
        })?;
        users.file = Some(path.into());
    }
    Ok(users)
}

/// Returns the users of a file, or a description of what was expected.
pub(crate) fn parse_users_file(
    content: io::Result<Vec<u8>>,
) -> Result<Vec<(String, String)>, String> {
    let text = content
        .and_then(|bytes| io::read_to_string(bytes.as_slice()))
        .map_err(|error| format!("a readable file with one NAME:PASSWORD per line ({error})"))?;
    read_users(&text)
        .map_err(|number| format!("one NAME:PASSWORD per line; line {number} is malformed"))
}
