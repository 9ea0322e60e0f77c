//! The server of `READ_COMMIT_LOG`. Runs on shard 0. [`crate::replication::peers::replica`] is the client.
//!
//! A request with the field [`GROUP`] fetches a lost segment, or with a length of 0 the status. One without it compares a
//! damaged part of the log.
use super::healing::{self, copies};
use super::whole_log;
use crate::replication::peers::replica::{ALL_ADDRESSES, CHUNK_BYTES, GROUP, OWN_ADDRESS, SAME, STATUS, group_of};
use crate::replication::repair::Repair;
use std::ops::Range;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::codes::response;
use uringmq_proto::command::{Command, Response};
use uringmq_proto::headers::admin::ReadCommitLog;
use uringmq_proto::record;

/// A request whose fields are valid.
pub(crate) struct LogRead<'a> {
    header: ReadCommitLog<'a>,
    wanted: Range<u64>,
    names_group: bool,
    announced: Option<&'a str>,
}

fn wanted_range(header: &ReadCommitLog<'_>) -> Result<Range<u64>, BrokerError> {
    let (Ok(from), Ok(length @ 0..=CHUNK_BYTES)) = (u64::try_from(header.offset), usize::try_from(header.length))
    else {
        let remark = format!("offset must be 0 or more, and length from 0 to {CHUNK_BYTES}");
        return Err(BrokerError::refused(response::INVALID_PARAMETER, remark));
    };
    Ok(from..from + length as u64)
}

impl<'a> LogRead<'a> {
    pub(crate) fn validate(
        shard: &Shard,
        header: ReadCommitLog<'a>,
        cmd: &'a Command<'_>,
    ) -> Result<Self, BrokerError> {
        let wanted = wanted_range(&header)?;
        let (group, own_group) = (cmd.ext.get(GROUP), group_of(&shard.config()));
        if group.is_some_and(|group| group != own_group) {
            return Err(BrokerError::refused(response::INVALID_PARAMETER, format!("{GROUP} must be {own_group}")));
        }
        Ok(LogRead { header, wanted, names_group: group.is_some(), announced: cmd.ext.get(OWN_ADDRESS) })
    }

    /// Returns the response if this is a slave's announcement of its address.
    pub(crate) fn take_announcement(&self, repair: &Repair) -> Result<Option<Response>, BrokerError> {
        let Some(address) = self.announced else { return Ok(None) };
        Ok(Some(Response::ok().with(ALL_ADDRESSES, healing::take_announcement(repair, address)?.join(";"))))
    }

    pub(crate) async fn repair_if_asked(&self, repair: &'static Repair) {
        if self.header.repair {
            healing::repair_from(repair, self.wanted.start).await;
        }
    }

    /// The body may end early: at the end of the segment or of the log, or before an unreadable block.
    pub(crate) async fn respond(&self, repair: &Repair) -> Result<Response, BrokerError> {
        if self.names_group { self.fetch(repair).await } else { self.compare(repair).await }
    }

    async fn fetch(&self, repair: &Repair) -> Result<Response, BrokerError> {
        let shard = &repair.shard;
        // A starting master has no lineage, because no slave follows it yet. It compares the logs itself.
        if self.header.lineage.is_some() {
            self.check_lineage(repair).await?;
        }
        if !whole_log::is_running(repair) {
            return Err(BrokerError::refused(response::SLAVE_NOT_AVAILABLE, "this replica is still starting"));
        }
        if self.wanted.is_empty() {
            let status = whole_log::peers::own_status(repair).await;
            return Ok(Response::ok().with(STATUS, serde_json::to_string(&status).expect("serializable")));
        }
        let Some(range) = self.stored_part(shard, shard.files_end().0) else { return Ok(Response::ok()) };
        Ok(Response::ok().body(whole_log::files(shard).read(range.start, (range.end - range.start) as usize).await?))
    }

    async fn compare(&self, repair: &Repair) -> Result<Response, BrokerError> {
        let shard = &repair.shard;
        let Some(range) = self.stored_part(shard, shard.settled_end().0) else { return Ok(Response::ok()) };
        self.check_lineage(repair).await?;
        let (mut bytes, unreadable) = copies::patcher(shard).read(range.clone()).await?;
        let length = (self.wanted.end - self.wanted.start) as usize;
        bytes.truncate(unreadable.first().map_or(length, |block| block.saturating_sub(range.start) as usize));
        let is_same = bytes.len() == length && self.header.crc == Some(record::body_crc(&bytes).into());
        Ok(if is_same { Response::ok().with(SAME, true) } else { Response::ok().body(bytes) })
    }

    /// The start of the wanted range, up to `log_end` and the end of its segment. `None` if this log has none of it.
    fn stored_part(&self, shard: &Shard, log_end: u64) -> Option<Range<u64>> {
        let from = self.wanted.start;
        let to = self.wanted.end.min(copies::segment_end(shard, from)).min(log_end);
        (shard.marks.min().0..to).contains(&from).then_some(from..to)
    }

    async fn check_lineage(&self, repair: &Repair) -> Result<(), BrokerError> {
        if copies::lineage(repair).await.is_none_or(|own| self.header.lineage != Some(&own)) {
            let remark = "lineage names another master than this replica's";
            return Err(BrokerError::refused(response::SLAVE_NOT_AVAILABLE, remark));
        }
        Ok(())
    }
}
