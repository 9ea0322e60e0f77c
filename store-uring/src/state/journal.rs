//! The journal of a large JSON table. `<name>.journal` holds the changes since `<name>` was last saved in full, so a
//! change costs one synced append. The broker merges the journal into the table within seconds and deletes it, so a
//! cleanly stopped store has none.
//!
//! Format 1 is text. After the line `uringmq table journal 1`, each line is a CRC-32 in 8 hex digits, a space, and a
//! [`Patch`] as JSON. The first patch is empty and carries the data version of the table that the journal applies to. A
//! line with a wrong CRC is skipped.
//!
//! A patch holds the complete new value of its entries, so replaying it is idempotent.
pub mod rows;

use crate::io::{Access, File, Io, Open, write_all};
use crate::state::{beside, json_table};
use crate::{StoreError, file_failed as failed};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use uringmq_proto::body::group::SubscriptionGroupWrapper;
use uringmq_proto::body::patch::Patch;
use uringmq_proto::body::topic::{DataVersion, TopicConfigSerializeWrapper};
use uringmq_proto::store_files;
use uringmq_proto::{body, fastjson};

const HEAD: &[u8] = b"uringmq table journal 1\n";
/// The header prefix common to all journal format versions.
const HEAD_OF_ANY: &[u8] = b"uringmq table journal ";
const CRC_CHARS: usize = 8;

/// A JSON metadata table whose changes can be appended to a journal file instead of rewriting the whole table.
pub trait Journaled: Default + Serialize + DeserializeOwned {
    /// The table's file name in `config/`.
    const FILE: &'static str;
    fn version(&mut self) -> &mut DataVersion;
    /// Removes the entries listed in `names`, then inserts the entries of `part`.
    fn replace(&mut self, names: &[String], part: Self);
}

impl Journaled for TopicConfigSerializeWrapper {
    const FILE: &'static str = store_files::TOPICS.name();
    fn version(&mut self) -> &mut DataVersion {
        &mut self.data_version
    }
    fn replace(&mut self, names: &[String], part: Self) {
        for name in names {
            drop(self.topic_config_table.remove(name));
        }
        self.topic_config_table.extend(part.topic_config_table);
    }
}

impl Journaled for SubscriptionGroupWrapper {
    const FILE: &'static str = store_files::GROUPS.name();
    fn version(&mut self) -> &mut DataVersion {
        &mut self.data_version
    }
    fn replace(&mut self, names: &[String], part: Self) {
        for name in names {
            self.subscription_group_table.remove(name);
            self.forbidden_table.remove(name);
        }
        self.subscription_group_table.extend(part.subscription_group_table);
        self.forbidden_table.extend(part.forbidden_table);
    }
}

fn line_of<T: Journaled>(patch: &Patch<T>) -> Vec<u8> {
    let json = serde_json::to_vec(patch).expect("tables have string keys");
    [format!("{:08x} ", crc32fast::hash(&json)).as_bytes(), &json, b"\n"].concat()
}

fn patch_of<T: Journaled>(line: &[u8]) -> Option<Patch<T>> {
    let (crc, rest) = line.split_at_checked(CRC_CHARS)?;
    let crc = u32::from_str_radix(std::str::from_utf8(crc).ok()?, 16).ok()?;
    let json = rest.strip_prefix(b" ")?;
    if crc32fast::hash(json) != crc {
        return None;
    }
    serde_json::from_slice(json).ok()
}

fn start_of<T: Journaled>(version: DataVersion) -> Vec<u8> {
    let mut empty = Patch::<T>::default();
    *empty.table.version() = version;
    [HEAD, &line_of(&empty)].concat()
}

/// The outcome of replaying a journal onto its table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replayed {
    NoJournal,
    /// The journal was applied. `damaged` counts the corrupt lines that were skipped, excluding a torn tail.
    Applied {
        changes: usize,
        damaged: usize,
    },
    /// The journal was ignored because the table is newer, for example after the Apache broker wrote it.
    Outdated,
}

