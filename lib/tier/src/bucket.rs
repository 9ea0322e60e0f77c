//! Reads and writes the objects of one broker group in the object store. Every request has a timeout, and is counted in
//! the traffic statistics.
mod responses;

use crate::error::{Result, TierError, blocking};
use crate::host::Settings;
use crate::location::connect;
use crate::location::{Access, Client};
use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutMode, PutPayload};
use responses::{classify, is_missing, is_unclear_conflict};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::{Notify, OnceCell};
use tokio::time::timeout;
use tracing::warn;
use uringmq_base::private;
use uringmq_config::tier_url::Location;
use uringmq_proto::body::tier::TierTraffic;

/// The slowest link carries this many bytes within `Bucket::timeout`.
const BYTES_PER_TIMEOUT: u64 = 256 << 10;
/// A small object that every claimed tier has.
pub(crate) const PROBE: &str = "probe";
const DELETES_AT_ONCE: usize = 500;

#[derive(Default)]
struct Counters {
    puts: AtomicU64,
    gets: AtomicU64,
    lists: AtomicU64,
    deletes: AtomicU64,
    failures: AtomicU64,
    uploaded_bytes: AtomicU64,
    fetched_bytes: AtomicU64,
}

#[derive(Default)]
struct Connection {
    client: OnceCell<Arc<Client>>,
    /// The store of `client` that reaches the bucket.
    chosen: OnceCell<Arc<dyn ObjectStore>>,
}

/// Counts a request's bytes as in transit until it ends or is cancelled.
struct Transit<'b>(&'b AtomicU64, u64);

impl Drop for Transit<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Relaxed);
    }
}

pub(crate) struct Bucket {
    location: Location,
    access: Access,
    connection: ArcSwap<Connection>,
    /// Notified when the server refuses a request because of a setting.
    pub refusals: Notify,
    transit_bytes: AtomicU64,
    prefix: Path,
    /// With `file://`, the directory of this group's objects.
    pub directory: Option<PathBuf>,
    /// The timeout of a request, unless the link is busy and the server still answers.
    pub timeout: Duration,
    counters: Counters,
}

/// Makes the existing directory of a `file://` tier private. Blocks.
pub(crate) fn close_to_others(directory: Option<&std::path::Path>) {
    let Some(dir) = directory else { return };
    if let Err(error) = private::close(dir) {
        warn!(%error, dir = %dir.display(), "every user of this host can read the tier: chmod failed");
    }
}

impl Bucket {
    pub(crate) fn new(settings: &Settings) -> Self {
        let (directory, prefix) = settings.location.root();
        let prefix = Path::parse(prefix).unwrap_or_default().join(&*settings.cluster).join(&*settings.broker);
        Bucket {
            directory: directory.map(|dir| dir.join(prefix.as_ref())),
            location: settings.location.clone(),
            access: settings.access.clone(),
            connection: ArcSwap::default(),
            refusals: Notify::new(),
            transit_bytes: AtomicU64::new(0),
            prefix,
            timeout: settings.request_timeout,
            counters: Counters::default(),
        }
    }

    /// Sends later requests through `client`, which is for the same location.
    pub(crate) fn reconnect(&self, client: Client) {
        self.connection.store(Arc::new(Connection { client: Arc::new(client).into(), chosen: OnceCell::new() }));
    }

    /// Builds the client at its first use. That needs the tier's directory or a CA file, and without them only requests
    /// must fail, not the broker's start.
    async fn client(&self) -> Result<Arc<Client>> {
        let connection = self.connection.load_full();
        let connect = || async {
            let location = self.location.clone();
            let access = self.access.clone();
            let directory = self.directory.clone();
            blocking(move || {
                close_to_others(directory.as_deref());
                connect(&location, &access).map(Arc::new)
            })
            .await?
        };
        let late = |_| Err(TierError::Unavailable(format!("no response within {:?}", self.timeout).into()));
        let client = timeout(self.timeout, connection.client.get_or_try_init(connect)).await.unwrap_or_else(late);
        client.cloned().inspect_err(|error| self.count_failure(error))
    }

