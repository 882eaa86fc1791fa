//! Warns of a view that receives the changes of one topic through several inputs. Each view commits
//! on its own, so the result can combine rows from different moments.

use crate::StreamSpec;
use std::collections::BTreeSet;

/// Size above which a suggested statement omits the queries. It must fit in an HTTP header.
const STATEMENT_BYTES_MAX: usize = 2000;

impl StreamSpec {
    /// Returns a warning with an equivalent statement, if two inputs derive from the same topic.
    /// `all` has the stored views whose queries the caller may see.
    #[must_use]
    pub fn consistency_warning(&self, all: &[Self]) -> Option<String> {
        let inputs = self.inputs();
        let origins: Vec<_> = inputs
            .iter()
            .map(|input| lineage(std::slice::from_ref(input), all))
            .collect();
        let mut pairs =
            (0..inputs.len()).flat_map(|second| (0..second).map(move |first| (first, second)));
        let (first, second, shared) = pairs.find_map(|(first, second)| {
            let shared = origins[first]
                .iter()
                .rfind(|topic| origins[second].contains(topic))?;
            Some((&inputs[first], &inputs[second], shared))
        })?;
        let views: Vec<&Self> = lineage(inputs, all)
            .into_iter()
            .filter_map(|name| view(name, all))
            .collect();
        let mut statement = self.single_statement(&views, subquery);
        if statement.len() > STATEMENT_BYTES_MAX {
            statement = self.single_statement(&views, |_| "(...)".to_owned());
        }
        Some(format!(
            "{first:?} and {second:?} both follow {shared:?}, but at their own pace, so {:?} can briefly have results that were never true. \
             This single statement is consistent: {statement}",
            self.name
        ))
    }

    fn single_statement(&self, views: &[&Self], subquery: fn(&Self) -> String) -> String {
        let tables: Vec<String> = views
            .iter()
            .map(|view| format!("{:?} AS {}", view.name, subquery(view)))
            .collect();
        let plain = self.state.iter().flat_map(|state| &state.plain_views);
        let tables: Vec<String> = tables
            .into_iter()
            .chain(plain.map(|(name, query)| format!("{name:?} AS ({query}\n)")))
            .collect();
        format!(
            "CREATE OR REPLACE MATERIALIZED VIEW {:?} AS WITH {} SELECT * FROM {} AS result",
            self.name,
            tables.join(", "),
            subquery(self)
        )
    }
}

fn subquery(spec: &StreamSpec) -> String {
    let end_of_comment = if spec.query.contains("--") { "\n" } else { "" };
    format!("({}{end_of_comment})", spec.query)
}

fn view<'a>(name: &str, all: &'a [StreamSpec]) -> Option<&'a StreamSpec> {
    all.iter()
        .find(|spec| spec.view.is_some() && spec.output == name)
}

/// Returns `topics` and all topics from which views derive them, each after its inputs.
fn lineage<'a>(topics: &'a [String], all: &'a [StreamSpec]) -> Vec<&'a String> {
    let mut seen = BTreeSet::new();
    let mut ordered = Vec::new();
    let mut open: Vec<_> = topics.iter().rev().map(|topic| (topic, false)).collect();
    while let Some((topic, is_expanded)) = open.pop() {
        if is_expanded {
            ordered.push(topic);
        } else if seen.insert(topic) {
            open.push((topic, true));
            let inputs = view(topic, all).into_iter().flat_map(StreamSpec::inputs);
            open.extend(inputs.map(|input| (input, false)));
        }
    }
    ordered
}
