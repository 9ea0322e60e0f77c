//! Persists the NameServer's two small files without interpreting their content. Each write creates and syncs a new
//! file, which then replaces the old one. The old file is kept as `.bak`. Blocking calls run on the runtime's blocking
//! thread, never on the shard.
use std::cell::{Cell, RefCell};
use std::ffi::OsString;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use thiserror::Error;
use uringmq_base::atomic_file::AtomicFile;
use uringmq_base::wake::Progress;
use uringmq_runtime::{blocking, spawn_local};

/// Why a file could not be loaded.
#[derive(Debug, Error)]
pub enum DiskError {
    #[error("{path} cannot be read: {source}")]
    Read { path: PathBuf, source: io::Error },
    /// Neither the file nor its `.bak` can be parsed. Starting with an empty table would lose their data.
    #[error(
        "{path} is damaged ({why}) and so is its .bak; repair one of them, or move both away to start with an empty table"
    )]
    Damaged { path: PathBuf, why: String },
}

fn beside(path: &Path, ending: &str) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(ending);
    PathBuf::from(name)
}

/// Replaces the file durably. At any moment, either the file or its `.bak` is complete. Blocks.
#[expect(clippy::disallowed_methods, reason = "runs on the blocking thread")]
pub(crate) fn save(path: &Path, bytes: &[u8]) -> io::Result<()> {
    AtomicFile::new(path, beside(path, ".tmp")).with_backup(beside(path, ".bak")).create_dir()?.write(bytes)?;
    Ok(())
}

/// Loads and parses the file, falling back to its `.bak`. Returns the value (`None` if neither file exists), and a
/// warning if the main file was damaged. Blocks.
#[expect(clippy::disallowed_methods, reason = "runs on the blocking thread")]
pub(crate) fn load<T>(
    path: &Path,
    parse: impl Fn(&[u8]) -> Result<T, String>,
) -> Result<(Option<T>, Option<String>), DiskError> {
    let mut why = None;
    for path in [path.to_owned(), beside(path, ".bak")] {
        match fs::read(&path) {
            Ok(bytes) => match parse(&bytes) {
                Ok(value) => return Ok((Some(value), why)),
                Err(fault) => {
                    why = Some(why.unwrap_or(format!("{} is damaged ({fault}); its .bak is used", path.display())))
                }
            },
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(source) => return Err(DiskError::Read { path, source }),
        }
    }
    match why {
        None => Ok((None, None)),
        Some(why) => Err(DiskError::Damaged { path: path.to_owned(), why }),
    }
}

type Done = Box<dyn FnOnce(&Result<(), String>)>;

struct Job {
    path: PathBuf,
    bytes: Vec<u8>,
    done: Done,
}

/// Writes files one at a time, in submission order. Jobs submitted during a write are coalesced: only the newest
/// content of each path is written.
#[derive(Default)]
pub(crate) struct Saver {
    jobs: RefCell<Vec<Job>>,
    running: Cell<bool>,
    /// Incremented each time the job queue becomes empty.
    drained: Progress,
}

impl Saver {
    /// Queues a write. `done` is called on this executor once `bytes`, or newer content for the same file, is durable
    /// or has failed to be written.
    pub(crate) fn submit(
        self: &Rc<Self>,
        path: &Path,
        bytes: Vec<u8>,
        done: impl FnOnce(&Result<(), String>) + 'static,
    ) {
        self.jobs.borrow_mut().push(Job { path: path.to_owned(), bytes, done: Box::new(done) });
        if !self.running.replace(true) {
            spawn_local(self.clone().work()).detach();
        }
    }

    /// Waits until all queued writes have finished.
    pub(crate) async fn idle(&self) {
        if self.running.get() {
            self.drained.changed().await;
        }
    }

