//! `replay`: writes the messages that a killed broker acknowledged from its ring (`asyncFlushAck=MEMORY`) to the commit log. A UringMQ
//! broker does this itself when it starts; the Apache broker does not know the ring.
use super::{DAMAGED, Place, ReadConfig, SOUND, ToolError, on_executor};
use clap::Args;
use uringmq_store::commit_log::replay::{Replay, replay};
use uringmq_store::io::glommio::GlommioIo;

#[derive(Args, Debug)]
pub(crate) struct ReplayArgs {
    #[command(flatten)]
    place: Place,
}

pub(crate) fn main(args: ReplayArgs, read_config: ReadConfig) -> Result<i32, ToolError> {
    let held = args.place.hold_to_write(read_config)?;
    let mut config = read_config(None).map_err(ToolError::Unusable)?;
    (config.root, config.commit_log_dir) = (held.root.clone(), held.commit_log_dir());
    let replayed = on_executor(move || async move { Ok(replay(&GlommioIo::starting(), &config).await?) })?;
    match replayed.note() {
        Some(note) => println!("{note}"),
        None if replayed == Replay::NoRing => println!("the store has no ring"),
        None => println!("the commit log already had all messages of the ring"),
    }
    Ok(if replayed.may_have_lost() { DAMAGED } else { SOUND })
}
