//! Validation of signed JSON Web Tokens (RFC 7519) with the public keys of an identity provider
//! (RFC 7517).

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::{Map, Value};
use std::fmt;

const TOKEN_BYTES_MAX: usize = 65_536;
const KEYS_MAX: usize = 100;

/// Reason for refusing a token or a key set. It never contains the token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("expected a JSON Web Key Set with at least one RSA, EC or Ed25519 key for signatures")]
    NoKeys,
    #[error("the token is not a JWT with a signature of a supported algorithm")]
    Malformed,
    /// The provider may have rotated its keys.
    #[error("none of the identity provider's keys has the token's key id and algorithm")]
    UnknownKey,
    #[error("the token's signature is wrong")]
    Signature,
    #[error("the token has expired")]
    Expired,
    #[error("the token's claim {name:?} is {found}; expected {expected}")]
    Claim {
        name: String,
        found: String,
        expected: String,
    },
}

/// Port that validates tokens with the current keys and time.
pub trait Verifier: Send + Sync {
    /// # Errors
    /// The token is not valid.
    fn verify(&self, token: &str) -> Result<Claims, Error>;
}

/// Content of a valid token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claims {
    pub user: String,
    pub expires_ms: i64,
    pub all: Map<String, Value>,
}

/// Public keys of an identity provider.
#[derive(Clone, Default)]
pub struct KeySet(Vec<Key>);

#[derive(Clone)]
struct Key {
    id: Option<String>,
    /// The key decides the algorithms, never the token (RFC 8725, 3.1).
    algorithms: Vec<&'static str>,
    public: Public,
}

#[derive(Clone)]
enum Public {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    Curve(UnparsedPublicKey<Vec<u8>>),
}

const RSA: [(&str, &RsaParameters); 6] = [
    ("RS256", &signature::RSA_PKCS1_2048_8192_SHA256),
    ("RS384", &signature::RSA_PKCS1_2048_8192_SHA384),
    ("RS512", &signature::RSA_PKCS1_2048_8192_SHA512),
    ("PS256", &signature::RSA_PSS_2048_8192_SHA256),
    ("PS384", &signature::RSA_PSS_2048_8192_SHA384),
    ("PS512", &signature::RSA_PSS_2048_8192_SHA512),
];

impl KeySet {
    /// Parses a JWKS. Symmetric keys, keys for encryption and unknown kinds are skipped.
    ///
    /// # Errors
    /// [`Error::NoKeys`] if no key remains.
    pub fn parse(json: &[u8]) -> Result<Self, Error> {
        let set: Value = serde_json::from_slice(json).map_err(|_| Error::NoKeys)?;
        let keys: Vec<Key> = set["keys"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Key::parse)
            .take(KEYS_MAX)
            .collect();
        if keys.is_empty() {
            Err(Error::NoKeys)
        } else {
            Ok(Self(keys))
        }
    }

    /// Returns the claims of a token that one of the keys has signed.
    fn verified(&self, token: &str) -> Result<Map<String, Value>, Error> {
        let parts = token
            .rsplit_once('.')
            .filter(|_| token.len() <= TOKEN_BYTES_MAX);
        let (message, signature) = parts.ok_or(Error::Malformed)?;
        let (header, claims) = message.split_once('.').ok_or(Error::Malformed)?;
        let header = object(header)?;
        let text = |name: &str| header.get(name).and_then(Value::as_str);
        // No extension is supported, so none can be critical (RFC 7515, 4.1.11).
        let algorithm = text("alg").filter(|name| *name != "none" && !header.contains_key("crit"));
        let algorithm = algorithm.ok_or(Error::Malformed)?;
        let has_id = |key: &Key| text("kid").is_none_or(|id| key.id.as_deref() == Some(id));
        let mut keys = self
            .0
            .iter()
            .filter(|key| has_id(key) && key.algorithms.contains(&algorithm))
            .peekable();
        keys.peek().ok_or(Error::UnknownKey)?;
        let signature = URL_SAFE_NO_PAD.decode(signature);
        let signature = signature.map_err(|_| Error::Signature)?;
        if keys.any(|key| key.has_signed(algorithm, message.as_bytes(), &signature)) {
            object(claims)
        } else {
            Err(Error::Signature)
        }
    }
}

impl fmt::Debug for KeySet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list()
            .entries(self.0.iter().map(|key| &key.id))
            .finish()
    }
}