    async fn work(self: Rc<Self>) {
        loop {
            let mut jobs = self.jobs.take();
            if jobs.is_empty() {
                self.running.set(false);
                self.drained.increment();
                return;
            }
            let paths: Vec<PathBuf> = jobs.iter().map(|job| job.path.clone()).collect();
            let mut outcomes: Vec<Option<Result<(), String>>> = vec![None; jobs.len()];
            for newest in 0..jobs.len() {
                if paths[newest + 1..].contains(&paths[newest]) {
                    continue;
                }
                let path = paths[newest].clone();
                let bytes = std::mem::take(&mut jobs[newest].bytes);
                let saving = move || save(&path, &bytes).map_err(|error| format!("{}: {error}", path.display()));
                let outcome = blocking::in_order(saving).await;
                for at in (0..=newest).filter(|at| paths[*at] == paths[newest]) {
                    outcomes[at] = Some(outcome.clone());
                }
            }
            for (job, outcome) in jobs.into_iter().zip(outcomes) {
                (job.done)(&outcome.expect("each path has a newest job"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_runtime::Executor;

    fn text(bytes: &[u8]) -> Result<String, String> {
        let text = String::from_utf8_lossy(bytes).into_owned();
        if text.starts_with("good") { Ok(text) } else { Err("not good".to_owned()) }
    }

    #[test]
    fn saved_whole_with_the_previous_one_kept() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().join("store");
        let path = dir.join("a/kv.json");
        assert_eq!(load(&path, text).unwrap(), (None, None));
        save(&path, b"good 1").unwrap();
        save(&path, b"good 2").unwrap();
        assert_eq!(load(&path, text).unwrap(), (Some("good 2".to_owned()), None));
        assert_eq!(fs::read(beside(&path, ".bak")).unwrap(), b"good 1");
        for damage in ["", "\0\0\0\0", "goo"] {
            fs::write(&path, damage).unwrap();
            let (found, warning) = load(&path, text).unwrap();
            assert_eq!(found.as_deref(), Some("good 1"));
            assert!(warning.unwrap().contains("kv.json is damaged"), "{damage:?}");
        }
        fs::remove_file(&path).unwrap();
        assert_eq!(load(&path, text).unwrap(), (Some("good 1".to_owned()), None), "a crash between the two renames");
        fs::write(beside(&path, ".bak"), "bad").unwrap();
        let refused = load(&path, text).unwrap_err().to_string();
        assert!(refused.contains("repair one of them"), "{refused}");
        fs::remove_dir_all(&dir).unwrap();
        fs::create_dir_all(&path).unwrap();
        assert!(matches!(load(&path, text), Err(DiskError::Read { .. })));
    }

    #[test]
    fn jobs_are_answered_in_order_and_the_newest_content_stays() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().join("store");
        let (one, two) = (dir.join("one"), dir.join("two"));
        let test = move || async move {
            let order = Rc::new(RefCell::new(Vec::new()));
            let saver = Rc::new(Saver::default());
            let (last, all_done) = flume::bounded(1);
            for n in 0..10 {
                let path = if n % 3 == 0 { &two } else { &one };
                let (order, last) = (order.clone(), last.clone());
                saver.submit(path, format!("good {n}").into_bytes(), move |outcome| {
                    assert_eq!(outcome, &Ok(()));
                    order.borrow_mut().push(n);
                    if n == 9 {
                        last.send(()).unwrap();
                    }
                });
            }
            all_done.recv_async().await.unwrap();
            assert_eq!(fs::read(&one).unwrap(), b"good 8");
            assert_eq!(fs::read(&two).unwrap(), b"good 9");
            saver.submit(Path::new("/proc/no/such/dir/file"), Vec::new(), move |outcome| {
                assert!(outcome.as_ref().unwrap_err().contains("/proc/no/such/dir/file"));
                last.send(()).unwrap();
            });
            all_done.recv_async().await.unwrap();
            assert_eq!(*order.borrow(), (0..10).collect::<Vec<_>>());
        };
        Executor::for_tool("test").unwrap().run(test).unwrap();
    }
}
