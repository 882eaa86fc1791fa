//! The demo's data files: those embedded in the binary, or those of `--flights`.

use millstream_command::Error;
use millstream_http::demo::TABLES;
use std::borrow::Cow;
use std::io::{BufRead, BufReader};
use std::path::Path;

/// A data file: CSV with a heading, compressed with zstd.
pub struct File {
    /// The subject, such as `weather`. The file's name is the subject with `.csv.zst`.
    pub table: &'static str,
    content: Cow<'static, [u8]>,
    /// The number of records.
    pub rows: i64,
}

/// Returns the embedded files, or the files of the same names in `folder`.
///
/// # Errors
/// Fails if a file is missing or is not compressed with zstd, and names its path.
pub fn files(folder: Option<&Path>) -> Result<Vec<File>, Error> {
    TABLES
        .iter()
        .map(|(table, embedded)| File::read(table, embedded, folder))
        .collect()
}

impl File {
    fn read(
        table: &'static str,
        embedded: &'static [u8],
        folder: Option<&Path>,
    ) -> Result<Self, Error> {
        let name = format!("{table}.csv.zst");
        let path = folder.map_or_else(|| name.clone().into(), |folder| folder.join(&name));
        let content = match folder {
            None => Cow::Borrowed(embedded),
            Some(_) => Cow::Owned(
                std::fs::read(&path).map_err(|error| Error::file("read", &path, &error))?,
            ),
        };
        let rows = rows(&content).map_err(|error| Error::file("decompress", &path, &error))?;
        Ok(Self {
            table,
            content,
            rows,
        })
    }

    pub fn name(&self) -> String {
        format!("{}.csv.zst", self.table)
    }

    /// Writes the compressed content to `path`.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn write(&self, path: &Path) -> Result<(), Error> {
        std::fs::write(path, &self.content).map_err(|error| Error::file("write", path, &error))
    }
}

/// Counts the lines after the heading.
fn rows(content: &[u8]) -> std::io::Result<i64> {
    let mut lines = BufReader::with_capacity(1 << 20, zstd::Decoder::with_buffer(content)?);
    let mut count = 0;
    while lines.skip_until(b'\n')? > 0 {
        count += 1;
    }
    Ok((count - 1).max(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_embedded_files_have_the_documented_number_of_rows() {
        let rows: Vec<i64> = files(None).unwrap().iter().map(|file| file.rows).collect();
        assert_eq!(rows, [16, 1_458, 26_115, 336_776]);
    }

    #[test]
    fn a_file_that_is_missing_or_not_compressed_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let refused = || files(Some(folder.path())).err().unwrap().to_string();
        let path = folder.path().join("airlines.csv.zst");
        assert!(
            refused().starts_with(&format!("can't read {}", path.display())),
            "{}",
            refused()
        );
        std::fs::write(&path, "carrier,name\n").unwrap();
        assert!(
            refused().starts_with(&format!("can't decompress {}", path.display())),
            "{}",
            refused()
        );
    }
}
