//! The folder of a table in the cluster's store. It is the table's catalog: a commit creates the
//! next metadata file if that is absent.

use crate::manifests::Listed;
use crate::name::{Kind, Name};
use crate::{Catalog, Error, Lake, Loaded, TableId};
use async_trait::async_trait;
use bytes::Bytes;
use iceberg::spec::{
    FormatVersion, Operation, PartitionSpec, Schema, Snapshot, SortOrder, Summary, TableMetadata,
    TableMetadataBuilder,
};
use iceberg::{TableRequirement, TableUpdate};
use millstream_record::crc32c;
use millstream_store::{CountingStore, Created, Error as StoreError, PART_BYTES, TABLES};
use object_store::ObjectMeta;
use object_store::path::Path;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

const METADATA: &str = "metadata";
const HINT: &str = "version-hint.text";
/// Metadata files that stay, for readers that have just looked up the newest one.
pub(crate) const VERSIONS_KEPT: u64 = 10;
/// Attempts to read a version before its writer has deleted it.
const READ_ATTEMPTS: usize = 8;
/// Property with the CRC-32C of the metadata file, computed with [`NO_CHECKSUM`] in its place.
const CHECKSUM: &str = "millstream.checksum";
const NO_CHECKSUM: &str = "00000000";

#[derive(Clone)]
pub(crate) struct Folder {
    pub lake: Lake,
    pub table: TableId,
    pub path: Path,
    pub url: String,
}

/// Returns the number in the path or URL of a metadata file.
pub(crate) fn version_in(location: &str) -> Option<u64> {
    let (_, file) = location.rsplit_once("/metadata/v")?;
    file.strip_suffix(".metadata.json")?.parse().ok()
}

fn version_of(object: &ObjectMeta) -> Option<u64> {
    version_in(object.location.as_ref())
}

impl Folder {
    pub fn new(lake: &Lake, table: &TableId) -> Self {
        let store = &lake.0.store.store;
        let tables = store.prefix().clone().join(TABLES);
        let id = table.topic_id.to_string();
        Self {
            lake: lake.clone(),
            table: table.clone(),
            url: format!("{}/{TABLES}/{}/{id}", store.url(), table.topic),
            path: tables.join(table.topic.as_str()).join(id),
        }
    }

    pub fn store(&self) -> &CountingStore {
        &self.lake.0.store
    }

    pub fn damaged(&self, object: impl std::fmt::Display, problem: impl Into<String>) -> Error {
        Error::Damaged {
            table: self.table.topic.clone(),
            object: format!("{}/{object}", self.url),
            problem: problem.into(),
        }
    }

    pub fn name_in(&self, url: &str) -> Result<Name, Error> {
        Name::parse(url).ok_or_else(|| self.damaged(url, "is not a file of the table"))
    }

    pub fn path_of(&self, name: Name) -> Path {
        self.path.clone().join(name.kind.folder()).join(name.file())
    }

    fn metadata_path(&self, file: &str) -> Path {
        self.path.clone().join(METADATA).join(file)
    }

    fn read_error(&self, object: impl std::fmt::Display, error: StoreError) -> Error {
        match error {
            StoreError::Missing { .. } => self.damaged(object, "is missing"),
            error => error.into(),
        }
    }

    pub async fn get_manifest(&self, name: Name) -> Result<Bytes, Error> {
        let content = self.store().get(&self.path_of(name)).await;
        let content = content.map_err(|error| self.read_error(name, error))?;
        if !name.matches(&content) {
            return Err(self.damaged(name, "has a wrong checksum"));
        }
        Ok(content)
    }

    /// Reads a range of a file of `size` bytes, without verifying it.
    pub async fn get_range(
        &self,
        name: Name,
        size: u64,
        range: Range<u64>,
    ) -> Result<Bytes, Error> {
        let path = self.path_of(name);
        let wanted = range.end - range.start;
        match self.store().get_range(&path, range).await {
            Ok(content) if content.len() as u64 == wanted => Ok(content),
            Ok(_) => Err(self.damaged(name, format!("has less than its {size} bytes"))),
            // The store refuses a range after the end like any other request.
            Err(error) => match self.store().size(&path).await {
                Ok(found) if found != size => {
                    Err(self.damaged(name, format!("has {found} bytes instead of {size}")))
                }
                _ => Err(self.read_error(name, error)),
            },
        }
    }

    /// Deletes an object, and aborts the upload if it is the note of one.
    pub async fn delete(&self, object: &Path) -> Result<(), Error> {
        self.store().abort_noted(object).await?;
        Ok(self.store().delete(object).await?)
    }

    pub async fn remove_unfinished(&self) -> Result<(), Error> {
        for folder in Kind::ALL.map(Kind::folder).into_iter().chain([METADATA]) {
            let prefix = self.path.clone().join(folder);
            self.store().remove_unfinished(&prefix).await?;
        }
        Ok(())
    }

