//! Folders of a node: `data.dir` and Kafka's `log.dirs`.

use super::SettingsError;
use std::path::{Path, PathBuf};

/// Returns the folders of `log.dirs` except the first, in order.
pub(super) fn additional(first: &Path, log_dirs: &str) -> Result<Vec<PathBuf>, SettingsError> {
    let first = absolute(first);
    let mut others: Vec<PathBuf> = Vec::new();
    for folder in log_dirs
        .split(',')
        .map(str::trim)
        .filter(|folder| !folder.is_empty())
    {
        let folder = absolute(Path::new(folder));
        if others.contains(&folder) || folder.to_string_lossy().contains('\n') {
            let expected = format!(
                "different folders, separated by commas; {} appears twice or has a line break",
                folder.display()
            );
            return Err(SettingsError::Value {
                name: "log.dirs",
                value: log_dirs.to_owned(),
                expected,
            });
        }
        if folder != first {
            others.push(folder);
        }
    }
    Ok(others)
}

/// Formats all folders for DescribeConfigs.
pub(super) fn list(first: &Path, others: &[PathBuf]) -> String {
    let all = std::iter::once(absolute(first)).chain(others.iter().cloned());
    all.map(|folder| folder.display().to_string())
        .collect::<Vec<_>>()
        .join(",")
}

/// Makes the path absolute, as Kafka shows it. The path stays unchanged if there is no working
/// directory.
pub(crate) fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_dirs_may_omit_the_first_folder() {
        let first = Path::new("/d1");
        for named in ["/d2, /d3", "/d1,/d2,/d3", "/d2,/d1,/d3,"] {
            let others = additional(first, named).unwrap();
            assert_eq!(
                others,
                [PathBuf::from("/d2"), PathBuf::from("/d3")],
                "{named}"
            );
            assert_eq!(list(first, &others), "/d1,/d2,/d3");
        }
        assert!(additional(first, "").unwrap().is_empty());
    }

    #[test]
    fn a_folder_named_twice_is_refused() {
        let error = additional(Path::new("/d1"), "/d2,/d3,/d2")
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("for log.dirs: expected different folders")
                && error.contains("/d2 appears twice"),
            "{error}"
        );
    }

    #[test]
    fn folders_are_listed_as_absolute_paths() {
        assert!(list(Path::new("data"), &[]).starts_with('/'));
    }
}
