//! A generated Markdown page: contents, wrapped paragraphs, lists of definitions and code.

use super::REGENERATE;
use std::collections::BTreeMap;

const WIDTH: usize = 100;

/// A page whose contents list its sections.
#[derive(Default)]
pub struct Page {
    /// Text before the contents.
    opening: Vec<String>,
    contents: Vec<String>,
    /// Paragraphs, list items and other blocks, which empty lines separate.
    blocks: Vec<String>,
    /// The last heading.
    title: String,
    /// For the text of each definition of [`Self::list_once`], the heading of its first use.
    first_titles: BTreeMap<String, String>,
}

impl Page {
    /// Starts a page. `source` names the definitions that a contributor must edit to change it.
    pub fn new(title: &str, source: &str) -> Self {
        let note = format!("Generated from {source}. To update this page, run `{REGENERATE}`.");
        Self {
            opening: vec![format!("# {title}"), wrap(&note, "> ", "> ")],
            ..Self::default()
        }
    }

    /// Adds a heading that the contents list. Everything before the first section is the
    /// introduction.
    pub fn section(&mut self, title: &str, summary: &str) {
        if self.contents.is_empty() {
            self.opening.append(&mut self.blocks);
        }
        let separator = if summary.is_empty() { "" } else { ": " };
        self.contents.push(wrap(
            &format!("{}{separator}{summary}", link(title)),
            "- ",
            "  ",
        ));
        self.blocks.push(format!("## {title}"));
        self.title = title.to_owned();
    }

    pub fn subsection(&mut self, title: &str) {
        self.blocks.push(format!("### {title}"));
        self.title = title.to_owned();
    }

    pub fn paragraph(&mut self, markdown: &str) {
        self.blocks.push(wrap(markdown, "", ""));
    }

    pub fn code(&mut self, language: &str, code: &str) {
        self.blocks.push(format!("```{language}\n{code}\n```"));
    }

    /// Adds a block without wrapping it.
    #[cfg(feature = "sql")]
    pub fn verbatim(&mut self, markdown: String) {
        self.blocks.push(markdown);
    }

    /// Adds a list item with a name, its properties and its description.
    pub fn definition(
        &mut self,
        depth: usize,
        name: &str,
        properties: &[String],
        description: &str,
    ) {
        let properties = if properties.is_empty() {
            String::new()
        } else {
            format!(" ({})", properties.join("; "))
        };
        let indent = "  ".repeat(depth + 1);
        let colon = if description.is_empty() { "" } else { ":" };
        let item = wrap(
            &format!("`{name}`{properties}{colon} {description}"),
            &format!("{}- ", &indent[2..]),
            &indent,
        );
        match self.blocks.last_mut() {
            Some(list) if list.starts_with("- `") => *list = format!("{list}\n{item}"),
            _ => self.blocks.push(item),
        }
    }

    /// Adds the definition that `write` gives for each name. If an earlier section has the same
    /// one, this section only refers to it.
    pub fn list_once<T>(&mut self, items: Vec<(String, T)>, write: impl Fn(&mut Self, &T)) {
        let mut repeated = BTreeMap::<_, Vec<_>>::new();
        for (name, item) in items {
            let text = Self::text_of(|page| write(page, &item));
            if let Some(title) = self.first_titles.get(&text) {
                repeated.entry(title.clone()).or_default().push(name);
            } else {
                self.first_titles.insert(text, self.title.clone());
                write(self, &item);
            }
        }
        for (title, names) in repeated {
            self.paragraph(&format!("As for {}: {}.", link(&title), code_list(names)));
        }
    }

    /// Returns the text that `write` adds to an empty page, by which a caller finds repeats.
    pub fn text_of(write: impl FnOnce(&mut Self)) -> String {
        let mut page = Self::default();
        write(&mut page);
        page.render()
    }

