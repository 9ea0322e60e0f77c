//! Fetches sections of objects, and keeps them decoded in an LRU cache. A section counts against the cache's size from
//! the moment it is requested, and concurrent readers share one request. It is not evicted while a
//! [`Pending`] refers to it.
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
const FETCHES_MAX: usize = 96;
/// An object of up to this size is fetched whole with its root section, which saves the next request.
const SMALL_OBJECT_BYTES: u64 = 32 << 10;
/// Stands for a section's position in the key of a whole object's stored bytes.
const WHOLE: u64 = u64::MAX;
/// The memory overhead of a cache entry, in addition to its section.
const ENTRY_BYTES: usize = 512;

type Value = Result<Arc<dyn Any + Send + Sync>>;
/// An object, and a section's position in it.
pub(crate) type Key = (ObjectId, u64);

struct Entry {
    value: Shared<oneshot::Receiver<Value>>,
    bytes: usize,
}

struct Entries {
    by_use: LruCache<Key, Entry>,
    bytes: usize,
}

impl Entries {
    fn look_up<T>(&mut self, key: Key) -> Option<Pending<T>> {
        Some(Pending(self.by_use.get(&key)?.value.clone(), PhantomData))
    }

    fn remove(&mut self, key: Key) {
        self.bytes -= self.by_use.pop(&key).map_or(0, |entry| entry.bytes);
    }

    /// Adds an entry of `bytes`, and returns the sender for its value.
    fn add(&mut self, key: Key, bytes: usize, bytes_max: usize) -> oneshot::Sender<Value> {
        self.remove(key);
        for _ in 0..self.by_use.len() {
            if self.bytes + bytes <= bytes_max {
                break;
            }
            let Some((&key, oldest)) = self.by_use.peek_lru() else { break };
            let has_readers = oldest.value.strong_count().is_some_and(|count| count > 1);
            if has_readers {
                self.by_use.promote(&key);
            } else {
                self.remove(key);
            }
        }
        let (sender, receiver) = oneshot::channel();
        self.bytes += bytes;
        self.by_use.put(key, Entry { value: receiver.shared(), bytes });
        sender
    }
}

/// The memory that a section takes in the cache.
pub(crate) fn memory_of<T: Decode>(section: &Section) -> usize {
    ENTRY_BYTES + section.raw_bytes as usize * T::MEMORY_PERCENT / 100
}

pub(crate) struct Cache {
    pub bucket: Bucket,
    pub bytes_max: usize,
    entries: Mutex<Entries>,
    fetches: Semaphore,
}

/// A section that is cached or being fetched.
pub(crate) struct Pending<T>(Shared<oneshot::Receiver<Value>>, PhantomData<T>);

impl<T> Clone for Pending<T> {
    fn clone(&self) -> Self {
        Pending(self.0.clone(), PhantomData)
    }
}

impl<T: Decode> Pending<T> {
    /// The outcome of the fetch, if it has completed.
    pub(crate) fn now(&self) -> Option<Result<Arc<T>>> {
        tokio::task::unconstrained(self.clone().wait()).now_or_never()
    }

    pub(crate) async fn wait(self) -> Result<Arc<T>> {
        let value = self.0.await.map_err(|_| TierError::Stopping)??;
        value.downcast().map_err(|_| Malformed("two references disagree about a section").of("in the cache"))
    }
}

/// Fetches adjacent sections with one request, bypassing the cache.
pub(crate) async fn fetch<T: Decode>(bucket: &Bucket, id: ObjectId, sections: &[Section]) -> Result<Vec<Result<T>>> {
    let (Some(first), Some(last)) = (sections.first(), sections.last()) else { return Ok(Vec::new()) };
    let stored = bucket.get_range(&id.name(), first.at..last.range().end.max(first.at + 1)).await?;
    Ok(decode(id, &stored, first.at, sections))
}

