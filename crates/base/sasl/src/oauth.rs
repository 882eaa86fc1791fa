//! The client's message of SASL OAUTHBEARER (RFC 7628).

use crate::{Error, Mechanism, Users};

/// Challenge that reports a refused token. The client acknowledges it before the exchange fails.
pub(crate) const INVALID_TOKEN: &str = r#"{"status":"invalid_token"}"#;

/// Owner of a valid bearer token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bearer {
    pub user: String,
    /// Time until the token expires.
    pub lifetime_ms: u64,
}

/// Validates `n,[a=USER],^Aauth=Bearer TOKEN^A[KEY=VALUE^A..]^A`. Other keys are extensions
/// (KIP-342) and ignored.
pub(crate) fn authenticate(message: &[u8], users: &impl Users) -> Result<Bearer, Error> {
    let what = "expected a GS2 header and auth=Bearer TOKEN";
    let (authorization, token) = parse(message).ok_or(Error::Token {
        mechanism: Mechanism::OAuthBearer,
        what,
    })?;
    let bearer = users.bearer(token).map_err(Error::Bearer)?;
    if !authorization.is_empty()
        && authorization.replace("=2C", ",").replace("=3D", "=") != bearer.user
    {
        return Err(Error::AuthorizationIdMismatch);
    }
    Ok(bearer)
}

fn parse(message: &[u8]) -> Option<(&str, &str)> {
    let mut parts = std::str::from_utf8(message)
        .ok()?
        .strip_suffix("\x01\x01")?
        .split('\x01');
    let authorization = match parts.next()?.strip_prefix("n,")?.strip_suffix(',')? {
        "" => "",
        given => given.strip_prefix("a=")?,
    };
    let (scheme, token) = parts
        .find_map(|part| part.strip_prefix("auth="))?
        .split_once(' ')?;
    scheme
        .eq_ignore_ascii_case("bearer")
        .then_some((authorization, token.trim_start()))
}
