//! Fetches sections of objects, and keeps them decoded in an LRU cache. A section counts against the cache's size from
//! the moment it is requested, and concurrent readers share one request.
use crate::bucket::Bucket;
use crate::error::{Malformed, Result, TierError};
use crate::format::object::{ObjectId, ObjectRef};
use crate::format::section::{self, Decode, Section};
use futures_util::FutureExt;
use futures_util::future::Shared;
use lru::LruCache;
use std::any::Any;
use std::marker::PhantomData;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::{Semaphore, oneshot};

/// Adjacent sections are fetched together, up to this many raw bytes.
const FETCH_BYTES: u32 = 1 << 20;
const FETCHES_MAX: usize = 32;
/// The memory overhead of a cache entry, in addition to its section.
const ENTRY_BYTES: usize = 512;

type Value = Result<Arc<dyn Any + Send + Sync>>;
type Key = (ObjectId, u64);

struct Entry {
    value: Shared<oneshot::Receiver<Value>>,
    bytes: usize,
    /// Whether the section was prefetched, and no reader has requested it yet.
    is_unread: bool,
}

struct Entries {
    by_use: LruCache<Key, Entry>,
    bytes: usize,
    unread_bytes: usize,
    /// The limit of `unread_bytes`. It falls when prefetched sections are evicted unread, which happens when the cache
    /// is too small for all readers, and rises when they are read.
    unread_bytes_max: usize,
}

impl Entries {
    fn release(&mut self, entry: &Entry) {
        self.bytes -= entry.bytes;
        self.unread_bytes -= if entry.is_unread { entry.bytes } else { 0 };
    }
}

pub(crate) struct Cache {
    pub bucket: Bucket,
    pub bytes_max: usize,
    entries: Mutex<Entries>,
    fetches: Semaphore,
}

/// A section that is cached or being fetched.
pub(crate) struct Pending<T>(Shared<oneshot::Receiver<Value>>, PhantomData<T>);

impl<T: Decode> Pending<T> {
    pub async fn wait(self) -> Result<Arc<T>> {
        let value = self.0.await.map_err(|_| TierError::Stopping)??;
        value.downcast().map_err(|_| Malformed("two references disagree about a section").of("in the cache"))
    }
}

/// Fetches adjacent sections with one request, bypassing the cache.
pub(crate) async fn fetch<T: Decode>(bucket: &Bucket, id: ObjectId, sections: &[Section]) -> Result<Vec<Result<T>>> {
    let (Some(first), Some(last), name) = (sections.first(), sections.last(), id.name()) else { return Ok(Vec::new()) };
    let stored = bucket.get_range(&name, first.at..last.range().end.max(first.at + 1)).await?;
    let decode = |of: &Section| {
        let at = of.at.wrapping_sub(first.at) as usize;
        let stored = stored.get(at..).and_then(|rest| rest.get(..of.bytes as usize));
        stored.ok_or(Malformed("it is too short")).and_then(section::open).and_then(T::decode)
    };
    Ok(sections.iter().map(|of| decode(of).map_err(|what| what.of(&name))).collect())
}

/// Fetches an object's root section, bypassing the cache.
pub(crate) async fn fetch_root<T: Decode>(bucket: &Bucket, object: ObjectRef) -> Result<T> {
    fetch(bucket, object.id, &[object.root]).await?.remove(0)
}

/// Splits sections into runs that one request can fetch.
pub(crate) fn runs<T>(items: &[T], section: impl Fn(&T) -> Section) -> impl Iterator<Item = &[T]> {
    let mut raw_bytes = 0u32;
    items.chunk_by(move |one, next| {
        raw_bytes = raw_bytes.saturating_add(section(one).raw_bytes);
        let continues = section(one).range().end == section(next).at && raw_bytes < FETCH_BYTES;
        raw_bytes = if continues { raw_bytes } else { 0 };
        continues
    })
}

impl Cache {
    pub fn new(bucket: Bucket, bytes_max: usize) -> Arc<Self> {
        let entries = Mutex::new(Entries {
            by_use: LruCache::unbounded(),
            bytes: 0,
            unread_bytes: 0,
            unread_bytes_max: bytes_max / 2,
        });
        Arc::new(Cache { bucket, bytes_max, entries, fetches: Semaphore::new(FETCHES_MAX) })
    }

    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub async fn load<T: Decode>(self: &Arc<Self>, id: ObjectId, section: Section) -> Result<Arc<T>> {
        self.request(id, &[section], false).remove(0).wait().await
    }

