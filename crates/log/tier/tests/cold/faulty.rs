//! An object store with injected faults: refused puts, lost responses, torn uploads, damaged reads,
//! outages.

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload,
    ObjectMeta, ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// Fault of matching puts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Nothing is written.
    Refuse,
    /// The object is written, but the response is lost.
    LoseAnswer,
    /// Half of the object is written, and the response reports success.
    Tear,
}

#[derive(Debug, Default)]
pub struct Faults {
    puts: Mutex<Vec<(String, usize, Fault)>>,
    requests: AtomicUsize,
    /// Number of the last request before an outage.
    last_request: Mutex<Option<usize>>,
    pub refuses_deletions: AtomicBool,
    /// Reads of ranges wait while a test holds this for writing.
    pub ranges: tokio::sync::RwLock<()>,
    /// Number of those that wait.
    pub waiting: AtomicUsize,
    /// Number of reads in which one bit is flipped.
    damaged_reads: AtomicUsize,
    pub puts_done: AtomicUsize,
}

impl Faults {
    /// Lets the next `times` puts fail whose object name contains `text`.
    pub fn puts(&self, text: &str, times: usize, fault: Fault) {
        self.puts.lock().push((text.to_owned(), times, fault));
    }

    pub fn set_unavailable(&self, unavailable: bool) {
        *self.last_request.lock() = unavailable.then_some(0);
    }

    /// Refuses all but the next `requests`. If the last one is a put, its response is lost.
    pub fn crash_after(&self, requests: usize) {
        *self.last_request.lock() = Some(self.requests() + requests);
    }

    /// Number of requests that S3 would have received.
    pub fn requests(&self) -> usize {
        self.requests.load(Ordering::SeqCst)
    }

    pub fn damage_reads(&self, times: usize) {
        self.damaged_reads.store(times, Ordering::SeqCst);
    }

    fn check_available(&self) -> Result<()> {
        let before = self.requests.fetch_add(1, Ordering::SeqCst);
        if self.last_request.lock().is_some_and(|last| before >= last) {
            Err(refused("connection refused"))
        } else {
            Ok(())
        }
    }

    fn of_put(&self, name: &str) -> Option<Fault> {
        if *self.last_request.lock() == Some(self.requests()) {
            return Some(Fault::LoseAnswer);
        }
        let mut puts = self.puts.lock();
        let (_, times, fault) = puts
            .iter_mut()
            .find(|(text, times, _)| *times > 0 && name.contains(text.as_str()))?;
        *times -= 1;
        Some(*fault)
    }
}

fn refused(why: &str) -> Error {
    Error::Generic {
        store: "Faulty",
        source: why.to_owned().into(),
    }
}

#[derive(Debug)]
pub struct Faulty {
    pub inner: Arc<dyn ObjectStore>,
    pub faults: Arc<Faults>,
}

impl Faulty {
    /// Counts a request for each 1,000 items that the caller takes.
    fn paged<T: Send + 'static>(
        &self,
        items: BoxStream<'static, Result<T>>,
    ) -> BoxStream<'static, Result<T>> {
        if let Err(error) = self.faults.check_available() {
            return futures::stream::iter([Err(error)]).boxed();
        }
        let faults = self.faults.clone();
        let count = move |(index, item): (usize, Result<T>)| {
            if index > 0 && index % 1000 == 0 {
                faults.check_available()?;
            }
            item
        };
        items.enumerate().map(count).boxed()
    }
}

impl std::fmt::Display for Faulty {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Faulty({})", self.inner)
    }
}

#[async_trait]
impl ObjectStore for Faulty {
    async fn put_opts(
        &self,
        location: &Path,
        payload: PutPayload,
        opts: PutOptions,
    ) -> Result<PutResult> {
        self.faults.check_available()?;
        self.faults.puts_done.fetch_add(1, Ordering::SeqCst);
        match self.faults.of_put(location.as_ref()) {
            None => self.inner.put_opts(location, payload, opts).await,
            Some(Fault::Refuse) => Err(refused("503 slow down")),
            Some(Fault::LoseAnswer) => {
                self.inner.put_opts(location, payload, opts).await?;
                Err(refused("the connection was reset"))
            }
            Some(Fault::Tear) => {
                let whole = Bytes::from(payload);
                self.inner
                    .put_opts(location, whole.slice(..whole.len() / 2).into(), opts)
                    .await
            }
        }
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        opts: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.faults.check_available()?;
        if self.faults.of_put(location.as_ref()).is_some() {
            return Err(refused("503 slow down"));
        }
        self.inner.put_multipart_opts(location, opts).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.faults.check_available()?;
        if options.range.is_some() {
            self.faults.waiting.fetch_add(1, Ordering::SeqCst);
            drop(self.faults.ranges.read().await);
            self.faults.waiting.fetch_sub(1, Ordering::SeqCst);
        }
        let is_head = options.head;
        let found = self.inner.get_opts(location, options).await?;
        let is_damaged = !is_head
            && self
                .faults
                .damaged_reads
                .try_update(Ordering::SeqCst, Ordering::SeqCst, |left| {
                    left.checked_sub(1)
                })
                .is_ok();
        if !is_damaged {
            return Ok(found);
        }
        let meta = found.meta.clone();
        let range = found.range.clone();
        let attributes = found.attributes.clone();
        let mut bytes = found.bytes().await?.to_vec();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        let payload =
            GetResultPayload::Stream(Box::pin(futures::stream::iter([Ok(Bytes::from(bytes))])));
        Ok(GetResult {
            payload,
            meta,
            range,
            attributes,
        })
    }

    fn delete_stream(
        &self,
        locations: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        if self.faults.refuses_deletions.load(Ordering::SeqCst) {
            return locations.map(|_| Err(refused("403 access denied"))).boxed();
        }
        self.inner.delete_stream(self.paged(locations))
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.paged(self.inner.list(prefix))
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.paged(self.inner.list_with_offset(prefix, offset))
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.faults.check_available()?;
        self.inner.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.inner.copy_opts(from, to, options).await
    }
}