impl Key {
    fn parse(key: &Value) -> Option<Self> {
        let text = |name: &str| key[name].as_str();
        let bytes = |name: &str| URL_SAFE_NO_PAD.decode(text(name)?).ok();
        // The uncompressed form of SEC 1.
        let point = || Some([vec![4], bytes("x")?, bytes("y")?].concat());
        let curve = |name, algorithm: &'static dyn signature::VerificationAlgorithm, public| {
            let public = UnparsedPublicKey::new(algorithm, public);
            (vec![name], Public::Curve(public))
        };
        let (mut algorithms, public) = match (text("kty")?, text("crv")) {
            _ if text("use").is_some_and(|purpose| purpose != "sig") => return None,
            ("RSA", _) => {
                let (n, e) = (bytes("n")?, bytes("e")?);
                let public = Public::Rsa(RsaPublicKeyComponents { n, e });
                (RSA.map(|(name, _)| name).to_vec(), public)
            }
            ("EC", Some("P-256")) => curve("ES256", &signature::ECDSA_P256_SHA256_FIXED, point()?),
            ("EC", Some("P-384")) => curve("ES384", &signature::ECDSA_P384_SHA384_FIXED, point()?),
            ("OKP", Some("Ed25519")) => curve("EdDSA", &signature::ED25519, bytes("x")?),
            _ => return None,
        };
        algorithms.retain(|name| text("alg").is_none_or(|only| only == *name));
        (!algorithms.is_empty()).then(|| Self {
            id: text("kid").map(str::to_owned),
            algorithms,
            public,
        })
    }

    /// `algorithm` is one of the key's.
    fn has_signed(&self, algorithm: &str, message: &[u8], signature: &[u8]) -> bool {
        match &self.public {
            Public::Curve(key) => key.verify(message, signature).is_ok(),
            Public::Rsa(key) => RSA.iter().any(|(name, parameters)| {
                *name == algorithm && key.verify(parameters, message, signature).is_ok()
            }),
        }
    }
}

/// Requirements for the claims of a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Validator {
    /// Required value of `iss`.
    pub issuer: Option<String>,
    /// `aud` must contain one of these. If there are none, the token must have no audience (RFC
    /// 7519, 4.1.3).
    pub audiences: Vec<String>,
    /// Claim with the user name.
    pub user_claim: String,
    /// Tolerated difference between the provider's clock and the node's.
    pub clock_skew_ms: i64,
}

impl Validator {
    /// Validates a token at the Unix time `now_ms`.
    ///
    /// # Errors
    /// The first requirement that the token does not meet.
    pub fn validate(&self, token: &str, keys: &KeySet, now_ms: i64) -> Result<Claims, Error> {
        let all = keys.verified(token)?;
        let wrong = |name: &str, expected: &str| Error::Claim {
            name: name.to_owned(),
            found: all
                .get(name)
                .map_or_else(|| "missing".to_owned(), Value::to_string),
            expected: expected.to_owned(),
        };
        let expires_ms = all
            .get("exp")
            .and_then(time_ms)
            .ok_or_else(|| wrong("exp", "a time"))?;
        if expires_ms.saturating_add(self.clock_skew_ms) <= now_ms {
            return Err(Error::Expired);
        }
        let latest_ms = now_ms.saturating_add(self.clock_skew_ms);
        if all
            .get("nbf")
            .is_some_and(|start| time_ms(start).is_none_or(|start_ms| start_ms > latest_ms))
        {
            return Err(wrong("nbf", "a time in the past"));
        }
        if let Some(issuer) = &self.issuer
            && all.get("iss").and_then(Value::as_str) != Some(issuer)
        {
            return Err(wrong("iss", issuer));
        }
        if !self.is_audience(all.get("aud")) {
            return Err(wrong(
                "aud",
                &format!("one of the configured audiences {:?}", self.audiences),
            ));
        }
        let user = all
            .get(&self.user_claim)
            .and_then(Value::as_str)
            .filter(|user| !user.trim().is_empty());
        let user = user
            .ok_or_else(|| wrong(&self.user_claim, "a user name"))?
            .to_owned();
        Ok(Claims {
            user,
            expires_ms,
            all,
        })
    }

    fn is_audience(&self, claim: Option<&Value>) -> bool {
        let is_expected = |one: &Value| self.audiences.iter().any(|audience| one == audience);
        match claim {
            None => self.audiences.is_empty(),
            Some(Value::Array(several)) => several.iter().any(is_expected),
            Some(one) => is_expected(one),
        }
    }
}

fn object(part: &str) -> Result<Map<String, Value>, Error> {
    let json = URL_SAFE_NO_PAD.decode(part).map_err(|_| Error::Malformed)?;
    serde_json::from_slice(&json).map_err(|_| Error::Malformed)
}

/// Converts seconds, which may have a fraction.
fn time_ms(seconds: &Value) -> Option<i64> {
    std::time::Duration::try_from_secs_f64(seconds.as_f64()?)
        .ok()?
        .as_millis()
        .try_into()
        .ok()
}
