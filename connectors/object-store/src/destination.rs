//! The sink's access to its bucket or folder: creates objects if they do not exist, and finds
//! existing ones.

use crate::bucket::{Address, Bucket, Location, explain};
use crate::name::{Range, prefix};
use bytes::Bytes;
use futures::TryStreamExt;
use millstream_connect::OperatorError;
use millstream_runtime::{Disk, OpenMode};
use millstream_types::ErrorKind;
use object_store::path::{Path, PathPart};
use object_store::{GetOptions, PutMode, PutOptions, PutPayload};
use std::sync::Arc;

/// An open destination.
pub(crate) struct Destination {
    bucket: Bucket,
    disk: Arc<dyn Disk>,
}

impl Destination {
    /// Opens the destination. A missing folder is created.
    pub async fn open(address: &Address, disk: Arc<dyn Disk>) -> Result<Self, OperatorError> {
        if let Ok(Location::Folder(folder)) = Location::parse(&address.url) {
            disk.create_dir_all(&folder).await.map_err(|error| {
                let message = format!("could not use the folder {}: {error}", folder.display());
                OperatorError::new(ErrorKind::Unavailable, message)
            })?;
        }
        let bucket = Bucket::open(address)?;
        Ok(Self { bucket, disk })
    }

    /// Checks that the objects can be listed. A test of writing would leave an object there.
    pub async fn probe(address: &Address) -> Result<(), OperatorError> {
        if let Ok(Location::Folder(folder)) = Location::parse(&address.url) {
            let existing = folder.ancestors().find(|path| path.exists());
            return existing
                .filter(|path| !path.is_dir())
                .map_or(Ok(()), |file| {
                    let message = format!("{} is not a folder: correct `url`", file.display());
                    Err(OperatorError::new(ErrorKind::Invalid, message))
                });
        }
        let bucket = Bucket::open(address)?;
        let mut objects = bucket.store.list(Some(&bucket.location.prefix()));
        let first = objects.try_next().await;
        first
            .map(drop)
            .map_err(|error| bucket.listing_error(&error))
    }

    /// Creates an object. If one with this name exists, it is returned instead.
    pub async fn create(
        &self,
        folder: &str,
        name: &str,
        content: Bytes,
    ) -> Result<Option<Bytes>, OperatorError> {
        let path = self.path(folder, name);
        let options = PutOptions {
            mode: PutMode::Create,
            ..PutOptions::default()
        };
        let put = async {
            self.bucket.check_new(&path)?;
            let payload = PutPayload::from_bytes(content);
            self.bucket.store.put_opts(&path, payload, options).await
        };
        let existing = match put.await {
            Ok(_) => None,
            Err(object_store::Error::AlreadyExists { .. }) => Some(self.read(folder, name).await?),
            Err(error) => {
                return Err(explain(
                    &format!("could not write {path} to {}", self.bucket.location),
                    &error,
                ));
            }
        };
        self.sync(folder, name).await?;
        Ok(existing)
    }

    /// Reads an object.
    pub async fn read(&self, folder: &str, name: &str) -> Result<Bytes, OperatorError> {
        let path = self.path(folder, name);
        let read = async {
            let object = self.bucket.get(&path, GetOptions::default()).await?;
            object.bytes().await
        };
        read.await.map_err(|error| {
            explain(
                &format!("could not read {path} from {}", self.bucket.location),
                &error,
            )
        })
    }

    /// Lists the objects of a partition that start at an offset or later.
    pub async fn ranges_from(
        &self,
        folder: &str,
        partition: i32,
        first: i64,
        suffix: &str,
    ) -> Result<Vec<Range>, OperatorError> {
        let begin = prefix(partition, first);
        let of_partition = format!("{partition}-");
        let folder_path = self.path(folder, "");
        let listed: Vec<_> = self
            .bucket
            .store
            .list_with_offset(Some(&folder_path), &self.path(folder, &begin))
            .try_take_while(|object| {
                // A bucket lists keys in order, so the search can stop early. A folder's listing is
                // unordered and is always read completely.
                let ours = object
                    .location
                    .filename()
                    .is_some_and(|name| name.starts_with(&of_partition));
                let go_on = ours || matches!(self.bucket.location, Location::Folder(_));
                async move { Ok(go_on) }
            })
            .try_collect()
            .await
            .map_err(|error| {
                explain(
                    &format!("could not list {folder_path} in {}", self.bucket.location),
                    &error,
                )
            })?;
        let names = listed.iter().filter_map(|object| {
            object
                .location
                .filename()
                .filter(|name| object.location == self.path(folder, name))
        });
        let ranges = names.filter_map(|name| Range::parse(name, suffix));
        Ok(ranges
            .filter(|range| range.partition == partition)
            .collect())
    }

    fn path(&self, folder: &str, name: &str) -> Path {
        let prefix = self.bucket.location.prefix();
        let parts = folder
            .split('/')
            .chain([name])
            .filter(|part| !part.is_empty());
        Path::from_iter(prefix.parts().chain(parts.map(PathPart::from)))
    }

    /// Syncs a file and its folder to disk, because its offsets are committed next.
    async fn sync(&self, folder: &str, name: &str) -> Result<(), OperatorError> {
        let Location::Folder(root) = &self.bucket.location else {
            return Ok(());
        };
        // The store percent-encodes some characters of a name.
        let path = root.join(self.path(folder, name).as_ref());
        let synced = async {
            self.disk.open(&path, OpenMode::Read).await?.sync().await?;
            for folder in path
                .ancestors()
                .skip(1)
                .take_while(|folder| folder.starts_with(root))
            {
                self.disk.sync_dir(folder).await?;
            }
            Ok::<(), std::io::Error>(())
        };
        synced.await.map_err(|error| {
            OperatorError::new(
                ErrorKind::Unavailable,
                format!("could not sync {}: {error}", path.display()),
            )
        })
    }
}
