//! Measures the commit log's disk usage for retention. With several log directories, logs when one fills up or becomes
//! unavailable.
use crate::Shard;
use tracing::{error, info, warn};
use uringmq_config::log_dirs::LogDirs;
use uringmq_store::StoreError;
use uringmq_store::commit_log::places;
use uringmq_store::commit_log::retention::Policy;
use uringmq_store::io::Space;

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Usable,
    Full,
    Unavailable,
}

#[derive(Default)]
pub(super) struct Disks {
    /// The last logged state of each directory.
    states: Vec<State>,
}

impl Disks {
    /// Returns the disk usage of the writable directory with the most room, on which retention bases its decision.
    pub(super) async fn measure(
        &mut self,
        shard: &Shard,
        dirs: &LogDirs,
        policy: &Policy,
    ) -> Result<Space, StoreError> {
        let mut spaces = places::spaces(&shard.io, dirs).await;
        if dirs.are_several() {
            self.log_changes(dirs, &spaces, policy);
        }
        let writable = spaces[..dirs.writable().len()].iter().flatten().copied();
        let Some(roomiest) = policy.roomiest(writable) else {
            let source = spaces.swap_remove(0).expect_err("statfs failed for every writable directory");
            return Err(StoreError::File { op: "statfs", path: dirs.first().to_owned(), source });
        };
        Ok(roomiest)
    }

    fn log_changes(&mut self, dirs: &LogDirs, spaces: &[std::io::Result<Space>], policy: &Policy) {
        self.states.resize(spaces.len(), State::Usable);
        for ((path, space), logged) in dirs.all().iter().zip(spaces).zip(&mut self.states) {
            let state = match space {
                Err(_) => State::Unavailable,
                Ok(space) if dirs.writable().contains(path) && !policy.space_limits().is_in(*space) => State::Full,
                Ok(_) => State::Usable,
            };
            let dir = path.display();
            let previous = std::mem::replace(logged, state);
            match space {
                _ if previous == state => {}
                Err(error) => error!(%dir, %error, "commit log directory is unavailable; its messages cannot be read"),
                Ok(space) if state == State::Full => {
                    let used = space.used_percent();
                    let free = space.free_bytes;
                    warn!(%dir, used, free, "commit log directory is nearly full; new segments go to those that have room");
                }
                Ok(_) => info!(%dir, "commit log directory is usable again"),
            }
        }
    }
}
