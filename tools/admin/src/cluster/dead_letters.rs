//! A group's dead letters and their marks. A UringMQ broker stores a mark for each dead letter that was sent again, so
//! that a later redrive skips it.
use super::filter::Filter;
use super::messages::Message;
use super::scan::{Order, Scan};
use super::{Broker, Cluster, Outcome, none_if_code};
use serde_json::json;
use std::collections::HashMap;
use uringmq_base::ranges::Ranges;
use uringmq_proto::body::bulk::CLAIM;
use uringmq_proto::body::on_call::Redriven;
use uringmq_proto::codes::{request, response};
use uringmq_proto::headers::admin::DeadLetterQueue;
use uringmq_proto::names;

/// The queue offsets of redriven dead letters, by broker name and queue id.
#[derive(Default)]
pub struct Marks(pub(super) HashMap<(String, i32), Ranges>);

/// Whether a request that marks dead letters also takes or renews the claim of a redrive; see `redrive.rs`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Claim {
    Take,
    Leave,
}

impl Marks {
    /// Fetches the offsets of the redriven dead letters in the queues of `scan`.
    pub fn of(cluster: &Cluster, group: &str, scan: &Scan<'_>) -> Outcome<Self> {
        let mut all = HashMap::new();
        for (broker, queue) in scan.queues() {
            all.extend(cluster.redriven(broker, group, queue)?.map(|offsets| ((broker.name.clone(), queue), offsets)));
        }
        Ok(Marks(all))
    }

    /// Whether the dead letter was redriven, or `None` if its broker does not record that.
    pub fn has(&self, letter: &Message) -> Option<bool> {
        self.0.get(&(letter.broker.clone(), letter.queue)).map(|offsets| offsets.contains(letter.offset as u64))
    }
}

impl Cluster {
    /// Fetches the offsets of the redriven dead letters in one queue. Returns `None` if the broker does not record
    /// them, like the Apache broker.
    pub(crate) fn redriven(&self, broker: &Broker, group: &str, queue_id: i32) -> Outcome<Option<Ranges>> {
        let mut offsets = Ranges::default();
        let mut next = Some(0);
        while let Some(from) = next {
            let header = DeadLetterQueue { group, queue_id, from: from as i64 };
            let asked = self.get::<Redriven>(&broker.address, request::GET_REDRIVEN, &header.ext());
            let Some(page) = none_if_code(response::REQUEST_CODE_NOT_SUPPORTED, asked)? else { return Ok(None) };
            page.ranges.iter().for_each(|(from, to)| offsets.add(*from, *to));
            next = page.next.filter(|next| *next > from);
        }
        Ok(Some(offsets))
    }

    /// Marks dead letters as redriven. With [`Claim::Take`], also returns the response's field [`CLAIM`], if it has
    /// one.
    pub(super) fn mark_redriven(
        &self,
        broker: &Broker,
        (group, queue_id): (&str, i32),
        offsets: &Ranges,
        claim: Claim,
    ) -> Outcome<Option<String>> {
        let mut body = Redriven::default();
        body.ranges.extend(offsets.iter());
        let header = DeadLetterQueue { group, queue_id, from: 0 };
        let mut ext = header.ext();
        if claim == Claim::Take {
            ext.push((CLAIM, true.into()));
        }
        let asked = self.ok(&broker.address, request::MARK_REDRIVEN, &ext, json!(body).to_string().as_bytes());
        let answer = none_if_code(response::REQUEST_CODE_NOT_SUPPORTED, asked)?;
        Ok(answer.and_then(|answer| answer.get(CLAIM).map(str::to_owned)))
    }

    /// Returns the replica of the broker group `name` that serves the group's dead letters now.
    pub(super) fn holder_of_letters(&self, group: &str, name: &str) -> Outcome<Broker> {
        let mut holders = self.holders(&names::dlq_topic(group), None)?.into_iter().map(|(broker, _)| broker);
        Ok(holders.find(|broker| broker.name == name).ok_or(format!("broker {name} is gone"))?)
    }

    pub fn scan_dead_letters(
        &self,
        group: &str,
        filter: &Filter,
        order: Order,
        cursor: Option<&str>,
    ) -> Outcome<Scan<'_>> {
        let scan =
            none_if_code(response::TOPIC_NOT_EXIST, Scan::open(self, &names::dlq_topic(group), filter, order, cursor))?;
        if let Some(scan) = scan {
            return Ok(scan);
        }
        // The topic is created with the first dead letter.
        let has_group = |broker: &Broker| matches!(self.group_config(&broker.address, group), Ok(Some(_)));
        if !self.leaders()?.iter().any(has_group) {
            return Err(format!("group {group} has never had a dead letter, or does not exist").into());
        }
        Ok(Scan::of_nothing(self, order))
    }
}
