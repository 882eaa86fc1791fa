//! Pages of lists. A token is the last name of its page, so it is valid on every node and after
//! changes of the list.

use super::{Answer, AwsError};
use serde::Deserialize;
use serde_json::{Value, json};

/// Name, given value and maximum of the parameter that limits a page.
type Limit = (&'static str, Option<usize>, usize);

/// Input of all operations that list.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Listing {
    pub event_bus_name: Option<String>,
    pub rule: String,
    pub target_arn: String,
    pub connection_arn: Option<String>,
    pub connection_state: Option<String>,
    #[serde(alias = "QueueNamePrefix")]
    name_prefix: String,
    next_token: String,
    limit: Option<usize>,
    max_results: Option<usize>,
}

impl Listing {
    /// Returns the requested page of named items as the response's `field`. Items without a `row` are
    /// left out.
    pub fn page<'a, T>(
        &self,
        field: &str,
        all: impl Iterator<Item = (&'a str, T)>,
        row: impl Fn(T) -> Option<Value>,
    ) -> Answer {
        self.limited_page(("Limit", self.limit, 100), field, all, row)
    }

    /// Like [`Self::page`], with SQS's limit.
    pub fn page_of_queues<'a, T>(
        &self,
        field: &str,
        all: impl Iterator<Item = (&'a str, T)>,
        row: impl Fn(T) -> Option<Value>,
    ) -> Answer {
        self.limited_page(("MaxResults", self.max_results, 1_000), field, all, row)
    }

    fn limited_page<'a, T>(
        &self,
        (parameter, given, most): Limit,
        field: &str,
        all: impl Iterator<Item = (&'a str, T)>,
        row: impl Fn(T) -> Option<Value>,
    ) -> Answer {
        let limit = given.unwrap_or(most);
        if !(1..=most).contains(&limit) {
            return Err(AwsError::invalid(format!(
                "{parameter} is {limit}: expected 1 to {most}"
            )));
        }
        let after = hex::decode(&self.next_token).map_err(|_| {
            AwsError::new(
                "InvalidToken",
                "NextToken is invalid: expected that of the previous page",
            )
        })?;
        let mut rest: Vec<_> = all
            .filter(|(name, _)| {
                name.starts_with(&self.name_prefix) && name.as_bytes() > after.as_slice()
            })
            .collect();
        rest.sort_by_key(|(name, _)| *name);
        let mut shown = rest
            .into_iter()
            .filter_map(|(name, item)| Some((name, row(item)?)));
        let (names, rows): (Vec<&str>, Vec<Value>) = shown.by_ref().take(limit).unzip();
        let token = shown.next().and(names.last()).map(hex::encode);
        Ok(json!({field: rows, "NextToken": token}))
    }
}
