//! An in-memory object store into which tests inject faults.
use async_trait::async_trait;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, PutMode,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use std::sync::{Arc, Mutex};
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    None,
    Down,
    Hangs,
    PutsHang,
    RefusesCommits,
    /// Becomes `RefusesCommits` with the upload of a summary.
    RefusesCommitsAfterSummary,
    RefusesDeletes,
    RefusesHeartbeats,
    RefusesPacks,
    /// A commit is stored, but its writer gets an error.
    LosesCommitResponses,
    /// A commit is stored, and the client's own retry then finds it there.
    RepeatsCommits,
    IgnoresConditions,
}

/// One client's view of a bucket.
#[derive(Debug)]
pub(crate) struct Unreliable {
    pub objects: Arc<InMemory>,
    fault: Mutex<Fault>,
}

fn failure() -> Error {
    Error::Generic { store: "test", source: "injected".into() }
}

impl Unreliable {
    pub(crate) fn new(objects: Arc<InMemory>) -> Arc<Self> {
        Arc::new(Unreliable { objects, fault: Mutex::new(Fault::None) })
    }

    pub(crate) fn set(&self, fault: Fault) {
        *self.fault.lock().unwrap() = fault;
    }

    fn fault(&self) -> Fault {
        *self.fault.lock().unwrap()
    }

    async fn admit(fault: Fault) -> Result<()> {
        if fault == Fault::Hangs {
            tokio::time::sleep(Duration::from_secs(3600)).await;
        }
        if fault == Fault::Down { Err(failure()) } else { Ok(()) }
    }
}

impl std::fmt::Display for Unreliable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("unreliable")
    }
}

#[async_trait]
impl ObjectStore for Unreliable {
    async fn put_opts(&self, path: &Path, payload: PutPayload, mut options: PutOptions) -> Result<PutResult> {
        let (fault, is_commit) = (self.fault(), path.as_ref().contains("/commit/"));
        Self::admit(if fault == Fault::PutsHang { Fault::Hangs } else { fault }).await?;
        match fault {
            Fault::RefusesCommits if is_commit => return Err(failure()),
            Fault::RefusesCommitsAfterSummary if path.as_ref().contains("/summary/") => self.set(Fault::RefusesCommits),
            Fault::RefusesHeartbeats if path.filename() == Some("alive") => return Err(failure()),
            Fault::RefusesPacks if path.as_ref().contains("/pack/") => return Err(failure()),
            Fault::IgnoresConditions => options.mode = PutMode::Overwrite,
            Fault::RepeatsCommits if is_commit => {
                drop(self.objects.put_opts(path, payload.clone(), options.clone()).await?)
            }
            _ => {}
        }
        let result = self.objects.put_opts(path, payload, options).await?;
        if fault == Fault::LosesCommitResponses && is_commit { Err(failure()) } else { Ok(result) }
    }

    async fn put_multipart_opts(&self, _: &Path, _: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        panic!("the tier makes no multipart uploads")
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        Self::admit(self.fault()).await?;
        self.objects.get_opts(path, options).await
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        match self.fault() {
            Fault::RefusesDeletes | Fault::Down => paths.map(|_| Err(failure())).boxed(),
            _ => self.objects.delete_stream(paths),
        }
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let (fault, objects) = (self.fault(), self.objects.list(prefix));
        stream::once(async move { Self::admit(fault).await.map(|()| objects) }).try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.objects.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        panic!("the tier copies nothing")
    }
}
