//! Polls the master's users and policies.
use crate::replication::repair::users::{copy, warn_of_failure};
use crate::replication::state::TableSync;
use uringmq_remoting::connection::Conn;

#[derive(Default)]
pub(super) struct Copied {
    /// The master's version of the users and policies that were last copied. An Apache master reports no version, so
    /// its users are copied only in the periodic sync of all tables.
    version: Option<String>,
    is_failing: bool,
}

impl Copied {
    /// Copies the users and policies if they have changed. `is_due` forces a copy, which overwrites local changes. A
    /// failure is logged once, and does not block the other tables.
    pub(super) async fn renew(&mut self, table_sync: &TableSync, conn: &Conn, is_due: bool) {
        if !table_sync.shard.config.borrow().security.authentication || !(is_due || self.version.is_some()) {
            return;
        }
        let last_version = self.version.take().unwrap_or_default();
        let known = if is_due { String::new() } else { last_version };
        let copied = copy(table_sync.repair, conn, &known).await;
        if !self.is_failing
            && let Err(error) = &copied
        {
            warn_of_failure(error);
        }
        self.is_failing = copied.is_err();
        self.version = copied.ok().flatten();
    }
}