    pub fn render(&self) -> String {
        [
            self.opening.join("\n\n"),
            self.contents.join("\n"),
            self.blocks.join("\n\n"),
        ]
        .join("\n\n")
            + "\n"
    }
}

/// Distributes items over titled groups. An item belongs to the first group with one of `prefixes`
/// (separated by spaces) at the start of its name. Items without a group form the last one,
/// "Other".
pub fn grouped<T>(
    mut items: Vec<T>,
    name: impl Fn(&T) -> &str,
    groups: &[(&'static str, &str)],
) -> Vec<(&'static str, Vec<T>)> {
    let mut result = Vec::new();
    for (title, prefixes) in groups {
        let (members, rest) = items.into_iter().partition(|item| {
            prefixes
                .split_whitespace()
                .any(|prefix| name(item).starts_with(prefix))
        });
        result.push((*title, members));
        items = rest;
    }
    result.push(("Other", items));
    result.retain(|(_, members)| !members.is_empty());
    result
}

/// Links to a heading of the same page, with GitHub's anchor.
pub fn link(title: &str) -> String {
    named_link(title, title)
}

pub fn named_link(text: &str, title: &str) -> String {
    let anchor = title.to_lowercase().replace(' ', "-");
    format!(
        "[{text}](#{})",
        anchor.replace(
            |letter: char| !letter.is_alphanumeric() && !"-_".contains(letter),
            ""
        )
    )
}

/// Formats values as code, separated by commas.
pub fn code_list(values: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    values
        .into_iter()
        .map(|value| format!("`{value}`"))
        .collect::<Vec<_>>()
        .join(", ")
}

/// Describes an inclusive range.
pub fn range<T: std::fmt::Display>(min: Option<T>, max: Option<T>) -> Option<String> {
    match (min, max) {
        (Some(min), Some(max)) => Some(format!("{min} to {max}")),
        (Some(min), None) => Some(format!("at least {min}")),
        (None, Some(max)) => Some(format!("at most {max}")),
        (None, None) => None,
    }
}

/// Converts a description for the terminal to one line of Markdown. Names of options, flags and
/// paths become code, and so do words that Markdown would interpret.
pub fn prose(text: &str) -> String {
    let words: Vec<String> = words(text).iter().map(|word| mark_code(word)).collect();
    let text = words.join(" ");
    // clap removes the final period.
    if text.is_empty() || text.ends_with('.') {
        text
    } else {
        text + "."
    }
}

fn mark_code(word: &str) -> String {
    let core = word
        .trim_start_matches(['(', '['])
        .trim_end_matches([')', ']', '.', ',', ';', ':']);
    let is_dotted_name =
        core.contains('.') && core.contains(|letter: char| letter.is_ascii_lowercase());
    let is_flag = core.starts_with('-') && !core.ends_with(|letter: char| letter.is_ascii_digit());
    let has_symbol =
        core.contains(['_', '*', '<', '\\', '{', '$', '=', '~']) || core.contains("://");
    if (is_dotted_name || is_flag || has_symbol) && !word.contains('`') {
        word.replacen(core, &format!("`{core}`"), 1)
    } else {
        word.to_owned()
    }
}

/// Splits at whitespace, except inside code spans.
fn words(text: &str) -> Vec<String> {
    let mut words: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match words.last_mut() {
            Some(last) if last.matches('`').count() % 2 == 1 => *last = format!("{last} {word}"),
            _ => words.push(word.to_owned()),
        }
    }
    words
}

fn wrap(text: &str, first_prefix: &str, prefix: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in words(text) {
        // These words would start a list or a quote at the start of a line.
        let is_marker = ["-", "+", ">", "1.", "1)"].contains(&word.as_str());
        match lines.last_mut() {
            Some(line) if line.len() + 1 + word.len() <= WIDTH || is_marker => {
                *line = format!("{line} {word}")
            }
            Some(_) => lines.push(format!("{prefix}{word}")),
            None => lines.push(format!("{first_prefix}{word}")),
        }
    }
    lines.join("\n")
}
