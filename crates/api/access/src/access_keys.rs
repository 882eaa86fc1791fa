//! Access keys, with which AWS's SDKs sign requests (Signature Version 4).
//!
//! An access key is a token that is stored under its id, so it expires and ends with its user like
//! any other. A node needs the secret to verify a signature, and derives it from the id and one key
//! of the cluster.

use crate::{Access, Caller, Document, DocumentKind, NewToken, Proof, random_bytes, random_text};
use chrono::NaiveDateTime;
use millstream_metadata::access::ANONYMOUS;
use millstream_task::Error;
use ring::hmac;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::net::IpAddr;
use std::sync::Arc;

/// Prefix of the ids of access keys. No hash of a token has it.
pub const ACCESS_KEY_PREFIX: &str = "MSAK";
/// Scheme in the header `Authorization` of a signed request.
pub const SIGV4_SCHEME: &str = "AWS4-HMAC-SHA256";
const ROOT_KEY_NAME: &str = "access-keys";
const SERVICES: [&str; 2] = ["events", "sqs"];
const CLOCK_SKEW_SECONDS_MAX: u64 = 300;
/// Headers without whose signature a captured request could be used for something else.
const REQUIRED_HEADERS: [&str; 2] = ["host", "x-amz-target"];

#[derive(Serialize, Deserialize)]
struct RootKey(String);

impl DocumentKind for RootKey {
    const NOUN: &'static str = "root-key";
}

impl RootKey {
    fn secret(&self, id: &str) -> String {
        hex::encode(hmac::sign(&key(self.0.as_bytes()), id.as_bytes()))
    }
}

/// Reason for the refusal of a signed request.
#[derive(Debug, thiserror::Error)]
pub enum SignatureError {
    #[error(
        "the signature is incomplete: expected X-Amz-Date, and Authorization with a Credential for the service events or sqs, a Signature, and SignedHeaders that include host and x-amz-target"
    )]
    Incomplete,
    #[error(
        "the access key has expired, was deleted or is unknown; `millstream token create NAME --aws` creates one"
    )]
    UnknownKey,
    #[error(
        "Signature expired: {date} is more than {CLOCK_SKEW_SECONDS_MAX} s from the node's time; check the clocks"
    )]
    Expired { date: String },
    #[error(
        "the signature is wrong; check the secret access key, and that no proxy changes the request or its Host header"
    )]
    Mismatch,
}

/// A signed POST request without a query.
pub struct SignedRequest<'a> {
    /// A path without characters that need escaping.
    pub path: &'a str,
    /// Headers with lower-case names.
    pub headers: &'a [(String, String)],
    pub body: &'a [u8],
}

/// The parts of a signature, before it is verified.
struct Claim {
    id: String,
    /// `DATE/REGION/SERVICE/aws4_request`.
    scope: String,
    date: String,
    seconds: i64,
    string_to_sign: String,
    signature: Vec<u8>,
}

impl Access {
    /// Stores a new access key, and returns its id and its secret.
    ///
    /// # Errors
    /// An error of the controller.
    pub async fn issue_access_key(&self, token: NewToken<'_>) -> Result<(String, String), Error> {
        let root = match self.document::<RootKey>(ROOT_KEY_NAME) {
            Ok(root) => root,
            Err(_) => {
                let mut root = Document::new(ROOT_KEY_NAME, RootKey(random_text()?));
                self.ask(self.next_record(&mut root)?).await?;
                root
            }
        };
        let id = format!(
            "{ACCESS_KEY_PREFIX}{}",
            hex::encode_upper(random_bytes::<8>()?)
        );
        self.store_token(token, id.clone()).await?;
        let secret = root.spec.secret(&id);
        Ok((id, secret))
    }

    /// Audits a request that [`Self::check_signature`] has refused.
    pub fn refuse_signature(self: &Arc<Self>, request: &SignedRequest<'_>, from: IpAddr) {
        let id = request.claim().map(|claim| claim.id);
        let id = id.filter(|id| id.starts_with(ACCESS_KEY_PREFIX));
        let id = id.as_deref().unwrap_or("other");
        let user = self.token(id).map(|token| token.user);
        self.refuse_login(
            user.as_deref().unwrap_or(ANONYMOUS),
            from,
            &crate::token_fingerprint(id),
        );
    }

