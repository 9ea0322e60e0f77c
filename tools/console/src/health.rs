//! Handlers for `/healthz`, `/readyz` and `/metrics`.
use crate::Port;
use crate::replies::{self, Reply};
use hyper::StatusCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use uringmq_monitor::Watch;
use uringmq_monitor::metrics::{self, names};
use uringmq_monitor::report::Scope;
use uringmq_monitor::watch::ServerStatus;

const HEALTH_MAX: Duration = Duration::from_secs(5);
const SURVEY_MAX: Duration = Duration::from_secs(30);

pub(crate) async fn query_status(server: &Watch, wants_metrics: bool) -> Result<Box<ServerStatus>, String> {
    let limit = if wants_metrics { SURVEY_MAX } else { HEALTH_MAX };
    if server.has_started()
        && let Ok(Some(server_status)) = timeout(limit, server.ask(wants_metrics)).await
    {
        return Ok(server_status);
    }
    // A broker may have begun a new start during the wait.
    if server.has_started() {
        Err(format!("the server has not responded for {} s", limit.as_secs()))
    } else {
        Err("the server is starting".to_owned())
    }
}

fn verdict(fault: Option<String>) -> Reply {
    fault
        .map_or_else(|| replies::text(StatusCode::OK, "ok"), |why| replies::text(StatusCode::SERVICE_UNAVAILABLE, &why))
}

/// Serves `/healthz`. A server that is still recovering its store or waiting for a role counts as alive, because a
/// restart would only repeat that work. One whose writes have stopped does not, because it needs a restart.
pub(crate) async fn alive(port: &Port) -> Reply {
    let mut fault = None;
    for server in port.settings.servers.iter().filter(|server| server.has_started()) {
        let status = query_status(server, false).await;
        // A broker that has begun to restart during the query is not silent.
        let silence = if server.has_started() { status.err() } else { None };
        fault = fault.or(silence).or(server.halted().map(str::to_owned));
    }
    verdict(fault)
}

pub(crate) async fn ready(port: &Port) -> Reply {
    let mut fault = None;
    for server in &port.settings.servers {
        fault = fault.or(query_status(server, false).await.map_or_else(Some, |server_status| server_status.unready));
    }
    verdict(fault)
}

pub(crate) async fn metrics(port: Arc<Port>) -> Reply {
    let permit = port.scrapes.clone().acquire_owned().await.expect("the semaphore is never closed");
    let mut all = Vec::new();
    for server in &port.settings.servers {
        match query_status(server, true).await {
            Ok(server_status) => all.push(*server_status),
            Err(why) => return verdict(Some(why)),
        }
    }
    for server_status in &mut all {
        port.checks.add_to(server_status, &port.settings.monitor.watch);
    }
    let encode = move || {
        let complete = |ServerStatus { mut metrics, survey, unready, transport, .. }| {
            for (key, seconds) in transport.certificate_expiries() {
                metrics.add(names::CERTIFICATE_EXPIRY, &[key], seconds as f64);
            }
            metrics.set(names::READY, unready.is_none().into());
            if let Some(survey) = survey {
                metrics.add_report(&survey.into_report(&Scope::All));
            }
            metrics
        };
        let monitor = &port.settings.monitor;
        replies::held(
            metrics::encode(all.into_iter().map(complete).collect(), &monitor.extra_labels().0, monitor.series_max),
            permit,
        )
    };
    replies::reply(
        StatusCode::OK,
        metrics::CONTENT_TYPE,
        tokio::task::spawn_blocking(encode).await.expect("a panic ends the process"),
    )
}
