//! The manifests of a snapshot: reading them, and building those of the next one.

mod stand_in;

use crate::Error;
use crate::error::compute;
use crate::folder::Folder;
use crate::name::{Kind, Name};
use bytes::Bytes;
use iceberg::io::FileIO;
use iceberg::spec::{
    DataFile, DataFileBuilder, FormatVersion, Literal, Manifest, ManifestContentType, ManifestFile,
    ManifestList, ManifestListWriter, PartitionSpecRef, PrimitiveLiteral, Schema, TableMetadata,
};
use millstream_runtime::Random;
use stand_in::StandIn;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Files in a full manifest. A commit rewrites the one that is not full.
const MANIFEST_FILES: usize = 128;
/// Estimated memory of a file's entry, and of the statistics of one of its columns.
const ENTRY_BYTES: usize = 1024;
const COLUMN_BYTES: usize = 256;
/// Path in the memory to which the `iceberg` crate writes.
const SCRATCH: &str = "memory://manifest";

/// A data file or a delete file.
#[derive(Clone)]
pub(crate) struct Entry {
    pub name: Name,
    pub file: Arc<DataFile>,
    /// The snapshot that added the file. Both numbers are 0 until its commit.
    pub snapshot_id: i64,
    pub sequence_number: i64,
}

impl Entry {
    /// Returns the least and the greatest value of a column of integers, dates or timestamps.
    pub fn bounds(&self, field_id: i32) -> Option<(i64, i64)> {
        let integer = |literal: &PrimitiveLiteral| match literal {
            PrimitiveLiteral::Int(value) => Some(i64::from(*value)),
            PrimitiveLiteral::Long(value) => Some(*value),
            _ => None,
        };
        let lower = integer(self.file.lower_bounds().get(&field_id)?.literal())?;
        let upper = integer(self.file.upper_bounds().get(&field_id)?.literal())?;
        Some((lower, upper))
    }
}

/// A manifest and its live files. Those of an outside table are not read.
#[derive(Clone)]
pub(crate) struct Listed {
    pub manifest: ManifestFile,
    pub entries: Arc<[Entry]>,
}

/// A data file and its only delete file.
#[derive(Clone)]
pub(crate) struct Live {
    pub data: Entry,
    pub deletes: Option<Entry>,
}

impl Live {
    /// Returns the data files among `entries` in the order in which they were first added.
    pub fn all<'a>(entries: impl Iterator<Item = &'a Entry>) -> Vec<Self> {
        let (mut data, deletes): (Vec<&Entry>, Vec<&Entry>) =
            entries.partition(|entry| entry.name.kind == Kind::Data);
        let deletes = deletes.into_iter().map(|one| (one.name.order, one));
        let mut deletes: BTreeMap<u64, &Entry> = deletes.collect();
        data.sort_by_key(|entry| entry.name.order);
        let live = data.into_iter().map(|data| Self {
            data: data.clone(),
            deletes: deletes.remove(&data.name.order).cloned(),
        });
        live.collect()
    }

    /// Returns the partition value in a topic's own table: the number of an hour, day or month.
    pub fn period(&self) -> Option<i32> {
        match self.data.file.partition().iter().next()?? {
            Literal::Primitive(PrimitiveLiteral::Int(period)) => Some(*period),
            _ => None,
        }
    }

    pub fn deleted_rows(&self) -> u64 {
        let deletes = self.deletes.as_ref();
        deletes.map_or(0, |deletes| deletes.file.record_count())
    }
}

/// Files that a snapshot adds and removes.
#[derive(Clone, Default)]
pub(crate) struct FileChange {
    pub added: Vec<Entry>,
    pub removed: BTreeMap<Name, Entry>,
}

impl FileChange {
    pub fn is_empty(&self) -> bool {
        self.added.is_empty() && self.removed.is_empty()
    }

    pub fn remove(&mut self, entry: &Entry) {
        match self.added.iter().position(|one| one.name == entry.name) {
            Some(index) => drop(self.added.remove(index)),
            None => drop(self.removed.insert(entry.name, entry.clone())),
        }
    }

    pub fn remove_with_deletes(&mut self, file: &Live) {
        for entry in file.deletes.iter().chain([&file.data]) {
            self.remove(entry);
        }
    }
}

/// Returns the estimated memory of the entry of a file with so many columns.
#[must_use]
pub const fn entry_bytes(columns: usize) -> usize {
    ENTRY_BYTES + COLUMN_BYTES * columns
}