    /// Authenticates a request by its signature.
    ///
    /// # Errors
    /// The reason for the refusal.
    pub fn check_signature(
        self: &Arc<Self>,
        request: &SignedRequest<'_>,
        from: IpAddr,
    ) -> Result<Caller, SignatureError> {
        let claim = request.claim().ok_or(SignatureError::Incomplete)?;
        let token = self
            .token(&claim.id)
            .filter(|_| claim.id.starts_with(ACCESS_KEY_PREFIX));
        let (Some(token), Ok(root)) = (token, self.document::<RootKey>(ROOT_KEY_NAME)) else {
            return Err(SignatureError::UnknownKey);
        };
        if claim.seconds.abs_diff(self.now_ms() / 1_000) > CLOCK_SKEW_SECONDS_MAX {
            return Err(SignatureError::Expired { date: claim.date });
        }
        if !claim.is_signed_with(&root.spec.secret(&claim.id)) {
            return Err(SignatureError::Mismatch);
        }
        let proof = Proof::Token {
            sha256: token.sha256,
            is_session: false,
        };
        Ok(self.caller(&token.user, from, proof))
    }
}

impl SignedRequest<'_> {
    fn claim(&self) -> Option<Claim> {
        let authorization = self.header("authorization");
        let fields = authorization.strip_prefix(SIGV4_SCHEME)?;
        let field = |name: &str| {
            fields
                .split(',')
                .find_map(|one| one.trim().strip_prefix(name))
        };
        let (id, scope) = field("Credential=")?.split_once('/')?;
        let signed = field("SignedHeaders=")?;
        let names: Vec<&str> = signed.split(';').collect();
        let date = self.header("x-amz-date");
        let time = NaiveDateTime::parse_from_str(&date, "%Y%m%dT%H%M%SZ").ok()?;
        let (_region, service) = scope
            .strip_prefix(date.get(..8)?)?
            .strip_prefix('/')?
            .strip_suffix("/aws4_request")?
            .split_once('/')?;
        // Repeated names would make the canonical request much larger than the request.
        let is_complete = SERVICES.contains(&service)
            && names.is_sorted_by(|a, b| a < b)
            && REQUIRED_HEADERS.iter().all(|name| names.contains(name));
        if !is_complete {
            return None;
        }
        let lines: String = names
            .iter()
            .map(|name| format!("{name}:{}\n", self.header(name)))
            .collect();
        let canonical = format!(
            "POST\n{}\n\n{lines}\n{signed}\n{}",
            self.path,
            hex::encode(Sha256::digest(self.body))
        );
        Some(Claim {
            id: id.to_owned(),
            scope: scope.to_owned(),
            seconds: time.and_utc().timestamp(),
            string_to_sign: format!(
                "{SIGV4_SCHEME}\n{date}\n{scope}\n{}",
                hex::encode(Sha256::digest(canonical))
            ),
            signature: hex::decode(field("Signature=")?).ok()?,
            date,
        })
    }

    /// Returns the canonical value of a header, which is empty if the header is missing.
    fn header(&self, name: &str) -> String {
        let values = self.headers.iter().filter(|(known, _)| known == name);
        let values = values.map(|(_, value)| Vec::from_iter(value.split_whitespace()).join(" "));
        Vec::from_iter(values).join(",")
    }
}

impl Claim {
    fn is_signed_with(&self, secret: &str) -> bool {
        let first = key(format!("AWS4{secret}").as_bytes());
        let derive = |last: hmac::Key, part: &str| key(hmac::sign(&last, part.as_bytes()).as_ref());
        let signing_key = self.scope.split('/').fold(first, derive);
        hmac::verify(
            &signing_key,
            self.string_to_sign.as_bytes(),
            &self.signature,
        )
        .is_ok()
    }
}

fn key(bytes: &[u8]) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, bytes)
}
