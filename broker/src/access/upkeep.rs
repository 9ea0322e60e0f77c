//! Updates the user table from shard 0, and enforces revocations on open connections.
//!
//! Every request is checked on arrival, but that does not cover deferred deliveries: long-polling pulls and pops, and
//! transaction checks. A connection that may get such deliveries is therefore closed when one of its users may have
//! lost a right. The client then reconnects.
use super::{Access, ConnectionUsers};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use uringmq_base::kept_files;
use uringmq_broker_shard::base::off_shard::run_off_shard;
use uringmq_runtime::sleep;
use uringmq_security::acl::{AclStore, Caller, Table};

const RELOAD_PERIOD: Duration = Duration::from_secs(1);

/// Runs a blocking call to the user store on another thread. On return, its changes are enforced on every connection.
pub(crate) async fn with_keeper<T: Send + 'static>(
    access: &Access,
    call: impl FnOnce(&AclStore) -> T + Send + 'static,
) -> T {
    let _turn = access.lock.take().await;
    let keeper = access.keeper.clone();
    let work = move || {
        // Keep a reference to the old user table on this helper thread, so that no shard spends time freeing it.
        let before = Arc::clone(&keeper.table());
        let outcome = call(&keeper);
        // A change of role keeps the files as they were last loaded, so load those that the call has written.
        reload(&keeper);
        let table = keeper.table();
        let deleted =
            Arc::<[_]>::from_iter(table.changed_since(&before).filter(|it| table.user(it).is_none()).cloned());
        (outcome, !Arc::ptr_eq(&before, &table), deleted)
    };
    let (outcome, has_changed, deleted) = run_off_shard(usize::MAX, work).await;
    if has_changed {
        let apply = move |access: &'static Access| {
            access.close_unauthorized();
            deleted.iter().for_each(|user| access.traffic.forget(user));
            std::future::ready(())
        };
        access.shards.run_on_all(apply).await;
    }
    outcome
}

/// Reloads the files of ACL 1.0 until the broker stops.
pub(crate) async fn watch_files(access: &Access) {
    while access.keeper.is_plain() && !access.shard.stopping.is_closed() {
        with_keeper(access, |_| ()).await;
        sleep(RELOAD_PERIOD).await;
    }
}

fn reload(users: &AclStore) {
    // The store logs why it has not taken the files.
    let _ = kept_files::reload(|| if users.reload() { Ok(()) } else { Err(()) });
}

impl ConnectionUsers {
    /// Replaces the connection's users with their versions in `table`. Returns false if a user may have lost a right.
    pub(super) fn renew(&mut self, table: &Table, peer: IpAddr) -> bool {
        let is_white = matches!(table.caller(None, peer), Caller::WhiteAddress);
        let are_kept = self.users.iter_mut().all(|old| {
            let new = table.user(old.name()).filter(|new| Arc::ptr_eq(new, old) || new.extends(old));
            new.map(|new| *old = new.clone()).is_some()
        });
        are_kept && !self.has_more_users && (is_white || !self.by_white_address)
    }
}
