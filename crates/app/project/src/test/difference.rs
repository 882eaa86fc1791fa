//! Comparison of expected and found items.

use std::fmt::Display;

/// Maximum number of lines for each side of a difference.
const SHOWN_MAX: usize = 20;

pub struct Difference<'a, T> {
    pub missing: Vec<&'a T>,
    pub unexpected: Vec<&'a T>,
    equal: usize,
}

impl<'a, T: Display> Difference<'a, T> {
    /// Gives each expected item the first free one that it matches.
    pub fn in_any_order(
        expected: &'a [T],
        found: &'a [T],
        matches: impl Fn(&T, &T) -> bool,
    ) -> Self {
        let mut unexpected: Vec<&T> = found.iter().collect();
        let mut missing = Vec::new();
        for item in expected {
            match unexpected.iter().position(|one| matches(item, one)) {
                Some(at) => {
                    unexpected.remove(at);
                }
                None => missing.push(item),
            }
        }
        Self {
            equal: expected.len() - missing.len(),
            missing,
            unexpected,
        }
    }

    /// Compares the items at the same positions.
    pub fn in_order(expected: &'a [T], found: &'a [T], matches: impl Fn(&T, &T) -> bool) -> Self {
        let is_equal = |at: usize| {
            let pair = expected.get(at).zip(found.get(at));
            pair.is_some_and(|(one, other)| matches(one, other))
        };
        let differing = |items: &'a [T]| -> Vec<&'a T> {
            let others = items.iter().enumerate().filter(|(at, _)| !is_equal(*at));
            others.map(|(_, item)| item).collect()
        };
        let missing = differing(expected);
        Self {
            equal: expected.len() - missing.len(),
            missing,
            unexpected: differing(found),
        }
    }

    /// Fails with the items that differ. `what` names all of them.
    pub fn check(&self, what: &str) -> Result<(), String> {
        if self.missing.is_empty() && self.unexpected.is_empty() {
            return Ok(());
        }
        let mut text = format!("{what} differ (- expected, + found; {} equal)", self.equal);
        for (sign, items) in [('-', &self.missing), ('+', &self.unexpected)] {
            for item in items.iter().take(SHOWN_MAX) {
                text += &format!("\n{sign} {item}");
            }
            if items.len() > SHOWN_MAX {
                text += &format!("\n{sign} and {} more", items.len() - SHOWN_MAX);
            }
        }
        Err(text)
    }
}

/// Returns whether the outermost query has `ORDER BY`.
pub fn is_ordered(sql: &str) -> bool {
    let mut outer = String::new();
    let mut depth = 0;
    let mut rest = sql;
    while let Some(letter) = rest.chars().next() {
        let enclosed = [
            ("'", "'"),
            ("\"", "\""),
            ("--", "\n"),
            ("/*", "*/"),
            ("$$", "$$"),
        ];
        let opened = |(open, close): (&str, &'static str)| Some((rest.strip_prefix(open)?, close));
        if let Some((inner, close)) = enclosed.into_iter().find_map(opened) {
            rest = inner.split_once(close).map_or("", |(_, after)| after);
            outer.push(' ');
            continue;
        }
        depth += i32::from(letter == '(') - i32::from(letter == ')');
        let is_word = depth == 0 && (letter.is_alphanumeric() || letter == '_');
        outer.push(if is_word {
            letter.to_ascii_lowercase()
        } else {
            ' '
        });
        rest = &rest[letter.len_utf8()..];
    }
    let words: Vec<&str> = outer.split_whitespace().collect();
    words.windows(2).any(|pair| pair == ["order", "by"])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicates_and_order_count() {
        let any = |one: &[i32], other: &[i32]| {
            Difference::in_any_order(one, other, i32::eq).check("rows")
        };
        assert_eq!(any(&[1, 2, 2], &[2, 1, 2]), Ok(()));
        assert_eq!(
            any(&[1, 2, 2], &[2, 1, 1]).unwrap_err(),
            "rows differ (- expected, + found; 2 equal)\n- 2\n+ 1"
        );
        assert!(
            any(&[], &[7; 23])
                .unwrap_err()
                .ends_with("+ 7\n+ and 3 more")
        );
        let ordered = Difference::in_order(&[1, 2, 3], &[1, 3, 2, 4], i32::eq);
        assert_eq!(
            ordered.check("rows").unwrap_err(),
            "rows differ (- expected, + found; 1 equal)\n- 2\n- 3\n+ 3\n+ 2\n+ 4"
        );
    }

    #[test]
    fn only_the_outermost_order_counts() {
        for (sql, expected) in [
            ("SELECT a FROM t Order\n BY(a)", true),
            ("SELECT 'it''s (' FROM t ORDER /* x */ BY 1", true),
            ("SELECT rank() OVER (ORDER BY a) FROM t", false),
            (
                "SELECT * FROM (SELECT a FROM t ORDER BY a LIMIT 1) s",
                false,
            ),
            (
                "SELECT 'order by', \"order by\" FROM t -- order by a",
                false,
            ),
            ("SELECT back_order by_hand FROM t", false),
        ] {
            assert_eq!(is_ordered(sql), expected, "{sql}");
        }
    }
}
