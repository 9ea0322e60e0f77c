//! Drops a topic's messages. A *plan* asks every master what it would drop, and a purge then drops exactly that.
use super::deletion::TIER_TIMEOUT;
use super::{Broker, Cluster, Outcome, number};
use serde::Serialize;
use uringmq_proto::codes::request;
use uringmq_proto::headers::topic::PurgeTopic;

/// What one master has dropped, or would drop.
#[derive(Serialize)]
pub struct Purged {
    broker: String,
    address: String,
    pub messages: i64,
    pub retries: i64,
    #[serde(skip)]
    pub may_have_more_retries: bool,
    #[serde(skip)]
    pub master: Broker,
    /// The messages are those below this commit log offset.
    #[serde(skip)]
    pub log_offset: i64,
}

impl Cluster {
    pub fn plan_purge(&self, topic: &str, cluster_name: &str, before_ms: Option<i64>) -> Outcome<Vec<Purged>> {
        let holders = self.holders(topic, Some(cluster_name))?;
        if let Some((slave, _)) = holders.iter().find(|(broker, _)| !broker.is_master()) {
            return Err(format!("broker group {} has no master; see clusterList", slave.name).into());
        }
        let header = PurgeTopic { topic, before_ms, log_offset: None, is_dry_run: true };
        holders.iter().map(|(master, _)| self.purge_on(master, &header)).collect()
    }

    /// `ends` has each master with the [`Purged::log_offset`] of its plan.
    pub fn purge(&self, topic: &str, ends: &[(Broker, i64)]) -> Outcome<Vec<Purged>> {
        let mut done: Vec<Purged> = Vec::new();
        for (master, log_offset) in ends {
            let header = PurgeTopic { topic, before_ms: None, log_offset: Some(*log_offset), is_dry_run: false };
            let outcome = self.purge_on(master, &header);
            done.push(outcome.map_err(|failure| failure.after(done.iter().map(|row| &row.address)))?);
        }
        Ok(done)
    }

    fn purge_on(&self, master: &Broker, header: &PurgeTopic<'_>) -> Outcome<Purged> {
        // A master may have to search the tier.
        let call = || self.ok(&master.address, request::PURGE_TOPIC, &header.ext(), b"");
        let answer = self.with_timeout(&master.address, TIER_TIMEOUT, call)?;
        Ok(Purged {
            broker: master.name.clone(),
            address: master.address.clone(),
            messages: number(&answer, "messages")?,
            retries: number(&answer, "retries")?,
            may_have_more_retries: number(&answer, "mayHaveMoreRetries")? != 0,
            master: master.clone(),
            log_offset: number(&answer, "logOffset")?,
        })
    }
}
