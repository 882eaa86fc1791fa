//! Users from the node's startup options, as opposed to those in the metadata.

use crate::Error;
use millstream_sasl::{Credential, Scram};
use ring::hmac;
use ring::rand::{SecureRandom, SystemRandom};
use std::collections::BTreeMap;

/// User names with password verifiers. The passwords themselves are not stored.
pub struct StaticUsers {
    /// Random key of this process, so that the verifiers are useless elsewhere.
    secret: [u8; 32],
    users: BTreeMap<String, User>,
}

struct User {
    tag: hmac::Tag,
    credentials: [(Scram, Credential); 2],
}

impl StaticUsers {
    /// Derives verifiers for these names and passwords.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn new(users: &[(String, String)]) -> Result<Self, Error> {
        let secret = random::<32>()?;
        let mut known = BTreeMap::new();
        for (name, password) in users {
            let tag = hmac::sign(&key(&secret, name), password.as_bytes());
            let mut credentials = Vec::with_capacity(2);
            for scram in Scram::ALL {
                let salt = random::<16>()?.to_vec();
                credentials.push((
                    scram,
                    Credential::from_password(scram, password, salt, Credential::ITERATIONS_MIN),
                ));
            }
            let credentials = credentials.try_into().map_err(|_| Error::Random)?;
            known.insert(name.clone(), User { tag, credentials });
        }
        Ok(Self {
            secret,
            users: known,
        })
    }

    /// Returns the SCRAM credential of a user.
    #[must_use]
    pub fn credential(&self, scram: Scram, user: &str) -> Credential {
        let known = self
            .users
            .get(user)
            .into_iter()
            .flat_map(|user| &user.credentials);
        let found = known
            .clone()
            .find(|(other, _)| *other == scram)
            .map(|(_, credential)| credential.clone());
        found.unwrap_or_else(|| self.decoy_credential(scram, user))
    }

    /// Returns a credential that no password matches.
    pub(super) fn decoy_credential(&self, scram: Scram, user: &str) -> Credential {
        Credential::for_unknown_user(scram, user, &self.secret)
    }

    /// Returns whether the user has this password. The duration reveals neither the user's
    /// existence nor the password.
    #[must_use]
    pub fn has_password(&self, user: &str, password: &str) -> bool {
        let key = key(&self.secret, user);
        // An unknown user is compared with a value that no password produces.
        let nobody = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.secret), b"nobody");
        let known = self.users.get(user);
        let fits = hmac::verify(
            &key,
            password.as_bytes(),
            known.map_or(&nobody, |user| &user.tag).as_ref(),
        )
        .is_ok();
        fits && known.is_some()
    }
}

fn key(secret: &[u8], user: &str) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, &[secret, b"/", user.as_bytes()].concat())
}

/// Returns cryptographically secure random bytes. The runtime's random numbers are not suitable for
/// secrets.
pub fn random<const LEN: usize>() -> Result<[u8; LEN], Error> {
    let mut bytes = [0; LEN];
    SystemRandom::new()
        .fill(&mut bytes)
        .map_err(|_| Error::Random)?;
    Ok(bytes)
}

/// Parses `NAME:PASSWORD` lines. Empty lines and lines that start with `#` are ignored. A password
/// may contain colons, a name may not.
///
/// # Errors
/// Returns the 1-based number of the first malformed line. The line itself may contain a secret.
pub fn read_users(text: &str) -> Result<Vec<(String, String)>, usize> {
    let lines = (1..)
        .zip(text.lines())
        .filter(|(_, line)| !line.trim().is_empty() && !line.starts_with('#'));
    lines
        .map(|(number, line)| match line.split_once(':') {
            Some((name, password)) if !name.is_empty() && !password.is_empty() => {
                Ok((name.to_owned(), password.to_owned()))
            }
            _ => Err(number),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_names_and_passwords() {
        let users = read_users("# who\nadmin:a:b\n\nalice:c d \n").unwrap();
        assert_eq!(
            users,
            [
                ("admin".into(), "a:b".into()),
                ("alice".into(), "c d ".into())
            ]
        );
        for (text, line) in [("admin", 1), ("a:b\n:c", 2), ("a:b\n\nd:", 3)] {
            assert_eq!(read_users(text), Err(line), "{text:?}");
        }
    }

    #[test]
    fn password_matches_only_its_user() {
        let known = StaticUsers::new(&read_users("alice:one\nbob:two").unwrap()).unwrap();
        assert!(known.has_password("alice", "one") && known.has_password("bob", "two"));
        for (user, password) in [
            ("alice", "two"),
            ("alice", ""),
            ("carol", "one"),
            ("", ""),
            ("carol", "nobody"),
        ] {
            assert!(!known.has_password(user, password), "{user} {password}");
        }
        let salts: Vec<_> = Scram::ALL
            .iter()
            .map(|scram| known.credential(*scram, "alice").salt)
            .collect();
        assert_ne!(salts[0], salts[1]);
    }
}
