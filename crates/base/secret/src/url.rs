//! Splits URLs at the parts that may be secret, and masks and restores them: the user info, the
//! query, and the path. Webhooks have their token in the path. The URL of a database has no secret
//! but its password, and messages must be able to name its user and its database.

use crate::blank_references;
use crate::masking::has_secret_name;

/// Replacement for a secret.
pub const MASK: &str = "***";
/// Replacement for the path of an address.
pub const MASKED_PATH: &str = "/***";
/// Schemes whose path is shown, because it names a folder or an object.
const STORAGE_SCHEMES: [&str; 9] = [
    "file", "s3", "s3a", "gs", "az", "azure", "adl", "abfs", "abfss",
];
/// Schemes of databases.
const DATABASE_SCHEMES: [&str; 10] = [
    "postgres",
    "postgresql",
    "mysql",
    "mariadb",
    "mongodb",
    "mongodb+srv",
    "redis",
    "rediss",
    "valkey",
    "valkeys",
];
/// Public parameters of databases whose values often have an `@`.
const NAME_PARAMETERS: [&str; 4] = ["user", "username", "application_name", "options"];

/// Parts of a URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Url<'a> {
    scheme: &'a str,
    /// Name of a database's user.
    role: Option<&'a str>,
    /// Secret part of the user info: the password for a database, otherwise all of it.
    pub user: Option<&'a str>,
    host: &'a str,
    path: &'a str,
    /// Names of query parameters, with their values if they have a `=`.
    query: Option<Vec<(&'a str, Option<&'a str>)>>,
    fragment: Option<&'a str>,
}