/// Applies the journal `text` to `table`.
///
/// # Errors
/// Fails if the journal has an unknown format version.
pub fn apply<T: Journaled>(text: &[u8], table: &mut T) -> Result<Replayed, String> {
    if text.starts_with(HEAD_OF_ANY) && !text.starts_with(HEAD) {
        return Err("the journal has a format that this version does not know".to_owned());
    }
    let lines: Vec<Option<Patch<T>>> = text.split(|byte| *byte == b'\n').skip(1).map(patch_of).collect();
    let damaged = lines.iter().rev().skip_while(|line| line.is_none()).filter(|line| line.is_none()).count();
    let mut patches: Vec<Patch<T>> = lines.into_iter().flatten().collect();
    let versions: Vec<DataVersion> = patches.iter_mut().map(|patch| *patch.table.version()).collect();
    let own = *table.version();
    // A table older than the journal was loaded from its backup or is empty, so the journal still applies.
    let is_older = |first: &DataVersion| own.counter <= first.counter && own.timestamp <= first.timestamp;
    if !versions.contains(&own) && !versions.first().is_none_or(is_older) {
        return Ok(Replayed::Outdated);
    }
    let changes = patches.iter().map(|patch| patch.names.len()).sum();
    for patch in patches {
        table.replace(&patch.names, patch.table);
    }
    *table.version() = versions.last().copied().unwrap_or(own);
    Ok(Replayed::Applied { changes, damaged })
}

fn table_path<T: Journaled>(root: &Path) -> PathBuf {
    root.join("config").join(T::FILE)
}

/// Returns the path of table `T`'s journal in the store at `root`.
pub fn path<T: Journaled>(root: &Path) -> PathBuf {
    beside(&table_path::<T>(root), ".journal")
}

/// Applies the journal, if there is one, to the table as it was loaded. Changes no file.
pub async fn replay<I: Io, T: Journaled>(io: &I, root: &Path, table: &mut Option<T>) -> Result<Replayed, StoreError> {
    let path = path::<T>(root);
    let Some(text) = json_table::read(io, &path).await? else { return Ok(Replayed::NoJournal) };
    apply(&text, table.get_or_insert_default()).map_err(|what| StoreError::Refused { path, what })
}

/// Renames an outdated journal with the suffix `.outdated`, and returns the new path.
pub async fn set_aside<I: Io, T: Journaled>(io: &I, root: &Path) -> Result<PathBuf, StoreError> {
    let path = path::<T>(root);
    let kept = beside(&path, ".outdated");
    io.rename(&path, &kept).await.map_err(|e| failed("rename", &path, e))?;
    Ok(kept)
}

/// Merges a journal into its table file and deletes it. No broker may have the store open.
pub async fn fold<I: Io, T: Journaled>(io: &I, root: &Path) -> Result<Replayed, StoreError> {
    if json_table::read(io, &path::<T>(root)).await?.is_none() {
        return Ok(Replayed::NoJournal);
    }
    let file = table_path::<T>(root);
    let mut table = json_table::load(io, &file, |text| body::parse::<T>(text).map_err(|e| e.to_string())).await?;
    let replayed = replay(io, root, &mut table).await?;
    if replayed == Replayed::Outdated {
        set_aside::<I, T>(io, root).await?;
    } else {
        json_table::save(io, &file, &fastjson::to_vec_pretty(&table)).await?;
        Journal::<I, T>::new(io.clone(), root).remove().await?;
    }
    Ok(replayed)
}

/// A byte position in a journal, just after the patch with data version `version`.
#[derive(Clone, Copy, Debug)]
pub struct JournalPosition {
    at: usize,
    pub version: DataVersion,
}

/// A journal open for appending. After an error, do not append again until the table has been saved in full and
/// `remove` has succeeded.
pub struct Journal<I: Io, T> {
    io: I,
    path: PathBuf,
    /// A copy of the journal file's contents; empty if there is no file.
    text: Vec<u8>,
    version: DataVersion,
    file: Option<I::File>,
    table: std::marker::PhantomData<T>,
}

