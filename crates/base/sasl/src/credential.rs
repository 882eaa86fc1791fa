//! SCRAM credential: it can verify a client's proof of the password, but cannot be used to forge
//! such a proof.

use crate::Scram;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::num::NonZeroU32;
use subtle::ConstantTimeEq;

/// Credential of a user for one mechanism. Stored: never rename its fields.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Credential {
    /// Salt of the password hash.
    #[serde(serialize_with = "write", deserialize_with = "read")]
    pub salt: Vec<u8>,
    /// Number of hash iterations.
    pub iterations: NonZeroU32,
    /// RFC 5802's `StoredKey`, the hash of the client's key.
    #[serde(serialize_with = "write", deserialize_with = "read")]
    stored_key: Vec<u8>,
    /// RFC 5802's `ServerKey`, with which the server proves that it knows the credential.
    #[serde(serialize_with = "write", deserialize_with = "read")]
    server_key: Vec<u8>,
}

impl Credential {
    /// Minimum number of iterations that Kafka accepts, which is also the default.
    pub const ITERATIONS_MIN: NonZeroU32 = NonZeroU32::new(4_096).expect("it is not zero");
    /// Maximum number of iterations that Kafka accepts.
    pub const ITERATIONS_MAX: NonZeroU32 = NonZeroU32::new(16_384).expect("it is not zero");

    /// Derives the credential of a password.
    #[must_use]
    pub fn from_password(
        scram: Scram,
        password: &str,
        salt: Vec<u8>,
        iterations: NonZeroU32,
    ) -> Self {
        let salted = scram.salted_password(password, &salt, iterations);
        Self::from_salted_password(scram, &salted, salt, iterations)
    }

    /// Derives the credential of a salted password, as clients send it to create a user.
    #[must_use]
    pub fn from_salted_password(
        scram: Scram,
        salted: &[u8],
        salt: Vec<u8>,
        iterations: NonZeroU32,
    ) -> Self {
        let stored_key = scram.hash(&scram.hmac(salted, b"Client Key"));
        Self {
            salt,
            iterations,
            stored_key,
            server_key: scram.hmac(salted, b"Server Key"),
        }
    }

    /// Returns a credential for an unknown user. No password matches it, but it looks like any
    /// other, so that clients cannot find out which users exist. `secret` is a key of the server
    /// that keeps a user's salt constant.
    #[must_use]
    pub fn for_unknown_user(scram: Scram, user: &str, secret: &[u8]) -> Self {
        let mut salt = scram.hmac(secret, user.as_bytes());
        salt.truncate(16);
        // A hash is never empty, so no client key matches the empty `stored_key`.
        Self {
            salt,
            iterations: Self::ITERATIONS_MIN,
            stored_key: Vec::new(),
            server_key: Vec::new(),
        }
    }

    /// Returns whether the credential was derived from this password. This takes milliseconds.
    #[must_use]
    pub fn has_password(&self, scram: Scram, password: &str) -> bool {
        Self::from_password(scram, password, self.salt.clone(), self.iterations)
            .stored_key
            .ct_eq(&self.stored_key)
            .into()
    }

    /// Verifies the client's proof for the authentication messages, and returns the server's
    /// signature of them.
    pub(crate) fn verify_proof(
        &self,
        scram: Scram,
        auth_message: &[u8],
        proof: &[u8],
    ) -> Option<Vec<u8>> {
        let mut client_key = scram.hmac(&self.stored_key, auth_message);
        if proof.len() != client_key.len() {
            return None;
        }
        client_key
            .iter_mut()
            .zip(proof)
            .for_each(|(byte, proof)| *byte ^= proof);
        let is_valid = scram.hash(&client_key).ct_eq(&self.stored_key);
        bool::from(is_valid).then(|| scram.hmac(&self.server_key, auth_message))
    }
}

impl fmt::Debug for Credential {
    /// Leaves out the keys.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credential")
            .field("iterations", &self.iterations)
            .finish_non_exhaustive()
    }
}

fn write<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&STANDARD.encode(bytes))
}

fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    let text = String::deserialize(deserializer)?;
    STANDARD.decode(text).map_err(serde::de::Error::custom)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_text_is_golden_and_debugging_shows_no_key() {
        let credential = Credential::from_password(
            Scram::Sha256,
            "secret",
            b"salt".to_vec(),
            Credential::ITERATIONS_MIN,
        );
        let text = serde_json::to_string(&credential).unwrap();
        assert_eq!(
            serde_json::from_str::<Credential>(&text).unwrap(),
            credential
        );
        assert!(
            text.starts_with(r#"{"salt":"c2FsdA==","iterations":4096,"stored_key":""#),
            "{text}"
        );
        assert_eq!(
            format!("{credential:?}"),
            "Credential { iterations: 4096, .. }"
        );
    }

    #[test]
    fn an_unknown_user_has_a_stable_salt_and_no_valid_proof() {
        let nobody = |user| Credential::for_unknown_user(Scram::Sha512, user, b"the server's");
        assert_eq!(nobody("a"), nobody("a"));
        assert_ne!(nobody("a").salt, nobody("b").salt);
        for proof in [&[0; 64][..], &[], &[7; 32]] {
            assert_eq!(
                nobody("a").verify_proof(Scram::Sha512, b"words", proof),
                None
            );
        }
    }
}
