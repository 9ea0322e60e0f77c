//! Keeps a slave connected to its master's broker port, and chooses how its tables follow the master's: by the state
//! log, or by polling if the master has none. Runs on shard 0.
use crate::replication::election::qualify;
use crate::replication::peers::calls::connect;
use crate::replication::peers::calls::{CopyError, followed_master, while_followed};
use crate::replication::state::TableSync;
use crate::replication::state::older_data;
use crate::replication::state::polling::Polled;
use crate::replication::state::state_log::join::Session;
use futures_lite::future;
use std::rc::Rc;
use std::time::Duration;
use tracing::{debug, info, warn};
use uringmq_remoting::connection::{Conn, Conns};
use uringmq_runtime::{sleep, spawn_local};

/// The pause between two rounds of metadata sync.
const SYNC_PAUSE: Duration = Duration::from_millis(500);
/// How often a slave without a master looks for one.
const MASTER_POLL: Duration = Duration::from_millis(50);

/// A connection to a master.
struct MasterLink {
    address: String,
    conn: Rc<Conn>,
    session: Session,
    /// Set while this slave polls, because it does not follow the state log.
    polled: Option<Polled>,
}

impl MasterLink {
    /// Syncs once. A `ticket` is a request of [`qualify`] to copy and save all tables.
    async fn round(&mut self, table_sync: &TableSync, ticket: Option<u64>) -> Result<(), CopyError> {
        if self.polled.is_none() || self.session.may_ask_again() {
            let was_polling = self.polled.is_some();
            let followed = self.session.round(table_sync.state_log, &self.conn, ticket).await;
            if Session::is_joined(table_sync.state_log) {
                self.polled = None;
            }
            if followed? {
                return Ok(());
            }
            if !was_polling {
                info!(master = self.address, "polling the master's tables; a failover can undo their latest changes");
            }
        }
        self.polled.get_or_insert_default().round(table_sync, &self.conn, ticket).await
    }
}

/// Syncs metadata from the current master until shutdown begins.
pub(crate) async fn follow(table_sync: &'static TableSync) {
    let shard = &table_sync.shard;
    let conns = Rc::new(Conns::default());
    let mut source = None::<MasterLink>;
    let mut failing = false;
    let mut older_data = Some(older_data::follow(table_sync));
    while !shard.stopping.is_closed() {
        // Check for a pending request for a full metadata sync before looking up the master. In the other order, a sync
        // from the previous master could complete a request that was made after a failover.
        let ticket = qualify::wanted_copy(table_sync.election).await;
        // Sync only while the log is replicating: the metadata of a master with an incompatible log would delete topics
        // here.
        let master = followed_master(table_sync.control.local());
        let pause = if master.is_some() { SYNC_PAUSE } else { MASTER_POLL };
        if let Some(master) = master {
            let is_stale = source.as_ref().is_some_and(|link| link.address != master.broker || !link.conn.is_open());
            if is_stale {
                source = None;
                conns.close_all("the master has changed");
            }
            let round = async {
                if source.is_none() {
                    let address = master.broker.clone();
                    let conn = connect(shard, &conns, &master.broker).await?;
                    source = Some(MasterLink { address, conn, session: Session::default(), polled: None });
                }
                source.as_mut().expect("set above").round(table_sync, ticket).await
            };
            let outcome = while_followed(table_sync.control.local(), &master, &conns, round).await;
            let polled = source.as_ref().and_then(|source| source.polled.as_ref());
            // The copy of older data starts once, when the master's topics are known.
            let has_topics = outcome.is_ok() || polled.is_some_and(Polled::has_topics);
            if has_topics && let Some(older_data) = older_data.take() {
                spawn_local(older_data).detach();
            }
            let was_failing = std::mem::replace(&mut failing, outcome.is_err());
            match outcome {
                Ok(()) if was_failing => info!(master = master.broker, "metadata sync from master recovered"),
                Ok(()) => {}
                Err(e) if was_failing => debug!(error = %e, "failed to sync metadata from master"),
                Err(e) => warn!(master = master.broker, error = %e, "failed to sync metadata from master; retrying"),
            }
        }
        future::or(shard.sleep(pause), early_wake_up(table_sync, ticket)).await;
    }
    conns.close_all("the broker is stopping");
}

/// Resolves shortly after the log names a topic that the master is just creating, and at once if a full sync is
/// requested. `last_ticket` is the request that the last round has already tried.
async fn early_wake_up(table_sync: &TableSync, last_ticket: Option<u64>) {
    table_sync.control.local().topics.adopted.wait().await;
    let ticket = qualify::wanted_copy(table_sync.election).await;
    let is_new_request = ticket.is_some() && ticket != last_ticket;
    if !is_new_request {
        sleep(MASTER_POLL).await;
    }
}