    /// Lists the metadata files, oldest first.
    pub async fn versions(&self) -> Result<Vec<ObjectMeta>, Error> {
        let folder = self.path.clone().join(METADATA);
        let mut objects = self.store().list(&folder).await?;
        objects.retain(|object| version_of(object).is_some());
        objects.sort_by_key(version_of);
        Ok(objects)
    }

    pub async fn newest(&self) -> Result<Option<ObjectMeta>, Error> {
        Ok(self.versions().await?.pop())
    }

    /// Like [`Self::newest`], but fails if the version hint or the data files show that a later
    /// metadata file is missing. Otherwise a writer would delete the files of that version as
    /// orphans.
    pub async fn newest_of_all(&self) -> Result<Option<ObjectMeta>, Error> {
        // A version is written before its hint, and the first one before any file.
        let hint = match self.store().get(&self.metadata_path(HINT)).await {
            Ok(text) => String::from_utf8_lossy(&text).parse::<u64>().ok(),
            Err(StoreError::Missing { .. }) => None,
            Err(error) => return Err(error.into()),
        };
        let newest = self.newest().await?;
        if let Some(hint) = hint.filter(|hint| Some(*hint) > newest.as_ref().and_then(version_of)) {
            let file = format!("{METADATA}/{}", metadata_file(hint));
            return Err(self.damaged(file, "is missing"));
        }
        if newest.is_none() && !self.data_files().await?.is_empty() {
            return Err(self.damaged(METADATA, "is missing"));
        }
        Ok(newest)
    }

    /// Makes [`Self::newest_of_all`] accept a table that has lost metadata files, by deleting the
    /// version hint. If no metadata file is left, it also deletes **all data files of the table**,
    /// whose rows are then lost unless the log still has them. Call it only after the user has
    /// accepted that loss.
    pub async fn forget_missing(&self) -> Result<(), Error> {
        if self.newest().await?.is_none() {
            for file in self.data_files().await? {
                self.delete(&file.location).await?;
            }
        }
        self.delete(&self.metadata_path(HINT)).await
    }

    async fn data_files(&self) -> Result<Vec<ObjectMeta>, Error> {
        let folder = self.path.clone().join(Kind::Data.folder());
        Ok(self.store().list(&folder).await?)
    }

    /// Reads a version, and its manifests if they are wanted. If the writer has removed a part of
    /// it meanwhile, it reads the newest one.
    pub async fn read_from(
        &self,
        mut object: ObjectMeta,
        with_manifests: bool,
    ) -> Result<(Loaded, Vec<Listed>), Error> {
        for _ in 0..READ_ATTEMPTS {
            let version = version_of(&object).unwrap_or_default();
            let read = async {
                let loaded = self.read_version(version).await?;
                let manifests = if with_manifests {
                    self.manifests(&loaded.metadata).await?
                } else {
                    Vec::new()
                };
                Ok::<_, Error>((loaded, manifests))
            };
            match read.await {
                Err(error @ Error::Damaged { .. }) => match self.newest().await? {
                    Some(newest) if newest.location == object.location => return Err(error),
                    Some(newest) => object = newest,
                    None => break,
                },
                outcome => return outcome,
            }
        }
        Err(self.conflict())
    }

    pub async fn read_version(&self, version: u64) -> Result<Loaded, Error> {
        let file = metadata_file(version);
        let name = format!("{METADATA}/{file}");
        let content = self.store().get(&self.metadata_path(&file)).await;
        let content = content.map_err(|error| self.read_error(&name, error))?;
        let is_intact = |(place, crc): (Range<usize>, String)| content[place] == *crc.as_bytes();
        if !checksum(&content).is_some_and(is_intact) {
            return Err(self.damaged(&name, "has a wrong checksum"));
        }
        Ok(Loaded {
            metadata: Arc::new(serde_json::from_slice(&content).map_err(Error::iceberg)?),
            location: format!("{}/{name}", self.url),
        })
    }

    /// Writes the version hint unless it is right. A paused writer can have set it back.
    pub async fn repair_hint(&self, version: u64) -> Result<(), Error> {
        let found = self.store().get(&self.metadata_path(HINT)).await;
        if found.is_ok_and(|found| found == version.to_string()) {
            return Ok(());
        }
        self.write_hint(version).await
    }

    async fn write_hint(&self, version: u64) -> Result<(), Error> {
        let path = self.metadata_path(HINT);
        Ok(self.store().put(&path, version.to_string().into()).await?)
    }

    pub fn conflict(&self) -> Error {
        Error::Conflict {
            table: self.table.topic.clone(),
        }
    }

