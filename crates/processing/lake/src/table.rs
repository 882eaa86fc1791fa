//! A table that is open for writing.

use crate::evolve::Evolution;
use crate::folder::Folder;
use crate::maintain::Upkeep;
use crate::manifests::{Entry, FileChange, Listed, Live};
use crate::name::{Kind, Name};
use crate::publish::Change;
use crate::{Advance, Catalog, Encoded, Encoder, Error, Lake, Loaded, Progress};
use crate::{Partitioner, Snapshot, TableId};
use arrow::datatypes::SchemaRef;
use futures::future::try_join_all;
use iceberg::spec::{FormatVersion, PartitionSpecRef, Schema, TableMetadata};
use millstream_runtime::Runtime;
use millstream_types::{Offset, PartitionIndex};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A writer's claim to a table.
pub struct Claim {
    pub table: TableId,
    pub columns: Columns,
}

/// Columns of a topic.
#[derive(Debug, Clone)]
pub struct Columns {
    pub schema: SchemaRef,
    /// Identifies the registered schemas that decode the records.
    pub decoder: String,
}

/// A table that is open for writing. After an error or a cancelled call, the caller drops it with
/// all uncommitted rows, opens it again, and continues at [`Table::progress`].
pub struct Table {
    pub(crate) runtime: Runtime,
    pub(crate) id: TableId,
    pub(crate) catalog: Arc<dyn Catalog>,
    /// Set for a table in the cluster's store. An outside catalog maintains its tables itself.
    pub(crate) folder: Option<Folder>,
    pub(crate) loaded: Loaded,
    pub(crate) progress: Progress,
    pub(crate) columns: Columns,
    /// Manifests of the current snapshot; none for an outside table.
    pub(crate) manifests: Vec<Listed>,
    pub(crate) staged: Staged,
    /// Set from the start of a commit until its success. A failed commit can still arrive, so
    /// nothing may be built on the known state, or deleted because of it.
    pub(crate) is_uncertain: bool,
    pub(crate) upkeep: Upkeep,
    pub(crate) rebuild: Option<Rebuild>,
}

/// A rebuild in progress. Meanwhile commits only change the progress in memory.
pub(crate) struct Rebuild {
    schema: Arc<Schema>,
    /// Set if the rebuild changes the spec.
    pub spec: Option<PartitionSpecRef>,
    pub published: Progress,
}

/// Changes for the next [`Table::commit`].
#[derive(Default)]
pub(crate) struct Staged {
    pub files: FileChange,
    pub clamped: u64,
    notes: Option<String>,
}

impl Table {
    /// Opens or creates a table in the cluster's store. An existing one keeps its columns, and
    /// gets an empty commit, which makes the commits of all former writers fail.
    ///
    /// # Errors
    /// [`Error::Damaged`], and those of a commit.
    pub async fn open(lake: &Lake, claim: Claim) -> Result<Self, Error> {
        let folder = Folder::new(lake, &claim.table);
        let (loaded, manifests) = match folder.newest_of_all().await? {
            Some(newest) => folder.read_from(newest, true).await?,
            None => (create(&folder, &claim).await?, Vec::new()),
        };
        let catalog = Arc::new(folder.clone());
        let mut table = Self::new(lake.0.runtime.clone(), catalog, loaded, &claim)?;
        table.folder = Some(folder);
        table.manifests = manifests;
        let change = if table.progress.decoder.is_empty() {
            table.change_to_columns()?
        } else {
            table.change()
        };
        table.publish(change).await?;
        Ok(table)
    }

    /// Opens or creates a table of an outside catalog, to which rows can only be appended. Several
    /// writers can share it if each has its own partitions.
    ///
    /// # Errors
    /// [`Error::Unsupported`] for another format or an unknown transform, and those of the catalog.
    pub async fn open_outside(
        runtime: Runtime,
        catalog: Arc<dyn Catalog>,
        claim: Claim,
    ) -> Result<Self, Error> {
        let loaded = match catalog.load().await? {
            Some(loaded) => loaded,
            None => create(catalog.as_ref(), &claim).await?,
        };
        let mut table = Self::new(runtime, catalog, loaded, &claim)?;
        require_supported(&table.id.topic, table.metadata())?;
        table.set_columns(claim.columns).await?;
        // The files would lack a column that the catalog has left out.
        if table.evolved_schema(true)?.is_some() {
            return Err(table.unsupported(
                "its catalog has accepted the topic's columns, but the table does not have them; check the table's schema there",
            ));
        }
        Ok(table)
    }

