//! Results of tests as JUnit XML, which CI systems show.

use std::time::Duration;

pub struct Outcome {
    pub name: String,
    pub time: Duration,
    pub failure: Option<String>,
}

pub fn report(project: &str, outcomes: &[Outcome]) -> String {
    let project = escape(project);
    let failures = outcomes.iter().filter(|one| one.failure.is_some()).count();
    let time: Duration = outcomes.iter().map(|one| one.time).sum();
    let mut xml = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites>\n\
         <testsuite name=\"{project}\" tests=\"{}\" failures=\"{failures}\" time=\"{:.3}\">\n",
        outcomes.len(),
        time.as_secs_f64()
    );
    for outcome in outcomes {
        xml += &format!(
            "<testcase classname=\"{project}\" name=\"{}\" time=\"{:.3}\">",
            escape(&outcome.name),
            outcome.time.as_secs_f64()
        );
        if let Some(failure) = outcome.failure.as_deref().map(escape) {
            let first = failure.lines().next().unwrap_or_default();
            xml += &format!("<failure message=\"{first}\">{failure}</failure>");
        }
        xml += "</testcase>\n";
    }
    xml + "</testsuite>\n</testsuites>\n"
}

/// XML has no form for most control characters, so they are replaced.
fn escape(text: &str) -> String {
    let is_forbidden = |letter: char| {
        letter.is_control() && !letter.is_ascii_whitespace()
            || matches!(letter, '\u{c}' | '\u{fffe}' | '\u{ffff}')
    };
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
        .replace(is_forbidden, "\u{fffd}")
}
