//! `rebuild`: recreates the consume queues, key index and checkpoint from the commit log. It runs the broker's
//! own recovery on the log with an empty staging directory as the store, then replaces the old files with the new ones.
//!
//! Before the first file moves, the store is marked as running and given an empty checkpoint. A crash during the
//! replacement therefore only makes the next start rebuild everything.
use super::bar::Bar;
use super::check;
use super::files::{SegmentFiles, has_light_queues, names, topic_forms};
use super::log::{LogScanner, Step};
use super::{LockedStore, ReadConfig, SOUND, StoreLocation, ToolError, on_executor};
use clap::Args;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use uringmq_proto::queue_entry::QueueType;
use uringmq_proto::store_files::{self, Follows};
use uringmq_proto::types::PhyOffset;
use uringmq_store::StoreConfig;
use uringmq_store::commit_log::known_dirs;
use uringmq_store::commit_log::replay::Replay;
use uringmq_store::io::glommio::GlommioIo;
use uringmq_store::recovery::on_disk;
use uringmq_store::recovery::open::{Opened, Progress};
use uringmq_store::state::checkpoint::{self, Checkpoint};
use uringmq_store::state::deleted_topics;

#[derive(Args, Debug)]
pub(crate) struct RebuildArgs {
    #[command(flatten)]
    place: StoreLocation,
}

pub(crate) fn main(args: RebuildArgs, read_config: ReadConfig) -> Result<i32, ToolError> {
    let store = args.place.lock_to_write(read_config)?;
    let log = store.log()?;
    let config = config(&store, &log, read_config)?;
    let last = last_record(&log)?;
    let opened = on_executor(move || async move { rebuild(&store, config, last).await })?;
    let report = &opened.report;
    println!(
        "{} records from {} to {}: {} queues with {} entries; checkpoint and index done",
        report.records,
        opened.min,
        opened.end,
        opened.queues.len(),
        report.queue_entries_rebuilt
    );
    for (from, to) in &report.damaged {
        println!("no record from {from} to {to}: skipped");
    }
    Ok(SOUND)
}

/// Returns the configuration for the rebuild. Without a broker properties file, file sizes are inferred from the
/// existing store, falling back on Apache's defaults.
fn config(store: &LockedStore, log: &SegmentFiles, read_config: ReadConfig) -> Result<StoreConfig, ToolError> {
    let mut config = match &store.config {
        Some(config) => config.clone(),
        None => {
            let mut config = read_config(None).map_err(ToolError::Unusable)?;
            if let Some(bytes) = queue_file_bytes(&store.root, QueueType::Plain)? {
                config.queue_file_bytes = bytes;
            }
            if let Some(bytes) = queue_file_bytes(&store.root, QueueType::Batch)? {
                config.batch_file_bytes = bytes;
            }
            config.light_queues = has_light_queues(&store.root)?;
            if let Some(layout) = check::index_layout(store)? {
                (config.index_slots, config.index_items) = (layout.slots, layout.items);
            }
            config
        }
    };
    config.topic_forms = topic_forms(&store.root)?.unwrap_or_default();
    for topic in names(&store.root.join(QueueType::Batch.dir()))? {
        config.topic_forms.entry(topic).or_insert(QueueType::Batch); // The topic may have been deleted.
    }
    config.log_dirs = store.log_dirs();
    config.root = store_files::REBUILD_NEW.path(&store.root);
    config.segment_bytes = log.file_bytes;
    Ok(config)
}

/// Returns the file size of the first well-formed consume queue of this kind, if any.
fn queue_file_bytes(root: &Path, form: QueueType) -> Result<Option<u64>, ToolError> {
    let dir = root.join(form.dir());
    for topic in names(&dir)? {
        for queue in names(&dir.join(&topic))? {
            let parts = SegmentFiles::list(&dir.join(&topic).join(&queue))?;
            if parts.file_bytes > 0 && parts.faults.is_empty() {
                return Ok(Some(parts.file_bytes));
            }
        }
    }
    Ok(None)
}