impl<'a> Url<'a> {
    /// Splits a URL. Returns `None` for a text that is not a URL with a host.
    pub fn parse(text: &'a str) -> Option<Self> {
        let (scheme, rest) = text.split_once("://")?;
        let is_scheme = !scheme.is_empty()
            && blank_references(bare_scheme(scheme), "0")
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte));
        let (role, password, rest) = match is_database(scheme).then(|| split_user(rest)).flatten() {
            Some((user, rest)) => match split_once(user, ':') {
                Some((role, password)) => (Some(role), Some(password), rest),
                None => (Some(user), None, rest),
            },
            None => (None, None, rest),
        };
        let (rest, fragment) =
            split_once(rest, '#').map_or((rest, None), |(rest, fragment)| (rest, Some(fragment)));
        let (rest, query) =
            split_once(rest, '?').map_or((rest, None), |(rest, query)| (rest, Some(query)));
        let (authority, path) =
            rest.split_at(split_once(rest, '/').map_or(rest.len(), |(start, _)| start.len()));
        let (user, host) = blank_references(authority, "0")
            .rfind('@')
            .map_or((None, authority), |at| {
                (Some(&authority[..at]), &authority[at + 1..])
            });
        let pair = |pair: &'a str| {
            split_once(pair, '=').map_or((pair, None), |(name, value)| (name, Some(value)))
        };
        let query = query.map(|query| query.split('&').map(pair).collect());
        is_scheme.then_some(Self {
            scheme,
            role,
            user: password.or(user),
            host,
            path,
            query,
            fragment,
        })
    }

    /// Returns the text of the URL. After [`Self::parse`], this is the original text.
    pub fn join(&self) -> String {
        let mut text = format!("{}://", self.scheme);
        let user_info: Vec<&str> = self.role.into_iter().chain(self.user).collect();
        if !user_info.is_empty() {
            text += &format!("{}@", user_info.join(":"));
        }
        text += self.host;
        text += self.path;
        if let Some(query) = &self.query {
            let pair = |(name, value): &(&str, Option<&str>)| match value {
                Some(value) => format!("{name}={value}"),
                None => (*name).to_owned(),
            };
            text += &format!("?{}", query.iter().map(pair).collect::<Vec<_>>().join("&"));
        }
        if let Some(fragment) = self.fragment {
            text += &format!("#{fragment}");
        }
        text
    }

    /// Returns the URL with masks in place of the parts that may be secret.
    #[must_use]
    pub fn masked(&self) -> Self {
        let path = blank_references(self.path, "\0");
        let is_path_shown = !self.has_secret_path()
            || (path.ends_with('\0') && !path.split(['/', '\0']).any(is_token));
        let user = |user: &'a str| match split_once(user, ':').filter(|_| self.role.is_none()) {
            Some((token, "")) if mask(token) == token => user,
            Some((_, password)) if !password.is_empty() && mask(password) != MASK => user,
            _ => mask(user),
        };
        // A parameter without a value may be a token itself, with the padding of Base64.
        let pair = |(name, value): &(&'a str, Option<&'a str>)| match *value {
            Some(_) if self.is_public_parameter(name) => (*name, *value),
            None | Some("" | "=") => (mask(name), *value),
            Some(value) => (*name, Some(mask(value))),
        };
        Self {
            user: self.user.map(user),
            path: if is_path_shown {
                self.path
            } else {
                MASKED_PATH
            },
            query: self
                .query
                .as_ref()
                .map(|query| query.iter().map(pair).collect()),
            fragment: self.fragment.map(mask),
            ..*self
        }
    }

    /// Returns the URL with the parts of `stored` in place of masks, or `None` if one is missing
    /// there.
    pub fn restored(&self, stored: Option<&Self>) -> Option<Self> {
        // A client could read such a role as another host, and send it the password.
        let role = blank_references(self.role.unwrap_or_default(), "0");
        let stored = stored.filter(|_| !role.contains(['/', '?', '#']));
        let part = |shown: Option<&'a str>, known: fn(&Self) -> Option<&'a str>| match shown {
            Some(MASK) => stored.and_then(known).map(Some),
            shown => Some(shown),
        };
        let known = || stored?.query.as_ref();
        let pair = |(at, (name, value)): (usize, &(&'a str, Option<&'a str>))| match (*name, *value)
        {
            (MASK, None | Some("" | "=")) => known()?
                .get(at)
                .filter(|(_, known)| known == value)
                .copied(),
            (name, Some(MASK)) => {
                // A name can occur several times.
                let earlier = self.query.iter().flatten().take(at);
                let repeat = earlier.filter(|(other, _)| *other == name).count();
                let mut same = known()?.iter().filter(|(known, _)| *known == name);
                same.nth(repeat).copied()
            }
            pair => Some(pair),
        };
        let query = self.query.as_ref().map(|query| {
            query
                .iter()
                .enumerate()
                .map(pair)
                .collect::<Option<Vec<_>>>()
        });
        Some(Self {
            user: part(self.user, |stored| stored.user)?,
            path: if self.has_secret_path() && self.path == MASKED_PATH {
                stored?.path
            } else {
                self.path
            },
            query: match query {
                Some(query) => Some(query?),
                None => None,
            },
            fragment: part(self.fragment, |stored| stored.fragment)?,
            ..*self
        })
    }

    /// Returns the texts that must not occur in messages, with their replacements.
    pub fn secrets(&self) -> Vec<(&'a str, &'static str)> {
        let mut secrets: Vec<(&str, &str)> = self
            .user
            .into_iter()
            .flat_map(|user| {
                let (name, password) = split_once(user, ':').unwrap_or((user, ""));
                [name, password]
            })
            .chain(self.fragment)
            .map(|part| (part, MASK))
            .collect();
        let parameters = self.query.iter().flatten();
        for (name, value) in parameters.filter(|(name, _)| !self.is_public_parameter(name)) {
            secrets.push((
                value
                    .filter(|value| !matches!(*value, "" | "="))
                    .unwrap_or(name),
                MASK,
            ));
        }
        if self.has_secret_path() {
            secrets.push((self.path, MASKED_PATH));
            secrets.extend(
                self.path
                    .split('/')
                    .filter(|part| is_token(part))
                    .map(|part| (part, MASK)),
            );
        }
        if is_database(self.scheme) {
            // A mask in place of a name that is shown anyway would tell that it is the password.
            let shown = self.masked().join();
            secrets.retain(|(secret, _)| !shown.contains(secret));
        }
        secrets
    }

    /// Returns whether the host seems to be a part of the user info, because a `/`, `?` or `#` in
    /// the password has ended it early. Such a URL cannot be masked part by part.
    pub fn has_split_password(&self) -> bool {
        let rest = Self {
            role: None,
            user: None,
            ..self.clone()
        };
        let rest = blank_references(&rest.join(), "0");
        let Some((before, _)) = rest.split_once('@').filter(|_| !is_database(self.scheme)) else {
            return false;
        };
        let may_be_user =
            |(name, _): (&str, &str)| !name.contains(['.', '[']) && name != "localhost";
        let has_login = self.user.is_some() || split_once(self.host, ':').is_some_and(may_be_user);
        let is_in_value = !self.path.is_empty()
            && !before.contains('#')
            && before
                .split_once('?')
                .is_some_and(|(_, query)| query.contains('='));
        self.has_invalid_port() || (has_login && !is_in_value)
    }

    pub fn has_invalid_port(&self) -> bool {
        let hosts = blank_references(self.host, "0");
        let named = hosts.split(',').filter(|host| !host.starts_with('['));
        named
            .filter_map(|host| host.split_once(':'))
            .any(|(_, port)| port.parse::<u16>().is_err())
    }

    /// Returns whether both URLs have the same origin.
    pub fn has_origin_of(&self, other: &Self) -> bool {
        self.scheme.eq_ignore_ascii_case(other.scheme) && self.host.eq_ignore_ascii_case(other.host)
    }

    fn is_public_parameter(&self, name: &str) -> bool {
        is_database(self.scheme) && !is_secret_parameter(name)
    }

    fn has_secret_path(&self) -> bool {
        self.path.len() > 1
            && !is_database(self.scheme)
            && !STORAGE_SCHEMES
                .iter()
                .any(|scheme| scheme.eq_ignore_ascii_case(self.scheme))
    }
}