    /// The store that reaches the bucket. If the endpoint may or may not be the bucket's own host name, the server's
    /// answers decide.
    async fn store(&self) -> Result<Arc<dyn ObjectStore>> {
        let connection = self.connection.load_full();
        let client = self.client().await?;
        let Client { store, by_path, .. } = &*client;
        let Some(by_path) = by_path else { return Ok(store.clone()) };
        let choose = async || {
            let probe = self.path(PROBE);
            let Err(by_host) = self.attempt(PROBE, 0, store.get(&probe)).await else { return Ok(store.clone()) };
            match self.attempt(PROBE, 0, by_path.list_with_delimiter(Some(&probe))).await {
                Ok(_) => Ok(by_path.clone()),
                Err(_) if by_host.is_loss() => Ok(store.clone()),
                Err(error) => Err(error),
            }
        };
        connection.chosen.get_or_try_init(choose).await.cloned().inspect_err(|error| self.count_failure(error))
    }

    fn path(&self, name: &str) -> Path {
        name.split('/').fold(self.prefix.clone(), Path::join)
    }

    async fn request<T>(
        &self,
        name: &str,
        bytes: u64,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T> {
        self.attempt(name, bytes, request).await.inspect_err(|error| self.count_failure(error))
    }

    /// Awaits a request. The client does not show how much of a body has moved. So a request may take as long as the
    /// slowest link needs for all bytes in transit, provided that the server answers a small request after each
    /// timeout.
    async fn attempt<T>(
        &self,
        name: &str,
        bytes: u64,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T> {
        let mut most_bytes = self.transit_bytes.fetch_add(bytes, Relaxed) + bytes;
        let _transit = Transit(&self.transit_bytes, bytes);
        let give_up = async {
            let mut timeouts = 0;
            loop {
                tokio::time::sleep(self.timeout).await;
                timeouts += 1;
                most_bytes = most_bytes.max(self.transit_bytes.load(Relaxed));
                if u64::from(timeouts) * BYTES_PER_TIMEOUT > most_bytes || !self.answers().await {
                    return self.timeout * timeouts;
                }
            }
        };
        tokio::select! {
            biased;
            outcome = request => outcome.map_err(|error| classify(name, &error)),
            time = give_up => Err(TierError::Unavailable(format!("no response for {name} within {time:?}").into())),
        }
    }

    async fn answers(&self) -> bool {
        let Ok(client) = self.client().await else { return false };
        timeout(self.timeout, client.store.head(&self.path(PROBE))).await.is_ok()
    }

    fn count_failure(&self, error: &TierError) {
        if !matches!(error, TierError::Conflict) {
            self.counters.failures.fetch_add(1, Relaxed);
        }
        if matches!(error, TierError::Misconfigured(_)) {
            self.refusals.notify_one();
        }
    }

    async fn put_as(&self, name: &str, payload: PutPayload, mode: PutMode) -> Result<()> {
        let path = self.path(name);
        let bytes = payload.content_length() as u64;
        self.counters.puts.fetch_add(1, Relaxed);
        let store = self.store().await?;
        let put = async {
            match store.put_opts(&path, payload, mode.into()).await {
                Err(error) if is_unclear_conflict(&error) && store.head(&path).await.is_ok() => {
                    Err(object_store::Error::AlreadyExists { path: path.to_string(), source: "a HEAD found it".into() })
                }
                outcome => outcome,
            }
        };
        self.request(name, bytes, put).await?;
        self.counters.uploaded_bytes.fetch_add(bytes, Relaxed);
        Ok(())
    }

    /// Writes an object. A name is never reused for other contents, so it is no error if an earlier attempt has already
    /// created the object.
    pub(crate) async fn put(&self, name: &str, payload: PutPayload) -> Result<()> {
        let client = self.client().await?;
        match self.put_as(name, payload, PutMode::Overwrite).await {
            Err(TierError::Conflict) if client.forbids_overwrites => Ok(()),
            outcome => outcome,
        }
    }

    /// Writes an object whose contents change.
    pub(crate) async fn replace(&self, name: &str, payload: PutPayload) -> Result<()> {
        if self.client().await?.forbids_overwrites {
            self.delete(&[name.to_owned()]).await?;
        }
        self.put(name, payload).await
    }

    /// Writes an object, or fails with [`TierError::Conflict`] if it exists.
    pub(crate) async fn create(&self, name: &str, bytes: Bytes) -> Result<()> {
        let mode = if self.client().await?.forbids_overwrites { PutMode::Overwrite } else { PutMode::Create };
        self.put_as(name, bytes.into(), mode).await
    }

    pub(crate) async fn get(&self, name: &str) -> Result<Bytes> {
        self.counters.gets.fetch_add(1, Relaxed);
        let response = self.request(name, 0, self.store().await?.get(&self.path(name))).await?;
        let bytes = self.request(name, response.meta.size, response.bytes()).await?;
        self.counters.fetched_bytes.fetch_add(bytes.len() as u64, Relaxed);
        Ok(bytes)
    }

    pub(crate) async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Bytes> {
        self.counters.gets.fetch_add(1, Relaxed);
        let bytes =
            self.request(name, range.end - range.start, self.store().await?.get_range(&self.path(name), range)).await?;
        self.counters.fetched_bytes.fetch_add(bytes.len() as u64, Relaxed);
        Ok(bytes)
    }

    /// Lists the names in `folder` that sort after `after`, in any order and without the folder.
    pub(crate) fn list<'a>(&'a self, folder: &'a str, after: Option<&str>) -> BoxStream<'a, Result<String>> {
        self.counters.lists.fetch_add(1, Relaxed);
        let prefix = self.path(folder);
        let after = after.map(|name| prefix.clone().join(name));
        let objects = move |store: Arc<dyn ObjectStore>| match &after {
            Some(after) => store.list_with_offset(Some(&prefix), after),
            None => store.list(Some(&prefix)),
        };
        let next = move |mut objects: BoxStream<'static, object_store::Result<object_store::ObjectMeta>>| async move {
            let object = self.request(folder, 0, objects.try_next()).await?;
            Ok(object.map(|object| (object.location.filename().unwrap_or_default().to_owned(), objects)))
        };
        stream::once(self.store()).map_ok(move |store| stream::try_unfold(objects(store), next)).try_flatten().boxed()
    }

    /// Deletes the objects. It is not an error if one does not exist.
    pub(crate) async fn delete(&self, names: &[String]) -> Result<()> {
        for names in names.chunks(DELETES_AT_ONCE) {
            self.counters.deletes.fetch_add(names.len() as u64, Relaxed);
            let paths = Vec::from_iter(names.iter().map(|name| Ok(self.path(name))));
            let mut deleted = self.store().await?.delete_stream(stream::iter(paths).boxed());
            let mut next = async || match deleted.next().await {
                Some(Err(error)) if !is_missing(&error) => Err(error),
                Some(_) => Ok(true),
                None => Ok(false),
            };
            while self.request(&names[0], 0, next()).await? {}
        }
        Ok(())
    }

    pub(crate) fn traffic(&self) -> TierTraffic {
        let c = &self.counters;
        TierTraffic {
            puts: c.puts.load(Relaxed),
            gets: c.gets.load(Relaxed),
            lists: c.lists.load(Relaxed),
            deletes: c.deletes.load(Relaxed),
            failures: c.failures.load(Relaxed),
            uploaded_bytes: c.uploaded_bytes.load(Relaxed),
            fetched_bytes: c.fetched_bytes.load(Relaxed),
        }
    }
}
