//! Supplies the controller's health and metrics to the HTTP port.
use crate::front::Front;
use openraft::async_runtime::WatchReceiver;
use std::sync::Arc;
use uringmq_monitor::metrics::{Metrics, names as m};
use uringmq_monitor::watch::ServerStatus;

pub(crate) async fn answer(front: Arc<Front>) {
    loop {
        front.config.monitor.watch.next().await.answer(observe(&front));
    }
}

fn observe(front: &Front) -> ServerStatus {
    let mut metrics = Metrics::of_node("", "controller", &format!("n{}", front.config.number()));
    let node = front.controller.get().map(|controller| &controller.node);
    let leader = node.and_then(|node| node.leader());
    metrics.set(m::LEADER, (leader == Some(front.config.number())).into());
    if let Some(node) = node {
        metrics.set(m::TERM, node.metrics().borrow_watched().current_term as f64);
        for (name, group) in &node.applied().state.groups {
            metrics.add(m::HAS_MASTER, &[name], group.master.is_some().into());
            metrics.add(m::EPOCH, &[name], group.master_epoch.into());
            metrics.add(m::IN_SYNC, &[name], group.sync_state_set.len() as f64);
            metrics.add(m::REPLICAS, &[name], group.brokers.len() as f64);
        }
    }
    let unready = leader.is_none().then(|| "the controller knows no leader".to_owned());
    ServerStatus { unready, transport: front.config.transport.clone(), metrics, ..ServerStatus::default() }
}
