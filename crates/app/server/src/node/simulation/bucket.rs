//! An object store in memory, with latency, faults and the simulated time on its objects.

use super::world::{self, HOST};
use async_trait::async_trait;
use chrono::{DateTime, Utc};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Debug, Clone, Default)]
pub struct Bucket {
    objects: Arc<InMemory>,
    times: Arc<Mutex<BTreeMap<Path, DateTime<Utc>>>>,
    pub faults: Arc<Mutex<Faults>>,
}

#[derive(Debug, Default)]
pub struct Faults {
    pub is_down: bool,
    pub loses_responses: bool,
}

impl Bucket {
    /// Returns a bucket without faults that has the objects of this moment.
    pub fn copy(&self) -> Self {
        Self {
            objects: Arc::new(self.objects.fork()),
            times: Arc::new(self.times.lock().clone().into()),
            faults: Arc::default(),
        }
    }

    async fn request(&self) -> Result<()> {
        world::pause(20).await;
        fail_if(self.faults.lock().is_down)
    }

    fn stamp(&self, location: &Path) {
        let now = DateTime::from_timestamp_millis(world::now().0).unwrap();
        self.times.lock().insert(location.clone(), now);
    }

    fn set_time(&self, object: &mut ObjectMeta) {
        object.last_modified = self.times.lock()[&object.location];
    }

    async fn allow_deletion(self, location: Path) -> Result<Path> {
        self.request().await?;
        Ok(location)
    }
}

fn fail_if(fails: bool) -> Result<()> {
    if fails {
        return Err(Error::Generic {
            store: "simulation",
            source: "the connection was reset".into(),
        });
    }
    Ok(())
}

impl std::fmt::Display for Bucket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("bucket")
    }
}

#[async_trait]
impl ObjectStore for Bucket {
    async fn put_opts(
        &self,
        location: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        self.request().await?;
        let result = self.objects.put_opts(location, payload, options).await?;
        self.stamp(location);
        world::announce("upload", HOST.get());
        self.request().await?;
        fail_if(self.faults.lock().loses_responses && world::one_in(2))?;
        Ok(result)
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.request().await?;
        self.stamp(location);
        self.objects.put_multipart_opts(location, options).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.request().await?;
        let mut found = self.objects.get_opts(location, options).await?;
        self.set_time(&mut found.meta);
        Ok(found)
    }

    fn delete_stream(
        &self,
        locations: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let bucket = self.clone();
        let allowed = locations.and_then(move |location| bucket.clone().allow_deletion(location));
        self.objects.delete_stream(allowed.boxed())
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let bucket = self.clone();
        let prefix = prefix.cloned();
        let listing = async move {
            bucket.request().await?;
            let objects = bucket.objects.list(prefix.as_ref());
            Ok::<_, Error>(objects.map_ok(move |mut object| {
                bucket.set_time(&mut object);
                object
            }))
        };
        stream::once(listing).try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.request().await?;
        let mut found = self.objects.list_with_delimiter(prefix).await?;
        found.objects.iter_mut().for_each(|one| self.set_time(one));
        Ok(found)
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.request().await?;
        self.stamp(to);
        self.objects.copy_opts(from, to, options).await
    }
}
