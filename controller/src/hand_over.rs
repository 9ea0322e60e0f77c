//! Elections that replace a live master: at its own request, or at an operator's.
use crate::Controller;
use crate::node::NodeError;
use crate::state::{ChangeRequest, Group, Outcome};
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tracing::warn;
use uringmq_net::tokio::connect;
use uringmq_proto::codes::request;
use uringmq_proto::headers::controller::HAND_OVER_PREPARATION_MS;
use uringmq_security::tls::Purpose;

const PREPARATION_MAX: Duration = Duration::from_millis(HAND_OVER_PREPARATION_MS + 200);

impl Controller {
    /// Elects another member in place of the resigning master `id`, if at least `replicas` other brokers are alive.
    /// Otherwise nothing changes.
    pub(crate) async fn accept_resignation(&self, name: &str, id: i64, replicas: usize) -> Result<Outcome, NodeError> {
        self.node.up_to_date().await?;
        let others = self.alive_ids_of(name).into_iter().filter(|other| *other != id).count();
        let group = self.group(name).filter(|group| group.master == Some(id) && others >= replicas);
        let mut alive = group.map(|group| self.candidates(name, &group, false).0).unwrap_or_default();
        let cluster = self.group(name).map(|group| group.cluster).unwrap_or_default();
        alive.retain(|one| one.id != id && !self.live().is_unverified(&cluster, name, one.id));
        self.hold_election(ChangeRequest::Elect {
            group: name.to_owned(),
            by: Some(id),
            designate: false,
            unclean: false,
            alive,
        })
        .await
    }

    /// Lets a live master complete its sends before `successor` is elected. Any response is accepted, because Apache's
    /// broker does not know `PREPARE_HAND_OVER`.
    pub(crate) async fn prepare_master(&self, name: &str, successor: i64) {
        let alive = self.alive_ids_of(name);
        let is_planned = |group: &Group| {
            let has_other_master = group.master.is_some_and(|id| id != successor && alive.contains(&id));
            has_other_master && alive.contains(&successor) && group.sync_state_set.contains(&successor)
        };
        let (group, transport) = (self.group(name).filter(is_planned), self.config().transport.clone());
        let Some(address) = group.as_ref().and_then(Group::master_address) else { return };
        let mut frame = Vec::new();
        transport.write_request(&mut frame, (request::PREPARE_HAND_OVER, 1, false), &[], &[]);
        let answered = async {
            let mut stream = connect(address, transport.client_tls(Purpose::Remoting)).await?;
            stream.write_all(&frame).await?;
            stream.flush().await?;
            stream.read_u8().await
        };
        let late = |_| Err(io::ErrorKind::TimedOut.into());
        if let Err(error) = tokio::time::timeout(PREPARATION_MAX, answered).await.unwrap_or_else(late) {
            warn!(group = name, address, %error, "the master did not prepare for the election; its last sends may fail");
        }
    }
}
