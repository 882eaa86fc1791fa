//! Directory listing of a partition's folder. It is read once at opening, which avoids a check for
//! each file.

use crate::error::Error;
use crate::names::{self, Suffix};
use millstream_runtime::{Disk, EntryKind, Runtime};
use millstream_types::Offset;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;

/// Files of a folder.
#[derive(Default)]
pub struct Listing {
    names: BTreeSet<String>,
    /// Files that are named after an offset.
    at_offsets: Vec<(Offset, Suffix)>,
}

impl Listing {
    /// Lists the files of a folder. Creates the folder if it does not exist.
    pub async fn of(disk: &dyn Disk, folder: &Path) -> Result<Self, Error> {
        let entries = match disk.read_dir(folder).await {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                disk.create_dir_all(folder)
                    .await
                    .map_err(Error::io("make", folder))?;
                return Ok(Self::default());
            }
            Err(error) => return Err(Error::io("list", folder)(error)),
        };
        let files = entries
            .into_iter()
            .filter(|(_, kind)| *kind == EntryKind::File);
        Ok(Self::from_names(files.map(|(name, _)| name).collect()))
    }

    /// Creates a listing from file names.
    pub fn from_names(names: BTreeSet<String>) -> Self {
        let at_offsets = names.iter().filter_map(|name| names::parse(name)).collect();
        Self { names, at_offsets }
    }

    /// Returns the base offsets of the segments in order.
    pub fn segments(&self) -> Vec<Offset> {
        // File names have the offset with leading zeros and are sorted.
        self.of_kind(Suffix::Log).collect()
    }

    pub const fn names(&self) -> &BTreeSet<String> {
        &self.names
    }

    pub fn has(&self, name: &str) -> bool {
        self.names.contains(name)
    }

    fn of_kind(&self, wanted: Suffix) -> impl Iterator<Item = Offset> {
        self.at_offsets
            .iter()
            .filter(move |(_, kind)| *kind == wanted)
            .map(|(at, _)| *at)
    }

    pub fn snapshots(&self) -> impl Iterator<Item = Offset> {
        self.of_kind(Suffix::Snapshot)
    }

    /// Returns the base offsets of the offset and time indexes, including those without a segment.
    pub fn indexes(&self) -> impl Iterator<Item = Offset> {
        self.of_kind(Suffix::Index)
            .chain(self.of_kind(Suffix::TimeIndex))
    }

    /// Returns whether the segment at `base` has both indexes.
    pub fn has_indexes(&self, base: Offset) -> bool {
        [Suffix::Index, Suffix::TimeIndex]
            .into_iter()
            .all(|kind| self.of_kind(kind).any(|at| at == base))
    }

    /// Returns the base offsets of the transaction indexes that [`Listing::remove_leftovers`]
    /// keeps.
    pub fn txn_indexes(&self) -> BTreeSet<Offset> {
        let bases: BTreeSet<Offset> = self.of_kind(Suffix::Log).collect();
        self.of_kind(Suffix::TxnIndex)
            .filter(|base| bases.contains(base))
            .collect()
    }

    /// Removes leftover files.
    pub async fn remove_leftovers(&self, runtime: &Runtime, folder: &Path) -> Result<(), Error> {
        let bases: BTreeSet<Offset> = self.of_kind(Suffix::Log).collect();
        for name in &self.names {
            let is_orphan = match names::parse(name) {
                Some((base, Suffix::Index | Suffix::TimeIndex | Suffix::TxnIndex)) => {
                    !bases.contains(&base)
                }
                Some((_, Suffix::Log | Suffix::Snapshot)) | None => false,
            };
            if is_orphan || names::is_leftover(name) {
                let path = folder.join(name);
                runtime
                    .disk
                    .remove_file(&path)
                    .await
                    .map_err(Error::io("remove", &path))?;
            }
        }
        Ok(())
    }
}
