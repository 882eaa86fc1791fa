//! Extracts the fenced blocks of a Markdown document, and the shell commands of a block.

use std::path::{Path, PathBuf};
use std::process::Command;

/// A fenced block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Block {
    /// Language after the opening fence.
    pub language: String,
    /// Content between the fences.
    pub text: String,
    /// Line number of the opening fence, starting at 1.
    pub line: usize,
}

/// Returns the root of the repository.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Returns the text of a page, given its path in the repository.
pub fn read(page: &str) -> String {
    std::fs::read_to_string(root().join(page)).unwrap_or_else(|error| panic!("{page}: {error}"))
}

/// Returns the fenced blocks of a Markdown text in order. Blocks in lists lose the indentation of
/// their fence.
#[must_use]
pub fn blocks(markdown: &str) -> Vec<Block> {
    let mut found = Vec::new();
    let mut open: Option<Block> = None;
    let mut indentation = 0;
    for (at, line) in markdown.lines().enumerate() {
        match (&mut open, line.trim_start().strip_prefix("```")) {
            (None, Some(language)) => {
                indentation = line.len() - line.trim_start().len();
                open = Some(Block {
                    language: language.trim().to_owned(),
                    text: String::new(),
                    line: at + 1,
                });
            }
            (Some(_), Some(_)) => found.extend(open.take()),
            (Some(block), None) => {
                block
                    .text
                    .push_str(line.get(indentation..).unwrap_or_default());
                block.text.push('\n');
            }
            (None, None) => {}
        }
    }
    assert!(open.is_none(), "the block of {open:?} has no end");
    found
}

/// Splits a block into commands. Each consists of as many lines as bash needs for a complete
/// command, so here-documents, quotes and continued lines stay together.
#[must_use]
pub fn commands(block: &Block) -> Vec<String> {
    let mut found = Vec::new();
    let mut partial = String::new();
    for line in block.text.lines() {
        partial.push_str(line);
        partial.push('\n');
        if !line.ends_with('\\') && is_complete(&partial) {
            found.push(std::mem::take(&mut partial).trim().to_owned());
        }
    }
    assert!(
        partial.is_empty(),
        "the block at line {} ends within a command:\n{partial}",
        block.line
    );
    found.retain(|command| !command.is_empty());
    found
}

/// Returns whether bash parses `text` as complete commands. It prints a warning for an open
/// here-document.
fn is_complete(text: &str) -> bool {
    let parsed = Command::new("bash")
        .args(["-n", "-c", text])
        .output()
        .expect("bash can be run");
    parsed.status.success() && parsed.stderr.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_are_found_with_their_language_and_line() {
        let found = blocks("text\n```sh\na\nb\n```\n`x`\n```text\nc\n```\n");
        let block = |language: &str, text: &str, line| Block {
            language: language.into(),
            text: text.into(),
            line,
        };
        assert_eq!(found, [block("sh", "a\nb\n", 2), block("text", "c\n", 7)]);
    }

    #[test]
    fn block_in_a_list_loses_its_indentation() {
        let found = blocks("1. step\n\n   ```sh\n   a \\\n       b\n\n   ```\n");
        assert_eq!(
            found,
            [Block {
                language: "sh".into(),
                text: "a \\\n    b\n\n".into(),
                line: 3
            }]
        );
    }

    #[test]
    fn commands_are_split_as_bash_parses_them() {
        let text = "cat > f <<'EOF'\nit's\n\nEOF\na 'b\nc' |\nd \\\n  e\nlast # comment\n";
        let block = Block {
            language: "sh".into(),
            text: text.into(),
            line: 1,
        };
        assert_eq!(
            commands(&block),
            [
                "cat > f <<'EOF'\nit's\n\nEOF",
                "a 'b\nc' |\nd \\\n  e",
                "last # comment"
            ]
        );
    }
}