fn bare_scheme(scheme: &str) -> &str {
    scheme.trim_start().trim_start_matches("jdbc:")
}

fn is_secret_parameter(name: &str) -> bool {
    let others = ["pwd", "pass", "auth", "authmechanismproperties"];
    has_secret_name(name) || others.contains(&name.to_ascii_lowercase().as_str())
}

/// Splits at the first `delimiter` outside of references.
fn split_once(text: &str, delimiter: char) -> Option<(&str, &str)> {
    let at = blank_references(text, "0").find(delimiter)?;
    Some((&text[..at], &text[at + 1..]))
}

fn is_database(scheme: &str) -> bool {
    DATABASE_SCHEMES
        .iter()
        .any(|known| known.eq_ignore_ascii_case(bare_scheme(scheme)))
}

/// Splits the user info from the rest of a database's URL. People paste passwords with `/`, `?` or
/// `#` without encoding them, so it ends at the last `@` that is not in a parameter's value.
fn split_user(rest: &str) -> Option<(&str, &str)> {
    let is_in_parameter = |before: &str| {
        let query = before.split_once('?');
        let pair =
            query.and_then(|(_, query)| query.rsplit('&').find_map(|pair| pair.split_once('=')));
        pair.is_some_and(|(name, _)| {
            !before.contains(':') || is_secret_parameter(name) || NAME_PARAMETERS.contains(&name)
        })
    };
    let blanked = blank_references(rest, "0");
    let (at, _) = blanked
        .rmatch_indices('@')
        .find(|(at, _)| !is_in_parameter(&blanked[..*at]))?;
    Some((&rest[..at], &rest[at + 1..]))
}

/// Returns the mask for a secret. A text that has nothing but references is shown unchanged.
pub fn mask(text: &str) -> &str {
    if blank_references(text, "\0").bytes().all(|byte| byte == 0) {
        text
    } else {
        MASK
    }
}

