//! A broker's users, as the NameServer and the controller of its node see them. They run in another process, so they
//! follow the files that the broker saves before it confirms or copies a change.
#![expect(clippy::disallowed_methods, reason = "runs at startup and on the thread that watches the files")]
use super::stored::UserFiles;
use super::table::Table;
use arc_swap::ArcSwapOption;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

const WATCH_PERIOD: Duration = Duration::from_millis(200);

/// It is empty until the broker has saved a user. If the files are lost later, it keeps the last table.
pub(crate) type FollowedUsers = Arc<ArcSwapOption<Table>>;

/// Reads the users of the store at `root`, and starts a thread that follows them until the result is dropped.
pub(crate) fn follow(root: &Path) -> io::Result<FollowedUsers> {
    let is_shared = true; // A node's broker has replicas.
    let files = UserFiles::in_store(root, is_shared);
    let mut seen = files.stamps();
    let users = Arc::new(ArcSwapOption::from_pointee(files.read_newest()));
    let weak = Arc::downgrade(&users);
    let watch = move || {
        while let Some(users) = weak.upgrade() {
            let now = files.stamps();
            // A read that has failed is repeated, because it may have failed for lack of a descriptor.
            if now != seen
                && let Some(table) = files.read_newest()
            {
                seen = now;
                users.store(Some(Arc::new(table)));
            }
            drop(users);
            thread::sleep(WATCH_PERIOD);
        }
    };
    thread::Builder::new().name("users".to_owned()).spawn(watch)?;
    Ok(users)
}
