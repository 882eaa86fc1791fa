//! Multipart uploads with a known id. `object_store` can't list open uploads, so an object beside
//! the upload holds the id, with which any node can abort it after a crash.

use async_trait::async_trait;
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{MultipartUpload, PutPayload, PutResult, UploadPart};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

const NOTE_SUFFIX: &str = ".upload";

/// Name of the object with the id of the upload of `object`.
pub fn note_of(object: &Path) -> Path {
    let name = format!("{object}{NOTE_SUFFIX}");
    Path::parse(&name).unwrap_or_else(|_| Path::from(name))
}

/// Inverse of [`note_of`], or `None` for other objects.
pub fn noted_by(note: &Path) -> Option<Path> {
    Path::parse(note.as_ref().strip_suffix(NOTE_SUFFIX)?).ok()
}

#[derive(Clone)]
pub struct NotedUpload {
    store: Arc<dyn MultipartStore>,
    object: Path,
    id: String,
    next_part: usize,
    parts: Arc<Mutex<BTreeMap<usize, PartId>>>,
}

impl NotedUpload {
    pub fn new(store: Arc<dyn MultipartStore>, object: Path, id: String) -> Self {
        Self {
            store,
            object,
            id,
            next_part: 0,
            parts: Arc::default(),
        }
    }
}

impl std::fmt::Debug for NotedUpload {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "NotedUpload({})", self.object)
    }
}

#[async_trait]
impl MultipartUpload for NotedUpload {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        let this = self.clone();
        self.next_part += 1;
        Box::pin(async move {
            let index = this.next_part;
            let part = this
                .store
                .put_part(&this.object, &this.id, index, data)
                .await?;
            this.parts.lock().insert(index, part);
            Ok(())
        })
    }

    async fn complete(&mut self) -> object_store::Result<PutResult> {
        let parts: Vec<PartId> = self.parts.lock().values().cloned().collect();
        self.store
            .complete_multipart(&self.object, &self.id, parts)
            .await
    }

    async fn abort(&mut self) -> object_store::Result<()> {
        self.store.abort_multipart(&self.object, &self.id).await
    }
}