pub(crate) fn parse_list(content: &[u8]) -> Result<Vec<ManifestFile>, Error> {
    let list = ManifestList::parse_with_version(content, FormatVersion::V2)?;
    Ok(list.consume_entries().into_iter().collect())
}

impl Folder {
    /// Reads the manifests of the current snapshot.
    pub(crate) async fn manifests(&self, metadata: &TableMetadata) -> Result<Vec<Listed>, Error> {
        let mut all = Vec::new();
        if let Some(snapshot) = metadata.current_snapshot() {
            for manifest in self.list(self.name_in(snapshot.manifest_list())?).await? {
                let entries = self.entries(self.name_in(&manifest.manifest_path)?).await?;
                all.push(Listed { manifest, entries });
            }
        }
        Ok(all)
    }

    pub(crate) async fn list(&self, name: Name) -> Result<Vec<ManifestFile>, Error> {
        parse_list(&self.get_manifest(name).await?)
    }

    /// Returns the live files of a manifest.
    pub(crate) async fn entries(&self, name: Name) -> Result<Arc<[Entry]>, Error> {
        let shared = &self.lake.0;
        let cached = shared.manifests.lock().get(&name);
        if let Some(entries) = cached {
            return Ok(entries);
        }
        let content = self.get_manifest(name).await?;
        let parse = async move { Manifest::parse_avro(&content).map_err(Error::from) };
        let manifest = compute(&shared.runtime, parse).await?;
        let mut entries = Vec::new();
        let mut bytes = ENTRY_BYTES;
        for entry in manifest.entries().iter().filter(|entry| entry.is_alive()) {
            bytes += entry_bytes(entry.data_file.value_counts().len());
            // `Draft` writes both numbers into every entry.
            entries.push(Entry {
                name: self.name_in(entry.file_path())?,
                file: Arc::new(entry.data_file.clone()),
                snapshot_id: entry.snapshot_id.unwrap_or_default(),
                sequence_number: entry.sequence_number.unwrap_or_default(),
            });
        }
        let entries: Arc<[Entry]> = entries.into();
        let mut cache = shared.manifests.lock();
        cache.insert(name, entries.clone(), bytes as u64);
        Ok(entries)
    }
}

/// The next snapshot of a table.
pub(crate) struct Draft {
    pub metadata: Arc<TableMetadata>,
    pub schema: Arc<Schema>,
    /// Spec of the live files. The removed ones have that of `metadata`.
    pub spec: PartitionSpecRef,
    pub snapshot_id: i64,
    /// URL of the folder of manifests.
    pub folder: String,
    /// Set if the entries of all manifests are known, so that small ones can be merged.
    pub merges_manifests: bool,
    pub random: Arc<dyn Random>,
}

/// Manifests of a snapshot.
pub(crate) struct Built {
    pub manifests: Vec<Listed>,
    /// URL of their list.
    pub list: String,
    /// New objects by URL.
    pub objects: Vec<(String, Bytes)>,
}

impl Draft {
    /// Builds the manifests that `change` makes of `manifests`. It does no I/O.
    pub async fn build(
        self,
        mut manifests: Vec<Listed>,
        change: FileChange,
    ) -> Result<Built, Error> {
        let mut objects = Vec::new();
        for (kind, content) in [
            (Kind::Data, ManifestContentType::Data),
            (Kind::Deletes, ManifestContentType::Deletes),
        ] {
            let (live, removed) = self.take_entries(&mut manifests, &change, (kind, content));
            let mut chunks: Vec<&[Entry]> = live.chunks(MANIFEST_FILES).collect();
            // A manifest has only one spec.
            let is_spec_new = self.spec.spec_id() != self.metadata.default_partition_spec_id();
            if (chunks.is_empty() || is_spec_new) && !removed.is_empty() {
                chunks.push(&[]);
            }
            let count = chunks.len();
            for (number, chunk) in (1..).zip(chunks) {
                let removed = if number == count { &removed[..] } else { &[] };
                let (manifest, bytes) = self.manifest(content, chunk, removed).await?;
                objects.push((manifest.manifest_path.clone(), bytes));
                let entries = chunk.into();
                manifests.push(Listed { manifest, entries });
            }
        }
        let bytes = self.list(&manifests).await?;
        let list = self.url_of(&bytes);
        objects.push((list.clone(), bytes));
        Ok(Built {
            manifests,
            list,
            objects,
        })
    }

