//! The removal of objects that no snapshot needs.
//!
//! A writer knows the objects of its snapshots and its own uploads, and deletes them by name. An
//! *orphan* is an object that another writer has left behind. Only a listing of the whole table finds
//! it, so the writer searches after its start, which follows every error and erasure, and then daily.

use crate::folder::{Folder, VERSIONS_KEPT, version_in};
use crate::manifests::Built;
use crate::name::Name;
use crate::plan::VERSIONS_MAX;
use crate::{Error, Table};
use millstream_types::TimestampMs;
use object_store::path::Path;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};

const SEARCH_INTERVAL_MS: u64 = 24 * 3_600_000;

#[derive(Default)]
pub(crate) struct Sweep {
    /// The objects that each known manifest and list of manifests names.
    references: BTreeMap<Name, Vec<Name>>,
    /// The objects that the last sweep has left, and those that were uploaded since.
    known: Mutex<BTreeSet<Name>>,
    /// The current and the oldest kept version at the last sweep.
    versions: Option<(u64, u64)>,
    searched_at: Option<TimestampMs>,
}

impl Sweep {
    pub fn note_upload(&self, name: Name) {
        self.known.lock().insert(name);
    }

    pub fn note_references(&mut self, built: &Built) {
        let names = built.objects.iter().filter_map(|(url, _)| Name::parse(url));
        self.known.get_mut().extend(names);
        let mut manifests = Vec::new();
        for listed in &built.manifests {
            if let Some(name) = Name::parse(&listed.manifest.manifest_path) {
                let files = || listed.entries.iter().map(|entry| entry.name).collect();
                self.references.entry(name).or_insert_with(files);
                manifests.push(name);
            }
        }
        if let Some(list) = Name::parse(&built.list) {
            self.references.insert(list, manifests);
        }
    }
}

impl Table {
    /// Deletes old metadata files below the version `pinned`, and the objects that no snapshot
    /// refers to.
    ///
    /// A new writer commits before it uploads anything. So if this writer's version is still the
    /// newest after the listing, every other writer of a listed object can no longer commit it.
    pub(crate) async fn sweep(
        &mut self,
        folder: &Folder,
        pinned: Option<u64>,
    ) -> Result<(), Error> {
        let current = version_in(&self.loaded.location).unwrap_or_default();
        let oldest = pinned
            .unwrap_or(current)
            .min((current + 1).saturating_sub(VERSIONS_KEPT))
            .max(current.saturating_sub(VERSIONS_MAX as u64));
        let now = self.runtime.clock.now();
        let searched_at = self.upkeep.sweep.searched_at;
        let searches = searched_at.is_none_or(|at| now.0.abs_diff(at.0) >= SEARCH_INTERVAL_MS);
        if !searches && self.upkeep.sweep.versions == Some((current, oldest)) {
            return Ok(());
        }
        let referenced = self.referenced(folder).await;
        let listed = if searches && referenced.is_ok() {
            folder.store().list(&folder.path).await?
        } else {
            Vec::new()
        };
        let versions = folder.versions().await?;
        if versions
            .last()
            .and_then(|newest| version_in(newest.location.as_ref()))
            != Some(current)
        {
            return Err(self.conflict());
        }
        let referenced = referenced?;
        let sweep = &mut self.upkeep.sweep;
        let mut garbage =
            BTreeSet::from_iter(listed.into_iter().chain(versions).map(|it| it.location));
        garbage.retain(|object| is_garbage(object, &referenced, oldest));
        let known = sweep.known.get_mut();
        garbage.extend(
            known
                .difference(&referenced)
                .map(|name| folder.path_of(*name)),
        );
        folder.store().delete_all(&Vec::from_iter(garbage)).await?;
        *known = referenced;
        if searches {
            folder.remove_unfinished().await?;
            sweep.searched_at = Some(now);
        }
        folder.repair_hint(current).await?;
        sweep.versions = Some((current, oldest));
        Ok(())
    }

    /// Returns the objects of all snapshots.
    async fn referenced(&mut self, folder: &Folder) -> Result<BTreeSet<Name>, Error> {
        let references = &mut self.upkeep.sweep.references;
        let mut all = BTreeSet::new();
        for snapshot in self.loaded.metadata.snapshots() {
            let list = folder.name_in(snapshot.manifest_list())?;
            all.insert(list);
            let manifests = match references.get(&list).cloned() {
                Some(manifests) => manifests,
                None => manifests_in(folder, list).await?,
            };
            for manifest in &manifests {
                if !all.insert(*manifest) {
                    continue;
                }
                let files = match references.remove(manifest) {
                    Some(files) => files,
                    None => files_in(folder, *manifest).await?,
                };
                all.extend(files.iter().copied());
                references.insert(*manifest, files);
            }
            references.insert(list, manifests);
        }
        references.retain(|name, _| all.contains(name));
        Ok(all)
    }
}

async fn manifests_in(folder: &Folder, list: Name) -> Result<Vec<Name>, Error> {
    let manifests = folder.list(list).await?;
    let urls = manifests.iter().map(|manifest| &manifest.manifest_path);
    urls.map(|url| folder.name_in(url)).collect()
}

async fn files_in(folder: &Folder, manifest: Name) -> Result<Vec<Name>, Error> {
    let entries = folder.entries(manifest).await?;
    Ok(entries.iter().map(|entry| entry.name).collect())
}

/// Returns whether an object of a table's folder can go. Objects with unknown names stay.
fn is_garbage(object: &Path, referenced: &BTreeSet<Name>, oldest_version: u64) -> bool {
    let path: &str = object.as_ref();
    if let Some(version) = version_in(path) {
        return version < oldest_version;
    }
    let is_orphan = Name::parse(path).is_some_and(|name| !referenced.contains(&name));
    is_orphan || millstream_store::noted_by(object).is_some()
}