    fn new(
        runtime: Runtime,
        catalog: Arc<dyn Catalog>,
        loaded: Loaded,
        claim: &Claim,
    ) -> Result<Self, Error> {
        Ok(Self {
            runtime,
            id: claim.table.clone(),
            catalog,
            folder: None,
            progress: Progress::of(&loaded.metadata, &claim.table)?,
            loaded,
            columns: claim.columns.clone(),
            manifests: Vec::new(),
            staged: Staged::default(),
            is_uncertain: false,
            upkeep: Upkeep::default(),
            rebuild: None,
        })
    }

    #[must_use]
    pub const fn progress(&self) -> &Progress {
        &self.progress
    }

    #[must_use]
    pub const fn loaded(&self) -> &Loaded {
        &self.loaded
    }

    /// Returns the committed state without a request. That of an outside table has no files.
    ///
    /// # Errors
    /// The progress is malformed.
    pub fn snapshot(&self) -> Result<Snapshot, Error> {
        Snapshot::new(&self.id, &self.loaded, &self.manifests)
    }

    /// Commits new columns. Rows with the former ones must have been committed.
    ///
    /// # Errors
    /// [`Error::Unsupported`] if Iceberg can't hold the columns, and those of a commit.
    pub async fn set_columns(&mut self, columns: Columns) -> Result<(), Error> {
        self.require_nothing_staged()?;
        self.columns = columns;
        let change = self.change_to_columns()?;
        if change.schema.is_none() && change.progress == self.progress {
            return Ok(());
        }
        self.publish(change).await
    }

    /// Sets [`Progress::notes`] with the next commit or rewind.
    pub fn set_notes(&mut self, notes: String) {
        self.staged.notes = Some(notes);
    }

    /// Returns the partitioner of new files.
    ///
    /// # Errors
    /// The partition spec does not fit the schema.
    pub fn partitioner(&self) -> Result<Partitioner, Error> {
        Partitioner::new(self.schema(), self.spec())
    }

    /// Starts a data file.
    ///
    /// # Errors
    /// Parquet lacks a type of the table.
    pub fn encoder(&self) -> Result<Encoder, Error> {
        Encoder::new(self.schema().clone())
    }

    /// Uploads a file for the next commit.
    ///
    /// # Errors
    /// Those of the store, and [`Error::Moved`].
    pub async fn add(&mut self, file: Encoded) -> Result<(), Error> {
        self.add_all(vec![file]).await
    }

    /// Uploads several files at the same time.
    ///
    /// # Errors
    /// Those of [`Self::add`].
    pub async fn add_all(&mut self, mut files: Vec<Encoded>) -> Result<(), Error> {
        self.require_writable()?;
        files.retain(|file| file.rows > 0);
        let committed = self.manifests.iter().flat_map(|one| one.entries.iter());
        let entries = committed.chain(&self.staged.files.added);
        let order = entries.map(|entry| entry.name.order + 1).max().unwrap_or(0);
        self.staged.clamped += files.iter().map(|file| file.clamped).sum::<u64>();
        let uploads = (order..)
            .zip(files)
            .map(|(order, file)| self.upload(file, order, None));
        let entries = try_join_all(uploads).await?;
        self.staged.files.added.extend(entries);
        Ok(())
    }

    /// Commits the staged files and the progress together, unless nothing has changed.
    ///
    /// # Errors
    /// [`Error::Conflict`] if another writer has the table, and those of the
    /// catalog. The commit may have happened.
    pub async fn commit(
        &mut self,
        advances: &BTreeMap<PartitionIndex, Advance>,
    ) -> Result<(), Error> {
        self.require_writable()?;
        let mut change = self.change_with_notes();
        change
            .progress
            .advance(advances, std::mem::take(&mut self.staged.clamped));
        if self.rebuild.is_some() {
            self.progress = change.progress;
            return Ok(());
        }
        change.files = std::mem::take(&mut self.staged.files);
        if change.files.is_empty() && change.progress == self.progress {
            return Ok(());
        }
        self.publish(change).await
    }