    /// Takes the manifests of one kind that are written again. Returns the live and the removed
    /// files for the new ones.
    fn take_entries(
        &self,
        manifests: &mut Vec<Listed>,
        change: &FileChange,
        (kind, content): (Kind, ManifestContentType),
    ) -> (Vec<Entry>, Vec<Entry>) {
        let added = change.added.iter().filter(|entry| entry.name.kind == kind);
        let mut entries: Vec<Entry> = added.cloned().collect();
        for entry in &mut entries {
            entry.snapshot_id = self.snapshot_id;
            entry.sequence_number = self.metadata.next_sequence_number();
        }
        let removed = change.removed.keys().filter(|name| name.kind == kind);
        let removed: BTreeSet<&Name> = removed.collect();
        let is_changed = !entries.is_empty() || !removed.is_empty();
        manifests.retain(|listed| {
            let count = listed.entries.len();
            let is_touched = listed.entries.iter().any(|one| removed.contains(&one.name));
            let is_taken = self.merges_manifests
                && listed.manifest.content == content
                && (count == 0 || is_touched || (is_changed && count < MANIFEST_FILES));
            if is_taken {
                entries.extend(listed.entries.iter().cloned());
            }
            !is_taken
        });
        entries.sort_by_key(|entry| entry.name);
        let is_live = |entry: &Entry| !removed.contains(&entry.name);
        entries.into_iter().partition(is_live)
    }

    async fn manifest(
        &self,
        content: ManifestContentType,
        live: &[Entry],
        removed: &[Entry],
    ) -> Result<(ManifestFile, Bytes), Error> {
        let memory = FileIO::new_with_memory();
        let stand_in = StandIn {
            schema: &self.schema,
            spec: match live {
                [] => self.metadata.default_partition_spec(),
                _ => &self.spec,
            },
        };
        let builder = stand_in.builder(memory.new_output(SCRATCH)?, self.snapshot_id)?;
        let mut writer = match content {
            ManifestContentType::Data => builder.build_v2_data(),
            ManifestContentType::Deletes => builder.build_v2_deletes(),
        };
        let spec = |entry: &Entry| (entry.file.as_ref().clone(), entry.sequence_number);
        for entry in live {
            let (file, number) = spec(entry);
            if entry.snapshot_id == self.snapshot_id {
                writer.add_file(file, number)?;
            } else {
                writer.add_existing_file(file, entry.snapshot_id, number, Some(number))?;
            }
        }
        for (file, number) in removed.iter().map(spec) {
            // The bounds of a removed file can be the values of an erased row.
            let file = DataFileBuilder::default()
                .content(file.content_type())
                .file_path(file.file_path().to_owned())
                .file_format(file.file_format())
                .partition(file.partition().clone())
                .record_count(file.record_count())
                .file_size_in_bytes(file.file_size_in_bytes())
                .referenced_data_file(file.referenced_data_file())
                .build()
                .map_err(Error::iceberg)?;
            // Despite its name, this marks a file of any kind as removed.
            writer.add_delete_file(file, number, Some(number))?;
        }
        let mut manifest = writer.write_manifest_file().await?;
        let input = memory.new_input(SCRATCH)?;
        let bytes = stand_in.replace(&mut manifest, &input.read().await?)?;
        let numbers = live.iter().map(|entry| entry.sequence_number);
        manifest.manifest_path = self.url_of(&bytes);
        manifest.sequence_number = self.metadata.next_sequence_number();
        manifest.min_sequence_number = numbers.min().unwrap_or(manifest.sequence_number);
        Ok((manifest, bytes))
    }

    async fn list(&self, manifests: &[Listed]) -> Result<Bytes, Error> {
        let memory = FileIO::new_with_memory();
        let output = memory.new_output(SCRATCH)?;
        let mut writer = ManifestListWriter::v2(
            output.writer().await?,
            self.snapshot_id,
            self.metadata.current_snapshot_id(),
            self.metadata.next_sequence_number(),
        );
        writer.add_manifests(manifests.iter().map(|listed| listed.manifest.clone()))?;
        writer.close().await?;
        let input = memory.new_input(SCRATCH)?;
        Ok(input.read().await?)
    }

    fn url_of(&self, content: &[u8]) -> String {
        let order = self.metadata.next_sequence_number().unsigned_abs();
        let name = Name::new(Kind::Manifest, order, self.random.next_u128(), content);
        format!("{}/{}", self.folder, name.file())
    }
}
