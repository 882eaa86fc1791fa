//! Counted repetitions: `{2}`, `{2,}`, `{2,5}`.

use crate::Translation;

const COUNT_MAX: u32 = 1_000;

impl Translation<'_> {
    /// Parses a repetition after its `{`. The inner `None` means that the brace is a literal; the
    /// outer `None` refuses counts that are too high or in the wrong order.
    pub(crate) fn count(&mut self) -> Option<Option<String>> {
        let Some((inner, rest)) = self.rest.split_once('}') else {
            return Some(None);
        };
        let (min, max) = inner
            .split_once(',')
            .map_or((inner, Some(inner)), |(min, max)| {
                (min, Some(max).filter(|max| !max.is_empty()))
            });
        if !is_count(min) || !max.is_none_or(is_count) {
            return Some(None);
        }
        let number = |text: &str| text.parse::<u32>().ok().filter(|count| *count <= COUNT_MAX);
        let min = number(min)?;
        let max = max.map(|max| number(max).ok_or(())).transpose().ok()?;
        if max.is_some_and(|max| max < min) {
            return None;
        }
        self.rest = rest;
        Some(Some(max.map_or_else(
            || format!("{{{min},}}"),
            |max| format!("{{{min},{max}}}"),
        )))
    }
}

/// Returns whether `text` is a number without leading zeros.
fn is_count(text: &str) -> bool {
    !text.is_empty()
        && text.bytes().all(|byte| byte.is_ascii_digit())
        && (text.len() == 1 || !text.starts_with('0'))
}
