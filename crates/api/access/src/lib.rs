//! Logins and permissions of the HTTP and PostgreSQL listeners, which share their users with the
//! Kafka listeners.
//!
//! [`Access`] authenticates a client and returns a [`Caller`]. The caller checks each [`Right`]
//! against the roles and ACLs of the `metadata` crate, and writes to the audit log. The credentials of
//! other systems are stored here too, each as a [`Document`].

mod access_keys;
mod authenticator;
mod authors;
mod caller;
mod documents;
mod harm;
mod objects;
mod origins;
mod passwords;
mod perform;
mod quotas;
mod rights;
mod throttle;

pub use access_keys::{ACCESS_KEY_PREFIX, SIGV4_SCHEME, SignatureError, SignedRequest};
pub use authenticator::{
    Access, AccessConfig, NewToken, OIDC_SESSION_PREFIX, random_bytes, random_text,
    token_fingerprint,
};
pub use caller::{Caller, Identity, Proof, Right};
pub use documents::{Document, DocumentKind};
pub use harm::deletion_refusal;
pub use objects::Objects;
pub use perform::{Steps, Target};
pub use quotas::{ByteQuotas, Transfer};
pub use rights::Intent;