    async fn write_version(&self, version: u64, metadata: TableMetadata) -> Result<Loaded, Error> {
        let mut content = serde_json::to_vec(&metadata).map_err(Error::iceberg)?;
        if let Some((place, crc)) = checksum(&content) {
            content[place].copy_from_slice(crc.as_bytes());
        }
        let file = metadata_file(version);
        let path = self.metadata_path(&file);
        if self.store().create(&path, content.into()).await? == Created::Exists {
            return Err(self.conflict());
        }
        // A writer that was paused can create a version that had been deleted.
        let objects = self.versions().await?;
        let versions: Vec<u64> = objects.iter().filter_map(version_of).collect();
        if versions.last() != Some(&version) {
            return Err(self.conflict());
        }
        if version > 1 && !versions.contains(&(version - 1)) {
            // The table has been dropped.
            self.store().delete(&path).await?;
            return Err(self.conflict());
        }
        self.write_hint(version).await?;
        Ok(Loaded {
            metadata: Arc::new(metadata),
            location: format!("{}/{METADATA}/{file}", self.url),
        })
    }

    /// Sets the time of a change without a snapshot. The builder would read the system clock, and
    /// could then write metadata that goes back in time, which readers refuse.
    fn with_time(
        &self,
        builder: TableMetadataBuilder,
        base: Option<&TableMetadata>,
    ) -> Result<TableMetadataBuilder, Error> {
        let now = self.lake.0.runtime.clock.now().0;
        let marker = Snapshot::builder()
            .with_snapshot_id(0)
            .with_sequence_number(base.map_or(0, TableMetadata::last_sequence_number))
            .with_timestamp_ms(base.map_or(now, |base| now.max(base.last_updated_ms())))
            .with_manifest_list("")
            .with_summary(Summary {
                operation: Operation::Append,
                additional_properties: HashMap::new(),
            })
            .build();
        Ok(builder.add_snapshot(marker)?.remove_snapshots(&[0]))
    }
}

#[async_trait]
impl Catalog for Folder {
    async fn load(&self) -> Result<Option<Loaded>, Error> {
        match self.newest().await? {
            Some(newest) => Ok(Some(self.read_from(newest, false).await?.0)),
            None => Ok(None),
        }
    }

    async fn create(&self, schema: Schema) -> Result<Loaded, Error> {
        let properties = [
            (CHECKSUM, NO_CHECKSUM.to_owned()),
            (
                "write.metadata.previous-versions-max",
                (VERSIONS_KEPT - 1).to_string(),
            ),
        ];
        let properties = properties.map(|(name, value)| (name.to_owned(), value));
        let builder = TableMetadataBuilder::new(
            schema,
            PartitionSpec::unpartition_spec().into_unbound(),
            SortOrder::unsorted_order(),
            self.url.clone(),
            FormatVersion::V2,
            properties.into(),
        )?;
        let random = self.lake.0.runtime.random.next_u128().to_be_bytes();
        let builder = builder.assign_uuid(uuid::Builder::from_random_bytes(random).into_uuid());
        let metadata = self.with_time(builder, None)?.build()?.metadata;
        self.write_version(1, metadata).await
    }

    /// The requirements hold for `base`, and only its successor can be written.
    async fn commit(
        &self,
        base: &Loaded,
        _: Vec<TableRequirement>,
        updates: Vec<TableUpdate>,
    ) -> Result<Loaded, Error> {
        let version = version_in(&base.location).ok_or_else(|| self.conflict())?;
        let metadata = base.metadata.as_ref().clone();
        let mut builder = metadata.into_builder(Some(base.location.clone()));
        let is_snapshot = |update: &TableUpdate| matches!(update, TableUpdate::AddSnapshot { .. });
        if !updates.iter().any(is_snapshot) {
            builder = self.with_time(builder, Some(base.metadata.as_ref()))?;
        }
        for update in updates {
            builder = update.apply(builder)?;
        }
        let metadata = builder.build()?.metadata;
        self.write_version(version + 1, metadata).await
    }

    async fn get(&self, url: &str) -> Result<Bytes, Error> {
        self.get_manifest(self.name_in(url)?).await
    }

    async fn put(&self, url: &str, content: Bytes) -> Result<(), Error> {
        let path = self.path_of(self.name_in(url)?);
        if content.len() <= PART_BYTES || self.store().store.is_folder() {
            return Ok(self.store().put(&path, content).await?);
        }
        let mut upload = self.store().begin(&path).await?;
        for part in content.chunks(PART_BYTES) {
            if let Err(error) = upload.write(content.slice_ref(part)).await {
                upload.abort().await;
                return Err(error.into());
            }
        }
        Ok(upload.finish().await?)
    }
}

fn metadata_file(version: u64) -> String {
    format!("v{version}.metadata.json")
}

/// Returns the place of the checksum in a metadata file, and its right value.
fn checksum(content: &[u8]) -> Option<(Range<usize>, String)> {
    let key = format!("\"{CHECKSUM}\":\"");
    let start = std::str::from_utf8(content).ok()?.find(&key)? + key.len();
    let end = start + NO_CHECKSUM.len();
    let parts = [
        &content[..start],
        NO_CHECKSUM.as_bytes(),
        content.get(end..)?,
    ];
    Some((start..end, format!("{:08x}", crc32c(&parts))))
}