    /// Stages new columns and the removal of all files. The caller adds the rows below `ends` again,
    /// and goes on from there. Readers see no commit before [`Self::finish_rebuild`].
    ///
    /// # Errors
    /// [`Error::Unsupported`] if Iceberg can't hold the columns.
    pub fn start_rebuild(
        &mut self,
        columns: Columns,
        ends: &BTreeMap<PartitionIndex, Offset>,
        keeps_old_columns: bool,
    ) -> Result<(), Error> {
        self.require_nothing_staged()?;
        self.columns = columns;
        let mut schema = self.schema().clone();
        if let Some(new) = self.evolved_schema(keeps_old_columns)? {
            // The snapshot needs the id that the commit will give its schema.
            let known = || self.metadata().schemas_iter();
            let same = known().find(|old| old.as_struct() == new.as_struct());
            let next = known().map(|old| old.schema_id() + 1).max().unwrap_or(0);
            let id = same.map_or(next, |old| old.schema_id());
            schema = Arc::new(new.into_builder().with_schema_id(id).build()?);
        }
        for file in self.files() {
            self.staged.files.remove_with_deletes(&file);
        }
        let published = self.progress.clone();
        let has_bytes = self.columns.schema.index_of(crate::raw::REASON).is_ok();
        let restarted = ends.iter().filter_map(|(index, end)| {
            Some((
                *index,
                published.partitions.get(index)?.restarted(*end, has_bytes),
            ))
        });
        self.progress.partitions = restarted.collect();
        self.progress.clamped_values = 0;
        self.progress.set_decoder(&self.columns.decoder);
        self.rebuild = Some(Rebuild {
            schema,
            spec: None,
            published,
        });
        Ok(())
    }

    /// Returns to the published table. The files of the rebuild become orphans.
    pub(crate) fn abandon_rebuild(&mut self) {
        if let Some(rebuild) = self.rebuild.take() {
            self.progress = rebuild.published;
            self.staged = Staged::default();
        }
    }

    /// Publishes the columns, files and progress of a rebuild together.
    ///
    /// # Errors
    /// Those of a commit.
    pub async fn finish_rebuild(&mut self) -> Result<(), Error> {
        let mut change = self.change();
        change.files = std::mem::take(&mut self.staged.files);
        let is_new = self.schema().schema_id() != self.metadata().current_schema_id();
        change.schema = is_new.then(|| self.schema().as_ref().clone());
        change.spec = self.rebuild.as_ref().and_then(|one| one.spec.clone());
        change.location = self.is_moved().then(|| self.location().to_owned());
        self.publish(change).await?;
        self.rebuild = None;
        Ok(())
    }

    /// Returns the schema of new files.
    pub(crate) fn schema(&self) -> &Arc<Schema> {
        let staged = self.rebuild.as_ref().map(|rebuild| &rebuild.schema);
        staged.unwrap_or_else(|| self.metadata().current_schema())
    }

    pub(crate) fn metadata(&self) -> &TableMetadata {
        &self.loaded.metadata
    }

    /// Returns a change that changes nothing.
    pub(crate) fn change(&self) -> Change {
        Change {
            progress: self.progress.clone(),
            ..Change::default()
        }
    }

    pub(crate) fn change_with_notes(&mut self) -> Change {
        let mut change = self.change();
        if let Some(notes) = self.staged.notes.take() {
            change.progress.notes = notes;
        }
        change
    }

    fn change_to_columns(&self) -> Result<Change, Error> {
        let mut change = self.change();
        change.schema = self.evolved_schema(true)?;
        if self.folder.is_some() {
            change.progress.set_decoder(&self.columns.decoder);
        }
        Ok(change)
    }

    /// Returns the schema for the topic's columns, unless the table has it.
    pub(crate) fn evolved_schema(&self, keeps_old_columns: bool) -> Result<Option<Schema>, Error> {
        if self.folder.is_none() {
            return crate::outside_schema(&self.id.topic, self.metadata(), &self.columns.schema);
        }
        let current = self.metadata().current_schema();
        let evolution = Evolution {
            last_id: self.metadata().last_column_id(),
            keeps_old_columns,
        };
        let schema = evolution.schema(Some(current.as_ref()), &self.columns.schema);
        let schema = schema.map_err(|problem| unfit_columns(&self.id, &problem))?;
        Ok((schema.as_struct() != current.as_struct()).then_some(schema))
    }