    pub async fn root<T: Decode>(self: &Arc<Self>, object: ObjectRef) -> Result<Arc<T>> {
        self.load(object.id, object.root).await
    }

    /// Returns a section if it is cached and its fetch has completed. Never starts a fetch.
    pub fn ready<T: Decode>(&self, id: ObjectId, section: Section) -> Option<Arc<T>> {
        let pending = self.look_up(&mut self.entries(), (id, section.at))?;
        pending.wait().now_or_never()?.ok()
    }

    fn look_up<T>(&self, entries: &mut Entries, key: Key) -> Option<Pending<T>> {
        let entry = entries.by_use.get_mut(&key)?;
        if std::mem::take(&mut entry.is_unread) {
            entries.unread_bytes -= entry.bytes;
            entries.unread_bytes_max = (entries.unread_bytes_max + entry.bytes).min(self.bytes_max / 2);
        }
        Some(Pending(entry.value.clone(), PhantomData))
    }

    /// Starts to fetch the sections that are not cached. A prefetch skips sections once the prefetched but unread bytes
    /// reach `unread_bytes_max`.
    pub fn request<T: Decode>(
        self: &Arc<Self>,
        id: ObjectId,
        sections: &[Section],
        is_prefetch: bool,
    ) -> Vec<Pending<T>> {
        let (mut entries, mut all, mut missing) = (self.entries(), Vec::new(), Vec::new());
        for section in sections {
            let key = (id, section.at);
            if is_prefetch && (entries.by_use.contains(&key) || entries.unread_bytes >= entries.unread_bytes_max) {
                continue;
            }
            if let Some(pending) = self.look_up(&mut entries, key) {
                all.push(pending);
                continue;
            }
            let (sender, receiver) = oneshot::channel();
            let (value, bytes) =
                (receiver.shared(), ENTRY_BYTES + section.raw_bytes as usize * T::MEMORY_PERCENT / 100);
            while entries.bytes + bytes > self.bytes_max
                && let Some((_, oldest)) = entries.by_use.pop_lru()
            {
                entries.release(&oldest);
                if oldest.is_unread {
                    entries.unread_bytes_max =
                        entries.unread_bytes_max.saturating_sub(oldest.bytes).max(self.bytes_max / 32);
                }
            }
            entries.bytes += bytes;
            entries.unread_bytes += if is_prefetch { bytes } else { 0 };
            entries.by_use.put(key, Entry { value: value.clone(), bytes, is_unread: is_prefetch });
            all.push(Pending(value, PhantomData));
            missing.push((*section, sender));
        }
        drop(entries);
        let lengths = Vec::from_iter(runs(&missing, |(section, _)| *section).map(<[_]>::len));
        for length in lengths {
            tokio::spawn(self.clone().fill::<T>(id, missing.drain(..length).collect()));
        }
        all
    }

    /// Fetches adjacent sections into their cache entries. This runs as a separate task, so that a reader that has
    /// timed out finds the sections cached when it retries.
    async fn fill<T: Decode>(self: Arc<Self>, id: ObjectId, run: Vec<(Section, oneshot::Sender<Value>)>) {
        let (sections, senders): (Vec<_>, Vec<_>) = run.into_iter().unzip();
        let fetched = match tokio::time::timeout(self.bucket.timeout, self.fetches.acquire()).await {
            Ok(_permit) => fetch::<T>(&self.bucket, id, &sections).await,
            Err(_) => Err(TierError::Unavailable("too many reads wait for the bucket".into())),
        };
        let values = fetched.unwrap_or_else(|error| sections.iter().map(|_| Err(error.clone())).collect());
        for ((section, sender), value) in sections.iter().zip(senders).zip(values) {
            if value.is_err() {
                let mut entries = self.entries();
                entries.by_use.pop(&(id, section.at)).inspect(|failed| entries.release(failed));
            }
            let _ = sender.send(value.map(|value| Arc::new(value) as _)); // fails if it was evicted, and nobody waits
        }
    }
}
