//! The gateway's own metrics. Messages and lags are counted by the brokers, whichever protocol brought them.
use super::Gateway;
use crate::api::{ClientType, Code};
use crate::base::lock;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use uringmq_monitor::Watch;
use uringmq_monitor::metrics::{Buckets, Metrics, names as m};
use uringmq_monitor::watch::ServerStatus;

#[derive(Default)]
pub(crate) struct GatewayMetrics {
    pub connections: AtomicUsize,
    calls: [Stripe; 16],
}

/// One thread's call statistics, by method. Threads share a stripe only if there are more threads than stripes.
#[derive(Default)]
#[repr(align(64))]
struct Stripe(Mutex<BTreeMap<&'static str, Calls>>);

/// One method's latency histogram and its call counts by status code.
type Calls = (Buckets, BTreeMap<Code, u64>);

impl GatewayMetrics {
    pub(crate) fn record_call(&self, method: &'static str, code: Code, took: Duration) {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        thread_local!(static THREAD: usize = THREADS.fetch_add(1, Relaxed));
        let mut calls = lock(&self.calls[THREAD.with(|thread| thread % self.calls.len())].0);
        let (times, codes) = calls.entry(method).or_insert((Buckets::REQUESTS, BTreeMap::new()));
        times.record(took.as_micros() as u64, 1);
        *codes.entry(code).or_default() += 1;
    }

    fn all_calls(&self) -> BTreeMap<&'static str, Calls> {
        let mut all = BTreeMap::<_, Calls>::new();
        for stripe in &self.calls {
            for (method, (times, codes)) in lock(&stripe.0).iter() {
                let sum = all.entry(*method).or_insert((Buckets::REQUESTS, BTreeMap::new()));
                sum.0.add(times);
                for (code, count) in codes {
                    *sum.1.entry(*code).or_default() += count;
                }
            }
        }
        all
    }
}

pub(super) async fn answer(gateway: Arc<Gateway>, watch: Watch, is_up: bool) {
    loop {
        let question = watch.next().await;
        let settings = &gateway.cluster.settings;
        let mut metrics = Metrics::of_node(&settings.cluster_name, "proxy", &settings.broker_name);
        if question.wants_metrics {
            metrics.set(m::PROXY_UP, is_up.into());
            add_metrics(&gateway, &mut metrics);
        }
        question.answer(ServerStatus { metrics, transport: settings.transport.clone(), ..ServerStatus::default() });
    }
}

fn add_metrics(gateway: &Gateway, out: &mut Metrics) {
    out.set(m::GRPC_CONNECTIONS, gateway.metrics.connections.load(Relaxed) as f64);
    for (method, (times, codes)) in &gateway.metrics.all_calls() {
        out.add_histogram(m::RPC_LATENCY, &[method, "grpc"], times, 1e3);
        for (code, count) in codes {
            out.add(m::GRPC_CALLS, &[method, &(*code as i32).to_string()], *count as f64);
        }
    }
    let (mut kinds, mut renewed) = (BTreeMap::<ClientType, u64>::new(), 0);
    for client in gateway.clients.all() {
        *kinds.entry(client.role().map_or(ClientType::Unspecified, |role| role.kind)).or_default() += 1;
        renewed += client.renewals.count();
    }
    for (kind, count) in kinds {
        out.add(m::GRPC_CLIENTS, &[&format!("{kind:?}")], count as f64);
    }
    out.set(m::GRPC_RENEWED, renewed as f64);
    let budgets = &gateway.cluster.budgets;
    for (pool, budget) in [("request", &budgets.requests), ("response", &budgets.responses), ("held", &budgets.held)] {
        out.add(m::GRPC_MEMORY, &[pool], budget.used() as f64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_calls_of_all_threads_are_added_up() {
        let metrics = &GatewayMetrics::default();
        std::thread::scope(|scope| {
            for code in [Code::Ok, Code::Ok, Code::BadRequest].repeat(10) {
                scope.spawn(move || metrics.record_call("Send", code, Duration::ZERO));
            }
        });
        assert_eq!(metrics.all_calls()["Send"].1, BTreeMap::from([(Code::Ok, 20), (Code::BadRequest, 10)]));
    }
}
