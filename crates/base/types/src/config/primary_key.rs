//! The topic option that makes a topic a table. Its value lists the columns of the key, separated by
//! commas. A `%`, a comma or white space in a name is written as `%`, its code in hex, and `;`.

use std::fmt::Write;

/// Topic option with the columns of a table's primary key.
pub const PRIMARY_KEY: &str = "primary.key";

/// Returns the value of [`PRIMARY_KEY`] for these columns.
#[must_use]
pub fn primary_key_option(columns: &[String]) -> String {
    Vec::from_iter(columns.iter().map(|name| escaped(name))).join(",")
}

pub(super) fn escaped(name: &str) -> String {
    let mut text = String::new();
    for letter in name.chars() {
        if matches!(letter, '%' | ',') || letter.is_whitespace() {
            let _ = write!(text, "%{:x};", u32::from(letter));
        } else {
            text.push(letter);
        }
    }
    text
}

/// Returns the columns in a value of [`PRIMARY_KEY`].
#[must_use]
pub fn primary_key_columns(option: &str) -> Vec<String> {
    let names = option.split(',').map(str::trim);
    names.filter(|it| !it.is_empty()).map(unescaped).collect()
}

pub(super) fn unescaped(name: &str) -> String {
    let mut parts = name.split('%');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let escape = part.split_once(';').and_then(|(code, rest)| {
            Some((char::from_u32(u32::from_str_radix(code, 16).ok()?)?, rest))
        });
        let (letter, rest) = escape.unwrap_or(('%', part));
        text.push(letter);
        text.push_str(rest);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_survives() {
        let names = ["id", "a,b", " Order Id ", "100%", "%2c;", "ü\u{2003}"].map(String::from);
        assert_eq!(primary_key_columns(&primary_key_option(&names)), names);
        assert_eq!(primary_key_columns("shop, id"), ["shop", "id"]);
        assert!(primary_key_columns("").is_empty());
    }
}