/// Returns the offset of the last intact record in the log. The rebuild skips damage below this offset.
fn last_record(log: &SegmentFiles) -> Result<Option<u64>, ToolError> {
    for part in log.parts.iter().rev() {
        let mut walk = LogScanner::new(log, part.start, true);
        let mut last = None;
        loop {
            match walk.next()? {
                Step::Record => last = Some(walk.at()),
                Step::Bad { .. } => {}
                Step::End { .. } => break,
            }
        }
        if last.is_some() {
            return Ok(last);
        }
    }
    Ok(None)
}

async fn rebuild(store: &LockedStore, config: StoreConfig, last: Option<u64>) -> Result<Opened, ToolError> {
    let root = &store.root;
    let staging = store_files::REBUILD_NEW.path(&store.root);
    let old = store_files::REBUILD_OLD.path(&store.root);
    for dir in [&staging, &old] {
        remove_dir(dir)?;
        fs::create_dir(dir).map_err(ToolError::io("create", dir))?;
    }
    let tables = staging.join("config");
    fs::create_dir(&tables).map_err(ToolError::io("create", &tables))?;
    // Copy these files so that recovery validates the log directories as it would at a normal startup.
    for name in [known_dirs::RECORD, known_dirs::ACCEPT_LOSS].into_iter().filter(|name| root.join(name).exists()) {
        fs::copy(root.join(name), staging.join(name)).map_err(ToolError::io("copy", &root.join(name)))?;
    }
    let io = GlommioIo::starting();
    // Without these, the records of a deleted topic would enter the queues of a later one with its name.
    let deleted = deleted_topics::read(&io, root).await?;
    let deletions = deleted.iter().map(|(topic, at)| (topic.as_str(), PhyOffset(*at)));
    deleted_topics::note(&io, &staging, deletions, PhyOffset(0)).await?;
    let mark = Checkpoint { logics_phy: PhyOffset(last.unwrap_or(0)), ..Checkpoint::default() };
    checkpoint::write(&io, &staging, &mark).await?;
    let mut bar: Option<Bar> = None;
    let mut show = |p: Progress| bar.get_or_insert_with(|| Bar::new("log", p.from.0, p.to.0)).at(p.at.0);
    let opened = on_disk::open(&io, &config, &Replay::NoRing, &mut show).await?;
    drop(bar);
    let clean = !checkpoint::is_marked_running(&io, root).await?;
    // After an unclean shutdown, restore the old checkpoint, so that the next startup still verifies everything after
    // it.
    let final_checkpoint = checkpoint::read_or_nothing(&io, if clean { &staging } else { root }).await?;
    checkpoint::mark_running(&io, root).await?;
    checkpoint::write(&io, root, &Checkpoint::default()).await?;
    // `consumequeue_ext` is removed but not rebuilt; without it, filters are evaluated on the records themselves.
    for folder in store_files::following(Follows::Records) {
        if *folder == store_files::INDEX && !config.index_enabled {
            continue;
        }
        move_dir(&folder.path(root), &folder.path(&old))?;
        move_dir(&folder.path(&staging), &folder.path(root))?;
    }
    for dir in [&staging, &old, root] {
        File::open(dir).and_then(|dir| dir.sync_all()).map_err(ToolError::io("sync", dir))?;
    }
    checkpoint::write(&io, root, &final_checkpoint).await?;
    if clean {
        checkpoint::mark_clean(&io, root).await?;
    }
    remove_dir(&staging)?;
    remove_dir(&old)?;
    Ok(opened)
}

fn move_dir(from: &Path, to: &PathBuf) -> Result<(), ToolError> {
    match fs::rename(from, to) {
        Ok(()) => Ok(()),
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(()),
        Err(e) => Err(ToolError::io("rename", from)(e)),
    }
}

fn remove_dir(dir: &Path) -> Result<(), ToolError> {
    match fs::remove_dir_all(dir) {
        Ok(()) => Ok(()),
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(()),
        Err(e) => Err(ToolError::io("remove", dir)(e)),
    }
}