impl<I: Io, T: Journaled> Journal<I, T> {
    pub fn new(io: I, root: &Path) -> Self {
        let path = path::<T>(root);
        let version = DataVersion::default();
        Journal { io, path, text: Vec::new(), version, file: None, table: std::marker::PhantomData }
    }

    /// Returns the position after the last patch, or `None` if the journal is empty.
    pub fn end(&self) -> Option<JournalPosition> {
        (!self.text.is_empty()).then_some(JournalPosition { at: self.text.len(), version: self.version })
    }

    /// Appends `patch` and syncs it. `saved` is the data version of the table file, which a new journal records as its
    /// base.
    pub async fn append(&mut self, saved: DataVersion, mut patch: Patch<T>) -> Result<(), StoreError> {
        let line = line_of(&patch);
        if self.text.is_empty() {
            self.rewrite([start_of::<T>(saved), line].concat()).await?;
        } else {
            if self.file.is_none() {
                let opened = self.io.open(&self.path, Open { access: Access::Write, direct: false }).await;
                self.file = Some(opened.map_err(|e| failed("open", &self.path, e))?);
            }
            let file = self.file.as_ref().expect("opened above");
            let mut buf = file.buffer(line.len());
            buf.as_mut().copy_from_slice(&line);
            write_all(file, self.text.len() as u64, buf).await.0.map_err(|e| failed("write", &self.path, e))?;
            file.datasync().await.map_err(|e| failed("sync", &self.path, e))?;
            self.text.extend(line);
        }
        self.version = *patch.table.version();
        Ok(())
    }

    /// Discards the patches before `position`. The table file must already contain them, with the data version
    /// `position.version`.
    pub async fn drop_before(&mut self, position: JournalPosition) -> Result<(), StoreError> {
        match &self.text[position.at..] {
            [] => self.remove().await,
            rest => self.rewrite([&start_of::<T>(position.version), rest].concat()).await,
        }
    }

    async fn rewrite(&mut self, text: Vec<u8>) -> Result<(), StoreError> {
        self.file = None;
        json_table::save_without_backup(&self.io, &self.path, &text).await?;
        self.text = text;
        Ok(())
    }

    /// Durably deletes the journal. The table file must already contain all of its patches.
    pub async fn remove(&mut self) -> Result<(), StoreError> {
        (self.file, self.text) = (None, Vec::new());
        match self.io.remove(&self.path).await {
            Err(e) if e.kind() != ErrorKind::NotFound => Err(failed("remove", &self.path, e)),
            _ => {
                let dir = self.path.parent().expect("it is in config/");
                self.io.sync_dir(dir).await.map_err(|e| failed("sync", dir, e))
            }
        }
    }
}

#[cfg(all(test, feature = "sim"))]
mod tests {
    use super::*;
    use crate::io::sim::{Faults, SimIo, block_on};
    use uringmq_proto::body::topic::TopicConfig;

    type Topics = TopicConfigSerializeWrapper;
    const ROOT: &str = "/s";

    fn version(step: i64) -> DataVersion {
        DataVersion { counter: step, state_version: 0, timestamp: 100 + step }
    }

    /// Step n sets one of three topics to n queues; every fourth step deletes it instead.
    fn patch(step: i64) -> Patch<Topics> {
        let name = format!("T{}", step % 3);
        let entry = (step % 4 != 0).then(|| (name.clone(), TopicConfig::new(&name, step as i32)));
        let table = Topics {
            data_version: version(step),
            topic_config_table: entry.into_iter().collect(),
            ..Topics::default()
        };
        Patch { names: vec![name], table }
    }

    fn after(steps: i64) -> Topics {
        let mut table = Topics { data_version: version(steps), ..Topics::default() };
        (1..=steps).map(patch).for_each(|patch| table.replace(&patch.names, patch.table));
        table
    }

