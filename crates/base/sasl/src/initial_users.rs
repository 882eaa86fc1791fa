//! Users from a node's options, as opposed to those in the metadata.

use crate::{Credential, Scram};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};
use subtle::ConstantTimeEq;

/// Names with password verifiers. The passwords themselves are not stored. Clones share the users,
/// so a replacement applies to all listeners at once.
#[derive(Clone, Default)]
pub struct InitialUsers {
    /// Random key of this process, so that the verifiers are useless elsewhere.
    secret: [u8; 32],
    users: Arc<RwLock<BTreeMap<String, User>>>,
}

#[derive(Clone)]
struct User {
    tag: Vec<u8>,
    credentials: BTreeMap<Scram, Credential>,
    /// Key of [`InitialUsers::stamp`].
    stamp_key: Vec<u8>,
}

impl InitialUsers {
    /// Creates an empty set. `secret` must be random.
    #[must_use]
    pub fn new(secret: [u8; 32]) -> Self {
        Self {
            secret,
            users: Arc::default(),
        }
    }

    /// Replaces all users by these names and passwords. Each new password takes milliseconds.
    pub fn replace(&self, users: &[(String, String)]) {
        let mut next = BTreeMap::new();
        for (name, password) in users {
            let tag = self.tag(name, password);
            let unchanged = self.read().get(name).filter(|old| old.tag == tag).cloned();
            let derive = |scram| {
                // With the salt of an unknown name, no client can see that a user was added.
                let Credential {
                    salt, iterations, ..
                } = self.decoy_credential(scram, name);
                let credential = Credential::from_password(scram, password, salt, iterations);
                (scram, credential)
            };
            let user = unchanged.unwrap_or_else(|| User {
                tag,
                credentials: Scram::ALL.into_iter().map(derive).collect(),
                stamp_key: Scram::Sha256.salted_password(
                    password,
                    format!("millstream stamp/{name}").as_bytes(),
                    Credential::ITERATIONS_MIN,
                ),
            });
            next.insert(name.clone(), user);
        }
        *self.users.write().unwrap_or_else(PoisonError::into_inner) = next;
    }

    #[must_use]
    pub fn names(&self) -> BTreeSet<String> {
        self.read().keys().cloned().collect()
    }

    #[must_use]
    pub fn contains(&self, user: &str) -> bool {
        self.read().contains_key(user)
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.read().is_empty()
    }

    /// Returns the SCRAM credential of a user, or a decoy for an unknown one.
    #[must_use]
    pub fn credential(&self, scram: Scram, user: &str) -> Credential {
        let users = self.read();
        let known = users.get(user).and_then(|one| one.credentials.get(&scram));
        known.map_or_else(|| self.decoy_credential(scram, user), Clone::clone)
    }

    /// Returns a hash of `subject` and the user's password. Unlike a credential, it is the same in
    /// every process, and a guess at the password costs as much. Stored: never change its formula.
    #[must_use]
    pub fn stamp(&self, user: &str, subject: &str) -> Option<Vec<u8>> {
        let users = self.read();
        let key = &users.get(user)?.stamp_key;
        Some(Scram::Sha256.hmac(key, subject.as_bytes()))
    }

    /// Returns a credential that no password matches.
    #[must_use]
    pub fn decoy_credential(&self, scram: Scram, user: &str) -> Credential {
        Credential::for_unknown_user(scram, user, &self.secret)
    }

    /// Returns whether the user has this password. The duration reveals neither the user's
    /// existence nor the password.
    #[must_use]
    pub fn has_password(&self, user: &str, password: &str) -> bool {
        let tag = self.tag(user, password);
        let users = self.read();
        let known = users.get(user);
        let fits = known.map_or(&tag, |one| &one.tag).ct_eq(&tag);
        bool::from(fits) && known.is_some()
    }

    /// Its key differs from that of the salts, which clients can see.
    fn tag(&self, user: &str, password: &str) -> Vec<u8> {
        let key = [self.secret.as_slice(), b"/", user.as_bytes()].concat();
        Scram::Sha256.hmac(&key, password.as_bytes())
    }

    fn read(&self) -> RwLockReadGuard<'_, BTreeMap<String, User>> {
        self.users.read().unwrap_or_else(PoisonError::into_inner)
    }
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
    fn only_the_current_password_of_a_user_matches() {
        let known = InitialUsers::new([7; 32]);
        known.replace(&read_users("alice:old\nbob:two\ncarol:three").unwrap());
        let shared = known.clone();
        known.replace(&read_users("alice:one\nbob:two").unwrap());
        for (user, password, matches) in [
            ("alice", "one", true),
            ("bob", "two", true),
            ("alice", "old", false),
            ("alice", "two", false),
            ("alice", "", false),
            ("carol", "three", false),
            ("", "", false),
        ] {
            assert_eq!(shared.has_password(user, password), matches, "{user}");
            for scram in Scram::ALL {
                let credential = shared.credential(scram, user);
                assert_eq!(credential.has_password(scram, password), matches, "{user}");
            }
        }
        let salts = Scram::ALL.map(|scram| known.credential(scram, "alice").salt);
        assert_ne!(salts[0], salts[1]);
    }
}
