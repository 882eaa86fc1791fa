//! Parses `DROP STREAM` and `DROP MATERIALIZED VIEW`.

use crate::{Error, Words};
use millstream_sql_dialect::{first_words, tokens};

/// Returns whether a statement is `DROP MATERIALIZED VIEW`.
///
/// # Errors
/// The statement is too large, or a string in it is not terminated.
pub fn drops_view(sql: &str) -> Result<bool, Error> {
    Ok(first_words(&tokens(sql)?)
        .iter()
        .take(3)
        .eq(["drop", "materialized", "view"]))
}

/// Parses `DROP STREAM | MATERIALIZED VIEW [IF EXISTS] name`. Returns the name, and true with
/// `IF EXISTS`.
///
/// # Errors
/// The statement has another form.
pub fn drop_stream_name(sql: &str) -> Result<(String, bool), Error> {
    let mut words = Words::new(sql)?;
    if !words.skip_over("DROP STREAM") {
        words.require("DROP MATERIALIZED VIEW")?;
    }
    let if_exists = words.skip_over("IF EXISTS");
    let name = words.table()?;
    words.end().map(|()| (name, if_exists))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drop_stream_takes_one_name_and_folds_it_unless_quoted() {
        assert_eq!(
            drop_stream_name("DROP STREAM Late_Flights;"),
            Ok(("late_flights".to_owned(), false))
        );
        assert_eq!(
            drop_stream_name("drop stream if exists \"Late\""),
            Ok(("Late".to_owned(), true))
        );
        assert!(drop_stream_name("drop stream").is_err());
        assert!(drop_stream_name("drop stream a b").is_err());
    }
}
