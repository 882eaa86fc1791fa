//! Turns the status of a link into text.

use crate::commands::backlog::Progress;
use millstream_command::Error;
use millstream_command::output::{Format, counted, print, print_result};
use serde_json::Value;

const TOPIC_COLUMNS: [&str; 5] = ["topic", "state", "partitions", "lag", "reason"];
const GROUP_COLUMNS: [&str; 5] = ["group", "state", "source_members", "members", "reason"];

/// Prints the link, its topics and its groups. CSV has only the topics.
pub fn describe(output: Format, link: &Value) -> Result<(), Error> {
    match output {
        Format::Json => return print(output, &[], std::slice::from_ref(link)),
        Format::Csv => return print(output, &TOPIC_COLUMNS, list(&link["topics"])),
        Format::Table => {}
    }
    let line = |sentence: &str| print_result(output, sentence, &Value::Null);
    let mut heading = format!(
        "{}: {}, from {}",
        text(&link["name"]),
        text(&link["state"]),
        text(&link["url"])
    );
    if let Some(subjects) = link["subjects"].as_u64() {
        heading += &format!(", with {}", counted(subjects, "subject"));
    }
    line(&heading)?;
    if let Some(error) = link["error"].as_str() {
        line(&format!("error: {error}"))?;
    }
    for (field, columns) in [("topics", TOPIC_COLUMNS), ("groups", GROUP_COLUMNS)] {
        let rows = list(&link[field]);
        if rows.is_empty() {
            line(&format!("\nno {field}"))?;
            continue;
        }
        let has_reasons = rows.iter().any(|row| row["reason"].is_string());
        line("")?;
        print(output, &columns[..4 + usize::from(has_reasons)], rows)?;
    }
    let left_out = list(&link["topics"]).iter();
    let left_out = left_out.flat_map(|topic| list(&topic["options_left_out"]));
    let left_out = std::collections::BTreeSet::from_iter(left_out.map(text));
    if !left_out.is_empty() {
        let names = Vec::from_iter(left_out).join(", ");
        line(&format!("\noptions that are not copied: {names}"))?;
    }
    for warning in list(&link["warnings"]) {
        line(&format!("warning: {}", text(warning)))?;
    }
    Ok(())
}

/// Prints the warnings of a response on standard error.
pub fn warn(answer: &Value) {
    for warning in list(&answer["warnings"]) {
        eprintln!("warning: {}", text(warning));
    }
}

/// Returns the last lines of `link create`: remarks that are no warnings, and the outcome of a
/// complete first copy.
pub fn summary(link: &Value) -> Vec<String> {
    let is_copying = |topic: &&Value| topic["state"] == "copying";
    let copies = Vec::from_iter(list(&link["topics"]).iter().filter(is_copying));
    let reasons = copies.iter().map(|topic| &topic["reason"]);
    let mut lines: Vec<String> = reasons
        .filter(|reason| reason.is_string() && !list(&link["warnings"]).contains(reason))
        .map(|reason| format!("note: {}", text(reason)))
        .collect();
    if link["lag"] == 0 {
        let groups = list(&link["groups"]).iter();
        let groups = groups.filter(|group| group["state"] != "not_copied");
        lines.push(format!(
            "{}: has caught up, and follows {} and {}",
            text(&link["name"]),
            counted(copies.len(), "topic"),
            counted(groups.count(), "group")
        ));
    }
    lines
}

/// Returns the progress of the first copy.
pub fn progress(link: &Value) -> Progress {
    let error = text(&link["error"]).to_owned();
    let has_group_behind = list(&link["groups"])
        .iter()
        .any(|it| it["state"] == "behind");
    match (text(&link["state"]), link["lag"].as_u64()) {
        ("failed", _) => Progress::Failed(error),
        ("retrying", _) => Progress::Retrying(error),
        ("paused", _) => Progress::Done,
        (_, Some(0)) if has_group_behind => Progress::Working("groups are behind".to_owned()),
        (_, Some(0)) => Progress::Done,
        (_, Some(lag)) => Progress::Working(format!("{} to copy", counted(lag, "offset"))),
        (_, None) => Progress::Working("the lag is not measured yet".to_owned()),
    }
}

/// Returns the words after "waiting" during the promotion of `topics`, or of all without any.
pub fn drain(link: &Value, topics: &[String]) -> String {
    let is_chosen =
        |topic: &&Value| topics.is_empty() || topics.iter().any(|it| topic["topic"] == *it);
    let chosen = list(&link["topics"]).iter().filter(is_chosen);
    let lag: u64 = chosen.filter_map(|topic| topic["lag"].as_u64()).sum();
    match (link["error"].as_str(), lag) {
        (Some(error), _) => format!("for the source: {error}"),
        (None, 0) => "until the source has been quiet for 5 seconds".to_owned(),
        (None, lag) => format!("for the last {}", counted(lag, "offset")),
    }
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_drain_counts_only_its_topics() {
        let link = json!({"topics": [{"topic": "a", "lag": 3}, {"topic": "b", "lag": 0}, {"topic": "c", "lag": 4}]});
        assert_eq!(drain(&link, &[]), "for the last 7 offsets");
        assert!(drain(&link, &["b".to_owned()]).contains("quiet"));
    }
}
