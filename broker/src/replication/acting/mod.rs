//! A slave that acts for its dead master (`enableSlaveActingMaster`). Runs on shard 0.
//!
//! Delay levels run as on a master; [`pending_work`] covers timers, half messages and pops. [`hand_over`] reports
//! all four to the returning master.
pub(crate) mod hand_over;
pub(crate) mod pending_work;
pub(crate) mod pre_online;

use crate::control::Control;
use crate::delivery::delay::Delay;
use crate::delivery::escape::Escape;
use crate::delivery::pop::Pop;
use crate::delivery::timer::Timers;
use crate::delivery::transaction::Transactions;
use crate::replication::repair::Repair;
use futures_lite::future;
use std::rc::Rc;
use std::time::Duration;
use tracing::info;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::sharded::Remote;
use uringmq_proto::body::route::BrokerMemberGroup;
use uringmq_runtime::spawn_local;

/// A slave that acts for its master, and the master that takes the work back. Runs on shard 0.
pub(crate) struct Acting {
    pub(crate) shard: Rc<Shard>,
    control: Remote<Control>,
    escape: &'static Escape,
    transactions: &'static Transactions,
    timers: &'static Timers,
    delay: &'static Delay,
    pop: &'static Pop,
    repair: &'static Repair,
}

impl Acting {
    #[expect(clippy::too_many_arguments, reason = "it names each service that it uses")]
    pub(crate) fn new(
        shard: Rc<Shard>,
        control: Remote<Control>,
        escape: &'static Escape,
        transactions: &'static Transactions,
        timers: &'static Timers,
        delay: &'static Delay,
        pop: &'static Pop,
        repair: &'static Repair,
    ) -> Self {
        Acting { shard, control, escape, transactions, timers, delay, pop, repair }
    }
}

/// Polls the group's live members, and acts as master while this slave has the smallest broker id. Runs until shutdown
/// begins, on shard 0 of a slave that may act as master.
pub(crate) async fn follow(acting: &'static Acting) {
    let shard = &acting.shard;
    spawn_local(pending_work::run(acting)).detach();
    while !shard.stopping.is_closed() {
        let (cluster, name, id) = {
            let config = shard.config.borrow();
            (config.cluster_name.clone(), config.broker_name.clone(), config.broker_id)
        };
        let groups = if shard.master_is_there() {
            Vec::new()
        } else {
            acting.control.local().registration.groups(&cluster, &name).await
        };
        set_acting(acting, is_smallest(&groups, id));
        let period = Duration::from_millis(shard.config().member_group_period_ms.max(1));
        future::or(shard.sleep(period), acting.escape.news.wait()).await;
    }
}

fn set_acting(acting: &Acting, acts: bool) {
    match (acting.escape.replace_acting(acts), acts) {
        (false, true) => info!("no master is alive; this slave is acting as master"),
        (true, false) => info!("this slave is no longer acting as master"),
        _ => {}
    }
}

/// Whether at least one NameServer responded, and every response lists `id` as the smallest broker id. A live master
/// has id 0.
fn is_smallest(groups: &[BrokerMemberGroup], id: i64) -> bool {
    let smallest = |group: &BrokerMemberGroup| group.broker_addrs.0.keys().min() == Some(&id);
    !groups.is_empty() && groups.iter().all(smallest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(ids: &[i64]) -> BrokerMemberGroup {
        let mut group = BrokerMemberGroup::default();
        for id in ids {
            drop(group.broker_addrs.0.insert(*id, format!("h:{id}")));
        }
        group
    }

    #[test]
    fn the_smallest_broker_id_acts_as_master_if_no_name_server_lists_a_master() {
        assert!(is_smallest(&[group(&[1, 2])], 1));
        assert!(!is_smallest(&[group(&[1, 2])], 2));
        assert!(!is_smallest(&[group(&[0, 1])], 1), "the master is alive");
        assert!(!is_smallest(&[group(&[1]), group(&[0, 1])], 1), "one NameServer lists the master");
        assert!(!is_smallest(&[group(&[])], 1) && !is_smallest(&[], 1), "no broker is listed");
    }
}
