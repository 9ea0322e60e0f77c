//! `replay`: writes the messages that a killed broker acknowledged from its shared-memory ring (`asyncFlushAck=MEMORY`)
//! to the commit log, and merges the topic and group journals into their JSON files. UringMQ does both at startup; the
//! Apache broker reads neither the ring nor the journals.
use super::{DAMAGED, ReadConfig, SOUND, StoreLocation, ToolError, on_executor};
use clap::Args;
use std::path::Path;
use uringmq_proto::body::group::SubscriptionGroupWrapper;
use uringmq_proto::body::topic::TopicConfigSerializeWrapper;
use uringmq_store::commit_log::replay::Replay;
use uringmq_store::io::glommio::GlommioIo;
use uringmq_store::recovery::on_disk;
use uringmq_store::state::journal::{self, Journaled, Replayed};

#[derive(Args, Debug)]
pub(crate) struct ReplayArgs {
    #[command(flatten)]
    place: StoreLocation,
}

pub(crate) fn main(args: ReplayArgs, read_config: ReadConfig) -> Result<i32, ToolError> {
    let store = args.place.lock_to_write(read_config)?;
    let mut config = read_config(None).map_err(ToolError::Unusable)?;
    config.root = store.root.clone();
    config.log_dirs = store.log_dirs();
    let replayed =
        on_executor(move || async move { Ok(on_disk::replay_ring(&GlommioIo::starting(), &config).await?) })?;
    match replayed.note() {
        Some(note) => println!("{note}"),
        None if replayed == Replay::NoRing => println!("the store has no ring"),
        None => println!("the commit log already had all messages of the ring"),
    }
    let folded = [fold::<TopicConfigSerializeWrapper>(&store.root)?, fold::<SubscriptionGroupWrapper>(&store.root)?];
    Ok(if replayed.may_have_lost() || folded.contains(&false) { DAMAGED } else { SOUND })
}

/// Merges a metadata journal into its JSON file. Returns false if some changes could not be applied.
fn fold<T: Journaled>(root: &Path) -> Result<bool, ToolError> {
    let root = root.to_owned();
    match on_executor(move || async move { Ok(journal::fold::<_, T>(&GlommioIo::starting(), &root).await?) })? {
        Replayed::NoJournal => Ok(true),
        Replayed::Applied { changes, damaged } => {
            println!("{}: wrote {changes} changes from its journal; {damaged} damaged lines", T::FILE);
            Ok(damaged == 0)
        }
        Replayed::Outdated => {
            println!("{} is newer than its journal, which is kept as .outdated", T::FILE);
            Ok(false)
        }
    }
}
