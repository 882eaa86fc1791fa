//! The client's messages of SCRAM (RFC 5802), without I/O.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use millstream_sasl::{Credential, Scram};
use ring::hmac;
use std::num::NonZeroU32;

/// Most iterations that a server may ask for. Each costs the client time.
const ITERATIONS_MAX: u32 = 1 << 20;

pub struct Exchange {
    scram: Scram,
    nonce: String,
    /// The first message without its header.
    first_bare: String,
}

/// The client's last message, and the server's answer that proves its knowledge of the credential.
pub struct Proof {
    pub message: String,
    pub expected: String,
}

impl Exchange {
    pub fn new(scram: Scram, user: &str, nonce: String) -> Self {
        let user = user.replace('=', "=3D").replace(',', "=2C");
        Self {
            scram,
            first_bare: format!("n={user},r={nonce}"),
            nonce,
        }
    }

    pub fn first(&self) -> String {
        format!("n,,{}", self.first_bare)
    }

    /// Answers the server's challenge. Returns `None` if the challenge is malformed or weakens the
    /// proof.
    pub fn prove(&self, password: &str, challenge: &str) -> Option<Proof> {
        let field = |name: &str| {
            challenge
                .split(',')
                .find_map(|field| field.strip_prefix(name))
        };
        let nonce = field("r=").filter(|nonce| nonce.starts_with(&self.nonce))?;
        let salt = STANDARD.decode(field("s=")?).ok()?;
        let iterations: NonZeroU32 = field("i=")?.parse().ok()?;
        if iterations < Credential::ITERATIONS_MIN || iterations.get() > ITERATIONS_MAX {
            return None;
        }
        let algorithm = match self.scram {
            Scram::Sha256 => hmac::HMAC_SHA256,
            Scram::Sha512 => hmac::HMAC_SHA512,
        };
        let sign =
            |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(algorithm, key), text.as_bytes());
        let salted = self.scram.salted_password(password, &salt, iterations);
        let last_bare = format!("c=biws,r={nonce}");
        let auth_message = format!("{},{challenge},{last_bare}", self.first_bare);
        let client_key = sign(&salted, "Client Key");
        let stored_key = ring::digest::digest(algorithm.digest_algorithm(), client_key.as_ref());
        let signature = sign(stored_key.as_ref(), &auth_message);
        let proof: Vec<u8> = client_key
            .as_ref()
            .iter()
            .zip(signature.as_ref())
            .map(|(key, mask)| key ^ mask)
            .collect();
        let server_signature = sign(sign(&salted, "Server Key").as_ref(), &auth_message);
        Some(Proof {
            message: format!("{last_bare},p={}", STANDARD.encode(proof)),
            expected: format!("v={}", STANDARD.encode(server_signature)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHALLENGE: &str =
        "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";

    fn exchange() -> Exchange {
        Exchange::new(Scram::Sha256, "user", "rOprNGfwEbeRWgbNEkqO".to_owned())
    }

    #[test]
    fn the_example_of_rfc_7677_is_reproduced() {
        assert_eq!(exchange().first(), "n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
        let proof = exchange().prove("pencil", CHALLENGE).unwrap();
        assert!(
            proof
                .message
                .ends_with("$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="),
            "{}",
            proof.message
        );
        assert_eq!(
            proof.expected,
            "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="
        );
    }

    #[test]
    fn a_weak_or_foreign_challenge_gets_no_proof() {
        for (from, to) in [
            ("i=4096", "i=1"),
            ("i=4096", "i=4000000000"),
            ("r=rOpr", "r=x"),
            ("s=", "x="),
        ] {
            assert!(
                exchange()
                    .prove("pencil", &CHALLENGE.replace(from, to))
                    .is_none(),
                "{to}"
            );
        }
    }
}