/// Decodes sections from `stored`, which are an object's bytes from the position `start` on.
fn decode<T: Decode>(id: ObjectId, stored: &[u8], start: u64, sections: &[Section]) -> Vec<Result<T>> {
    let decode = |of: &Section| {
        let at = of.at.wrapping_sub(start) as usize;
        let stored = stored.get(at..).and_then(|rest| rest.get(..of.bytes as usize));
        stored.ok_or(Malformed("it is too short")).and_then(section::open).and_then(T::decode)
    };
    sections.iter().map(|of| decode(of).map_err(|what| what.of(&id.name()))).collect()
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
    pub(crate) fn new(bucket: Bucket, bytes_max: usize) -> Arc<Self> {
        let entries = Mutex::new(Entries { by_use: LruCache::unbounded(), bytes: 0 });
        Arc::new(Cache { bucket, bytes_max, entries, fetches: Semaphore::new(FETCHES_MAX) })
    }

    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) async fn load<T: Decode>(self: &Arc<Self>, id: ObjectId, section: Section) -> Result<Arc<T>> {
        self.request(id, &[section]).remove(0).wait().await
    }

    pub(crate) async fn root<T: Decode>(self: &Arc<Self>, object: ObjectRef) -> Result<Arc<T>> {
        let is_small = (1..=SMALL_OBJECT_BYTES).contains(&object.bytes());
        self.start(object.id, &[object.root], is_small).remove(0).wait().await
    }

    /// Returns a section if it is cached and its fetch has completed. Never starts a fetch.
    pub(crate) fn ready<T: Decode>(&self, id: ObjectId, section: Section) -> Option<Arc<T>> {
        self.entries().look_up((id, section.at))?.now()?.ok()
    }

    /// Whether a section is cached or being fetched.
    pub(crate) fn has(&self, key: Key) -> bool {
        self.entries().by_use.contains(&key)
    }

    /// How many more requests could start without waiting.
    pub(crate) fn free_fetches(&self) -> usize {
        self.fetches.available_permits()
    }

    pub(crate) fn evict_first(&self, key: Key) {
        self.entries().by_use.demote(&key);
    }

    /// Starts to fetch the sections that are not cached.
    pub(crate) fn request<T: Decode>(self: &Arc<Self>, id: ObjectId, sections: &[Section]) -> Vec<Pending<T>> {
        self.start(id, sections, false)
    }

    fn start<T: Decode>(self: &Arc<Self>, id: ObjectId, sections: &[Section], gets_whole: bool) -> Vec<Pending<T>> {
        let mut entries = self.entries();
        let (mut all, mut missing) = (Vec::new(), Vec::new());
        for section in sections {
            let key = (id, section.at);
            if !entries.by_use.contains(&key) {
                missing.push((*section, entries.add(key, memory_of::<T>(section), self.bytes_max)));
            }
            all.extend(entries.look_up(key));
        }
        drop(entries);
        let lengths = Vec::from_iter(runs(&missing, |(section, _)| *section).map(<[_]>::len));
        for length in lengths {
            tokio::spawn(self.clone().fill::<T>(id, missing.drain(..length).collect(), gets_whole));
        }
        all
    }

    /// Fetches adjacent sections into their cache entries. This runs as a separate task, so that a reader that has
    /// timed out finds the sections cached when it retries.
    async fn fill<T: Decode>(
        self: Arc<Self>,
        id: ObjectId,
        run: Vec<(Section, oneshot::Sender<Value>)>,
        gets_whole: bool,
    ) {
        let (sections, senders): (Vec<_>, Vec<_>) = run.into_iter().unzip();
        let fetched = self.fetch::<T>(id, &sections, gets_whole).await;
        let values = fetched.unwrap_or_else(|error| sections.iter().map(|_| Err(error.clone())).collect());
        for ((section, sender), value) in sections.iter().zip(senders).zip(values) {
            if value.is_err() {
                self.entries().remove((id, section.at));
                self.entries().remove((id, WHOLE));
            }
            let _ = sender.send(value.map(|value| Arc::new(value) as _)); // fails if it was evicted, and nobody waits
        }
    }

    /// With `gets_whole`, `sections` must be the object's root.
    async fn fetch<T: Decode>(&self, id: ObjectId, sections: &[Section], gets_whole: bool) -> Result<Vec<Result<T>>> {
        if let Some(whole) = self.ready::<Vec<u8>>(id, Section { at: WHOLE, ..Section::default() }) {
            return Ok(decode(id, &whole, 0, sections));
        }
        let permit = tokio::time::timeout(self.bucket.timeout, self.fetches.acquire()).await;
        let _permit = permit.map_err(|_| TierError::Unavailable("too many reads wait for the bucket".into()))?;
        if !gets_whole {
            return fetch(&self.bucket, id, sections).await;
        }
        let whole = self.bucket.get_range(&id.name(), 0..sections[0].range().end).await?;
        let sender = self.entries().add((id, WHOLE), ENTRY_BYTES + whole.len(), self.bytes_max);
        let _ = sender.send(Ok(Arc::new(whole.to_vec()))); // fails if it was evicted at once
        Ok(decode(id, &whole, 0, sections))
    }
}