    /// Appends 12 patches to the journal. Merging the journal into the table file starts at steps 3 and 9, while
    /// appends continue, and once more at the end. Sets `acknowledged` to the last durable step.
    async fn work(io: &SimIo, acknowledged: &mut i64) -> Result<(), StoreError> {
        let file = table_path::<Topics>(ROOT.as_ref());
        let mut saved = version(0);
        let (mut journal, mut folding) = (Journal::<_, Topics>::new(io.clone(), ROOT.as_ref()), None);
        json_table::save(io, &file, &fastjson::to_vec(&after(0))).await?;
        for step in 1..=12 {
            journal.append(saved, patch(step)).await?;
            *acknowledged = step;
            if step % 6 == 3 {
                folding = journal.end();
            } else if let Some(position) = folding.take_if(|_| step % 6 == 5) {
                // The broker serializes the table while it changes, so the saved table can include a later step too.
                let table = Topics { data_version: position.version, ..after(step - 1) };
                json_table::save(io, &file, &fastjson::to_vec(&table)).await?;
                journal.drop_before(position).await?;
                saved = position.version;
            }
        }
        fold::<_, Topics>(io, ROOT.as_ref()).await.map(drop)
    }

    #[test]
    fn a_crash_at_any_operation_keeps_what_was_acknowledged() {
        let finished = (1..1000).find(|at| {
            let io = SimIo::new(*at, Faults::crash_at(*at));
            let mut acknowledged = 0;
            io.plant_dir(Path::new("/s/config"));
            let done = block_on(work(&io, &mut acknowledged));
            for io in (0..4).map(|choice| io.after_crash_of(choice)) {
                let folded = block_on(fold::<_, Topics>(&io, ROOT.as_ref())).unwrap();
                assert!(
                    matches!(folded, Replayed::NoJournal | Replayed::Applied { damaged: 0, .. }),
                    "{at}: {folded:?}"
                );
                assert_eq!(io.contents(&path::<Topics>(ROOT.as_ref())), None);
                let text = io.contents(&table_path::<Topics>(ROOT.as_ref()));
                let table = text.map_or(after(0), |text| body::parse(&text).unwrap());
                assert!(
                    [after(acknowledged), after(acknowledged + 1)].contains(&table),
                    "{at}: {acknowledged}, {table:?}"
                );
            }
            done.is_ok()
        });
        assert!(finished.is_some_and(|operations| operations > 50), "{finished:?}");
    }

    fn text(from: i64, to: i64) -> Vec<u8> {
        (from + 1..=to).fold(start_of::<Topics>(version(from)), |text, step| [text, line_of(&patch(step))].concat())
    }

    #[test]
    fn a_journal_applies_to_its_table_or_a_backup_but_not_to_a_newer_table() {
        for (mut table, fits) in [(after(2), true), (after(1), true), (Topics::default(), true), (after(9), false)] {
            let expected = if fits {
                (Replayed::Applied { changes: 4, damaged: 0 }, after(6))
            } else {
                (Replayed::Outdated, after(9))
            };
            assert_eq!((apply(&text(2, 6), &mut table).unwrap(), table), expected);
        }
        // The Apache broker made one change to the table, later than all of the journal's.
        let mut table = Topics { data_version: DataVersion { timestamp: 900, ..version(3) }, ..after(2) };
        assert_eq!(apply(&text(2, 6), &mut table), Ok(Replayed::Outdated));
        assert!(apply(b"uringmq table journal 2\n", &mut table).is_err());
    }

    #[test]
    fn a_damaged_line_costs_only_its_own_change() {
        let mut damaged = text(0, 3);
        let mut table = after(0);
        damaged[text(0, 1).len() + 30] ^= 1;
        damaged.extend(&line_of(&patch(4))[..40]);
        assert_eq!(apply(&damaged, &mut table), Ok(Replayed::Applied { changes: 2, damaged: 1 }));
        assert_eq!(table.topic_config_table.keys().collect::<Vec<_>>(), ["T0", "T1"]);
    }
}
