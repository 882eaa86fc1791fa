//! The secret that the nodes of a cluster share, and the token that passes it on to a new node.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use millstream_types::ClusterId;
use ring::hmac;
use ring::rand::{SecureRandom, SystemRandom};
use std::fmt;
use std::str::FromStr;

/// Length of a secret and of a proof.
pub(crate) const SECRET_BYTES: usize = 32;

/// Secret of a cluster. Each node proves that it knows the secret, and never sends it, except to a
/// node that joins over loopback.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret([u8; SECRET_BYTES]);

impl Secret {
    /// Creates a secret from the random numbers of the operating system.
    ///
    /// # Errors
    /// Returns a message if the operating system has no random numbers.
    pub fn generate() -> Result<Self, String> {
        let mut bytes = [0; SECRET_BYTES];
        let filled = SystemRandom::new().fill(&mut bytes);
        filled
            .map(|()| Self(bytes))
            .map_err(|_| "the operating system has no random numbers".to_owned())
    }

    pub(crate) const fn new(bytes: [u8; SECRET_BYTES]) -> Self {
        Self(bytes)
    }

    pub(crate) const fn bytes(&self) -> &[u8; SECRET_BYTES] {
        &self.0
    }

    /// Returns the proof that the sender of `message` knows this secret.
    pub(crate) fn prove(&self, message: &[u8]) -> [u8; SECRET_BYTES] {
        let tag = hmac::sign(&self.key(), message);
        let mut proof = [0; SECRET_BYTES];
        proof.copy_from_slice(tag.as_ref());
        proof
    }

    /// Checks a proof in constant time.
    pub(crate) fn verify(&self, message: &[u8], proof: &[u8]) -> bool {
        hmac::verify(&self.key(), message, proof).is_ok()
    }

    fn key(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, &self.0)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(hidden)")
    }
}

/// Credentials of a cluster, in the text form of `--join-token`: the cluster id, a dot and the
/// secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    pub cluster: ClusterId,
    pub secret: Secret,
}

impl Token {
    /// Returns the text form, which must be kept secret.
    #[must_use]
    pub fn text(&self) -> String {
        format!("{}.{}", self.cluster, URL_SAFE_NO_PAD.encode(self.secret.0))
    }
}

/// The text is not a token. The error does not repeat the text, because it may contain a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("66 characters in the form CLUSTER.SECRET, as printed by `millstream cluster join-token`")]
pub struct InvalidToken;

impl FromStr for Token {
    type Err = InvalidToken;

    fn from_str(text: &str) -> Result<Self, InvalidToken> {
        let (cluster, secret) = text.trim().split_once('.').ok_or(InvalidToken)?;
        let secret = URL_SAFE_NO_PAD.decode(secret).map_err(|_| InvalidToken)?;
        let secret = <[u8; SECRET_BYTES]>::try_from(secret).map_err(|_| InvalidToken)?;
        Ok(Self {
            cluster: cluster.parse().map_err(|_| InvalidToken)?,
            secret: Secret(secret),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    #[test]
    fn a_token_round_trips_and_debug_hides_it() {
        let token = Token {
            cluster: ClusterId(Uuid::from_u128(7)),
            secret: Secret::generate().unwrap(),
        };
        let text = token.text();
        assert_eq!((text.len(), text.parse()), (66, Ok(token.clone())));
        let secret = text.split_once('.').unwrap().1;
        assert!(!format!("{token:?}").contains(secret));
        for wrong in ["", ".", "x", &text[1..], &text[..65], &format!("{text}A")] {
            assert_eq!(wrong.parse::<Token>(), Err(InvalidToken), "{wrong}");
        }
    }
}
