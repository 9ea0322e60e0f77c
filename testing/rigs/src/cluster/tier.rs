//! Checks the group's tier after the last fault of the cluster rig, if the run has tiered storage.
use super::{secrets, wait};
use crate::model::clients::Link;
use std::net::SocketAddr;
use uringmq_bench::support::error::BenchError;
use uringmq_proto::body::tier::TierStatus;
use uringmq_proto::codes::request;

/// Requires that `master` uploads its log up to `end`, without a gap, and that every object is intact.
pub(super) fn check(master: SocketAddr, end: u64) -> Result<(), BenchError> {
    let mut link = Link::connect_within(master, wait::RECOVERY_TIMEOUT)?;
    await_status(&mut link, "have the whole log", |status| status.log_end >= end && status.problem.is_none())?;
    link.succeed(request::MANAGE_TIER, &secrets::operator().sign(&[("action", "verify".into())], b""), b"")?;
    let is_verified = |status: &TierStatus| status.verification.as_ref().is_some_and(|report| !report.is_running);
    let status = await_status(&mut link, "be verified", is_verified)?;
    let is_damaged = status.verification.iter().any(|report| !report.problems.is_empty());
    if is_damaged || status.skipped_records > 0 || status.gap_bytes > 0 {
        return Err(BenchError::Wrong(format!("the tier is damaged or incomplete: {status:?}")));
    }
    println!("tier: {} bytes verified after {} commits", status.stored_bytes, status.commit);
    Ok(())
}

fn await_status(link: &mut Link, what: &str, holds: impl Fn(&TierStatus) -> bool) -> Result<TierStatus, BenchError> {
    let mut last = status(link);
    let is_in_time = wait::until(wait::RECOVERY_TIMEOUT, || {
        last = status(link);
        last.as_ref().is_ok_and(&holds)
    })?;
    if is_in_time {
        last
    } else {
        Err(BenchError::Wrong(format!("timed out waiting for the tier to {what}: {last:?}")))
    }
}

fn status(link: &mut Link) -> Result<TierStatus, BenchError> {
    let response = link.succeed(request::GET_TIER_STATUS, &secrets::operator().sign(&[], b""), b"")?;
    serde_json::from_slice(&response.body)
        .map_err(|error| BenchError::Answer { what: "reading the tier's status", why: error.to_string() })
}
