//! Password credentials from the metadata and from the node's options, with a cache of verified
//! passwords.

use crate::random_bytes;
use millstream_metadata::Image;
use millstream_sasl::{Credential, InitialUsers, Scram};
use millstream_task::Error;
use parking_lot::Mutex;
use ring::hmac;
use std::collections::BTreeSet;

/// Maximum number of cached fingerprints.
const VERIFIED_MAX: usize = 4_096;

pub struct Passwords {
    /// Credentials of the users in `sasl.users` and `sasl.users.file`.
    configured: InitialUsers,
    /// Random key of this process.
    secret: [u8; 32],
    /// Fingerprints of correct passwords. HTTP Basic sends the password with every request, and
    /// PBKDF2 takes milliseconds.
    verified: Mutex<BTreeSet<Vec<u8>>>,
}

impl Passwords {
    pub fn new(configured: InitialUsers) -> Result<Self, Error> {
        Ok(Self {
            configured,
            secret: random_bytes()?,
            verified: Mutex::default(),
        })
    }

    pub fn has_user(&self, image: &Image, user: &str) -> bool {
        self.configured.contains(user) || stored_mechanism(image, user).is_some()
    }

    /// Returns the credential for one mechanism. Any stored credential replaces the password from
    /// the options.
    pub fn credential(&self, image: &Image, scram: Scram, user: &str) -> Credential {
        if stored_mechanism(image, user).is_none() {
            return self.configured.credential(scram, user);
        }
        match image.scram_credential(user, scram) {
            Some(stored) => (**stored).clone(),
            None => self.configured.decoy_credential(scram, user),
        }
    }

    /// Returns a credential that can verify the user's password.
    pub fn any_credential(&self, image: &Image, user: &str) -> (Scram, Credential) {
        let scram = stored_mechanism(image, user).unwrap_or(Scram::Sha256);
        (scram, self.credential(image, scram, user))
    }

    /// Returns a hash of `subject` and the user's password, if that password is in the options.
    pub fn stamp(&self, image: &Image, user: &str, subject: &str) -> Option<String> {
        if stored_mechanism(image, user).is_some() {
            return None;
        }
        self.configured.stamp(user, subject).map(hex::encode)
    }

    /// Returns the cache key of a password. It covers the credential, so a replaced password is not
    /// found.
    pub fn fingerprint(&self, credential: &Credential, password: &str) -> Vec<u8> {
        let pair = serde_json::json!([credential, password]).to_string();
        hmac::sign(
            &hmac::Key::new(hmac::HMAC_SHA256, &self.secret),
            pair.as_bytes(),
        )
        .as_ref()
        .to_vec()
    }

    pub fn is_verified(&self, fingerprint: &[u8]) -> bool {
        self.verified.lock().contains(fingerprint)
    }

    pub fn remember(&self, fingerprint: Vec<u8>) {
        let mut verified = self.verified.lock();
        if verified.len() >= VERIFIED_MAX {
            verified.clear();
        }
        verified.insert(fingerprint);
    }
}

/// Returns the salt of the user's credential in the metadata. Every new password gets a new salt.
pub fn stored_salt(image: &Image, user: &str) -> Option<Vec<u8>> {
    image
        .scram_credential(user, stored_mechanism(image, user)?)
        .map(|credential| credential.salt.clone())
}

fn stored_mechanism(image: &Image, user: &str) -> Option<Scram> {
    Scram::ALL
        .into_iter()
        .find(|scram| image.scram_credential(user, *scram).is_some())
}
