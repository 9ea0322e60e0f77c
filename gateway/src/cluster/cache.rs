//! Caches routes and group configurations, so that calls rarely wait for a lookup and keep working while the servers
//! are unreachable.
use crate::base::fault::Outcome;
use crate::base::{read, write};
use futures_util::future::BoxFuture;
use hashbrown::HashMap;
use std::sync::{Arc, RwLock};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::time::timeout_at;

/// A value older than this is still returned, but is refreshed in the background.
const FRESH: Duration = Duration::from_secs(3);
/// For a value older than this, all callers wait for the refresh, because the topic or group may have changed long ago.
const STALE: Duration = Duration::from_secs(5);
/// How long a caller waits for a refresh before falling back on the cached value.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// An entry that is unused for this long is evicted.
const UNUSED_MAX: Duration = Duration::from_secs(300);

pub(crate) struct Cache<T> {
    entries: Arc<RwLock<HashMap<Box<str>, Entry<T>>>>,
}

struct Entry<T> {
    value: Arc<T>,
    /// When the last refresh began, or ended with a value. It is set at the beginning, so that other callers find the
    /// entry fresh and start no second refresh. A refresh that fails is thus repeated only after `FRESH`.
    asked: Instant,
    /// Set by `invalidate`, and cleared by the caller that starts the next refresh.
    is_invalid: bool,
    /// Lets other callers wait for the refresh of a stale value. The channel closes when the refresh ends.
    replacement: Option<watch::Receiver<()>>,
}

impl<T> Entry<T> {
    fn is_fresh(&self) -> bool {
        !self.is_invalid && self.asked.elapsed() < FRESH
    }
}

impl<T> Default for Cache<T> {
    fn default() -> Self {
        Cache { entries: Arc::default() }
    }
}

impl<T: Send + Sync + 'static> Cache<T> {
    /// Returns the value for `key`, fetching or refreshing it as needed. `fetch` receives the cached value, if any.
    /// After a server error the cached value stays in use; a client error evicts it.
    pub(crate) async fn get(
        &self,
        key: &str,
        fetch: impl FnOnce(Option<Arc<T>>) -> BoxFuture<'static, Outcome<T>>,
    ) -> Outcome<Arc<T>> {
        // Return a fresh value, unless it only looks fresh because another caller is replacing a stale one.
        let replacing = match read(&self.entries).get(key) {
            Some(Entry { replacement: Some(refresh), asked, .. }) if asked.elapsed() < WAIT_MAX => {
                Some((refresh.clone(), *asked + WAIT_MAX))
            }
            Some(entry) if entry.is_fresh() => return Ok(entry.value.clone()),
            _ => None,
        };
        if let Some((mut refresh, deadline)) = replacing {
            // On timeout, the cached value is used.
            let _ = Box::pin(timeout_at(deadline.into(), refresh.changed())).await;
        }
        // Look again under the write lock, so that only one caller refreshes an entry. If there is no entry yet, each
        // caller fetches for itself.
        let (in_progress, replacement) = watch::channel(());
        let (old, must_wait) = match write(&self.entries).get_mut(key) {
            Some(entry) if entry.is_fresh() => return Ok(entry.value.clone()),
            Some(entry) => {
                let is_stale = entry.asked.elapsed() >= STALE;
                let was_invalid = std::mem::take(&mut entry.is_invalid);
                entry.asked = Instant::now();
                entry.replacement = is_stale.then_some(replacement);
                (Some(entry.value.clone()), was_invalid || is_stale)
            }
            None => (None, true),
        };
        let entries = self.entries.clone();
        let key = Box::<str>::from(key);
        let fetching = fetch(old.clone());
        let kept = old.clone();
        // Spawn a task, so that the fetch completes even if the caller stops waiting.
        let task = tokio::spawn(async move {
            let _in_progress = in_progress;
            match fetching.await.map(Arc::new) {
                Ok(value) => {
                    let entry =
                        Entry { value: value.clone(), asked: Instant::now(), is_invalid: false, replacement: None };
                    write(&entries).insert(key, entry);
                    Ok(value)
                }
                Err(fault) if fault.is_client_error() => {
                    write(&entries).remove(&key);
                    Err(fault)
                }
                Err(fault) => kept.ok_or(fault),
            }
        });
        let fetched = async { task.await.expect("a panic ends the process") };
        match old {
            Some(old) if must_wait => Box::pin(tokio::time::timeout(WAIT_MAX, fetched)).await.unwrap_or(Ok(old)),
            Some(old) => Ok(old),
            None => fetched.await,
        }
    }

    /// Invalidates an entry, so that the next `get` waits for a refresh.
    pub(crate) fn invalidate(&self, key: &str) {
        write(&self.entries).get_mut(key).into_iter().for_each(|entry| entry.is_invalid = true);
    }

    pub(crate) fn sweep(&self) {
        write(&self.entries).retain(|_, entry| entry.asked.elapsed() < UNUSED_MAX);
    }
}
