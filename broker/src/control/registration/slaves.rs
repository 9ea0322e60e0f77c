//! Lets a starting master get its slaves' addresses from the NameServers. This happens before the master registers, so
//! no topic route points clients to it yet.
use super::discovery;
use super::server::{LinkError, Server};
use crate::control::Control;
use futures_lite::future;
use futures_util::future::join_all;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tracing::debug;
use uringmq_base::wake::Event;
use uringmq_broker_rules::config::HostPort;
use uringmq_proto::body::route::ClusterInfo;
use uringmq_proto::codes::request;
use uringmq_proto::fastjson;
use uringmq_remoting::Limits;
use uringmq_remoting::connection::Conns;

/// How long to wait for the other NameServers after the first response. The first NameServer may have just restarted
/// and know no brokers.
const OTHERS_MAX: Duration = Duration::from_millis(200);

/// Returns the ids and addresses of this broker's group; `None` if NameServers are configured but none responds within
/// `limit`. The time spent here is deducted from startup's wait for the first registration.
pub(crate) async fn find(control: &'static Control, limit: Duration) -> Option<BTreeSet<(i64, String)>> {
    let shard = &control.shard;
    let config = shard.config();
    let begun = Instant::now();
    if config.namesrv_addr.0.is_empty() && !discovery::is_on(&config) {
        return Some(BTreeSet::new());
    }
    let conns = Rc::new(Conns::default());
    let found = RefCell::new(None);
    let responded = Event::default();
    conns.secure(&config.transport);
    let ask_one = async |at: &HostPort| match ask(&conns, at, &config.broker_name, limit).await {
        Ok(slaves) => {
            found.borrow_mut().get_or_insert_with(BTreeSet::new).extend(slaves);
            responded.set();
        }
        Err(error) => debug!(namesrv = %at, error = error.to_string(), "failed to get the slaves from NameServer"),
    };
    let all = async {
        discovery::first(control).await;
        join_all(discovery::name_servers(control).0.iter().map(&ask_one)).await;
    };
    let enough = async {
        responded.wait().await;
        shard.sleep(OTHERS_MAX).await;
    };
    future::or(all, future::or(enough, shard.sleep(limit))).await;
    conns.close_all("the slaves are known");
    control.registration.record_startup_wait(begun.elapsed());
    found.take()
}

/// Gets the replicas from one NameServer. Uses `GET_BROKER_CLUSTER_INFO`, because 4.x NameServers lack
/// `GET_BROKER_MEMBER_GROUP`.
async fn ask(conns: &Rc<Conns>, at: &HostPort, broker: &str, limit: Duration) -> Result<Vec<(i64, String)>, LinkError> {
    let conn = Server::new(at.clone()).connect(None, conns, &Limits::default(), limit).await?;
    let answer = conn.call(request::GET_BROKER_CLUSTER_INFO, &[], &[], limit).await?;
    let answer = super::requests::expect_ok(answer)?;
    let cluster: ClusterInfo = fastjson::from_slice(&answer.body)?;
    let replicas = cluster.broker_addr_table.get(broker).into_iter().flat_map(|group| group.broker_addrs.iter());
    Ok(replicas.map(|(id, addr)| (*id, addr.clone())).collect())
}