/// Returns whether a part of a path looks like a token rather than a word, which would occur in any
/// message.
pub fn is_token(part: &str) -> bool {
    let has = |is: fn(&u8) -> bool| part.bytes().any(|byte| is(&byte));
    part.len() >= 8 && has(u8::is_ascii_digit) && has(u8::is_ascii_alphabetic) || part.len() >= 24
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_round_trip() {
        for text in [
            "http://h",
            "https://u:p@h:1/p/q?a=b=c&d&e=#f?g",
            "s3+x://h/?",
            "http://a@b@h/@?@=@",
        ] {
            assert_eq!(Url::parse(text).unwrap().join(), text);
        }
        assert_eq!(
            ["", "a b://c", "://x", "a=b"].map(Url::parse),
            [None, None, None, None]
        );
    }

    #[test]
    fn a_password_that_ends_the_host_early_is_masked_and_refused() {
        for (text, is_refused) in [
            ("https://key:x@SECRET.x/x@host", true),
            ("https://key:x@SECRET#x@host", true),
            ("https://key:SECRET/x@host", true),
            ("https://key:SECRET?x@host", true),
            ("https://key:SECRET#x@host", true),
            ("https://key:x@SECRET/x@host", true),
            ("https://key:123/SECRET@host", true),
            ("s3://key:x/SECRET@bucket", true),
            ("https://key:SECRET%2Fx@host", false),
            ("postgres://key:SECRET/x@host/db", false),
            ("https://example.com:8443/users/a@b", false),
            ("http://[::1]:80/a@b", false),
            ("http://mail:80/send?to=a@b", false),
        ] {
            let settings = serde_json::json!({"registry": text});
            let error = crate::restore(serde_json::json!({"settings": settings}), None, &[]).err();
            let shown = format!("{} {error:?}", crate::mask_field("settings", &settings));
            assert_eq!(error.is_some(), is_refused, "{text}");
            assert_eq!(crate::check_new_urls(&settings).is_err(), is_refused);
            assert!(!shown.contains("SECRET"), "{shown}");
        }
    }

    #[test]
    fn a_stored_url_with_an_at_sign_in_its_path_runs_and_survives_a_change() {
        let environment: crate::Environment = std::sync::Arc::new(|_| None);
        let spec = |url: &str| serde_json::json!({"settings": {"api": url}});
        let stored = spec("http://users:8080/by-mail/ada@example.com");
        assert_eq!(
            crate::resolve(&stored, &[], &environment).unwrap().0,
            stored
        );
        for written in [stored.clone(), crate::mask_spec(&stored, &[])] {
            assert_eq!(crate::restore(written, Some(&stored), &[]).unwrap(), stored);
        }
        assert!(crate::resolve(&spec("http://key:x/y@host"), &[], &environment).is_err());
    }

    #[test]
    fn a_password_is_not_restored_into_another_part() {
        let spec = |url: &str| serde_json::json!({"settings": {"url": url}});
        let stored = spec("postgres://app:a=b@host/shop");
        let restore = |url| crate::restore(spec(url), Some(&stored), &[]).ok();
        assert_eq!(restore("postgres://x/?y:***@host"), None);
        assert_eq!(
            restore("postgres://app:***@host/shop").as_ref(),
            Some(&stored)
        );
    }

    #[test]
    fn everything_after_the_host_is_masked_and_restored() {
        for (text, shown) in [
            (
                "https://hooks.example.com/services/T0/B0/x7",
                "https://hooks.example.com/***",
            ),
            (
                "HTTPS://u:p@h:1/p/q?a=b=c&d&e=#f",
                "HTTPS://***@h:1/***?a=***&***&***=#***",
            ),
            ("http://h:9/", "http://h:9/"),
            (
                "https://h/a/${env:MILLSTREAM_SECRET_A}?b=c",
                "https://h/a/${env:MILLSTREAM_SECRET_A}?b=***",
            ),
            ("s3://bucket/folder", "s3://bucket/folder"),
            ("htps://h/typo", "htps://h/***"),
        ] {
            let url = Url::parse(text).unwrap();
            assert_eq!(url.masked().join(), shown);
            assert_eq!(
                Url::parse(shown)
                    .unwrap()
                    .restored(Some(&url))
                    .unwrap()
                    .join(),
                text
            );
            assert_eq!(
                Url::parse(shown).unwrap().restored(None).is_none(),
                shown.contains(MASK),
                "{shown}"
            );
        }
    }
}