    /// Returns the data files as they will be after the next commit.
    pub(crate) fn files(&self) -> Vec<Live> {
        let staged = &self.staged.files;
        let committed = self.manifests.iter().flat_map(|one| one.entries.iter());
        let kept = committed.filter(|entry| !staged.removed.contains_key(&entry.name));
        Live::all(kept.chain(&staged.added))
    }

    /// Returns the URL below which new files go.
    pub(crate) fn location(&self) -> &str {
        let own = self.folder.as_ref().map(|folder| folder.url.as_str());
        own.unwrap_or_else(|| self.metadata().location())
    }

    /// Uploads a data file, or a delete file for the data file at `deletes_from`.
    pub(crate) async fn upload(
        &self,
        file: Encoded,
        order: u64,
        deletes_from: Option<&str>,
    ) -> Result<Entry, Error> {
        let kind = deletes_from.map_or(Kind::Data, |_| Kind::Deletes);
        let name = Name::new(kind, order, self.runtime.random.next_u128(), file.tail());
        let url = format!("{}/{name}", self.location());
        self.upkeep.sweep.note_upload(name);
        self.catalog.put(&url, file.content.clone()).await?;
        Ok(Entry {
            name,
            file: Arc::new(file.describe(url, deletes_from)?),
            snapshot_id: 0,
            sequence_number: 0,
        })
    }

    pub(crate) fn is_moved(&self) -> bool {
        self.location() != self.metadata().location()
    }

    pub(crate) fn require_writable(&self) -> Result<(), Error> {
        if self.is_uncertain {
            return Err(self.conflict());
        }
        if self.is_moved() && self.rebuild.is_none() {
            return Err(Error::Moved {
                table: self.id.topic.clone(),
                from: self.metadata().location().to_owned(),
                to: self.location().to_owned(),
            });
        }
        Ok(())
    }

    pub(crate) fn require_nothing_staged(&self) -> Result<(), Error> {
        if self.staged.files.is_empty() {
            return Ok(());
        }
        Err(self.unsupported("its writer has uncommitted files; this is a bug in Millstream"))
    }

    pub(crate) fn conflict(&self) -> Error {
        Error::Conflict {
            table: self.id.topic.clone(),
        }
    }

    pub(crate) fn unsupported(&self, problem: impl Into<String>) -> Error {
        Error::Unsupported {
            table: self.id.topic.clone(),
            problem: problem.into(),
        }
    }
}

/// Checks that rows can be appended to a table of an outside catalog.
///
/// # Errors
/// [`Error::Unsupported`] for another format or an unknown transform.
pub fn require_supported(name: &str, metadata: &TableMetadata) -> Result<(), Error> {
    let format = metadata.format_version();
    let problem = if format != FormatVersion::V2 {
        format!("it has format {format}; expected v2")
    } else if let Err(Error::Iceberg(problem)) =
        Partitioner::new(metadata.current_schema(), metadata.default_partition_spec())
    {
        problem
    } else {
        return Ok(());
    };
    Err(Error::Unsupported {
        table: name.to_owned(),
        problem: format!("{problem}; use another table"),
    })
}

async fn create(catalog: &dyn Catalog, claim: &Claim) -> Result<Loaded, Error> {
    let evolution = Evolution {
        last_id: 0,
        keeps_old_columns: false,
    };
    let schema = evolution.schema(None, &claim.columns.schema);
    let schema = schema.map_err(|problem| unfit_columns(&claim.table, &problem))?;
    match catalog.create(schema).await {
        Err(error @ Error::Conflict { .. }) => {
            // The client may have repeated a request whose response was lost.
            let loaded = catalog.load().await?;
            let is_empty = |loaded: &Loaded| loaded.metadata.current_snapshot().is_none();
            loaded.filter(is_empty).ok_or(error)
        }
        outcome => outcome,
    }
}

fn unfit_columns(table: &TableId, problem: &str) -> Error {
    Error::Unsupported {
        table: table.topic.clone(),
        problem: format!("the columns of the topic do not fit: {problem}; register another schema"),
    }
}
