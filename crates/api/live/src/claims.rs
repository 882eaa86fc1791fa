//! Decides which rows of a view a token allows.

use crate::error::Error;
use millstream_sql::Audience;
use serde_json::{Map, Value};

/// Maximum length of a claim that is a list.
const VALUES_MAX: usize = 100;

/// The rows that a page may see.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Grant {
    All,
    /// The rows whose first key column has one of these texts.
    Owners(Vec<String>),
}

/// `audience` is `None` for a name that is not served. The refusals do not tell such a name from a
/// view that the page may not read.
pub(crate) fn grant(
    audience: Option<&Audience>,
    claims: Result<&Map<String, Value>, Error>,
) -> Result<Grant, Error> {
    match (audience, claims) {
        (Some(Audience::Public), _) | (Some(Audience::SignedIn), Ok(_)) => Ok(Grant::All),
        (_, Err(refusal)) => Err(refusal),
        (None, Ok(_)) => Err(Error::NotServed),
        (Some(Audience::Claim { path, .. }), Ok(claims)) => {
            let owners = find(claims, path).and_then(texts);
            owners.map(Grant::Owners).ok_or(Error::NotServed)
        }
    }
}

/// A name can have dots itself, because providers name their own claims by URLs.
fn find<'a>(object: &'a Map<String, Value>, path: &str) -> Option<&'a Value> {
    let member = |at: usize| find(object.get(&path[..at])?.as_object()?, &path[at + 1..]);
    let nested = || path.match_indices('.').find_map(|(at, _)| member(at));
    object.get(path).or_else(nested)
}

fn texts(claim: &Value) -> Option<Vec<String>> {
    let text = |value: &Value| match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    };
    match claim {
        Value::Array(list) if list.len() <= VALUES_MAX => {
            Some(list.iter().filter_map(text).collect())
        }
        one => Some(vec![text(one)?]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn granted(live: &str, claims: Result<&Map<String, Value>, Error>) -> Result<Grant, Error> {
        grant(live.parse().ok().as_ref(), claims)
    }

    #[test]
    fn without_a_token_only_public_views_differ() {
        let refusal = Error::NoToken {
            reason: String::new(),
        };
        assert_eq!(granted("public", Err(refusal.clone())), Ok(Grant::All));
        for live in ["signed-in", "a = sub", "not live"] {
            assert_eq!(granted(live, Err(refusal.clone())), Err(refusal.clone()));
        }
    }

    #[test]
    fn a_claim_names_the_owners() {
        let claims = json!({
            "sub": "ann", "id": 7, "none": null, "flag": true, "many": vec![1; VALUES_MAX + 1],
            "app": {"teams": ["a", 2, null]}, "https://a.example/x": {"y.z": "b"},
        });
        let owners =
            |texts: &[&str]| Ok(Grant::Owners(texts.iter().map(|&it| it.into()).collect()));
        for (live, expected) in [
            ("signed-in", Ok(Grant::All)),
            ("a = sub", owners(&["ann"])),
            ("a = id", owners(&["7"])),
            ("a = app.teams", owners(&["a", "2"])),
            ("a = https://a.example/x.y.z", owners(&["b"])),
            ("a = app", Err(Error::NotServed)),
            ("a = sub.x", Err(Error::NotServed)),
            ("a = none", Err(Error::NotServed)),
            ("a = flag", Err(Error::NotServed)),
            ("a = many", Err(Error::NotServed)),
            ("not live", Err(Error::NotServed)),
        ] {
            let claims = claims.as_object().unwrap();
            assert_eq!(granted(live, Ok(claims)), expected, "{live}");
        }
    }
}
