//! Finds rotated files in the folder of a log file: earlier files that were renamed, copied or
//! compressed. These functions block.

use crate::position::{Identity, modified_us};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fs::Metadata;
use std::io;
use std::path::{Path, PathBuf};

/// Extensions of compressed files that the source can read, and of those that it cannot.
const READABLE: [&str; 3] = [".gz", ".zst", ".zstd"];
const UNREADABLE: [&str; 6] = [".xz", ".bz2", ".lz4", ".lzma", ".Z", ".zip"];

/// Another file in the folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Sibling {
    pub path: PathBuf,
    pub identity: Identity,
    pub modified_us: i64,
    /// Set if the name is that of a rotated file.
    pub is_rotated: bool,
    /// Set if the name starts with the whole name of the log: `app.log.1`, but not `app-1.log`.
    pub extends_name: bool,
}

impl Sibling {
    /// Returns whether the file is uncompressed or has a supported compression.
    pub fn is_readable(&self) -> bool {
        !UNREADABLE.iter().any(|end| self.name().ends_with(end))
    }

    /// Sort key for the order in which files were written. If two files have the same modification
    /// time, the file with the higher number is older.
    pub fn order(&self) -> (i64, Reverse<&Path>) {
        (self.modified_us, Reverse(&self.path))
    }

    pub fn name(&self) -> String {
        self.path
            .file_name()
            .map(|name| name.to_string_lossy().into_owned())
            .unwrap_or_default()
    }
}

/// Returns the regular files next to `path`, oldest first. If `path` is a symbolic link, the folder
/// of its target is included. So is the subfolder `old_folder`.
pub(crate) fn siblings(path: &Path, old_folder: Option<&str>) -> io::Result<Vec<Sibling>> {
    let target = std::fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let is_link = path.is_symlink();
    let mut siblings = Vec::new();
    let moved = old_folder.and_then(|folder| in_subfolder(&target, folder));
    for path in BTreeSet::from([path, &target])
        .into_iter()
        .chain(moved.as_deref())
    {
        let (Some(folder), Some(name)) = (
            path.parent(),
            path.file_name().map(|name| name.to_string_lossy()),
        ) else {
            continue;
        };
        let entries = match std::fs::read_dir(folder) {
            // The file may be readable although its folder is not. Rotated files then cannot be
            // found.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => continue,
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            let other = entry.path();
            // Skip files that a rotation removes during the listing.
            let Some(metadata) = entry.metadata().ok().filter(Metadata::is_file) else {
                continue;
            };
            if other != path && other != target {
                let other_name = entry.file_name().to_string_lossy().into_owned();
                siblings.push(Sibling {
                    identity: Identity::of(&metadata),
                    modified_us: modified_us(&metadata),
                    is_rotated: is_rotated(&name, &other_name)
                        || is_link && has_other_date(&name, &other_name),
                    extends_name: other_name.starts_with(&*name),
                    path: other,
                });
            }
        }
    }
    siblings.sort_by(|left, right| left.order().cmp(&right.order()));
    // A folder with both the link and its target is listed twice.
    siblings.dedup_by(|second, first| {
        let is_same = second.path == first.path;
        first.is_rotated |= is_same && second.is_rotated;
        is_same
    });
    Ok(siblings)
}

/// Returns the names of the folders next to `path` that may have its rotated files.
pub(crate) fn old_folders(path: &Path) -> Vec<String> {
    let target = std::fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let entries = target.parent().and_then(|folder| folder.read_dir().ok());
    let names = entries.into_iter().flatten().flatten();
    let names = names.filter_map(|entry| entry.file_name().into_string().ok());
    names
        .filter(|name| in_subfolder(&target, name).is_some())
        .collect()
}

/// Returns a name without the extension of its compression, if it has one.
pub(crate) fn strip_compression(name: &str) -> Option<&str> {
    READABLE
        .iter()
        .chain(&UNREADABLE)
        .find_map(|end| name.strip_suffix(end))
}

/// Returns the path that the log would have in a folder next to it. Returns `None` if there is no
/// such folder, or if it has a log of that name, to which its rotated files then belong.
fn in_subfolder(path: &Path, folder: &str) -> Option<PathBuf> {
    let folder = path.with_file_name(folder);
    let moved = folder.join(path.file_name()?);
    (folder.symlink_metadata().ok()?.is_dir() && !moved.exists()).then_some(moved)
}

/// Returns whether `other` is a rotated file of `name`: it has an additional number or date, before
/// or after its extension, and may be compressed.
fn is_rotated(name: &str, other: &str) -> bool {
    let plain = strip_compression(other);
    let (stem, extension) = name
        .rfind('.')
        .filter(|at| *at > 0)
        .map_or((name, ""), |at| name.split_at(at));
    let other = match plain {
        Some(plain) if plain == name => return true,
        Some(plain) => plain,
        None => other,
    };
    let behind = other.strip_prefix(name);
    let within = other
        .strip_prefix(stem)
        .and_then(|rest| rest.strip_suffix(extension));
    [behind, within]
        .into_iter()
        .flatten()
        .any(is_rotation_suffix)
}

/// Returns whether `name` has a date and `other` differs from it only in digits, like the
/// successive targets of a link to the current log.
fn has_other_date(name: &str, other: &str) -> bool {
    const DATE_DIGITS_MIN: usize = 6;
    let other = strip_compression(other).unwrap_or(other);
    let is_alike =
        |(one, two): (u8, u8)| one == two || one.is_ascii_digit() && two.is_ascii_digit();
    name.bytes().filter(u8::is_ascii_digit).count() >= DATE_DIGITS_MIN
        && name.len() == other.len()
        && name.bytes().zip(other.bytes()).all(is_alike)
}

/// Returns whether the text marks a rotated file: ".1", "-20260131", ".2026-01-31_23".
fn is_rotation_suffix(text: &str) -> bool {
    text.starts_with(['.', '-', '_'])
        && text.ends_with(|last: char| last.is_ascii_digit())
        && text
            .chars()
            .all(|letter| letter.is_ascii_digit() || matches!(letter, '.' | '-' | '_' | ':' | 'T'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_from_rotation_tools_are_recognized() {
        for other in [
            "app.log.1",
            "app.log.2.gz",
            "app.log-20260131",
            "app.log-20260131-1769817600.zst",
            "app-20260131.log",
            "app.2026-01-31.0.log.gz",
            "app.log.2026-01-31T10:00",
            "app.log.gz",
            "app.log.3.xz",
        ] {
            assert!(is_rotated("app.log", other), "{other}");
        }
        for other in [
            "app.log",
            "app.log.bak",
            "app.log~",
            "app2.log",
            "application.log.1",
            "app.log.1.txt",
            "app.log.offset",
            "b.log.1",
        ] {
            assert!(!is_rotated("app.log", other), "{other}");
        }
        assert!(
            is_rotated("messages", "messages-20260131") && !is_rotated("messages", "messages2")
        );
        assert!(is_rotated(".log", ".log.1") && !is_rotated(".log", "app.1"));
    }
}
